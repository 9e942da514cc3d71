//! Messages between a client and a primary: requests for a part of one chunk, their replies, and the layer stacks that
//! they name.

#[cfg(doc)]
use super::SignedHello;
use ashlar_types::capability::Signature;
use ashlar_types::{
    AttachmentId, BlockRange, ChunkId, ChunkIndex, Crc, Epoch, Generation, LayerId, OpId, OpNumber, PgId,
    StackRevision, VolumeId,
};
use bytes::Bytes;

/// One request of a client for a part of one chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IoRequest {
    pub op: OpId,
    /// Every request of this session with a lower number has been answered to its caller (R10).
    pub lowest_unanswered: OpNumber,
    pub pg: PgId,
    pub epoch: Epoch,
    pub volume: VolumeId,
    pub attachment: AttachmentId,
    pub generation: Generation,
    pub stack_revision: StackRevision,
    /// A chunk in the top layer of the [`Stack`] that was sent on this connection for `stack_revision`.
    pub chunk: ChunkId,
    /// Bytes in the chunk, `offset + len <= CHUNK_BYTES`, `len > 0`.
    pub offset: u32,
    pub len: u32,
    pub kind: IoKind,
    /// For `Write` and `Fill`, the CRC of each fragment in order; a fragment is the part of the payload in one block.
    /// For `CompareAndWrite`, the CRC of each half of the payload. Empty otherwise.
    pub crcs: Vec<Crc>,
    /// For `Write` and `Fill`, `len` bytes. For `CompareAndWrite`, `len` bytes to compare, then `len` bytes to write.
    /// Empty otherwise.
    pub payload: Bytes,
}

/// A request for a linked clone (docs/internals/replication.md#layers-and-jobs). Its parent is a layer of another
/// volume, which this PG does not have. A block that none of the clone's own layers has written comes from the parent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OverRequest {
    /// Its payload ends with the parent's blocks, whose CRCs are in `base`.
    pub request: IoRequest,
    /// The CRCs of at most two whole blocks of the parent, in order: the partly covered first and last block of a
    /// `Write` or `Zero`, or the block of a `CompareAndWrite`. A block is used only if it is unwritten in the clone. A
    /// request has either all of them or none, and gets [`IoStatus::NeedsBase`] if one is needed and missing.
    pub base: Vec<Crc>,
}

/// The reply to an [`OverRequest`] that reads unwritten blocks. If all blocks are written, the reply is an `IoReply`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OverReply {
    /// Its absent blocks read as zeroes, except those in `unwritten`.
    pub reply: IoReply,
    /// The blocks that no layer has written, which come from the parent. The ranges ascend and are not adjacent.
    pub unwritten: Vec<BlockRange>,
}

/// Requests the layer from which each block would be read, instead of its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LayersRequest {
    /// Of kind `Extents`.
    pub request: IoRequest,
}

/// The reply to a successful [`LayersRequest`]. A refusal is an `IoReply`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LayersReply {
    pub op: OpId,
    pub epoch: Epoch,
    /// The runs of the blocks that the request touches, in order.
    pub runs: Vec<LayerRun>,
    /// The next chunk of this PG that exists in any layer of the stack, if there is one. It lets a scan of a large,
    /// sparse volume skip the empty chunks.
    pub next: Option<ChunkIndex>,
}

/// Neighbouring blocks that the same layer has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LayerRun {
    /// Blocks, at least one.
    pub count: u16,
    /// The position in the stack of the highest layer that has written the blocks, or `None` if no layer has. The top
    /// is 0.
    pub depth: Option<u16>,
    /// Whether that layer has data; else it says that the block reads as zeroes.
    pub has_data: bool,
}

/// The layers of the session's volume or snapshot at one revision. A client sends it on each connection before the
/// first request that names the revision, and the OSD keeps the last few.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stack {
    pub revision: StackRevision,
    /// Top first; at most [`ashlar_types::STACK_LAYERS_MAX`].
    pub layers: Vec<LayerId>,
}

/// Replaces [`Stack`] after a [`SignedHello`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedStack {
    pub stack: Stack,
    pub signature: Signature,
}

/// How many of a connection's most recent stacks an OSD keeps. A client needs the newest, and the older ones that its
/// outstanding writes name.
pub const STACKS_KEPT: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IoKind {
    Read,
    Write,
    /// Discard and write-zeroes: the range reads as zeroes; whole blocks give their space back.
    Zero,
    /// Which blocks are present; like `Read` without the data.
    Extents,
    /// A `Write` of whole blocks that is applied only if no layer of the stack has ever written any of them.
    Fill,
    /// A `Write` within one block that is applied only if the block has the expected bytes. Otherwise the status is
    /// [`IoStatus::Differs`].
    CompareAndWrite,
}

impl IoKind {
    /// Whether it changes the chunk, if it is done.
    #[inline]
    pub fn is_write(self) -> bool {
        match self {
            IoKind::Write | IoKind::Zero | IoKind::Fill | IoKind::CompareAndWrite => true,
            IoKind::Read | IoKind::Extents => false,
        }
    }

    /// Whether a request of this kind has a payload.
    #[inline]
    pub fn carries_data(self) -> bool {
        self.payload_bytes(1) > 0
    }

    /// How long the payload of a request for `len` bytes is.
    #[inline]
    pub fn payload_bytes(self, len: u32) -> usize {
        match self {
            IoKind::Write | IoKind::Fill => len as usize,
            IoKind::CompareAndWrite => 2 * len as usize,
            IoKind::Read | IoKind::Zero | IoKind::Extents => 0,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IoReply {
    pub op: OpId,
    pub status: IoStatus,
    /// The epoch that the OSD knows of this PG, `Epoch(0)` if none.
    pub epoch: Epoch,
    /// For `Read`, `Extents` and the status `Differs`: the CRC of each block that the range touches, or `None` for a
    /// block that no layer has, and that reads as zeroes.
    pub blocks: Vec<Option<Crc>>,
    /// `Read`, and with `Differs`: the present blocks, whole, one after the other.
    pub payload: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IoStatus {
    Ok,
    /// The request's epoch is not the PG's, or this OSD is not its primary or not active yet. Check the view, and
    /// retry.
    WrongEpoch,
    /// Nothing was done, because the configuration changed or a limit was reached. Retry with the same number.
    Retry,
    /// The pool is full; nothing was done.
    NoSpace,
    /// Below the floor (docs/internals/replication.md#fencing).
    Fenced,
    /// The stack revision is below the floor: fetch the new stack.
    StaleStack,
    /// The layer was retired, or its volume has left the pool. The outcome of earlier attempts is no longer known.
    LayerGone,
    /// The request's number is below the session's `lowest_unanswered` (R10).
    StaleOp,
    /// The request contradicts itself or its capability.
    Invalid,
    /// No good copy of a block in the range is left.
    Medium,
    /// A fragment's CRC doesn't match its payload: it was damaged on the way.
    BadChecksum,
    /// Nothing was done: the write covers an unwritten block only partly. Retry with the same number and the parent's
    /// data for that block.
    NeedsBase,
    /// Nothing was done: a block that was to be filled is written already.
    Written,
    /// A `Fill` succeeded, but this OSD is also serving small, latency-sensitive requests. The client should fill more
    /// slowly.
    OkBusy,
    /// Nothing was done: a `CompareAndWrite` found a mismatch. The reply carries the block.
    Differs,
}
