//! What the leader needs from the state to find idle mirrors (node/idle.rs).

use super::volumes_of;
use crate::state::ClusterState;
use ashlar_types::mirror::{MirrorId, PointId};
use ashlar_types::view::PgConfig;
use ashlar_types::{LayerId, PoolId, VolumeId};
use std::collections::BTreeSet;

/// The layers that hold every write to a mirror's volumes since its newest point.
#[derive(Debug)]
pub(crate) struct UnsentLayers {
    pub(crate) layers: Vec<LayerId>,
    pub(crate) pools: BTreeSet<PoolId>,
    point: PointId,
    /// Each volume with its top layer and its size.
    volumes: Vec<(VolumeId, LayerId, u64)>,
}

impl ClusterState {
    pub(crate) fn writable_mirrors(&self) -> &BTreeSet<MirrorId> {
        &self.volumes.mirrors.writable
    }

    /// Returns `None` if the mirror would need a point even with empty layers.
    pub(crate) fn unsent_layers(&self, id: MirrorId) -> Option<UnsentLayers> {
        let mirror = self.mirror(id).filter(|mirror| mirror.has_volumes())?;
        let point = mirror.newest()?;
        let snapshot = point.id.snapshot();
        let mut unsent = UnsentLayers { layers: vec![], pools: BTreeSet::new(), point: point.id, volumes: vec![] };
        for volume in volumes_of(mirror).map(|id| &self.volumes.table[&id]) {
            let frozen = volume.snapshots.get(&snapshot).filter(|frozen| frozen.size == volume.size)?;
            let above = self.chain(self.backing_of(volume).top).position(|layer| layer == frozen.layer)?;
            unsent.layers.extend(self.chain(self.backing_of(volume).top).take(above));
            unsent.pools.insert(self.backing_of(volume).pool);
            unsent.volumes.push((volume.id(), self.backing_of(volume).top, volume.size));
        }
        Some(unsent)
    }

    /// Whether `unsent` still covers all changes. Under the same top, merges move blocks only among its layers.
    pub(crate) fn has_same_unsent_layers(&self, id: MirrorId, unsent: &UnsentLayers) -> bool {
        let is_same = |(id, top, size): &(VolumeId, LayerId, u64)| {
            self.volumes.table.get(id).is_some_and(|volume| (self.backing_of(volume).top, volume.size) == (*top, *size))
        };
        let point = self.mirror(id).and_then(|mirror| mirror.newest());
        point.is_some_and(|point| point.id == unsent.point) && unsent.volumes.iter().all(is_same)
    }

    pub(crate) fn pool_configs(&self, pool: PoolId) -> impl Iterator<Item = &PgConfig> {
        self.placement.pgs().of_pool(pool)
    }
}
