//! The store's state in memory: the log's records, applied in order. The running store and crash replay use the same
//! functions, so they agree.
//!
//! S1: a data block is referenced from exactly one place: a prepared write, a single-block delta (lone.rs), an active
//! delta, a frozen delta, or an index page (where a newer change may override it).
//! S2: a chunk with changes or prepared writes has a directory entry.
//! S3: the prepared writes of a chunk form a chain (R9).
//! S4: the blocks that a prepared merge moves belong to the lower chunk until it commits, and are in the state that the
//! merge records. Any other change to that chunk aborts the merge (merge.rs).
//!
//! Blocks that lose their last reference go into `released`. The caller decides when they may be reused.

use super::allocator::Runs;
use super::api::{ChunkVersions, PgState, PreparedWrite};
use super::cache::CachedPage;
use super::counts::Counts;
use super::delta::{BlockSet, Delta, Deltas, Freed, FreedRun};
use super::directory::{Directory, Entry};
use super::dropped::Dropped;
use super::fence_table::Unsaved;
use super::floor_digests::FloorDigests;
use super::lone::{IndexMemory, LoneChanges, LoneTally};
use super::pg_table::PgTable;
use super::resolved::Resolved;
use super::sessions::SessionIndex;
use super::sorted_map::SortedMap;
use super::summaries::Summaries;
use super::wiped_layers::WipedLayers;
use crate::format::change_page::PackedChange;
use crate::format::directory_page::PageRef;
use crate::format::index_page::{QUARTERS, SLOTS, Slot, slot_of};
use crate::format::log_record::Record;
use crate::format::moved::MovedBlock;
use crate::format::{BlockAddr, FormatError, Run};
use ashlar_types::history::Position;
use ashlar_types::view::Fences;
use ashlar_types::{BlockIndex, BlockRange, ChunkId, Crc, IdSet, LayerId, PgId, Version};
use ashlar_wire::{Change, JoinMeta, PushedBlock, PushedStripes, RetryId, WriteMeta};
use std::collections::{BTreeMap, BTreeSet};

/// An index page whose chunk was merged away, or was dropped while the page was being written. The next checkpoint
/// reads it to find the blocks to free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Purge {
    pub chunk: ChunkId,
    pub quarter: u8,
    pub page: PageRef,
    /// The blocks that a merge has moved to another chunk.
    pub kept: BlockSet,
    /// Whether the other blocks are wiped once they are free.
    pub wipe: bool,
}

#[derive(Debug)]
pub(super) struct PreparedEntry {
    pub public: PreparedWrite,
    pub runs: Runs,
    /// The blocks that a merge moves.
    pub moved: Vec<MovedBlock>,
    /// Whether this is a merge that hands over whole index pages instead (relabel.rs).
    pub is_relabel: bool,
}

#[derive(Debug, Default)]
pub(super) struct PgMem {
    pub state: PgState,
    pub session_index: SessionIndex,
    pub floor_digests: FloorDigests,
    pub directory: Directory,
    pub prepared: SortedMap<(ChunkId, Version), Box<PreparedEntry>>,
    /// The `arrival` of the next prepared write.
    pub arrivals: u64,
    /// Changes since the beginning of the last checkpoint.
    pub active: Deltas,
    /// Single-block deltas, which checkpoints carry over without rewriting their pages.
    pub lone: LoneChanges,
    /// Changes that the running checkpoint is merging into pages.
    pub frozen: Deltas,
    /// The prepared merge that takes over each lower chunk.
    pub merges: BTreeMap<ChunkId, (ChunkId, Version)>,
    /// The moved blocks of each quarter in `frozen` whose chunk was merged away.
    pub moved_away: BTreeMap<(ChunkId, u8), BlockSet>,
    pub unsaved: Unsaved,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub pgs: PgTable,
    /// Whether durable state was lost (see `MountReport::damaged`).
    pub damaged: bool,
    /// Whether any directory entry may be marked as lost. If not, a join need not look for them.
    pub has_lost_chunks: bool,
    /// The newest view that is recorded.
    pub seen: Position,
    pub freed: Freed,
    pub purge: Vec<Purge>,
    pub dropped: Dropped,
    pub summaries: Summaries,
    pub is_format_2: bool,
    /// Advances with each checkpoint that this process begins.
    pub generation: u32,
    /// The deltas that the last checkpoint merged into pages. They are dropped one PG at a time, because that is slow.
    pub merged: Vec<Deltas>,
    /// Whether a checkpoint is running, so that frozen deltas count.
    pub is_merging: bool,
    /// The new PG of each chunk that a split moved after its deltas were frozen (B3 in split.rs).
    pub split_off: BTreeMap<(PgId, ChunkId), PgId>,
    /// An upper bound on the blocks that the next checkpoint frees.
    pub reclaimable: u64,
    /// Blocks that were zeroed since the last checkpoint began.
    pub zeroed: u64,
    pub active_pages: usize,
    /// An upper bound on the active pages that no space credit covers: those of zeroes, merges, pushes and repairs.
    pub unpaid_pages: usize,
    pub lone: LoneTally,
    pub index_memory: IndexMemory,
    /// The pages that prepared writes may add, counted separately for each write.
    pub prepared_pages: usize,
    /// For the planted bug `ForgottenRetryId`.
    pub retry_ids_max: Option<usize>,
    /// For the planted bug `SplitForgetsRetryIds`.
    pub split_forgets_ids: bool,
    /// For the planted bug `FencesMissingFromTable`.
    pub skips_fence_changes: bool,
    /// For the planted bug `RelabelKeepsStamps`.
    pub keeps_relabelled_stamps: bool,
    pub counts: Counts,
    /// The watched layers that have no chunk in any PG.
    pub empty_layers: BTreeSet<LayerId>,
    /// Whether an operation needs space that a checkpoint may reclaim.
    pub is_space_wanted: bool,
    /// Whether it also needs the blocks that single-block deltas have replaced.
    pub is_all_wanted: bool,
    pub resolved: Resolved,
    pub wiped_layers: WipedLayers,
}

/// Where to look for the state of a quarter of a chunk, newest first.
#[derive(Clone, Copy, Debug)]
pub(super) struct QuarterView<'a> {
    pub active: Option<&'a Delta>,
    /// The quarter's single-block delta, if that is its only state besides `frozen` and `page`.
    pub lone: Option<(u8, Slot)>,
    pub frozen: Option<&'a Delta>,
    pub page: PageRef,
    /// The version of the chunk.
    pub committed: Version,
    /// The lower bound for the stamps in `page`.
    pub stamp_floor: Version,
}

impl QuarterView<'_> {
    /// Whether the quarter has changes that are not in its index page.
    pub(super) fn has_changes(&self) -> bool {
        self.active.is_some() || self.lone.is_some() || self.frozen.is_some()
    }

    /// Whether no block of this quarter was ever written, discarded or pushed.
    pub(super) fn is_empty(&self) -> bool {
        !self.has_changes() && self.page.is_none()
    }

    /// The state of a block. `page` is the quarter's, or `None` if it has none or the block is not in it.
    #[inline]
    pub(super) fn slot(&self, page: Option<&CachedPage>, block: u8) -> Slot {
        self.get(block).unwrap_or_else(|| match page {
            None => Slot::Never,
            Some(CachedPage::Good(bytes)) => slot_of(bytes, block.into()).raised_to(self.stamp_floor),
            Some(CachedPage::Damaged) => Slot::Lost,
        })
    }

    /// Whether the state of any of these blocks must be read from the quarter's index page.
    pub(super) fn needs_page(&self, summaries: &Summaries, first: u8, count: u16) -> bool {
        let summary = summaries.get(self.page.addr());
        let mut blocks = (first..=u8::MAX).take(count.into());
        !self.page.is_none() && blocks.any(|block| summary.is_written(block) && self.get(block).is_none())
    }

    /// Returns a block's state from the deltas, or `None` if the index page has to be consulted.
    pub(super) fn get(&self, block: u8) -> Option<Slot> {
        let lone = self.lone.filter(|(at, _)| *at == block).map(|(_, slot)| slot);
        self.active.and_then(|d| d.get(block)).or(lone).or_else(|| self.frozen.and_then(|d| d.get(block)))
    }
}

/// Splits a range into quarters. Each item is the quarter, the first slot in it, and the number of slots.
pub(super) fn quarters(range: BlockRange) -> impl Iterator<Item = (u8, u8, u16)> {
    let mut at = range.first().0;
    std::iter::from_fn(move || {
        if at >= range.end() {
            return None;
        }
        let (quarter, slot) = (at / SLOTS as u16, at % SLOTS as u16);
        let count = (SLOTS as u16 - slot).min(range.end() - at);
        at += count;
        Some((quarter as u8, slot as u8, count))
    })
}

impl PgMem {
    pub(super) fn versions(&self, chunk: ChunkId) -> ChunkVersions {
        let committed = self.directory.get(chunk).map(|e| e.committed).unwrap_or_default();
        ChunkVersions { committed, newest: self.last_prepared(chunk).unwrap_or(committed) }
    }

    #[inline]
    fn last_prepared(&self, chunk: ChunkId) -> Option<Version> {
        let ((of, version), _) = self.prepared.floor(&(chunk, Version::from_bits(u64::MAX)))?;
        (*of == chunk).then_some(*version)
    }

    /// The prepared writes of a chunk, oldest first.
    pub(super) fn chain(&self, chunk: ChunkId) -> impl Iterator<Item = &PreparedEntry> {
        let entries = self.prepared.starting_at(&(chunk, Version::NONE)).iter();
        entries.map_while(move |((of, _), entry)| (*of == chunk).then_some(&**entry))
    }

    pub(super) fn prepared_of(&self, chunk: ChunkId) -> impl Iterator<Item = &PreparedWrite> {
        self.chain(chunk).map(|entry| &entry.public)
    }

    /// Whether a new delta of this quarter would override an index page or a frozen delta.
    pub(super) fn has_older(&self, chunk: ChunkId, quarter: u8) -> bool {
        let has_page = |entry: &Entry| !entry.pages[usize::from(quarter)].is_none();
        self.directory.get(chunk).is_some_and(has_page) || self.frozen.contains_key(&(chunk, quarter))
    }

    /// Replaces the state, and builds what is derived from it.
    pub(super) fn set_state(&mut self, state: PgState) {
        (self.session_index, self.floor_digests) = (SessionIndex::of(&state), FloorDigests::of(&state.fences));
        self.state = state;
    }
}

impl State {
    pub(super) fn pg_mut(&mut self, pg: PgId) -> &mut PgMem {
        self.pgs.get_or_add(pg)
    }

    pub(super) fn versions(&self, pg: PgId, chunk: ChunkId) -> ChunkVersions {
        self.pgs.get(&pg).map(|m| m.versions(chunk)).unwrap_or_default()
    }

    pub(super) fn view(&self, pg: PgId, chunk: ChunkId, quarter: u8) -> Option<QuarterView<'_>> {
        let mem = self.pgs.get(&pg)?;
        let entry = mem.directory.get(chunk)?;
        let is_frozen = self.is_merging && !entry.is_born_in(self.generation);
        Some(QuarterView {
            active: mem.active.get(&(chunk, quarter)),
            lone: mem.lone.get((chunk, quarter)),
            frozen: if is_frozen { mem.frozen.get(&(chunk, quarter)) } else { None },
            page: entry.pages[usize::from(quarter)],
            committed: entry.committed,
            stamp_floor: entry.stamp_floor,
        })
    }

    /// Whether a quarter was ever written, or has a prepared write. A commit must not change the result: members learn
    /// of it later than the primary, and all compute the credit for a zeroing write from this (docs/decisions/015).
    fn is_touched(&self, pg: PgId, chunk: ChunkId, quarter: u8) -> bool {
        let slots = SLOTS as u16;
        let whole = BlockRange::new(BlockIndex(u16::from(quarter) * slots), slots).expect("a quarter of a chunk");
        let is_prepared = |mem: &PgMem| mem.writes_to(chunk, whole);
        self.view(pg, chunk, quarter).is_some_and(|view| !view.is_empty()) || self.pgs.get(&pg).is_some_and(is_prepared)
    }

    /// Narrows a range to the span of its quarters that were ever written. Returns `None` if there are none.
    pub(super) fn touched(&self, pg: PgId, chunk: ChunkId, range: BlockRange) -> Option<BlockRange> {
        let mut touched = quarters(range).filter(|(quarter, ..)| self.is_touched(pg, chunk, *quarter));
        let (quarter, slot, count) = touched.next()?;
        let (last, last_slot, count) = touched.last().unwrap_or((quarter, slot, count));
        let at = |quarter: u8, slot: u16| u16::from(quarter) * SLOTS as u16 + slot;
        let (first, end) = (at(quarter, slot.into()), at(last, u16::from(last_slot) + count));
        BlockRange::new(BlockIndex(first), end - first)
    }

    pub(super) fn untouched_quarters(&self, pg: PgId, chunk: ChunkId, range: BlockRange) -> u64 {
        quarters(range).filter(|(quarter, ..)| !self.is_touched(pg, chunk, *quarter)).count() as u64
    }

    /// `moved` is what a merge moves, and `None` for a relabelling.
    pub(super) fn prepare(&mut self, pg: PgId, write: WriteMeta, runs: Runs, moved: Option<Vec<MovedBlock>>) {
        self.take_back_merge_of(pg, write.chunk);
        self.resolved.forget(pg, write.chunk);
        let (generation, ids_max) = (self.generation, self.retry_ids_max);
        let mem = self.pgs.get_or_add(pg);
        let known = mem.directory.get(write.chunk).map(|entry| entry.committed);
        let committed = known.unwrap_or_else(|| {
            self.empty_layers.remove(&write.chunk.layer);
            mem.directory.entry(write.chunk, generation).committed
        });
        let newest = mem.last_prepared(write.chunk).unwrap_or(committed);
        assert_eq!(newest, write.prev, "R9: {} of {}", write.version, write.chunk);
        assert!(write.version > write.prev, "R9: versions rise");
        let id = RetryId {
            op: write.op,
            lowest_unanswered: write.lowest_unanswered,
            chunk: write.chunk,
            version: write.version,
            volume: write.volume,
            attachment: write.attachment,
            generation: write.generation,
        };
        // No client requests a merge or a destage, so neither is retried.
        if !write.change.is_transparent() {
            mem.remember_id(&id, ids_max);
        }
        let pages = pages_of(&write);
        let public = PreparedWrite { write, data_good: true, arrival: mem.arrivals };
        let is_relabel = moved.is_none();
        mem.insert_prepared(Box::new(PreparedEntry { public, runs, moved: moved.unwrap_or_default(), is_relabel }));
        self.prepared_pages += pages;
    }

    pub(super) fn resolve(
        &mut self,
        pg: PgId,
        commit: &[(ChunkId, Version)],
        rollback: &[(ChunkId, Version)],
        rolled_back: &[(ChunkId, Version)],
    ) {
        for (chunk, upto) in commit {
            self.commit(pg, *chunk, *upto);
        }
        for (chunk, beyond) in rollback {
            self.roll_back(pg, *chunk, *beyond, true);
        }
        self.pg_mut(pg).state.rolled_back.extend(rolled_back.iter().copied());
    }

    pub(super) fn commit(&mut self, pg: PgId, chunk: ChunkId, upto: Version) {
        let mut stamp = Version::NONE;
        while stamp < upto {
            let mem = self.pgs.get_or_add(pg);
            let Some(entry) = mem.remove_prepared(chunk, Version::NONE, upto) else { break };
            stamp = entry.public.write.version;
            mem.directory.commit(chunk, stamp);
            self.prepared_pages -= pages_of(&entry.public.write);
            if !entry.public.data_good {
                self.wiped_layers.doubt(&IdSet::range(chunk.data_layer(), chunk.data_layer()));
            }
            match &entry.public.write.change {
                Change::Write { range, crcs } => {
                    let addrs = entry.runs.iter().flat_map(|run| run.blocks());
                    let slots = addrs.zip(crcs).map(|(addr, crc)| Slot::Present { addr, crc: *crc, stamp });
                    // The write's credit covered these pages too (docs/decisions/015).
                    let unpaid = self.unpaid_pages;
                    self.set_slots(pg, chunk, *range, slots);
                    self.unpaid_pages = unpaid;
                }
                Change::Zero { range } => {
                    let slots = std::iter::repeat_n(Slot::Absent { stamp }, range.count().into());
                    self.set_slots(pg, chunk, *range, slots);
                    self.zeroed += u64::from(range.count());
                }
                Change::Coded(coded) => self.commit_coded(pg, chunk, stamp, coded, &entry.runs),
                Change::Merge { .. } => self.merge(pg, &entry),
            }
        }
    }

    /// Sets the states of the blocks in a range.
    pub(super) fn set_slots(
        &mut self,
        pg: PgId,
        chunk: ChunkId,
        range: BlockRange,
        mut slots: impl Iterator<Item = Slot>,
    ) {
        self.resolved.forget(pg, chunk);
        let mut more = 0;
        let is_reserved = self.counts.reservation.has(chunk.data_layer());
        let wipe = self.wiped_layers.has(chunk.data_layer());
        for (quarter, first, count) in quarters(range) {
            let single = if count == 1 { slots.next() } else { None };
            if self.set_lone(pg, (chunk, quarter), first, single) {
                continue;
            }
            let mem = self.pgs.get_or_add(pg);
            if (is_reserved || wipe) && mem.has_older(chunk, quarter) {
                if is_reserved {
                    self.counts.reservation.add_doubles(count.into());
                }
                self.wiped_layers.wipe_held(chunk.data_layer(), count.into());
            }
            let delta = mem.active.entry((chunk, quarter)).or_insert_with(|| {
                self.active_pages += 1;
                self.unpaid_pages += 1;
                Delta::default()
            });
            self.reclaimable += u64::from(count);
            let before = delta.present();
            let set = match single {
                Some(slot) => delta.set(first, std::iter::once(slot), &mut self.freed, wipe),
                None => delta.set(first, slots.by_ref().take(count.into()), &mut self.freed, wipe),
            };
            assert_eq!(set, usize::from(count), "a state for each block");
            more += i64::from(delta.present()) - i64::from(before);
        }
        self.counts.add(chunk.data_layer(), more);
    }

    pub(super) fn roll_back(&mut self, pg: PgId, chunk: ChunkId, beyond: Version, record: bool) {
        let wipe = self.wiped_layers.has(chunk.data_layer());
        let mem = self.pgs.get_or_add(pg);
        while let Some(version) = mem.last_prepared(chunk).filter(|version| *version > beyond) {
            let entry = mem.remove_prepared(chunk, version, version).expect("it was just found");
            mem.forget_id(&entry.public.write);
            self.prepared_pages -= pages_of(&entry.public.write);
            self.freed.released.extend(entry.runs.into_iter().map(|run| FreedRun { run, wipe }));
            if record {
                mem.state.rolled_back.insert((chunk, version));
            }
        }
        if mem.versions(chunk) == ChunkVersions::default() && mem.directory.get(chunk).is_some() {
            mem.directory.remove(chunk);
        }
    }

    pub(super) fn raise_floor(&mut self, pg: PgId, raised: &Fences) {
        let mem = self.pg_mut(pg);
        let retired = raised.retired.beyond(&mem.state.fences.retired);
        mem.unsaved.fences.raise(&raised.beyond(&mem.state.fences));
        mem.raise_fences(raised);
        mem.end_fenced_sessions(raised);
        retired.ranges().for_each(|(first, last)| self.drop_layers(pg, first, last));
    }

    /// Ignores `Entry::is_lost`, which is discovered at run time and so unknown to replay. `Store::submit` drops the
    /// lost chunks.
    pub(super) fn join(&mut self, pg: PgId, meta: &JoinMeta) {
        self.wiped_layers.join_begins();
        self.apply_join(pg, meta);
        self.wiped_layers.join_ends();
    }

    fn apply_join(&mut self, pg: PgId, meta: &JoinMeta) {
        self.raise_floor(pg, &meta.fences);
        let mem = self.pg_mut(pg);
        mem.state.rolled_back.extend(meta.rolled_back.iter().copied());
        let mut undecided: Vec<ChunkId> = mem.prepared.keys().map(|(chunk, _)| *chunk).collect();
        undecided.dedup();
        for chunk in undecided {
            self.roll_back(pg, chunk, Version::NONE, false);
        }
        for (chunk, version) in &meta.rolled_back {
            let mem = self.pg_mut(pg);
            if *version != Version::NONE && mem.directory.get(*chunk).is_some_and(|e| e.committed == *version) {
                self.drop_chunk(pg, *chunk);
            }
        }
    }

    #[expect(clippy::too_many_arguments, reason = "the fields of one record")]
    pub(super) fn push(
        &mut self,
        pg: PgId,
        chunk: ChunkId,
        from: Version,
        to: Version,
        blocks: &[PushedBlock],
        stripes: &PushedStripes,
        ids: &[RetryId],
        runs: &[Run],
    ) {
        self.take_back_merge_of(pg, chunk);
        let (generation, ids_max) = (self.generation, self.retry_ids_max);
        let mem = self.pgs.get_or_add(pg);
        let expected = ChunkVersions { committed: from, newest: from };
        assert_eq!(mem.versions(chunk), expected, "R8: a push to {chunk}");
        assert!(to >= from && to > Version::NONE, "R8: only upward");
        self.empty_layers.remove(&chunk.layer);
        mem.directory.entry(chunk, generation);
        mem.directory.commit(chunk, to);
        let mut addrs = runs.iter().flat_map(|run| run.blocks());
        for pushed in blocks {
            let slot = match pushed.state {
                ashlar_wire::BlockState { stamp, crc: Some(crc) } => {
                    Slot::Present { addr: addrs.next().expect("a block for each pushed one"), crc, stamp }
                }
                ashlar_wire::BlockState { stamp: Version::NONE, crc: None } => Slot::Never,
                ashlar_wire::BlockState { stamp, crc: None } => Slot::Absent { stamp },
            };
            let range = BlockRange::new(pushed.block, 1).expect("checked when it was decoded");
            self.set_slots(pg, chunk, range, std::iter::once(slot));
        }
        self.push_stripes(pg, chunk, stripes, addrs);
        let mem = self.pg_mut(pg);
        for id in ids {
            mem.remember_id(id, ids_max);
        }
    }

    /// Whether there is an undecided write for which mount found the record but not the data.
    pub(super) fn has_suspects(&self) -> bool {
        self.pgs.values().any(|mem| mem.prepared.values().any(|entry| !entry.public.data_good))
    }

    pub(super) fn drop_chunk(&mut self, pg: PgId, chunk: ChunkId) {
        self.take_back_merge_of(pg, chunk);
        self.resolved.forget(pg, chunk);
        self.roll_back(pg, chunk, Version::NONE, false);
        self.pg_mut(pg).forget_ids(chunk.layer..=chunk.layer, |of| of == chunk);
        self.drop_entry(pg, chunk);
        self.drop_entry(pg, chunk.shards());
    }

    fn drop_entry(&mut self, pg: PgId, chunk: ChunkId) {
        self.end_lone_of(pg, chunk);
        let (is_merging, generation) = (self.is_merging, self.generation);
        let mem = self.pgs.get_or_add(pg);
        let Some(mut entry) = mem.directory.remove(chunk) else { return };
        self.wiped_layers.layers_dropped(&IdSet::range(chunk.data_layer(), chunk.data_layer()));
        let wipe = self.wiped_layers.has(chunk.data_layer());
        let has_frozen = is_merging && !entry.is_born_in(generation);
        for quarter in 0..QUARTERS as u8 {
            // A frozen delta gets a new page. The checkpoint purges that page when it ends and finds the chunk gone.
            if has_frozen && mem.frozen.contains_key(&(chunk, quarter)) {
                self.wiped_layers.hold_in_running(chunk.data_layer(), SLOTS);
                entry.pages[usize::from(quarter)] = PageRef::NONE;
            }
            if let Some(delta) = mem.active.remove(&(chunk, quarter)) {
                self.active_pages -= 1;
                self.counts.add(chunk.data_layer(), -i64::from(delta.present()));
                delta.iter().for_each(|(block, slot)| delta.free(block, slot, &mut self.freed, wipe));
            }
        }
        self.dropped.add(entry, wipe);
    }

    pub(super) fn repair(
        &mut self,
        pg: PgId,
        chunk: ChunkId,
        block: BlockIndex,
        stamp: Version,
        crc: Crc,
        at: BlockAddr,
    ) {
        assert!(self.pg_mut(pg).directory.get(chunk).is_some(), "S2: a repair of {chunk}");
        let range = BlockRange::new(block, 1).expect("checked when it was decoded");
        self.wiped_layers.doubt(&IdSet::range(chunk.data_layer(), chunk.data_layer()));
        self.set_slots(pg, chunk, range, std::iter::once(Slot::Present { addr: at, crc, stamp }));
        self.pg_mut(pg).repair_moved(chunk, block, at, crc);
    }

    /// Applies a record from the log. A record that contradicts the state is corruption, and returns an error.
    pub(super) fn replay(&mut self, record: Record) -> Result<(), FormatError> {
        self.check_replay(&record)?;
        match record {
            Record::Prepare { pg, write, runs } => self.prepare(pg, write, runs.into(), Some(Vec::new())),
            Record::PrepareMerge { pg, write, moved } => self.prepare(pg, write, Runs::new(), Some(moved)),
            Record::PrepareRelabel { pg, write } => self.prepare(pg, write, Runs::new(), None),
            Record::Upgrade => self.is_format_2 = true,
            Record::Resolve { pg, commit, rollback, rolled_back } => self.resolve(pg, &commit, &rollback, &rolled_back),
            Record::Promise { pg, epoch } => self.pg_mut(pg).state.promised = epoch,
            Record::RaiseFloor { pg, fences } => self.raise_floor(pg, &fences),
            Record::Join { pg, meta } => self.join(pg, &meta),
            Record::Push { pg, chunk, from, to, blocks, stripes, ids, runs } => {
                self.push(pg, chunk, from, to, &blocks, &stripes, &ids, &runs);
            }
            Record::DropChunk { pg, chunk } => self.drop_chunk(pg, chunk),
            Record::Repair { pg, chunk, block, stamp, crc, at } => self.repair(pg, chunk, block, stamp, crc, at),
            Record::ForgetRolledBack { pg } => self.pg_mut(pg).state.rolled_back.clear(),
            Record::Seen(seen) => self.seen = seen,
            Record::ForgetDamage => self.damaged = false,
            Record::Split(record) => self.split(record.split, &record.chunks),
        }
        Ok(())
    }

    fn check_replay(&self, record: &Record) -> Result<(), FormatError> {
        let versions = |pg: &PgId, chunk| self.versions(*pg, chunk);
        let fits = match record {
            Record::Prepare { pg, write, .. } => {
                versions(pg, write.chunk).newest == write.prev && write.version > write.prev
            }
            Record::PrepareMerge { pg, write, .. } => self.merge_fits(*pg, write),
            Record::PrepareRelabel { pg, write } => self.merge_fits(*pg, write) && self.fits_relabel(*pg, write),
            Record::Push { pg, chunk, from, to, .. } => {
                versions(pg, *chunk) == (ChunkVersions { committed: *from, newest: *from })
                    && to >= from
                    && *to > Version::NONE
            }
            Record::Repair { pg, chunk, .. } => self.pgs.get(pg).is_some_and(|m| m.directory.get(*chunk).is_some()),
            Record::Promise { pg, epoch } => self.pgs.get(pg).is_none_or(|m| m.state.promised <= *epoch),
            Record::Split(record) => self.split_fits(record.split, &record.chunks),
            _ => true,
        };
        if fits { Ok(()) } else { Err(FormatError::Invalid("a record that contradicts those before it")) }
    }

    /// Returns every data block that log records reference, as opposed to index pages.
    pub(super) fn blocks_in_memory(&self) -> impl Iterator<Item = BlockAddr> {
        self.pgs.values().flat_map(|mem| {
            let deltas = mem.active.values().chain(mem.frozen.values());
            let in_deltas = deltas.flat_map(Delta::iter).map(|(_, slot)| slot);
            let changed = in_deltas.chain(mem.lone.iter().map(PackedChange::slot)).filter_map(Slot::addr);
            changed.chain(mem.prepared.values().flat_map(|p| p.runs.iter().flat_map(|run| run.blocks())))
        })
    }

    /// Returns the blocks in memory that a merge has taken out of an index page since the last checkpoint began. They
    /// count as indexed (SM1).
    pub(super) fn borrowed_blocks(&self) -> impl Iterator<Item = BlockAddr> {
        let deltas = self.pgs.values().flat_map(|mem| mem.active.values());
        let slots = deltas.flat_map(|delta| delta.iter().filter(|(block, _)| delta.is_borrowed(*block)));
        slots.filter_map(|(_, slot)| slot.addr())
    }

    pub(super) fn assert_invariants(&self) {
        let (mut pages, mut prepared_pages) = (0, 0);
        for (pg, mem) in self.pgs.iter() {
            prepared_pages += mem.prepared.values().map(|p| pages_of(&p.public.write)).sum::<usize>();
            mem.directory.assert_invariants();
            assert!(self.has_lost_chunks || !mem.directory.iter().any(Entry::is_lost), "{pg} has a lost chunk");
            assert_eq!(mem.session_index, SessionIndex::of(&mem.state), "{pg}");
            assert_eq!(mem.floor_digests, FloorDigests::of(&mem.state.fences), "{pg}");
            pages += mem.active.len();
            assert!(mem.active.keys().all(|(c, _)| mem.directory.get(*c).is_some()), "S2: {pg}");
            let mut last: Option<(ChunkId, Version)> = None;
            for ((chunk, version), entry) in mem.prepared.iter() {
                let committed = mem.directory.get(*chunk).expect("S2: a changed chunk has a directory entry").committed;
                let before = last.filter(|(c, _)| c == chunk).map_or(committed, |(_, v)| v);
                assert_eq!(entry.public.write.prev, before, "S3: {chunk} {version}");
                last = Some((*chunk, *version));
            }
            self.assert_merges(*pg, mem);
        }
        assert_eq!(pages, self.active_pages, "the number of deltas");
        self.assert_lone();
        self.assert_empty_layers();
        assert_eq!(prepared_pages, self.prepared_pages, "the quarters of prepared writes");
    }
}

pub(super) fn pages_of(write: &WriteMeta) -> usize {
    match &write.change {
        Change::Coded(coded) => super::coded::pages_of(coded),
        change => quarters(change.range()).count(),
    }
}
