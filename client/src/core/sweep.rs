//! A long discard asks the PGs where there is something, and zeroes only there. Else a thin volume of 4 TiB costs a million requests.
//!
//! Z1: a chunk is left out only if its PG has said that no layer has anything in it, after all earlier requests for the range had ended (V3). It read as
//! zeroes at that moment, so the discard has taken effect then; what others write to a shared volume later comes behind it.
//! Z2: a chunk in which the base may have something is never left out: only a zero hides that.
//! Z3: whatever is in doubt is zeroed: where a question fails, and everywhere once the volume has migrated.

use super::layers::{Placement, Unwritten};
use super::part::{Part, PartOutput};
use ashlar_types::{BlockError, CHUNK_BYTES, ChunkIndex};
use std::ops::Range;

/// With no more chunks left than this, or than so many for each PG, questions cost more than they save: a walk waits for answers, zeroes
/// go all at once (docs/internals/gateway.md#large-discards).
const FEW_CHUNKS: u64 = 16;
const FEW_CHUNKS_PER_PG: u64 = 8;

#[derive(Debug)]
pub(super) struct Sweep {
    /// The first chunk that lies wholly behind the base (Z2).
    from: u64,
    /// `None`: nothing is believed (Z3).
    unwritten: Option<Unwritten>,
    /// Chunks with a question under way.
    asked: Vec<ChunkIndex>,
    /// What was asked for and has to be zeroed: first byte in the volume, and length.
    found: Vec<(u64, u32)>,
}

impl Sweep {
    pub(super) fn new(base_bytes: u64) -> Sweep {
        let from = base_bytes.div_ceil(CHUNK_BYTES.into());
        Sweep { from, unwritten: Some(Unwritten::default()), asked: Vec::new(), found: Vec::new() }
    }

    /// Z3.
    pub(super) fn forget(&mut self) {
        self.unwritten = None;
    }

    /// The first of these chunks that can't be left out, or their end.
    pub(super) fn first_needed(&self, chunks: Range<u64>, placement: Placement) -> u64 {
        match &self.unwritten {
            Some(unwritten) if chunks.start >= self.from => unwritten.first_outside(chunks, placement),
            _ => chunks.start,
        }
    }

    /// Whether an answer is under way that may say of this chunk that it is empty.
    pub(super) fn awaits(&self, chunk: ChunkIndex, placement: Placement) -> bool {
        self.asked.iter().any(|asked| placement.pg(*asked) == placement.pg(chunk))
    }

    /// It is this chunk's turn, with so many behind it: whether it is asked for first. If not, it is zeroed.
    pub(super) fn ask(&mut self, chunk: ChunkIndex, chunks_left: u64, placement: Placement) -> bool {
        let asks = chunks_left > FEW_CHUNKS.max(FEW_CHUNKS_PER_PG * u64::from(placement.pg_count))
            && u64::from(chunk.0) >= self.from
            && self.unwritten.as_ref().is_some_and(|unwritten| !unwritten.ends_at(chunk, placement));
        if asks {
            self.asked.push(chunk);
        }
        asks
    }

    pub(super) fn on_answer(&mut self, part: &Part, answer: Result<PartOutput, BlockError>, placement: Placement) {
        self.asked.retain(|asked| *asked != part.chunk);
        if let (Ok(PartOutput::Layers { extents, next: Some(next) }), Some(unwritten)) = (answer, &mut self.unwritten) {
            unwritten.learn(part.chunk, next, placement);
            if extents.iter().all(|extent| extent.layer.is_none()) {
                return;
            }
        }
        self.found.push((u64::from(part.chunk.0) * u64::from(CHUNK_BYTES) + u64::from(part.offset), part.len));
    }

    pub(super) fn has_found(&self) -> bool {
        !self.found.is_empty()
    }

    pub(super) fn take_found(&mut self) -> Option<(u64, u32)> {
        self.found.pop()
    }
}
