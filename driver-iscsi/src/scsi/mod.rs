//! What a disk answers to SCSI's commands (SAM-5, SPC-4, SBC-3): no I/O, no async, no clock.
//! A command is admitted by its [`LogicalUnit`], or refused at once. It then is a [`Task`], which the server carries from step to step: each [`Progress`]
//! says what is to be done outside, and its outcome leads to the next, until [`Progress::Done`].
//! S1: a command is held to the reservations when it is admitted, when it begins, and before each further operation on a device.
//! S2: no range reaches a device that the device didn't have when it was last looked at.
//! S3: a reservation holds here only once it is durable, and is answered for only when nothing of those whom it keeps out is at a device any more.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod change;
mod compare;
mod copy;
mod copy_list;
mod copy_results;
mod inquiry;
mod limits;
mod mode;
mod opcode;
mod persistent;
mod persistent_in;
mod ports;
mod provisioning;
mod reserve;
mod sense;
mod state;
mod supported;
mod task;
#[cfg(test)]
mod tests;
mod transfer;
mod unit;
mod verify;
mod visit;

pub use limits::TRANSFER_BYTES_MAX;
pub use sense::{Field, Sense, SenseKey, code};
pub use task::Task;
pub use unit::LogicalUnit;
pub(crate) use unit::is_lun_0;

use ashlar_types::{BlockError, BlockOp, BlockReply};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The command descriptor block as it stands in a request. Longer ones exist (RFC 7143, 11.2.2.3), but none that this disk knows: their first 16 bytes
/// are enough to refuse them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cdb(pub [u8; 16]);

/// The name of a disk: NAA 6, IEEE Registered Extended (SPC-4, 7.8.6.6.5).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Naa(pub [u8; 16]);

/// An initiator port: `NAME,i,0xISID` (RFC 7143, 4.4.2).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct InitiatorPort {
    pub name: String,
    pub isid: [u8; 6],
}

/// A target port by its relative target port identifier, which is its portal group tag too: from 1, one for each gateway, and none is ever used for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TargetPort(pub u16);

/// An I_T nexus by its names. The same names after a loss of the session are the same nexus to persistent reservations.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Nexus {
    pub initiator: InitiatorPort,
    pub port: TargetPort,
}

/// A nexus while its session lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NexusId(u64);

/// What the disk says about itself, at every gateway the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub naa: Naa,
    /// The unit serial number (VPD page 80h): printable ASCII, at most 64 characters are shown.
    pub serial: String,
    /// The iSCSI name of the target.
    pub target_name: String,
    /// The target port groups; at least one.
    pub groups: Vec<PortGroup>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortGroup {
    pub id: u16,
    pub access: Access,
    pub ports: Vec<TargetPort>,
}

/// Asymmetric access states that implicit ALUA tells of (SPC-4, 5.15.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    ActiveOptimized = 0x0,
    ActiveNonOptimized = 0x1,
    Standby = 0x2,
    Unavailable = 0x3,
    Transitioning = 0xf,
}

/// What a command is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Concern {
    /// The way to the disk, and what every gateway knows of it.
    Path,
    /// The same, in an answer that also brings what the host has to be told of: unit attentions.
    News,
    /// The disk's size, which must be the same on all paths.
    Capacity,
    /// What is on the disk.
    Disk,
    /// Who may use the disk.
    Reservations,
}

/// What was reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reset {
    /// LOGICAL UNIT RESET
    LogicalUnit,
    /// TARGET WARM RESET and TARGET COLD RESET
    Target,
}

/// A reset as it is told to the sessions of other gateways. No two have the same port and revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastReset {
    pub kind: Reset,
    /// Of the gateway through which it came.
    pub port: TargetPort,
    /// Of the [`Reservations`] that were the first to have it.
    pub revision: u64,
}

/// What becomes of the commands of those whom a [`Progress::Drain`] speaks of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Abort {
    No,
    Yes,
}

/// What a command needs next.
#[derive(Clone, Debug)]
pub enum Progress {
    /// Of the disk itself; one at a time. Then [`Task::on_reply`].
    Device(BlockOp),
    /// Several at the same time, of the disk itself or of the one with this name, which a copy reaches by [`LogicalUnit::receive`]. Then [`Task::on_batch`].
    Batch {
        disk: Option<Naa>,
        ops: Vec<BlockOp>,
    },
    /// Make this durable, and obeyed at every other gateway. Then [`Task::on_kept`].
    Keep(Box<Reservations>),
    /// Wait until each operation on a device has been answered that commands of these have asked for, or are asking for right now. `Abort::Yes`: abort their
    /// commands too, but bring a `Keep` to its end. Then [`Task::on_drained`].
    Drain(Vec<NexusId>, Abort),
    Done(Response),
}

/// One for each operation of a [`Progress::Batch`], in their order.
pub type Answers = Result<Vec<Result<BlockReply, BlockError>>, Unreached>;

/// Why another disk was asked nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreached {
    #[error("the initiator has no session with that disk on this gateway, or another gateway owns the disk")]
    NotHere,
    #[error("the initiator's session with that disk does not permit the operation")]
    Refused,
}

/// Why reservations could not be made durable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeepError {
    /// Another gateway was first: `revision` is not the next one. The command is tried again with what holds. Older ones than it started from say that those were
    /// deleted.
    #[error("another gateway has changed the reservations")]
    Stale(Box<Reservations>),
    /// Maybe it was made durable, maybe not.
    #[error("the reservations cannot be stored at the moment")]
    Unavailable,
}

/// SAM-5, 5.3.1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Good = 0x00,
    CheckCondition = 0x02,
    ConditionMet = 0x04,
    Busy = 0x08,
    ReservationConflict = 0x18,
    TaskSetFull = 0x28,
    TaskAborted = 0x40,
}

/// The end of a command. `data` is all of the data-in; the transport cuts it to what the initiator expects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    pub status: Status,
    pub sense: Option<Sense>,
    pub data: Vec<Bytes>,
}

impl Response {
    pub fn good(data: Vec<Bytes>) -> Response {
        Response { status: Status::Good, sense: None, data }
    }

    /// Without data and without sense.
    pub fn bare(status: Status) -> Response {
        Response { status, sense: None, data: Vec::new() }
    }
}

impl From<Sense> for Response {
    fn from(sense: Sense) -> Response {
        Response { status: Status::CheckCondition, sense: Some(sense), data: Vec::new() }
    }
}

/// Persistent reservations (SPC-4, 5.13) and the older kind beside them (SPC-2, 5.5.1). The shell keeps them, so that they outlive gateways.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservations {
    /// One more with each change, whatever it is: a gateway that missed one is found out by it.
    pub revision: u64,
    /// PRGENERATION
    pub generation: u32,
    /// Whether the registrant who was last asked for it wants them to outlive a loss of power. They do in any case.
    pub aptpl: bool,
    /// In the order of their registration; one for each nexus.
    pub registrations: Vec<Registration>,
    pub reservation: Option<Reservation>,
    /// Who has reserved the disk with RESERVE (6) or (10). Ends with the session: whoever finds a gateway dead for good clears it for that gateway's port.
    pub reserved_by: Option<Nexus>,
    /// No reservation, but every gateway has to learn of it in the same way.
    #[serde(default)]
    pub reset: Option<LastReset>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    pub nexus: Nexus,
    /// Never 0.
    pub key: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservation {
    pub kind: ReservationKind,
    /// Whose it is; of the kinds for all registrants, who made it.
    pub holder: Nexus,
}

/// SPC-4, table 212.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReservationKind {
    WriteExclusive = 0x1,
    ExclusiveAccess = 0x3,
    WriteExclusiveRegistrantsOnly = 0x5,
    ExclusiveAccessRegistrantsOnly = 0x6,
    WriteExclusiveAllRegistrants = 0x7,
    ExclusiveAccessAllRegistrants = 0x8,
}
