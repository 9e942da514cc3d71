//! The snapshots of schedules (docs/guide/schedules.md). These requests name ids, and check dependents in the log entry that
//! deletes, so no rename, clone or attachment can come between a scheduler's decision and its effect.

use super::snapshot::SnapshotRecord;
use crate::state::volumes::volume::Volume;
use crate::state::{ClusterState, Outcome, invalid, not_found};
use ashlar_types::control::{
    ControlError, ControlReply, ControlRequest, RunId, SCHEDULED_VOLUMES_MAX, ScheduleId, ScheduledSnapshot,
    SnapshotState,
};
use ashlar_types::{Name, SnapshotId, VolumeId};

impl ClusterState {
    pub(in crate::state) fn scheduled_create(
        &mut self,
        run: RunId,
        name: Name,
        volumes: &[VolumeId],
        taken_at: u64,
    ) -> Outcome {
        let names = self.names_of(volumes)?;
        if volumes.iter().any(|id| self.volumes.table[id].snapshots.values().any(|snapshot| snapshot.run == Some(run)))
        {
            return self.unchanged();
        }
        let first_new = SnapshotId(self.next.snapshot);
        self.apply_request(match <[Name; 1]>::try_from(names) {
            Ok([volume]) => ControlRequest::SnapshotCreate { volume, name: name.clone(), taken_at, thin: false },
            Err(volumes) => ControlRequest::SnapshotGroupCreate { name: name.clone(), volumes, taken_at },
        })?;
        for volume in volumes {
            // A group leaves independent disks out, and they may have an older snapshot of this name.
            if let Some(new) = self.volume_mut(*volume).snapshots.get_mut(&name).filter(|found| found.id >= first_new) {
                new.run = Some(run);
            }
        }
        self.done()
    }

    pub(in crate::state) fn scheduled_create_each(
        &mut self,
        run: RunId,
        name: &Name,
        volumes: &[VolumeId],
        at: u64,
    ) -> Outcome {
        if volumes.len() > SCHEDULED_VOLUMES_MAX {
            let most = format!("a request can name at most {SCHEDULED_VOLUMES_MAX} volumes");
            return Err(invalid(format!("{most}, not {}", volumes.len())));
        }
        for volume in volumes {
            // S3: a refusal changes nothing. The scheduler finds the volume without a snapshot, and asks for the cause.
            let _ = self.scheduled_create(run, name.clone(), &[*volume], at);
        }
        self.unchanged()
    }

    pub(in crate::state) fn scheduled_expire(
        &mut self,
        schedule: ScheduleId,
        snapshots: &[(VolumeId, SnapshotId)],
    ) -> Outcome {
        for (volume, id) in snapshots {
            let Some(record) = self.listed_volume(*volume) else { continue };
            let Some((snapshot, _)) = made_by(record, schedule).find(|(snapshot, _)| snapshot.id == *id) else {
                continue;
            };
            if !self.is_snapshot_in_use(record, snapshot) {
                // The volume API does not know this snapshot, and needs no report.
                self.drop_snapshot_unreported(*volume, &snapshot.name.clone());
            }
        }
        self.done()
    }

    pub(in crate::state) fn scheduled_list(&self, schedule: ScheduleId, volumes: Option<&[VolumeId]>) -> Outcome {
        let volumes: Vec<&Volume> = match volumes {
            Some(ids) => {
                let ids: std::collections::BTreeSet<_> = ids.iter().collect();
                ids.into_iter().filter_map(|id| self.listed_volume(*id)).collect()
            }
            None => self.listed_volumes().collect(),
        };
        let mut list = Vec::new();
        for volume in volumes {
            list.extend(made_by(volume, schedule).map(|(snapshot, run)| ScheduledSnapshot {
                id: snapshot.id,
                name: snapshot.name.clone(),
                volume: volume.id(),
                volume_name: volume.name.clone(),
                run,
                taken_at: snapshot.taken_at,
                size: snapshot.size,
                layer: snapshot.layer,
                is_available: self.backing_of(volume).snapshot_state(snapshot) == SnapshotState::Available,
                is_in_group: self.group_of(volume, snapshot).is_some(),
                is_in_use: self.is_snapshot_in_use(volume, snapshot),
            }));
        }
        list.sort_by_key(|snapshot| snapshot.id);
        Ok(ControlReply::Scheduled(list))
    }

    pub(crate) fn names_of(&self, volumes: &[VolumeId]) -> Result<Vec<Name>, ControlError> {
        let name = |id: &VolumeId| Ok(self.listed_volume(*id).ok_or_else(|| not_found("volume", id))?.name.clone());
        volumes.iter().map(name).collect()
    }

    pub(in crate::state) fn is_snapshot_in_use(&self, volume: &Volume, snapshot: &SnapshotRecord) -> bool {
        let has_dependents = |id: VolumeId| {
            let volume = &self.volumes.table[&id];
            let snapshot = &volume.snapshots[&snapshot.name];
            snapshot.owner.is_some()
                || self.is_locked(snapshot)
                || self.backing_of(volume).clones.contains_key(&snapshot.layer)
                || self.check_detached(volume, snapshot).is_err()
        };
        match self.group_of(volume, snapshot) {
            Some(group) => self.group_volumes(group).any(has_dependents),
            None => has_dependents(volume.id()),
        }
    }
}

fn made_by(volume: &Volume, schedule: ScheduleId) -> impl Iterator<Item = (&SnapshotRecord, RunId)> {
    let scheduled = volume.snapshots.values().filter_map(|snapshot| Some((snapshot, snapshot.run?)));
    scheduled.filter(move |(_, run)| run.schedule == schedule)
}
