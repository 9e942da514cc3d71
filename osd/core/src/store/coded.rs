//! Erasure-coded chunks in the store. Every member has the whole index of such a chunk, but the data only of the overlay that it holds. Its shards, one
//! for each row, are a second entry of the directory ([`ChunkId::shards`]) that no caller sees in a list: it is written, pushed, merged, split off and
//! dropped with its chunk, by the same record.
//!
//! E1: the version of that entry equals the chunk's only if the chunk has nothing to destage. So a new primary finds its work without reading an index page.
//! The store knows no code: what a row is, and what belongs into a shard, `pg::coded` says.

use super::state::State;
use crate::format::index_page::{SLOTS, Slot};
use crate::format::{BlockAddr, Run};
use ashlar_types::{BlockRange, ChunkId, Epoch, PgId, Seq, Version};
use ashlar_wire::{Coded, Content, Entry, PushedStripes};

/// The index pages that a write makes due.
pub(super) fn pages_of(coded: &Coded) -> usize {
    let quarter = |entry: &Entry| usize::from(entry.at.0) / SLOTS;
    let pages = |entries: &[Entry]| entries.chunk_by(|a, b| quarter(a) == quarter(b)).count();
    pages(&coded.blocks) + pages(&coded.shards)
}

impl State {
    pub(super) fn commit_coded(&mut self, pg: PgId, chunk: ChunkId, stamp: Version, coded: &Coded, runs: &[Run]) {
        let mut addrs = runs.iter().flat_map(|run| run.blocks());
        let stamped = |entry: &Entry| (stamp, *entry);
        let unpaid = self.unpaid_pages;
        self.set_entries(pg, chunk, coded.blocks.iter().map(stamped), &mut addrs);
        if coded.leaves_clean || !coded.shards.is_empty() {
            self.open_shards(pg, chunk, coded.leaves_clean.then_some(stamp));
            self.set_entries(pg, chunk.shards(), coded.shards.iter().map(stamped), &mut addrs);
        }
        if coded.blocks.iter().any(|entry| entry.content != Content::Zero) {
            // Its credit was for them, too (docs/decisions/015).
            self.unpaid_pages = unpaid;
        } else {
            self.zeroed += coded.shards.len() as u64;
        }
    }

    pub(super) fn push_stripes(
        &mut self,
        pg: PgId,
        chunk: ChunkId,
        stripes: &PushedStripes,
        mut addrs: impl Iterator<Item = BlockAddr>,
    ) {
        self.set_entries(pg, chunk, stripes.blocks.iter().copied(), &mut addrs);
        if !stripes.shards.is_empty() {
            self.open_shards(pg, chunk, None);
            self.set_entries(pg, chunk.shards(), stripes.shards.iter().copied(), &mut addrs);
        }
    }

    /// Makes the entry of a chunk's shards if it is missing. E1: `clean_at` is the chunk's version if it has nothing to destage.
    pub(super) fn open_shards(&mut self, pg: PgId, chunk: ChunkId, clean_at: Option<Version>) {
        // Epochs begin at 1: no chunk has this version.
        let never_clean = Version::new(Epoch(0), Seq(1));
        let generation = self.generation;
        let entry = self.pg_mut(pg).directory.entry(chunk.shards(), generation);
        entry.committed = clean_at.unwrap_or(entry.committed).max(never_clean);
    }

    fn set_entries(
        &mut self,
        pg: PgId,
        part: ChunkId,
        entries: impl Iterator<Item = (Version, Entry)>,
        addrs: &mut impl Iterator<Item = BlockAddr>,
    ) {
        let mut place = || addrs.next().expect("a block for each entry with data");
        let slots: Vec<_> = entries.map(|(stamp, e)| (e.at, Slot::new(stamp, e.content, &mut place))).collect();
        for run in slots.chunk_by(|a, b| a.0.0 + 1 == b.0.0) {
            let count = u16::try_from(run.len()).expect("a chunk has fewer blocks");
            let range = BlockRange::new(run[0].0, count).expect("checked when it was decoded");
            self.set_slots(pg, part, range, run.iter().map(|(_, slot)| *slot));
        }
    }
}
