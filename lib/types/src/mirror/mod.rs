//! Mirrors between two clusters, as each cluster's metadata service stores them (docs/internals/mirroring.md).
//!
//! These types are stored by field name, and also travel between clusters. Times are milliseconds since 1970, by the
//! clock of the cluster that stores them.

mod change;
mod list;
mod status;

pub use change::{MirrorAction, MirrorChange, MirrorContact, NewPoint};
pub use list::{Link, MirrorList, MirrorQuery};
pub use status::MirrorState;

use crate::qos::Qos;
use crate::tagged::is_default;
use crate::{DiskName, Name, Revision, SectorSize, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The gateway names of the workers that write to replicas begin with this.
pub const WORKER_PREFIX: &str = "mirror:";

/// Random, and the same in both clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MirrorId(pub u64);

/// Random, so that equal ids mean equal contents even after a cluster has been restored to an earlier state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PointId(pub u64);

impl fmt::Display for MirrorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Display for PointId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl PointId {
    /// Stands for a peer's data that is in no point. No point has this id.
    pub const UNKNOWN: PointId = PointId(0);

    /// The name of the point's snapshot on each volume, in both clusters.
    pub fn snapshot(self) -> Name {
        Name::new(&format!("mirror-{self}")).expect("letters, digits and a hyphen")
    }

    pub fn disk(self, volume: &Name) -> DiskName {
        DiskName { volume: volume.clone(), snapshot: Some(self.snapshot()) }
    }
}

/// One cluster's side of a mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirror {
    pub id: MirrorId,
    /// The name of the group, or of the only volume.
    pub name: Name,
    pub peer: Name,
    /// In the same order in both clusters.
    pub members: Vec<Member>,
    pub settings: MirrorSettings,
    pub role: MirrorRole,
    /// Rises with every promotion, so that a handover is used only once.
    pub term: u64,
    /// Oldest first.
    pub points: Vec<Point>,
    pub peer_view: PeerView,
    pub created_at: u64,
    /// The replica has every write that was acknowledged before this time. `None` until the first copy is complete.
    pub current_at: Option<u64>,
    /// The last change of any field but `current_at`.
    pub revision: Revision,
    #[serde(default, skip_serializing_if = "is_default")]
    pub incoming: Option<Incoming>,
    /// The operator has allowed this replica to follow a source from which it has diverged.
    #[serde(default, skip_serializing_if = "is_default")]
    pub resync: Option<Resync>,
    /// A restore of the metadata has left this replica without points, and with writes that it accepted as a primary.
    /// Only an operator's resync lets it follow the peer.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_own_writes: bool,
    /// Until this time, the replica asks the primary to hand its role over.
    #[serde(default, skip_serializing_if = "is_default")]
    pub claim_until: u64,
    /// The operator has asked for a point now.
    #[serde(default, skip_serializing_if = "is_default")]
    pub wants_point: bool,
    /// Points that are being verified, each with the time until which it is not deleted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub holds: Vec<(PointId, u64)>,
    /// Snapshots with data that left the mirror's history. Only an operator deletes them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub kept: Vec<Name>,
    /// Why this side's last step failed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub trouble: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub last_transfer: Option<Traffic>,
    /// The sum of all complete transfers to this side.
    #[serde(default, skip_serializing_if = "is_default")]
    pub received: Traffic,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub name: Name,
    /// `None` until a replica's volumes are created, and after a mirror has ended. The name may then be another volume's.
    pub volume: Option<VolumeId>,
    /// On a source, the volume's labels. On a replica, those that it last copied.
    #[serde(default, skip_serializing_if = "is_default")]
    pub labels: BTreeMap<String, String>,
    /// Likewise.
    #[serde(default, skip_serializing_if = "is_default")]
    pub settings: VolumeSettings,
}

/// What a replica's volume takes from its source besides the data and the labels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeSettings {
    #[serde(skip_serializing_if = "is_default")]
    pub wipe_freed: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub qos: Qos,
    /// It takes effect only when the volume is created.
    #[serde(skip_serializing_if = "is_default")]
    pub sector_size: SectorSize,
    /// The replica is then encrypted too, with a key of its own.
    #[serde(skip_serializing_if = "is_default")]
    pub encrypted: bool,
}

/// Set on the primary, and copied to the replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorSettings {
    pub rpo_seconds: u64,
    /// How many delivered points each side keeps.
    pub keep: u32,
    /// The pool in which the peer creates the replica.
    pub pool: Option<Name>,
    /// Documents that other services need after a failover, such as schedules. They must not contain secrets.
    #[serde(default, skip_serializing_if = "is_default")]
    pub notes: BTreeMap<String, String>,
}

impl MirrorSettings {
    pub const RPO_SECONDS_MIN: u64 = 5;
    pub const RPO_SECONDS_MAX: u64 = 30 * 24 * 3600;
    pub const KEEP_MAX: u32 = 100;
    /// For each volume of the mirror.
    pub const NOTES_BYTES_MAX: usize = 8 << 10;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorRole {
    /// The only role in which clients can attach the volumes.
    Primary,
    /// A former primary that offers its final point. With `hand_over`, the peer promotes itself once it has that point.
    Demoted {
        hand_over: bool,
    },
    Replica,
    /// The volumes are released. The record stays to tell the peer to delete its replica.
    Ended,
}

impl MirrorRole {
    /// Whether a replica may copy this side's points.
    pub fn is_source(self) -> bool {
        matches!(self, MirrorRole::Primary | MirrorRole::Demoted { .. })
    }

    pub fn word(self) -> &'static str {
        match self {
            MirrorRole::Primary => "primary",
            MirrorRole::Demoted { .. } => "demoted",
            MirrorRole::Replica => "replica",
            MirrorRole::Ended => "ended",
        }
    }
}

/// A crash-consistent state of all volumes of a mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    pub id: PointId,
    pub taken_at: u64,
    /// The size of each member, in bytes. A point lacks the members that were added after it.
    pub sizes: Vec<u64>,
}

/// The peer's side of a mirror, as last observed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerView {
    /// The peer has not been reached since this side last changed its role.
    Unknown,
    /// The peer does not have the mirror.
    Missing,
    Known(PeerState),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerState {
    pub role: MirrorRole,
    pub term: u64,
    pub points: Vec<PointId>,
    pub is_resyncing: bool,
    /// The bytes of data that its unfinished transfer has written.
    pub incoming_bytes: Option<u64>,
    pub trouble: Option<String>,
}

/// A point that is partly written to the top layers of a replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incoming {
    /// `None` for a full copy, which starts from empty volumes.
    pub base: Option<PointId>,
    pub point: Point,
    /// The gateway name under which the volumes are attached.
    pub worker: String,
    /// Everything before this position is durable.
    pub cursor: Cursor,
    pub traffic: Traffic,
    /// The point did not fit into the pool, and what had been written is dropped. `traffic` is that of the failed
    /// attempt.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_discarded: bool,
}

impl Incoming {
    /// The bytes of data that the top layers hold.
    pub fn staged_bytes(&self) -> u64 {
        if self.is_discarded { 0 } else { self.traffic.data_bytes }
    }
}

/// A position in the volumes of a mirror. The end of a member is written as the start of the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Cursor {
    pub member: u32,
    pub offset: u64,
}

impl Cursor {
    pub fn end_of(point: &Point) -> Cursor {
        Cursor { member: point.sizes.len() as u32, offset: 0 }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    pub data_bytes: u64,
    pub zero_bytes: u64,
    /// After compression, and without TLS.
    pub link_bytes: u64,
    pub millis: u64,
}

impl std::ops::AddAssign for Traffic {
    fn add_assign(&mut self, other: Traffic) {
        self.data_bytes = self.data_bytes.saturating_add(other.data_bytes);
        self.zero_bytes = self.zero_bytes.saturating_add(other.zero_bytes);
        self.link_bytes = self.link_bytes.saturating_add(other.link_bytes);
        self.millis = self.millis.saturating_add(other.millis);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resync {
    /// Start from the newest common point, if there is one.
    Difference,
    Full,
}
