//! The inputs and outputs of an OSD core.

use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::history::DiskEvidence;
use ashlar_types::view::ClusterView;
use ashlar_types::{BootId, OsdId};
use ashlar_wire::Message;
use bytes::Bytes;

/// An inbound connection. The shell assigns the numbers, which are unique in a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnId(pub u64);

/// A disk operation in flight. The core assigns the numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IoId(pub u64);

/// An operation on the OSD's disk. Offsets and lengths are multiples of 4096. Concurrent operations take effect in any
/// order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskOp {
    /// Writes the pieces contiguously. Each is a multiple of 512 bytes long, and is aligned to 512 bytes in memory if
    /// the shell received or allocated it that way. The shell copies pieces that its disk does not accept.
    ///
    /// With `through`, the data is on stable storage at completion, without a flush (FUA). That implies nothing about
    /// other writes.
    Write {
        at: u64,
        data: Vec<Bytes>,
        through: bool,
    },
    Read {
        at: u64,
        len: u32,
    },
    /// Everything whose write completed before this was submitted is on stable storage when it completes.
    Flush,
    /// The disk may forget this range.
    Discard {
        at: u64,
        len: u64,
    },
}

/// The bytes of a read; empty for everything else.
pub type DiskResult = Result<Bytes, DiskError>;

/// An error from the operating system. It is never retried: a failed write or flush latches the store
/// (docs/internals/replication.md#store).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind:?} (os error {code:?})")]
pub struct DiskError {
    pub kind: std::io::ErrorKind,
    pub code: Option<i32>,
}

/// An input of an OSD core.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "handed over one at a time, never kept in bulk")]
pub enum Event {
    /// The first event, after which the store is mounted.
    Start,
    Disk(IoId, DiskResult),
    /// A message on a connection that a client or another OSD opened. The first is its hello. Replies leave on the same
    /// connection.
    Received(ConnId, Message),
    Closed(ConnId),
    /// The connection that this OSD opened to another one is established, so the hello can be sent.
    LinkUp(OsdId),
    /// The link broke or could not be established, and its messages are lost. The core requests a new link when it
    /// needs one.
    LinkDown(OsdId),
    /// A reply on the connection that this OSD opened.
    LinkReceived(OsdId, Message),
    /// What changed in the cluster view (or all of it).
    View(ClusterView),
    /// The answer to `Action::Control`.
    ControlResult(u64, Result<ControlReply, ControlError>),
    /// The time asked for by `Action::WakeAt` has come. May come early or needlessly.
    Timer,
    /// The shell is about to send a heartbeat. Other periodic reports use this wake-up instead of timers of their own.
    Beat,
}

/// An output of an OSD core. The order within a step means nothing for durability, but messages to one receiver are
/// sent in the order of their actions.
#[derive(Clone, Debug)]
pub enum Action {
    Disk(IoId, DiskOp),
    /// An operation on the cache device of a hybrid OSD, other than a discard. [`Event::Disk`] completes it.
    Flash(IoId, DiskOp),
    Send(ConnId, Message),
    Close(ConnId),
    /// Open a connection to this OSD process, replacing any existing one. `LinkUp` or `LinkDown` follows.
    Link {
        osd: OsdId,
        boot: BootId,
        address: String,
    },
    LinkSend(OsdId, Message),
    /// Send a request to the metadata service. `ControlResult` follows with the same number. If the shell loses the
    /// request, the core retries.
    Control(u64, ControlRequest),
    /// Call again with `Event::Timer` at this time; replaces the time asked for before.
    WakeAt(ashlar_types::Tick),
    /// The store is mounted, and reports whether it found damage. The daemon now registers with the metadata service.
    Mounted {
        damaged: bool,
        evidence: Box<DiskEvidence>,
    },
    /// The disk failed or an operator must act: stop this process. The text says what and where.
    Fail(String),
    /// A warning for the operator.
    Warn(String),
}
