//! What the OSD asks of the store about PGs and their chunks. All of it is answered from memory.

use super::api::{ChunkVersions, PgState, PreparedWrite};
use super::{Phase, Store, coded, state};
use ashlar_types::{BlockRange, ChunkId, PgId, Version};
use ashlar_wire::{RetryId, WriteMeta};

impl Store {
    pub fn pg(&self, pg: PgId) -> Option<&PgState> {
        self.state.pgs.get(&pg).map(|m| &m.state)
    }

    /// In order.
    pub fn pgs(&self) -> impl Iterator<Item = PgId> {
        self.state.pgs.iter().map(|(pg, _)| *pg)
    }

    pub fn versions(&self, pg: PgId, chunk: ChunkId) -> ChunkVersions {
        self.state.versions(pg, chunk)
    }

    /// All undecided writes of a PG, each chunk's in the order of their chain.
    pub fn prepared(&self, pg: PgId) -> impl Iterator<Item = &PreparedWrite> {
        self.state.pgs.get(&pg).into_iter().flat_map(|m| m.prepared.values().map(|p| &p.public))
    }

    pub fn prepared_of(&self, pg: PgId, chunk: ChunkId) -> impl Iterator<Item = &PreparedWrite> {
        self.state.pgs.get(&pg).into_iter().flat_map(move |m| m.prepared_of(chunk))
    }

    /// The [`PreparedWrite::arrival`] of a write. `None` if it is not undecided here.
    pub fn arrival(&self, pg: PgId, chunk: ChunkId, version: Version) -> Option<u64> {
        Some(self.state.pgs.get(&pg)?.prepared.get(&(chunk, version))?.public.arrival)
    }

    /// Whether a merge can be prepared: both chunks are at the versions that it names, and of the one below nothing is undecided.
    pub fn merge_fits(&self, pg: PgId, write: &WriteMeta) -> bool {
        self.state.merge_fits(pg, write)
    }

    /// Whether a merge was submitted and has not taken effect yet.
    pub fn awaits_merge(&self, pg: PgId, chunk: ChunkId, version: Version) -> bool {
        match &self.phase {
            Phase::Running(running) => running.merges.iter().any(|m| m.is_of(pg, chunk, version)),
            Phase::New | Phase::Mounting(_) | Phase::Failed => false,
        }
    }

    /// The smallest part of a range, by whole quarters of the chunk, outside of which no block has ever been written, discarded or pushed, nor
    /// is about to be by a prepared write; `None`: there is none such in the range.
    pub fn touched(&self, pg: PgId, chunk: ChunkId, range: BlockRange) -> Option<BlockRange> {
        self.state.touched(pg, chunk, range)
    }

    /// Quarters of the range in which nothing was ever written: each gets an index page that stays if it is written now.
    pub fn untouched_quarters(&self, pg: PgId, chunk: ChunkId, range: BlockRange) -> u64 {
        self.state.untouched_quarters(pg, chunk, range)
    }

    /// How many index pages a change to these blocks makes due, at most: what a write costs beside its data.
    pub fn pages_of(range: BlockRange) -> u64 {
        state::quarters(range).count() as u64
    }

    /// In order of id, those behind `after`; at most `limit`.
    pub fn chunks(&self, pg: PgId, after: Option<ChunkId>, limit: usize) -> Vec<(ChunkId, ChunkVersions)> {
        let Some(mem) = self.state.pgs.get(&pg) else { return Vec::new() };
        let chunks = mem.directory.iter_after(after).map(|e| e.chunk()).take_while(|chunk| !chunk.is_shards());
        chunks.take(limit).map(|chunk| (chunk, mem.versions(chunk))).collect()
    }

    /// Whether a chunk of an erasure-coded PG may have something to destage (E1 in coded.rs).
    pub fn is_unclean(&self, pg: PgId, chunk: ChunkId) -> bool {
        self.versions(pg, chunk.shards()).committed != self.versions(pg, chunk).committed
    }

    /// As [`Store::pages_of`], of a write to an erasure-coded chunk.
    pub fn pages_of_coded(coded: &ashlar_wire::Coded) -> u64 {
        coded::pages_of(coded) as u64
    }

    /// R10: the retry ids of a chunk's writes.
    pub fn ids_of(&self, pg: PgId, chunk: ChunkId) -> Vec<RetryId> {
        self.state.pgs.get(&pg).map(|mem| mem.ids_of(chunk)).unwrap_or_default()
    }
}
