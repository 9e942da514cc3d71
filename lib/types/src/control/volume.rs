//! Volumes as the metadata service tells of them: their settings, what a clone stands on, and those in the bin.

use super::{AttachmentInfo, ControlRequest, SnapshotInfo, VolumeProperties};
use crate::owner::Owner;
use crate::qos::Qos;
use crate::{LayerId, Name, PoolId, StableId, StackRevision, VolumeId, VolumeIdentity};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeState {
    /// The OSDs are being told to keep its space free. It ends by itself: if they can't, the volume is gone.
    Creating,
    Available,
    Attached,
    /// Its chunks are being dropped by their PGs; it ends by itself.
    Deleting,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeInfo {
    /// Of its backing, which a move replaces.
    pub id: VolumeId,
    /// Read it with [`VolumeInfo::stable_id`].
    pub first_id: VolumeId,
    pub name: Name,
    /// Bytes.
    pub size: u64,
    pub pool: PoolId,
    pub pool_name: Name,
    pub state: VolumeState,
    pub placement_key: u64,
    pub stack_revision: StackRevision,
    /// Top first.
    pub layers: Vec<LayerId>,
    pub attachments: Vec<AttachmentInfo>,
    /// Of a clone. In a box, since most volumes are none and it would make each answer larger.
    pub origin: Option<Box<OriginInfo>>,
    /// Volumes that were cloned from its snapshots.
    pub clones: u64,
    pub provision: Provision,
    /// The OSDs are being told to keep its space free.
    pub is_reserving: bool,
    pub disk_mode: DiskMode,
    /// What it gives up is overwritten soon.
    pub wipe_freed: bool,
    #[serde(default, skip_serializing_if = "crate::tagged::is_default")]
    pub qos: Box<Qos>,
    /// The tenant that has the volume through the volume API.
    pub owner: Option<Box<Owner>>,
    pub properties: Box<VolumeProperties>,
}

impl VolumeInfo {
    /// The names that hosts see, such as its iSCSI name, are derived from this.
    pub fn stable_id(&self) -> StableId {
        StableId::of_first(self.first_id)
    }

    pub fn has_moved(&self) -> bool {
        self.id != self.first_id
    }

    /// `None` until the cluster has drawn the seed of its identities.
    pub fn identity(&self) -> Option<VolumeIdentity> {
        self.properties.identity
    }

    /// Whether both replies describe one volume, which may have been renamed or migrated between them.
    pub fn is_same_volume(&self, other: &VolumeInfo) -> bool {
        self.first_id == other.first_id && self.identity().zip(other.identity()).is_none_or(|(a, b)| a == b)
    }
}

/// What a volume was cloned from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OriginInfo {
    pub base: BaseLayer,
    pub volume_name: Name,
    /// `None` when the snapshot was deleted, or is in the bin.
    pub snapshot: Option<Name>,
    /// Whether the volume was deleted: it is in no list, and kept while clones stand on it or it is in the bin.
    pub deleted: bool,
}

/// What a linked clone stands on: a frozen layer of another volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BaseLayer {
    pub volume: VolumeId,
    pub layer: LayerId,
    /// Bytes that the snapshot had; the clone reads as zeroes beyond.
    pub size: u64,
}

/// What becomes of what is written to a volume, and whether it belongs to snapshots of several volumes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskMode {
    /// In snapshots of several volumes.
    #[default]
    Dependent,
    /// Left out of snapshots of several volumes.
    IndependentPersistent,
    /// Left out as well; and what an attachment has written goes with it.
    IndependentNonpersistent,
}

impl DiskMode {
    /// As people write it.
    pub fn word(self) -> &'static str {
        match self {
            DiskMode::Dependent => "dependent",
            DiskMode::IndependentPersistent => "independent-persistent",
            DiskMode::IndependentNonpersistent => "independent-nonpersistent",
        }
    }
}

/// When a volume gets its space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Provision {
    /// As it is written.
    #[default]
    Thin,
    /// At once, without being written: no write to it meets a full disk.
    Lazy,
    /// At once, and a job writes zeroes wherever nothing was ever written.
    Eager,
}

/// A volume that was deleted and can be brought back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BinInfo {
    pub id: VolumeId,
    /// That it had; others may have it by now.
    pub name: Name,
    /// Bytes.
    pub size: u64,
    pub pool_name: Name,
    /// Seconds since 1970.
    pub deleted_at: u64,
    pub expires_at: u64,
    pub snapshots: u64,
    /// Volumes that were cloned from its snapshots.
    pub clones: u64,
    /// As it would be shown if it were in the list, under the name that it had. `None`: the leader is of a version that doesn't tell.
    pub volume: Option<Box<VolumeInfo>>,
    pub own: Vec<SnapshotInfo>,
    /// Whether only the pool's default keeps it, so that it is purged early when space is short.
    #[serde(default, skip_serializing_if = "crate::tagged::is_default")]
    pub is_default: bool,
}

impl ControlRequest {
    /// The seconds for which the bin keeps a volume that no user has deleted.
    pub const CLEAN_UP_RETENTION: u64 = 7 * 24 * 60 * 60;

    /// The deletion for automatic clean-ups of a volume that may hold a user's data. The volume stays in the bin for a
    /// week, with its snapshots, whatever its pool's retention is. `at` is in seconds since 1970.
    pub fn clean_up_to_bin(name: Name, at: u64) -> ControlRequest {
        ControlRequest::VolumeToBin { name, with_snapshots: true, retention: Some(Self::CLEAN_UP_RETENTION), at }
    }
}
