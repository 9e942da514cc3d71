//! Space credit at the primary (docs/internals/replication.md#store): each participant grants a PG so many blocks, and
//! a write takes what it needs out of what all of them have granted before any of it is applied. What is kept free for
//! volumes that have their space reserved is granted only for them, by name, and just as much as their next writes need
//! (docs/decisions/033-reservations.md). The granter's side: credit.rs above, member.rs.

use super::Pg;
use super::join::Join;
use super::primary::Proposal;
use crate::env::Env;
use crate::policy::Policy;
use crate::store::Store;
use ashlar_types::{ChunkId, Duration, Epoch, OsdId};
use ashlar_wire::{Change, CreditGrant, CreditRequest, IoStatus, Message, ReservedGrant, ReservedRequest};

/// How many blocks of credit are asked for beyond what is needed: a few large writes' worth; where little is free only a small part of that, so
/// that one PG doesn't hold what others need.
const CREDIT_AHEAD: u64 = 512;
const CREDIT_AHEAD_PART: u64 = 64;
/// A PG that has not written for so long gives its credit back.
const CREDIT_IDLE: Duration = Duration::from_millis(1000);

/// A request for so much asks for nothing. Answers keep the order of requests, so its answer ends those to all earlier ones.
const MARK: u64 = 0;

/// Credit that one member has given (docs/internals/replication.md#store), in blocks of this epoch. C2: `granted`
/// includes nothing that was given back.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CreditLine {
    pub granted: u64,
    pub used: u64,
    wanted: u64,
    /// Requests on this link that may still be answered.
    unanswered: u32,
    /// C2: answers that come before that to the [`MARK`] grant what has been given back since.
    awaits_mark: bool,
}

impl CreditLine {
    fn ask(&mut self, wanted_total: u64) {
        self.wanted = wanted_total;
        self.unanswered = self.unanswered.saturating_add(1);
    }

    /// Whether an answer counts.
    fn hear(&mut self, wanted_total: u64) -> bool {
        if wanted_total == MARK || self.awaits_mark {
            self.awaits_mark &= wanted_total != MARK;
            return false;
        }
        self.unanswered = self.unanswered.saturating_sub(1);
        true
    }

    /// Gives up what is not used. Whether a [`MARK`] must follow the message that says so.
    fn give_back(&mut self) -> bool {
        self.granted = self.used;
        self.awaits_mark = std::mem::take(&mut self.unanswered) > 0;
        self.awaits_mark
    }
}

/// Why a member has granted less than was asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Refused {
    /// It has no more that is not reserved.
    Open,
    /// Nor that is.
    Reserved,
    /// It has none of either now, and will have some in a moment.
    ForNow,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DestageCredit {
    Taken,
    /// Members are to answer first.
    Asked,
    /// This OSD has no room.
    Refused,
}

impl Pg {
    /// As [`Pg::take_credit`], for a destage of so many blocks. It may take what recovery may: a full pool must be able to free what was overwritten.
    /// Who has to ask again has been overtaken by clients' writes; it asks for some ahead, or they would overtake it each time.
    pub(super) fn take_destage_credit<P: Policy>(
        &mut self,
        chunk: ChunkId,
        (blocks, pages): (u64, u64),
        is_again: bool,
        env: &mut Env<P>,
    ) -> DestageCredit {
        let (pg, me, epoch, space) = (self.id, env.me(), self.config.epoch, env.store.space());
        if blocks == 0 {
            // As for a zero.
            let has_room = env.credit.available(space.free) >= pages || env.store.has_reserve_for(pages);
            return if has_room { DestageCredit::Taken } else { DestageCredit::Refused };
        }
        let everyone = self.participants::<P>(chunk);
        let ahead = if is_again { credit_ahead(env.open_space()) } else { 0 };
        let Some(primary) = self.primary() else { return DestageCredit::Refused };
        primary.credit_used_at = env.now;
        let mut suffices = true;
        for member in everyone.iter().filter(|member| **member != me) {
            let line = primary.credit.entry(*member).or_default();
            let (needed, wanted_total) = (line.used + blocks, line.used + blocks + ahead);
            suffices &= line.granted >= needed;
            if line.granted < needed && line.wanted < needed {
                line.ask(wanted_total);
                env.send(pg, *member, Message::DestageRequest(ReservedRequest { pg, epoch, wanted_total }));
            }
        }
        if !suffices {
            return DestageCredit::Asked;
        }
        let own = primary.credit.entry(me).or_default();
        if own.granted - own.used + env.credit.available(space.recovery) < blocks {
            env.store.reclaim();
            return DestageCredit::Refused;
        }
        own.granted = env.credit.request(pg, epoch, own.used + blocks, space.recovery);
        everyone.iter().for_each(|member| primary.credit.entry(*member).or_default().used += blocks);
        assert!(env.credit.spend(pg, epoch, blocks), "C1: own credit was just checked");
        DestageCredit::Taken
    }

    pub(crate) fn on_destage_grant<P: Policy>(&mut self, from: OsdId, grant: &ReservedGrant, env: &mut Env<P>) {
        if !self.hears_grant(from, grant.epoch, grant.wanted_total) {
            return;
        }
        if grant.granted_total < grant.wanted_total {
            self.on_destage_refused(env);
        }
        self.on_granted(from, grant.granted_total, None, env);
    }

    /// Takes blocks out of the credit of every participant, or asks those for more whose credit doesn't suffice.
    pub(super) fn take_credit<P: Policy>(&mut self, proposal: &Proposal, blocks: u64, env: &mut Env<P>) -> bool {
        let (pg, me, epoch, now) = (self.id, env.me(), self.config.epoch, env.now);
        let everyone = self.participants::<P>(proposal.request.chunk);
        let Some(primary) = self.primary() else { return false };
        let mut suffices = true;
        let mut short = Vec::new();
        for member in everyone.iter() {
            let line = primary.credit.entry(*member).or_default();
            if line.granted - line.used < blocks && *member == me {
                let free = env.open_space();
                line.granted = env.credit.request(pg, epoch, line.used + blocks + credit_ahead(free), free);
                if line.granted - line.used < blocks && env.is_reserved(&proposal.request) {
                    // Nothing ahead: what is taken out of what is reserved is spent on it.
                    line.granted = env.credit.request(pg, epoch, line.used + blocks, env.store.space().free);
                }
            }
            if line.granted - line.used >= blocks {
                continue;
            }
            suffices = false;
            if *member != me {
                short.push(*member);
            }
        }
        for member in short {
            self.ask_credit(member, blocks, env);
        }
        let Some(primary) = self.primary() else { return false };
        if suffices {
            primary.credit_used_at = now;
            for member in everyone.iter() {
                primary.credit.entry(*member).or_default().used += blocks;
            }
            assert!(env.credit.spend(pg, epoch, blocks), "C1: own credit was just checked");
        }
        suffices
    }

    pub(crate) fn on_credit_grant<P: Policy>(&mut self, from: OsdId, grant: &CreditGrant, env: &mut Env<P>) {
        if !self.hears_grant(from, grant.epoch, grant.wanted_total) {
            return;
        }
        // Less than was asked: the member is full, as far as it can know. What is still short is refused.
        let is_full = grant.granted_total < grant.wanted_total;
        self.on_granted(from, grant.granted_total, is_full.then_some(Refused::Open), env);
    }

    pub(crate) fn on_reserved_grant<P: Policy>(&mut self, from: OsdId, grant: &ReservedGrant, env: &mut Env<P>) {
        if !self.hears_grant(from, grant.epoch, grant.wanted_total) {
            return;
        }
        let refused = match grant.granted_total < grant.wanted_total {
            true if grant.is_reclaiming => Some(Refused::ForNow),
            true => Some(Refused::Reserved),
            false => None,
        };
        self.on_granted(from, grant.granted_total, refused, env);
    }

    /// Whether a member's answer is of the account that is kept with it now.
    fn hears_grant(&mut self, from: OsdId, epoch: Epoch, wanted_total: u64) -> bool {
        let Some(primary) = self.primary().filter(|p| p.epoch == epoch) else { return false };
        !primary.joins.get(&from).is_some_and(Join::is_beginning)
            && primary.credit.entry(from).or_default().hear(wanted_total)
    }

    fn on_granted<P: Policy>(&mut self, from: OsdId, granted_total: u64, refused: Option<Refused>, env: &mut Env<P>) {
        let Some(primary) = self.primary() else { return };
        let line = primary.credit.entry(from).or_default();
        line.granted = line.granted.max(granted_total);
        line.wanted = 0;
        if refused == Some(Refused::ForNow) {
            // It is asked again with the next tick.
            return self.await_space(env);
        }
        if refused.is_some() && self.back_off_full_joiner(from, env) {
            return;
        }
        self.retry_uncredited(refused.map(|refused| (from, refused)), env);
        self.go_on_destaging(env);
        self.drive_joins(env);
    }

    /// Asks a member for credit that some writes lack.
    pub(super) fn ask_credit<P: Policy>(&mut self, member: OsdId, blocks: u64, env: &mut Env<P>) {
        // The members of a PG are about equally full.
        let free = env.credit.within_host_limit(env.store.space().free);
        let (pg, epoch) = (self.id, self.config.epoch);
        let Some(primary) = self.primary() else { return };
        let ahead = credit_ahead(free);
        // Each block may be in a quarter of its own.
        let queued: u64 = primary.uncredited.iter().map(|p| 2 * u64::from(p.change.range().count())).sum();
        let line = primary.credit.entry(member).or_default();
        let wanted = line.used + blocks + queued.min(CREDIT_AHEAD) + ahead;
        if line.wanted < wanted {
            line.ask(wanted);
            let request = CreditRequest { pg, epoch, wanted_total: wanted, is_return: false };
            env.send(pg, member, Message::CreditRequest(request));
        }
    }

    /// What the first waiting write needs, and those right behind it that have their space reserved too: they take it before anybody else. Not a
    /// block more, since others could take that.
    fn reserved_need<P: Policy>(&mut self, first: u64, env: &mut Env<P>) -> u64 {
        let Some(primary) = self.primary() else { return first };
        let cost = |p: &Proposal| match &p.change {
            Change::Write { range, .. } if env.is_reserved(&p.request) => {
                Some(u64::from(range.count()) + Store::<P>::pages_of(*range))
            }
            Change::Coded(coded) if env.is_reserved(&p.request) => Some(super::coded::cost_of::<P>(coded)),
            _ => None,
        };
        let mut need = first;
        for more in primary.uncredited.iter().skip(1).map_while(cost) {
            if need + more > CREDIT_AHEAD {
                break;
            }
            need += more;
        }
        need
    }

    /// Asks a member for just the credit that waiting writes lack, out of what is reserved there.
    fn ask_reserved<P: Policy>(&mut self, member: OsdId, blocks: u64, env: &mut Env<P>) {
        let (pg, epoch) = (self.id, self.config.epoch);
        let Some(primary) = self.primary() else { return };
        let line = primary.credit.entry(member).or_default();
        let wanted_total = line.used + blocks;
        line.ask(wanted_total);
        env.send(pg, member, Message::ReservedRequest(ReservedRequest { pg, epoch, wanted_total }));
    }

    /// Space that is reserved for the first waiting write is being given back: nobody is late meanwhile.
    fn await_space<P: Policy>(&mut self, env: &mut Env<P>) {
        let now = env.now;
        if let Some(primary) = self.primary() {
            primary.uncredited_since = now;
        }
        self.keep_timer(env);
    }

    /// An idle PG keeps no space from others.
    pub(super) fn return_credit<P: Policy>(&mut self, env: &mut Env<P>) {
        let (pg, me, now) = (self.id, env.me(), env.now);
        let Some(primary) = self.primary() else { return };
        if !primary.chunks.is_empty() || !primary.uncredited.is_empty() || now < primary.credit_used_at + CREDIT_IDLE {
            return;
        }
        let epoch = primary.epoch;
        for (member, line) in primary.credit.iter_mut().filter(|(_, line)| line.wanted == 0 && line.granted > line.used)
        {
            let needs_mark = line.give_back();
            if *member == me {
                env.credit.give_back(pg, epoch, line.used);
                continue;
            }
            let mut send = |wanted_total, is_return| {
                let request = CreditRequest { pg, epoch, wanted_total, is_return };
                env.net.send(*member, Message::CreditRequest(request), now, &mut env.actions);
            };
            send(line.used, true);
            if needs_mark {
                send(MARK, false);
            }
        }
    }

    /// Answers may have been lost, or not given because a member had not heard of the epoch.
    pub(super) fn repeat_credit<P: Policy>(&mut self, env: &mut Env<P>) {
        let Some(primary) = self.primary().filter(|p| !p.uncredited.is_empty()) else { return };
        primary.credit.values_mut().for_each(|line| line.wanted = 0);
        self.retry_uncredited(None, env);
    }

    pub(super) fn resend_credit<P: Policy>(&mut self, member: OsdId, env: &mut Env<P>) {
        let (pg, epoch) = (self.id, self.config.epoch);
        if let Some(line) = self.primary().and_then(|p| p.credit.get_mut(&member)) {
            *line = CreditLine { granted: line.granted, used: line.used, ..CreditLine::default() };
            // What it granted in an answer that was lost nobody would use or give back.
            let wanted_total = line.granted;
            let request = CreditRequest { pg, epoch, wanted_total, is_return: true };
            env.net.send(member, Message::CreditRequest(request), env.now, &mut env.actions);
        }
        self.retry_uncredited(None, env);
    }

    /// Goes on with writes that wait for credit. `refused_by` has just said what it gives, with or without what is reserved: a write that finds it
    /// short is refused for space before any of it is applied (docs/internals/replication.md#store); one that has space
    /// reserved asks for that first.
    fn retry_uncredited<P: Policy>(&mut self, mut refused_by: Option<(OsdId, Refused)>, env: &mut Env<P>) {
        while let Some(proposal) = self.primary().and_then(|p| p.uncredited.pop_front()) {
            let (chunk, op) = (proposal.request.chunk, proposal.request.op);
            let is_reserved = env.is_reserved(&proposal.request);
            let blocks = self.cost_of(chunk, &proposal.change, env);
            let is_short = |line: Option<&CreditLine>| line.is_none_or(|l| l.granted - l.used < blocks);
            let everyone = self.participants::<P>(chunk);
            if self.is_fenced_off(&proposal, env) {
                continue;
            }
            let refused = refused_by
                .filter(|(m, _)| everyone.contains(m))
                .filter(|(m, _)| self.primary().is_some_and(|p| is_short(p.credit.get(m))));
            match refused {
                Some((member, Refused::Open)) if is_reserved => {
                    self.put_back(proposal);
                    let blocks = self.reserved_need(blocks, env);
                    return self.ask_reserved(member, blocks, env);
                }
                Some(_) => {
                    self.fail_write(chunk, op, IoStatus::NoSpace, env);
                    continue;
                }
                None => {}
            }
            if self.take_credit(&proposal, blocks, env) {
                self.replicate(proposal, env);
                let now = env.now;
                if let Some(primary) = self.primary() {
                    primary.uncredited_since = now;
                }
                // What was said of reserved space was said to the first one, with what those behind it need.
                refused_by = refused_by.map(|(member, _)| (member, Refused::Open));
                continue;
            }
            let me = env.me();
            let own_is_short = self.primary().is_some_and(|p| is_short(p.credit.get(&me)));
            if !own_is_short {
                return self.put_back(proposal);
            }
            if is_reserved && env.store.reclaim() {
                self.put_back(proposal);
                return self.await_space(env);
            }
            self.fail_write(chunk, op, IoStatus::NoSpace, env);
        }
    }

    /// The next one to get credit.
    fn put_back(&mut self, proposal: Proposal) {
        if let Some(primary) = self.primary() {
            primary.uncredited.push_front(proposal);
        }
    }
}

fn credit_ahead(free: u64) -> u64 {
    CREDIT_AHEAD.min(free / CREDIT_AHEAD_PART)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_that_crosses_the_return_of_credit_does_not_count_though_the_same_is_asked_again() {
        let mut line = CreditLine { granted: 10, used: 4, ..CreditLine::default() };
        line.ask(20);
        assert!(line.give_back());
        line.ask(20);
        assert!(!line.hear(20));
        assert!(!line.hear(MARK));
        assert!(line.hear(20));
        assert!(!line.give_back(), "everything is answered");
    }
}
