//! What the newest backup of the metadata needs, and the volumes that it knows and can no longer restore. The disks tell
//! a restore where a volume has moved (volumes/restore/moves.rs), but they hold no keys, and do not describe pools.

use crate::state::ClusterState;
use ashlar_types::tagged::is_default;
use ashlar_types::{Name, PoolId, VolumeId};
use serde::{Deserialize, Serialize};

/// A backup knows the volumes and their keys, and the pools, below these ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    volumes: VolumeId,
    pools: PoolId,
    /// The oldest version of the master key that wraps keys in the backup, or else its newest. 0 if it has none.
    #[serde(default, skip_serializing_if = "is_default")]
    master_key: u32,
}

impl ClusterState {
    /// What a backup of this state covers.
    pub(crate) fn present_coverage(&self) -> Coverage {
        let volumes = self.keys_to_create().next().unwrap_or(VolumeId(self.next.volume));
        let in_use = self.master_keys().find(|master| self.volumes.census().keys.count(master.version) > 0);
        let master_key = in_use.map(|master| master.version).or(self.keys.newest_version()).unwrap_or(0);
        Coverage { volumes, pools: PoolId(self.next.pool), master_key }
    }

    /// Whether the newest backup is from after all keys had left this version of the master key and the older ones.
    pub(in crate::state) fn has_backup_beyond(&self, version: u32) -> bool {
        self.coverage.is_some_and(|coverage| coverage.master_key > version)
    }

    /// It visits only the volumes that are newer than the backup.
    pub(crate) fn uncovered_volumes(&self) -> impl Iterator<Item = &Name> {
        self.coverage.into_iter().flat_map(move |Coverage { volumes, pools, .. }| {
            let newer = self.volumes.table().range(volumes..);
            let moved = newer.filter(move |it| {
                it.stable_id.first_backing() < volumes && self.is_listed(it) && !self.backing_of(it).floor.closed
            });
            moved
                .filter(move |it| self.backing_of(it).key.is_some() || self.backing_of(it).pool >= pools)
                .map(|it| &it.name)
        })
    }
}
