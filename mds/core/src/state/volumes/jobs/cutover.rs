//! Gives a volume another backing, both at the cutover of a move and when a restore of the metadata finds one on the disks.

use crate::state::ClusterState;
use crate::state::volumes::layers::snapshot::SnapshotRecord;
use ashlar_types::control::{DiskMode, OriginInfo, Provision};
use ashlar_types::{AttachmentId, Generation, LayerId, SnapshotId, StableId, StackRevision, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What a volume had on its former backing.
pub(in crate::state) struct Departure {
    volume: StableId,
    former: VolumeId,
    mode: DiskMode,
    /// The layer that it fell back to, if it is non-persistent.
    pub(in crate::state) base: Option<LayerId>,
    pub(in crate::state) layers: BTreeSet<LayerId>,
    provision: Provision,
    generations: BTreeMap<AttachmentId, Generation>,
    /// The snapshots that have clones.
    cloned: BTreeMap<LayerId, SnapshotId>,
}

/// Where the volume of a former backing has gone. The clones that stay behind show it as their parent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Successor {
    #[serde(rename = "v")]
    volume: VolumeId,
    #[serde(rename = "s")]
    snapshots: BTreeMap<LayerId, SnapshotId>,
}

impl ClusterState {
    /// Takes the volume off its backing, which the caller then vacates.
    pub(in crate::state) fn leave_backing(&mut self, former: VolumeId) -> Departure {
        let (volume, backing) = (&self.volumes.table[&former], self.backing(former));
        let cloned = volume.snapshots.values().filter(|snapshot| backing.clones.contains_key(&snapshot.layer));
        let departure = Departure {
            volume: volume.stable_id,
            former,
            mode: self.mode_of(former),
            base: self.mode_base(former),
            layers: self.layers_in_use(former),
            provision: self.provision_of(former),
            generations: backing.floor.generations.clone(),
            cloned: cloned.map(|snapshot| (snapshot.layer, snapshot.id)).collect(),
        };
        self.volumes.census.remove_volume(volume);
        self.volumes.table.leave(departure.volume);
        departure
    }

    /// Makes `id` the backing of the volume. `layer_of` gives the layer that a snapshot has there.
    pub(in crate::state) fn enter_backing(
        &mut self,
        departure: &Departure,
        id: VolumeId,
        layer_of: impl Fn(&SnapshotRecord) -> LayerId,
    ) {
        let volume = self.volumes.table.enter(departure.volume, id);
        volume.mode = None;
        for snapshot in volume.snapshots.values_mut() {
            (snapshot.layer, snapshot.revision) = (layer_of(snapshot), StackRevision::FIRST);
        }
        self.volumes.census.add_volume(volume);
        self.set_wipe_freed(id, self.wipes_freed(departure.former));
        self.move_group_members(departure.former, id);
    }

    /// Gives the volume its mode, its reservation and its place in the rest of the state on its new backing.
    /// `base` is the layer that the volume falls back to, if it is non-persistent.
    pub(in crate::state) fn finish_cutover(
        &mut self,
        Departure { former, mode, provision: was, generations, cloned, .. }: Departure,
        id: VolumeId,
        provision: Option<Provision>,
        base: Option<LayerId>,
    ) {
        match mode {
            DiskMode::IndependentNonpersistent => self.set_base(id, base),
            other => self.set_mode(id, other),
        }
        self.add_former(id, former);
        self.volume_mut(id).formers.remove(&id);
        // T2
        self.backing_mut(id).floor.generations.extend(generations);
        self.announce_wiping(id);
        self.announce_qos(id, &Default::default());
        let provision = provision.unwrap_or(was);
        if provision != Provision::Thin {
            match was != Provision::Thin && self.rules().keeps_reservations_through_moves() {
                true => self.reserve_in_any_case(id),
                false => self.reserve_or_stay_thin(id),
            }
            self.set_eager(id, provision == Provision::Eager);
        }
        self.name_successor(id, former, cloned);
        self.note_release(id);
        self.move_undo(id);
        self.touch_owned(id);
        self.move_mirror_member(former, id);
        self.publish_mirror_settings(id);
    }

    fn name_successor(&mut self, id: VolumeId, former: VolumeId, snapshots: BTreeMap<LayerId, SnapshotId>) {
        if !self.rules().names_successors() {
            return;
        }
        self.backing_mut(former).successor = Some(Box::new(Successor { volume: id, snapshots }));
        for (earlier, _) in self.formers(id).collect::<Vec<_>>() {
            if self.backings().contains_key(&earlier) {
                self.backing_mut(earlier).successor.iter_mut().for_each(|successor| successor.volume = id);
            }
        }
    }

    /// What `clone` was cloned from, if that volume has moved since and still exists.
    pub(in crate::state) fn moved_origin(&self, clone: VolumeId, origin: &OriginInfo) -> Option<OriginInfo> {
        let Successor { volume, snapshots } = self.backing(origin.base.volume).successor.as_deref()?;
        let parent = self
            .volumes
            .table
            .get(volume)
            .filter(|it| it.id() != clone && self.is_listed(it) && !self.backing_of(it).floor.closed)?;
        let snapshot = parent.snapshots.values().find(|it| snapshots.get(&origin.base.layer) == Some(&it.id));
        let (volume_name, snapshot) = (parent.name.clone(), snapshot.map(|snapshot| snapshot.name.clone()));
        Some(OriginInfo { base: origin.base, volume_name, snapshot, deleted: false })
    }

    /// The number of the volume's clones that stand on its former backings.
    pub(in crate::state) fn clones_left_behind(&self, volume: VolumeId) -> u64 {
        let formers = self.formers(volume).filter_map(|(former, _)| self.backings().get(&former));
        let clones = formers.filter(|former| former.successor.is_some()).flat_map(|it| it.clones.values().flatten());
        clones.filter(|clone| **clone != volume && self.formers(volume).all(|(own, _)| own != **clone)).count() as u64
    }
}
