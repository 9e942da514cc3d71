//! Dropped chunks whose blocks are not free yet. Only their index pages say which blocks those are, so each checkpoint reads
//! a bounded portion of them, and format 2 stores the rest as directory pages. Memory, and the length of a turn, therefore do
//! not depend on the size of what was deleted.

use super::delta::BlockSet;
use super::directory::{Entry, Leaf};
use super::state::{PgMem, Purge, State};
use super::summaries::Summaries;
use crate::format::change_page::Quarter;
use crate::format::directory_page::ENTRIES_MAX;
use crate::format::index_page::SLOTS;
use ashlar_types::{ChunkId, ChunkIndex, IdSet, LayerId, PgId};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The most index pages that one checkpoint purges: 1 GiB of data.
const PORTION_PAGES_MAX: u64 = 1024;
/// The most extents that it frees. Each takes 64 bytes of memory until it is free.
const PORTION_EXTENTS_MAX: u64 = 32_768;

#[derive(Clone, Debug)]
pub(super) struct DroppedLeaf {
    /// The PG that its stored page names; nothing else depends on it.
    pub pg: PgId,
    pub leaf: Leaf,
    /// Whether its blocks are wiped when they are free.
    pub wipe: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Dropped {
    pub leaves: Vec<DroppedLeaf>,
    /// The last checkpoint has left the first so many. They do not change until the next one begins.
    backlog: usize,
    pages: u64,
    pages_to_wipe: u64,
}

impl Dropped {
    pub(super) fn is_empty(&self) -> bool {
        self.leaves.is_empty()
    }

    pub(super) fn backlog(&self) -> usize {
        self.backlog
    }

    pub(super) fn pages(&self) -> u64 {
        self.pages
    }

    /// An upper bound.
    pub(super) fn blocks_to_wipe(&self) -> u64 {
        self.pages_to_wipe * SLOTS as u64
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.leaves.iter().flat_map(|dropped| dropped.leaf.entries.iter())
    }

    pub(super) fn add_leaf(&mut self, dropped: DroppedLeaf) {
        self.count(dropped.leaf.entries.iter().flat_map(Entry::page_refs).count(), dropped.wipe);
        self.leaves.push(dropped);
    }

    /// Adds a leaf that a checkpoint has stored.
    pub(super) fn load_leaf(&mut self, pg: PgId, leaf: Leaf) {
        self.add_leaf(DroppedLeaf { pg, leaf, wipe: false });
        self.backlog = self.leaves.len();
    }

    pub(super) fn add(&mut self, entry: Entry, wipe: bool) {
        let pages = entry.page_refs().count();
        if pages == 0 {
            return;
        }
        self.count(pages, wipe);
        let is_open = |last: &&mut DroppedLeaf| last.wipe == wipe && last.leaf.entries.len() < ENTRIES_MAX;
        // Two may be open: one that is wiped, and one that is not.
        if let Some(DroppedLeaf { leaf, .. }) = self.leaves[self.backlog..].iter_mut().rev().take(2).find(is_open)
            && let Err(at) = leaf.entries.binary_search_by_key(&entry.chunk(), Entry::chunk)
        {
            Arc::make_mut(&mut leaf.entries).insert(at, entry);
            leaf.stored = None;
        } else {
            let leaf = Leaf::new(vec![entry]);
            self.leaves.push(DroppedLeaf { pg: PgId::default(), leaf, wipe });
        }
    }

    fn count(&mut self, pages: usize, wipe: bool) {
        self.pages += pages as u64;
        self.pages_to_wipe += if wipe { pages as u64 } else { 0 };
    }

    /// Takes the pages that a beginning checkpoint purges. The newest go first, because they need not be stored then.
    pub(super) fn take_portion(&mut self, summaries: &Summaries, reserve: u64) -> Vec<Purge> {
        let pages_max = (reserve / 8).min(PORTION_PAGES_MAX) as usize;
        let (mut portion, mut extents) = (Vec::new(), 0);
        while portion.len() < pages_max
            && extents < PORTION_EXTENTS_MAX
            && let Some(DroppedLeaf { leaf, wipe, .. }) = self.leaves.last_mut()
        {
            let entry = Arc::make_mut(&mut leaf.entries).pop().expect("D1");
            leaf.stored = None;
            for (quarter, page) in entry.page_refs() {
                extents += u64::from(summaries.get(page.addr()).extents);
                portion.push(Purge { chunk: entry.chunk(), quarter, page, kept: BlockSet::default(), wipe: *wipe });
                self.pages -= 1;
                self.pages_to_wipe -= u64::from(*wipe);
            }
            self.leaves.pop_if(|last| last.leaf.entries.is_empty());
        }
        self.backlog = self.leaves.len();
        portion
    }
}

impl PgMem {
    /// The chunks in a range that have more in memory than a directory entry.
    fn busy_chunks(&self, chunks: &RangeInclusive<ChunkId>) -> impl Iterator<Item = ChunkId> {
        let quarters: RangeInclusive<Quarter> = (*chunks.start(), 0)..=(*chunks.end(), u8::MAX);
        let deltas = self.active.range(quarters.clone()).chain(self.frozen.range(quarters.clone()));
        let changed = deltas.map(|(quarter, _)| *quarter).chain(self.lone.quarters_in(quarters));
        let undecided = self.prepared.keys().map(|(chunk, _)| chunk).chain(self.merges.keys());
        changed.map(|(chunk, _)| chunk).chain(undecided.copied().filter(|chunk| chunks.contains(chunk)))
    }
}

impl State {
    /// Whether a checkpoint would free blocks of dropped or merged chunks.
    #[inline]
    pub(super) fn has_dropped(&self) -> bool {
        !(self.dropped.is_empty() && self.purge.is_empty() && self.freed.deferred.is_empty())
    }

    /// Drops every chunk of these layers in a PG. Most leave with their whole directory page.
    pub(super) fn drop_layers(&mut self, pg: PgId, first: LayerId, last: LayerId) {
        let low = ChunkId { layer: first, index: ChunkIndex(0) };
        let high = ChunkId { layer: last, index: ChunkIndex(u32::MAX) };
        let high = high.min(ChunkId { layer: LayerId(u64::MAX), ..high }.owner());
        let mem = self.pgs.get_or_add(pg);
        if mem.directory.iter_from(low).next().is_none_or(|entry| entry.chunk() > high) {
            return;
        }
        let ranges = [low..=high, low.shards()..=high.shards()];
        let busy = ranges.iter().flat_map(|range| mem.busy_chunks(range)).map(ChunkId::owner);
        for chunk in busy.filter(|chunk| mem.directory.get(*chunk).is_some()).collect::<BTreeSet<_>>() {
            self.drop_chunk(pg, chunk);
        }
        self.resolved.forget_layers(pg, first..=last);
        self.wiped_layers.layers_dropped(&IdSet::range(first, last));
        let mem = self.pgs.get_or_add(pg);
        let mut directory = std::mem::take(&mut mem.directory);
        mem.forget_ids(first..=last, |chunk| ranges[0].contains(&chunk) && directory.get(chunk).is_some());
        let leaves: Vec<Leaf> = ranges.iter().flat_map(|range| directory.take_range(range)).collect();
        mem.directory = directory;
        for leaf in leaves {
            let wipes = |entry: &Entry| self.wiped_layers.has(entry.chunk().data_layer());
            let wipe = wipes(&leaf.entries[0]);
            // Other entries share pages, since a page for each small layer of each PG would exceed the reserve.
            if leaf.stored.is_some() && leaf.entries.iter().all(|entry| wipes(entry) == wipe) {
                self.dropped.add_leaf(DroppedLeaf { pg, leaf, wipe });
            } else {
                leaf.entries.iter().for_each(|entry| self.dropped.add(*entry, wipes(entry)));
            }
        }
    }
}
