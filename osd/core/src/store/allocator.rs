//! The block allocator: a bitmap in memory with one bit per block. space_map.rs persists it
//! (docs/decisions/011-store-index-and-checkpoints.md).
//!
//! A1: a block is allocated only while its bit is clear.
//! A2: a block is freed only while its bit is set and it is not indexed (SM1).
//!
//! Freed blocks are reused before untouched ones. A sparse file, thin device or SSD then maps no more than it stores,
//! and overwriting mapped blocks is cheaper for it. Contiguity has priority, so data that is written together stays
//! together.
//!
//! `store::Store` and its checkpoint call this module. It knows nothing of the log or of reads, so the caller must make
//! sure that a block is no longer needed before freeing it.

use crate::format::{BlockAddr, Run};
use ashlar_types::FlatMap;
use smallvec::SmallVec;
use std::ops::Range;

/// The blocks of one allocation, which is nearly always a single run.
pub(super) type Runs = SmallVec<Run, 1>;

const WORD_BITS: u64 = 64;
/// A free word of the bitmap is an *extent*, of 256 KiB. Other free blocks are *holes*.
pub(super) const EXTENT_BLOCKS: u64 = WORD_BITS;
/// The size of a group. Free blocks are counted per group, so that searches skip full regions.
const GROUP_BITS: u64 = 4096;
const GROUP_WORDS: usize = (GROUP_BITS / WORD_BITS) as usize;
/// The number of groups that are searched for a contiguous run before an allocation is fragmented.
const GROUPS_SEARCHED_MAX: usize = 64;
/// The most groups without an extent that one search skips.
const GROUPS_SKIPPED_MAX: usize = 4096;
/// The number of untouched blocks that are allocated before freed extents are searched for again.
const FRONTIER_STEP: u64 = 1024;
/// The largest allocation that goes into a hole, if the caller passes [`Near::Anything`].
const HOLE_BLOCKS_MAX: u32 = 2;
/// The most holes that one allocation examines.
const HOLES_SEARCHED_MAX: usize = 16;

/// A placement hint for an allocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Near {
    /// After the previous allocation if possible, because both are written together.
    Last,
    /// Anywhere, because the blocks are written alone.
    Anything,
}

#[derive(Debug)]
pub(super) struct Allocator {
    /// The bitmap. A set bit marks a block in use.
    words: Vec<u64>,
    group_free: Vec<u16>,
    group_extents: Vec<u8>,
    free: u64,
    extents: u64,
    blocks: u64,
    /// By word: the blocks that are in use but not indexed. They are few, so this saves a second bitmap.
    unindexed: FlatMap<usize, u64>,
    /// A sum over the indexed blocks.
    fingerprint: u128,
    /// The zone that the rewrite is emptying. It is used only when everything else is full.
    avoided: Range<u64>,
    /// The end of the last allocation, so that consecutive allocations are adjacent on disk.
    cursor: u64,
    /// The end of the extent that the cursor is filling.
    extent_end: u64,
    /// Blocks from here on have not been in use since mount.
    frontier: u64,
    /// The word at which the next search for an extent starts.
    extent_cursor: u64,
    /// The block at which the next search for a hole starts.
    hole_cursor: u64,
}

impl Allocator {
    /// Creates an allocator whose blocks are all free.
    pub(super) fn new(blocks: u64) -> Allocator {
        let groups = blocks.div_ceil(GROUP_BITS) as usize;
        let mut allocator = Allocator {
            words: vec![0; groups * GROUP_WORDS],
            group_free: vec![GROUP_BITS as u16; groups],
            group_extents: vec![GROUP_WORDS as u8; groups],
            free: groups as u64 * GROUP_BITS,
            extents: (groups * GROUP_WORDS) as u64,
            blocks,
            unindexed: FlatMap::new(),
            fingerprint: 0,
            avoided: 0..0,
            cursor: 0,
            extent_end: 0,
            frontier: 0,
            extent_cursor: 0,
            hole_cursor: 0,
        };
        let padding = Run { first: BlockAddr(blocks), count: (groups as u64 * GROUP_BITS - blocks) as u32 };
        masks(padding).for_each(|(word, mask, count)| allocator.take_unindexed(word, mask, count));
        allocator
    }

    pub(super) fn free_blocks(&self) -> u64 {
        self.free
    }

    pub(super) fn blocks(&self) -> u64 {
        self.blocks
    }

    pub(super) fn contiguous_free_blocks(&self) -> u64 {
        self.extents * EXTENT_BLOCKS
    }

    /// No block from here on is in use.
    pub(super) fn frontier(&self) -> u64 {
        self.frontier
    }

    pub(super) fn fingerprint(&self) -> u128 {
        self.fingerprint
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        (self.words.capacity() * 8 + self.group_free.capacity() * 3 + self.unindexed.len() * 24) as u64
    }

    pub(super) fn is_free(&self, block: BlockAddr) -> bool {
        self.words[(block.0 / WORD_BITS) as usize] & 1 << (block.0 % WORD_BITS) == 0
    }

    pub(super) fn indexed_word(&self, word: u64) -> u64 {
        self.words[word as usize] & !self.unindexed.get(&(word as usize)).copied().unwrap_or(0)
    }

    /// Returns false for a block beyond the end of the disk.
    pub(super) fn is_indexed(&self, block: BlockAddr) -> bool {
        block.0 < self.blocks && self.indexed_word(block.0 / WORD_BITS) >> (block.0 % WORD_BITS) & 1 == 1
    }

    /// Marks a run as used if all of it is free and within the disk.
    pub(super) fn take_run(&mut self, run: Run) -> bool {
        if run.end() > self.blocks || masks(run).any(|(word, mask, _)| self.words[word] & mask != 0) {
            return false;
        }
        masks(run).for_each(|(word, mask, count)| self.take_unindexed(word, mask, count));
        self.frontier = self.frontier.max(run.end());
        true
    }

    pub(super) fn give_back(&mut self, run: Run) {
        for (word, mask, count) in masks(run) {
            assert!(self.clear_unindexed(word, mask), "A2: a block of {run:?} is free already, or indexed");
            self.clear_bits(word, mask, count);
        }
    }

    /// Changes whether allocated blocks are indexed. Returns false if one of them is free, or has that state already.
    pub(super) fn set_indexed(&mut self, run: Run, is_indexed: bool) -> bool {
        run.end() <= self.blocks
            && masks(run).all(|(word, mask, _)| {
                if is_indexed {
                    self.fingerprint = self.fingerprint.wrapping_add(fingerprint(word, mask));
                    return self.clear_unindexed(word, mask);
                }
                self.fingerprint = self.fingerprint.wrapping_sub(fingerprint(word, mask));
                let unindexed = self.unindexed.entry(word).or_default();
                let was_indexed = self.words[word] & !*unindexed & mask == mask;
                *unindexed |= mask;
                was_indexed
            })
    }

    /// Makes a run's blocks indexed or free during mount, with `bits` as the pattern for each word. Returns false if
    /// the run extends beyond the disk.
    pub(super) fn load(&mut self, run: Run, bits: u64) -> bool {
        if run.end() > self.blocks {
            return false;
        }
        // Unused space is free already, and looking at it would make its part of the bitmap resident.
        let end = if bits == 0 { run.end().min(self.frontier) } else { run.end() };
        for (word, mask, _) in masks(Run { count: end.saturating_sub(run.first.0) as u32, ..run }) {
            let (set, cleared) = (bits & mask & !self.words[word], !bits & mask & self.words[word]);
            if set != 0 {
                self.set_bits(word, set, set.count_ones() as u16);
                self.frontier = self.frontier.max((word as u64 + 1) * WORD_BITS - u64::from(set.leading_zeros()));
            }
            if cleared != 0 {
                self.clear_bits(word, cleared, cleared.count_ones() as u16);
            }
            self.fingerprint =
                self.fingerprint.wrapping_add(fingerprint(word, set)).wrapping_sub(fingerprint(word, cleared));
        }
        true
    }

    #[inline]
    fn take_unindexed(&mut self, word: usize, mask: u64, count: u16) {
        self.set_bits(word, mask, count);
        *self.unindexed.entry(word).or_default() |= mask;
    }

    #[inline]
    fn clear_unindexed(&mut self, word: usize, mask: u64) -> bool {
        let Some(bits) = self.unindexed.get_mut(&word).filter(|bits| **bits & mask == mask) else { return false };
        *bits &= !mask;
        if *bits == 0 {
            self.unindexed.remove(&word);
        }
        true
    }

    #[inline]
    fn set_bits(&mut self, word: usize, mask: u64, count: u16) {
        if self.words[word] == 0 {
            self.group_extents[word / GROUP_WORDS] -= 1;
            self.extents -= 1;
        }
        self.words[word] |= mask;
        self.group_free[word / GROUP_WORDS] -= count;
        self.free -= u64::from(count);
    }

    #[inline]
    fn clear_bits(&mut self, word: usize, mask: u64, count: u16) {
        self.words[word] &= !mask;
        self.group_free[word / GROUP_WORDS] += count;
        self.free += u64::from(count);
        if self.words[word] == 0 {
            self.group_extents[word / GROUP_WORDS] += 1;
            self.extents += 1;
        }
    }

    fn group_holes(&self, group: usize) -> u64 {
        u64::from(self.group_free[group]) - u64::from(self.group_extents[group]) * EXTENT_BLOCKS
    }

    /// Sets an avoided zone of `blocks` blocks at the first holes at or after `from`, and returns its end.
    pub(super) fn avoid_holes_from(&mut self, from: u64, blocks: u64) -> u64 {
        let groups = self.frontier.div_ceil(GROUP_BITS) as usize;
        let from = if from < self.frontier { from } else { 0 };
        let first = (from / GROUP_BITS) as usize;
        let mean = (self.free - self.contiguous_free_blocks()) / groups.max(1) as u64;
        let found = (first..groups).chain(0..first).find(|group| self.group_holes(*group) > mean / 2);
        let start = found.filter(|group| *group != first).map_or(from, |group| group as u64 * GROUP_BITS);
        self.avoided = start..(start + blocks.next_multiple_of(WORD_BITS)).min(self.blocks);
        self.extent_end = 0;
        self.avoided.end
    }

    pub(super) fn avoid_nothing(&mut self) {
        self.avoided = 0..0;
    }

    pub(super) fn is_avoided(&self, block: BlockAddr) -> bool {
        self.avoided.contains(&block.0)
    }

    /// Whether extents outside the avoided zone have room for so many blocks. The next allocations then find them.
    pub(super) fn seek_extents(&mut self, blocks: u64) -> bool {
        if self.contiguous_free_blocks() < blocks {
            return false;
        }
        let (groups, first) = (self.group_extents.len(), self.extent_cursor as usize / GROUP_WORDS);
        let with_extents = [first.min(groups)..groups, 0..first.min(groups)].into_iter();
        let with_extents = with_extents.flat_map(|groups| self.groups_with_extents(groups));
        let words = with_extents.flat_map(|group| (group * GROUP_WORDS) as u64..((group + 1) * GROUP_WORDS) as u64);
        let mut extents = words.filter(|at| self.words[*at as usize] == 0 && !self.avoided.contains(&(at * WORD_BITS)));
        let Some(next) = extents.next() else { return false };
        let has_room = extents.nth(blocks.div_ceil(EXTENT_BLOCKS).saturating_sub(2) as usize).is_some();
        drop(extents);
        if next as usize / GROUP_WORDS != first && next * WORD_BITS < self.frontier {
            self.extent_cursor = next;
        }
        has_room
    }

    /// Omits the groups in the avoided zone. A disk has up to a million groups, so most are skipped in bulk.
    fn groups_with_extents(&self, groups: Range<usize>) -> impl Iterator<Item = usize> {
        const BULK: usize = 512;
        let zone = self.avoided.start.div_ceil(GROUP_BITS) as usize..(self.avoided.end / GROUP_BITS) as usize;
        let has_extents = move |part: &Range<usize>| {
            let is_avoided = zone.start <= part.start && part.end <= zone.end;
            !is_avoided && self.group_extents[part.clone()].iter().fold(0, |any, extents| any | extents) > 0
        };
        let parts = groups.clone().step_by(BULK).map(move |start| start..(start + BULK).min(groups.end));
        parts.filter(has_extents).flatten().filter(move |group| has_extents(&(*group..group + 1)))
    }

    /// Takes up to `count` holes outside the avoided zone, and leaves the extents alone.
    pub(super) fn allocate_holes(&mut self, mut count: u32, out: &mut Runs) {
        let (mut at, mut has_wrapped) = (self.hole_cursor, false);
        while count > 0 {
            let Some(free) = self.next_free(at).filter(|free| *free < self.frontier) else {
                if std::mem::replace(&mut has_wrapped, true) {
                    break;
                }
                at = 0;
                continue;
            };
            let (word, group) = (free / WORD_BITS, free / GROUP_BITS);
            if self.group_holes(group as usize) == 0 {
                at = (group + 1) * GROUP_BITS;
            } else if self.words[word as usize] == 0 {
                at = (word + 1) * WORD_BITS;
            } else {
                let most = count.min((WORD_BITS - free % WORD_BITS) as u32);
                let run = Run { first: BlockAddr(free), count: self.free_length(free, most) };
                assert!(self.take_run(run), "A1: only free blocks are allocated");
                (at, count) = (run.end(), count - run.count);
                out.push(run);
            }
        }
        self.hole_cursor = at;
    }

    /// Takes `count` blocks, in as few runs as a bounded search finds.
    ///
    /// # Panics
    /// If fewer are free: callers account for space before they promise it (docs/internals/replication.md#store).
    pub(super) fn allocate(&mut self, count: u32, near: Near, out: &mut Runs) {
        assert!(u64::from(count) <= self.free, "space was promised that is not there: {count} of {}", self.free);
        if count == 0 {
            return;
        }
        if near == Near::Anything
            && count <= HOLE_BLOCKS_MAX
            && let Some(first) = self.find_hole(count)
        {
            let run = Run { first: BlockAddr(first), count };
            assert!(self.take_run(run), "A1: only free blocks are allocated");
            self.hole_cursor = run.end();
            out.push(run);
            return;
        }
        if let Some(first) = self.find_in_extent(count).or_else(|| self.find(count)) {
            self.take_and_move(Run { first: BlockAddr(first), count });
            out.push(Run { first: BlockAddr(first), count });
            return;
        }
        let mut left = count;
        while left > 0 {
            let run = self.next_free_run(left);
            self.take_and_move(run);
            left -= run.count;
            out.push(run);
        }
    }

    /// Takes the first `count` of an extent's worth of free blocks, and returns all of those. The following allocations
    /// pass over the others. A third of the free space stays in extents, for large writes and the rewrite.
    pub(super) fn open_extent(&mut self, count: u32) -> Option<Run> {
        if self.contiguous_free_blocks() < self.free / 3 {
            return None;
        }
        let extent = Run { first: BlockAddr(self.find_in_extent(EXTENT_BLOCKS as u32)?), count: EXTENT_BLOCKS as u32 };
        assert!(self.take_run(Run { count, ..extent }), "A1: only free blocks are allocated");
        self.cursor = if extent.end() < self.blocks { extent.end() } else { 0 };
        self.frontier = self.frontier.max(extent.end());
        Some(extent)
    }

    fn take_and_move(&mut self, run: Run) {
        assert!(self.take_run(run), "A1: only free blocks are allocated");
        self.cursor = if run.end() < self.blocks { run.end() } else { 0 };
    }

    /// Finds a hole of `count` blocks below the frontier.
    fn find_hole(&mut self, count: u32) -> Option<u64> {
        for _ in 0..HOLES_SEARCHED_MAX {
            let Some(free) = self.next_free(self.hole_cursor).filter(|free| *free < self.frontier) else {
                self.hole_cursor = 0;
                return None;
            };
            let length = self.free_length(free, count);
            if length >= count && free + u64::from(count) <= self.frontier {
                return Some(free);
            }
            self.hole_cursor = free + u64::from(length);
        }
        None
    }

    /// Finds `count` contiguous blocks: in the cursor's extent, else in the next freed extent, else at the frontier.
    /// Returns `None` if only fragments are left.
    fn find_in_extent(&mut self, count: u32) -> Option<u64> {
        let fits = |at: u64, end: u64| at + u64::from(count) <= end && self.free_length(at, count) == count;
        if fits(self.cursor, self.extent_end) {
            return Some(self.cursor);
        }
        if let Some(first) = self.next_extent(count) {
            let most = u32::try_from(FRONTIER_STEP).unwrap_or(count).max(count);
            self.extent_end = first + u64::from(self.free_length(first, most));
            return Some(first);
        }
        let end = self.frontier + u64::from(count);
        (end <= self.blocks).then(|| {
            self.extent_end = (self.frontier + FRONTIER_STEP).max(end).min(self.blocks);
            self.frontier
        })
    }

    /// Finds an extent below the frontier with room for `count` blocks. It resumes where the last search ended.
    fn next_extent(&mut self, count: u32) -> Option<u64> {
        let words = self.frontier / WORD_BITS;
        let groups = words.div_ceil(GROUP_WORDS as u64) as usize;
        let mut searched = 0;
        for _ in 0..if self.extents == 0 { 0 } else { GROUPS_SKIPPED_MAX.min(groups + 1) } {
            let word = if self.extent_cursor < words { self.extent_cursor } else { 0 };
            let group = word / GROUP_WORDS as u64;
            let end = (group + 1) * GROUP_WORDS as u64;
            if self.group_extents[group as usize] > 0 {
                let is_extent = |at: &u64| self.words[*at as usize] == 0 && !self.avoided.contains(&(at * WORD_BITS));
                for at in (word..end.min(words)).filter(is_extent) {
                    let before = at.checked_sub(1).map_or(0, |b| self.words[b as usize].leading_zeros());
                    let first = at * WORD_BITS - u64::from(before);
                    if self.free_length(first, count) == count {
                        self.extent_cursor = at + 1;
                        return Some(first);
                    }
                }
                searched += 1;
            }
            self.extent_cursor = end;
            if searched == GROUPS_SEARCHED_MAX {
                break;
            }
        }
        None
    }

    /// Searches near the cursor for `count` contiguous free blocks, and returns the first.
    fn find(&self, count: u32) -> Option<u64> {
        let mut at = self.cursor;
        let mut searched = 0;
        let mut wrapped = false;
        while searched < GROUPS_SEARCHED_MAX {
            let Some(free) = self.next_free(at) else {
                if wrapped {
                    return None;
                }
                (at, wrapped) = (0, true);
                continue;
            };
            let length = self.free_length(free, count);
            if length >= count {
                return Some(free);
            }
            let next = free + u64::from(length);
            searched += 1 + (next / GROUP_BITS - at / GROUP_BITS) as usize;
            at = next;
        }
        None
    }

    /// The next free run at or after the cursor, at most `most` long.
    fn next_free_run(&self, most: u32) -> Run {
        let outside = self.next_free(self.cursor).or_else(|| self.next_free(0));
        let first = outside.or_else(|| self.first_free(self.avoided.start)).expect("free blocks were counted");
        Run { first: BlockAddr(first), count: self.free_length(first, most) }
    }

    /// Finds the next free block outside the avoided zone.
    fn next_free(&self, from: u64) -> Option<u64> {
        let free = self.first_free(if self.avoided.contains(&from) { self.avoided.end } else { from })?;
        if self.avoided.contains(&free) { self.first_free(self.avoided.end) } else { Some(free) }
    }

    fn first_free(&self, from: u64) -> Option<u64> {
        let mut at = from;
        while at < self.blocks {
            let group = (at / GROUP_BITS) as usize;
            if self.group_free[group] == 0 {
                at = (group as u64 + 1) * GROUP_BITS;
                continue;
            }
            let word = !self.words[(at / WORD_BITS) as usize] >> (at % WORD_BITS);
            if word != 0 {
                return Some(at + u64::from(word.trailing_zeros()));
            }
            at = (at / WORD_BITS + 1) * WORD_BITS;
        }
        None
    }

    /// How many blocks from `first` on are free, at most `most`.
    fn free_length(&self, first: u64, most: u32) -> u32 {
        let mut length = 0;
        while length < most {
            let at = first + u64::from(length);
            if at >= self.blocks {
                break;
            }
            let word = self.words[(at / WORD_BITS) as usize] >> (at % WORD_BITS);
            let free = word.trailing_zeros().min((WORD_BITS - at % WORD_BITS) as u32);
            length += free.min(most - length);
            if word != 0 && u64::from(free) < WORD_BITS - at % WORD_BITS {
                break;
            }
        }
        length
    }
}

/// The share of these bits of a word in the fingerprint. It is additive, so runs can be counted in any pieces.
fn fingerprint(word: usize, bits: u64) -> u128 {
    let mixed = (word as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    u128::from(bits) * u128::from((mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9) | 1)
}

/// The words of the bitmap that a run touches, each with the run's bits in it and their number.
fn masks(run: Run) -> impl Iterator<Item = (usize, u64, u16)> {
    let (mut at, end) = (run.first.0, run.end());
    std::iter::from_fn(move || {
        let (word, bit) = (at / WORD_BITS, at % WORD_BITS);
        let count = (end - at).min(WORD_BITS - bit);
        at += count;
        (count > 0).then(|| (word as usize, u64::MAX >> (WORD_BITS - count) << bit, count as u16))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_allocations_are_adjacent() {
        let mut allocator = Allocator::new(10_000);
        let mut runs = Runs::new();
        allocator.allocate(3, Near::Last, &mut runs);
        allocator.allocate(1024, Near::Last, &mut runs);
        assert_eq!(runs[..], [Run { first: BlockAddr(0), count: 3 }, Run { first: BlockAddr(3), count: 1024 }]);
        assert_eq!(allocator.free_blocks(), 10_000 - 1027);
    }

    #[test]
    fn the_last_block_is_found_wherever_it_is() {
        for blocks in [4095, 4096, 4097, 20_000] {
            for hole in [0, 1, 63, 64, blocks / 2, blocks - 1] {
                let mut allocator = Allocator::new(blocks);
                allocator.allocate(blocks as u32, Near::Last, &mut Runs::new());
                for near in [Near::Last, Near::Anything] {
                    allocator.give_back(Run::one(BlockAddr(hole)));
                    let mut runs = Runs::new();
                    allocator.allocate(1, near, &mut runs);
                    assert_eq!(runs[..], [Run::one(BlockAddr(hole))]);
                    assert_eq!(allocator.free_blocks(), 0);
                }
            }
        }
    }

    #[test]
    fn an_allocation_is_fragmented_if_no_run_is_long_enough() {
        let mut allocator = Allocator::new(4096);
        for block in (0..4096).step_by(2) {
            assert!(allocator.take_run(Run::one(BlockAddr(block))));
        }
        let mut runs = Runs::new();
        allocator.allocate(100, Near::Last, &mut runs);
        assert_eq!(runs.len(), 100);
        assert!(runs.iter().all(|r| r.count == 1 && r.first.0 % 2 == 1));
    }

    fn allocate(allocator: &mut Allocator, count: u32, near: Near) -> Run {
        let mut runs = Runs::new();
        allocator.allocate(count, near, &mut runs);
        assert_eq!(runs.len(), 1, "{runs:?}");
        runs[0]
    }

    #[test]
    fn freed_blocks_are_reused_before_untouched_ones() {
        let mut allocator = Allocator::new(1_000_000);
        allocate(&mut allocator, 5000, Near::Last);
        allocator.give_back(Run { first: BlockAddr(1000), count: 300 });
        allocator.extent_end = 0;
        assert_eq!(allocate(&mut allocator, 256, Near::Last).first, BlockAddr(1000));
        assert_eq!(allocate(&mut allocator, 40, Near::Last).first, BlockAddr(1256), "the same run");
        assert_eq!(
            allocate(&mut allocator, 20, Near::Last).first,
            BlockAddr(5000),
            "a hole breaks up what is written together"
        );
        assert_eq!(allocate(&mut allocator, 1, Near::Anything).first, BlockAddr(1296), "not what is written alone");
        assert_eq!(allocate(&mut allocator, 2, Near::Anything).first, BlockAddr(1297));
    }

    #[test]
    fn without_holes_a_single_block_goes_to_the_cursor() {
        let mut allocator = Allocator::new(10_000);
        allocate(&mut allocator, 100, Near::Last);
        assert_eq!(allocate(&mut allocator, 1, Near::Anything).first, BlockAddr(100));
        assert_eq!(allocate(&mut allocator, 1, Near::Last).first, BlockAddr(101));
    }

    #[test]
    fn a_nearly_full_disk_is_searched_completely() {
        let mut allocator = Allocator::new(300_000);
        let all = allocate(&mut allocator, 300_000, Near::Last);
        assert_eq!(allocator.free_blocks(), 0);
        for block in all.blocks().step_by(3) {
            allocator.give_back(Run::one(block));
        }
        for round in 0..100_000 {
            let near = if round % 2 == 0 { Near::Last } else { Near::Anything };
            allocate(&mut allocator, 1, near);
        }
        assert_eq!(allocator.free_blocks(), 0);
    }
}
