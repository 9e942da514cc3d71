//! Damaged copies: found by comparing digests, and repaired with a block of another member.

use super::Outcome;
use ashlar_types::{BlockIndex, ChunkId, Crc, Epoch, PgId, Version};
use bytes::Bytes;

/// Asks another in-sync member for a good copy of one block, to repair one's own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchRequest {
    pub pg: PgId,
    pub epoch: Epoch,
    pub chunk: ChunkId,
    pub block: BlockIndex,
    /// The version and checksum that the copy must have.
    pub stamp: Version,
    pub crc: Crc,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchReply {
    pub pg: PgId,
    pub epoch: Epoch,
    pub chunk: ChunkId,
    pub block: BlockIndex,
    pub stamp: Version,
    pub outcome: Outcome,
    /// The block, with `Outcome::Ok`.
    pub payload: Bytes,
}

/// Scrub: asks a member for a digest of each of these chunks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DigestRequest {
    pub pg: PgId,
    pub epoch: Epoch,
    pub round: u64,
    pub chunks: Vec<ChunkId>,
    /// Read every block from the medium too and verify it.
    pub deep: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DigestReply {
    pub pg: PgId,
    pub epoch: Epoch,
    pub round: u64,
    pub outcome: Outcome,
    pub entries: Vec<DigestEntry>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DigestEntry {
    pub chunk: ChunkId,
    pub committed: Version,
    /// CRC32C over (index, stamp, CRC or absence) of all blocks with a stamp, in order.
    pub digest: Crc,
    /// Blocks whose medium failed (deep only).
    pub bad: u16,
    /// The first chunk behind it of which something is committed: so that one that only a member has is noticed.
    pub next: Option<ChunkId>,
}
