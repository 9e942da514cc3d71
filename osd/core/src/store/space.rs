//! Space accounting: the blocks that are available for writes, waiting to be freed, or waiting to be trimmed.
//!
//! P1: a freed block is reused only after the record or checkpoint that freed it is durable, and every read that was in
//! flight at that time has completed.
//! P2: writes leave a reserve for checkpoints, so deletions and recovery work on a full disk.

use super::allocator::{Allocator, Near, Runs};
use super::api::{Space, StoreError};
use super::delta::{FreedRun, blocks_to_wipe};
use super::neighbourhoods::Neighbourhoods;
use super::space_map::SpaceMap;
use super::trim::TrimMap;
use super::wipe::Unwiped;
use crate::format::Run;
use ashlar_types::{ChunkIndex, PgId};
use std::collections::VecDeque;

/// The size limit of one discard, which a device completes in a few milliseconds.
const TRIM_BLOCKS_MAX: u64 = 1024;

#[derive(Debug)]
pub(super) struct SpaceKeeper {
    pub allocator: Allocator,
    pub map: SpaceMap,
    pub neighbourhoods: Neighbourhoods,
    reserve: u64,
    /// Freed runs, each with the number of the first read that began after it was freed.
    limbo: VecDeque<(u64, FreedRun)>,
    trim: TrimMap,
    /// Blocks that are taken out of the allocator while they are being trimmed.
    trimming_blocks: u64,
    pub unwiped: Unwiped,
    /// Blocks that are taken out of the allocator while they are being wiped.
    wiping_blocks: u64,
    /// Trimming pauses during a wipe, which would skip the blocks that a trim has taken out of the allocator.
    pub is_wiping: bool,
}

/// Blocks that writes leave free: 1/64 of the disk, between 512 KiB and 256 MiB.
pub(super) fn reserve_blocks(blocks: u64) -> u64 {
    (blocks / 64).clamp(128, 65_536)
}

impl SpaceKeeper {
    pub(super) fn new(allocator: Allocator, map: SpaceMap) -> SpaceKeeper {
        let reserve = reserve_blocks(allocator.blocks());
        let unwiped = Unwiped::new(allocator.blocks());
        SpaceKeeper {
            allocator,
            map,
            neighbourhoods: Neighbourhoods::default(),
            reserve,
            limbo: VecDeque::new(),
            trim: TrimMap::default(),
            trimming_blocks: 0,
            unwiped,
            wiping_blocks: 0,
            is_wiping: false,
        }
    }

    pub(super) fn reserve(&self) -> u64 {
        self.reserve
    }

    /// Reports the space, given that checkpoints may have to add `pages_due` index pages.
    #[inline]
    pub(super) fn space(&self, pages_due: u64) -> Space {
        let free = self.allocator.free_blocks() + self.trimming_blocks + self.wiping_blocks;
        Space {
            total: self.allocator.blocks(),
            used: self.allocator.blocks() - free,
            free: free.saturating_sub(self.reserve + pages_due),
            recovery: free.saturating_sub(self.reserve / 2 + pages_due),
            unfilled: 0,
        }
    }

    /// Allocates data blocks. Space that was reported as free is still available, because index pages that have become
    /// due since then come from the reserve.
    pub(super) fn allocate_data(&mut self, blocks: u32, near: Near) -> Runs {
        if blocks == 0 {
            return Runs::new();
        }
        self.assert_promised(blocks);
        let mut runs = Runs::new();
        self.allocator.allocate(blocks, near, &mut runs);
        runs
    }

    /// Allocates a small write's blocks beside those of the chunk's previous one, if there is room for that.
    pub(super) fn allocate_beside(&mut self, chunk: (PgId, ChunkIndex), blocks: u32) -> Runs {
        self.assert_promised(blocks);
        match self.neighbourhoods.allocate(&mut self.allocator, chunk, blocks) {
            Some(run) => Runs::from([run]),
            None => self.allocate_data(blocks, Near::Last),
        }
    }

    #[inline]
    fn assert_promised(&self, blocks: u32) {
        let free = self.allocator.free_blocks();
        assert!(u64::from(blocks) + self.reserve / 4 <= free, "P2: {blocks} blocks beyond the space that was promised");
    }

    /// Allocates pages for a checkpoint, from the reserve if necessary.
    ///
    /// # Errors
    /// Fails if even the reserve is too small. The disk is unchanged.
    pub(super) fn allocate_pages(&mut self, pages: usize) -> Result<Runs, StoreError> {
        let (free, total) = (self.allocator.free_blocks(), self.allocator.blocks());
        let need = pages as u64;
        let Some(count) = u32::try_from(pages).ok().filter(|_| need <= free) else {
            return Err(StoreError::Full { need, free, total });
        };
        let mut runs = Runs::new();
        self.allocator.allocate(count, Near::Last, &mut runs);
        Ok(runs)
    }

    /// Queues runs whose release is durable. Reads with numbers below `next_read` may still access them.
    pub(super) fn free_after_reads(&mut self, next_read: u64, runs: impl IntoIterator<Item = FreedRun>) {
        self.limbo.extend(runs.into_iter().map(|run| (next_read, run)));
    }

    /// Frees up to `most` queued runs, given that all reads below `oldest_read` have completed.
    pub(super) fn settle(&mut self, oldest_read: u64, most: usize) {
        for _ in 0..most {
            if self.limbo.front().is_none_or(|(until, _)| *until > oldest_read) {
                return;
            }
            let (_, FreedRun { run, wipe }) = self.limbo.pop_front().expect("it was just looked at");
            self.allocator.give_back(run);
            self.trim.freed(run);
            self.unwiped.freed(run);
            if wipe {
                self.unwiped.owed.insert(run);
            }
        }
    }

    /// The number of blocks that are to be wiped, but that a read may still access.
    pub(super) fn blocks_to_wipe(&self) -> u64 {
        blocks_to_wipe(self.limbo.iter().map(|(_, freed)| freed))
    }

    /// Whether all runs that were queued before this read began are free.
    #[inline]
    pub(super) fn has_settled(&self, next_read: u64) -> bool {
        self.limbo.front().is_none_or(|(until, _)| *until > next_read)
    }

    pub(super) fn is_trimming(&self) -> bool {
        self.trimming_blocks > 0
    }

    /// Records how many blocks are out of the allocator for wiping.
    pub(super) fn set_wiping(&mut self, blocks: u64) {
        self.wiping_blocks = blocks;
    }

    /// Returns a run to the allocator after wiping. If it was zeroed, it may be trimmed.
    pub(super) fn wiped(&mut self, run: Run, is_zero: bool) {
        self.allocator.give_back(run);
        self.trim.freed(run);
        if !is_zero {
            self.unwiped.freed(run);
        }
    }

    pub(super) fn forget_trims(&mut self) {
        self.trim.freed_all(self.allocator.blocks());
    }

    #[inline]
    pub(super) fn untrimmed_blocks(&self) -> u64 {
        self.trim.blocks()
    }

    /// Returns the next run to discard, and takes it out of the allocator until [`SpaceKeeper::trimmed`].
    pub(super) fn next_trim(&mut self) -> Option<Run> {
        if self.is_trimming() || self.is_wiping {
            return None;
        }
        // The run is small enough for writes to continue without it.
        let most = (self.reserve / 4).min(TRIM_BLOCKS_MAX);
        let run = self.trim.next(&self.allocator, most as u32)?;
        assert!(self.allocator.take_run(run), "A1: what is trimmed is free");
        self.trimming_blocks = u64::from(run.count);
        Some(run)
    }

    /// Completes a discard. A device that refuses one gets no further discards.
    pub(super) fn trimmed(&mut self, run: Run, is_ok: bool) {
        self.allocator.give_back(run);
        self.trimming_blocks = 0;
        if !is_ok {
            self.trim.give_up();
        }
    }
}

/// The number of blocks that are never allocated: those of the superblocks and the log.
pub(super) fn fixed_blocks(log_bytes: u64) -> u64 {
    (crate::format::superblock::LOG_AT + log_bytes) / u64::from(ashlar_types::BLOCK_BYTES)
}
