//! Chunks that a primary can't read whole for a member that joins: when they are tried again, and when the member gets them with placeholders
//! (docs/decisions/075-placeholders-for-lost-blocks.md). Without those, one bad sector would keep a whole PG from ever having its copies again.
//!
//! U1: a placeholder stands only for what every member in sync has said it can't give, in a chunk that has lacked as much for
//!     [`OsdConfig::lost_after`](crate::OsdConfig), and when no other member that joins has anything else to catch up on: it may have the block.
//! U2: who has the damaged block keeps it while it is a member, and repairs the placeholder if it can ever read it again. So a PG that has all its
//!     copies, and only moves, gives up on nothing: its old members would drop theirs.
//! U3: a join gives up on few blocks only. More are no bad sectors but a disk that fails as a whole, and copies of that must not count as copies.
//! U4: placeholders are sent, and their member is proposed, only while a deep scrub is wished for. That repairs what can be read by then, and tells the operator of the rest.
//! U5: in a PG that is salvaged neither U2 nor U3 holds a member back. While it is stranded the one that lacks the least goes first, and only when none is
//!     down: with its shards the others lack less.

use ashlar_types::{BlockIndex, ChunkId, Duration, Tick, Version};
use std::collections::{BTreeMap, BTreeSet};

/// A chunk that could not be read is tried again after this time, twice as long after each attempt.
const AGAIN: Duration = Duration::from_millis(200);
const DOUBLINGS_MAX: u32 = 5;
/// U4
const SCRUB_ASK_AGAIN: Duration = Duration::from_millis(1000);
/// U3
pub(super) const PLACEHOLDERS_MAX: usize = 1024;

/// Of one join.
#[derive(Debug, Default)]
pub(super) struct Unreadable {
    chunks: BTreeMap<ChunkId, Attempts>,
    /// U1, in a replicated PG: what repairs have sought in vain since it was last read.
    unfound: BTreeSet<(ChunkId, BlockIndex, Version)>,
    /// Placeholders that the member has been sent.
    sent: usize,
    scrub_ask_at: Tick,
}

#[derive(Debug)]
struct Attempts {
    since: Tick,
    count: u32,
    again_at: Tick,
    /// Blocks and shards that the last one lacked.
    lacking: usize,
}

impl Unreadable {
    pub(super) fn contains(&self, chunk: ChunkId) -> bool {
        self.chunks.contains_key(&chunk)
    }

    /// An attempt lacked so many blocks and shards. Returns when the next is due.
    pub(super) fn put_off(&mut self, chunk: ChunkId, lacking: usize, now: Tick) -> Tick {
        let attempts = self.chunks.entry(chunk).or_insert(Attempts { since: now, count: 0, again_at: now, lacking });
        attempts.again_at = now + Duration::from_micros(AGAIN.as_micros() << attempts.count.min(DOUBLINGS_MAX));
        attempts.count += 1;
        if lacking > attempts.lacking {
            attempts.since = now;
        }
        attempts.lacking = lacking;
        attempts.again_at
    }

    /// The one of those that has been due the longest.
    pub(super) fn due(&self, now: Tick, is_ready: impl Fn(ChunkId) -> bool) -> Option<ChunkId> {
        let due = self.chunks.iter().filter(|(chunk, attempts)| attempts.again_at <= now && is_ready(**chunk));
        due.min_by_key(|(_, attempts)| attempts.again_at).map(|(chunk, _)| *chunk)
    }

    pub(super) fn on_unfound(&mut self, chunk: ChunkId, block: BlockIndex, stamp: Version) {
        if self.unfound.len() >= 2 * PLACEHOLDERS_MAX {
            // What still matters of it is found out again by the next attempt.
            self.unfound.clear();
        }
        self.unfound.insert((chunk, block, stamp));
    }

    /// Whether the last search for the block was in vain. Each attempt begins another.
    pub(super) fn take_unfound(&mut self, chunk: ChunkId, block: BlockIndex, stamp: Version) -> bool {
        self.unfound.remove(&(chunk, block, stamp))
    }

    /// U1: whether the chunk has lacked so many blocks and shards for long enough.
    pub(super) fn has_waited(&self, chunk: ChunkId, lacking: usize, lost_after: Duration, now: Tick) -> bool {
        self.chunks
            .get(&chunk)
            .is_some_and(|attempts| attempts.since + lost_after <= now && lacking <= attempts.lacking)
    }

    /// U3, if the chunk lacks so many.
    pub(super) fn lacks_few(&self, chunk: ChunkId, lacking: usize) -> bool {
        let others = self.chunks.iter().filter(|(other, _)| **other != chunk).map(|(_, attempts)| attempts.lacking);
        lacking + others.sum::<usize>() + self.sent <= PLACEHOLDERS_MAX
    }

    /// U5: the blocks and shards that the member has not been given, as far as its chunks were tried.
    pub(super) fn lacking(&self) -> usize {
        self.chunks.values().map(|attempts| attempts.lacking).sum()
    }

    /// The chunk is sent, with so many placeholders; or nothing of it is left to send.
    pub(super) fn on_done(&mut self, chunk: ChunkId, placeholders: usize) {
        self.chunks.remove(&chunk);
        self.sent += placeholders;
    }

    pub(super) fn has_sent_placeholders(&self) -> bool {
        self.sent > 0
    }

    /// U4: whether to ask now.
    pub(super) fn asks_for_scrub(&mut self, now: Tick) -> bool {
        let is_due = self.scrub_ask_at <= now && (self.sent > 0 || !self.chunks.is_empty());
        if is_due {
            self.scrub_ask_at = now + SCRUB_ASK_AGAIN;
        }
        is_due
    }
}
