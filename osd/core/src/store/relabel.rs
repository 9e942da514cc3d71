//! Relabelling: a merge into a chunk that does not exist yet gives it the lower chunk's index pages, without reading or writing
//! them (docs/decisions/027-merging-layers.md). Reads cannot tell it from any other merge, so each member decides for itself.
//! RL1: from the prepare to the commit, the lower chunk has nothing but pages of version 2. Writes and pushes take the merge back
//! (S4), and repairs and rewrites leave the chunk alone.

use super::directory::Entry;
use super::merge::parts_of;
use super::state::{PgMem, State};
use crate::format::index_page::QUARTERS;
use ashlar_types::{ChunkId, PgId, Version};
use ashlar_wire::{Change, WriteMeta};

impl PgMem {
    /// Whether a prepared merge is going to relabel this chunk, or its shards.
    pub(super) fn is_being_relabelled(&self, part: ChunkId) -> bool {
        self.merges.get(&part.owner()).is_some_and(|key| self.prepared[key].is_relabel)
    }
}

impl State {
    /// Whether a merge that fits can be a relabelling.
    pub(super) fn can_relabel(&self, pg: PgId, write: &WriteMeta) -> bool {
        let Change::Merge { at, .. } = write.change else { return false };
        let is_movable = |(below, _): (ChunkId, ChunkId)| {
            let entry = self.pgs.get(&pg).and_then(|mem| mem.directory.get(below));
            entry.is_none_or(|entry| !entry.is_lost() && !entry.has_layer_pages())
        };
        // The stamp floor can only raise stamps.
        write.version >= at && self.fits_relabel(pg, write) && parts_of(write).into_iter().all(is_movable)
    }

    /// RL1, and the upper chunk has nothing.
    pub(super) fn fits_relabel(&self, pg: PgId, write: &WriteMeta) -> bool {
        let views = |part| (0..QUARTERS as u8).filter_map(move |quarter| self.view(pg, part, quarter));
        let fits = |(below, upper)| !views(below).any(|v| v.has_changes()) && views(upper).all(|v| v.is_empty());
        self.is_format_2 && write.prev == Version::NONE && parts_of(write).into_iter().all(fits)
    }

    /// Commits a relabelling.
    pub(super) fn relabel(&mut self, pg: PgId, write: &WriteMeta) {
        assert!(self.fits_relabel(pg, write), "RL1: {} of {pg}", write.chunk);
        for (below, upper) in parts_of(write) {
            let directory = &mut self.pgs.get_or_add(pg).directory;
            let Some(lower) = directory.remove(below) else { continue };
            let floor = if self.keeps_relabelled_stamps { Version::NONE } else { write.version };
            directory.get_mut(upper).expect("S2").inherit(&lower, floor);
            let blocks = self.blocks_of(&lower);
            self.counts.add(below.data_layer(), -blocks);
            self.counts.add(upper.data_layer(), blocks);
        }
    }

    fn blocks_of(&self, entry: &Entry) -> i64 {
        entry.page_refs().map(|(_, page)| i64::from(self.summaries.get(page.addr()).blocks)).sum()
    }
}
