//! A *backing* is a record as the OSDs know it: an id in a pool, with layers, a floor and a key. A move gives the user's
//! volume another backing. This file says which fields belong to the user's volume, and carries them across, both at a
//! cutover and when a restore of the metadata finds one on the disks.

use super::ClusterState;
use super::attachment::AttachmentRecord;
use super::volume::VolumeRecord;
use ashlar_types::control::{DiskMode, OriginInfo, Provision, VolumeProperties};
use ashlar_types::owner::Owner;
use ashlar_types::{AttachmentId, Generation, LayerId, Level, Name, SnapshotId, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::mem::take;
use std::num::NonZeroU64;

/// The user's volume, between two backings.
pub(super) struct Volume {
    former: VolumeId,
    pub(super) name: Name,
    identity: Option<NonZeroU64>,
    owner: Option<Box<Owner>>,
    properties: VolumeProperties,
    attachments: BTreeMap<AttachmentId, AttachmentRecord>,
    generations: BTreeMap<AttachmentId, Generation>,
    mode: DiskMode,
    provision: Provision,
    /// The snapshots on which clones stand, by their layers in the former backing.
    cloned: BTreeMap<LayerId, SnapshotId>,
}

/// Where the volume of a former backing has gone. The clones that stay behind show it as their parent. From level 7.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Successor {
    #[serde(rename = "v")]
    volume: VolumeId,
    #[serde(rename = "s")]
    snapshots: BTreeMap<LayerId, SnapshotId>,
}

impl ClusterState {
    /// Takes the user's volume off its backing, which the caller then hides.
    pub(super) fn take_volume(&mut self, former: VolumeId) -> Volume {
        let (mode, provision) = (self.mode_of(former), self.provision_of(former));
        // The pattern has no wildcard, so that each new field has to be put into one of these groups.
        let VolumeRecord {
            name,
            identity,
            owner,
            properties,
            attachments,
            // `put_volume` sets these through the functions that keep the indexes and the view in step.
            mode: _,
            reserve: _,
            is_eager: _,
            wipe_freed: _,
            qos: _,
            past: _,
            released: _,
            // The caller decides on these together with the new layers.
            size: _,
            snapshots,
            // A volume in the bin does not move.
            bin: _,
            // These belong to the backing.
            id: _,
            pool: _,
            placement_key: _,
            stack_revision: _,
            top: _,
            retiring: _,
            settled: _,
            floor,
            barrier: _,
            span: _,
            origin: _,
            clones,
            hidden: _,
            moves_to: _,
            arrival: _,
            key: _,
            successor: _,
        } = self.volume_mut(former);
        let cloned = snapshots.values().filter(|snapshot| clones.contains_key(&snapshot.layer));
        Volume {
            former,
            name: name.clone(),
            identity: *identity,
            owner: owner.take(),
            properties: take(properties),
            attachments: take(attachments),
            generations: floor.generations.clone(),
            mode,
            provision,
            cloned: cloned.map(|snapshot| (snapshot.layer, snapshot.id)).collect(),
        }
    }

    /// Makes `id` the backing of the volume. `base` is the layer that it falls back to there, if it is non-persistent.
    pub(super) fn put_volume(
        &mut self,
        volume: Volume,
        id: VolumeId,
        provision: Option<Provision>,
        base: Option<LayerId>,
    ) {
        let Volume {
            former,
            name,
            identity,
            owner,
            properties,
            attachments,
            generations,
            mode,
            provision: was,
            cloned,
        } = volume;
        self.volume_names.insert(name, id);
        for attachment in attachments.values() {
            self.census.attachments.remove(former, attachment);
            self.census.attachments.add(id, attachment);
        }
        if self.census.attached.remove(&former) {
            self.census.attached.insert(id);
        }
        let record = self.volume_mut(id);
        (record.hidden, record.identity, record.owner, record.properties) = (false, identity, owner, properties);
        // T2
        record.attachments = attachments;
        record.floor.generations.extend(generations);
        match mode {
            DiskMode::IndependentNonpersistent => self.set_base(id, base),
            other => self.set_mode(id, other),
        }
        self.inherit_wipe_freed(id, former);
        self.set_qos(id, &self.qos_of(former));
        let provision = provision.unwrap_or(was);
        if provision != Provision::Thin {
            match was != Provision::Thin && self.level() >= Level::SEVEN {
                true => self.reserve_in_any_case(id),
                false => self.reserve_or_stay_thin(id),
            }
            self.set_eager(id, provision == Provision::Eager);
        }
        self.inherit_past(id, former);
        self.name_successor(id, former, cloned);
        self.note_release(id);
        self.touch_owned(id);
        self.move_mirror_member(former, id);
        self.publish_mirror_settings(id);
    }

    fn name_successor(&mut self, id: VolumeId, former: VolumeId, snapshots: BTreeMap<LayerId, SnapshotId>) {
        if self.level() < Level::SEVEN {
            return;
        }
        self.volume_mut(former).successor = Some(Box::new(Successor { volume: id, snapshots }));
        for (earlier, _) in self.formers(id).collect::<Vec<_>>() {
            let successor = self.volumes.get_mut(&earlier).and_then(|record| record.successor.as_mut());
            successor.into_iter().for_each(|successor| successor.volume = id);
        }
    }

    /// What `clone` was cloned from, if that volume has moved since and still exists.
    pub(super) fn moved_origin(&self, clone: VolumeId, origin: &OriginInfo) -> Option<OriginInfo> {
        let Successor { volume, snapshots } = self.volumes[&origin.base.volume].successor.as_deref()?;
        let parent = self.volumes.get(volume).filter(|it| it.id != clone && self.is_listed(it) && !it.floor.closed)?;
        let snapshot = parent.snapshots.values().find(|it| snapshots.get(&origin.base.layer) == Some(&it.id));
        let (volume_name, snapshot) = (parent.name.clone(), snapshot.map(|snapshot| snapshot.name.clone()));
        Some(OriginInfo { base: origin.base, volume_name, snapshot, deleted: false })
    }

    /// The number of the volume's clones that stand on its former backings.
    pub(super) fn clones_left_behind(&self, volume: VolumeId) -> u64 {
        let formers = self.formers(volume).filter_map(|(former, _)| self.volumes.get(&former));
        let clones = formers.filter(|former| former.successor.is_some()).flat_map(|it| it.clones.values().flatten());
        clones.filter(|clone| **clone != volume && self.formers(volume).all(|(own, _)| own != **clone)).count() as u64
    }
}
