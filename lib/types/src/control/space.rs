//! Space: what volumes and pools use, and how much more than there is may be promised.

use super::OsdUsage;
use crate::{OsdId, PoolId, VolumeId};
use serde::{Deserialize, Serialize};

/// What is used on the OSDs that the leader has heard, over all copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpaceReport {
    /// The requested volumes.
    pub volumes: Vec<(VolumeId, SpaceUse)>,
    /// Of all volumes of a pool, deleted ones too.
    pub pools: Vec<(PoolId, PoolSpace)>,
    /// Data of layers that no volume has: they are about to be dropped.
    pub orphaned: u64,
    pub osds: Vec<(OsdId, OsdUsage)>,
}

/// Bytes over all copies. The parts are disjoint: each block is of one layer, and each layer is in one part.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpaceUse {
    /// What was written since the newest snapshot, and what a non-persistent volume falls back to: nobody else has it.
    pub live: u64,
    /// Of layers that snapshots froze and that no clone needs.
    pub snapshots: u64,
    /// Of layers on which clones stand.
    pub shared: u64,
    /// Of layers that were given up and are being dropped.
    pub garbage: u64,
    /// What is kept free for it beyond what it has.
    pub reserved: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolSpace {
    pub used: SpaceUse,
    /// The sizes of its volumes, each as often as copies are kept.
    pub provisioned: u64,
    /// Bytes of the OSDs that keep its PGs.
    pub capacity: u64,
    pub over_commit: Option<OverCommit>,
    /// Seconds for which its volumes are kept when they are deleted; 0: not at all.
    pub retention: u64,
    /// Of `provisioned`: what lies in the bin. What only the default retention keeps counts in neither.
    pub in_bin: u64,
}

impl PoolSpace {
    /// What may be provisioned.
    pub fn provisioned_max(&self) -> Option<u64> {
        self.over_commit.map(|over_commit| over_commit.of(self.capacity))
    }
}

/// How much more volumes of a pool may be promised than its OSDs hold, in hundredths: 100 is as much as there is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OverCommit(pub u32);

impl OverCommit {
    /// What may be promised of so many bytes.
    pub fn of(self, bytes: u64) -> u64 {
        let most = u128::from(bytes) * u128::from(self.0) / 100;
        u64::try_from(most).unwrap_or(u64::MAX)
    }
}

/// The host's file system under an OSD's sparse file or a metadata directory, in bytes. It is reported, and never stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostSpace {
    pub total: u64,
    /// What an unprivileged process can still allocate.
    pub available: u64,
    /// Whether the daemon has run out of space there: an OSD refuses writes, and a metadata node uses its reserve file.
    pub is_full: bool,
}
