//! A member catches up (R8): it lists its chunks, and is pushed the blocks that differ.

use super::Outcome;
use ashlar_types::view::Fences;
use ashlar_types::{
    AttachmentId, BlockIndex, ChunkId, Crc, Epoch, Generation, OpId, OpNumber, PgId, Version, VolumeId,
};
use bytes::Bytes;

/// Opens a join session (R8). The member promises the epoch, takes over `meta`, rolls back every undecided write of the PG and drops every
/// chunk whose version is in `meta.rolled_back`, all durably; then it answers with its chunks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinStart {
    pub pg: PgId,
    pub epoch: Epoch,
    /// The number of this join session in the epoch.
    pub join: u32,
    /// The list goes on after this chunk; `None` begins the session.
    pub after: Option<ChunkId>,
    /// With `after == None`.
    pub meta: Option<JoinMeta>,
}

/// The state of a PG that isn't in its chunks.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct JoinMeta {
    pub fences: Fences,
    /// Versions that R4 has rolled back since all members were last in sync.
    pub rolled_back: Vec<(ChunkId, Version)>,
}

/// A page of a joining member's chunks, in order of id, with the newest version it has of each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinChunks {
    pub pg: PgId,
    pub epoch: Epoch,
    pub join: u32,
    pub outcome: Outcome,
    pub after: Option<ChunkId>,
    pub chunks: Vec<(ChunkId, Version)>,
    /// Whether this page is the last.
    pub last: bool,
}

/// R8: brings one chunk of a joining member from one version to another, as one record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Push {
    pub pg: PgId,
    pub epoch: Epoch,
    pub join: u32,
    pub chunk: ChunkId,
    pub from: Version,
    pub to: Version,
    /// The blocks that differ, in order.
    pub blocks: Vec<PushedBlock>,
    /// The chunk's retry ids (R10).
    pub ids: Vec<RetryId>,
    /// The present ones of `blocks`, whole, one after the other.
    pub payload: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PushedBlock {
    pub block: BlockIndex,
    pub state: BlockState,
}

/// What a chunk's index says of one block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct BlockState {
    /// The version that wrote (or zeroed) it; `Version::NONE` if none did.
    pub stamp: Version,
    /// `None`: absent, reads as zeroes.
    pub crc: Option<Crc>,
}

/// A write that must not be done twice (R10), with what its session said.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryId {
    pub op: OpId,
    pub lowest_unanswered: OpNumber,
    pub chunk: ChunkId,
    pub version: Version,
    pub volume: VolumeId,
    pub attachment: AttachmentId,
    pub generation: Generation,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pushed {
    pub pg: PgId,
    pub epoch: Epoch,
    pub join: u32,
    pub chunk: ChunkId,
    pub to: Version,
    pub outcome: Outcome,
}
