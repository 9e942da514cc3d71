//! Snapshot groups: several volumes frozen at one moment (docs/decisions/026-stacks-are-named-by-clients.md). One command puts a new top on each of them; the
//! *cut* is under way until the floors of all have passed everywhere.
//! U1: a member of a group is a snapshot of the group's name; a group has members. U2: while a cut is under way nobody is granted any of its
//! volumes. So nothing is answered by a new stack of one of them while something can still be written by an old stack of another: else that
//! would be in the snapshots, and what was answered before it was sent would not.

use super::snapshot::SnapshotRecord;
use crate::state::volumes::volume::Volume;
use crate::state::{ClusterState, Outcome, exists, invalid, not_found};
use ashlar_types::control::{ControlError, ControlReply, SnapshotGroupInfo, SnapshotState};
use ashlar_types::{Name, SnapshotId, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Each has a barrier, and every OSD and gateway is told all of them with each change of the view.
pub(in crate::state) const VOLUMES_PER_GROUP_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct GroupRecord {
    members: BTreeMap<VolumeId, SnapshotId>,
    /// By the clock of who asked for it.
    taken_at: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Groups {
    by_name: BTreeMap<Name, GroupRecord>,
    /// Those whose cut is under way.
    cutting: BTreeSet<Name>,
}

impl ClusterState {
    pub(in crate::state) fn snapshot_group_create(&mut self, name: Name, volumes: Vec<Name>, taken_at: u64) -> Outcome {
        let (volumes, left_out) = self.check_group(&name, &volumes)?;
        let members =
            volumes.into_iter().map(|volume| (volume, self.take_snapshot(volume, name.clone(), taken_at))).collect();
        self.volumes.groups.by_name.insert(name.clone(), GroupRecord { members, taken_at });
        self.volumes.groups.cutting.insert(name.clone());
        let info = self.group_info(&name, &self.volumes.groups.by_name[&name]);
        Ok(ControlReply::SnapshotGroup(SnapshotGroupInfo { left_out, ..info }))
    }

    /// The volumes of which snapshots are taken, and those that are independent disks.
    fn check_group(&self, name: &Name, volumes: &[Name]) -> Result<(BTreeSet<VolumeId>, Vec<Name>), ControlError> {
        // A group that has only members in the default bin gives up its name. They keep their snapshots.
        if self.group_volumes(name).any(|volume| !self.volumes.table[&volume].is_expendable()) {
            return Err(exists("snapshot group", name));
        }
        if volumes.is_empty() || volumes.len() > VOLUMES_PER_GROUP_MAX {
            let most = format!("a snapshot group must have 1 to {VOLUMES_PER_GROUP_MAX} volumes");
            return Err(invalid(format!("{most}, not {}", volumes.len())));
        }
        let (mut ids, mut named, mut left_out) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
        for volume in volumes {
            let record = self.usable_volume(volume)?;
            if !named.insert(volume) {
                return Err(invalid(format!("volume {volume} is named twice")));
            }
            if self.is_independent(record.id()) {
                left_out.push(volume.clone());
                continue;
            }
            self.check_snapshot(volume, name)?;
            ids.insert(record.id());
            // As if all were of one pool: so near to a pool's limit that this matters, few of them could be taken one by one either.
            self.check_room_for_layers(self.backing_of(record).pool, volumes.len())?;
        }
        if ids.is_empty() {
            let names: Vec<&str> = left_out.iter().map(Name::as_str).collect();
            let why = "independent disks are excluded, and no other volume is left";
            return Err(invalid(format!("cannot create snapshot group {name} from {}: {why}", names.join(", "))));
        }
        Ok((ids, left_out))
    }

    pub(in crate::state) fn snapshot_group_show(&self, name: &Name) -> Outcome {
        let group = self.volumes.groups.by_name.get(name).ok_or_else(|| not_found("snapshot group", name))?;
        Ok(ControlReply::SnapshotGroup(self.group_info(name, group)))
    }

    pub(in crate::state) fn snapshot_group_list(&self) -> Outcome {
        let groups = self.volumes.groups.by_name.iter().map(|(name, group)| self.group_info(name, group));
        Ok(ControlReply::SnapshotGroups(groups.collect()))
    }

    fn group_info(&self, name: &Name, group: &GroupRecord) -> SnapshotGroupInfo {
        let state = match self.volumes.groups.cutting.contains(name) {
            true => SnapshotState::Creating,
            false => SnapshotState::Available,
        };
        let members = group.members.keys().map(|volume| self.member(name, *volume));
        let listed = members.filter(|(volume, _)| self.is_listed(volume));
        let snapshots: Vec<_> = listed.map(|(volume, snapshot)| self.snapshot_info(volume, snapshot)).collect();
        let in_bin = (group.members.len() - snapshots.len()) as u64;
        SnapshotGroupInfo {
            name: name.clone(),
            taken_at: group.taken_at,
            state,
            snapshots,
            in_bin,
            left_out: Vec::new(),
        }
    }

    /// A member of a group.
    fn member(&self, group: &Name, volume: VolumeId) -> (&Volume, &SnapshotRecord) {
        let volume = self.volumes.table.get(&volume).expect("U1: the volume of a member exists");
        (volume, volume.snapshots.get(group).expect("U1: a member is a snapshot of the group's name"))
    }

    pub(in crate::state) fn snapshot_group_delete(&mut self, name: &Name) -> Outcome {
        let group = self.volumes.groups.by_name.get(name).ok_or_else(|| not_found("snapshot group", name))?;
        let volumes: Vec<VolumeId> = group.members.keys().copied().collect();
        for volume in &volumes {
            let (volume, snapshot) = self.member(name, *volume);
            self.check_unlocked(volume, snapshot)?;
            self.check_detached(volume, snapshot)?;
        }
        for volume in volumes {
            if self.is_listed(&self.volumes.table[&volume]) {
                self.drop_snapshot(volume, name);
            }
        }
        // What is in the bin can be brought back with all that it had.
        self.volumes.groups.by_name.remove(name);
        self.end_cuts();
        self.done()
    }

    pub(in crate::state) fn group_volumes(&self, name: &Name) -> impl Iterator<Item = VolumeId> + use<'_> {
        self.volumes.groups.by_name.get(name).into_iter().flat_map(|group| group.members.keys().copied())
    }

    /// The caller renames the members too (U1).
    pub(in crate::state) fn rename_group(&mut self, from: &Name, to: &Name) {
        if let Some(group) = self.volumes.groups.by_name.remove(from) {
            self.volumes.groups.by_name.insert(to.clone(), group);
        }
        if self.volumes.groups.cutting.remove(from) {
            self.volumes.groups.cutting.insert(to.clone());
        }
    }

    /// A volume has another backing, on which all its snapshots are available.
    pub(in crate::state) fn move_group_members(&mut self, from: VolumeId, to: VolumeId) {
        for snapshot in self.volumes.table[&to].snapshots.values() {
            if let Some(group) = self.volumes.groups.by_name.get_mut(&snapshot.name)
                && group.members.get(&from) == Some(&snapshot.id)
            {
                group.members.remove(&from);
                group.members.insert(to, snapshot.id);
            }
        }
        self.end_cuts();
    }

    /// With which others a snapshot was taken.
    pub(super) fn group_of(&self, volume: &Volume, snapshot: &SnapshotRecord) -> Option<&Name> {
        let (name, group) = self.volumes.groups.by_name.get_key_value(&snapshot.name)?;
        (group.members.get(&volume.id()) == Some(&snapshot.id)).then_some(name)
    }

    /// Snapshots of a volume have been deleted. The others of their groups need not wait for them any more.
    pub(in crate::state) fn leave_groups<'a>(
        &mut self,
        volume: VolumeId,
        snapshots: impl IntoIterator<Item = &'a SnapshotRecord>,
    ) {
        for snapshot in snapshots {
            let Some(group) = self.volumes.groups.by_name.get_mut(&snapshot.name) else { continue };
            if group.members.get(&volume) == Some(&snapshot.id) {
                group.members.remove(&volume);
            }
            if group.members.is_empty() {
                self.volumes.groups.by_name.remove(&snapshot.name);
            }
        }
        self.end_cuts();
    }

    /// After a floor has passed, or members have left.
    pub(in crate::state) fn end_cuts(&mut self) {
        let cutting = std::mem::take(&mut self.volumes.groups.cutting);
        self.volumes.groups.cutting = cutting.into_iter().filter(|name| self.unsettled(name).is_some()).collect();
    }

    /// A member of a group whose volume's PGs don't all hold to its new stack yet.
    fn unsettled(&self, group: &Name) -> Option<&Volume> {
        let members = self.volumes.groups.by_name.get(group)?.members.keys().map(|volume| self.member(group, *volume));
        let is_creating = |(volume, snapshot): &(&Volume, &SnapshotRecord)| {
            self.backing_of(volume).snapshot_state(snapshot) == SnapshotState::Creating
        };
        members.into_iter().find(is_creating).map(|(volume, _)| volume)
    }

    /// U2: what a volume waits for that is frozen together with others.
    pub(in crate::state) fn cut_waits_for(&self, volume: VolumeId) -> Option<String> {
        let is_in = |group: &&Name| self.volumes.groups.by_name[*group].members.contains_key(&volume);
        let unsettled = self.volumes.groups.cutting.iter().filter(is_in).find_map(|group| self.unsettled(group))?;
        self.backing_of(unsettled).barrier.map(|barrier| self.waiting_for(barrier))
    }

    /// U2: the members of the cuts in progress that include this volume.
    pub(in crate::state) fn cut_with(&self, volume: VolumeId) -> BTreeSet<VolumeId> {
        let cuts = self.volumes.groups.cutting.iter().map(|group| &self.volumes.groups.by_name[group].members);
        cuts.filter(|members| members.contains_key(&volume)).flat_map(|members| members.keys().copied()).collect()
    }

    pub(in crate::state) fn assert_groups(&self) {
        for (name, group) in &self.volumes.groups.by_name {
            assert!(!group.members.is_empty(), "U1: group {name} has members");
            for (volume, id) in &group.members {
                let (_, snapshot) = self.member(name, *volume);
                assert!(snapshot.id == *id, "U1: {name} of {volume} is the one that was taken with the group");
                assert!(snapshot.taken_at == group.taken_at, "U1: {name} of {volume} is of the group's moment");
            }
            assert!(
                self.volumes.groups.cutting.contains(name) == self.unsettled(name).is_some(),
                "U2: the cut of {name} is under way until all its snapshots are available"
            );
        }
        assert!(
            self.volumes.groups.cutting.iter().all(|name| self.volumes.groups.by_name.contains_key(name)),
            "U2: cuts are of groups"
        );
    }
}
