//! The chunks that a PG merges together, so that they share log batches and messages, and how many those are.

use ashlar_types::view::Merge;
use ashlar_types::{ChunkId, ChunkIndex, Duration, Tick, Version};
use std::collections::{BTreeMap, BTreeSet};

/// The share of the window that a chunk takes if its index pages are read. One that is only re-labelled takes 1.
pub(super) const INDEX_COST: usize = 16;
const WINDOW_MAX: usize = 128;
/// Writes to the upper chunks wait for their batch, so it should take no longer than this.
const BATCH_TIME: Duration = Duration::from_millis(250);
/// Prepared merges hold space without credit. Members of a nearly full pool could each fill theirs with different
/// chunks and wait for each other, so a batch needs this many free blocks for each chunk but the first.
const FREE_BLOCKS_PER_CHUNK: u64 = 256;

#[derive(Debug)]
pub(super) struct Batch {
    /// Without its PGs.
    pub merge: Merge,
    pub since: Tick,
    /// The chunks that are held until their writes have ended.
    pub waiting: BTreeSet<ChunkIndex>,
    /// The chunks whose merge is prepared and not yet committed.
    pub begun: BTreeMap<ChunkIndex, Begun>,
    pub has_merged: bool,
    pub fills_window: bool,
}

/// The versions of both chunks before their merge.
#[derive(Debug)]
pub(super) struct Begun {
    pub prev: Version,
    pub at: Version,
}

impl Batch {
    pub(super) fn new(merge: Merge, waiting: BTreeSet<ChunkIndex>, fills_window: bool, since: Tick) -> Batch {
        Batch { merge, since, waiting, begun: BTreeMap::new(), has_merged: false, fills_window }
    }

    pub(super) fn upper(&self, index: ChunkIndex) -> ChunkId {
        ChunkId { layer: self.merge.into, index }
    }

    pub(super) fn lower(&self, index: ChunkIndex) -> ChunkId {
        ChunkId { layer: self.merge.from, index }
    }

    pub(super) fn involves(&self, chunk: ChunkId) -> bool {
        (chunk.layer == self.merge.from || chunk.layer == self.merge.into)
            && (self.waiting.contains(&chunk.index) || self.begun.contains_key(&chunk.index))
    }
}

/// The size of an OSD's batches. It follows their duration, because a primary cannot know whether a member re-labels a
/// chunk or reads its index pages, or how fast that member's disk is.
#[derive(Debug)]
pub(crate) struct MergeWindow(usize);

impl Default for MergeWindow {
    fn default() -> MergeWindow {
        MergeWindow(INDEX_COST)
    }
}

impl MergeWindow {
    pub(super) fn size(&self) -> usize {
        self.0
    }

    /// The most chunks of a batch on a disk with this many free blocks.
    pub(super) fn chunks_max(free: u64) -> usize {
        usize::try_from(free / FREE_BLOCKS_PER_CHUNK).unwrap_or(WINDOW_MAX).clamp(1, WINDOW_MAX)
    }

    pub(super) fn on_done(&mut self, took: Duration, was_full: bool) {
        if took > BATCH_TIME {
            self.0 = (self.0 / 2).max(1);
        } else if was_full && took.as_micros() * 2 <= BATCH_TIME.as_micros() {
            self.0 = (self.0 * 2).min(WINDOW_MAX);
        }
    }

    /// The epoch has ended during a batch, which may have been too much for a member.
    pub(super) fn on_abandoned(&mut self) {
        self.0 = 1;
    }
}
