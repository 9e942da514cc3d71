//! The index pages of a checkpoint, one window at a time: those that it writes anew with their deltas, and those of dropped
//! chunks, which it reads for the blocks that they free. Both keep the space map and the summaries in step.

use super::{Checkpoint, CheckpointContext, Step, WINDOW_PAGES};
use crate::format::directory_page::PageRef;
use crate::format::index_page::{IndexPage, PagePlace, SLOTS, Slot, slot_of};
use crate::format::space_map::PageSummary;
use crate::format::{BlockAddr, Identity, PAGE_BYTES, Run, runs_of};
use crate::store::api::{StoreError, StoreEvent};
use crate::store::cache::CachedPage;
use crate::store::delta::{BlockSet, Delta, FreedRun};
use crate::store::device::Purpose;
use crate::store::directory::Entry;
use crate::store::read::check_page;
use crate::store::state::{Purge, State};
use crate::{DiskOp, DiskResult};
use ashlar_types::{ChunkId, PgId, aligned_payload};
use bytes::Bytes;
use std::sync::Arc;

/// A page to be merged or purged.
#[derive(Debug)]
pub(super) struct Wanted {
    pg: PgId,
    chunk: ChunkId,
    quarter: u8,
    old: PageRef,
    page: Option<CachedPage>,
    /// Of a page to be purged: blocks that a merge has moved to another page.
    kept: BlockSet,
    /// Of such a page: whether its blocks are wiped.
    wipe: bool,
}

impl Wanted {
    fn delta<'a>(&self, state: &'a State) -> &'a Delta {
        state.pgs[&self.pg].frozen.get(&(self.chunk, self.quarter)).expect("it stays until the checkpoint ends")
    }

    /// What the old page says; nothing where there is none.
    fn slots(&self) -> Box<[Slot; SLOTS]> {
        let mut slots = Box::new([Slot::Never; SLOTS]);
        match &self.page {
            None => {}
            Some(CachedPage::Damaged) => slots.fill(Slot::Lost),
            Some(CachedPage::Good(bytes)) => {
                slots.iter_mut().enumerate().for_each(|(i, slot)| *slot = slot_of(bytes, i));
            }
        }
        slots
    }
}

impl Checkpoint {
    pub(in crate::store) fn on_read(
        &mut self,
        identity: Identity,
        nth: usize,
        result: DiskResult,
        events: &mut Vec<StoreEvent>,
    ) {
        let wanted = &mut self.window[nth];
        let pg = (self.step != Step::Purging).then_some(wanted.pg);
        let place = PagePlace::of(wanted.chunk, wanted.quarter, wanted.old);
        wanted.page = Some(check_page(result, identity, pg, place, events));
        self.loading -= 1;
    }

    fn want(&mut self, cx: &mut CheckpointContext<'_>, mut wanted: Wanted) {
        let addr = wanted.old.addr();
        if !wanted.old.is_none() {
            let is_unreadable = cx.state.summaries.get(addr).is_unreadable;
            wanted.page = if is_unreadable { Some(CachedPage::Damaged) } else { cx.cache.get(addr) };
            if wanted.page.is_none() {
                self.loading += 1;
                let read = DiskOp::Read { at: addr.byte_offset(), len: PAGE_BYTES as u32 };
                cx.device.start(Purpose::CheckpointRead(self.window.len()), read);
            }
        }
        self.window.push(wanted);
    }

    /// Takes the next window of frozen deltas; false when there are no more.
    pub(super) fn fill_with_frozen(&mut self, cx: &mut CheckpointContext<'_>) -> bool {
        use std::ops::Bound::{Excluded, Included, Unbounded};
        let from_pg = self.cursor.map_or(Unbounded, |(pg, ..)| Included(pg));
        let mut keys = Vec::with_capacity(WINDOW_PAGES);
        // A PG that was split off since has copies of its parent's (B3 in split.rs).
        let was_there = |pg: &PgId| self.snapshot.binary_search_by_key(pg, |leaf| leaf.pg).is_ok();
        for (pg, mem) in cx.state.pgs.iter_from(from_pg).filter(|(pg, _)| was_there(pg)) {
            let from = match self.cursor {
                Some((at, chunk, quarter)) if at == *pg => Excluded((chunk, quarter)),
                _ => Unbounded,
            };
            let room = WINDOW_PAGES - keys.len();
            keys.extend(mem.frozen.range((from, Unbounded)).take(room).map(|((chunk, q), _)| (*pg, *chunk, *q)));
            if keys.len() == WINDOW_PAGES {
                break;
            }
        }
        if let Some(rewrite) = &self.rewrite {
            rewrite.shorten_window(&mut keys);
        }
        self.cursor = keys.last().copied().or(self.cursor);
        for (pg, chunk, quarter) in keys.iter().copied() {
            let (leaf, at) = self.place_of(pg, chunk);
            let old = self.snapshot[leaf].updated[at].pages[usize::from(quarter)];
            self.want(cx, Wanted { pg, chunk, quarter, old, page: None, kept: BlockSet::default(), wipe: false });
        }
        !keys.is_empty()
    }

    pub(super) fn fill_with_purged(&mut self, cx: &mut CheckpointContext<'_>) -> bool {
        let from = self.purge.len().saturating_sub(WINDOW_PAGES);
        for Purge { chunk, quarter, page, kept, wipe } in self.purge.split_off(from) {
            // Its PG is of no interest any more.
            self.want(cx, Wanted { pg: PgId::default(), chunk, quarter, old: page, page: None, kept, wipe });
        }
        !self.window.is_empty()
    }

    fn place_of(&self, pg: PgId, chunk: ChunkId) -> (usize, usize) {
        let leaf = self.snapshot.partition_point(|leaf| (leaf.pg, leaf.original[0].chunk()) <= (pg, chunk)) - 1;
        (leaf, self.snapshot[leaf].updated.binary_search_by_key(&chunk, Entry::chunk).expect("S2"))
    }

    /// Starts reading the data that a rewrite moves out of this window's quarters, once their pages are here.
    pub(super) fn read_rewritten(&mut self, cx: &mut CheckpointContext<'_>) {
        let Some(rewrite) = &mut self.rewrite else { return };
        for wanted in &self.window {
            let quarter = (wanted.pg, wanted.chunk, wanted.quarter);
            if rewrite.is_next(quarter) {
                let old = wanted.slots();
                let mut slots = old.clone();
                wanted.delta(cx.state).iter().for_each(|(block, slot)| slots[usize::from(block)] = slot);
                self.loading += rewrite.read_next(&old, &slots, &mut cx.space.allocator, cx.device);
            }
        }
    }

    /// All pages of the window are here: writes new ones, with the deltas over them, to neighbouring blocks.
    pub(super) fn merge_window(&mut self, cx: &mut CheckpointContext<'_>) -> Result<(), StoreError> {
        let window = std::mem::take(&mut self.window);
        let moved = self.rewrite.as_mut().map(|rewrite| rewrite.write(cx.space, cx.device, &mut self.writes));
        let runs = cx.space.allocate_pages(window.len())?;
        let mut bytes = aligned_payload(window.len() * PAGE_BYTES);
        bytes.resize(window.len() * PAGE_BYTES, 0);
        let addrs = runs.iter().flat_map(|run| run.blocks());
        for ((wanted, addr), page) in window.iter().zip(addrs).zip(bytes.as_chunks_mut::<PAGE_BYTES>().0) {
            let mut slots = self.merge(cx, wanted);
            if let Some(moved) = moved.as_ref().and_then(|all| all.get(&(wanted.pg, wanted.chunk, wanted.quarter))) {
                self.relocate(cx, wanted, moved, &mut slots);
            }
            self.replace_page(cx, wanted, slots, addr, page);
            cx.cache.insert(addr, CachedPage::Good(Bytes::copy_from_slice(page)));
        }
        cx.device.stats.index_pages_written += window.len() as u64;
        self.pages_left -= window.len();
        self.write(cx, &runs, bytes);
        Ok(())
    }

    /// Returns the old page with its delta applied.
    fn merge(&mut self, cx: &mut CheckpointContext<'_>, wanted: &Wanted) -> Box<[Slot; SLOTS]> {
        let (delta, mut slots) = (wanted.delta(cx.state), wanted.slots());
        let mut replaced = Vec::new();
        for (block, slot) in delta.iter() {
            replaced.extend(std::mem::replace(&mut slots[usize::from(block)], slot).addr());
        }
        // A borrowed block is indexed already, by the page that it came from.
        let added = delta.iter().filter(|(block, _)| !delta.is_borrowed(*block)).filter_map(|(_, slot)| slot.addr());
        cx.space.map.add(&mut cx.space.allocator, added);
        let layer = wanted.chunk.data_layer();
        let wipe = cx.state.wiped_layers.wipe_replaced(layer);
        let replaced = self.free(cx, replaced, wipe);
        cx.state.counts.add(layer, -replaced);
        slots
    }

    /// Points entries to the copies that a rewrite has made.
    fn relocate(
        &mut self,
        cx: &mut CheckpointContext<'_>,
        wanted: &Wanted,
        moved: &[(u8, BlockAddr)],
        slots: &mut [Slot; SLOTS],
    ) {
        let mut originals = Vec::with_capacity(moved.len());
        for (block, copy) in moved {
            let Slot::Present { addr, .. } = &mut slots[usize::from(*block)] else { unreachable!("it was read") };
            originals.push(std::mem::replace(addr, *copy));
        }
        cx.space.map.add(&mut cx.space.allocator, moved.iter().map(|(_, copy)| *copy));
        let wipe = cx.state.wiped_layers.wipe_rewritten(wanted.pg, wanted.chunk.data_layer());
        self.free(cx, originals, wipe);
    }

    fn replace_page(
        &mut self,
        cx: &mut CheckpointContext<'_>,
        wanted: &Wanted,
        slots: Box<[Slot; SLOTS]>,
        addr: BlockAddr,
        out: &mut [u8],
    ) {
        let summary = PageSummary::of(&slots);
        cx.space.map.add(&mut cx.space.allocator, [addr]);
        cx.space.map.add_summary(addr, &summary);
        cx.state.summaries.add(addr, summary);
        let named = if self.is_format_2 { addr } else { BlockAddr::NONE };
        let place = PagePlace { chunk: wanted.chunk, quarter: wanted.quarter, checkpoint: self.number, addr: named };
        IndexPage { place, slots }.encode(cx.identity, out);
        if wanted.old.is_none() {
            cx.state.counts.add_page();
        } else {
            self.free_page(cx, wanted);
        }
        let (leaf, at) = self.place_of(wanted.pg, wanted.chunk);
        let entry = &mut Arc::make_mut(&mut self.snapshot[leaf].updated)[at];
        entry.pages[usize::from(wanted.quarter)] = PageRef::new(addr, self.number);
        if !self.is_format_2 {
            entry.set_layer_pages();
        }
        if wanted.page == Some(CachedPage::Damaged) {
            entry.set_lost();
            cx.state.has_lost_chunks = true;
        }
    }

    /// Learns what blocks dropped chunks had.
    pub(super) fn purge_window(&mut self, cx: &mut CheckpointContext<'_>) {
        for wanted in std::mem::take(&mut self.window) {
            let slots = wanted.slots();
            let left = (0..=u8::MAX).zip(slots.iter()).filter(|(block, _)| !wanted.kept.has(*block));
            let dropped = self.free(cx, left.filter_map(|(_, slot)| slot.addr()), wanted.wipe);
            cx.state.counts.add(wanted.chunk.data_layer(), -dropped);
            cx.state.counts.remove_page();
            self.free_page(cx, &wanted);
        }
    }

    /// Frees indexed data when the checkpoint is durable. Returns the number of blocks.
    fn free(&mut self, cx: &mut CheckpointContext<'_>, blocks: impl IntoIterator<Item = BlockAddr>, wipe: bool) -> i64 {
        let mut count = 0;
        for run in runs_of(blocks) {
            cx.space.map.remove(&mut cx.space.allocator, run);
            self.freed.push(FreedRun { run, wipe });
            count += i64::from(run.count);
        }
        count
    }

    fn free_page(&mut self, cx: &mut CheckpointContext<'_>, wanted: &Wanted) {
        let addr = wanted.old.addr();
        if wanted.page == Some(CachedPage::Damaged) {
            cx.device.stats.bad_pages += 1;
            cx.space.map.has_leaked |= cx.state.summaries.get(addr).blocks > 0;
        }
        cx.space.map.remove(&mut cx.space.allocator, Run::one(addr));
        self.freed_pages.push(addr);
    }
}
