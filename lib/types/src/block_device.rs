//! What a front end (NBD, iSCSI, vhost-user) serves: a disk. Front ends know this trait and nothing of the cluster.

use crate::{LayerId, OsdId, PgId, SectorSize};
use bytes::Bytes;
use std::fmt;
use std::sync::Arc;

/// What does not change while a device is open, apart from `size`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceInfo {
    /// Bytes; a multiple of 512. Read it again after a resize.
    pub size: u64,
    /// The sector size that front ends announce. The device still accepts any alignment.
    pub sector_size: SectorSize,
    pub read_only: bool,
    /// One line for people.
    pub description: String,
}

/// A request to a device. Ranges are in bytes, inside the device, and multiples of nothing: the front end has checked them
/// against `size`, the device takes any alignment.
#[derive(Clone, Debug)]
pub enum BlockOp {
    Read {
        offset: u64,
        len: u32,
    },
    /// A write of whole blocks of which none was ever written in any layer of the device itself. Else [`BlockError::Written`], and of each chunk either
    /// all is done or nothing.
    Fill {
        offset: u64,
        data: Bytes,
    },
    /// Durable on every in-sync member when completed (R1), so FUA asks for nothing more. Of each chunk either all is done or nothing, whatever fails, the power of
    /// all OSDs too: it is one record there.
    Write {
        offset: u64,
        data: Bytes,
    },
    /// Writes `data` if the range holds `expected`, which is as long; else [`BlockError::Differs`], and nothing is done. Nothing comes between the two,
    /// through whatever gateway. The range lies within one block.
    CompareAndWrite {
        offset: u64,
        expected: Bytes,
        data: Bytes,
    },
    /// Everything that completed before this was submitted, on any connection, is durable when it completes.
    Flush,
    /// The range reads as zeroes afterwards; its space is given back.
    Discard {
        offset: u64,
        len: u64,
    },
    /// The range reads as zeroes afterwards. `keep_allocated`: the space stays (or becomes) the device's own.
    WriteZeroes {
        offset: u64,
        len: u64,
        keep_allocated: bool,
    },
    /// Which parts of the range hold data.
    Extents {
        offset: u64,
        len: u64,
    },
    /// From which layer each part of the range comes. Waits for no write that is under way and holds none up: of such a one it may tell or not.
    Layers {
        offset: u64,
        len: u64,
        /// Whether what is in no layer of its own is looked for in what the device stands on.
        with_base: bool,
        /// The caller needs only the layers with a higher id. The device may report all other blocks as in no layer, so
        /// that the cost follows the changes since this layer was frozen.
        above: Option<LayerId>,
    },
}

#[derive(Clone, Debug)]
pub struct BlockRequest {
    /// The submitter's own number, handed back in [`Completions::complete`].
    pub tag: u64,
    pub op: BlockOp,
}

/// A stretch of a device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    /// Bytes.
    pub len: u64,
    /// Whether it has space of its own; a hole has none.
    pub allocated: bool,
    /// Whether it surely reads as zeroes.
    pub zero: bool,
}

/// A stretch of a device that one layer has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LayerExtent {
    /// Bytes.
    pub len: u64,
    /// The highest layer in which it was ever written or zeroed; `None` where it was in none.
    pub layer: Option<LayerPlace>,
    /// Whether that layer has data; else it reads as zeroes.
    pub has_data: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LayerPlace {
    pub id: LayerId,
    /// How many layers lie above it, those of the device itself before those of what it stands on.
    pub depth: u32,
}

#[derive(Clone, Debug)]
pub enum BlockReply {
    Done,
    /// Exactly the bytes asked for, in order; in pieces, so that nobody copies them together.
    Data(Vec<Bytes>),
    /// From the beginning of the range; at least one, neighbours differ; together at most the range.
    Extents(Vec<Extent>),
    /// The same for [`BlockOp::Layers`].
    Layers(Vec<LayerExtent>),
    /// Of a [`BlockOp::Fill`]. Busy: clients with small requests are at work where it was done.
    Filled {
        is_busy: bool,
    },
}

/// Why a device refused or failed a request; a front end maps it to its protocol's errors.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BlockError {
    #[error("the pool is full")]
    NoSpace,
    #[error("the device is read-only")]
    ReadOnly,
    #[error("the request is outside the device")]
    OutOfRange,
    #[error("the attachment was taken over or the volume deleted")]
    Fenced,
    #[error("no good copy of the data is left: {detail}")]
    Medium { detail: String },
    /// A write that must not be repeated has lost its reply, and its session was cut off until the volume had migrated.
    /// The range holds either the old data or the new.
    #[error("the volume has migrated, and the old pool no longer knows whether this was written")]
    OutcomeUnknown,
    #[error("the range to fill has already been written")]
    Written,
    /// `at`: the first byte, counted from the beginning of the range.
    #[error("miscompare at byte {at} of the range")]
    Differs { at: u32 },
    #[error("the gateway is shutting down")]
    ShuttingDown,
}

/// What keeps a request from completing, at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// A limit on rates.
    Limit,
    /// An earlier request for the same bytes.
    Overlap,
    /// As many requests are under way as may be.
    Queue,
    /// The cluster's view, or the volume's present layers.
    Metadata,
    /// It has no primary, or takes no such requests now.
    Pg(PgId),
    /// There is none to the primary.
    Connection(OsdId),
    /// The primary has it.
    Osd(OsdId),
    /// What a linked clone stands on is being read.
    Base,
}

/// As `ashlar attach list` shows it.
impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Wait::Limit => f.write_str("QoS limit"),
            Wait::Overlap => f.write_str("overlapping request"),
            Wait::Queue => f.write_str("queue"),
            Wait::Metadata => f.write_str("metadata"),
            Wait::Pg(pg) => pg.fmt(f),
            Wait::Connection(osd) => write!(f, "connection to {osd}"),
            Wait::Osd(osd) => osd.fmt(f),
            Wait::Base => f.write_str("base"),
        }
    }
}

/// Where a device reports what it has done. Called from the device's threads; must not block.
pub trait Completions: Send + Sync {
    fn complete(&self, tag: u64, result: Result<BlockReply, BlockError>);

    /// Asked for by [`BlockDevice::tell_waits`], maybe by somebody else. Never after the request's completion.
    fn waits(&self, _tag: u64, _wait: Wait) {}
}

/// A disk that takes many requests at a time and completes them in any order. A request is never dropped: each gets exactly
/// one completion, maybe before `submit` returns. Requests whose ranges overlap take effect in the order of submission.
pub trait BlockDevice: Send + Sync {
    fn info(&self) -> DeviceInfo;

    /// Never blocks. The caller bounds how much it has in flight.
    fn submit(&self, request: BlockRequest, completions: &Arc<dyn Completions>);

    /// Has [`Completions::waits`] called soon for each request under way, if the device knows. Never blocks. Requests pay nothing for
    /// this until somebody asks.
    fn tell_waits(&self) {}
}
