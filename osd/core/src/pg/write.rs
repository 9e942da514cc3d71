//! The path of a write through its primary: merge what covers blocks only partly, get credit (credit.rs), number it, prepare it everywhere,
//! commit it, answer (R1, R9, R12).

use super::coded::{self, Shards};
use super::compare;
use super::member_set::MemberSet;
use super::primary::{InFlight, Proposal, Queued, refusal};
use super::stack::StackRead;
use super::{Pending, Pg, Role};
use crate::env::Env;
use crate::perf::{Job, Lap, Stopwatch};
use crate::policy::{Bug, Policy};
use crate::store::Store;
use crate::store::api::{ReadKind, ReadOutcome, StoreOp, Token};
use ashlar_types::control::PgChange;
use ashlar_types::dropped::DropReason;
use ashlar_types::{
    BLOCK_BYTES, BlockIndex, BlockRange, ChunkId, Crc, Duration, Epoch, OpId, OsdId, Version, aligned_payload,
};
use ashlar_wire::{Change, IoKind, IoRequest, IoStatus, Outcome, Prepared, WriteMeta};
use bytes::Bytes;
use smallvec::SmallVec;
use std::collections::BTreeSet;

/// After how long the data of a write kept from an earlier epoch is read again that could not be read; twice as long after each attempt.
const ADOPTED_AGAIN: Duration = Duration::from_millis(200);
const ADOPTED_DOUBLINGS_MAX: u32 = 5;

/// A write that waits for the old contents of its first or last block, or a fill that is to find nothing.
#[derive(Debug)]
pub(super) struct Merging {
    pub queued: Queued,
    /// Reads of this attempt that have not ended; those of an earlier one are passed over.
    pub awaited: BTreeSet<Token>,
    pub old: Vec<(BlockIndex, Bytes)>,
}

/// The parts of a request's payload that fall into each block, with where they begin in it.
fn fragments(request: &IoRequest) -> impl Iterator<Item = (u32, &[u8])> {
    let mut at = request.offset;
    let end = request.offset + request.len;
    std::iter::from_fn(move || {
        if at >= end {
            return None;
        }
        let within = at % BLOCK_BYTES;
        let len = (BLOCK_BYTES - within).min(end - at);
        let from = (at - request.offset) as usize;
        at += len;
        Some((within, &request.payload[from..from + len as usize]))
    })
}

/// Whether every fragment of a write has its CRC. The lengths have been checked.
pub(super) fn fragments_match(request: &IoRequest) -> bool {
    if request.kind == IoKind::CompareAndWrite {
        return compare::halves_match(request);
    }
    let mut crcs = request.crcs.iter();
    let all = fragments(request).all(|(_, bytes)| crcs.next().is_some_and(|crc| Crc::of(bytes) == *crc));
    all && crcs.next().is_none()
}

/// The blocks at the ends of its range of which a write needs the old data: those that it covers only partly, and the one of a compare-and-write.
#[inline]
pub(super) fn edges(request: &IoRequest, range: BlockRange) -> impl Iterator<Item = BlockIndex> + use<> {
    let needs_first = !request.offset.is_multiple_of(BLOCK_BYTES) || request.kind == IoKind::CompareAndWrite;
    let needs_last = !(request.offset + request.len).is_multiple_of(BLOCK_BYTES);
    let (first, last) = (needs_first.then_some(range.first()), needs_last.then_some(BlockIndex(range.end() - 1)));
    first.into_iter().chain(last.filter(|_| last != first))
}

impl Pg {
    /// The request's blocks are taken (`ChunkOps::begun`).
    pub(super) fn begin_write<P: Policy>(&mut self, mut queued: Queued, env: &mut Env<P>) {
        if !self.has_min_size::<P>(false) {
            self.end_begun(queued.request.chunk, queued.request.op, env);
            self.answer(queued.request.op, IoStatus::Retry, env);
            return;
        }
        let request = &mut queued.request;
        if request.kind == IoKind::Fill {
            self.read_first(queued, ReadKind::States, env);
            return;
        }
        if edges(request, queued.range).next().is_none() {
            let change = match request.kind {
                IoKind::Zero => Change::Zero { range: queued.range },
                _ => Change::Write { range: queued.range, crcs: std::mem::take(&mut request.crcs) },
            };
            let payload = std::mem::take(&mut request.payload);
            self.propose(Proposal::new(queued, change, payload), env);
            return;
        }
        self.read_first(queued, ReadKind::Data, env);
    }

    /// R12.
    pub(super) fn has_min_size<P: Policy>(&self, at_answer: bool) -> bool {
        self.config.in_sync.len() >= usize::from(self.config.min_size)
            || (at_answer && P::has(Bug::MinSizeAtAdmissionOnly))
    }

    /// What has to be known before the write: the data of the blocks that it covers only partly, or whether what it fills is unwritten.
    fn read_first<P: Policy>(&mut self, queued: Queued, kind: ReadKind, env: &mut Env<P>) {
        let ranges: Vec<BlockRange> = match kind {
            ReadKind::Data => {
                edges(&queued.request, queued.range).filter_map(|block| BlockRange::new(block, 1)).collect()
            }
            _ => vec![queued.range],
        };
        let pg = self.id;
        let (chunk, op) = (queued.request.chunk, queued.request.op);
        let Some(primary) = self.primary() else { return };
        let epoch = primary.epoch;
        let ops = primary.chunks.entry(chunk).or_default();
        let mut awaited = BTreeSet::new();
        for range in ranges {
            let token = env.read(pg, chunk, range, kind, Pending::Merge { epoch, chunk, op });
            awaited.insert(token);
            if let Some(below) = &queued.below {
                primary.stack_reads.insert(token, StackRead::new(kind, chunk, below.clone()));
            }
        }
        ops.merging.insert(op, Merging { queued, awaited, old: vec![] });
    }

    pub(super) fn on_merge_read<P: Policy>(
        &mut self,
        token: Token,
        epoch: Epoch,
        chunk: ChunkId,
        op: OpId,
        outcome: ReadOutcome,
        env: &mut Env<P>,
    ) {
        let Some(primary) = self.primary().filter(|p| p.epoch == epoch) else { return };
        let Some(ops) = primary.chunks.get_mut(&chunk) else { return };
        if !ops.merging.get(&op).is_some_and(|m| m.awaited.contains(&token)) {
            return;
        }
        if !outcome.bad.is_empty() {
            // Repaired from another member, then the edges are read again.
            let Some(merging) = ops.merging.remove(&op) else { return };
            let queued = merging.queued;
            self.repair_for(super::repair::Waiting::Merge(queued), &outcome, env);
            return;
        }
        let Some(merging) = ops.merging.get_mut(&op) else { return };
        if merging.queued.request.kind == IoKind::Fill {
            return self.on_fill_read(chunk, op, &outcome, env);
        }
        let block = outcome.range.first();
        let is_unwritten = outcome.states.first().is_none_or(|state| state.stamp == Version::NONE);
        let old = match &merging.queued.over {
            Some(base) if is_unwritten && !P::has(Bug::ForgottenBase) => match base.get(&block) {
                Some(old) => old.clone(),
                None => {
                    ops.merging.remove(&op);
                    self.fail_write(chunk, op, IoStatus::NeedsBase, env);
                    return;
                }
            },
            _ => outcome.data.into_iter().next().unwrap_or_default(),
        };
        merging.old.push((block, old));
        merging.awaited.remove(&token);
        if !merging.awaited.is_empty() {
            return;
        }
        let Some(merging) = ops.merging.remove(&op) else { return };
        if merging.queued.request.kind == IoKind::CompareAndWrite {
            return self.compare(merging, env);
        }
        let proposal = merge(merging);
        self.propose(proposal, env);
    }

    /// What a fill would be written over, if it is.
    fn on_fill_read<P: Policy>(&mut self, chunk: ChunkId, op: OpId, outcome: &ReadOutcome, env: &mut Env<P>) {
        let Some(ops) = self.primary().and_then(|primary| primary.chunks.get_mut(&chunk)) else { return };
        let Some(Merging { queued, .. }) = ops.merging.remove(&op) else { return };
        if outcome.states.iter().any(|state| state.stamp != Version::NONE) && !P::has(Bug::StaleJobWorker) {
            self.fail_write(chunk, op, IoStatus::Written, env);
            return;
        }
        let change = Change::Write { range: queued.range, crcs: queued.request.crcs.clone() };
        let payload = queued.request.payload.clone();
        self.propose(Proposal::new(queued, change, payload), env);
    }

    /// Old contents or space could not be had: nothing was done.
    pub(super) fn fail_write<P: Policy>(&mut self, chunk: ChunkId, op: OpId, status: IoStatus, env: &mut Env<P>) {
        self.finish_begun(chunk, op, status, env);
    }

    /// Answers a begun request that leaves no record.
    pub(super) fn finish_begun<P: Policy>(&mut self, chunk: ChunkId, op: OpId, status: IoStatus, env: &mut Env<P>) {
        self.end_begun(chunk, op, env);
        self.answer(op, status, env);
    }

    /// Gives a begun request's blocks free for others. Does nothing for one that is in the chain already.
    pub(super) fn end_begun<P: Policy>(&mut self, chunk: ChunkId, op: OpId, env: &mut Env<P>) {
        let Some(primary) = self.primary() else { return };
        if let Some(ops) = primary.chunks.get_mut(&chunk) {
            ops.begun.retain(|(o, _)| *o != op);
        }
        self.start_queued(chunk, env);
    }

    pub(super) fn answer<P: Policy>(&mut self, op: OpId, status: IoStatus, env: &mut Env<P>) {
        let epoch = self.config.epoch;
        if let Some(to) = self.primary().and_then(|p| p.ops.remove(&op)) {
            let status = if status == IoStatus::Ok && to.is_fill && env.is_busy() { IoStatus::OkBusy } else { status };
            env.reply(to.conn, refusal(op, status, epoch));
        }
    }

    /// Everybody who must have the write: in sync, about to be, or joining with this chunk already pushed (R1).
    pub(super) fn participants<P: Policy>(&self, chunk: ChunkId) -> MemberSet {
        let mut everyone = MemberSet::of(&self.config.in_sync);
        if let Role::Active(primary) = &self.role
            && !primary.joins.is_empty()
        {
            let joins = primary.joins.iter().filter(|(_, join)| join.covers(chunk) || P::has(Bug::WriteOnMissingChunk));
            joins.for_each(|(member, _)| everyone.insert(*member));
        }
        everyone
    }

    /// A whole-block change whose blocks are taken.
    pub(super) fn propose<P: Policy>(&mut self, mut proposal: Proposal, env: &mut Env<P>) {
        if self.is_fenced_off(&proposal, env) {
            return;
        }
        if let Change::Zero { range } = &mut proposal.change
            && !proposal.is_over
        {
            // What was never written, in no layer, needs no record that it is absent: whoever discards a whole new volume would fill the index with them.
            match self.touched(proposal.request.chunk, &proposal.below, *range, env) {
                Some(touched) => *range = touched,
                None => return self.answer_idle_zero(proposal, env),
            }
        }
        self.stripe_whole_rows(&mut proposal);
        let blocks = self.cost_of(proposal.request.chunk, &proposal.change, env);
        let now = env.now;
        if let Change::Zero { range } = proposal.change {
            // On a full disk discards give space back, but only as fast as checkpoints can follow.
            let pages = Store::<P>::pages_of(range);
            if env.credit.available(env.store.space().free) < pages && !env.store.has_reserve_for(pages) {
                self.fail_write(proposal.request.chunk, proposal.request.op, IoStatus::Retry, env);
                return;
            }
        }
        let is_first = self.primary().is_some_and(|p| p.uncredited.is_empty());
        if blocks == 0 || (is_first && self.take_credit(&proposal, blocks, env)) {
            self.replicate(proposal, env);
        } else if let Some(primary) = self.primary() {
            if primary.uncredited.is_empty() {
                primary.uncredited_since = now;
            }
            primary.uncredited.push_back(proposal);
            self.keep_timer(env);
        }
    }

    /// The space credit that a change needs at each participant, who all reckon the same: the blocks of a write and the index pages that it
    /// makes due; of a zero the pages that nobody had, for the others replace one when the checkpoint ends, within the reserve.
    pub(super) fn cost_of<P: Policy>(&self, chunk: ChunkId, change: &Change, env: &Env<P>) -> u64 {
        match change {
            Change::Write { range, .. } => u64::from(range.count()) + Store::<P>::pages_of(*range),
            Change::Zero { range } => env.store.untouched_quarters(self.id, chunk, *range),
            // The store itself sees to it that its pages have room.
            Change::Merge { .. } => 0,
            Change::Coded(coded) => coded::cost_of::<P>(coded),
        }
    }

    /// A floor may have been raised while this write merged or waited for credit. Looked at before it takes credit, which only
    /// what is prepared uses up.
    pub(super) fn is_fenced_off<P: Policy>(&mut self, proposal: &Proposal, env: &mut Env<P>) -> bool {
        let Err(status) = self.judge_floors(&proposal.request, env) else { return false };
        self.fail_write(proposal.request.chunk, proposal.request.op, status, env);
        true
    }

    /// Numbers the write and has it prepared, here and at everybody else at once.
    pub(super) fn replicate<P: Policy>(&mut self, proposal: Proposal, env: &mut Env<P>) {
        let (pg, now) = (self.id, env.now);
        let Proposal { request, mut change, payload, mut watch, shards, .. } = proposal;
        watch.go(Lap::Store, &env.perf, now);
        let (chunk, op) = (request.chunk, request.op);
        let prev = env.store.versions(pg, chunk).newest;
        let epoch = self.config.epoch;
        let Some(version) = prev.successor(epoch) else {
            env.ask(pg, epoch, PgChange::NextEpoch);
            self.fail_write(chunk, op, IoStatus::Retry, env);
            return;
        };
        self.note_write(chunk, &mut change, env);
        let write = WriteMeta {
            chunk,
            version,
            prev,
            op,
            lowest_unanswered: request.lowest_unanswered,
            volume: request.volume,
            attachment: request.attachment,
            generation: request.generation,
            change,
        };
        self.prepare_everywhere(write, payload, shards, Some(watch), env);
    }

    /// The write is the next of its chunk, and its credit is taken.
    pub(super) fn prepare_everywhere<P: Policy>(
        &mut self,
        write: WriteMeta,
        payload: Bytes,
        shards: Shards,
        watch: Option<Stopwatch>,
        env: &mut Env<P>,
    ) {
        let (pg, epoch, me, now) = (self.id, self.config.epoch, env.me(), env.now);
        let (chunk, version, spread) = (write.chunk, write.version, self.spread(me, &write, shards));
        let everyone = self.participants::<P>(chunk);
        let mut waiting = MemberSet::of(if P::has(Bug::JoinerNotAwaited) { &self.config.in_sync } else { &everyone });
        if P::has(Bug::SwitchBeforeDurable) && matches!(write.change, Change::Coded(_)) {
            waiting = MemberSet::of(&[me]);
        }
        let Some(primary) = self.primary() else { return };
        if !primary.joins.is_empty() {
            primary.joins.values_mut().for_each(|join| join.on_write(&write));
        }
        let in_flight = InFlight {
            write,
            payload,
            is_loaded: true,
            waiting,
            since: now,
            answered: now,
            unread: None,
            telling: primary.commits.tellings,
            watch,
            sent: env.perf.when_sent(now),
            spread,
        };
        for member in everyone.iter().copied().filter(|m| *m != me) {
            env.send(pg, member, in_flight.prepare_for(member, pg, epoch));
        }
        let (write, payload) = in_flight.share_of(me);
        env.store(pg, StoreOp::Prepare { pg, write, payload }, Pending::OwnPrepare { epoch, chunk, version });
        let ops = primary.chunks.entry(chunk).or_default();
        ops.begun.retain(|(op, _)| *op != in_flight.write.op);
        ops.chain.push_back(in_flight);
        self.keep_timer(env);
    }

    pub(crate) fn on_prepared<P: Policy>(&mut self, from: OsdId, answer: &Prepared, env: &mut Env<P>) {
        self.on_prepared_by(from, answer.epoch, answer.chunk, answer.version, answer.outcome, env);
    }

    pub(super) fn on_prepared_by<P: Policy>(
        &mut self,
        from: OsdId,
        epoch: Epoch,
        chunk: ChunkId,
        version: Version,
        outcome: Outcome,
        env: &mut Env<P>,
    ) {
        // Of two, the other member has the network against it.
        let has_peers = self.config.in_sync.len() > 2;
        let Some(primary) = self.primary().filter(|p| p.epoch == epoch) else { return };
        if outcome != Outcome::Ok {
            self.on_prepare_refused(from, chunk, outcome, env);
            return;
        }
        let Some(ops) = primary.chunks.get_mut(&chunk) else { return env.dropped.count(DropReason::NotAwaited) };
        let Some(in_flight) = ops.chain.iter_mut().find(|w| w.write.version == version) else {
            return env.dropped.count(DropReason::NotAwaited);
        };
        if in_flight.waiting.remove(&from) {
            in_flight.on_prepared(from == env.config.store.osd, &mut env.perf, env.now);
            if has_peers {
                in_flight.compare(from, &mut env.peers, env.now);
            }
        }
        primary.commits.on_heard(from, in_flight.telling);
        if ops.chain.front().is_some_and(|first| first.waiting.is_empty()) {
            self.try_commit(chunk, env);
        }
    }

    /// R9: a member that cannot take the next write of a chunk has lost its place; it is brought back by a join.
    fn on_prepare_refused<P: Policy>(&mut self, from: OsdId, chunk: ChunkId, outcome: Outcome, env: &mut Env<P>) {
        let (pg, epoch) = (self.id, self.config.epoch);
        match outcome {
            // Another primary has taken over, or the member has not heard of this epoch: the view will tell.
            Outcome::Ok | Outcome::WrongEpoch { .. } | Outcome::NotYet | Outcome::Missing => {}
            Outcome::BadChecksum => {
                env.warn(format!("{pg}: data sent to {from} was damaged in transit; reconnecting"));
                env.net.reset(from, env.now);
                env.want_link(pg, from);
            }
            // R16: the member is ahead, and catching it up from here would undo its writes.
            Outcome::Mismatch { newest }
                if self.config.is_in_sync(from) && newest.epoch() < epoch && self.lacks(chunk, newest, env) =>
            {
                self.on_outdated([env.me()], env);
            }
            Outcome::Mismatch { .. } | Outcome::NoSpace if self.config.is_in_sync(from) => {
                env.warn(format!("{pg}: {from} refused a write ({outcome:?}); taking it out of in_sync"));
                env.ask(pg, epoch, PgChange::Remove(from));
            }
            Outcome::Mismatch { .. } | Outcome::NoSpace => {
                if self.primary().is_some_and(|p| p.pending_add.contains(&from)) {
                    env.ask(pg, epoch, PgChange::NextEpoch);
                } else {
                    self.lose_joiner(from, env);
                }
            }
        }
    }

    /// W1, R1, R12: commits the front of the chain as far as everybody has it, and answers.
    pub(super) fn try_commit<P: Policy>(&mut self, chunk: ChunkId, env: &mut Env<P>) {
        if !self.has_min_size::<P>(true) {
            return;
        }
        let (pg, me) = (self.id, env.me());
        let (mut answered, mut merged) = (SmallVec::<[_; 2]>::new(), Vec::new());
        let Role::Active(primary) = &mut self.role else { return };
        let Some(ops) = primary.chunks.get_mut(&chunk) else { return };
        if ops.pinned > 0 {
            return;
        }
        let (mut newest, mut is_destaged) = (None, false);
        while ops.chain.front().is_some_and(|w| w.waiting.is_empty()) {
            let Some(done) = ops.chain.pop_front() else { break };
            newest = Some(done.write.version);
            is_destaged |= done.write.change.is_destage();
            merged.extend(done.write.merged_chunk());
            answered.push((done.write.op, done.watch));
        }
        let Some(newest) = newest else { return };
        for member in self.config.in_sync.iter().filter(|m| **m != me).chain(primary.joins.keys()) {
            primary.commits.add(*member, chunk, newest);
        }
        primary.commits.schedule(pg, env.now, &mut env.unsent_commits);
        env.store.commit(pg, &[(chunk, newest)]);
        for lower in merged {
            self.on_merged(chunk, lower, env);
        }
        for &(op, watch) in &answered {
            self.answer(op, IoStatus::Ok, env);
            watch.into_iter().for_each(|watch| env.perf.finish(Job::Write, watch));
        }
        if is_destaged {
            self.on_destaged(env);
        }
        self.start_queued(chunk, env);
        self.drive_floors(env);
    }

    pub(super) fn on_adopted_data<P: Policy>(
        &mut self,
        epoch: Epoch,
        chunk: ChunkId,
        version: Version,
        outcome: ReadOutcome,
        env: &mut Env<P>,
    ) {
        let Some(primary) = self.primary().filter(|p| p.epoch == epoch) else { return };
        let Some(ops) = primary.chunks.get_mut(&chunk) else { return };
        let Some(write) = ops.chain.iter_mut().find(|w| w.write.version == version) else { return };
        if !outcome.bad.is_empty() {
            // It may have been acknowledged, so it is not given up. A disk's error may pass.
            let tries = write.unread.map_or(0, |(tries, _)| tries);
            let span = ADOPTED_AGAIN.as_micros() << tries.min(ADOPTED_DOUBLINGS_MAX);
            write.unread = Some((tries + 1, env.now + Duration::from_micros(span)));
            if tries == 0 {
                env.warn(format!(
                    "{}: the data of undecided write {version} of {chunk} cannot be read; retrying, and no member \
                     can join until the read succeeds",
                    self.id
                ));
            }
            self.keep_timer(env);
            return;
        }
        write.unread = None;
        let mut payload = aligned_payload(outcome.range.bytes() as usize);
        outcome.data.iter().for_each(|block| payload.extend_from_slice(block));
        write.payload = payload.freeze();
        write.is_loaded = true;
        self.drive_joins(env);
    }
}

/// Lays a request's fragments over the old contents of the blocks that it covers only partly.
pub(super) fn merge(merging: Merging) -> Proposal {
    let request = &merging.queued.request;
    let range = merging.queued.range;
    let block = BLOCK_BYTES as usize;
    let mut payload = aligned_payload(range.bytes() as usize);
    payload.resize(range.bytes() as usize, 0);
    for (index, old) in &merging.old {
        let at = usize::from(index.0 - range.first().0) * block;
        payload[at..at + old.len()].copy_from_slice(old);
    }
    let from = (request.offset - range.byte_offset()) as usize;
    let to = from + request.len as usize;
    match request.kind {
        IoKind::Write => payload[from..to].copy_from_slice(&request.payload),
        IoKind::CompareAndWrite => payload[from..to].copy_from_slice(&request.payload[to - from..]),
        _ => payload[from..to].fill(0),
    }
    let crcs = payload.chunks_exact(block).map(Crc::of).collect();
    Proposal::new(merging.queued, Change::Write { range, crcs }, payload.freeze())
}
