//! Before a primary serves an epoch: the members promise it and report, and what was undecided is decided (R3, R4).

use super::Outcome;
use ashlar_types::view::{Fences, PgConfig};
use ashlar_types::{ChunkId, Epoch, PgId, Version};
use std::collections::BTreeMap;

/// R3, R4: a new primary, or the same one in a new epoch, asks every in-sync member to promise its epoch and to report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Promise {
    pub config: PgConfig,
    /// Chunks of which the primary has undecided or recent writes: the member reports these too.
    pub undecided: Vec<ChunkId>,
}

/// A promise whose report need not repeat the floors that the primary has (docs/internals/protocol.md#floor-digests).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BriefPromise {
    pub promise: Promise,
    /// The digests of the primary's floors, by bucket.
    pub digests: BTreeMap<u8, u64>,
}

/// The answer to a [`BriefPromise`] that the member has stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BriefPromiseReply {
    pub reply: PromiseReply,
    /// The buckets in which the member has other floors than the primary. Its report has only the floors of these.
    pub differing: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PromiseReply {
    pub pg: PgId,
    pub epoch: Epoch,
    pub outcome: Outcome,
    /// With `Outcome::Ok`.
    pub report: Option<Report>,
}

#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Report {
    /// Its log was damaged: it cannot tell what it had beyond (R4).
    pub damaged: bool,
    /// Every chunk with undecided writes, some that were written recently (R16), and those that the primary named.
    pub chunks: Vec<ReportedChunk>,
    /// What it refuses; the primary takes the highest of all.
    pub fences: Fences,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportedChunk {
    pub chunk: ChunkId,
    pub committed: Version,
    /// In the order of their chain.
    pub undecided: Vec<ReportedWrite>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportedWrite {
    pub version: Version,
    pub prev: Version,
    /// Whether its data is known to be good. After a crash, data beyond the last known flush may fail its CRC (*suspect*).
    pub data_good: bool,
}

/// R4: what becomes of the undecided writes. Durable at every in-sync member before the primary is active.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decide {
    pub pg: PgId,
    pub epoch: Epoch,
    pub decisions: Vec<Decision>,
    pub fences: Fences,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    pub chunk: ChunkId,
    /// The chunk's newest version from now on; what lies beyond is rolled back.
    pub keep: Version,
    /// What is prepared up to here is committed; less than `keep` while fewer than `min_size` members are in sync (R12).
    pub commit: Version,
    /// Versions that are rolled back at any member.
    pub rolled_back: Vec<Version>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decided {
    pub pg: PgId,
    pub epoch: Epoch,
    pub outcome: Outcome,
}
