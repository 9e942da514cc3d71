//! The blocks that a clone has never written, as its only writer knows them. A read of those goes to the base at once,
//! and needs no OSD if the base is cached (R28 in docs/internals/replication.md).
//!
//! CM1: a block is listed only if a query has found it unwritten, and no write to it has ended since the query began.
//!      A write that is still in flight does not matter, because reads of its bytes wait for it (V3).
//! CM2: the map is used only within [`MAP_LEASE`] of the start of a query that has succeeded, for any chunk. The PG that
//!      has answered lets no other writer in before that.

use super::base::Segment;
use super::part::Part;
use ashlar_types::{BLOCK_BYTES, BLOCKS_PER_CHUNK, BlockRange, CHUNK_BYTES, ChunkIndex, Duration, Tick};
use ashlar_wire::{IoKind, MAP_LEASE};
use std::collections::BTreeMap;

/// The [`Part::request`] of a query, which belongs to no request. Its slot is its number.
pub(super) const QUERY: u64 = u64::MAX;
/// The maps of a volume of 32 GiB, which take about 1.5 MiB.
const CHUNKS_MAX: u32 = 8192;
const QUERIES_MAX: usize = 16;
const RENEW_AFTER: Duration = Duration(MAP_LEASE.0 / 2);

#[derive(Clone, Copy, Debug, Default)]
struct Blocks([u64; BLOCKS_PER_CHUNK as usize / 64]);

impl Blocks {
    fn set(&mut self, range: BlockRange, is_member: bool) {
        for block in range.iter().map(|block| usize::from(block.0)) {
            let word = &mut self.0[block / 64];
            *word = *word & !(1 << (block % 64)) | u64::from(is_member) << (block % 64);
        }
    }

    fn covers(&self, range: BlockRange) -> bool {
        range.iter().all(|block| self.0[usize::from(block.0) / 64] >> (block.0 % 64) & 1 == 1)
    }
}

#[derive(Debug)]
struct Query {
    chunk: ChunkIndex,
    began: Tick,
    /// CM1: the blocks whose writes have ended meanwhile. `None` if the query only renews the lease.
    written: Option<Blocks>,
}

#[derive(Debug, Default)]
pub(super) struct CloneMap {
    /// By the chunk's index modulo [`CHUNKS_MAX`].
    unwritten: BTreeMap<u32, (ChunkIndex, Blocks)>,
    queries: BTreeMap<usize, Query>,
    next_query: usize,
    lease_until: Tick,
    renew_at: Tick,
    /// Reads count as frequent until then. For rarer ones, a query would only add a message.
    frequent_until: Tick,
}

impl CloneMap {
    /// Forgets everything, and ignores the replies to the queries in flight.
    pub(super) fn clear(&mut self) {
        *self = CloneMap { next_query: self.next_query, ..CloneMap::default() };
    }

    fn of(&self, chunk: ChunkIndex) -> Option<&Blocks> {
        self.unwritten.get(&(chunk.0 % CHUNKS_MAX)).filter(|(of, _)| *of == chunk).map(|(_, blocks)| blocks)
    }

    /// Returns whether a reading part needs only the base, and the query that later ones need, if any.
    pub(super) fn on_read(&mut self, now: Tick, part: &Part, expects_nothing: bool) -> (bool, Option<Part>) {
        let blocks = BlockRange::covering(part.offset, part.len);
        let is_unwritten = self.of(part.chunk).zip(blocks).map(|(unwritten, blocks)| unwritten.covers(blocks));
        let is_leased = now < self.lease_until;
        if !is_unwritten.unwrap_or(expects_nothing) {
            return (false, None);
        }
        let is_frequent = now < std::mem::replace(&mut self.frequent_until, now + RENEW_AFTER);
        let is_needed = match is_unwritten {
            Some(_) => self.renew_at <= now,
            None => !self.queries.values().any(|query| query.chunk == part.chunk),
        };
        let may_ask = is_frequent && is_needed && self.queries.len() < QUERIES_MAX;
        (is_leased && is_unwritten.is_some(), may_ask.then(|| self.ask(now, part.chunk, is_unwritten.is_none())))
    }

    fn ask(&mut self, now: Tick, chunk: ChunkIndex, wants_map: bool) -> Part {
        self.next_query += 1;
        self.renew_at = now + RENEW_AFTER;
        self.queries.insert(self.next_query, Query { chunk, began: now, written: wants_map.then(Blocks::default) });
        let len = if wants_map { CHUNK_BYTES } else { BLOCK_BYTES };
        Part::new((QUERY, self.next_query), IoKind::Extents, chunk, 0, len)
    }

    /// Takes the end of a query: its segments, or `None` if it has failed.
    pub(super) fn on_reply(&mut self, part: &Part, segments: Option<&[Segment]>) {
        let Some((query, segments)) = self.queries.remove(&part.slot).zip(segments) else { return };
        self.lease_until = self.lease_until.max(query.began + MAP_LEASE);
        let Some(written) = query.written else { return };
        let mut unwritten = Blocks::default();
        for segment in segments {
            if let Segment::Base { offset, len } = *segment {
                BlockRange::covering(offset, len).into_iter().for_each(|range| unwritten.set(range, true));
            }
        }
        unwritten.0.iter_mut().zip(written.0).for_each(|(word, written)| *word &= !written);
        self.unwritten.insert(query.chunk.0 % CHUNKS_MAX, (query.chunk, unwritten));
    }

    /// CM1. A write that has failed may have taken effect too.
    pub(super) fn on_write_ended(&mut self, chunk: ChunkIndex, range: BlockRange) {
        if let Some((_, unwritten)) = self.unwritten.get_mut(&(chunk.0 % CHUNKS_MAX)).filter(|(of, _)| *of == chunk) {
            unwritten.set(range, false);
        }
        let queries = self.queries.values_mut().filter(|query| query.chunk == chunk);
        queries.filter_map(|query| query.written.as_mut()).for_each(|written| written.set(range, true));
    }
}
