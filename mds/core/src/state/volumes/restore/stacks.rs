//! Gives volumes the stacks that the OSDs have recorded, where those are newer than the backup's.

use crate::state::ClusterState;
use crate::state::restore::PoolFences;
use crate::state::volumes::backing::Backing;
use crate::state::volumes::layers::layer::LayerRecord;
use ashlar_types::control::DiskMode;
use ashlar_types::lineage::{MoveRecord, StackRecord};
use ashlar_types::view::Fences;
use ashlar_types::{LayerId, VolumeId};
use std::collections::BTreeMap;

pub(in crate::state) struct Adopted {
    pub(in crate::state) record: StackRecord,
    /// The base of a non-persistent volume, if it need not be the layer below the top.
    pub(super) base: Option<LayerId>,
    pub(super) has_new_top: bool,
}

impl ClusterState {
    /// Links the layers, and starts no barrier: one would retire the layers of other volumes that are still unknown.
    pub(in crate::state) fn adopt_stacks(&mut self, fences: &PoolFences) -> BTreeMap<VolumeId, Adopted> {
        let mut adopted = BTreeMap::new();
        for id in self.backings().keys().copied().collect::<Vec<_>>() {
            let backing = self.backing(id);
            let Some(fences) = fences.get(&backing.pool) else { continue };
            let Some((record, layers)) = self.newer_stack(backing, fences) else { continue };
            let (floor, used_before) = (&fences.floors[&id], self.layers_in_use(backing.id));
            let base = floor.lineage.as_ref().and_then(MoveRecord::decode).and_then(|moved| moved.base);
            adopted.insert(id, Adopted { record, base, has_new_top: layers[0] != backing.top });
            self.link_layers(id, &layers);
            let backing = self.backing_mut(id);
            (backing.top, backing.stack_revision) = (layers[0], floor.stack_revision);
            self.retire_unreached(id, &used_before);
        }
        adopted
    }

    /// Makes these layers a stack of the volume, top first.
    pub(super) fn link_layers(&mut self, id: VolumeId, layers: &[LayerId]) {
        for (depth, layer) in layers.iter().enumerate() {
            let parent = layers.get(depth + 1).copied();
            if self.volumes.layers.insert(*layer, LayerRecord { volume: id, parent }).is_none() {
                self.volumes.census.layers.add(self.backing(id).pool);
            }
        }
        self.volumes.merges.pending.retain(|_, merge| merge.volume != id);
        self.layer_made();
    }

    /// The recorded stack without the layers that have been merged since, if it can replace the volume's.
    fn newer_stack(&self, backing: &Backing, fences: &Fences) -> Option<(StackRecord, Vec<LayerId>)> {
        let floor = fences.floors.get(&backing.id)?;
        if floor.stack_revision <= backing.stack_revision
            || floor.closed
            || backing.floor.closed
            || !backing.has_volume()
        {
            return None;
        }
        let record = StackRecord::decode(floor.lineage.as_ref()?)?;
        let layers = self.live_layers(backing.id, &record, fences)?;
        (record.top >= backing.top && !record.is_unfinished_copy(&layers)).then_some((record, layers))
    }

    /// The recorded layers that are not retired. `None` if the top is, or if the backup contradicts one.
    pub(super) fn live_layers(&self, id: VolumeId, record: &StackRecord, fences: &Fences) -> Option<Vec<LayerId>> {
        let mut layers = record.layers()?;
        layers.retain(|layer| !fences.retired.contains(*layer));
        (layers.first() == Some(&record.top) && layers.iter().all(|layer| self.may_own(id, *layer))).then_some(layers)
    }

    /// Whether the backup allows that this is a layer of the volume.
    pub(super) fn may_own(&self, id: VolumeId, layer: LayerId) -> bool {
        match self.volumes.layers.get(&layer) {
            Some(known) => known.volume == id && !self.backing(id).retiring.contains(&layer),
            None => layer.0 >= self.next.layer,
        }
    }

    /// Brings the rest of the volume's record in line with its adopted stack, and tells the PGs.
    pub(super) fn settle_adopted(&mut self, id: VolumeId, adopted: &Adopted) {
        let record = &adopted.record;
        let revision = &mut self.backing_mut(id).stack_revision;
        revision.0 = revision.0.saturating_add(1);
        let volume = self.volume_mut(id);
        // Resizing starts no barrier, so either size may be outdated. The larger one hides no data.
        volume.size = volume.size.max(record.size);
        self.revise_reserve(id, true);
        self.discard_temporary_writes(id, adopted);
        if self.base_of(self.backing(id)).is_some() && !record.is_clone {
            self.drop_job(id);
            self.release_origin(id);
        }
        self.touch_owned(id);
        self.raise_floor(id, |_| {});
        self.revise_merges(id);
    }

    /// The top layer of a replica or a non-persistent volume must not be merged with the data below it.
    fn discard_temporary_writes(&mut self, id: VolumeId, Adopted { record, base, has_new_top }: &Adopted) {
        let volume = &self.volumes.table[&id];
        let backing = self.backing_of(volume);
        let mut stack = self.joined_chain(backing, backing.top).skip(1);
        let (below, size) = (stack.find(|layer| base.is_none_or(|base| *layer <= base)), volume.size);
        drop(stack);
        if self.is_nonpersistent(id) {
            let used_before = self.layers_in_use(id);
            if record.is_nonpersistent {
                self.set_base(id, below);
            } else {
                // The next detach must not discard what was written since the mode changed.
                self.set_mode(id, DiskMode::IndependentPersistent);
            }
            self.retire_unreached(id, &used_before);
        }
        if record.is_replica || record.is_nonpersistent && *has_new_top {
            self.replace_top(id, below, size);
        }
    }

    /// Removes the snapshots whose layers the OSDs have retired, or begun to merge.
    pub(in crate::state) fn drop_deleted_snapshots(&mut self, id: VolumeId, is_deleted: impl Fn(LayerId) -> bool) {
        let Some(volume) = self.volumes.table.get(&id) else { return };
        let deleted = volume.snapshots.values().filter(|snapshot| is_deleted(snapshot.layer));
        let deleted: BTreeMap<_, _> = deleted.map(|snapshot| (snapshot.id, snapshot.name.clone())).collect();
        let ended = volume.attachments.values().filter(|a| a.snapshot.is_some_and(|id| deleted.contains_key(&id)));
        let ended: Vec<_> = ended.map(|attachment| attachment.id).collect();
        self.end_attachments(id, &ended);
        deleted.values().rev().for_each(|name| self.drop_snapshot(id, name));
    }
}
