//! Gives a volume another backing, both at the cutover of a move and when a restore of the metadata finds one on the disks.

use super::ClusterState;
use super::volume::Volume;
use ashlar_types::control::{DiskMode, OriginInfo, Provision};
use ashlar_types::{LayerId, SnapshotId, StableId, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A volume between two backings. It still has a copy of the former one.
pub(super) struct Moving {
    pub(super) volume: Volume,
    mode: DiskMode,
    provision: Provision,
}

/// Where the volume of a former backing has gone. The clones that stay behind show it as their parent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Successor {
    #[serde(rename = "v")]
    volume: VolumeId,
    #[serde(rename = "s")]
    snapshots: BTreeMap<LayerId, SnapshotId>,
}

impl ClusterState {
    /// Takes the volume off its backing. A description of that backing stays in its place, which the caller then hides.
    pub(super) fn take_volume(&mut self, former: VolumeId) -> Moving {
        let (mode, provision, volume) =
            (self.mode_of(former), self.provision_of(former), self.volumes[&former].clone());
        self.replace_volume(former, |left| Volume {
            stable_id: StableId::of_first(former),
            formers: BTreeMap::new(),
            attachments: BTreeMap::new(),
            owner: None,
            properties: Default::default(),
            ..left
        });
        Moving { volume, mode, provision }
    }

    /// Makes `id` the backing of the volume. The caller has put the volume's size and snapshots on its new layers there.
    /// `base` is the layer that the volume falls back to, if it is non-persistent.
    pub(super) fn put_volume(
        &mut self,
        Moving { volume, mode, provision: was }: Moving,
        id: VolumeId,
        provision: Option<Provision>,
        base: Option<LayerId>,
    ) {
        let (former, generations) = (volume.id(), volume.backing.floor.generations.clone());
        let cloned = volume.snapshots.values().filter(|snapshot| volume.backing.clones.contains_key(&snapshot.layer));
        let cloned = cloned.map(|snapshot| (snapshot.layer, snapshot.id)).collect();
        self.volume_names.insert(volume.name.clone(), id);
        self.replace_volume(id, |Volume { backing, size, snapshots, .. }| Volume {
            backing,
            size,
            snapshots,
            mode: None,
            ..volume
        });
        match mode {
            DiskMode::IndependentNonpersistent => self.set_base(id, base),
            other => self.set_mode(id, other),
        }
        self.add_former(id, former);
        let volume = self.volume_mut(id);
        volume.formers.remove(&id);
        // T2
        volume.backing.floor.generations.extend(generations);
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

    fn replace_volume(&mut self, id: VolumeId, replace: impl FnOnce(Volume) -> Volume) {
        let old = self.volumes.remove(&id).expect("the caller looked it up");
        self.census.remove(&old);
        let new = replace(old);
        self.census.add(&new);
        self.volumes.insert(id, new);
    }

    fn name_successor(&mut self, id: VolumeId, former: VolumeId, snapshots: BTreeMap<LayerId, SnapshotId>) {
        if !self.rules().names_successors() {
            return;
        }
        self.volume_mut(former).backing.successor = Some(Box::new(Successor { volume: id, snapshots }));
        for (earlier, _) in self.formers(id).collect::<Vec<_>>() {
            let successor = self.volumes.get_mut(&earlier).and_then(|record| record.backing.successor.as_mut());
            successor.into_iter().for_each(|successor| successor.volume = id);
        }
    }

    /// What `clone` was cloned from, if that volume has moved since and still exists.
    pub(super) fn moved_origin(&self, clone: VolumeId, origin: &OriginInfo) -> Option<OriginInfo> {
        let Successor { volume, snapshots } = self.volumes[&origin.base.volume].backing.successor.as_deref()?;
        let parent =
            self.volumes.get(volume).filter(|it| it.id() != clone && self.is_listed(it) && !it.backing.floor.closed)?;
        let snapshot = parent.snapshots.values().find(|it| snapshots.get(&origin.base.layer) == Some(&it.id));
        let (volume_name, snapshot) = (parent.name.clone(), snapshot.map(|snapshot| snapshot.name.clone()));
        Some(OriginInfo { base: origin.base, volume_name, snapshot, deleted: false })
    }

    /// The number of the volume's clones that stand on its former backings.
    pub(super) fn clones_left_behind(&self, volume: VolumeId) -> u64 {
        let formers = self.formers(volume).filter_map(|(former, _)| self.volumes.get(&former));
        let clones = formers
            .filter(|former| former.backing.successor.is_some())
            .flat_map(|it| it.backing.clones.values().flatten());
        clones.filter(|clone| **clone != volume && self.formers(volume).all(|(own, _)| own != **clone)).count() as u64
    }
}
