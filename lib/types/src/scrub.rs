//! Scrubs as the metadata service keeps them: a wish for each PG that is to be scrubbed, and what its last scrubs found.

use crate::{ChunkId, Name, OsdId, PgId};
use serde::{Deserialize, Serialize};

const DAY: u64 = 24 * 60 * 60;

/// The most seconds from a PG's last scrub of this depth until the next one is due.
pub fn scrub_interval(deep: bool) -> u64 {
    if deep { 7 * DAY } else { DAY }
}

/// The seconds after which a scrub is overdue. One pass over a full, busy 16 TiB disk can take more than a week.
pub fn scrub_overdue_after(deep: bool) -> u64 {
    if deep { 21 * DAY } else { 7 * DAY }
}

/// Which PGs a request for a scrub means.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScrubTarget {
    All,
    Pool(Name),
    /// PGs that keep a copy on this OSD.
    Osd(OsdId),
    Pgs(Vec<PgId>),
}

/// Somebody wants a PG scrubbed. Stays until its primary reports a scrub of this number or a later one, whoever is primary then.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubWish {
    /// Rises with each request.
    pub number: u64,
    /// Read and verify the medium of every copy too.
    pub deep: bool,
}

/// What one scrub of a PG found. Every chunk that the PG had when it began was compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubReport {
    /// The wish that it fulfils.
    pub number: u64,
    pub deep: bool,
    /// When it ended, in seconds since 1970 by the metadata leader's clock.
    pub ended_at: u64,
    /// Copies that were compared: the in-sync members.
    pub copies: u8,
    pub chunks: u64,
    /// Chunks whose copies said different things of the same version.
    pub mismatches: u64,
    /// Blocks whose medium or checksum failed, over all copies.
    pub bad_blocks: u64,
    /// How many of them were good when they were read again.
    pub repaired_blocks: u64,
}

impl ScrubReport {
    pub fn unrepaired_blocks(&self) -> u64 {
        self.bad_blocks.saturating_sub(self.repaired_blocks)
    }

    pub fn is_clean(&self) -> bool {
        self.mismatches == 0 && self.unrepaired_blocks() == 0
    }
}

/// How far an unfinished scrub has got, so that the next primary can resume it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubCursor {
    /// All chunks up to this one are done, and none of them was left damaged or inconsistent.
    pub after: ChunkId,
    /// The members whose copies of all those chunks were compared.
    pub members: Vec<OsdId>,
    /// The counts so far.
    pub report: ScrubReport,
}

/// Everything about the scrubs of one PG.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PgScrub {
    pub wish: Option<ScrubWish>,
    /// The last one that was reported.
    pub last: Option<ScrubReport>,
    pub last_deep: Option<ScrubReport>,
}

impl PgScrub {
    /// The highest wish that was fulfilled; 0 before the first.
    pub fn done(&self) -> u64 {
        self.last.map_or(0, |report| report.number)
    }

    /// When the last scrub of at least this depth ended.
    pub fn ended_at(&self, deep: bool) -> Option<u64> {
        if deep { self.last_deep } else { self.last }.map(|report| report.ended_at)
    }

    /// Chunks whose copies differ, as far as the last scrub knows.
    pub fn mismatches(&self) -> u64 {
        self.last.map_or(0, |report| report.mismatches)
    }

    /// Damaged blocks that are left, as far as the last deep scrub knows: others don't read the medium.
    pub fn unrepaired_blocks(&self) -> u64 {
        self.last_deep.map_or(0, |report| report.unrepaired_blocks())
    }
}
