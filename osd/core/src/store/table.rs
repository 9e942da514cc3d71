//! Tables keep large state on disk at a cost that follows its changes (docs/decisions/011-store-index-and-checkpoints.md).
//! A checkpoint appends one segment: the records that have changed, followed by a *refresh*, which repeats the next few
//! records in key order. Later records override earlier ones.
//! T1: a segment is freed once the refreshes after it have covered every key, so a table stays near 1.5 times its state.
//! T2: a table is *complete*, and may be read, when its refreshes cover every key.

use crate::format::table::{self, Cursor, PAYLOAD_BYTES, Segment, Table};
use crate::format::{BlockAddr, FormatError, Identity, PAGE_BYTES, Run};
use ashlar_types::aligned_payload;
use bytes::BytesMut;

/// The refresh is this many times as long as the changes.
const REFRESH_FACTOR: usize = 2;
/// A refresh has at least this many bytes, or a quarter of the table if that is less. That bounds the number of segments.
const REFRESH_BYTES_MIN: usize = 64 << 10;

impl Cursor {
    /// The same key, one lap later.
    pub(super) fn next_lap(self) -> Cursor {
        Cursor { lap: self.lap + 1, ..self }
    }

    /// The first key of the next lap.
    pub(super) fn wrapped(self) -> Cursor {
        Cursor { lap: self.lap + 1, key: [0; 3] }
    }
}

impl Table {
    /// T2
    pub(super) fn is_complete(&self) -> bool {
        !self.segments.is_empty() && self.is_complete_at(self.end)
    }

    /// Whether the table is complete once a segment is added whose refresh ends at `end`.
    pub(super) fn is_complete_at(&self, end: Cursor) -> bool {
        self.segments.front().map_or(self.end, |first| first.start).next_lap() <= end
    }

    pub(super) fn runs(&self) -> impl Iterator<Item = Run> {
        self.segments.iter().flat_map(|segment| segment.runs.iter().copied())
    }

    pub(super) fn pages(&self) -> u64 {
        self.runs().map(|run| u64::from(run.count)).sum()
    }

    /// How many bytes the next refresh should have, for a state of about `state` bytes and a reserve of so many blocks.
    pub(super) fn refresh_bytes(&self, changes: usize, state: usize, reserve: u64) -> usize {
        let least = match self.is_complete() {
            true => (state / 4).clamp(1, REFRESH_BYTES_MIN),
            false => reserve as usize / 16 * PAYLOAD_BYTES,
        };
        least.max(REFRESH_FACTOR * changes)
    }

    /// Adds a segment whose pages are allocated, and returns the pages that are no longer needed (T1).
    pub(super) fn append(&mut self, checkpoint: u64, segment: NewSegment) -> Vec<Run> {
        assert!(segment.is_written() && segment.end >= self.end, "a segment is added when it is whole");
        self.segments.push_back(Segment { checkpoint, start: self.end, runs: segment.runs });
        self.end = segment.end;
        let mut freed = Vec::new();
        while self.segments.get(1).is_some_and(|second| second.start.next_lap() <= self.end) {
            freed.extend(self.segments.pop_front().expect("there are two").runs);
        }
        freed
    }
}

/// A segment that a checkpoint is writing.
#[derive(Debug)]
pub(super) struct NewSegment {
    pub bytes: Vec<u8>,
    pub end: Cursor,
    /// How many bytes of refresh are still to be added.
    pub refresh_left: usize,
    pages_written: usize,
    runs: Vec<Run>,
}

impl NewSegment {
    /// The next segment of `table`, whose refresh has stopped at `end`.
    pub(super) fn new(table: &Table, mut changes: Vec<u8>, mut refresh: Vec<u8>, end: Cursor) -> NewSegment {
        // Changes only correct older segments.
        if table.segments.is_empty() || table.end.next_lap() <= end {
            changes.clear();
        }
        changes.append(&mut refresh);
        NewSegment { bytes: changes, end, refresh_left: 0, pages_written: 0, runs: Vec::new() }
    }

    /// The pages that can be written now. The last one waits for the rest of the refresh.
    pub(super) fn pages_left(&self) -> usize {
        let len = self.bytes.len();
        let pages = if self.refresh_left > 0 { len / PAYLOAD_BYTES } else { len.div_ceil(PAYLOAD_BYTES) };
        pages - self.pages_written
    }

    pub(super) fn is_written(&self) -> bool {
        self.refresh_left == 0 && self.pages_left() == 0
    }

    /// Shortens the refresh, so that the segment has about so many pages at most.
    pub(super) fn limit_to(&mut self, pages: usize) {
        self.refresh_left = self.refresh_left.min((pages * PAYLOAD_BYTES).saturating_sub(self.bytes.len()));
    }

    /// Encodes its next pages for these blocks.
    pub(super) fn encode(&mut self, checkpoint: u64, runs: &[Run], identity: Identity) -> BytesMut {
        let len = runs.iter().map(|run| run.bytes() as usize).sum();
        let mut pages = aligned_payload(len);
        pages.resize(len, 0);
        let addrs = runs.iter().flat_map(|run| run.blocks());
        let payloads = self.bytes.chunks(PAYLOAD_BYTES).skip(self.pages_written);
        for ((addr, payload), page) in addrs.zip(payloads).zip(pages.as_chunks_mut::<PAGE_BYTES>().0) {
            table::encode_page(checkpoint, addr, payload, identity, page);
        }
        self.pages_written += len / PAGE_BYTES;
        self.runs.extend_from_slice(runs);
        pages
    }
}

/// Why a segment cannot be read, and where.
pub(super) type Damage = (BlockAddr, FormatError);

/// Joins the payloads of a segment. `read` supplies each of its runs in turn, or `None` after an I/O error.
pub(super) fn read_segment<B: AsRef<[u8]>>(
    segment: &Segment,
    identity: Identity,
    mut read: impl FnMut(Run) -> Option<B>,
) -> Result<Vec<u8>, Damage> {
    let mut bytes = Vec::new();
    for run in &segment.runs {
        let pages = read(*run).filter(|pages| pages.as_ref().len() as u64 == run.bytes());
        let pages = pages.ok_or((run.first, FormatError::Invalid("it cannot be read")))?;
        for (addr, page) in run.blocks().zip(pages.as_ref().as_chunks::<PAGE_BYTES>().0.iter()) {
            let payload = table::decode_page(page, identity, segment.checkpoint, addr).map_err(|e| (addr, e))?;
            bytes.extend_from_slice(payload);
        }
    }
    Ok(bytes)
}

/// The address to blame for a segment whose records make no sense.
pub(super) fn first_page(segment: &Segment) -> BlockAddr {
    segment.runs.first().map_or(BlockAddr::NONE, |run| run.first)
}
