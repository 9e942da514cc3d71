//! Snapshots: a name for the layer that was a volume's top. Taking one puts a new top on it; reverting puts a new top on it again, and gives up
//! what nobody reads any more. Either way the stack is another one, and the barrier carries its revision to the PGs: once all have passed
//! it, nothing of an older stack is written any more, and the snapshot is available.
//! P1: a snapshot's layer is nobody's top. P2: a snapshot is available once the floor with its revision holds, and stays so.

use crate::state::volumes::admit::{Condition, Operation};
use crate::state::volumes::backing::Backing;
use crate::state::volumes::volume::Volume;
use crate::state::{ClusterState, Outcome, exists, limit, not_found, unavailable, wrong_state};
use ashlar_types::control::{ControlError, ControlReply, Replacement, RunId, SnapshotInfo, SnapshotState};
use ashlar_types::tagged::is_default;
use ashlar_types::view::PgConfig;
use ashlar_types::{DiskName, LayerId, Name, PoolId, STACK_LAYERS_MAX, SnapshotId, StackRevision, VolumeId};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct SnapshotRecord {
    #[serde(rename = "i")]
    pub(in crate::state) id: SnapshotId,
    #[serde(rename = "n")]
    pub(in crate::state) name: Name,
    #[serde(rename = "l")]
    pub(in crate::state) layer: LayerId,
    /// Bytes that the volume had.
    #[serde(rename = "s")]
    pub(in crate::state) size: u64,
    /// By the clock of who asked for it.
    #[serde(rename = "t")]
    pub(in crate::state) taken_at: u64,
    /// The first stack of the volume in which it is frozen.
    #[serde(rename = "r")]
    pub(in crate::state) revision: StackRevision,
    /// The id of the volume API's snapshot that this is, if any.
    #[serde(rename = "ow", default, skip_serializing_if = "is_default")]
    pub(in crate::state) owner: Option<String>,
    /// The run of a schedule that took it. A rename clears this, so that the snapshot no longer expires.
    #[serde(rename = "ru", default, skip_serializing_if = "is_default")]
    pub(in crate::state) run: Option<RunId>,
}

impl Backing {
    /// P2
    pub(in crate::state) fn snapshot_state(&self, snapshot: &SnapshotRecord) -> SnapshotState {
        match snapshot.revision <= self.settled {
            true => SnapshotState::Available,
            false => SnapshotState::Creating,
        }
    }
}

impl Volume {
    pub(in crate::state) fn snapshot(&self, name: &Name) -> Result<&SnapshotRecord, ControlError> {
        let disk = || DiskName { volume: self.name.clone(), snapshot: Some(name.clone()) };
        self.snapshots.get(name).ok_or_else(|| not_found("snapshot", disk()))
    }

    pub(in crate::state) fn snapshot_by_id(&self, id: SnapshotId) -> &SnapshotRecord {
        let found = self.snapshots.values().find(|snapshot| snapshot.id == id);
        found.expect("an attached snapshot is not deleted")
    }
}

impl ClusterState {
    pub(in crate::state) fn snapshot_create(
        &mut self,
        volume: &Name,
        name: Name,
        taken_at: u64,
        thin: bool,
    ) -> Outcome {
        let volume = self.check_snapshot(volume, &name)?.id();
        if thin {
            self.unreserve(volume);
        }
        self.take_snapshot(volume, name.clone(), taken_at);
        let record = &self.volumes.table[&volume];
        Ok(ControlReply::Snapshot(self.snapshot_info(record, &record.snapshots[&name])))
    }

    pub(in crate::state) fn snapshot_rename(&mut self, volume: &Name, name: &Name, to: Name) -> Outcome {
        let record = self.open_volume(volume)?;
        let snapshot = record.snapshot(name)?;
        if record.snapshots.contains_key(&to) {
            return Err(exists("snapshot", format!("{volume}@{to}")));
        }
        self.check_not_named_like_point(record.id(), &to)?;
        let refusal = format!("cannot rename snapshot {volume}@{name}");
        if self.group_of(record, snapshot).is_some() {
            return Err(wrong_state(format!("{refusal}: the members of a snapshot group share the group's name")));
        }
        // Its creator polls it by name.
        if self.backing_of(record).snapshot_state(snapshot) == SnapshotState::Creating {
            return Err(unavailable(format!("{refusal}: it is still being created; try again in a moment")));
        }
        self.check_detached(record, snapshot)?;
        let (id, renamed) = (record.id(), SnapshotRecord { name: to.clone(), run: None, ..snapshot.clone() });
        // Whoever names an undo snapshot wants to keep it.
        let info = SnapshotInfo { expires_at: None, ..self.snapshot_info(record, &renamed) };
        self.volumes.undo.remove(&renamed.id);
        let snapshots = &mut self.volume_mut(id).snapshots;
        snapshots.remove(name);
        snapshots.insert(to, renamed);
        self.touch_owned(id);
        Ok(ControlReply::Snapshot(info))
    }

    /// The volume, if a snapshot of this name can be taken of it.
    pub(super) fn check_snapshot(&self, volume: &Name, name: &Name) -> Result<&Volume, ControlError> {
        let record = self.usable_volume(volume)?;
        if record.snapshots.contains_key(name) {
            return Err(exists("snapshot", DiskName { volume: volume.clone(), snapshot: Some(name.clone()) }));
        }
        self.check_not_named_like_point(record.id(), name)?;
        // A standby takes the snapshots of its points through here.
        self.admit_by(record, Operation::Snapshot, |condition| condition != Condition::Standby)?;
        self.check_freeze(record, &format!("cannot snapshot volume {volume}"))?;
        Ok(record)
    }

    /// Whether the top can be frozen, and another one put on it.
    pub(in crate::state) fn check_freeze(&self, volume: &Volume, refusal: &str) -> Result<(), ControlError> {
        self.check_room_on_top(volume, refusal)?;
        self.check_all_serve(self.backing_of(volume).pool, refusal)
    }

    /// The same, however long the barrier takes.
    pub(in crate::state) fn check_room_on_top(&self, volume: &Volume, refusal: &str) -> Result<(), ControlError> {
        let backing = self.backing_of(volume);
        if self.joined_chain(backing, backing.top).count() >= STACK_LAYERS_MAX {
            let most = format!("it has {STACK_LAYERS_MAX} layers, which is the maximum for a volume");
            return Err(limit(format!("{refusal}: {most}")));
        }
        if self.is_leaving(volume.id()) {
            return Err(unavailable(format!(
                "{refusal} now: its cutover to another pool is in progress; try again in a moment"
            )));
        }
        self.check_new_top(volume)
    }

    /// Freezes the top. The caller has checked that it can.
    pub(in crate::state) fn take_snapshot(&mut self, volume: VolumeId, name: Name, taken_at: u64) -> SnapshotId {
        let size = self.volumes.table[&volume].size;
        let (layer, revision) = self.freeze_top(volume);
        let id = SnapshotId(self.next.snapshot);
        self.next.snapshot += 1;
        let snapshot =
            SnapshotRecord { id, name: name.clone(), layer, size, taken_at, revision, owner: None, run: None };
        let record = self.volumes.table.get_mut(&volume).expect("looked up above");
        record.snapshots.insert(name, snapshot);
        id
    }

    /// The layer that is frozen now, and the first stack in which it is. The caller has checked that it can, and sees to it that somebody reads it.
    pub(in crate::state) fn freeze_top(&mut self, volume: VolumeId) -> (LayerId, StackRevision) {
        let layer = self.backing(volume).top;
        let revision = self.put_top(volume, Some(layer));
        self.revise_reserve(volume, true);
        self.raise_floor(volume, |_| {});
        (layer, revision)
    }

    /// The volume is what its snapshot is. Newer snapshots stay as they are.
    pub(in crate::state) fn volume_revert(&mut self, volume: &Name, snapshot: &Name, force: bool) -> Outcome {
        let record = self.open_volume(volume)?;
        let backing = self.backing_of(record);
        let snapshot = record.snapshot(snapshot)?;
        self.admit(record, Operation::Revert)?;
        if backing.snapshot_state(snapshot) == SnapshotState::Creating {
            let state = "is still being created; revert to it when it is available";
            return Err(unavailable(format!("snapshot {volume}@{} {state}", snapshot.name)));
        }
        let holder = record.own_attachments().next();
        if let Some(holder) = holder.filter(|_| !force) {
            return Err(ControlError::Attached { name: volume.to_string(), holder: holder.gateway.clone() });
        }
        self.check_new_top(record)?;
        // M3: a replica never shrinks.
        let (id, size) =
            (record.id(), if self.is_mirrored(record.id()) { snapshot.size.max(record.size) } else { snapshot.size });
        self.check_reserved_size(id, size)?;
        let (layer, top) = (snapshot.layer, backing.top);
        // Only an undo snapshot can be this deep, because any other had a top layer on it.
        if self.undo_of(snapshot).is_some() && self.joined_chain(backing, layer).count() >= STACK_LAYERS_MAX {
            let way = "delete one of the volume's older snapshots first";
            return Err(limit(format!("snapshot {volume}@{} has {STACK_LAYERS_MAX} layers; {way}", snapshot.name)));
        }
        // Half a restore or import is not worth keeping.
        if let Some(retention) = self.undo_retention(record).filter(|_| record.overwriter().is_none()) {
            if self.is_leaving(id) {
                let why = "its cutover to another pool is in progress; try again in a moment";
                return Err(unavailable(format!("cannot revert volume {volume} now: {why}")));
            }
            let revision = StackRevision(backing.stack_revision.0 + 1);
            self.add_undo(id, top, revision, Replacement::Revert, retention);
        }
        self.replace_top(id, Some(layer), size);
        self.mark_mirror_writable(id);
        Ok(ControlReply::Volume(self.volume_info(&self.volumes.table[&id])))
    }

    /// Discards the top layer for an empty one on `parent`, and ends the volume's own attachments.
    pub(in crate::state) fn replace_top(&mut self, id: VolumeId, parent: Option<LayerId>, size: u64) {
        let used_before = self.layers_in_use(id);
        self.put_top(id, parent);
        self.volume_mut(id).size = size;
        self.touch_owned(id);
        self.revise_reserve(id, false);
        self.retire_unreached(id, &used_before);
        let ended: Vec<_> = self.volumes.table[&id].own_attachments().map(|attachment| attachment.id).collect();
        self.end_attachments(id, &ended);
        self.raise_floor(id, |_| {});
        self.revise_merges(id);
        self.zero_from(id, 0);
    }

    pub(in crate::state) fn check_new_top(&self, volume: &Volume) -> Result<(), ControlError> {
        if self.backing_of(volume).stack_revision == StackRevision(u32::MAX) {
            return Err(limit(format!("volume {} has reached the maximum stack revision", volume.name)));
        }
        self.check_room_for_layers(self.backing_of(volume).pool, 1)
    }

    /// A barrier waits for each PG; one without a primary would hold up the snapshot, and the writes of those who share the volume.
    pub(in crate::state) fn check_all_serve(&self, pool: PoolId, refusal: &str) -> Result<(), ControlError> {
        let up = |config: &PgConfig| config.in_sync.iter().filter(|osd| self.is_up(**osd)).count();
        let trouble = |config: &PgConfig| match (config.primary, up(config), usize::from(config.min_size)) {
            (None, ..) => Some("has no primary".to_owned()),
            (_, have, need) if have < need => Some(format!("has {have} members in sync, and writes need {need}")),
            _ => None,
        };
        let of_pool = self.placement.pgs().impaired_of_pool(pool);
        let in_trouble = of_pool.filter_map(|config| trouble(config).map(|trouble| (config.pg, trouble))).next();
        in_trouble.map_or(Ok(()), |(pg, trouble)| {
            Err(unavailable(format!("{refusal} now: {pg} {trouble}; see `ashlar status`")))
        })
    }

    /// Gives a volume a new, empty top. The caller has checked that it can, and raises the floor.
    pub(in crate::state) fn put_top(&mut self, volume: VolumeId, parent: Option<LayerId>) -> StackRevision {
        let top = self.add_layer(volume, parent);
        let backing = self.backing_mut(volume);
        backing.top = top;
        backing.stack_revision = StackRevision(backing.stack_revision.0 + 1);
        backing.stack_revision
    }

    pub(in crate::state) fn snapshot_show(&self, volume: &Name, name: &Name) -> Outcome {
        let record = self.volume(volume)?;
        Ok(ControlReply::Snapshot(self.snapshot_info(record, record.snapshot(name)?)))
    }

    /// In the order in which they were taken, volume by volume.
    pub(in crate::state) fn snapshot_list(&self, volume: Option<&Name>) -> Outcome {
        let volumes = match volume {
            Some(name) => vec![self.volume(name)?],
            None => self.listed_volumes().collect(),
        };
        Ok(ControlReply::Snapshots(volumes.into_iter().flat_map(|record| self.snapshot_infos(record)).collect()))
    }

    /// In the order in which they were taken.
    pub(in crate::state) fn snapshot_infos(&self, volume: &Volume) -> Vec<SnapshotInfo> {
        let mut snapshots: Vec<&SnapshotRecord> = volume.snapshots.values().collect();
        snapshots.sort_by_key(|snapshot| snapshot.id);
        snapshots.into_iter().map(|snapshot| self.snapshot_info(volume, snapshot)).collect()
    }

    pub(in crate::state) fn snapshot_info(&self, volume: &Volume, snapshot: &SnapshotRecord) -> SnapshotInfo {
        SnapshotInfo {
            id: snapshot.id,
            name: snapshot.name.clone(),
            volume: volume.id(),
            volume_name: volume.name.clone(),
            size: snapshot.size,
            taken_at: snapshot.taken_at,
            state: self.backing_of(volume).snapshot_state(snapshot),
            layers: self.stack(snapshot.layer),
            group: self.group_of(volume, snapshot).cloned(),
            expires_at: self.undo_of(snapshot).map(|record| record.expires_at),
        }
    }
}
