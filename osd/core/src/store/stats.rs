//! What the store counts, for metrics and for tests.

use super::{Phase, Store};
use ashlar_types::BLOCK_BYTES;
use ashlar_types::control::Fragmentation;

/// Since the process started. Bytes and numbers; `memory_*` are of this moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreStats {
    /// Payload of prepares, pushes and repairs.
    pub client_bytes: u64,
    pub device_bytes_written: u64,
    pub device_writes: u64,
    pub device_bytes_read: u64,
    pub device_reads: u64,
    pub flushes: u64,
    pub discards: u64,
    pub discarded_bytes: u64,
    pub records: u64,
    pub batches: u64,
    pub checkpoints: u64,
    /// Index pages written by checkpoints.
    pub index_pages_written: u64,
    /// Merges that handed over a chunk's index pages without reading them.
    pub relabelled_chunks: u64,
    /// Blocks whose medium or checksum failed.
    pub bad_blocks: u64,
    /// Index pages that were damaged.
    pub bad_pages: u64,
    pub memory_directory_bytes: u64,
    pub memory_allocator_bytes: u64,
    pub memory_summary_bytes: u64,
    pub memory_delta_bytes: u64,
    pub memory_lone_bytes: u64,
    /// Quarters of chunks whose only change is carried along by checkpoints.
    pub lone_changes: u64,
    pub memory_cache_bytes: u64,
    pub chunks: u64,
    /// Blocks that index pages refer to.
    pub data_blocks: u64,
    /// The device reads that it takes to read `data_blocks` in volume order.
    pub data_extents: u64,
    pub free_blocks: u64,
    /// Free blocks in extents of at least 256 KiB.
    pub free_contiguous_blocks: u64,
    /// The part of `device_bytes_read` that the background rewrite has read.
    pub rewrite_bytes_read: u64,
    /// The part that lay between reads which were joined.
    pub gap_bytes_read: u64,
    /// Data that the background rewrite has moved.
    pub rewritten_bytes: u64,
}

impl Store {
    /// For heartbeats: unlike [`Store::stats`], this takes constant time.
    pub fn fragmentation(&self) -> Fragmentation {
        let (mut found, block) = (Fragmentation::default(), u64::from(BLOCK_BYTES));
        let Phase::Running(running) = &self.phase else { return found };
        found.data_bytes = self.state.summaries.blocks() * block;
        found.data_extents = self.state.summaries.extents();
        found.free_bytes = running.space.allocator.free_blocks() * block;
        found.free_contiguous_bytes = running.space.allocator.contiguous_free_blocks() * block;
        found.rewritten_bytes = self.device.stats.rewritten_bytes;
        found
    }
}
