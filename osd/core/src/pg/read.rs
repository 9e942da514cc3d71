//! Reads at the primary. R5: served only under unexpired leases of everybody who is awaited by writes, checked when the data
//! is in hand. R6: never past an undecided write to the same blocks (`start_queued` sees to it).

use super::over;
use super::primary::{Proposal, Queued, ReadOp, refusal};
use super::repair::Waiting;
use super::stack::StackRead;
use super::{Pending, Pg};
use crate::bug::Bug;
use crate::env::Env;
use crate::lease::{ASK_AGAIN, GRANT, RENEW_BEFORE};
use crate::perf::{Job, Lap};
use crate::store::api::{ReadKind, ReadOutcome, Token};
use ashlar_types::view::PgConfig;
use ashlar_types::{BLOCK_BYTES, Epoch, OsdId, Tick, Version, aligned_payload};
use ashlar_wire::{IoKind, IoReply, IoStatus, Message, OverReply};
use bytes::Bytes;
use std::collections::BTreeSet;

impl Pg {
    pub(super) fn begin_read(&mut self, mut queued: Queued, env: &mut Env) {
        let now = env.now;
        if self.leases_end(env.me()).is_some_and(|end| now + RENEW_BEFORE < end) {
            self.read_at = now;
            self.plan_lease_renewal(env);
        } else if self.has_leases(env.me(), now) {
            self.renew_leases(env);
        } else {
            queued.watch.come(Lap::Lease, &env.perf, now);
            if let Some(primary) = self.primary() {
                if !primary.awaits_leases() {
                    primary.unleased_since = now;
                }
                primary.unleased.push_back(queued);
            }
            self.request_leases(env);
            self.arm_timer(env);
            return;
        }
        queued.watch.go(Lap::Store, &env.perf, now);
        let epoch = self.config.epoch;
        let kind = if queued.request.kind == IoKind::Read { ReadKind::Data } else { ReadKind::States };
        let token = env.read(self.id, queued.request.chunk, queued.range, kind, Pending::ClientRead { epoch });
        if let Some(primary) = self.primary() {
            if kind == ReadKind::States && queued.over.is_some() && !queued.is_layers {
                primary.floors.map_leases.grant(&queued.request, now);
            }
            if let Some(below) = &queued.below {
                primary.stack_reads.insert(token, StackRead::new(kind, queued.request.chunk, below.clone()));
            }
            primary.reads.insert(token, Box::new(ReadOp { queued, depths: Vec::new() }));
        }
    }

    /// Members whose leases a read needs: in sync or about to be, other than this OSD.
    fn lessors(&self, me: OsdId) -> impl Iterator<Item = OsdId> + '_ {
        self.config.members.iter().copied().filter(move |m| *m != me && self.is_awaited(*m))
    }

    /// When the first lease that a read needs runs out. `None` unless this OSD is the active primary.
    fn leases_end(&self, me: OsdId) -> Option<Tick> {
        let super::Role::Active(primary) = &self.role else { return None };
        let ends = self.lessors(me).map(|member| primary.leases.get(&member).copied().unwrap_or_default());
        Some(ends.fold(primary.confirmed_until, Tick::min))
    }

    pub(super) fn has_leases(&self, me: OsdId, now: Tick) -> bool {
        self.leases_end(me).is_some_and(|end| now < end || Bug::NoReadLease.is_planted())
    }

    /// Asks for leases that are missing.
    pub(super) fn request_leases(&mut self, env: &mut Env) {
        if self.primary().is_none_or(|p| !p.awaits_leases()) {
            return;
        }
        self.renew_confirmation(env);
        let lessors: Vec<OsdId> = self.lessors(env.me()).collect();
        for member in lessors {
            self.request_lease(member, env);
        }
    }

    /// Asks early for leases that are in use, so that readers don't wait.
    pub(super) fn renew_leases(&mut self, env: &mut Env) {
        self.read_at = env.now;
        self.plan_lease_renewal(env);
        self.renew_confirmation(env);
        let by = env.now + RENEW_BEFORE;
        self.renew_leases_if(|_, until| until <= by, env);
    }

    /// Another PG of this OSD asks `lessor`.
    pub(crate) fn renew_lease_in_company(&mut self, lessor: OsdId, env: &mut Env) {
        if env.now < self.read_at + RENEW_BEFORE {
            self.renew_leases_if(|member, _| member == lessor, env);
        }
    }

    /// `is_due`: by the lessor and the end of its lease; tick 0 if there is none.
    pub(super) fn renew_leases_if(&mut self, is_due: impl Fn(OsdId, Tick) -> bool, env: &mut Env) {
        let super::Role::Active(primary) = &self.role else { return self.renew_member_leases(is_due, env) };
        let due = self.lessors(env.me()).filter(|m| is_due(*m, primary.leases.get(m).copied().unwrap_or_default()));
        for member in due.collect::<Vec<_>>() {
            self.request_lease(member, env);
        }
    }

    fn request_lease(&mut self, member: OsdId, env: &mut Env) {
        let (pg, now, epoch) = (self.id, env.now, self.config.epoch);
        let Some(primary) = self.primary() else { return };
        if primary.lease_requested_at.get(&member).is_some_and(|at| now < *at + ASK_AGAIN) {
            return;
        }
        primary.lease_requested_at.insert(member, now);
        env.want_link(pg, member);
        env.request_lease(member, pg, epoch);
    }

    /// L3 in lease.rs. The caller leaves the role for good: the view has `newer`.
    pub(super) fn give_leases_back(&mut self, newer: &PgConfig, env: &mut Env) {
        let (pg, me) = (self.id, env.me());
        let Some(primary) = self.primary().filter(|_| newer.primary != Some(me)) else { return };
        // A grant outlasts its lease, and one that was asked for may be on its way.
        let held = primary.leases.iter().filter(|(_, until)| env.now < **until + GRANT);
        let lessors: BTreeSet<OsdId> = held.chain(&primary.lease_requested_at).map(|(member, _)| *member).collect();
        lessors.into_iter().for_each(|member| env.request_lease(member, pg, newer.epoch));
    }

    pub(super) fn retry_unleased(&mut self, env: &mut Env) {
        if !self.has_leases(env.me(), env.now) {
            return;
        }
        let Some(primary) = self.primary() else { return };
        for queued in std::mem::take(&mut primary.unleased) {
            // Back through the queue: a write may have come between (R6).
            let Some(primary) = self.primary() else { return };
            let chunk = queued.request.chunk;
            primary.chunks.entry(chunk).or_default().queue.push_back(queued);
            self.start_queued(chunk, env);
        }
        let zeroes = self.primary().map(|p| std::mem::take(&mut p.idle_zeroes)).unwrap_or_default();
        for zero in zeroes {
            self.propose(zero, env);
        }
        let refused = self.primary().map(|p| std::mem::take(&mut p.unleased_refusals)).unwrap_or_default();
        for queued in refused {
            self.begin_write(queued, env);
        }
        let read = self.primary().map(|p| std::mem::take(&mut p.unleased_data)).unwrap_or_default();
        for (token, outcome) in read {
            self.on_client_read(token, self.config.epoch, outcome, env);
        }
    }

    /// Answers a zero in whose range nothing was ever written: it changes nothing, so nobody need have it. But as with a read it takes leases to
    /// know that nobody else has written there meanwhile (R5). Repeated after its answer was lost it is judged anew, which does no harm: it
    /// then takes effect there and then.
    pub(super) fn reply_to_idle_zero(&mut self, zero: Proposal, env: &mut Env) {
        let now = env.now;
        if self.has_leases(env.me(), now) {
            self.renew_leases(env);
            let (chunk, op) = (zero.request.chunk, zero.request.op);
            self.finish_begun(chunk, op, IoStatus::Ok, env);
            return;
        }
        let Some(primary) = self.primary() else { return };
        if !primary.awaits_leases() {
            primary.unleased_since = now;
        }
        primary.idle_zeroes.push(zero);
        self.request_leases(env);
        self.arm_timer(env);
    }

    /// Returns the write if it may now be refused for the state of its old blocks. Such a refusal is a read (R5): a
    /// deposed primary would report blocks that its successor has changed. Without leases, the write starts again when
    /// they arrive.
    pub(super) fn confirm_refusal(&mut self, queued: Queued, env: &mut Env) -> Option<Queued> {
        if let Err(status) = self.recheck_request(&queued.request, env) {
            self.fail_write(queued.request.chunk, queued.request.op, status, env);
            return None;
        }
        if self.has_leases(env.me(), env.now) {
            self.renew_leases(env);
            return Some(queued);
        }
        let primary = self.primary()?;
        if !primary.awaits_leases() {
            primary.unleased_since = env.now;
        }
        primary.unleased_refusals.push(queued);
        self.request_leases(env);
        self.arm_timer(env);
        None
    }

    pub(super) fn on_client_read(&mut self, token: Token, epoch: Epoch, outcome: ReadOutcome, env: &mut Env) {
        // R5. A read may take longer than a lease lasts, each time. A later lease shows as well that no other primary served meanwhile.
        let keeps_data = outcome.bad.is_empty() && !self.has_leases(env.me(), env.now);
        let Some(primary) = self.primary().filter(|p| p.epoch == epoch) else { return };
        if keeps_data {
            if !primary.awaits_leases() {
                primary.unleased_since = env.now;
            }
            primary.unleased_data.push((token, outcome));
            self.request_leases(env);
            return self.arm_timer(env);
        }
        let Some(read) = primary.reads.remove(&token) else { return };
        if !outcome.bad.is_empty() {
            self.repair_for(Waiting::Read(read.queued), &outcome, env);
            return;
        }
        let ReadOp { mut queued, depths } = *read;
        // L2: a layer may have been dropped while the read waited, for a lease or an index page. What it had then looks as if never written.
        let rests_on_absence = queued.below.is_some() || outcome.states.iter().any(|s| s.stamp == Version::NONE);
        let standing = if rests_on_absence { self.recheck_request(&queued.request, env) } else { Ok(()) };
        if let Err(status) = standing {
            self.fail_read(&queued, status, env);
            return;
        }
        if queued.is_layers {
            self.answer_layers(&queued, &outcome.states, &depths, env);
            return;
        }
        self.answer_read(&queued, outcome, env);
        if queued.request.kind == IoKind::Read {
            queued.watch.come(Lap::Answer, &env.perf, env.now);
            env.perf.finish(Job::Read, queued.watch);
        }
    }

    pub(super) fn answer_read(&mut self, queued: &Queued, outcome: ReadOutcome, env: &mut Env) {
        let blocks: Vec<_> = outcome.states.iter().map(|s| s.crc).collect();
        let is_read = queued.request.kind == IoKind::Read;
        let payload = if is_read { join_blocks(outcome.data, outcome.run) } else { Bytes::new() };
        let reply = IoReply { op: queued.request.op, status: IoStatus::Ok, epoch: self.config.epoch, blocks, payload };
        let unwritten = if queued.over.is_some() { over::unwritten(queued.range, &outcome.states) } else { vec![] };
        let message = match unwritten.is_empty() {
            true => Message::IoReply(reply),
            false => Message::OverReply(OverReply { reply, unwritten }),
        };
        env.reply(queued.conn, message);
    }

    pub(super) fn fail_read(&mut self, queued: &Queued, status: IoStatus, env: &mut Env) {
        env.reply(queued.conn, refusal(queued.request.op, status, self.config.epoch));
    }
}

/// The `data` of a read, one block behind the other. Where these are the very bytes of its `run`, each checked, nothing is copied.
pub(super) fn join_blocks(blocks: Vec<Bytes>, run: Bytes) -> Bytes {
    let present = blocks.iter().filter(|block| !block.is_empty()).map(|block| block.as_ptr_range());
    let is_run = present.eq(run.chunks(BLOCK_BYTES as usize).map(<[u8]>::as_ptr_range));
    if is_run { run } else { join_pieces(blocks) }
}

/// One behind the other; a single one that isn't empty isn't copied.
pub(super) fn join_pieces(pieces: Vec<Bytes>) -> Bytes {
    let mut present: Vec<Bytes> = pieces.into_iter().filter(|p| !p.is_empty()).collect();
    if present.len() <= 1 {
        return present.pop().unwrap_or_default();
    }
    let mut joined = aligned_payload(present.iter().map(Bytes::len).sum());
    present.iter().for_each(|piece| joined.extend_from_slice(piece));
    joined.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: usize = BLOCK_BYTES as usize;

    fn run_of_three() -> (Bytes, [Bytes; 3]) {
        let run = Bytes::from([[1; BLOCK], [2; BLOCK], [3; BLOCK]].concat());
        (run.clone(), [0, 1, 2].map(|nth| run.slice(nth * BLOCK..(nth + 1) * BLOCK)))
    }

    #[test]
    fn blocks_that_were_read_in_one_piece_are_not_copied() {
        let (run, [a, b, c]) = run_of_three();
        assert_eq!(join_blocks(vec![a, Bytes::new(), b, c], run.clone()).as_ptr_range(), run.as_ptr_range());
    }

    #[test]
    fn a_block_that_was_replaced_or_left_out_is_not_taken_from_the_run() {
        let (run, [a, b, c]) = run_of_three();
        let other = Bytes::from(vec![9; BLOCK]);
        for blocks in [vec![a.clone(), other, c.clone()], vec![a.clone(), b.clone()], vec![a, c, b], vec![]] {
            assert!(join_blocks(blocks.clone(), run.clone()) == blocks.concat());
        }
    }
}
