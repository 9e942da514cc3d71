//! The data that one checkpoint moves for the rewrite. The copies become current with the checkpoint, and the originals are
//! freed like any replaced block, so a crash needs no handling of its own (K1, K2).
//! RW1: only a block that matches its checksum is copied. Any other stays where it is, for a read or a scrub to repair.

use super::Quarter;
use super::home::homes;
use crate::format::index_page::{SLOTS, Slot};
use crate::format::{BlockAddr, PAGE_BYTES, Run, runs_of};
use crate::store::allocator::{Allocator, EXTENT_BLOCKS, Near, Runs};
use crate::store::batch::BatchData;
use crate::store::device::{Device, IoClass, Purpose};
use crate::store::space::SpaceKeeper;
use crate::{DiskOp, DiskResult};
use ashlar_types::Crc;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

/// The blocks that one window reads, about. A rotating disk takes seconds for that many.
const WINDOW_BLOCKS: u64 = 256;
/// On idle flash, which needs a deep queue to be busy. The blocks are in memory together.
const WINDOW_BLOCKS_FAST: u64 = 4096;

/// A quarter whose blocks may be moved.
#[derive(Clone, Copy, Debug)]
pub(super) struct Job {
    pub quarter: Quarter,
    pub blocks: u16,
    /// It has too many extents. Otherwise only its blocks in the zone are moved.
    pub is_scattered: bool,
}

#[derive(Debug)]
struct Block {
    slot: u8,
    addr: BlockAddr,
    crc: Crc,
    data: Option<Bytes>,
}

#[derive(Debug)]
enum Target {
    /// The home of each block that moves, by its slot.
    Homes(Vec<(u8, BlockAddr)>),
    /// Extents, for all blocks of the quarter.
    Extents,
    /// Holes, for the blocks in the zone.
    Holes,
}

/// The blocks of one quarter that are being moved.
#[derive(Debug)]
struct Move {
    quarter: Quarter,
    target: Target,
    /// Their positions in [`Rewrite::blocks`].
    blocks: Range<usize>,
}

#[derive(Debug)]
pub(in crate::store) struct Rewrite {
    /// In order; those that have not begun.
    jobs: VecDeque<Job>,
    /// The blocks that it may still allocate. The store does not count them as free.
    pub allowance: u64,
    extents_max: u16,
    /// Whether a scattered quarter had neither homes nor extents to go to.
    pub(super) lacks_extents: bool,
    window_blocks: u64,
    class: IoClass,
    /// Nothing further is moved, because clients or merges wait.
    is_interrupted: bool,
    /// The first job that was passed over.
    pub(super) resume_at: Option<Quarter>,
    moves: Vec<Move>,
    blocks: Vec<Block>,
    /// The positions in `blocks` of each device read.
    reads: Vec<Range<usize>>,
}

impl Rewrite {
    pub(super) fn new(jobs: Vec<Job>, allowance: u64, extents_max: u16, is_idle_flash: bool) -> Rewrite {
        let (window_blocks, class) =
            if is_idle_flash { (WINDOW_BLOCKS_FAST, IoClass::Checkpoint) } else { (WINDOW_BLOCKS, IoClass::Scrub) };
        let (moves, blocks, reads) = Default::default();
        Rewrite {
            jobs: jobs.into(),
            allowance,
            extents_max,
            lacks_extents: false,
            window_blocks,
            class,
            is_interrupted: false,
            resume_at: None,
            moves,
            blocks,
            reads,
        }
    }

    pub(in crate::store) fn interrupt(&mut self) {
        self.is_interrupted = true;
    }

    /// Ends a window of quarters where its jobs have enough data.
    pub(in crate::store) fn shorten_window(&self, window: &mut Vec<Quarter>) {
        let mut blocks = 0;
        let last = self.jobs.iter().find(|job| {
            blocks += u64::from(job.blocks);
            blocks >= self.window_blocks
        });
        if let Some(last) = last.filter(|_| self.resume_at.is_none()) {
            window.truncate(window.partition_point(|quarter| *quarter <= last.quarter));
        }
    }

    pub(in crate::store) fn is_next(&self, quarter: Quarter) -> bool {
        self.jobs.front().is_some_and(|job| job.quarter == quarter)
    }

    /// Begins the next job, whose quarter has the page `old`, and with its changes the entries `slots`. Returns the
    /// number of reads that it has started.
    pub(in crate::store) fn read_next(
        &mut self,
        old: &[Slot; SLOTS],
        slots: &[Slot; SLOTS],
        allocator: &mut Allocator,
        device: &mut Device,
    ) -> usize {
        let job = self.jobs.pop_front().expect("the caller looked");
        let mut present: Vec<(u8, BlockAddr, Crc)> = Vec::new();
        for (slot, state) in (0..=u8::MAX).zip(slots) {
            if let Slot::Present { addr, crc, .. } = *state {
                present.push((slot, addr, crc));
            }
        }
        let in_window = self.blocks.len() as u64;
        let target = match job.is_scattered.then(|| homes(old, slots, allocator, self.extents_max)) {
            Some(Some(homes)) => Target::Homes(homes),
            Some(None) if allocator.seek_extents(in_window + present.len() as u64) => Target::Extents,
            _ => Target::Holes,
        };
        self.lacks_extents |= job.is_scattered && matches!(target, Target::Holes);
        present.retain(|(slot, addr, _)| match &target {
            Target::Homes(homes) => home_of(homes, *slot).is_some(),
            Target::Extents => true,
            Target::Holes => allocator.is_avoided(*addr),
        });
        if self.is_interrupted || in_window + present.len() as u64 > self.allowance {
            self.resume_at.get_or_insert(job.quarter);
        }
        if self.resume_at.is_some() || present.is_empty() {
            return 0;
        }
        let (first_read, mut at) = (self.reads.len(), self.blocks.len());
        self.moves.push(Move { quarter: job.quarter, target, blocks: at..at + present.len() });
        self.blocks.extend(present.iter().map(|&(slot, addr, crc)| Block { slot, addr, crc, data: None }));
        for run in runs_of(present.iter().map(|(_, addr, _)| *addr)) {
            let read = DiskOp::Read { at: run.first.byte_offset(), len: run.bytes() as u32 };
            device.start_as(self.class, Purpose::RewriteRead(self.reads.len()), read);
            self.reads.push(at..at + run.count as usize);
            at += run.count as usize;
        }
        self.reads.len() - first_read
    }

    pub(in crate::store) fn on_read(&mut self, nth: usize, result: DiskResult) {
        let blocks = &mut self.blocks[self.reads[nth].clone()];
        let Some(bytes) = result.ok().filter(|bytes| bytes.len() == blocks.len() * PAGE_BYTES) else { return };
        for (block, at) in blocks.iter_mut().zip((0..).step_by(PAGE_BYTES)) {
            // RW1
            block.data = Some(bytes.slice(at..at + PAGE_BYTES)).filter(|data| Crc::of(data) == block.crc);
        }
    }

    /// Writes what the window has read, and adds the number of writes to `writes`. Returns the new place of each block.
    pub(in crate::store) fn write(
        &mut self,
        space: &mut SpaceKeeper,
        device: &mut Device,
        writes: &mut usize,
    ) -> BTreeMap<Quarter, Vec<(u8, BlockAddr)>> {
        let (mut moved, mut data, mut pairs) = (BTreeMap::new(), BatchData::default(), Vec::new());
        for Move { quarter, target, blocks } in self.moves.drain(..) {
            let blocks = self.blocks[blocks].iter_mut();
            let mut good = blocks.filter_map(|block| Some((block.slot, block.addr, block.data.take()?))).collect();
            let runs = allocate(space, &mut good, &target);
            let mut places = Vec::with_capacity(good.len());
            for ((slot, from, bytes), addr) in good.into_iter().zip(runs.iter().flat_map(|run| run.blocks())) {
                data.add(&[Run::one(addr)], bytes);
                places.push((slot, addr));
                pairs.push((from, addr));
            }
            self.allowance -= places.len() as u64;
            device.stats.rewritten_bytes += (places.len() * PAGE_BYTES) as u64;
            moved.insert(quarter, places);
        }
        self.blocks.clear();
        self.reads.clear();
        for op in data.writes(false) {
            *writes += 1;
            device.start_as(self.class, Purpose::RewriteWrite, op);
        }
        if let Some(hybrid) = &mut device.hybrid {
            for (from, to) in pairs {
                hybrid.on_rewritten(from, to, &data.get(to).expect("it was just added"), &space.allocator);
            }
        }
        moved
    }
}

fn home_of(homes: &[(u8, BlockAddr)], slot: u8) -> Option<BlockAddr> {
    homes.binary_search_by_key(&slot, |(slot, _)| *slot).ok().map(|nth| homes[nth].1)
}

/// Returns places for the first of `blocks`, without those whose homes have been taken. The others stay where they are.
fn allocate(space: &mut SpaceKeeper, blocks: &mut Vec<(u8, BlockAddr, Bytes)>, target: &Target) -> Runs {
    let (mut runs, count) = (Runs::new(), blocks.len() as u32);
    if space.allocator.free_blocks() < u64::from(count) + space.reserve() / 2 {
        return runs;
    }
    match target {
        Target::Homes(homes) => blocks.retain(|(slot, ..)| {
            let taken = home_of(homes, *slot).map(Run::one).filter(|home| space.allocator.take_run(*home));
            runs.extend(taken);
            taken.is_some()
        }),
        // Each piece continues the one before if it can, and otherwise takes the next extent.
        Target::Extents => (0..count).step_by(EXTENT_BLOCKS as usize).for_each(|done| {
            space.allocator.allocate((count - done).min(EXTENT_BLOCKS as u32), Near::Last, &mut runs);
        }),
        Target::Holes => space.allocator.allocate_holes(count, &mut runs),
    }
    runs
}
