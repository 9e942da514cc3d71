//! All volumes and all backings. The log and the OSDs name a volume by the id of its backing, so the table finds and orders
//! volumes by that too.
//!
//! The table can list the backings that were changed, so that sums over volumes cost what a command touches. That list is
//! not a part of the state.

use super::backing::{Backing, User};
use super::volume::{Description, Volume};
use crate::state::ClusterState;
use ashlar_types::{StableId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Index, RangeBounds};

#[derive(Clone, Debug, Default)]
pub(in crate::state) struct VolumeTable {
    volumes: BTreeMap<StableId, Volume>,
    backings: BTreeMap<VolumeId, Backing>,
    /// `None` while nobody asks, so that it cannot grow without a reader.
    changed: Option<BTreeSet<VolumeId>>,
}

impl VolumeTable {
    pub(in crate::state) fn by_stable_id(&self, id: StableId) -> &Volume {
        &self.volumes[&id]
    }

    /// The volume that has this backing, if one has.
    pub(in crate::state) fn get(&self, id: &VolumeId) -> Option<&Volume> {
        self.user_of(self.backings.get(id)?).1
    }

    pub(super) fn get_mut(&mut self, id: &VolumeId) -> Option<&mut Volume> {
        self.note(*id);
        let User::Volume(volume) = self.backings.get(id)?.user else { return None };
        self.volumes.get_mut(&volume)
    }

    pub(super) fn backing_mut(&mut self, id: VolumeId) -> &mut Backing {
        self.note(id);
        self.backings.get_mut(&id).expect("the caller looked it up")
    }

    pub(super) fn description_mut(&mut self, id: VolumeId) -> &mut Description {
        self.note(id);
        match &mut self.backings.get_mut(&id).expect("the caller looked it up").user {
            User::Volume(volume) => self.volumes.get_mut(volume).expect("the volume of a backing exists"),
            User::Nobody(description) => description,
        }
    }

    fn user_of<'a>(&'a self, backing: &'a Backing) -> (&'a Description, Option<&'a Volume>) {
        match &backing.user {
            User::Volume(id) => {
                let volume = &self.volumes[id];
                (&volume.description, Some(volume))
            }
            User::Nobody(description) => (description, None),
        }
    }

    /// Every backing with its description and its volume.
    pub(in crate::state) fn iter(&self) -> impl Iterator<Item = (&Backing, &Description, Option<&Volume>)> {
        // The volumes that have never moved are in the order of their backings, and need no search.
        let mut unmoved = self.volumes.values().filter(|it| it.stable_id.first_backing() == it.backing).peekable();
        self.backings.values().map(move |backing| {
            let (description, volume) = match unmoved.next_if(|volume| volume.backing == backing.id) {
                Some(volume) => (&volume.description, Some(volume)),
                None => self.user_of(backing),
            };
            (backing, description, volume)
        })
    }

    pub(in crate::state) fn values(&self) -> impl Iterator<Item = &Volume> {
        self.iter().filter_map(|(_, _, volume)| volume)
    }

    pub(in crate::state) fn range(&self, ids: impl RangeBounds<VolumeId>) -> impl Iterator<Item = &Volume> {
        self.backings.range(ids).filter_map(|(_, backing)| self.user_of(backing).1)
    }

    pub(in crate::state) fn insert_backing(&mut self, backing: Backing) {
        self.note(backing.id);
        self.backings.insert(backing.id, backing);
    }

    /// Its volume must be gone.
    pub(super) fn remove_backing(&mut self, id: VolumeId) -> Backing {
        self.note(id);
        self.backings.remove(&id).expect("the caller looked it up")
    }

    /// Returns whether its stable id was free.
    pub(in crate::state) fn insert_volume(&mut self, volume: Volume) -> bool {
        self.backing_mut(volume.backing).user = User::Volume(volume.stable_id);
        self.volumes.insert(volume.stable_id, volume).is_none()
    }

    /// Its backing keeps its description.
    pub(super) fn remove_volume(&mut self, id: StableId) {
        let Volume { backing, description, .. } = self.volumes.remove(&id).expect("the caller looked it up");
        self.backing_mut(backing).user = User::Nobody(Box::new(description));
    }

    /// Takes a volume off its backing. Only its stable id leads to it until [`VolumeTable::enter`].
    pub(in crate::state) fn leave(&mut self, id: StableId) {
        let volume = &self.volumes[&id];
        let (former, description) = (volume.backing, volume.description_of_former());
        self.backing_mut(former).user = User::Nobody(Box::new(description));
    }

    pub(in crate::state) fn enter(&mut self, id: StableId, backing: VolumeId) -> &mut Volume {
        self.backing_mut(backing).user = User::Volume(id);
        let volume = self.volumes.get_mut(&id).expect("it has left its former backing");
        volume.backing = backing;
        volume
    }

    /// The next backing that was created, changed or removed, or whose volume was. At first, all count as changed.
    pub(super) fn pop_changed(&mut self) -> Option<VolumeId> {
        self.changed.get_or_insert_with(|| self.backings.keys().copied().collect()).pop_first()
    }

    pub(super) fn stop_listing_changes(&mut self) {
        self.changed = None;
    }

    pub(in crate::state) fn note(&mut self, id: VolumeId) {
        if let Some(changed) = &mut self.changed {
            changed.insert(id);
        }
    }

    pub(in crate::state) fn assert_linked(&self) {
        let mut linked = 0;
        for (backing, volume) in self.iter().filter_map(|(backing, _, volume)| Some((backing, volume?))) {
            let is_mutual = volume.backing == backing.id && backing.user == User::Volume(volume.stable_id);
            assert!(is_mutual, "{} and its backing name each other", volume.name);
            linked += 1;
        }
        assert!(linked == self.volumes.len(), "every volume has a backing");
    }
}

impl Index<&VolumeId> for VolumeTable {
    type Output = Volume;

    fn index(&self, id: &VolumeId) -> &Volume {
        self.get(id).expect("a volume has this backing")
    }
}

impl PartialEq for VolumeTable {
    fn eq(&self, other: &VolumeTable) -> bool {
        self.volumes == other.volumes && self.backings == other.backings
    }
}

impl Eq for VolumeTable {}

impl ClusterState {
    pub(in crate::state) fn backings(&self) -> &BTreeMap<VolumeId, Backing> {
        &self.volumes.table.backings
    }

    pub(in crate::state) fn backing(&self, id: VolumeId) -> &Backing {
        &self.volumes.table.backings[&id]
    }

    pub(in crate::state) fn backing_of(&self, volume: &Volume) -> &Backing {
        self.backing(volume.backing)
    }

    pub(super) fn backing_mut(&mut self, id: VolumeId) -> &mut Backing {
        self.volumes.table.backing_mut(id)
    }

    pub(in crate::state) fn describe<'a>(&'a self, backing: &'a Backing) -> &'a Description {
        self.volumes.table.user_of(backing).0
    }
}
