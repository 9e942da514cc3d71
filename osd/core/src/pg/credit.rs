//! Space credit at the primary (docs/internals/replication.md#store).
//!
//! Each participant grants the PG a number of blocks, and a write takes its cost from every participant's grant before
//! any of it is applied. Reserved space is granted only on an explicit request for volumes with a reservation, and only
//! as much as their next writes need (docs/decisions/033-reservations.md). The grantor's side is in ../credit.rs and
//! member.rs.

use super::Pg;
use super::join::Join;
use super::primary::Proposal;
use crate::credit::CreditLedger;
use crate::env::Env;
use crate::store::Store;
use ashlar_types::{ChunkId, Duration, Epoch, OsdId};
use ashlar_wire::{Change, CreditGrant, CreditRequest, Message, ReservedGrant, ReservedRequest};

/// Blocks of credit requested in advance: enough for a few large writes. When space is short, only a small fraction of
/// the free space is requested, so that one PG does not hold what others need.
const CREDIT_AHEAD: u64 = 512;
const CREDIT_AHEAD_PART: u64 = 64;
/// A PG returns its credit after this long without a write.
const CREDIT_IDLE: Duration = Duration::from_millis(1000);
/// New credit from another site costs a write a second round trip, so it is kept longer while this many blocks are
/// neither used nor granted.
const FAR_CREDIT_IDLE: Duration = Duration::from_millis(60_000);
const FAR_CREDIT_FREE_MIN: u64 = 1 << 16;

/// A request for this total is only a marker. Replies keep the order of requests, so no reply to an earlier request
/// follows the reply to the marker.
const MARK: u64 = 0;

/// The credit that one member has granted in this epoch, in blocks (docs/internals/replication.md#store).
///
/// C2: `granted` includes no credit that was returned.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CreditLine {
    pub granted: u64,
    pub used: u64,
    wanted: u64,
    /// Requests on this link that may still be answered.
    unanswered: u32,
    /// C2: until the reply to the [`MARK`] arrives, replies grant credit that has since been returned.
    awaits_mark: bool,
}

impl CreditLine {
    fn on_request(&mut self, wanted_total: u64) {
        self.wanted = wanted_total;
        self.unanswered = self.unanswered.saturating_add(1);
    }

    /// Records a reply, and returns whether its grant is valid.
    fn on_reply(&mut self, wanted_total: u64) -> bool {
        if wanted_total == MARK || self.awaits_mark {
            self.awaits_mark &= wanted_total != MARK;
            return false;
        }
        self.unanswered = self.unanswered.saturating_sub(1);
        true
    }

    /// Returns the unused credit. The result says whether a [`MARK`] must follow the message that returns it.
    fn give_back(&mut self) -> bool {
        self.granted = self.used;
        self.awaits_mark = std::mem::take(&mut self.unanswered) > 0;
        self.awaits_mark
    }
}

/// Why a member has granted less than was asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Refused {
    /// It has no unreserved space left.
    Unreserved,
    /// It has no reserved space left either.
    Reserved,
    /// It has neither now, but is reclaiming space.
    Reclaiming,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DestageCredit {
    Taken,
    /// The grants of other members are outstanding.
    Requested,
    /// This OSD has no room.
    Refused,
}

impl Pg {
    /// Like [`Pg::take_credit`], for a destage.
    ///
    /// A destage may use recovery's space, because a full pool must be able to free overwritten blocks. `is_again`
    /// means that client writes have used up its last grant. It then requests extra credit, or they would starve it.
    pub(super) fn take_destage_credit(
        &mut self,
        chunk: ChunkId,
        (blocks, pages): (u64, u64),
        is_again: bool,
        env: &mut Env,
    ) -> DestageCredit {
        let (pg, me, epoch, space) = (self.id, env.me(), self.config.epoch, env.store.space());
        if blocks == 0 {
            // The same rule applies to a zero in `propose`.
            let has_room = env.credit.available(space.free) >= pages || env.store.has_reserve_for(pages);
            return if has_room { DestageCredit::Taken } else { DestageCredit::Refused };
        }
        let participants = self.participants(chunk);
        let ahead = if is_again { credit_ahead(env.open_space(), &env.credit) } else { 0 };
        let Some(primary) = self.primary() else { return DestageCredit::Refused };
        primary.credit_used_at = env.now;
        let mut suffices = true;
        for member in participants.iter().filter(|member| **member != me) {
            let line = primary.credit.entry(*member).or_default();
            let (needed, wanted_total) = (line.used + blocks, line.used + blocks + ahead);
            suffices &= line.granted >= needed;
            if line.granted < needed && line.wanted < needed {
                line.on_request(wanted_total);
                env.send(pg, *member, Message::DestageRequest(ReservedRequest { pg, epoch, wanted_total }));
            }
        }
        if !suffices {
            return DestageCredit::Requested;
        }
        let own = primary.credit.entry(me).or_default();
        if own.granted - own.used + env.credit.available(space.recovery) < blocks {
            env.store.reclaim();
            return DestageCredit::Refused;
        }
        own.granted = env.credit.request(pg, epoch, own.used + blocks, space.recovery);
        participants.iter().for_each(|member| primary.credit.entry(*member).or_default().used += blocks);
        assert!(env.credit.spend(pg, epoch, blocks), "own credit was just checked");
        DestageCredit::Taken
    }

    pub(crate) fn on_destage_grant(&mut self, from: OsdId, grant: &ReservedGrant, env: &mut Env) {
        if !self.accepts_grant(from, grant.epoch, grant.wanted_total) {
            return;
        }
        if grant.granted_total < grant.wanted_total {
            self.on_destage_refused(env);
        }
        self.on_granted(from, grant.granted_total, None, env);
    }

    /// Takes `blocks` from every participant's credit. If any has too little, requests more and returns false.
    pub(super) fn take_credit(&mut self, proposal: &Proposal, blocks: u64, env: &mut Env) -> bool {
        let (pg, me, epoch, now) = (self.id, env.me(), self.config.epoch, env.now);
        let participants = self.participants(proposal.request.chunk);
        let primary = self.expect_primary();
        let mut suffices = true;
        let mut short = Vec::new();
        for member in participants.iter() {
            let line = primary.credit.entry(*member).or_default();
            if line.granted - line.used < blocks && *member == me {
                let free = env.open_space();
                let ahead = credit_ahead(free, &env.credit);
                line.granted = env.credit.request(pg, epoch, line.used + blocks + ahead, free);
                if line.granted - line.used < blocks && env.is_reserved(&proposal.request) {
                    // Take nothing in advance, so that reserved space is spent only on this write.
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
            self.request_credit(member, blocks, env);
        }
        let primary = self.expect_primary();
        if suffices {
            primary.credit_used_at = now;
            for member in participants.iter() {
                primary.credit.entry(*member).or_default().used += blocks;
            }
            assert!(env.credit.spend(pg, epoch, blocks), "own credit was just checked");
            if !primary.far.is_empty() {
                self.top_up_far_credit(blocks, env);
            }
        }
        suffices
    }

    /// Requests the credit for another write of this size, so that the grant returns with this one's acknowledgement.
    fn top_up_far_credit(&mut self, blocks: u64, env: &mut Env) {
        if credit_ahead(env.credit.available(env.open_space()), &env.credit) < CREDIT_AHEAD
            || env.now < env.peer_full_until
        {
            return;
        }
        let primary = self.expect_primary();
        let is_low = |line: &CreditLine| line.wanted == 0 && line.granted - line.used < blocks;
        let low = primary.far.iter().copied().filter(|member| primary.credit.get(member).is_some_and(is_low));
        for member in low.collect::<Vec<_>>() {
            self.request_credit(member, blocks, env);
        }
    }

    pub(crate) fn on_credit_grant(&mut self, from: OsdId, grant: &CreditGrant, env: &mut Env) {
        if !self.accepts_grant(from, grant.epoch, grant.wanted_total) {
            return;
        }
        // A partial grant means that the member is full, as far as it knows. Writes that still lack credit are refused.
        let is_full = grant.granted_total < grant.wanted_total;
        if is_full {
            env.peer_full_until = env.now + FAR_CREDIT_IDLE;
        }
        self.on_granted(from, grant.granted_total, is_full.then_some(Refused::Unreserved), env);
    }

    pub(crate) fn on_reserved_grant(&mut self, from: OsdId, grant: &ReservedGrant, env: &mut Env) {
        if !self.accepts_grant(from, grant.epoch, grant.wanted_total) {
            return;
        }
        let refused = match grant.granted_total < grant.wanted_total {
            true if grant.is_reclaiming => Some(Refused::Reclaiming),
            true => Some(Refused::Reserved),
            false => None,
        };
        self.on_granted(from, grant.granted_total, refused, env);
    }

    /// Records a member's grant, and returns whether it belongs to the current credit line.
    fn accepts_grant(&mut self, from: OsdId, epoch: Epoch, wanted_total: u64) -> bool {
        let Some(primary) = self.primary().filter(|p| p.epoch == epoch) else { return false };
        !primary.joins.get(&from).is_some_and(Join::is_beginning)
            && primary.credit.entry(from).or_default().on_reply(wanted_total)
    }

    fn on_granted(&mut self, from: OsdId, granted_total: u64, refused: Option<Refused>, env: &mut Env) {
        let Some(primary) = self.primary() else { return };
        let line = primary.credit.entry(from).or_default();
        line.granted = line.granted.max(granted_total);
        line.wanted = 0;
        if refused == Some(Refused::Reclaiming) {
            // The next tick repeats the request.
            return self.await_space(env);
        }
        if refused.is_some() && self.back_off_full_joiner(from, env) {
            return;
        }
        self.retry_uncredited(refused.map(|refused| (from, refused)), env);
        self.resume_destage(env);
        self.drive_joins(env);
    }

    /// Asks a member for credit that some writes lack.
    pub(super) fn request_credit(&mut self, member: OsdId, blocks: u64, env: &mut Env) {
        // The members of a PG are about equally full.
        let free = env.credit.within_host_limit(env.store.space().free);
        let (pg, epoch) = (self.id, self.config.epoch);
        let Some(primary) = self.primary() else { return };
        let ahead = credit_ahead(free, &env.credit);
        // In the worst case, each block dirties an index page of its own.
        let queued: u64 = primary.uncredited.iter().map(|p| 2 * u64::from(p.change.range().count())).sum();
        let line = primary.credit.entry(member).or_default();
        let wanted = line.used + blocks + queued.min(CREDIT_AHEAD) + ahead;
        if line.wanted < wanted {
            line.on_request(wanted);
            let request = CreditRequest { pg, epoch, wanted_total: wanted, is_return: false };
            env.send(pg, member, Message::CreditRequest(request));
        }
    }

    /// The cost of the first waiting write, and of the writes with reserved space that directly follow it. These take
    /// the grant first. It must not be any larger, because other writes could take the surplus.
    fn reserved_need(&mut self, first: u64, env: &mut Env) -> u64 {
        let primary = self.expect_primary();
        let cost = |p: &Proposal| match &p.change {
            Change::Write { range, .. } if env.is_reserved(&p.request) => {
                Some(u64::from(range.count()) + Store::pages_of(*range))
            }
            Change::Coded(coded) if env.is_reserved(&p.request) => Some(super::coded::cost_of(coded)),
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
    fn request_reserved(&mut self, member: OsdId, blocks: u64, env: &mut Env) {
        let (pg, epoch) = (self.id, self.config.epoch);
        let primary = self.expect_primary();
        let line = primary.credit.entry(member).or_default();
        let wanted_total = line.used + blocks;
        line.on_request(wanted_total);
        env.send(pg, member, Message::ReservedRequest(ReservedRequest { pg, epoch, wanted_total }));
    }

    /// Waits while reserved space is reclaimed for the first waiting write. No member times out meanwhile.
    fn await_space(&mut self, env: &mut Env) {
        self.expect_primary().uncredited_since = env.now;
        self.arm_timer(env);
    }

    /// Returns an idle PG's credit, so that other PGs can use the space.
    pub(super) fn return_credit(&mut self, env: &mut Env) {
        let (pg, me, now) = (self.id, env.me(), env.now);
        let Some(primary) = self.primary() else { return };
        let is_kept = !primary.far.is_empty()
            && env.credit.available(env.open_space()) >= FAR_CREDIT_FREE_MIN
            && env.peer_full_until <= now;
        let idle = if is_kept { FAR_CREDIT_IDLE } else { CREDIT_IDLE };
        if !primary.chunks.is_empty() || !primary.uncredited.is_empty() || now < primary.credit_used_at + idle {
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

    /// Repeats credit requests. Replies may have been lost, or a member may not have known the epoch yet.
    pub(super) fn repeat_credit(&mut self, env: &mut Env) {
        let Some(primary) = self.primary().filter(|p| !p.uncredited.is_empty()) else { return };
        primary.credit.values_mut().for_each(|line| line.wanted = 0);
        self.retry_uncredited(None, env);
    }

    pub(super) fn resend_credit(&mut self, member: OsdId, env: &mut Env) {
        let (pg, epoch) = (self.id, self.config.epoch);
        if let Some(line) = self.primary().and_then(|p| p.credit.get_mut(&member)) {
            *line = CreditLine { granted: line.granted, used: line.used, ..CreditLine::default() };
            // Credit granted in a lost reply would otherwise never be used or returned.
            let wanted_total = line.granted;
            let request = CreditRequest { pg, epoch, wanted_total, is_return: true };
            env.net.send(member, Message::CreditRequest(request), env.now, &mut env.actions);
        }
        self.retry_uncredited(None, env);
    }

    /// Resumes the writes that wait for credit.
    ///
    /// `refused_by` is a member that has just granted less than requested, of its unreserved or its reserved space. A
    /// write that lacks credit there fails with `NoSpace` before any of it is applied
    /// (docs/internals/replication.md#store). A write with a reservation first requests reserved space.
    fn retry_uncredited(&mut self, mut refused_by: Option<(OsdId, Refused)>, env: &mut Env) {
        while let Some(proposal) = self.primary().and_then(|p| p.uncredited.pop_front()) {
            let (chunk, op) = (proposal.request.chunk, proposal.request.op);
            let is_reserved = env.is_reserved(&proposal.request);
            let blocks = self.cost_of(chunk, &proposal.change, env);
            let is_short = |line: Option<&CreditLine>| line.is_none_or(|l| l.granted - l.used < blocks);
            let participants = self.participants(chunk);
            if self.is_fenced_off(&proposal, env) {
                continue;
            }
            let refused = refused_by
                .filter(|(m, _)| participants.contains(m))
                .filter(|(m, _)| self.primary().is_some_and(|p| is_short(p.credit.get(m))));
            match refused {
                Some((member, Refused::Unreserved)) if is_reserved => {
                    self.requeue_first(proposal);
                    let blocks = self.reserved_need(blocks, env);
                    return self.request_reserved(member, blocks, env);
                }
                Some(_) => {
                    self.fail_write(chunk, op, env.space_wait.refusal(env.now), env);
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
                // The refusal of reserved space applied only to the first write, whose request included those after it.
                refused_by = refused_by.map(|(member, _)| (member, Refused::Unreserved));
                continue;
            }
            let me = env.me();
            let own_is_short = self.primary().is_some_and(|p| is_short(p.credit.get(&me)));
            if !own_is_short {
                return self.requeue_first(proposal);
            }
            if is_reserved && env.store.reclaim() {
                self.requeue_first(proposal);
                return self.await_space(env);
            }
            self.fail_write(chunk, op, env.space_wait.refusal(env.now), env);
        }
    }

    /// Puts a write back at the front of the queue for credit.
    fn requeue_first(&mut self, proposal: Proposal) {
        self.expect_primary().uncredited.push_front(proposal);
    }
}

/// All PGs of this OSD together hold at most half of `free` in advance, or a write to each would fill an empty disk.
fn credit_ahead(free: u64, ledger: &CreditLedger) -> u64 {
    CREDIT_AHEAD.min(free / CREDIT_AHEAD_PART.max(2 * ledger.pgs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_in_flight_when_credit_is_returned_is_ignored_even_if_requested_again() {
        let mut line = CreditLine { granted: 10, used: 4, ..CreditLine::default() };
        line.on_request(20);
        assert!(line.give_back());
        line.on_request(20);
        assert!(!line.on_reply(20));
        assert!(!line.on_reply(MARK));
        assert!(line.on_reply(20));
        assert!(!line.give_back(), "everything is answered");
    }
}
