//! Connects the scheduler to the backup repository of this API instance.

use ashlar_backup::{BackupError, BackupId, BackupInfo, Backups, Checked, CreateRequest, Created, Task, TransferError};
use ashlar_schedule_core::{Backup, Repository, SaveError};
use ashlar_schedule_types::Schedule;
use ashlar_types::control::{ScheduledSnapshot, VolumeInfo};
use ashlar_types::lock::{Lock, LockRule};
use ashlar_types::{DiskName, Name};
use std::cell::Cell;
use std::sync::Once;
use std::time::Duration;

/// Reads wait for as long as a PG is down, which must not hold up the other volumes for good.
const STALL_MINUTES: u64 = 15;

/// Copies of a cluster that share a repository can derive the same id. This many other ids are tried then.
const ALTERNATE_IDS: u32 = 16;

/// A backup repository as the scheduler uses it.
#[derive(Debug)]
pub struct Store(pub Backups);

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
        let has_predecessors = schedule.progress.last.as_ref().is_some_and(|last| last.created + last.unchanged > 0);
        let mut request = CreateRequest {
            schedule: Some(mark(schedule)),
            has_predecessors,
            lock: schedule.policy.keep.lock,
            ..CreateRequest::new(BackupId::derived(&seed), source)
        };
        let mut alternates = (1..=ALTERNATE_IDS).map(|number| BackupId::derived(&format!("{seed}/{number}")));
        loop {
            match (Box::pin(self.0.create(&request, task)).await, alternates.next()) {
                (Err(BackupError::IdInUse(_)), Some(id)) => request.id = id,
                (Ok(Created::Existing(backup)), _) => {
                    return self.extend_lock(backup, request.lock, task).await.map(Created::Existing);
                }
                (result, _) => return result,
            }
        }
    }

    /// An unchanged volume gets no new backup, and would have no locked one after a while.
    async fn extend_lock(
        &self,
        backup: BackupInfo,
        rule: Option<LockRule>,
        task: &Task,
    ) -> Result<BackupInfo, BackupError> {
        let Some(LockRule { mode, seconds }) = rule else { return Ok(backup) };
        let now = ashlar_trust::unix_now();
        let lock = Lock { mode, until: now + seconds };
        // A lock that is longer or stricter cannot be replaced.
        if backup.lock.is_some_and(|held| held.until >= lock.until || (held.mode > mode && backup.is_locked(now))) {
            return Ok(backup);
        }
        self.0.repository().lock_backup(&backup, lock, task).await
    }
}

/// Marks a schedule's backups. The id tells them from those of an earlier schedule with the same name.
fn mark(schedule: &Schedule) -> String {
    format!("{}/{}", schedule.name, schedule.id)
}

fn save_error(error: BackupError) -> SaveError {
    let is_full = error.is_repository_full();
    let advice = if is_full { "; lower the schedule's retention, delete backups, or add space" } else { "" };
    SaveError { reason: format!("{error}{advice}"), is_full }
}

impl Repository for Store {
    type Handle = BackupInfo;

    async fn save(&self, schedule: &Schedule, snapshot: &ScheduledSnapshot) -> Result<bool, SaveError> {
        let task = Task::default();
        let mut progress = task.progress();
        let limit = Duration::from_secs(STALL_MINUTES * 60);
        let stalled = async { while let Ok(Ok(())) = tokio::time::timeout(limit, progress.changed()).await {} };
        tokio::select! {
            created = self.create(schedule, snapshot, &task) => {
                let Created::New { read_bytes, stored_bytes, .. } = created.map_err(save_error)? else { return Ok(false) };
                let (schedule, volume) = (&schedule.name, &snapshot.volume_name);
                tracing::info!(%schedule, %volume, read_bytes, stored_bytes, "made a scheduled backup");
                Ok(true)
            }
            () = stalled => {
                let reason = format!("the backup made no progress for {STALL_MINUTES} minutes; see `ashlar status`");
                Err(SaveError { reason, is_full: false })
            }
        }
    }

    async fn list(&self, schedule: &Schedule, volume: &Name) -> Result<Vec<Backup<BackupInfo>>, String> {
        let (all, mark) = (self.0.list(volume).await.map_err(|error| error.to_string())?, Some(mark(schedule)));
        let mut own: Vec<_> = all.into_iter().filter(|backup| backup.schedule == mark).collect();
        own.sort_by_key(|backup| backup.snapshot.as_ref().map(|snapshot| snapshot.id));
        Ok(own
            .into_iter()
            .map(|backup| Backup { taken_at: backup.data_at, lock: backup.lock, handle: backup })
            .collect())
    }

    async fn delete(&self, backup: &BackupInfo) -> Result<(), String> {
        static VERSIONS_REPORTED: Once = Once::new();
        if Box::pin(self.0.delete(backup)).await.map_err(|error| error.to_string())?.is_versioned {
            VERSIONS_REPORTED.call_once(|| {
                tracing::warn!(
                    "the backup bucket is versioned, so expired backups take space until a lifecycle rule expires its \
                     noncurrent versions"
                );
            });
        }
        Ok(())
    }

    async fn verify(&self, backup: &BackupInfo) -> Result<Option<String>, String> {
        let (repository, has_progressed) = (self.0.repository(), Cell::new(true));
        let (mut damage, mut failure) = (None, None);
        let check = repository.verify(&backup.directory, std::slice::from_ref(backup), |checked| {
            has_progressed.set(true);
            if let Checked::Wrong(wrong) = checked {
                let first = if wrong.reason.is_damage() { &mut damage } else { &mut failure };
                first.get_or_insert_with(|| wrong.reason.to_string());
            }
        });
        let stalled = async {
            while has_progressed.replace(false) {
                tokio::time::sleep(Duration::from_secs(STALL_MINUTES * 60)).await;
            }
        };
        tokio::select! {
            () = Box::pin(check) => {}
            () = stalled => return Err(format!("the repository sent no data for {STALL_MINUTES} minutes")),
        }
        if damage.is_none() {
            return failure.map_or(Ok(None), Err);
        }
        // Data is missing too if the backup was deleted, or its share unmounted, meanwhile.
        repository.record(&backup.directory, &backup.id.to_string()).await.map_err(|error| error.to_string())?;
        Ok(damage)
    }

    async fn times(&self, volume: &VolumeInfo) -> Result<Vec<(u64, Option<Lock>)>, String> {
        let all = Box::pin(self.0.list_of(volume)).await.map_err(|error| error.to_string())?;
        Ok(all.iter().map(|backup| (backup.data_at, backup.lock)).collect())
    }

    async fn tenant_roots(&self, volume_id: &str) -> Result<Vec<String>, String> {
        let roots = self.0.repository().roots(volume_id).await.map_err(|error| error.to_string())?;
        Ok(roots.iter().map(ToString::to_string).collect())
    }

    async fn is_lost(&self) -> Result<bool, String> {
        match self.0.check_repository().await {
            Ok(_) => Ok(false),
            Err(BackupError::Transfer(TransferError::Repository(error))) if error.is_inaccessible() => Ok(true),
            Err(error) => Err(error.to_string()),
        }
    }

    async fn reclaim(&self, volume: &Name) -> Result<(), String> {
        // Data that a running backup or restore protects is no error, because a later run frees it.
        match Box::pin(self.0.reclaim(volume)).await.map_err(|error| error.to_string())?.damage {
            Some(damage) => {
                Err(format!("{damage}; find the damaged backup with `ashlar backup verify`, and delete it"))
            }
            None => Ok(()),
        }
    }
}
