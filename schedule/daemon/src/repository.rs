//! Connects the scheduler to the backup repository of this API instance.

use ashlar_backup::{BackupError, BackupId, BackupInfo, Backups, CreateRequest, Created, Task};
use ashlar_schedule_core::{Backup, Repository};
use ashlar_schedule_types::Schedule;
use ashlar_types::control::ScheduledSnapshot;
use ashlar_types::{DiskName, Name};
use std::time::Duration;

/// Reads wait for as long as a PG is down, which must not hold up the other volumes for good.
const STALL_MINUTES: u64 = 15;

/// Copies of a cluster that share a repository can derive the same id. This many other ids are tried then.
const ALTERNATE_IDS: u32 = 16;

pub(crate) struct Store(pub(crate) Backups);

impl Store {
    async fn create(
        &self,
        schedule: &Schedule,
        snapshot: &ScheduledSnapshot,
        task: &Task,
    ) -> Result<Created, BackupError> {
        // With the time, because a metadata restore can reuse a snapshot's id.
        let seed = format!("{}/{}/{}", schedule.id, snapshot.id.0, snapshot.taken_at);
        let source = DiskName { volume: snapshot.volume_name.clone(), snapshot: Some(snapshot.name.clone()) };
        let mut request =
            CreateRequest { schedule: Some(mark(schedule)), ..CreateRequest::new(BackupId::derived(&seed), source) };
        let mut alternates = (1..=ALTERNATE_IDS).map(|number| BackupId::derived(&format!("{seed}/{number}")));
        loop {
            match (Box::pin(self.0.create(&request, task)).await, alternates.next()) {
                (Err(BackupError::IdInUse(_)), Some(id)) => request.id = id,
                (result, _) => return result,
            }
        }
    }
}

/// Marks a schedule's backups. The id tells them from those of an earlier schedule with the same name.
fn mark(schedule: &Schedule) -> String {
    format!("{}/{}", schedule.name, schedule.id)
}

impl Repository for Store {
    type Handle = BackupInfo;

    async fn save(&self, schedule: &Schedule, snapshot: &ScheduledSnapshot) -> Result<bool, String> {
        let task = Task::default();
        let mut progress = task.progress();
        let limit = Duration::from_secs(STALL_MINUTES * 60);
        let stalled = async { while let Ok(Ok(())) = tokio::time::timeout(limit, progress.changed()).await {} };
        tokio::select! {
            created = self.create(schedule, snapshot, &task) => {
                created.map(|created| matches!(created, Created::New { .. })).map_err(|error| error.to_string())
            }
            () = stalled => Err(format!("the backup made no progress for {STALL_MINUTES} minutes; see `ashlar status`")),
        }
    }

    async fn list(&self, schedule: &Schedule, volume: &Name) -> Result<Vec<Backup<BackupInfo>>, String> {
        let (all, mark) = (self.0.list(volume).await.map_err(|error| error.to_string())?, Some(mark(schedule)));
        let mut own: Vec<_> = all.into_iter().filter(|backup| backup.schedule == mark).collect();
        own.sort_by_key(|backup| backup.snapshot.as_ref().map(|snapshot| snapshot.id));
        Ok(own.into_iter().map(|backup| Backup { taken_at: backup.data_at, handle: backup }).collect())
    }

    async fn delete(&self, backup: &BackupInfo) -> Result<(), String> {
        Box::pin(self.0.delete(backup)).await.map_err(|error| error.to_string())
    }
}
