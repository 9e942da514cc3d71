//! What Ashlar keeps although nobody has asked for it: the volumes in a pool's default bin, and undo snapshots. None of it
//! may make a write or a request fail, so the leader purges it first (node/pressure.rs).

use crate::state::volumes::backing::Backing;
use crate::state::volumes::layers::layer::LAYERS_MAX;
use crate::state::volumes::volume::{VOLUMES_MAX, VOLUMES_PER_POOL_MAX, Volume};
use crate::state::{ClusterState, Command, Outcome};
use ashlar_types::control::ControlError;
use ashlar_types::{LayerId, Name, PoolId, SnapshotId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

/// The last of this many parts of a limit is kept free. That is more than one request can create.
const LIMIT_PARTS: usize = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Expendable {
    Volume(VolumeId),
    Snapshot(SnapshotId),
}

impl Expendable {
    pub(crate) fn purge(all: impl IntoIterator<Item = Expendable>) -> Command {
        let (mut volumes, mut snapshots) = (Vec::new(), Vec::new());
        for one in all {
            match one {
                Expendable::Volume(id) => volumes.push(id),
                Expendable::Snapshot(id) => snapshots.push(id),
            }
        }
        Command::MakeRoom { volumes, snapshots }
    }
}

#[derive(Debug)]
pub(crate) struct Candidate {
    pub(crate) what: Expendable,
    pub(crate) pool: PoolId,
    /// The layers that it keeps, alone or with other candidates.
    pub(crate) layers: Vec<LayerId>,
}

#[derive(Debug, Default)]
pub(crate) struct Candidates {
    pub(crate) oldest_first: Vec<Candidate>,
    /// The layers that are gone once all candidates are. A layer that is merged instead frees an unknown part of its blocks.
    pub(crate) layers: BTreeSet<LayerId>,
}

impl Volume {
    pub(in crate::state) fn is_expendable(&self) -> bool {
        self.bin.is_some_and(|bin| bin.is_default)
    }
}

impl ClusterState {
    /// A volume counts until its PGs have dropped it.
    pub(crate) fn has_expendable(&self) -> bool {
        !self.volumes.census.expendable.is_empty() || !self.volumes.undo.is_empty()
    }

    pub(in crate::state) fn make_room(&mut self, volumes: &[VolumeId], snapshots: &[SnapshotId]) -> Outcome {
        snapshots.iter().for_each(|id| self.drop_undo(*id));
        for id in volumes {
            // It may have been restored since the leader chose it.
            if self.is_in_bin(*id) && self.volumes.table[id].is_expendable() {
                self.end(*id);
            }
        }
        self.done()
    }

    /// A secure deletion must not wait for the deleted clones of its volume to expire.
    pub(super) fn purge_expendable_clones(&mut self, of: VolumeId) {
        let Some(backing) = self.backings().get(&of) else { return };
        let clones: Vec<VolumeId> = backing.clones.values().flatten().copied().collect();
        for clone in clones {
            if self.goes_with_expendable(self.backing(clone)) {
                self.purge_expendable_clones(clone);
                let _ = self.make_room(&[clone], &[]);
            }
        }
    }

    /// Whether nothing is left of the volume once all that is expendable has been purged.
    fn goes_with_expendable(&self, backing: &Backing) -> bool {
        backing.floor.closed
            || (self.volumes.census.expendable.contains(&backing.id) || self.is_kept(backing))
                && backing.clones.values().flatten().all(|id| self.goes_with_expendable(self.backing(*id)))
    }

    /// The layers of a volume that only expendable volumes and snapshots read.
    fn expendable_layers(&self, backing: &Backing) -> BTreeSet<LayerId> {
        let stays = |clone: &VolumeId| !self.goes_with_expendable(self.backing(*clone));
        let cloned = backing.clones.iter().filter(|(_, clones)| clones.iter().any(stays));
        let mut tips: Vec<LayerId> = cloned.map(|(layer, _)| *layer).collect();
        if !self.volumes.census.expendable.contains(&backing.id) && !self.is_kept(backing) {
            let snapshots =
                self.volumes.table.get(&backing.id).into_iter().flat_map(|volume| volume.snapshots.values());
            let lasting = snapshots.filter(|snapshot| self.unused_undo(snapshot.id).is_none());
            tips.extend(lasting.map(|snapshot| snapshot.layer).chain([backing.top]));
            tips.extend(self.mode_base(backing.id).into_iter().chain(backing.arriving_tips()));
        }
        &self.layers_in_use(backing.id) - &self.layers_below(tips.into_iter())
    }

    fn expendable_volumes(&self) -> impl Iterator<Item = &Volume> {
        self.volumes
            .census
            .expendable
            .iter()
            .map(|id| &self.volumes.table[id])
            .filter(|volume| !self.backing_of(volume).floor.closed)
    }

    /// Visits all that is expendable, and the ancestors of expendable clones.
    pub(crate) fn purge_candidates(&self) -> Candidates {
        let mut known: BTreeMap<VolumeId, BTreeSet<LayerId>> = BTreeMap::new();
        let mut below = |id: VolumeId, tip: Option<LayerId>| -> Vec<LayerId> {
            let layers = known.entry(id).or_insert_with(|| self.expendable_layers(self.backing(id)));
            match tip {
                Some(tip) => self.chain(tip).take_while(|layer| layers.contains(layer)).collect(),
                None => layers.iter().copied().collect(),
            }
        };
        let mut found = Vec::new();
        for volume in self.expendable_volumes() {
            let mut layers = below(volume.id(), None);
            for origin in self.origins(self.backing_of(volume)) {
                layers.extend(below(origin.volume, Some(origin.layer)));
            }
            let candidate =
                Candidate { what: Expendable::Volume(volume.id()), pool: self.backing_of(volume).pool, layers };
            found.push((volume.bin.map_or(0, |bin| bin.deleted_at), candidate));
        }
        for (id, record) in &self.volumes.undo {
            let Some((volume, snapshot)) = self.unused_undo(*id) else { continue };
            let mut layers = below(volume.id(), Some(snapshot.layer));
            if layers.is_empty() {
                layers.push(snapshot.layer);
            }
            let candidate = Candidate { what: Expendable::Snapshot(*id), pool: self.backing_of(volume).pool, layers };
            found.push((record.kept_at, candidate));
        }
        found.sort_by_key(|(at, candidate)| (*at, candidate.what));
        Candidates {
            oldest_first: found.into_iter().map(|(_, candidate)| candidate).collect(),
            layers: known.into_values().flatten().collect(),
        }
    }

    /// Whether the layer is being dropped or merged, or is gone.
    pub(crate) fn is_being_freed(&self, layer: LayerId) -> bool {
        let backing = self.volume_of_layer(layer).map(|id| self.backing(id));
        backing.is_none_or(|backing| backing.retiring.contains(&layer)) || self.is_merging(layer)
    }

    /// Whether purging this would help to stay below a limit on volumes, layers or records that is nearly reached.
    pub(crate) fn crowds(&self, candidate: &Candidate) -> bool {
        let is_near = |count: usize, most: usize| count > most - most / LIMIT_PARTS;
        is_near(self.volumes.layers.len(), LAYERS_MAX)
            || matches!(candidate.what, Expendable::Volume(_))
                && (is_near(self.backings().len(), VOLUMES_MAX)
                    || is_near(self.volumes.census.volumes.of(candidate.pool), VOLUMES_PER_POOL_MAX)
                    || self.access.records().is_near_limit(is_near))
    }

    /// Makes the caller of a request that has outrun the leader's purges wait for them, instead of refusing it.
    pub(in crate::state) fn wait_for_purge(&self, pool: Option<PoolId>) -> Result<(), ControlError> {
        let is_there = |id: &VolumeId| pool.is_none_or(|pool| self.backing(*id).pool == pool);
        if self.volumes.census.expendable.iter().any(is_there) { Err(ControlError::Busy) } else { Ok(()) }
    }

    /// If a pool has volumes, and purges would remove them all, the volumes that are still to be purged for that.
    pub(crate) fn expendable_remains_of(&self, name: &Name) -> Option<Vec<Expendable>> {
        let pool = self.pool_for_volume(Some(name)).ok().filter(|pool| self.volumes.census.volumes.of(*pool) > 0)?;
        if !self.backings().values().filter(|it| it.pool == pool).all(|backing| self.goes_with_expendable(backing)) {
            return None;
        }
        let is_there = |id: VolumeId| self.backing(id).pool == pool;
        let keeps_it =
            |id: &VolumeId| is_there(*id) || self.origins(self.backing(*id)).any(|origin| is_there(origin.volume));
        Some(self.expendable_volumes().map(Volume::id).filter(keeps_it).map(Expendable::Volume).collect())
    }
}
