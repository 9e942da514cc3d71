//! The layers whose merge the leader has deferred (node/deferred_merges.rs).

use super::volumes_of;
use crate::state::{ClusterState, Outcome};
use ashlar_types::{LayerId, Revision, VolumeId};
use std::collections::BTreeSet;

impl ClusterState {
    /// Replaces the deferred layers of each volume. A merge that has begun continues.
    pub(in crate::state) fn merges_defer(&mut self, volumes: Vec<(VolumeId, Vec<LayerId>)>) -> Outcome {
        for (volume, layers) in volumes {
            if layers.is_empty() {
                self.volumes.mirrors.deferred.remove(&volume);
            } else {
                self.volumes.mirrors.deferred.insert(volume, layers);
            }
            if self.backings().contains_key(&volume) {
                self.revise_merges(volume);
            }
        }
        self.done()
    }

    pub(crate) fn deferred_layers(&self, volume: VolumeId) -> &[LayerId] {
        self.volumes.mirrors.deferred.get(&volume).map_or(&[], Vec::as_slice)
    }

    /// The volumes whose deferred layers may be outdated, given that they were reviewed at `since`.
    pub(crate) fn volumes_to_review(&self, since: Revision) -> BTreeSet<VolumeId> {
        let changed = self.mirrors().filter(|mirror| mirror.revision > since).flat_map(volumes_of);
        let merging = self.volumes.merges.pending.values().map(|merge| merge.volume).filter(|id| self.may_defer(*id));
        let released = self.volumes.mirrors.deferred.keys().copied().filter(|id| !self.may_defer(*id));
        changed.chain(merging).chain(released).collect()
    }

    /// A volume that wipes freed blocks must not keep overwritten data.
    fn may_defer(&self, volume: VolumeId) -> bool {
        self.volumes.mirrors.of_volume.contains_key(&volume) && !self.wipes_freed(volume)
    }

    /// The frozen layers of a mirrored volume, each with the one above it. Those of users' snapshots merge as usual.
    pub(crate) fn deferrable_layers(&self, id: VolumeId) -> Vec<(LayerId, LayerId)> {
        let Some(mirror) = self.mirror_of(id).filter(|_| self.may_defer(id)) else { return Vec::new() };
        let volume = &self.volumes.table[&id];
        let points: BTreeSet<_> = mirror.points.iter().map(|point| point.id.snapshot()).collect();
        let of_users = volume.snapshots.values().filter(|snapshot| !points.contains(&snapshot.name));
        let of_users: BTreeSet<LayerId> = of_users.map(|snapshot| snapshot.layer).collect();
        let pairs = self.chain(self.backing_of(volume).top).skip(1).zip(self.chain(self.backing_of(volume).top));
        pairs.filter(|(layer, _)| !of_users.contains(layer) && !self.is_merging(*layer)).collect()
    }
}
