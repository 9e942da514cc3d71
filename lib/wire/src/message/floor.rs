//! A barrier's floor is made durable at the members (docs/internals/replication.md#fencing), and is relayed to the
//! primaries if the metadata service fails.

use super::Outcome;
use ashlar_types::history::Position;
use ashlar_types::view::{Fences, Floor};
use ashlar_types::{Epoch, PgId, PoolId, VolumeId};

/// A barrier's floor (and the volume and layers that end with it), told by the primary to the members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaiseFloor {
    pub pg: PgId,
    pub epoch: Epoch,
    pub barrier: u64,
    pub fences: Fences,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FloorRaised {
    pub pg: PgId,
    pub epoch: Epoch,
    pub barrier: u64,
    pub outcome: Outcome,
}

/// Sent by an OSD whose view has had pending barriers for too long. All fields describe that view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Relay {
    pub view: Position,
    /// All volumes with a barrier that is not known to have passed everywhere.
    pub waiting: Vec<VolumeId>,
    /// The PGs that the receiver leads. Empty if `floors` is.
    pub pgs: Vec<(PgId, Epoch)>,
    /// The barriers that wait for the receiver.
    pub floors: Vec<RelayedFloor>,
}

/// A barrier without the layers that it drops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayedFloor {
    pub barrier: u64,
    pub volume: VolumeId,
    pub pool: PoolId,
    pub floor: Floor,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayReply {
    /// As in the request.
    pub view: Position,
    /// The volumes whose older stacks all the named PGs of their pool refuse durably.
    pub passed: Vec<VolumeId>,
}
