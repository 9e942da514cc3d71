//! Snapshots and groups of them, as the metadata service tells of them.

use crate::{LayerId, Name, SnapshotId, VolumeId};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotState {
    /// Its barrier is under way: a write that began before may still come into it.
    Creating,
    Available,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotInfo {
    pub id: SnapshotId,
    pub name: Name,
    pub volume: VolumeId,
    pub volume_name: Name,
    /// Bytes that the volume had.
    pub size: u64,
    /// Seconds since 1970, as its maker said.
    pub taken_at: u64,
    pub state: SnapshotState,
    /// The layer that it froze, and those below it, in order.
    pub layers: Vec<LayerId>,
    /// With which others it was taken at one moment.
    pub group: Option<Name>,
    /// When an undo snapshot is deleted at the latest, in seconds since 1970. `None` for all other snapshots.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<u64>,
}

/// What replaces the contents that an undo snapshot keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Replacement {
    Revert,
    Restore,
    Reimage,
    Shrink,
}

impl Replacement {
    /// Part of the snapshot's name. The log is replayed through it, so it must not change.
    pub fn word(self) -> &'static str {
        match self {
            Replacement::Revert => "revert",
            Replacement::Restore => "restore",
            Replacement::Reimage => "reimage",
            Replacement::Shrink => "shrink",
        }
    }
}

/// Snapshots of several volumes, taken at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotGroupInfo {
    pub name: Name,
    /// Seconds since 1970, as its maker said.
    pub taken_at: u64,
    /// Available when all its snapshots are.
    pub state: SnapshotState,
    /// Those that are left, by volume.
    pub snapshots: Vec<SnapshotInfo>,
    /// So many more are of volumes in the bin.
    pub in_bin: u64,
    /// Volumes that were named and are independent disks; only in the answer to who has it taken.
    pub left_out: Vec<Name>,
}
