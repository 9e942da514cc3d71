//! Merges at the primary (docs/decisions/027-merging-layers.md): the chunks of a frozen layer that nobody names any more are taken over, a batch at
//! a time, by those of the layer above it. Each is a replicated write of the upper chunk; that nothing is left of the layer below is told
//! to the metadata service.
//!
//! M1: a merge begins when nothing else is in flight on either chunk, and neither is pushed until it has committed. A joining member takes part
//!     only if it has both chunks (J6 in join.rs). While a member is out of sync, only merges that the metadata service has allowed run.
//! M2: it changes no byte that anybody reads, so reads don't wait for it (R6). But one that goes through the stack may have looked at the upper
//!     chunk before and at the lower one after: those that were under way when a merge is committed begin anew. And one whose stack
//!     already lacks the lower layer is refused while a merge of an earlier epoch is undecided here.
//! M3: clients come first: one batch at a time in each PG, with rests while they work. Nothing new begins before a barrier of the volume
//!     is passed here, so what is merged is frozen.
//! M4: nobody begins to read at a layer that is given up or merged into another. Those that had it as a snapshot are fenced by the floor;
//!     who stood on it with a clone is not, but its clone is gone, and what it may still ask for late is refused: parts of it have moved.

mod batch;
mod verify;

use super::coded::Shards;
use super::primary::ReadOp;
use super::repair::Waiting;
use super::{Pending, Pg, Role};
use crate::bug::Bug;
use crate::env::Env;
use crate::passes::{backlog_delay, repeat_after};
use crate::store::api::{MergeRefusal, Token};
use ashlar_types::control::PgChange;
use ashlar_types::view::Merge;
use ashlar_types::{
    AttachmentId, ChunkId, ChunkIndex, Duration, Generation, LayerId, OpId, OpNumber, PgId, Revision, SessionId, Tick,
    Version, VolumeId,
};
use ashlar_wire::{Change, IoStatus, Message, Outcome, Prepared, WriteMeta};
pub(crate) use batch::MergeWindow;
use batch::{Batch, Begun, INDEX_COST};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// How long new writes to a chunk wait for those under way to end, before its merge is put off.
const HOLD_MAX: Duration = Duration::from_millis(100);
/// After which it is tried again.
const PUT_OFF: Duration = Duration::from_millis(500);
/// Between two batches rests so many times as long as the last took, while clients work.
const REST_FACTOR: u64 = 4;
const REST_MAX: Duration = Duration::from_millis(1000);
/// Clients work if one has asked for something within this time.
const CLIENTS_LATELY: Duration = Duration::from_millis(1000);
/// How long a member may leave a merge unanswered: it may have to read eight index pages, or wait for a checkpoint.
pub(super) const MERGE_TIMEOUT: Duration = Duration::from_millis(6000);
/// Merges and destages are nobody's requests.
pub(super) const NO_OP: OpId = OpId { session: SessionId(0), number: OpNumber(0) };

/// What a primary merges.
#[derive(Debug, Default)]
pub(super) struct Merges {
    batch: Option<Batch>,
    /// The merge of the last batch. Merges take turns, so that a small one does not wait for a large one.
    last: u64,
    rest_until: Tick,
    /// When the metadata service was last told that this PG is done with a merge.
    told: BTreeMap<u64, Tick>,
    /// After a search of many merges has found nothing to begin, the same view is not searched again before this time.
    searched: (Revision, Tick),
    verified: verify::Verified,
}

impl Merges {
    pub(super) fn has_slot(&self) -> bool {
        self.batch.is_some()
    }

    /// Whether the chunk is the upper or the lower one of a merge in the batch.
    pub(super) fn involves(&self, chunk: ChunkId) -> bool {
        self.batch.as_ref().is_some_and(|batch| batch.involves(chunk))
    }

    /// Writes are held for a merge that has not begun.
    pub(super) fn is_waiting(&self) -> bool {
        self.batch.as_ref().is_some_and(|batch| !batch.waiting.is_empty())
    }

    /// The upper chunk of each merge in flight, with its version before the merge.
    pub(super) fn in_flight(&self) -> impl Iterator<Item = (ChunkId, Version)> {
        self.batch.iter().flat_map(|batch| batch.begun.iter().map(|(index, begun)| (batch.upper(*index), begun.prev)))
    }

    /// The epoch ends.
    pub(super) fn abandon(&self, env: &mut Env) {
        let Some(batch) = &self.batch else { return };
        if !batch.begun.is_empty() {
            env.merge_window.on_abandoned();
        }
        env.release_merge_slot();
    }
}

impl Pg {
    /// Begins what can begin, and tells what is done.
    pub(super) fn drive_merges(&mut self, env: &mut Env) {
        let (pg, now) = (self.id, env.now);
        let Some(merges) = self.primary().map(|primary| &primary.merges) else { return };
        let is_searched = merges.searched.0 == env.view.revision && now < merges.searched.1;
        if merges.batch.is_none() && (env.view.merges.is_empty() || is_searched) {
            return;
        }
        // Without the PGs, of which there may be many.
        let brief = |m: &Merge| Merge { pgs: Vec::new(), ..*m };
        let mut wanted: Vec<Merge> = env.view.merges.iter().filter(|m| m.waits_for(pg)).map(brief).collect();
        let Some(primary) = self.primary() else { return };
        wanted.sort_unstable_by_key(|merge| merge.id);
        primary.merges.told.retain(|id, _| wanted.binary_search_by_key(id, |merge| merge.id).is_ok());
        if let Some(batch) = &primary.merges.batch {
            let is_wanted = wanted.iter().any(|m| m.id == batch.merge.id);
            let is_overdue = batch.since + HOLD_MAX <= now && !primary.destage.is_running();
            return if !is_wanted || is_overdue { self.put_off_merge(env) } else { self.begin_held_merge(env) };
        }
        let (last, repeat_after) = (primary.merges.last, repeat_after(&env.view));
        wanted.retain(|merge| primary.merges.told.get(&merge.id).is_none_or(|at| *at + repeat_after <= now));
        wanted.sort_by_key(|merge| (merge.id <= last, merge.id));
        let (mut is_busy, mut has_chunks) = (false, false);
        for merge in wanted {
            if self.is_barred(merge.volume) {
                continue;
            }
            if first_chunks(pg, merge.from, 1, env).is_empty() || Bug::LayerPurgedEarly.is_planted() {
                self.expect_primary().merges.told.insert(merge.id, now);
                env.passes.add_merge(merge.id, pg);
            } else if !is_busy && self.may_merge(&merge) {
                (is_busy, has_chunks) = (self.start_batch(merge, env), true);
            }
        }
        if let Some(primary) = self.primary().filter(|_| !has_chunks) {
            primary.merges.searched = (env.view.revision, now + Duration(backlog_delay(&env.view).0 / 4));
        }
        self.arm_timer(env);
    }

    pub(super) fn has_merges_to_do(&self, env: &Env) -> bool {
        env.view.merges.iter().any(|m| m.waits_for(self.id))
    }

    /// M3
    fn is_barred(&mut self, volume: VolumeId) -> bool {
        self.primary().is_none_or(|p| p.floors.is_pending(volume))
    }

    /// M1
    fn may_merge(&self, merge: &Merge) -> bool {
        let is_whole = self.config.in_sync.len() == self.config.members.len();
        (is_whole || merge.runs_degraded) && self.has_min_size(false)
    }

    /// Returns whether the PG is busy with it now, or has to rest first.
    fn start_batch(&mut self, merge: Merge, env: &mut Env) -> bool {
        let (pg, now) = (self.id, env.now);
        let Some(primary) = self.primary() else { return false };
        if primary.merges.rest_until > now {
            env.wake(pg, primary.merges.rest_until);
            return true;
        }
        if !env.take_merge_slot(pg) {
            return true;
        }
        let batch = self.choose_batch(merge, env);
        let (Some(primary), false) = (self.primary(), batch.waiting.is_empty()) else {
            env.release_merge_slot();
            self.drive_destage(env);
            return false;
        };
        for index in &batch.waiting {
            primary.chunks.entry(batch.upper(*index)).or_default().is_held_for_merge = true;
        }
        primary.merges.last = batch.merge.id;
        primary.merges.batch = Some(batch);
        self.begin_held_merge(env);
        true
    }

    /// Takes the first chunks of the layer that fit the window, except those that are destaged or pushed first.
    fn choose_batch(&mut self, merge: Merge, env: &mut Env) -> Batch {
        let (pg, is_coded) = (self.id, self.scheme.is_some());
        let window = env.merge_window.size();
        let candidates = first_chunks(pg, merge.from, MergeWindow::chunks_max(env.store.space().free), env);
        let (mut waiting, mut cost) = (BTreeSet::new(), 0);
        for lower in self.verified(candidates, env) {
            let upper = ChunkId { layer: merge.into, ..lower };
            if self.destages_before_merge(lower, env) || self.is_being_pushed(lower) || self.is_being_pushed(upper) {
                continue;
            }
            let has_upper = env.store.versions(pg, upper).newest != Version::NONE;
            waiting.insert(lower.index);
            cost += if has_upper { INDEX_COST } else { 1 };
            // Shared rows are looked for in one chunk at a time, and writes to the others would wait meanwhile.
            if cost >= window || (is_coded && has_upper) {
                break;
            }
        }
        Batch::new(merge, waiting, cost >= window, env.now)
    }

    /// Begins the merges of the held chunks on which nothing is in flight any more.
    pub(super) fn begin_held_merge(&mut self, env: &mut Env) {
        let Some(batch) = self.batch().filter(|batch| !batch.waiting.is_empty()) else { return };
        let (volume, waiting) = (batch.merge.volume, batch.waiting.clone());
        if !self.is_barred(volume) {
            waiting.into_iter().for_each(|index| self.begin_merge(index, env));
        }
    }

    fn batch(&mut self) -> Option<&mut Batch> {
        self.primary()?.merges.batch.as_mut()
    }

    fn begin_merge(&mut self, index: ChunkIndex, env: &mut Env) {
        let (pg, epoch) = (self.id, self.config.epoch);
        let Some(primary) = self.primary() else { return };
        let Some(batch) = primary.merges.batch.as_ref().filter(|batch| batch.waiting.contains(&index)) else { return };
        let (volume, upper, lower) = (batch.merge.volume, batch.upper(index), batch.lower(index));
        let is_quiet = primary.chunks.get(&upper).is_some_and(|ops| ops.is_quiet() && !ops.is_held_for_destage)
            && primary.chunks.get(&lower).is_none_or(|ops| ops.is_idle());
        if !is_quiet {
            return;
        }
        let versions = env.store.versions(pg, lower);
        if versions.committed != versions.newest || versions.newest == Version::NONE {
            return self.put_off_merge(env);
        }
        if !self.share_no_row(upper, lower, env) {
            return;
        }
        let (prev, at) = (env.store.versions(pg, upper).newest, versions.committed);
        // A store can only re-label the lower chunk if the version is above all of its stamps.
        let Some(version) = prev.max(at).successor(epoch) else {
            env.request_change(pg, epoch, PgChange::NextEpoch);
            return self.put_off_merge(env);
        };
        let write = WriteMeta {
            chunk: upper,
            version,
            prev,
            op: NO_OP,
            lowest_unanswered: OpNumber(0),
            volume,
            attachment: AttachmentId(0),
            generation: Generation(0),
            change: Change::Merge { from: lower.layer, at },
        };
        let Some(batch) = self.batch() else { return };
        batch.waiting.remove(&index);
        batch.begun.insert(index, Begun { prev, at });
        // Who is told of the merge must have both chunks as they are here.
        self.send_commits_now(env);
        self.leave_joiners_out_of_merge(upper, lower, prev);
        self.prepare_everywhere(write, Bytes::new(), Shards::default(), None, env);
    }

    /// Releases the chunks of the batch whose merge has not begun: their writes go on.
    pub(super) fn put_off_merge(&mut self, env: &mut Env) {
        let Some(batch) = self.batch() else { return };
        let uppers: Vec<ChunkId> = std::mem::take(&mut batch.waiting).iter().map(|index| batch.upper(*index)).collect();
        self.end_batch_if_done(env);
        uppers.into_iter().for_each(|upper| self.release_held(upper, env));
    }

    fn release_held(&mut self, upper: ChunkId, env: &mut Env) {
        if let Some(ops) = self.primary().and_then(|primary| primary.chunks.get_mut(&upper)) {
            ops.is_held_for_merge = false;
        }
        self.start_queued(upper, env);
    }

    fn end_batch_if_done(&mut self, env: &mut Env) {
        let (pg, now) = (self.id, env.now);
        let Some(merges) = self.primary().map(|primary| &mut primary.merges) else { return };
        let Some(batch) = merges.batch.take_if(|batch| batch.waiting.is_empty() && batch.begun.is_empty()) else {
            return;
        };
        let took = now - batch.since;
        if !batch.has_merged {
            merges.rest_until = now + PUT_OFF;
        } else {
            env.merge_window.on_done(took, batch.fills_window);
            if env.client_at + CLIENTS_LATELY > now {
                merges.rest_until = now + Duration::from_micros(took.as_micros() * REST_FACTOR).min(REST_MAX);
            }
        }
        env.release_merge_slot();
        env.wake(pg, now);
    }

    /// A merge is committed, in this primary's memory at least, before anything else is done.
    pub(super) fn on_merged(&mut self, upper: ChunkId, lower: ChunkId, env: &mut Env) {
        if !Bug::ReadAcrossMerge.is_planted() {
            self.begin_reads_anew(lower);
        }
        self.note_merged(upper, lower, env);
        self.primary().into_iter().for_each(|primary| primary.merges.verified.forget(lower));
        for waiting in self.repairs.take_chunk(lower) {
            self.go_on_with(waiting, env);
        }
        // Without these, it was kept from an earlier epoch.
        let Some(batch) = self.batch().filter(|batch| batch.upper(upper.index) == upper) else { return };
        let Some(Begun { at, .. }) = batch.begun.remove(&upper.index) else { return };
        batch.has_merged = true;
        self.drop_merged_at_joiners(upper, lower, at);
        self.end_batch_if_done(env);
        self.release_held(upper, env);
    }

    /// M2: what is under way through the stack may have missed what has changed hands.
    fn begin_reads_anew(&mut self, lower: ChunkId) {
        let Some(primary) = self.primary() else { return };
        primary.stack_reads.values_mut().for_each(|read| read.on_merged(lower));
    }

    /// A read through the stack that M2 concerns has ended; it begins anew.
    pub(super) fn read_anew(&mut self, token: Token, pending: &Pending, env: &mut Env) {
        let Some(primary) = self.primary() else { return };
        match pending {
            Pending::ClientRead { .. } => {
                if let Some(ReadOp { queued, .. }) = primary.reads.remove(&token).map(|read| *read) {
                    self.go_on_with(Waiting::Read(queued), env);
                }
            }
            Pending::ReadModifyWrite { chunk, op, .. } => {
                let rmw = primary.chunks.get_mut(chunk).and_then(|ops| ops.read_modify_writes.remove(op));
                if let Some(rmw) = rmw {
                    self.begin_write(rmw.queued, env);
                }
            }
            _ => unreachable!("nothing else reads through a stack"),
        }
    }

    pub(super) fn go_on_with(&mut self, waiting: Waiting, env: &mut Env) {
        match waiting {
            Waiting::Read(queued) => match self.recheck_request(&queued.request, env) {
                Ok(()) => {
                    // Back through the queue: a write may have come between (R6).
                    let chunk = queued.request.chunk;
                    let Some(primary) = self.primary() else { return };
                    primary.chunks.entry(chunk).or_default().queue.push_back(queued);
                    self.start_queued(chunk, env);
                }
                Err(status) => self.fail_read(&queued, status, env),
            },
            Waiting::ReadModifyWrite(queued) => self.begin_write(queued, env),
            Waiting::Joiner | Waiting::Nobody => {}
        }
    }

    /// The store could not prepare a merge, and will not.
    pub(crate) fn on_merge_refused(&mut self, pending: &Pending, why: MergeRefusal, env: &mut Env) {
        let (pg, own_epoch) = (self.id, self.config.epoch);
        if why == MergeRefusal::Lost {
            self.enter_doubt(env);
        }
        match *pending {
            Pending::MemberPrepare { epoch, chunk, version, attempt, .. } => {
                let is_last = self.preparing.get(&(chunk, version)).is_some_and(|(_, last)| *last == attempt);
                let answer_on = if is_last { self.preparing.remove(&(chunk, version)) } else { None };
                if let (Some((conn, _)), MergeRefusal::Mismatch) = (answer_on, why) {
                    let outcome = Outcome::Mismatch { newest: env.store.versions(pg, chunk).newest };
                    env.reply(conn, Message::Prepared(Prepared { pg, epoch, chunk, version, outcome }));
                }
            }
            Pending::OwnPrepare { epoch, chunk, .. } if epoch == own_epoch && why == MergeRefusal::Mismatch => {
                env.warn(format!("{pg}: the primary cannot merge into {chunk}; starting a new epoch"));
                env.request_change(pg, epoch, PgChange::NextEpoch);
            }
            _ => {}
        }
    }

    /// Whether a request may be answered, also after it has waited: below the floor, or of a layer that was dropped meanwhile, it may not.
    pub(super) fn recheck_request(&self, request: &ashlar_wire::IoRequest, env: &Env) -> Result<(), IoStatus> {
        self.check_floors(request, env)?;
        if self.is_given_up(request.chunk.layer, env) { Err(IoStatus::LayerGone) } else { Ok(()) }
    }

    /// M4
    fn is_given_up(&self, layer: LayerId, env: &Env) -> bool {
        let is_retired = || env.store.pg(self.id).is_some_and(|s| s.fences.retired.contains(layer));
        let is_dropped = if self.is_active() { self.is_retiring(layer, env) } else { is_retired() };
        is_dropped || env.view.merges.iter().any(|merge| merge.from == layer)
    }

    /// Whether its chunks are dropped, or about to be.
    pub(super) fn is_retiring(&self, layer: LayerId, env: &Env) -> bool {
        let Role::Active(primary) = &self.role else { return true };
        env.store.pg(self.id).is_some_and(|s| s.fences.retired.contains(layer))
            || primary.floors.iter().any(|op| op.barrier.retire.contains(layer))
    }

    /// Whether a member must hear of commits before anything else: of a merge's predecessors, or before what it has merged is dropped.
    pub(super) fn needs_commits_first(&mut self) -> bool {
        self.primary().is_some_and(|p| {
            p.chunks.values().flat_map(|c| &c.chain).any(|w| w.write.change.is_merge())
                || p.floors.iter().any(|op| !op.barrier.retire.is_empty())
        })
    }
}

/// The first chunks that are left of a layer.
fn first_chunks(pg: PgId, layer: LayerId, limit: usize, env: &Env) -> Vec<ChunkId> {
    let before = layer.0.checked_sub(1).map(|l| ChunkId { layer: LayerId(l), index: ChunkIndex(u32::MAX) });
    let chunks = env.store.chunks(pg, before, limit).into_iter().map(|(chunk, _)| chunk);
    chunks.take_while(|chunk| chunk.layer == layer).collect()
}
