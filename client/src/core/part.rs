//! A part is the portion of a request that falls into one chunk, together with its retry state. A request creates it
//! (request.rs), the router sends it to its PG, and it ends as a [`PartOutput`] or an error.

use super::lane::LaneId;
use super::sealed::Plain;
use ashlar_types::{BlockRange, ChunkIndex, Crc, Epoch, Extent, LayerExtent, OsdId, StackRevision, Tick};
use ashlar_wire::IoKind;
use bytes::Bytes;

/// The part of a request that falls into one chunk.
#[derive(Debug)]
pub(super) struct Part {
    pub(super) request: u64,
    /// The index among the parts of the request.
    pub(super) slot: usize,
    pub(super) chunk: ChunkIndex,
    pub(super) offset: u32,
    pub(super) len: u32,
    pub(super) kind: IoKind,
    /// The blocks that it changes. An encrypted write takes several steps, each with a range of its own.
    pub(super) changes: Option<BlockRange>,
    /// For kind `Extents`, whether the part queries which layer has each block.
    pub(super) is_layers: bool,
    /// Whether that layer query includes the volume's base.
    pub(super) with_base: bool,
    /// The number of layers in the stack that the part was sent with.
    pub(super) layers_above: u32,
    pub(super) crcs: Vec<Crc>,
    pub(super) payload: Bytes,
    /// Of a write to an encrypted volume, what the caller asked for (sealed.rs).
    pub(super) plain: Option<Box<Plain>>,
    /// The lane in which the part waits, or from which it was sent.
    pub(super) lane: LaneId,
    /// The attempt in flight; `None` while the part waits in its lane.
    pub(super) sent: Option<Sent>,
    /// The stack that the part was sent with.
    pub(super) stack: Option<StackRevision>,
    /// The base's data for the blocks that a write covers only partly, once it has been needed.
    pub(super) base: Vec<Bytes>,
    /// Whether the part waits for `base`. It keeps its number meanwhile.
    pub(super) needs_base: bool,
    /// Whether a read of the base has found the base gone.
    pub(super) lost_base: bool,
    /// The key of the speculative read of the base, if there is one (B4 in base.rs).
    pub(super) prefetch: Option<u64>,
    /// Whether the part had to be retried, so that an earlier attempt with this number may have taken effect.
    pub(super) has_lost_reply: bool,
    /// Whether the PG could no longer determine the outcome of such an attempt.
    pub(super) is_in_doubt: bool,
    /// Whether all further attempts go only to the primary (router/direct_reads.rs, router/staging.rs).
    pub(super) is_primary_only: bool,
    pub(super) timeouts: u32,
    pub(super) damaged: u32,
}

/// What a reading part returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadKind {
    Data,
    Extents,
    Layers,
}

impl Part {
    pub(super) fn new((request, slot): (u64, usize), kind: IoKind, chunk: ChunkIndex, offset: u32, len: u32) -> Part {
        Part {
            request,
            slot,
            chunk,
            offset,
            len,
            kind,
            changes: BlockRange::covering(offset, len).filter(|_| kind.is_write()),
            is_layers: false,
            with_base: false,
            layers_above: 0,
            crcs: Vec::new(),
            payload: Bytes::new(),
            plain: None,
            lane: LaneId::default(),
            sent: None,
            stack: None,
            base: Vec::new(),
            needs_base: false,
            lost_base: false,
            prefetch: None,
            has_lost_reply: false,
            is_in_doubt: false,
            is_primary_only: false,
            timeouts: 0,
            damaged: 0,
        }
    }

    /// Clears the state of all attempts so far, for another pool or for the next step of an encrypted write.
    pub(super) fn reset(mut self) -> Part {
        self.unseal();
        Part {
            sent: None,
            stack: None,
            base: Vec::new(),
            needs_base: false,
            lost_base: false,
            prefetch: None,
            has_lost_reply: false,
            is_in_doubt: false,
            timeouts: 0,
            ..self
        }
    }

    pub(super) fn read_kind(&self) -> ReadKind {
        match self.kind {
            _ if self.is_layers => ReadKind::Layers,
            IoKind::Extents => ReadKind::Extents,
            IoKind::Read | IoKind::Write | IoKind::Zero | IoKind::Fill | IoKind::CompareAndWrite => ReadKind::Data,
        }
    }

    pub(super) fn is_write(&self) -> bool {
        self.kind.is_write()
    }

    /// The most data that the reply may carry.
    pub(super) fn read_bytes(&self) -> u64 {
        if self.kind == IoKind::Read { self.len.into() } else { 0 }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Sent {
    pub(super) osd: OsdId,
    pub(super) epoch: Epoch,
    pub(super) at: Tick,
    pub(super) deadline: Tick,
    /// Whether `osd` is a member other than the primary.
    pub(super) is_direct_read: bool,
}

/// The result of a successful part.
#[derive(Debug)]
pub(super) enum PartOutput {
    Done,
    Filled {
        is_busy: bool,
    },
    Data(Vec<Bytes>),
    Extents(Vec<Extent>),
    Layers {
        extents: Vec<LayerExtent>,
        /// What the PG reported about its next chunk after this part's, if it reported anything.
        next: Option<Option<ChunkIndex>>,
    },
}
