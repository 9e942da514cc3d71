//! Between a client and a primary: requests for a part of one chunk, their answers, and the stack of layers that they name.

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
    /// Of the top layer of the [`Stack`] that this connection was told with this revision.
    pub chunk: ChunkId,
    /// Bytes in the chunk, `offset + len <= CHUNK_BYTES`, `len > 0`.
    pub offset: u32,
    pub len: u32,
    pub kind: IoKind,
    /// `Write`, `Fill`: the CRC of each fragment, that is of the payload's part in each block that the range touches, in order. `CompareAndWrite`: of each
    /// half of the payload. Else empty.
    pub crcs: Vec<Crc>,
    /// `Write`, `Fill`: `len` bytes. `CompareAndWrite`: as many that must be there, then as many that are written. Else empty.
    pub payload: Bytes,
}

/// A request for a volume that stands on a base: a layer of another volume, which this PG doesn't have (a linked clone,
/// docs/internals/replication.md#layers-and-jobs). Where no layer of its own was ever written, the block is the base's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OverRequest {
    /// Its payload ends with the blocks that `base` is of.
    pub request: IoRequest,
    /// Of a `Write` or `Zero` that covers its first or last block only partly, and of the block of a `CompareAndWrite`, the CRCs of what the base has there,
    /// whole blocks in order: used only where the block is unwritten. Either all of them or none; without them such a write is answered
    /// [`IoStatus::NeedsBase`]. At most two.
    pub base: Vec<Crc>,
}

/// The answer to an [`OverRequest`] that reads where not all is written; where all is, an `IoReply` answers it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OverReply {
    /// Its absent blocks read as zeroes, but for those:
    pub reply: IoReply,
    /// blocks that no layer was ever written in, which are the base's. Rising, none touches another.
    pub unwritten: Vec<BlockRange>,
}

/// Which layer has each block: what a read would give is not asked for, but where it would come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LayersRequest {
    /// Of kind `Extents`.
    pub request: IoRequest,
}

/// The answer to a [`LayersRequest`] that was done; an `IoReply` refuses one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LayersReply {
    pub op: OpId,
    pub epoch: Epoch,
    /// Of the blocks that the request touches, in order.
    pub runs: Vec<LayerRun>,
    /// The next chunk of this PG behind the one asked for in which any layer of the stack has anything, `None` if there is none: so that whoever
    /// looks through a large and mostly empty volume needn't ask for each chunk.
    pub next: Option<ChunkIndex>,
}

/// Neighbouring blocks that the same layer has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LayerRun {
    /// Blocks, at least one.
    pub count: u16,
    /// The place in the stack, 0 for the top, of the highest layer in which the block was ever written; `None` where it was in none.
    pub depth: Option<u16>,
    /// Whether that layer has data; else it says that the block reads as zeroes.
    pub has_data: bool,
}

/// The layers of the session's volume, or of its snapshot, as of one revision. Told on each connection before the first request that names the
/// revision; the last few are kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stack {
    pub revision: StackRevision,
    /// Top first; at most [`ashlar_types::STACK_LAYERS_MAX`].
    pub layers: Vec<LayerId>,
}

/// Takes the place of [`Stack`] behind a [`SignedHello`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedStack {
    pub stack: Stack,
    pub signature: Signature,
}

/// Stacks that an OSD keeps of a connection, the last ones it was told. A client needs the newest, and those of writes that it sent with an older
/// one and that have no answer yet.
pub const STACKS_KEPT: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IoKind {
    Read,
    Write,
    /// Discard and write-zeroes: the range reads as zeroes; whole blocks give their space back.
    Zero,
    /// Which blocks are present; like `Read` without the data.
    Extents,
    /// A `Write` of whole blocks that is done if none of them was ever written in any layer of the stack, and else not at all.
    Fill,
    /// A `Write` within one block that is done if what it brings along to compare is there, and else answered [`IoStatus::Differs`].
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
    /// `Read`, `Extents`, and with `Differs`: for each block that the range touches its CRC, or `None` where no layer has it and it reads as zeroes.
    pub blocks: Vec<Option<Crc>>,
    /// `Read`, and with `Differs`: the present blocks, whole, one after the other.
    pub payload: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IoStatus {
    Ok,
    /// The request's epoch isn't the PG's, or this OSD isn't its primary, or it isn't active yet: look at the view, ask again.
    WrongEpoch,
    /// Nothing was done, because the configuration changed meanwhile or a bound was reached: ask again with the same number.
    Retry,
    /// The pool is full; nothing was done.
    NoSpace,
    /// Below the floor (docs/internals/replication.md#fencing).
    Fenced,
    /// The stack revision is below the floor: fetch the new stack.
    StaleStack,
    /// The layer was retired, or its volume has left the pool. What earlier copies of the request have done is not known any more.
    LayerGone,
    /// The number lies below what the session said it has answers for (R10).
    StaleOp,
    /// The request contradicts itself or its capability.
    Invalid,
    /// No good copy of a block in the range is left.
    Medium,
    /// A fragment's CRC doesn't match its payload: it was damaged on the way.
    BadChecksum,
    /// Nothing was done: the write covers an unwritten block only partly. Ask again with the same number, and with what the base has there.
    NeedsBase,
    /// Nothing was done: a block that was to be filled is written already.
    Written,
    /// A `Fill` was done, and others want small things of this OSD, who wait for nobody gladly: fill gently.
    OkBusy,
    /// Nothing was done: the block of a `CompareAndWrite` holds something else. The answer shows it.
    Differs,
}
