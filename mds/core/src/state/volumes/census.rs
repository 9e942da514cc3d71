//! Counts of volumes and layers, kept up as they come and go, so that making one costs the same among a million. Not stored: a state that is
//! read is counted anew, and the invariants hold both against each other.

use super::backing::Backing;
use super::volume::Volume;
use crate::state::ClusterState;
use crate::state::keys::volume_keys::{KeyRecord, KeysByVersion};
use crate::state::volumes::fencing::attachment::AttachmentRecord;
use ashlar_types::locality::Slice;
use ashlar_types::tagged::is_default;
use ashlar_types::{AttachmentId, PoolId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::state) struct Census {
    pub volumes: PerPool,
    pub layers: PerPool,
    /// Volumes with an attachment, of their own or of a snapshot.
    pub attached: BTreeSet<VolumeId>,
    pub attachments: ByGateway,
    /// Indexes of the volumes that have the matching field set, so that views and timers do not scan all volumes.
    pub overwritten: BTreeSet<VolumeId>,
    pub binned: BTreeSet<VolumeId>,
    pub expendable: BTreeSet<VolumeId>,
    pub reserved: BTreeSet<VolumeId>,
    pub wiping: BTreeSet<VolumeId>,
    pub with_share: BTreeSet<VolumeId>,
    pub keys: KeysByVersion,
    /// By pool, the backings that keep to a slice.
    pub slices: BTreeMap<PoolId, Slices>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::state) struct PerPool(BTreeMap<PoolId, usize>);

impl PerPool {
    pub(in crate::state) fn of(&self, pool: PoolId) -> usize {
        self.0.get(&pool).copied().unwrap_or(0)
    }

    pub(in crate::state) fn add(&mut self, pool: PoolId) {
        *self.0.entry(pool).or_default() += 1;
    }

    pub(in crate::state) fn remove(&mut self, pool: PoolId) {
        match self.of(pool) - 1 {
            0 => self.0.remove(&pool),
            left => self.0.insert(pool, left),
        };
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::state) struct Slices {
    pub volumes: BTreeMap<VolumeId, Slice>,
    /// How many volumes use each PG, by its index in the largest pool that is possible.
    pub users: BTreeMap<u32, u32>,
}

impl Slices {
    const PGS_MAX: u32 = 1 << 16;

    fn add(&mut self, volume: VolumeId, slice: Slice) {
        self.volumes.insert(volume, slice);
        slice.pgs(Slices::PGS_MAX).for_each(|pg| *self.users.entry(pg).or_default() += 1);
    }

    fn remove(&mut self, volume: VolumeId) -> bool {
        let Some(slice) = self.volumes.remove(&volume) else { return false };
        for pg in slice.pgs(Slices::PGS_MAX) {
            match self.users[&pg] - 1 {
                0 => self.users.remove(&pg),
                left => self.users.insert(pg, left),
            };
        }
        true
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::state) struct ByGateway(BTreeMap<String, BTreeSet<(VolumeId, AttachmentId)>>);

impl ByGateway {
    pub(in crate::state) fn of(&self, gateway: &str) -> &BTreeSet<(VolumeId, AttachmentId)> {
        static NONE: BTreeSet<(VolumeId, AttachmentId)> = BTreeSet::new();
        self.0.get(gateway).unwrap_or(&NONE)
    }

    pub(in crate::state) fn total(&self) -> usize {
        self.0.values().map(BTreeSet::len).sum()
    }

    pub(in crate::state) fn add(&mut self, volume: VolumeId, attachment: &AttachmentRecord) {
        self.0.entry(attachment.gateway.clone()).or_default().insert((volume, attachment.id));
    }

    pub(in crate::state) fn remove(&mut self, volume: VolumeId, attachment: &AttachmentRecord) {
        let own = self.0.get_mut(&attachment.gateway).expect("every attachment is in the index");
        own.remove(&(volume, attachment.id));
        if own.is_empty() {
            self.0.remove(&attachment.gateway);
        }
    }
}

impl Census {
    pub(in crate::state) fn add_backing(&mut self, backing: &Backing) {
        self.volumes.add(backing.pool);
        if let Some(slice) = Slice::of_key(backing.placement_key) {
            self.slices.entry(backing.pool).or_default().add(backing.id, slice);
        }
    }

    pub(super) fn remove_backing(&mut self, backing: &Backing) {
        self.volumes.remove(backing.pool);
        if let Some(slices) = self.slices.get_mut(&backing.pool)
            && slices.remove(backing.id)
            && slices.volumes.is_empty()
        {
            self.slices.remove(&backing.pool);
        }
    }

    pub(super) fn add_volume(&mut self, volume: &Volume) {
        let id = volume.id();
        volume.attachments.values().for_each(|attachment| self.attachments.add(id, attachment));
        for index in self.indexes_of(volume) {
            index.insert(id);
        }
    }

    pub(super) fn remove_volume(&mut self, volume: &Volume) {
        let id = volume.id();
        volume.attachments.values().for_each(|attachment| self.attachments.remove(id, attachment));
        for index in self.indexes_of(volume) {
            index.remove(&id);
        }
    }

    fn indexes_of(&mut self, volume: &Volume) -> impl Iterator<Item = &mut BTreeSet<VolumeId>> {
        let all = [
            (&mut self.attached, !volume.attachments.is_empty()),
            (&mut self.overwritten, volume.overwriter().is_some()),
            (&mut self.binned, volume.bin.is_some()),
            (&mut self.expendable, volume.is_expendable()),
        ];
        all.into_iter().filter_map(|(index, is_member)| is_member.then_some(index))
    }
}

impl ClusterState {
    /// Derives what is not stored.
    pub(in crate::state) fn index_volumes(&mut self) {
        self.volumes.names = self.listed_volumes().map(|volume| (volume.name.clone(), volume.stable_id)).collect();
        self.volumes.census = self.recount();
    }

    /// Keeps the census in step, and returns the previous record.
    pub(in crate::state) fn set_key(
        &mut self,
        volume: VolumeId,
        key: Option<Box<KeyRecord>>,
    ) -> Option<Box<KeyRecord>> {
        let version = key.as_ref().map(|key| key.version());
        let old = std::mem::replace(&mut self.backing_mut(volume).key, key);
        if let Some(old) = &old {
            self.volumes.census.keys.remove(old.version(), volume);
        }
        if let Some(version) = version {
            self.volumes.census.keys.insert(version, volume);
        }
        old
    }

    pub(in crate::state) fn recount(&self) -> Census {
        let mut census = Census::default();
        for (backing, description, volume) in self.volumes.table.iter() {
            let (id, has_share) = (backing.id, description.qos.as_ref().is_some_and(|qos| !is_default(&qos.share)));
            census.add_backing(backing);
            backing.key.iter().for_each(|key| census.keys.insert(key.version(), id));
            census.reserved.extend(backing.reserve.map(|_| id));
            census.wiping.extend(backing.wipe_freed.then_some(id));
            census.with_share.extend(has_share.then_some(id));
            volume.into_iter().for_each(|volume| census.add_volume(volume));
        }
        for backing in self.volumes.layers.values().filter_map(|layer| self.backings().get(&layer.volume)) {
            census.layers.add(backing.pool);
        }
        census
    }
}
