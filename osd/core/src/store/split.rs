//! Splits: chunks pass from a PG to a new one with all that belongs to them. No block and no index page is read or written for it.
//! B1: a split is whole or not at all, however many records it takes. B2: the new PG had nothing here, not even a promise.
//! B3: a running checkpoint goes on with the PGs of its own moment; the pages that it writes for a moved chunk follow the chunk when it ends.
//! Which chunks move is decided in `crate::splitting`.

use super::api::{PgState, Token};
use super::fence_table::Unsaved;
use super::merge::cancel_merges;
use super::state::{PgMem, State};
use super::submit::{SubmitContext, added};
use crate::format::FormatError;
use crate::format::index_page::QUARTERS;
use crate::format::log_record::{Record, SplitRecord, encode_split};
use ashlar_types::split::Split;
use ashlar_types::{ChunkId, LayerId, PgId};

/// 12 KiB, which fits the smallest log.
const CHUNKS_PER_RECORD: usize = 1024;

pub(super) fn submit(cx: &mut SubmitContext<'_>, token: Token, split: Split, chunks: &[ChunkId]) {
    cancel_merges(cx.running, split.parent);
    let follow = |pg: &mut PgId, chunk: ChunkId| {
        if *pg == split.parent && chunks.binary_search(&chunk.owner()).is_ok() {
            *pg = split.child;
        }
    };
    cx.running.reads.redirect(follow);
    cx.running.repairs.iter_mut().for_each(|repair| repair.redirect(follow));
    let records = chunks.len().div_ceil(CHUNKS_PER_RECORD).max(1);
    let mut parts = chunks.chunks(CHUNKS_PER_RECORD);
    for nth in 1..=records {
        let is_last = nth == records;
        let part = parts.next().unwrap_or_default().to_vec();
        let record = SplitRecord { split, is_first: nth == 1, is_last, chunks: part };
        encode_split(&mut cx.running.log.open_batch().bytes, &record);
        if is_last {
            cx.state.split(split, chunks);
        }
        added(cx, is_last.then_some(token));
    }
}

/// B1, for replay: joins the records of a split. One that a crash cut short never gets its last.
#[derive(Debug, Default)]
pub(super) struct SplitParts(Option<SplitRecord>);

impl SplitParts {
    /// The record to apply now, if any.
    pub(super) fn join(&mut self, record: Record) -> Result<Option<Record>, FormatError> {
        let before = self.0.take();
        let Record::Split(mut part) = record else { return Ok(Some(record)) };
        if !part.is_first {
            let before = before.filter(|before| before.split == part.split);
            let mut chunks = before.ok_or(FormatError::Invalid("a split without its first record"))?.chunks;
            chunks.append(&mut part.chunks);
            part.chunks = chunks;
        }
        if part.is_last {
            return Ok(Some(Record::Split(part)));
        }
        self.0 = Some(part);
        Ok(None)
    }
}

impl State {
    pub(super) fn split_fits(&self, Split { parent, child, epoch }: Split, chunks: &[ChunkId]) -> bool {
        let is_new = |mem: &PgMem| mem.state == PgState::default() && mem.directory.len() == 0 && mem.frozen.is_empty();
        parent.pool == child.pool
            && parent.index < child.index
            && chunks.is_sorted_by(|a, b| a < b)
            && self.pgs.get(&parent).is_none_or(|mem| mem.state.promised < epoch)
            && self.pgs.get(&child).is_none_or(is_new)
    }

    /// Replay may lack some of the chunks, if their push was undone.
    pub(super) fn split(&mut self, split: Split, chunks: &[ChunkId]) {
        assert!(self.split_fits(split, chunks), "B2, R3: {split:?}");
        let Split { parent, child, epoch } = split;
        let moves = |chunk: &ChunkId| chunks.binary_search(&chunk.owner()).is_ok();
        // S4. Only on a member that was absent while one of the two layers was retired: its join would take the merge back as well.
        let parted = self.pg_mut(parent).merges.iter().filter(|(below, (upper, _))| moves(below) != moves(upper));
        for below in parted.map(|(below, _)| *below).collect::<Vec<_>>() {
            self.take_back_merge_of(parent, below);
        }
        let old = self.pgs.get_or_add(parent);
        old.state.promised = epoch;
        let mut new = old.split_off(moves);
        for entry in new.directory.iter() {
            let chunk = entry.chunk();
            self.resolved.forget(parent, chunk);
            self.resolved.forget(child, chunk);
            if self.is_merging && !entry.is_born_in(self.generation) {
                // B3: reads need the frozen deltas here, the checkpoint needs them there.
                for (key, delta) in old.frozen.range((chunk, 0)..(chunk, QUARTERS as u8)) {
                    new.frozen.insert(*key, delta.clone());
                    self.split_off.insert((parent, chunk), child);
                }
            }
        }
        if self.split_forgets_ids {
            new.set_state(PgState { sessions: Default::default(), ..new.state.clone() });
        }
        new.unsaved = Unsaved::all_of(&new.state);
        *self.pg_mut(child) = new;
    }

    /// B3: where a chunk is now that was in `pg` when the running checkpoint began.
    pub(super) fn pg_after_splits(&self, mut pg: PgId, chunk: ChunkId) -> PgId {
        while let Some(child) = self.split_off.get(&(pg, chunk)) {
            pg = *child;
        }
        pg
    }
}

impl PgMem {
    /// Both halves keep the promise, the fences, and all rolled-back versions: those may be of chunks that this OSD never had.
    fn split_off(&mut self, moves: impl Fn(&ChunkId) -> bool) -> PgMem {
        let mut state = self.state.clone();
        state.sessions.values_mut().for_each(|session| session.writes.retain(|_, (chunk, _)| moves(chunk)));
        self.forget_ids(LayerId(0)..=LayerId(u64::MAX), |chunk| moves(&chunk));
        let prepared = self.prepared.split_off(|(chunk, _)| moves(chunk));
        let (active, merges);
        (active, self.active) = std::mem::take(&mut self.active).into_iter().partition(|((c, _), _)| moves(c));
        (merges, self.merges) = std::mem::take(&mut self.merges).into_iter().partition(|(below, _)| moves(below));
        let (directory, lone) = (self.directory.split_off(&moves), self.lone.split_off(&moves));
        let mut new = PgMem { directory, prepared, arrivals: self.arrivals, active, lone, merges, ..PgMem::default() };
        new.set_state(state);
        new
    }
}
