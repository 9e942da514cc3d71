//! Tells scans, such as those of backups and mirrors, from reads that are likely to be repeated.

use super::Admission;
use ashlar_types::{BlockRange, ChunkId};
use std::collections::VecDeque;

const CHUNKS_REMEMBERED: usize = 64;
/// A read of this many blocks is part of a scan.
const LARGE_BLOCKS: u16 = 32;
/// So is one after this many steps forward in a chunk. Steps may leave gaps, as an incremental backup's do.
const STEPS_OF_A_SCAN: u8 = 2;

#[derive(Debug)]
struct Stream {
    chunk: ChunkId,
    end: u16,
    steps: u8,
}

#[derive(Debug, Default)]
pub(in crate::store) struct ScanDetector {
    /// The most recent first.
    streams: VecDeque<Stream>,
}

impl ScanDetector {
    pub(in crate::store) fn classify(&mut self, chunk: ChunkId, range: BlockRange) -> Admission {
        let known = self.streams.iter().position(|stream| stream.chunk == chunk);
        let continued = known.and_then(|nth| self.streams.remove(nth)).filter(|stream| stream.end <= range.first().0);
        let steps = continued.map_or(0, |stream| stream.steps.saturating_add(1));
        self.streams.truncate(CHUNKS_REMEMBERED - 1);
        self.streams.push_front(Stream { chunk, end: range.end(), steps });
        if steps >= STEPS_OF_A_SCAN || range.count() >= LARGE_BLOCKS { Admission::Scan } else { Admission::Read }
    }
}
