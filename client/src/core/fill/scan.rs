//! Finds the chunks in which a base has data, so that flattening or migrating a thin volume costs its data and not its size.
//! The base is frozen, so a chunk that is empty there never needs a fill.

use ashlar_types::{BlockError, BlockOp, BlockReply, CHUNK_BYTES};
use std::collections::VecDeque;
use std::ops::Range;

const CHUNK: u64 = CHUNK_BYTES as u64;
/// Chunks in one query. A query asks each PG once and each chunk with data once, so it grows only while the base is sparse.
const SPAN_MIN: u64 = 256;
const SPAN_MAX: u64 = 64 << 10;

#[derive(Debug)]
pub(super) struct Scan {
    base_bytes: u64,
    /// The chunk at which the next query begins, or the one in flight.
    until: u64,
    /// The chunks below `until` that still have to be visited.
    found: VecDeque<Range<u64>>,
    span: u64,
    is_in_flight: bool,
    finds_zeroes: bool,
}

impl Scan {
    pub(super) fn new(first_chunk: u64, base_bytes: u64) -> Scan {
        let found = VecDeque::new();
        Scan { base_bytes, until: first_chunk, found, span: SPAN_MIN, is_in_flight: false, finds_zeroes: false }
    }

    /// Also finds the chunks in which the base has only zeroed blocks.
    pub(super) fn finding_zeroes(self) -> Scan {
        Scan { finds_zeroes: true, ..self }
    }

    /// Takes the next chunk that may have data, if one is known.
    pub(super) fn take(&mut self) -> Option<u64> {
        let chunks = self.found.pop_front()?;
        if chunks.start + 1 < chunks.end {
            self.found.push_front(chunks.start + 1..chunks.end);
        }
        Some(chunks.start)
    }

    /// The lowest chunk that may still be taken; `None` if there is no more.
    pub(super) fn lowest(&self) -> Option<u64> {
        let unscanned = (self.until * CHUNK < self.base_bytes).then_some(self.until);
        self.found.front().map(|chunks| chunks.start).or(unscanned)
    }

    /// The next query for the base, unless one is in flight or the base has ended.
    pub(super) fn query(&mut self) -> Option<BlockOp> {
        let offset = self.until * CHUNK;
        let len = self.base_bytes.saturating_sub(offset).min(self.span * CHUNK);
        if len == 0 || std::mem::replace(&mut self.is_in_flight, true) {
            return None;
        }
        Some(BlockOp::Layers { offset, len, with_base: true, above: None })
    }

    pub(super) fn on_reply(&mut self, result: Result<BlockReply, BlockError>) {
        self.is_in_flight = false;
        let extents = if let Ok(BlockReply::Layers(extents)) = result { extents } else { Vec::new() };
        // A reply may cover less than was asked for. Only whole chunks count.
        let end = self.until * CHUNK + super::said(&extents);
        let until = if end >= self.base_bytes { self.base_bytes.div_ceil(CHUNK) } else { end / CHUNK };
        if until <= self.until {
            // Visiting these chunks one by one retries, and reports the error if it persists.
            let until = (self.until + SPAN_MIN).min(self.base_bytes.div_ceil(CHUNK));
            self.add(self.until..until);
            (self.until, self.span) = (until, SPAN_MIN);
            return;
        }
        let mut at = self.until * CHUNK;
        for extent in extents {
            if extent.has_data || self.finds_zeroes && extent.layer.is_some() {
                self.add(at / CHUNK..(at + extent.len).div_ceil(CHUNK).min(until));
            }
            at += extent.len;
        }
        let found: u64 = self.found.iter().map(|chunks| chunks.end - chunks.start).sum();
        self.span = if found < SPAN_MIN / 2 { (self.span * 2).min(SPAN_MAX) } else { (self.span / 2).max(SPAN_MIN) };
        self.until = until;
    }

    fn add(&mut self, chunks: Range<u64>) {
        match self.found.back_mut() {
            _ if chunks.is_empty() => {}
            Some(last) if last.end >= chunks.start => last.end = chunks.end,
            _ => self.found.push_back(chunks),
        }
    }
}
