//! A replicated write, from the primary to the members: prepared at each, and then committed (R1, R9).

use super::{IoKind, IoRequest, Outcome};
use crate::coded::Coded;
use ashlar_types::{
    AttachmentId, BLOCK_BYTES, BlockRange, ChunkId, Crc, Epoch, Generation, LayerId, OpId, OpNumber, OsdId, PgId,
    Version, VolumeId,
};
use bytes::Bytes;

/// What a replicated write does to its chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Whole blocks; the payload has `range.bytes()` bytes.
    Write {
        range: BlockRange,
        crcs: Vec<Crc>,
    },
    Zero {
        range: BlockRange,
    },
    /// Takes over, from the chunk of a frozen layer below, the blocks that this chunk has never written, and drops the
    /// lower chunk. No data is copied, and clients read the same bytes as before.
    Merge {
        from: LayerId,
        /// The version of the lower chunk, which has no undecided writes. A member with another version has diverged
        /// (R9).
        at: Version,
    },
    /// A change in an erasure-coded PG that no other variant describes for this member.
    Coded(Box<Coded>),
}

impl Change {
    #[inline]
    pub fn range(&self) -> BlockRange {
        match self {
            Change::Write { range, .. } | Change::Zero { range } => *range,
            Change::Merge { .. } => BlockRange::WHOLE,
            Change::Coded(coded) => coded.range,
        }
    }

    /// The checksums of the blocks of its payload.
    #[inline]
    pub fn local_crcs(&self) -> impl Iterator<Item = Crc> {
        let (plain, coded) = match self {
            Change::Write { crcs, .. } => (&crcs[..], None),
            Change::Coded(coded) => (&[][..], Some(coded)),
            Change::Zero { .. } | Change::Merge { .. } => (&[][..], None),
        };
        plain.iter().copied().chain(coded.into_iter().flat_map(|coded| coded.local_crcs()))
    }

    /// How many blocks its payload has.
    #[inline]
    pub fn local_blocks(&self) -> usize {
        match self {
            Change::Write { range, .. } => range.count().into(),
            Change::Coded(coded) => coded.local_crcs().count(),
            Change::Zero { .. } | Change::Merge { .. } => 0,
        }
    }

    #[inline]
    pub fn is_destage(&self) -> bool {
        matches!(self, Change::Coded(coded) if coded.is_destage)
    }

    /// Whether the change only moves data: no client requested it, and reads return the same bytes afterwards.
    #[inline]
    pub fn is_transparent(&self) -> bool {
        self.is_merge() || self.is_destage()
    }

    #[inline]
    pub fn is_merge(&self) -> bool {
        matches!(self, Change::Merge { .. })
    }
}

/// Everything about a replicated write but its data. It is what a member logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteMeta {
    pub chunk: ChunkId,
    pub version: Version,
    /// The chunk's previous version (R9).
    pub prev: Version,
    pub op: OpId,
    pub lowest_unanswered: OpNumber,
    pub volume: VolumeId,
    pub attachment: AttachmentId,
    pub generation: Generation,
    pub change: Change,
}

impl WriteMeta {
    /// The chunk that a merge takes over.
    #[inline]
    pub fn merged_chunk(&self) -> Option<ChunkId> {
        match &self.change {
            Change::Merge { from, .. } => Some(ChunkId { layer: *from, ..self.chunk }),
            Change::Write { .. } | Change::Zero { .. } | Change::Coded(_) => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prepare {
    pub pg: PgId,
    pub epoch: Epoch,
    pub write: WriteMeta,
    pub payload: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prepared {
    pub pg: PgId,
    pub epoch: Epoch,
    pub chunk: ChunkId,
    pub version: Version,
    pub outcome: Outcome,
}

/// Commits each listed version, and all earlier versions of its chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    pub pg: PgId,
    pub epoch: Epoch,
    pub committed: Vec<(ChunkId, Version)>,
}

/// Announces that the member `via` passes a [`Prepare`] on to the member `to`, which is in the same site.
///
/// The primary sends it to `via` directly before the prepare, and to `to` in place of the prepare. `via` sends both
/// on. If they do not arrive, `to` replies [`Outcome::Missing`], and the primary sends both with itself as `via`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Forward {
    pub pg: PgId,
    pub epoch: Epoch,
    pub chunk: ChunkId,
    pub version: Version,
    pub via: OsdId,
    pub to: OsdId,
}

/// A write of a client whose primary is in the other site (R23). The client sends it to the primary, and a copy to each
/// member in its own site. A copy has data only if [`IoRequest::has_whole_blocks`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StagedWrite {
    pub request: IoRequest,
    /// Whether it stands for an [`OverRequest`](super::OverRequest) without any of the parent's data.
    pub is_over: bool,
    /// The members that get a copy, in the order of `in_sync`.
    pub copies: Vec<OsdId>,
}

impl IoRequest {
    /// Whether the members store exactly this request's payload.
    pub fn has_whole_blocks(&self) -> bool {
        matches!(self.kind, IoKind::Write | IoKind::Fill)
            && self.offset.is_multiple_of(BLOCK_BYTES)
            && self.len.is_multiple_of(BLOCK_BYTES)
    }
}

/// Tells a client that its [`StagedWrite`] is durable at the sender (R23).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteReceipt {
    pub op: OpId,
    pub version: Version,
    /// From the primary: the write is acknowledged once these members have sent a receipt for the same version. Empty
    /// from other members.
    pub awaited: Vec<OsdId>,
}
