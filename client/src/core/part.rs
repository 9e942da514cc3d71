//! A part: what a request asks of one chunk, and what has become of it on its way. A request makes it (request.rs), the router carries
//! it to its PG, and it ends as a [`PartOutput`] or an error.

use super::lane::LaneId;
use ashlar_types::{ChunkIndex, Crc, Epoch, Extent, LayerExtent, OsdId, StackRevision, Tick};
use ashlar_wire::IoKind;
use bytes::Bytes;

/// The part of a request that falls into one chunk.
#[derive(Debug)]
pub(super) struct Part {
    pub(super) request: u64,
    /// Its place among the parts of its request.
    pub(super) slot: usize,
    pub(super) chunk: ChunkIndex,
    pub(super) offset: u32,
    pub(super) len: u32,
    pub(super) kind: IoKind,
    /// Of kind `Extents`: which layer has what is asked.
    pub(super) is_layers: bool,
    /// And what the volume stands on is asked too.
    pub(super) with_base: bool,
    /// How many layers the stack has that it was sent with.
    pub(super) layers_above: u32,
    pub(super) crcs: Vec<Crc>,
    pub(super) payload: Bytes,
    /// Where it waits, or was sent from.
    pub(super) lane: LaneId,
    /// Where it is being done; `None` while it waits in its lane.
    pub(super) sent: Option<Sent>,
    /// The stack that it was sent with.
    pub(super) stack: Option<StackRevision>,
    /// What the base has in the blocks that it covers only partly, once that was needed.
    pub(super) base: Vec<Bytes>,
    /// Waits for that, with its number.
    pub(super) needs_base: bool,
    /// The base was gone when it was asked.
    pub(super) lost_base: bool,
    /// The base was asked at once (B4 in base.rs), by this key.
    pub(super) guess: Option<u64>,
    /// It had to be sent again, so an earlier copy of this number may have been done.
    pub(super) has_lost_answer: bool,
    /// And the PG could not say any more whether it was.
    pub(super) is_in_doubt: bool,
    /// From now on it goes to the primary (router/keepers.rs).
    pub(super) has_tried_keeper: bool,
    pub(super) timeouts: u32,
    pub(super) damaged: u32,
}

/// What a part that reads asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wanted {
    Data,
    Extents,
    Layers,
}

impl Part {
    /// Without what it has learnt in the pool that its volume has left.
    pub(super) fn anew(self) -> Part {
        Part {
            sent: None,
            stack: None,
            base: Vec::new(),
            needs_base: false,
            lost_base: false,
            guess: None,
            has_lost_answer: false,
            is_in_doubt: false,
            timeouts: 0,
            ..self
        }
    }

    pub(super) fn wanted(&self) -> Wanted {
        match self.kind {
            _ if self.is_layers => Wanted::Layers,
            IoKind::Extents => Wanted::Extents,
            IoKind::Read | IoKind::Write | IoKind::Zero | IoKind::Fill | IoKind::CompareAndWrite => Wanted::Data,
        }
    }

    pub(super) fn is_write(&self) -> bool {
        self.kind.is_write()
    }

    /// The most data that its answer may bring.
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
    /// `osd` is not the primary.
    pub(super) is_to_keeper: bool,
}

/// What a part that was done gives its request.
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
        /// What the PG has told of the chunks behind the part's, if it has.
        next: Option<Option<ChunkIndex>>,
    },
}
