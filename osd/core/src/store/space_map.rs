//! The space map: the stored form of the allocator and of the page summaries, which saves a mount from reading the index.
//! SM1: it has exactly the *indexed* blocks of its checkpoint: superblocks, log, index pages, and the data that those refer to.
//! Only checkpoints change that set. A mount adds the other blocks in use from the checkpoint and the log.
//! SM2: it is only a cache of the index. If it is missing, damaged or implausible, mount reads the whole index instead.

use super::allocator::Allocator;
use super::directory::Entry;
use super::space::fixed_blocks;
use super::state::State;
use super::summaries::Summaries;
use super::table::NewSegment;
use crate::format::space_map::{self, MapRecord, PageSummary, RUN_BLOCKS_MAX};
use crate::format::table::{Cursor, Table};
use crate::format::{BlockAddr, FormatError, Run, runs_of};

/// Words of the bitmap in one record of a refresh. The table's key is the number of a word.
const WORDS_PER_RECORD: u64 = 16;
/// About the stored size of a summary.
const SUMMARY_BYTES: usize = 16;
/// How much of a refresh is built in one turn, on the smallest and the largest disks.
const PART_BYTES_MIN: usize = 16 << 10;
const PART_BYTES_MAX: usize = 128 << 10;

#[derive(Debug, Default)]
pub(super) struct SpaceMap {
    pub table: Table,
    /// The running checkpoint's records. It may free a block that it has added, but never the reverse.
    added: Vec<u8>,
    removed: Vec<u8>,
    /// A damaged page took the list of its blocks with it. No map is stored any more, so that the next mount frees them.
    pub has_leaked: bool,
    /// A block about which the allocator and the index disagree. The store stops.
    pub disagreement: Option<BlockAddr>,
    /// A page without which the durable checkpoint's map cannot be read.
    pub durable_page: Option<BlockAddr>,
    /// Plant `FreesMissingFromSpaceMap`.
    pub skips_frees: bool,
}

impl SpaceMap {
    pub(super) fn new(table: Table) -> SpaceMap {
        let mut map = SpaceMap { table, ..SpaceMap::default() };
        map.on_durable();
        map
    }

    /// The checkpoint that lists the table is durable.
    pub(super) fn on_durable(&mut self) {
        let newest = self.table.segments.iter().rev().find_map(|segment| segment.runs.first());
        self.durable_page = newest.map(|run| run.first);
    }

    /// A new index page refers to these blocks, which are allocated.
    pub(super) fn add(&mut self, allocator: &mut Allocator, blocks: impl IntoIterator<Item = BlockAddr>) {
        for run in runs_of(blocks) {
            self.set(allocator, run, true);
            space_map::put_used(&mut self.added, run);
        }
    }

    pub(super) fn add_summary(&mut self, page: BlockAddr, summary: &PageSummary) {
        if *summary != PageSummary::CONTIGUOUS {
            space_map::put_page(&mut self.added, page, summary);
        }
    }

    /// The index no longer refers to these blocks. They stay allocated until the checkpoint is durable.
    pub(super) fn remove(&mut self, allocator: &mut Allocator, run: Run) {
        self.set(allocator, run, false);
        if !self.skips_frees {
            space_map::put_free(&mut self.removed, run);
        }
    }

    fn set(&mut self, allocator: &mut Allocator, run: Run, is_indexed: bool) {
        if !allocator.set_indexed(run, is_indexed) {
            self.disagreement.get_or_insert(run.first);
        }
    }

    /// Returns the records of the running checkpoint.
    pub(super) fn take_changes(&mut self) -> Vec<u8> {
        let mut changes = std::mem::take(&mut self.added);
        changes.extend(std::mem::take(&mut self.removed));
        changes
    }

    /// Returns `None` if the table needs no new segment.
    pub(super) fn next_segment(
        &self,
        changes: Vec<u8>,
        allocator: &Allocator,
        summaries: &Summaries,
        reserve: u64,
    ) -> Option<NewSegment> {
        if changes.is_empty() && self.table.is_complete() {
            return None;
        }
        let state_bytes = allocator.frontier().div_ceil(64) as usize * 8 + summaries.len() * SUMMARY_BYTES;
        let mut first = NewSegment::new(&self.table, Vec::new(), Vec::new(), self.table.end);
        first.refresh_left = self.table.refresh_bytes(changes.len(), state_bytes, reserve);
        self.continue_refresh(&mut first, allocator, summaries, reserve);
        let mut segment = NewSegment::new(&self.table, changes, first.bytes, first.end);
        segment.refresh_left = first.refresh_left;
        Some(segment)
    }

    /// Adds as much of the refresh as one turn has time for. Nothing changes the indexed blocks in between (SM1).
    pub(super) fn continue_refresh(
        &self,
        segment: &mut NewSegment,
        allocator: &Allocator,
        summaries: &Summaries,
        reserve: u64,
    ) {
        let budget = segment.refresh_left.min((reserve as usize * 4).clamp(PART_BYTES_MIN, PART_BYTES_MAX));
        let (words_used, lap_end) = (allocator.frontier().div_ceil(64), self.table.end.next_lap());
        let (NewSegment { bytes, end: at, refresh_left, .. }, mut words_seen) = (segment, 0);
        let before = bytes.len();
        // Uniform words take time, although they take no room.
        let spent = |bytes: &[u8], words_seen: usize| (bytes.len() - before).max(words_seen * 8);
        while *at < lap_end && spent(bytes, words_seen) < budget {
            let first = at.key[0];
            if first >= words_used {
                put_all_free(bytes, first.saturating_mul(64), allocator.blocks());
                *at = at.wrapped();
                continue;
            }
            let end = (first + WORDS_PER_RECORD).min(words_used);
            put_words(bytes, first, end, allocator, summaries);
            words_seen += (end - first) as usize;
            *at = Cursor { key: [end, 0, 0], ..*at };
        }
        *refresh_left = if *at < lap_end { refresh_left.saturating_sub(spent(bytes, words_seen)) } else { 0 };
    }
}

fn put_all_free(out: &mut Vec<u8>, from: u64, end: u64) {
    for first in (from..end).step_by(RUN_BLOCKS_MAX as usize) {
        let count = (end - first).min(RUN_BLOCKS_MAX.into()) as u32;
        space_map::put_free(out, Run { first: BlockAddr(first), count });
    }
}

fn put_words(out: &mut Vec<u8>, first: u64, end: u64, allocator: &Allocator, summaries: &Summaries) {
    let words: Vec<u64> = (first..end).map(|word| allocator.indexed_word(word)).collect();
    let run = Run { first: BlockAddr(first * 64), count: ((end * 64).min(allocator.blocks()) - first * 64) as u32 };
    if words.iter().all(|word| *word == 0) {
        return space_map::put_free(out, run);
    }
    if words.iter().all(|word| *word == u64::MAX) {
        space_map::put_used(out, run);
    } else {
        space_map::put_bits(out, run.first, &words);
    }
    // Pages that the running checkpoint has replaced keep their summaries until it ends.
    for (page, summary) in summaries.between(run.first.0, run.end()).filter(|(page, _)| allocator.is_indexed(*page)) {
        space_map::put_page(out, page, summary);
    }
}

/// Applies one stored segment to an allocator that has nothing but earlier segments.
pub(super) fn apply(
    mut segment: &[u8],
    allocator: &mut Allocator,
    summaries: &mut Summaries,
) -> Result<(), FormatError> {
    while !segment.is_empty() {
        let is_on_disk = match MapRecord::decode(&mut segment)? {
            MapRecord::Used(run) => allocator.load(run, u64::MAX),
            MapRecord::Free(run) => {
                summaries.unload(run);
                allocator.load(run, 0)
            }
            MapRecord::Bits(first, words) => (first.0..).step_by(64).zip(words).all(|(first, word)| {
                let count = allocator.blocks().saturating_sub(first).clamp(1, 64) as u32;
                allocator.load(Run { first: BlockAddr(first), count }, word)
            }),
            MapRecord::Page(page, summary) => {
                summaries.load(page, summary);
                page.0 < allocator.blocks()
            }
        };
        if !is_on_disk {
            return Err(FormatError::Invalid("it refers to blocks outside the disk"));
        }
    }
    Ok(())
}

/// Compares a loaded map with its checkpoint, whose directories `state` has, and counts the state's blocks.
pub(super) fn check(allocator: &Allocator, fingerprint: u128, log_bytes: u64, state: &mut State) -> Result<(), String> {
    state.count_anew();
    let used = allocator.blocks() - allocator.free_blocks();
    let indexed = fixed_blocks(log_bytes) + state.counts.index_pages() + state.summaries.blocks();
    if used != indexed {
        return Err(format!("it has {used} used blocks instead of {indexed}"));
    }
    if allocator.fingerprint() != fingerprint {
        return Err("its blocks do not match the checkpoint's fingerprint".to_owned());
    }
    let entries = state.pgs.values().flat_map(|mem| mem.directory.iter()).chain(state.dropped.entries());
    match entries.flat_map(Entry::page_refs).find(|(_, page)| allocator.is_free(page.addr())) {
        Some((_, page)) => Err(format!("the index page at {} is free", page.addr())),
        None => Ok(()),
    }
}
