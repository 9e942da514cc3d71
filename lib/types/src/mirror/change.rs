//! The commands that change a mirror.

use super::{
    Cursor, Member, Mirror, MirrorId, MirrorSettings, PeerView, Point, PointId, Resync, Traffic, VolumeSettings,
};
use crate::control::ControlRequest;
use crate::{Name, Revision};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorChange {
    pub id: MirrorId,
    /// Names a new mirror. Otherwise it serves only messages and the audit trail.
    pub name: Name,
    /// If set, the change is refused with a conflict unless the mirror still has this revision.
    pub expected: Option<Revision>,
    /// The sender's time.
    pub at: u64,
    pub action: MirrorAction,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorAction {
    /// Creates the primary side.
    Enable {
        peer: Name,
        volumes: Vec<Name>,
        settings: MirrorSettings,
    },
    /// Changes the given settings, on the primary.
    Set {
        rpo_seconds: Option<u64>,
        keep: Option<u32>,
        pool: Option<Name>,
    },
    /// Sets or removes a note, on the primary.
    Note {
        key: String,
        value: Option<String>,
    },
    /// Asks the primary for a point without waiting for the interval.
    Sync,
    /// Stops writes, and takes the final point unless nothing can have been written. `force` fences attached clients.
    Demote {
        point: PointId,
        hand_over: bool,
        force: bool,
    },
    /// Makes this side the primary, at its newest point or at the given one. Without `force`, it must have the final
    /// point of a demoted peer.
    Promote {
        force: bool,
        point: Option<PointId>,
    },
    /// Asks the primary to hand over, until the given time.
    Claim {
        until: u64,
    },
    /// Lets a side that is not the primary follow the peer. Its diverged points become ordinary snapshots.
    Resync(Resync),
    /// Releases this side's volumes. A replica's have the contents of its newest point. Those of an unfinished first
    /// copy go to the bin.
    Disable {
        delete_replica: bool,
    },
    /// Adds a volume to the primary, and takes the first point that has it.
    Add {
        volume: Name,
        point: PointId,
    },
    /// Keeps a point until the given time.
    Hold {
        point: PointId,
        until: u64,
    },

    /// Creates the replica side, as yet without volumes.
    Adopt {
        peer: Name,
        volumes: Vec<Name>,
        settings: MirrorSettings,
    },
    /// Stores the peer's state, and deletes the points that it makes unnecessary.
    Observe {
        view: PeerView,
        settings: Option<MirrorSettings>,
    },
    /// Gives a replica the labels and settings of each of the source's members.
    Configure {
        labels: Vec<BTreeMap<String, String>>,
        settings: Vec<VolumeSettings>,
    },
    /// Gives a replica the source's members, each with its size. It lets go of other members first, and then has to be
    /// asked again.
    Follow {
        members: Vec<(Member, u64)>,
        /// The pool for new volumes. The default is that of the others.
        pool: Option<Name>,
    },
    Take {
        point: PointId,
    },
    /// Starts or resumes a transfer, fences the previous worker and attaches the volumes to this one.
    Begin {
        new: NewPoint,
        worker: String,
    },
    Progress {
        worker: String,
        cursor: Cursor,
        traffic: Traffic,
    },
    /// Turns the complete transfer into a point of all volumes.
    Commit {
        worker: String,
        traffic: Traffic,
    },
    /// Frees the space of a transfer that does not fit. During a resync, the diverged points become ordinary snapshots,
    /// which an operator can delete.
    Discard {
        worker: String,
        traffic: Traffic,
    },
    /// Deletes a source's point that did not fit into the replica, which has moved on to a later one.
    Skip {
        point: PointId,
    },
    Trouble {
        text: Option<String>,
    },
    /// Deletes a replica whose primary has asked for that.
    DeleteReplica,
}

/// What a replica needs to start receiving a point.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewPoint {
    pub base: Option<PointId>,
    pub point: Point,
    /// The pool for volumes that do not exist yet.
    pub pool: Option<Name>,
    /// The labels of each member.
    pub labels: Vec<BTreeMap<String, String>>,
}

impl MirrorAction {
    /// Whether the action can put volumes of a replica into the bin.
    pub fn may_delete_volumes(&self) -> bool {
        use MirrorAction as A;
        matches!(self, A::Disable { .. } | A::DeleteReplica | A::Follow { .. } | A::Promote { .. })
    }

    /// Whether the action recurs in normal operation, and would flood the audit trail.
    pub fn is_routine(&self) -> bool {
        use MirrorAction as A;
        matches!(
            self,
            A::Observe { .. }
                | A::Take { .. }
                | A::Begin { .. }
                | A::Progress { .. }
                | A::Commit { .. }
                | A::Discard { .. }
                | A::Skip { .. }
                | A::Trouble { .. }
                | A::Hold { .. }
        )
    }
}

impl Mirror {
    /// An unconditional change of this mirror.
    pub fn change(&self, at: u64, action: MirrorAction) -> MirrorChange {
        MirrorChange { id: self.id, name: self.name.clone(), expected: None, at, action }
    }
}

impl From<MirrorChange> for ControlRequest {
    fn from(change: MirrorChange) -> ControlRequest {
        ControlRequest::MirrorChange(Box::new(change))
    }
}

/// The result of comparing all mirrors with a peer. One small log entry confirms any number of idle mirrors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorContact {
    /// At `current_at`, every mirror that has not changed since `revision` was up to date, except those in `behind`.
    Reached {
        at: u64,
        current_at: u64,
        revision: Revision,
        behind: Vec<MirrorId>,
    },
    Failed {
        trouble: String,
    },
}
