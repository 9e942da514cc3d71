//! The summary of every index page, by its address. Pages never change, so a summary follows its page through merges and
//! splits. Summaries tell a read which layer to ask, a merge how many blocks it moves, and the rewrite what is scattered.
//! Full, contiguous pages take no memory here.

use crate::format::space_map::PageSummary;
use crate::format::{BlockAddr, Run};
use std::collections::BTreeMap;

static CONTIGUOUS: PageSummary = PageSummary::CONTIGUOUS;
/// What an entry takes in a B-tree whose nodes are two thirds full.
const ENTRY_BYTES: usize = size_of::<(BlockAddr, PageSummary)>() * 3 / 2;

#[derive(Debug, Default)]
pub(super) struct Summaries {
    pages: BTreeMap<BlockAddr, PageSummary>,
    heap_bytes: usize,
    /// Element `n` counts the data blocks of pages with more than `2^(n-1)` and up to `2^n` extents.
    blocks: [u64; 9],
    extents: u64,
}

fn bucket(extents: u16) -> usize {
    extents.next_power_of_two().trailing_zeros() as usize
}

impl Summaries {
    pub(super) fn get(&self, page: BlockAddr) -> &PageSummary {
        self.pages.get(&page).unwrap_or(&CONTIGUOUS)
    }

    /// Records a summary without adding it to the totals; see [`Summaries::count`].
    pub(super) fn load(&mut self, page: BlockAddr, summary: PageSummary) {
        self.heap_bytes += summary.heap_bytes();
        let old = if summary == CONTIGUOUS { self.pages.remove(&page) } else { self.pages.insert(page, summary) };
        self.heap_bytes -= old.map_or(0, |old| old.heap_bytes());
    }

    /// Forgets the loaded summaries in a run.
    pub(super) fn unload(&mut self, run: Run) {
        while let Some(page) = self.pages.range(run.first..BlockAddr(run.end())).next().map(|(page, _)| *page) {
            self.load(page, PageSummary::CONTIGUOUS);
        }
    }

    /// Adds a page to the totals, and returns its number of data blocks.
    pub(super) fn count(&mut self, page: BlockAddr) -> u16 {
        let PageSummary { blocks, extents, .. } = *self.get(page);
        self.blocks[bucket(extents)] += u64::from(blocks);
        self.extents += u64::from(extents);
        blocks
    }

    pub(super) fn add(&mut self, page: BlockAddr, summary: PageSummary) {
        self.load(page, summary);
        self.count(page);
    }

    pub(super) fn remove(&mut self, page: BlockAddr) {
        let PageSummary { blocks, extents, .. } = *self.get(page);
        self.blocks[bucket(extents)] -= u64::from(blocks);
        self.extents -= u64::from(extents);
        self.load(page, PageSummary::CONTIGUOUS);
    }

    /// The summaries that are not [`PageSummary::CONTIGUOUS`].
    pub(super) fn between(&self, first: u64, end: u64) -> impl Iterator<Item = (BlockAddr, &PageSummary)> {
        self.pages.range(BlockAddr(first)..BlockAddr(end)).map(|(page, summary)| (*page, summary))
    }

    pub(super) fn len(&self) -> usize {
        self.pages.len()
    }

    pub(super) fn blocks(&self) -> u64 {
        self.blocks.iter().sum()
    }

    pub(super) fn extents(&self) -> u64 {
        self.extents
    }

    /// The data blocks of pages with more extents than `extents_max`, a power of two.
    pub(super) fn scattered_blocks(&self, extents_max: u16) -> u64 {
        self.blocks.iter().skip(bucket(extents_max) + 1).sum()
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        (self.pages.len() * ENTRY_BYTES + self.heap_bytes) as u64
    }
}
