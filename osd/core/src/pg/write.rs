//! The path of a write through its primary: read-modify-write of partial blocks, space credit (credit.rs), a new
//! version, a prepare at every participant, the commit and the reply (R1, R9, R12).

use super::coded::{self, Shards};
use super::compare;
use super::member_set::MemberSet;
use super::primary::{InFlight, Proposal, Queued, refusal};
use super::stack::StackRead;
use super::{Pending, Pg, Role};
use crate::bug::Bug;
use crate::env::Env;
use crate::perf::{Job, Lap, Stopwatch};
use crate::store::Store;
use crate::store::api::{ReadKind, ReadOutcome, StoreOp, Token};
use ashlar_types::control::PgChange;
use ashlar_types::dropped::DropReason;
use ashlar_types::{BLOCK_BYTES, BlockIndex, BlockRange, ChunkId, Crc, Epoch, OpId, OsdId, Version, aligned_payload};
use ashlar_wire::{Change, IoKind, IoRequest, IoStatus, Outcome, Prepared, WriteMeta};
use bytes::Bytes;
use smallvec::SmallVec;
use std::collections::BTreeSet;

/// A write that waits for the old contents of its first or last block, or a fill that waits for the check that its
/// blocks are unwritten.
#[derive(Debug)]
pub(super) struct ReadModifyWrite {
    pub queued: Queued,
    /// The outstanding reads of this attempt. Completions from an earlier attempt are ignored.
    pub awaited: BTreeSet<Token>,
    pub old: Vec<(BlockIndex, Bytes)>,
}

/// Splits a request's payload at block boundaries. Each fragment comes with its offset in its block.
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

/// Whether every fragment of a write matches its CRC. The caller must have checked the lengths.
pub(super) fn fragments_match(request: &IoRequest) -> bool {
    if request.kind == IoKind::CompareAndWrite {
        return compare::halves_match(request);
    }
    let mut crcs = request.crcs.iter();
    let all = fragments(request).all(|(_, bytes)| crcs.next().is_some_and(|crc| Crc::of(bytes) == *crc));
    all && crcs.next().is_none()
}

/// The blocks whose old data a write needs: a first or last block that it covers only partly, and the block of a
/// compare-and-write.
#[inline]
pub(super) fn edges(request: &IoRequest, range: BlockRange) -> impl Iterator<Item = BlockIndex> + use<> {
    let needs_first = !request.offset.is_multiple_of(BLOCK_BYTES) || request.kind == IoKind::CompareAndWrite;
    let needs_last = !(request.offset + request.len).is_multiple_of(BLOCK_BYTES);
    let (first, last) = (needs_first.then_some(range.first()), needs_last.then_some(BlockIndex(range.end() - 1)));
    first.into_iter().chain(last.filter(|_| last != first))
}

impl Pg {
    /// Starts a write whose blocks are locked (`ChunkOps::begun`).
    pub(super) fn begin_write(&mut self, mut queued: Queued, env: &mut Env) {
        if !self.has_min_size(false) {
            self.end_begun(queued.request.chunk, queued.request.op, env);
            self.reply(queued.request.op, IoStatus::Retry, env);
            return;
        }
        let request = &mut queued.request;
        if request.kind == IoKind::Fill {
            self.read_old_blocks(queued, ReadKind::States, env);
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
        self.read_old_blocks(queued, ReadKind::Data, env);
    }

    /// Whether enough members are in sync to admit or acknowledge a write (R12).
    pub(super) fn has_min_size(&self, is_at_ack: bool) -> bool {
        self.config.in_sync.len() >= usize::from(self.config.min_size)
            || (is_at_ack && Bug::MinSizeAtAdmissionOnly.is_planted())
    }

    /// Starts the reads that must precede a write: the data of its partial blocks, or the block states for a fill.
    fn read_old_blocks(&mut self, queued: Queued, kind: ReadKind, env: &mut Env) {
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
            let token = env.read(pg, chunk, range, kind, Pending::ReadModifyWrite { epoch, chunk, op });
            awaited.insert(token);
            if let Some(below) = &queued.below {
                primary.stack_reads.insert(token, StackRead::new(kind, chunk, below.clone()));
            }
        }
        ops.read_modify_writes.insert(op, ReadModifyWrite { queued, awaited, old: vec![] });
    }

    pub(super) fn on_old_blocks_read(
        &mut self,
        token: Token,
        epoch: Epoch,
        chunk: ChunkId,
        op: OpId,
        outcome: ReadOutcome,
        env: &mut Env,
    ) {
        // The completion is stale if the role has ended, or if the write has since failed or restarted.
        let Some(primary) = self.primary().filter(|p| p.epoch == epoch) else { return };
        let Some(ops) = primary.chunks.get_mut(&chunk) else { return };
        if !ops.read_modify_writes.get(&op).is_some_and(|m| m.awaited.contains(&token)) {
            return;
        }
        if !outcome.bad.is_empty() {
            // The block is repaired from another member, and then the write starts again.
            let rmw = ops.read_modify_writes.remove(&op).expect("the write awaits this read");
            let queued = rmw.queued;
            self.repair_for(super::repair::Waiting::ReadModifyWrite(queued), &outcome, env);
            return;
        }
        let rmw = ops.read_modify_writes.get_mut(&op).expect("the write awaits this read");
        if rmw.queued.request.kind == IoKind::Fill {
            return self.on_fill_read(chunk, op, &outcome, env);
        }
        let block = outcome.range.first();
        let is_unwritten = outcome.states.first().is_none_or(|state| state.stamp == Version::NONE);
        let old = match &rmw.queued.over {
            Some(base) if is_unwritten && !Bug::ForgottenBase.is_planted() => match base.get(&block) {
                Some(old) => old.clone(),
                None => {
                    let queued = ops.read_modify_writes.remove(&op).expect("the write awaits this read").queued;
                    if self.confirm_refusal(queued, env).is_some() {
                        self.fail_write(chunk, op, IoStatus::NeedsBase, env);
                    }
                    return;
                }
            },
            _ => outcome.data.into_iter().next().unwrap_or_default(),
        };
        rmw.old.push((block, old));
        rmw.awaited.remove(&token);
        if !rmw.awaited.is_empty() {
            return;
        }
        let rmw = ops.read_modify_writes.remove(&op).expect("the write awaits this read");
        if rmw.queued.request.kind == IoKind::CompareAndWrite {
            return self.compare(rmw, env);
        }
        let proposal = apply_to_old_blocks(rmw);
        self.propose(proposal, env);
    }

    /// Proposes a fill if all of its blocks are unwritten, and refuses it otherwise.
    fn on_fill_read(&mut self, chunk: ChunkId, op: OpId, outcome: &ReadOutcome, env: &mut Env) {
        let ops = self.expect_primary().chunks.get_mut(&chunk).expect("the chunk has a fill in flight");
        let queued = ops.read_modify_writes.remove(&op).expect("the fill awaits this read").queued;
        if outcome.states.iter().any(|state| state.stamp != Version::NONE) && !Bug::StaleJobWorker.is_planted() {
            self.fail_write(chunk, op, IoStatus::Written, env);
            return;
        }
        let change = Change::Write { range: queued.range, crcs: queued.request.crcs.clone() };
        let payload = queued.request.payload.clone();
        self.propose(Proposal::new(queued, change, payload), env);
    }

    /// Fails a write before it has changed anything, for example for lack of old contents or of space.
    pub(super) fn fail_write(&mut self, chunk: ChunkId, op: OpId, status: IoStatus, env: &mut Env) {
        self.finish_begun(chunk, op, status, env);
    }

    /// Replies to a started request that leaves no log record.
    pub(super) fn finish_begun(&mut self, chunk: ChunkId, op: OpId, status: IoStatus, env: &mut Env) {
        self.end_begun(chunk, op, env);
        self.reply(op, status, env);
    }

    /// Unlocks a started request's blocks, and starts queued requests. A write that is already in the chain is
    /// unaffected.
    pub(super) fn end_begun(&mut self, chunk: ChunkId, op: OpId, env: &mut Env) {
        let Some(primary) = self.primary() else { return };
        if let Some(ops) = primary.chunks.get_mut(&chunk) {
            ops.begun.retain(|(o, _)| *o != op);
        }
        self.start_queued(chunk, env);
    }

    pub(super) fn reply(&mut self, op: OpId, status: IoStatus, env: &mut Env) {
        let epoch = self.config.epoch;
        if let Some(to) = self.primary().and_then(|p| p.ops.remove(&op)) {
            let status = if status == IoStatus::Ok && to.is_fill && env.is_busy() { IoStatus::OkBusy } else { status };
            env.reply(to.conn, refusal(op, status, epoch));
        }
    }

    /// The members that must store a write to this chunk (R1): those in sync, those proposed for `in_sync`, and joining
    /// members to which the chunk has been pushed.
    pub(super) fn participants(&self, chunk: ChunkId) -> MemberSet {
        let mut participants = MemberSet::of(&self.config.in_sync);
        if let Role::Active(primary) = &self.role
            && !primary.joins.is_empty()
        {
            let joins =
                primary.joins.iter().filter(|(_, join)| join.covers(chunk) || Bug::WriteOnMissingChunk.is_planted());
            joins.for_each(|(member, _)| participants.insert(*member));
        }
        participants
    }

    /// Replicates a whole-block change, or queues it until it has space credit. Its blocks must be locked.
    pub(super) fn propose(&mut self, mut proposal: Proposal, env: &mut Env) {
        if self.is_fenced_off(&proposal, env) {
            return;
        }
        if let Change::Zero { range } = &mut proposal.change
            && !proposal.is_over
        {
            // Blocks that no layer has ever written need no record of their absence. Otherwise, discarding a whole new
            // volume would fill the index with such records.
            match self.touched(proposal.request.chunk, &proposal.below, *range, env) {
                Some(touched) => *range = touched,
                None => return self.reply_to_idle_zero(proposal, env),
            }
        }
        self.stripe_whole_rows(&mut proposal);
        let blocks = self.cost_of(proposal.request.chunk, &proposal.change, env);
        let now = env.now;
        if let Change::Zero { range } = proposal.change {
            // On a full disk discards give space back, but only as fast as checkpoints can follow.
            let pages = Store::pages_of(range);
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
            self.arm_timer(env);
        }
    }

    /// The space credit that a change needs. Every participant computes the same amount.
    ///
    /// A write pays for its blocks and for the index pages that it dirties. A zero pays only for new pages: the others
    /// replace an old page when the checkpoint ends, and the reserve covers them until then.
    pub(super) fn cost_of(&self, chunk: ChunkId, change: &Change, env: &Env) -> u64 {
        match change {
            Change::Write { range, .. } => u64::from(range.count()) + Store::pages_of(*range),
            Change::Zero { range } => env.store.untouched_quarters(self.id, chunk, *range),
            // The store itself makes sure that a merge's pages have room.
            Change::Merge { .. } => 0,
            Change::Coded(coded) => coded::cost_of(coded),
        }
    }

    /// Fails the write and returns true if a floor raised during its read-modify-write or its wait for credit refuses
    /// it. This must come before taking credit, because only a prepare consumes what was taken.
    pub(super) fn is_fenced_off(&mut self, proposal: &Proposal, env: &mut Env) -> bool {
        let Err(status) = self.check_floors(&proposal.request, env) else { return false };
        self.fail_write(proposal.request.chunk, proposal.request.op, status, env);
        true
    }

    /// Assigns the write's version, and prepares it at all participants in parallel.
    pub(super) fn replicate(&mut self, proposal: Proposal, env: &mut Env) {
        let (pg, now) = (self.id, env.now);
        let Proposal { request, mut change, payload, mut watch, shards, .. } = proposal;
        watch.go(Lap::Store, &env.perf, now);
        let (chunk, op) = (request.chunk, request.op);
        let prev = env.store.versions(pg, chunk).newest;
        let epoch = self.config.epoch;
        let Some(version) = prev.successor(epoch) else {
            env.request_change(pg, epoch, PgChange::NextEpoch);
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

    /// Sends the prepares and submits the local one. The write must be the next of its chunk, and have taken its
    /// credit.
    pub(super) fn prepare_everywhere(
        &mut self,
        write: WriteMeta,
        payload: Bytes,
        shards: Shards,
        watch: Option<Stopwatch>,
        env: &mut Env,
    ) {
        let (pg, epoch, me, now) = (self.id, self.config.epoch, env.me(), env.now);
        let (chunk, version, spread) = (write.chunk, write.version, self.spread(me, &write, shards));
        let participants = self.participants(chunk);
        let mut waiting =
            MemberSet::of(if Bug::JoinerNotAwaited.is_planted() { &self.config.in_sync } else { &participants });
        if Bug::SwitchBeforeDurable.is_planted() && matches!(write.change, Change::Coded(_)) {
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
            last_ack_at: now,
            read_retry: None,
            commit_round: primary.commits.last_round,
            watch,
            sent: env.perf.when_sent(now),
            spread,
        };
        let forwarded_to = primary.forward(pg, &in_flight, env);
        for member in participants.iter().copied().filter(|m| *m != me && !forwarded_to.contains(m)) {
            env.send(pg, member, in_flight.prepare_for(member, pg, epoch));
        }
        let (write, payload) = in_flight.share_of(me);
        env.store(pg, StoreOp::Prepare { pg, write, payload }, Pending::OwnPrepare { epoch, chunk, version });
        let ops = primary.chunks.entry(chunk).or_default();
        let is_next = ops.chain.back().is_none_or(|last| last.write.version == in_flight.write.prev);
        assert!(is_next, "W1: {version} of {chunk} follows the last undecided write");
        ops.begun.retain(|(op, _)| *op != in_flight.write.op);
        ops.chain.push_back(in_flight);
        self.arm_timer(env);
    }

    pub(crate) fn on_prepared(&mut self, from: OsdId, reply: &Prepared, env: &mut Env) {
        self.on_prepared_by(from, reply.epoch, reply.chunk, reply.version, reply.outcome, env);
    }

    pub(super) fn on_prepared_by(
        &mut self,
        from: OsdId,
        epoch: Epoch,
        chunk: ChunkId,
        version: Version,
        outcome: Outcome,
        env: &mut Env,
    ) {
        // Slow-member detection needs three members: with two, the remote one always looks slower than the local one.
        let has_peers = self.config.in_sync.len() > 2 && env.view.drives().can_keep_up(from, &self.config.in_sync);
        let pg = self.id;
        // The local prepare can complete after the role has ended.
        let Some(primary) = self.primary().filter(|p| p.epoch == epoch) else { return };
        if outcome != Outcome::Ok {
            if outcome == Outcome::Missing {
                primary.on_forward_missed(pg, from, chunk, version, env);
            }
            self.on_prepare_refused(from, chunk, outcome, env);
            return;
        }
        // A duplicate or late reply can arrive after its write has committed.
        let Some(ops) = primary.chunks.get_mut(&chunk) else { return env.dropped.count(DropReason::NotAwaited) };
        let Some(in_flight) = ops.chain.iter_mut().find(|w| w.write.version == version) else {
            return env.dropped.count(DropReason::NotAwaited);
        };
        if in_flight.waiting.remove(&from) {
            in_flight.on_prepared(from == env.config.store.osd, &mut env.perf, env.now);
            // The only member in the other site is always the last.
            if has_peers && primary.far != [from] {
                in_flight.record_latency(from, &mut env.peers, env.now);
            }
        }
        primary.commits.confirm(from, in_flight.commit_round);
        if ops.chain.front().is_some_and(|first| first.waiting.is_empty()) {
            self.try_commit(chunk, env);
        } else if !primary.far.is_empty() && !primary.far.contains(&from) {
            self.send_primary_receipt(chunk, version, env);
        }
    }

    /// R9: a member that cannot accept the next write of a chunk is out of sync, and must be recovered by a join.
    fn on_prepare_refused(&mut self, from: OsdId, chunk: ChunkId, outcome: Outcome, env: &mut Env) {
        let (pg, epoch) = (self.id, self.config.epoch);
        match outcome {
            // Another primary has taken over, or the member does not know this epoch yet. A new view resolves both.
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
                env.request_change(pg, epoch, PgChange::Remove(from));
            }
            Outcome::Mismatch { .. } | Outcome::NoSpace => {
                if self.primary().is_some_and(|p| p.pending_add.contains(&from)) {
                    env.request_change(pg, epoch, PgChange::NextEpoch);
                } else {
                    self.lose_joiner(from, env);
                }
            }
        }
    }

    /// Commits and acknowledges the writes at the front of the chain that are durable at all participants (W1 in
    /// primary.rs, R1, R12).
    pub(super) fn try_commit(&mut self, chunk: ChunkId, env: &mut Env) {
        if !self.has_min_size(true) {
            return;
        }
        let (pg, me) = (self.id, env.me());
        let (mut committed, mut merged) = (SmallVec::<_, 2>::new(), Vec::new());
        let Role::Active(primary) = &mut self.role else { return };
        let Some(ops) = primary.chunks.get_mut(&chunk) else { return };
        if ops.pinned > 0 {
            return;
        }
        let (mut newest, mut is_destaged) = (None, false);
        while ops.chain.front().is_some_and(|w| w.waiting.is_empty()) {
            let done = ops.chain.pop_front().expect("the chain is not empty");
            assert!(
                newest.is_none_or(|version| version == done.write.prev),
                "W1: the writes of {chunk} commit in order"
            );
            newest = Some(done.write.version);
            is_destaged |= done.write.change.is_destage();
            merged.extend(done.write.merged_chunk());
            committed.push((done.write.op, done.watch));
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
        for &(op, watch) in &committed {
            self.reply(op, IoStatus::Ok, env);
            watch.into_iter().for_each(|watch| env.perf.finish(Job::Write, watch));
        }
        if is_destaged {
            self.on_destaged(env);
        }
        self.start_queued(chunk, env);
        self.drive_floors(env);
    }
}

/// Lays a request's fragments over the old contents of the blocks that it covers only partly.
pub(super) fn apply_to_old_blocks(rmw: ReadModifyWrite) -> Proposal {
    let request = &rmw.queued.request;
    let range = rmw.queued.range;
    let is_read = |edge| rmw.old.iter().any(|(index, _)| *index == edge);
    assert!(edges(request, range).all(is_read), "a partial block is written only over its old contents");
    let block = BLOCK_BYTES as usize;
    let mut payload = aligned_payload(range.bytes() as usize);
    payload.resize(range.bytes() as usize, 0);
    for (index, old) in &rmw.old {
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
    Proposal::new(rmw.queued, Change::Write { range, crcs }, payload.freeze())
}
