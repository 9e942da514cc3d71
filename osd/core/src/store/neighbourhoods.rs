//! Keeps a chunk's small writes together on a rotating disk (docs/internals/osd.md#placing-writes), so that a scan finds
//! them in a few extents and not one seek apart. Each such write costs a seek now, so it is done only while they are few.

use super::allocator::{Allocator, EXTENT_BLOCKS};
use crate::format::{BlockAddr, Run};
use ashlar_types::{ChunkIndex, PgId, Tick};

/// Larger writes are worth a seek of their own to a reader.
const WRITE_BLOCKS_MAX: u32 = 16;
/// The disk has one neighbourhood for so many blocks, so the open extents never hold more than an eighth of it.
const BLOCKS_PER_NEIGHBOURHOOD: u64 = 8 * EXTENT_BLOCKS;

/// The small writes for which a disk can afford a seek each.
#[derive(Clone, Copy, Debug)]
pub(super) struct SeekBudget {
    micros_per_write: i64,
    burst: i64,
}

impl SeekBudget {
    /// Without a cache, the log needs most of the disk's time, and the client waits for the seek.
    pub(super) const DISK_ALONE: SeekBudget = SeekBudget { micros_per_write: 20_000, burst: 16 };

    /// A burst must leave the write buffer to the writes that follow it.
    pub(super) fn behind_buffer(blocks: u64) -> SeekBudget {
        SeekBudget { micros_per_write: 8000, burst: (blocks / 256).max(16) as i64 }
    }
}

/// The rest of an extent that is being filled, as its next block and their number. Nothing reserves it.
#[derive(Clone, Copy, Debug)]
struct Rest(u64);

impl Rest {
    fn of(run: Run) -> Rest {
        Rest(run.first.0 * EXTENT_BLOCKS + u64::from(run.count))
    }

    fn run(self) -> Run {
        Run { first: BlockAddr(self.0 / EXTENT_BLOCKS), count: (self.0 % EXTENT_BLOCKS) as u32 }
    }
}

#[derive(Debug, Default)]
pub(super) struct Neighbourhoods {
    /// By a hash of the chunk's place in its volume, which stays the same across snapshots. Chunks may share an entry.
    rests: Vec<Rest>,
    /// In microseconds. Every small write is charged, so it stays negative under a load that the budget cannot cover.
    credit: i64,
    credited_at: Tick,
}

impl Neighbourhoods {
    pub(super) fn memory_bytes(&self) -> u64 {
        (self.rests.capacity() * size_of::<Rest>()) as u64
    }

    /// Charges a write, and returns whether it belongs in its chunk's neighbourhood.
    pub(super) fn admits(&mut self, blocks: u32, now: Tick, budget: SeekBudget) -> bool {
        if !(1..=WRITE_BLOCKS_MAX).contains(&blocks) {
            return false;
        }
        let limit = budget.burst * budget.micros_per_write;
        let earned = now.0.saturating_sub(std::mem::replace(&mut self.credited_at, now).0).min(2 * limit as u64);
        self.credit = ((self.credit + earned as i64).min(limit) - budget.micros_per_write).max(-limit);
        self.credit >= 0
    }

    /// Takes the blocks after the chunk's previous small write, or else the start of a free extent.
    pub(super) fn allocate(&mut self, allocator: &mut Allocator, chunk: (PgId, ChunkIndex), count: u32) -> Option<Run> {
        if self.rests.is_empty() {
            self.rests = vec![Rest(0); allocator.blocks().div_ceil(BLOCKS_PER_NEIGHBOURHOOD) as usize];
        }
        let key = u64::from(chunk.0.index) << 32 | u64::from(chunk.1.0);
        let entry = (u128::from(key.wrapping_mul(0x9e37_79b9_7f4a_7c15)) * self.rests.len() as u128) >> 64;
        let rest = &mut self.rests[entry as usize];
        let mut room = rest.run();
        if room.count < count || allocator.is_avoided(room.first) || !allocator.take_run(Run { count, ..room }) {
            room = allocator.open_extent(count)?;
        }
        let run = Run { count, ..room };
        *rest = Rest::of(Run { first: BlockAddr(run.end()), count: room.count - count });
        Some(run)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of a thousand writes at this rate are admitted.
    fn admitted(neighbourhoods: &mut Neighbourhoods, per_second: u64) -> usize {
        let mut admits = |_: &u32| {
            let now = Tick(neighbourhoods.credited_at.0 + 1_000_000 / per_second);
            neighbourhoods.admits(1, now, SeekBudget::DISK_ALONE)
        };
        (0..1000).filter(&mut admits).count()
    }

    #[test]
    fn a_heavy_load_gets_no_seeks_after_its_first_writes() {
        let mut neighbourhoods = Neighbourhoods::default();
        assert_eq!(admitted(&mut neighbourhoods, 40), 1000);
        assert_eq!(admitted(&mut neighbourhoods, 1000), 15);
        assert_eq!(admitted(&mut neighbourhoods, 1000), 0);
        assert!(admitted(&mut neighbourhoods, 40) > 900);
    }
}
