//! Checkpoint: writes down, on fresh blocks, what the state was at one point of the log, so that the log before it may go.
//! K1: nothing that the last durable superblock leads to is overwritten or freed before the next one is durable.
//! K2: the superblock is written after everything that it leads to, and every batch before its log point, is on stable storage.
//! Runs in the background in bounded steps: change pages are written, then deltas are merged into index pages window by window, then a portion of
//! the dropped chunks is purged, then come directory pages, the tables' segments, the chain of checkpoint pages, the superblock.
//! Called by `store::Store::poll` and `on_disk`. Why so: docs/decisions/011-store-index-and-checkpoints.md.

mod pages;

use super::api::{PgState, StoreError};
use super::batch::BatchData;
use super::cache::PageCache;
use super::change_pages::ChangePages;
use super::delta::{FreedRun, blocks_to_wipe};
use super::device::{Device, Purpose};
use super::directory::{Entry, GENERATION_MASK, Leaf, Stored};
use super::fence_table;
use super::log::LogPoint;
use super::rewrite::Rewrite;
use super::space::SpaceKeeper;
use super::state::{Purge, State};
use super::table::NewSegment;
use crate::format::checkpoint::{
    ChainPage, LeafRef, PAYLOAD_BYTES, PreparedRecord, put_leaves, put_pg, put_pg_count, put_prepared,
    put_prepared_count, put_tables,
};
use crate::format::directory_page;
use crate::format::index_page::SLOTS;
use crate::format::superblock::Superblock;
use crate::format::table::Table;
use crate::format::{BlockAddr, Identity, PAGE_BYTES, Run};
use crate::{DiskOp, DiskResult};
use ashlar_types::history::Position;
use ashlar_types::{ChunkId, Crc, PgId, aligned_payload};
use bytes::{Bytes, BytesMut};
use pages::Wanted;
use std::sync::Arc;

/// Pages that are read, merged and written together.
const WINDOW_PAGES: usize = 64;
/// Windows whose writes may be under way.
const WRITES_IN_FLIGHT_MAX: usize = 4 * WINDOW_PAGES;

/// The blocks that the durable superblock leads to, but for index pages, data and the space map.
#[derive(Debug, Default)]
pub(super) struct Root {
    /// Sorted. Change pages and the pages of dropped chunks, too.
    pub leaves: Vec<BlockAddr>,
    /// With everything else that the next checkpoint replaces whole.
    pub chain: Vec<BlockAddr>,
    /// A running checkpoint has added its segment already.
    pub fences: Table,
}

/// A leaf that has to be written, as it was at the checkpoint's moment.
#[derive(Debug)]
struct Snapshot {
    pg: PgId,
    original: Arc<Vec<Entry>>,
    /// With the places of merged pages.
    updated: Arc<Vec<Entry>>,
    /// Its position in [`Checkpoint::leaves`].
    nth: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Changes,
    Merging,
    /// For the data that a rewrite moves out of the window.
    Copying,
    Purging,
    Leaves,
    Dropped,
    Fences,
    SpaceMap,
    Chain,
    /// For its writes and the batches before its log point to be written.
    Writes,
    /// For a flush that covers them.
    Flush,
    Superblock,
    SuperblockSent,
    /// For a flush that covers the superblock.
    LastFlush,
    Done,
}

#[derive(Debug)]
pub(super) struct Checkpoint {
    number: u64,
    point: LogPoint,
    damaged: bool,
    seen: Position,
    is_format_2: bool,
    step: Step,
    /// In order of PG and chunk.
    snapshot: Vec<Snapshot>,
    /// Of all directories. Those in `snapshot` get their places when they are written.
    leaves: Vec<LeafRef>,
    dropped: Vec<LeafRef>,
    body: Vec<u8>,
    /// The last frozen delta that was taken.
    cursor: Option<(PgId, ChunkId, u8)>,
    /// Deltas that it has taken, and what they are as a load on memory, where they stay until it ends.
    deltas: usize,
    load: u64,
    /// Index pages that are not written yet.
    pages_left: usize,
    window: Vec<Wanted>,
    loading: usize,
    purge: Vec<Purge>,
    next_leaf: usize,
    changes: ChangePages,
    /// The segment that is written next: first of the fence table, then of the space map.
    segment: Option<NewSegment>,
    pub rewrite: Option<Rewrite>,
    /// What is freed when the superblock is durable.
    freed: Vec<FreedRun>,
    /// Index pages, too.
    freed_pages: Vec<BlockAddr>,
    writes: usize,
    chain: Vec<BlockAddr>,
}

/// The parts of the store that a checkpoint uses.
pub(super) struct CheckpointContext<'a> {
    pub identity: Identity,
    pub state: &'a mut State,
    pub cache: &'a mut PageCache,
    pub device: &'a mut Device,
    pub space: &'a mut SpaceKeeper,
    pub fences: &'a mut Table,
    pub superblock: &'a Superblock,
    /// All batches up to here are written.
    pub written: u64,
}

impl Checkpoint {
    /// Takes the state of this moment; `point` is where the next batch will be.
    pub(super) fn begin(
        state: &mut State,
        space: &mut SpaceKeeper,
        fences: &Table,
        number: u64,
        point: LogPoint,
    ) -> Checkpoint {
        assert!(!state.is_merging, "one checkpoint at a time");
        state.generation = state.generation.wrapping_add(1) & GENERATION_MASK;
        state.is_merging = true;
        let (deltas, load) = (state.active_pages, state.delta_load());
        (state.reclaimable, state.zeroed, state.active_pages, state.unpaid_pages) = (0, 0, 0, 0);
        let mut purge = state.dropped.take_portion(&state.summaries, space.reserve());
        if !state.is_format_2 {
            // This checkpoint frees their pages, so after an upgrade they have to be written again.
            state.dropped.leaves.iter_mut().for_each(|dropped| dropped.leaf.stored = None);
        }
        state.wiped_layers.checkpoint_begins(purge.iter().filter(|page| page.wipe).count() * SLOTS);
        purge.append(&mut state.purge);
        state.freed.deferred_to_wipe = 0;
        state.is_space_wanted = false;
        state.counts.reservation.checkpoint_begins();
        let freed = std::mem::take(&mut state.freed.deferred);
        freed.iter().for_each(|freed| space.map.remove(&mut space.allocator, freed.run));
        let segment = fence_table::next_segment(state, fences, space.reserve());
        let has_fence_table = segment.as_ref().map_or(fences.is_complete(), |new| fences.is_complete_at(new.end));
        let body = encode_pgs(state, has_fence_table);
        let (snapshot, leaves) = freeze(state);
        Checkpoint {
            number,
            point,
            damaged: state.damaged,
            seen: state.seen,
            is_format_2: state.is_format_2,
            step: Step::Changes,
            snapshot,
            leaves,
            dropped: Vec::new(),
            body,
            cursor: None,
            deltas,
            load,
            pages_left: deltas,
            window: Vec::new(),
            loading: 0,
            purge,
            next_leaf: 0,
            changes: ChangePages::take(state),
            segment,
            rewrite: None,
            freed,
            freed_pages: Vec::new(),
            writes: 0,
            chain: Vec::new(),
        }
    }

    /// Frees the pages of a table that it replaces, once its superblock is durable.
    pub(super) fn free_table(&mut self, table: &Table) {
        self.freed.extend(table.runs().map(own));
    }

    pub(super) fn load(&self) -> u64 {
        self.load
    }

    pub(super) fn pages_left(&self) -> usize {
        self.pages_left
    }

    /// The part of `whole` that its index pages are which are written.
    pub(super) fn part_done(&self, whole: u64) -> u64 {
        let (all, left) = (self.deltas as u64, self.pages_left as u64);
        (whole * (all - left)).checked_div(all).unwrap_or(whole)
    }

    /// Blocks to be wiped that it frees, as far as it has found them.
    pub(super) fn blocks_to_wipe(&self) -> u64 {
        blocks_to_wipe(&self.freed)
    }

    pub(super) fn wants_flush(&self) -> bool {
        matches!(self.step, Step::Flush | Step::LastFlush)
    }

    pub(super) fn is_done(&self) -> bool {
        self.step == Step::Done
    }

    /// A flush that began after it was wanted has ended (or none is needed).
    pub(super) fn on_flushed(&mut self) {
        self.step = match self.step {
            Step::Flush => Step::Superblock,
            Step::LastFlush => Step::Done,
            other => other,
        };
    }

    pub(super) fn on_rewrite_read(&mut self, nth: usize, result: DiskResult) {
        self.rewrite.as_mut().expect("its read was under way").on_read(nth, result);
        self.loading -= 1;
    }

    pub(super) fn on_written(&mut self) {
        self.writes -= 1;
    }

    /// A write that the checkpoint waits for was started elsewhere.
    pub(super) fn adopt_write(&mut self) {
        self.writes += 1;
    }

    pub(super) fn on_superblock_written(&mut self) {
        self.step = Step::LastFlush;
    }

    /// Does what can be done now: until something must come from the disk, or a window's worth.
    ///
    /// # Errors
    /// The disk is full beyond its reserve; this checkpoint goes no further.
    pub(super) fn advance(&mut self, cx: &mut CheckpointContext<'_>) -> Result<(), StoreError> {
        loop {
            if self.loading > 0 || self.writes > WRITES_IN_FLIGHT_MAX || cx.space.map.disagreement.is_some() {
                return Ok(());
            }
            // One window at a time: clients wait as long as one takes.
            let step = self.step;
            match step {
                Step::Changes if self.write_changes(cx)? => return Ok(()),
                Step::Changes => self.step = Step::Merging,
                Step::Merging if !self.window.is_empty() => {
                    self.read_rewritten(cx);
                    self.step = Step::Copying;
                }
                Step::Merging if self.fill_with_frozen(cx) => {}
                Step::Merging => self.step = Step::Purging,
                Step::Copying => {
                    self.step = Step::Merging;
                    return self.merge_window(cx);
                }
                Step::Purging if !self.window.is_empty() => self.purge_window(cx),
                Step::Purging if self.fill_with_purged(cx) => {}
                Step::Purging => self.step = Step::Leaves,
                Step::Leaves if self.write_leaves(cx)? => return Ok(()),
                Step::Leaves => self.step = Step::Dropped,
                Step::Dropped if self.write_dropped(cx)? => return Ok(()),
                Step::Dropped => self.step = Step::Fences,
                Step::Fences | Step::SpaceMap if self.write_segment(cx)? => return Ok(()),
                Step::Fences => {
                    self.append_segment(cx.fences);
                    self.plan_space_map(cx);
                    self.step = Step::SpaceMap;
                }
                Step::SpaceMap => {
                    self.append_segment(&mut cx.space.map.table);
                    self.step = Step::Chain;
                }
                Step::Chain => {
                    self.write_chain(cx)?;
                    self.step = Step::Writes;
                }
                Step::Writes if self.writes == 0 && cx.written + 1 >= self.point.seq => self.step = Step::Flush,
                Step::Superblock => {
                    let page = Bytes::from(self.superblock(cx.superblock).encode());
                    let at = self.superblock(cx.superblock).slot();
                    cx.device.start(Purpose::Superblock, DiskOp::Write { at, data: vec![page], through: false });
                    self.step = Step::SuperblockSent;
                    return Ok(());
                }
                Step::Writes | Step::Flush | Step::SuperblockSent | Step::LastFlush | Step::Done => return Ok(()),
            }
        }
    }

    /// What names this checkpoint.
    pub(super) fn superblock(&self, last: &Superblock) -> Superblock {
        Superblock {
            seq: self.number,
            log_position: self.point.position,
            log_seq: self.point.seq,
            log_previous: self.point.previous,
            checkpoint: self.chain[0],
            damaged: self.damaged,
            seen: self.seen,
            has_changes: !self.changes.is_empty(),
            is_format_2: self.is_format_2,
            ..*last
        }
    }

    /// Allocates so many pages, has `encode` fill each of them, and writes them.
    fn write_pages(
        &mut self,
        cx: &mut CheckpointContext<'_>,
        pages: usize,
        mut encode: impl FnMut(&mut Checkpoint, &mut State, usize, BlockAddr, &mut [u8]),
    ) -> Result<bool, StoreError> {
        if pages == 0 {
            return Ok(false);
        }
        let runs = cx.space.allocate_pages(pages)?;
        let mut bytes = aligned_payload(pages * PAGE_BYTES);
        bytes.resize(pages * PAGE_BYTES, 0);
        let addrs = runs.iter().flat_map(|run| run.blocks());
        for (nth, (addr, page)) in addrs.zip(bytes.as_chunks_mut::<PAGE_BYTES>().0).enumerate() {
            encode(self, cx.state, nth, addr, page);
        }
        self.write(cx, &runs, bytes);
        Ok(true)
    }

    fn encode_leaf(&self, pg: PgId, entries: &[Entry], identity: Identity, page: &mut [u8]) -> Crc {
        let entries = entries.iter().map(|entry| (*entry).into());
        directory_page::encode(self.is_format_2, pg, self.number, entries, identity, page)
    }

    /// Writes a window of changed leaves; false when there are no more.
    fn write_leaves(&mut self, cx: &mut CheckpointContext<'_>) -> Result<bool, StoreError> {
        let (first, identity) = (self.next_leaf, cx.identity);
        self.next_leaf = (first + WINDOW_PAGES).min(self.snapshot.len());
        self.write_pages(cx, self.next_leaf - first, |this, _, nth, addr, page| {
            let Snapshot { pg, updated, nth, .. } = &this.snapshot[first + nth];
            this.leaves[*nth] = LeafRef { pg: *pg, addr, crc: this.encode_leaf(*pg, updated, identity, page) };
        })
    }

    /// The same for the dropped chunks that later checkpoints will purge. Format 1 omits them, since its mount frees their blocks.
    fn write_dropped(&mut self, cx: &mut CheckpointContext<'_>) -> Result<bool, StoreError> {
        let mut dirty = Vec::new();
        while self.is_format_2 && self.dropped.len() < cx.state.dropped.backlog() && dirty.len() < WINDOW_PAGES {
            let dropped = &cx.state.dropped.leaves[self.dropped.len()];
            dirty.extend(dropped.leaf.stored.is_none().then_some(self.dropped.len()));
            self.dropped.push(leaf_ref(dropped.pg, &dropped.leaf));
        }
        let identity = cx.identity;
        self.write_pages(cx, dirty.len(), |this, state, nth, addr, page| {
            let dropped = &mut state.dropped.leaves[dirty[nth]];
            let crc = this.encode_leaf(dropped.pg, &dropped.leaf.entries, identity, page);
            dropped.leaf.stored = Some(Stored { addr, crc });
            this.dropped[dirty[nth]] = leaf_ref(dropped.pg, &dropped.leaf);
        })
    }

    /// The same for change pages.
    fn write_changes(&mut self, cx: &mut CheckpointContext<'_>) -> Result<bool, StoreError> {
        let (dirty, identity) = (self.changes.next_dirty(WINDOW_PAGES), cx.identity);
        self.write_pages(cx, dirty.len(), |this, state, nth, addr, page| {
            this.changes.encode(dirty[nth], addr, this.number, identity, state, page);
        })
    }

    /// The same for the present segment.
    fn write_segment(&mut self, cx: &mut CheckpointContext<'_>) -> Result<bool, StoreError> {
        let Some(segment) = &mut self.segment else { return Ok(false) };
        // Only the space map's refresh is built in parts.
        while segment.refresh_left > 0 && segment.pages_left() == 0 {
            cx.space.map.continue_refresh(segment, &cx.space.allocator, &cx.state.summaries, cx.space.reserve());
        }
        if segment.is_written() {
            return Ok(false);
        }
        let runs = cx.space.allocate_pages(segment.pages_left().min(WINDOW_PAGES))?;
        let bytes = segment.encode(self.number, &runs, cx.identity);
        self.write(cx, &runs, bytes);
        Ok(true)
    }

    fn append_segment(&mut self, table: &mut Table) {
        if let Some(segment) = self.segment.take() {
            self.freed.extend(table.append(self.number, segment).into_iter().map(own));
        }
    }

    /// The index is final now. A space map that is inexact, or has no room, is given up (SM2).
    fn plan_space_map(&mut self, cx: &mut CheckpointContext<'_>) {
        let changes = cx.space.map.take_changes();
        if !self.is_format_2 {
            return;
        }
        let (map, reserve) = (&cx.space.map, cx.space.reserve());
        let room = (reserve / 4).max(cx.space.space(0).free / 4);
        if !map.has_leaked {
            self.segment = map.next_segment(changes, &cx.space.allocator, &cx.state.summaries, reserve);
        }
        if map.has_leaked || self.segment.take_if(|segment| segment.pages_left() as u64 > room).is_some() {
            self.freed.extend(std::mem::take(&mut cx.space.map.table).runs().map(own));
        }
        self.segment.iter_mut().for_each(|segment| segment.limit_to(room as usize));
    }

    fn write_chain(&mut self, cx: &mut CheckpointContext<'_>) -> Result<(), StoreError> {
        let mut body = std::mem::take(&mut self.body);
        put_leaves(&mut body, &self.leaves);
        if !self.changes.is_empty() {
            put_leaves(&mut body, &self.changes.refs().collect::<Vec<_>>());
        }
        if self.is_format_2 {
            put_tables(&mut body, &self.dropped, cx.fences, &cx.space.map.table, cx.space.allocator.fingerprint());
        }
        let pages = body.len().div_ceil(PAYLOAD_BYTES);
        let runs = cx.space.allocate_pages(pages)?;
        self.chain = runs.iter().flat_map(|run| run.blocks()).collect();
        let mut bytes = aligned_payload(pages * PAGE_BYTES);
        bytes.resize(pages * PAGE_BYTES, 0);
        for (i, payload) in body.chunks(PAYLOAD_BYTES).enumerate() {
            let page = ChainPage {
                checkpoint: self.number,
                number: i as u32,
                used: payload.len() as u32,
                next: self.chain.get(i + 1).copied().unwrap_or(BlockAddr::NONE),
            };
            page.encode(payload, cx.identity, &mut bytes[i * PAGE_BYTES..(i + 1) * PAGE_BYTES]);
        }
        self.write(cx, &runs, bytes);
        Ok(())
    }

    fn write(&mut self, cx: &mut CheckpointContext<'_>, runs: &[Run], bytes: BytesMut) {
        let mut data = BatchData::default();
        data.add(runs, bytes.freeze());
        for op in data.writes(false) {
            self.writes += 1;
            cx.device.start(Purpose::CheckpointWrite, op);
        }
    }

    /// The superblock is durable: tells the live state and the root where things are now, and returns what may be freed.
    pub(super) fn finish(self, state: &mut State, cache: &mut PageCache, root: &mut Root) -> Vec<FreedRun> {
        let generation = state.generation;
        for leaf in self.snapshot {
            let LeafRef { addr, crc, .. } = self.leaves[leaf.nth];
            let mem = state.pgs.get_mut(&leaf.pg).expect("a PG is never forgotten");
            match mem.directory.leaf_of_mut(leaf.original[0].chunk()) {
                Some(live) if Arc::ptr_eq(&live.entries, &leaf.original) => {
                    (live.entries, live.stored) = (leaf.updated, Some(Stored { addr, crc }));
                }
                _ => {
                    let changed = leaf.original.iter().zip(leaf.updated.iter()).filter(|(b, n)| b != n);
                    for (before, now) in mem.directory.adopt(generation, changed) {
                        let pg = state.pg_after_splits(leaf.pg, now.chunk());
                        adopt_pages(state, pg, generation, before, now);
                    }
                }
            }
        }
        state.merged.clear();
        for (_, mem) in state.pgs.iter_mut().filter(|(_, mem)| !mem.frozen.is_empty()) {
            state.merged.push(std::mem::take(&mut mem.frozen));
        }
        for mem in state.pgs.values() {
            assert!(mem.moved_away.is_empty(), "what was moved out of a new page was taken up with it");
        }
        state.is_merging = false;
        state.split_off.clear();
        state.counts.reservation.checkpoint_ends();
        state.wiped_layers.checkpoint_ends();
        let listed = self.leaves.into_iter().chain(self.dropped).chain(self.changes.refs());
        let mut leaves: Vec<BlockAddr> = listed.map(|leaf| leaf.addr).collect();
        leaves.sort_unstable();
        let mut kept = leaves.iter().peekable();
        let replaced = root.leaves.iter().filter(|old| {
            while kept.next_if(|new| new < old).is_some() {}
            kept.peek() != Some(old)
        });
        let mut freed = self.freed;
        freed.extend(replaced.chain(&root.chain).map(|page| own(Run::one(*page))));
        for page in self.freed_pages {
            cache.remove(page);
            state.summaries.remove(page);
            freed.push(own(Run::one(page)));
        }
        (root.leaves, root.chain) = (leaves, self.chain);
        freed
    }
}

/// The store's own pages hold nothing of a client's, so they are never wiped.
fn own(run: Run) -> FreedRun {
    FreedRun { run, wipe: false }
}

/// Has no address if the leaf is not stored.
fn leaf_ref(pg: PgId, leaf: &Leaf) -> LeafRef {
    let Stored { addr, crc } = leaf.stored.unwrap_or(Stored { addr: BlockAddr::NONE, crc: Crc::default() });
    LeafRef { pg, addr, crc }
}

/// The first two lists of the checkpoint: PGs and prepared writes.
fn encode_pgs(state: &State, has_fence_table: bool) -> Vec<u8> {
    let mut body = Vec::new();
    put_pg_count(&mut body, state.pgs.len());
    for (pg, mem) in state.pgs.iter() {
        if has_fence_table {
            let (promised, rolled_back) = (mem.state.promised, mem.state.rolled_back.clone());
            put_pg(&mut body, *pg, &PgState { promised, rolled_back, ..PgState::default() });
        } else {
            put_pg(&mut body, *pg, &mem.state);
        }
    }
    put_prepared_count(&mut body, state.pgs.values().map(|m| m.prepared.len()).sum());
    for (pg, mem) in state.pgs.iter() {
        // Activation needs this order after a crash (pg/torn.rs).
        let mut prepared: Vec<_> = mem.prepared.values().collect();
        prepared.sort_unstable_by_key(|entry| entry.public.arrival);
        for entry in prepared {
            let record = PreparedRecord {
                pg: *pg,
                data_good: entry.public.data_good,
                write: entry.public.write.clone(),
                runs: entry.runs.to_vec(),
                moved: entry.moved.clone(),
                is_relabel: entry.is_relabel,
            };
            put_prepared(&mut body, &record);
        }
    }
    body
}

/// Freezes the deltas. Returns the leaves that have to be written, and the references to all leaves.
fn freeze(state: &mut State) -> (Vec<Snapshot>, Vec<LeafRef>) {
    let (mut snapshot, mut leaves) = (Vec::new(), Vec::new());
    for (pg, mem) in state.pgs.iter_mut() {
        assert!(mem.frozen.is_empty() && mem.moved_away.is_empty(), "the last checkpoint has ended");
        mem.frozen = std::mem::take(&mut mem.active);
        for (chunk, _) in mem.frozen.keys() {
            mem.directory.leaf_of_mut(*chunk).expect("S2").stored = None;
        }
        for leaf in mem.directory.leaves() {
            if leaf.stored.is_none() {
                let (original, updated) = (leaf.entries.clone(), leaf.entries.clone());
                snapshot.push(Snapshot { pg: *pg, original, updated, nth: leaves.len() });
            }
            leaves.push(leaf_ref(*pg, leaf));
        }
    }
    (snapshot, leaves)
}

/// The merged pages of a chunk whose leaf has changed since: the chunk takes them, or they are purged if it is gone.
fn adopt_pages(state: &mut State, pg: PgId, generation: u32, before: &Entry, now: &Entry) {
    let chunk = now.chunk();
    let mem = state.pgs.get_mut(&pg).expect("a PG is never forgotten");
    if mem.directory.get(chunk).is_some_and(|e| !e.is_born_in(generation)) {
        return mem.directory.get_mut(chunk).expect("it lives").take_pages(before, now);
    }
    for (quarter, page) in now.page_refs().filter(|(quarter, page)| before.pages[usize::from(*quarter)] != *page) {
        let kept = mem.moved_away.remove(&(chunk, quarter)).unwrap_or_default();
        let wipe = state.wiped_layers.wipe_held(chunk.data_layer(), SLOTS);
        state.purge.push(Purge { chunk, quarter, page, kept, wipe });
    }
}
