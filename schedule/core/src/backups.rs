//! Backs up the snapshots of a run, and deletes expired backups.

use crate::run::{Attempt, Status, Unit};
use crate::{Host, Repository, RequestError, expiry, reads};
use ashlar_types::control::ScheduledSnapshot;
use std::cmp::Reverse;

impl<H: Host> Attempt<'_, H> {
    /// Also saves the snapshot of an unchanged volume, in case its backup failed or was deleted.
    pub(crate) async fn back_up(&mut self, repository: &impl Repository, unit: Unit<'_>) -> Result<(), RequestError> {
        let all = self.settle(&[unit]).await?;
        self.confirm_schedule().await?;
        let Some(newest) = all.newest(unit) else {
            self.set(unit, Status::snapshot_lost());
            return Ok(());
        };
        for (volume, snapshot) in unit.chunks(1).zip(&newest) {
            match repository.save(&self.stored.schedule, snapshot).await {
                Ok(true) => self.set(volume, Status::Created),
                Ok(false) => {}
                Err(reason) => self.set(volume, Status::Failed(reason)),
            }
        }
        // The newest snapshot is the base of the next backup. After a failure, the oldest still is.
        let is_saved = !self.has_failed(unit);
        let older = unit.iter().flat_map(|volume| {
            all.of(volume)[1..].iter().rev().filter(|snapshot| !snapshot.is_in_use).skip(usize::from(!is_saved))
        });
        self.delete_snapshots(older.collect()).await?;
        if is_saved && let Err(reason) = self.expire_backups(repository, &newest).await? {
            self.set(
                unit,
                Status::Failed(format!("the backup is complete, but old ones could not be deleted: {reason}")),
            );
        }
        Ok(())
    }

    async fn expire_backups(
        &mut self,
        repository: &impl Repository,
        newest: &[&ScheduledSnapshot],
    ) -> Result<Result<(), String>, RequestError> {
        let schedule = &self.stored.schedule;
        let mut volumes = Vec::new();
        for snapshot in newest {
            let mut backups = match repository.list(schedule, &snapshot.volume_name).await {
                Ok(backups) => backups,
                Err(reason) => return Ok(Err(reason)),
            };
            // Newest first, but not by date: backups that a wrong clock has dated ahead would push out the recent ones.
            backups.reverse();
            backups.sort_by_key(|backup| Reverse(backup.taken_at == snapshot.taken_at));
            if backups.first().is_none_or(|backup| backup.taken_at != snapshot.taken_at) {
                return Ok(Err("the repository does not list the new backup".into()));
            }
            volumes.push(backups);
        }
        for backup in expiry::expired(&schedule.policy.keep, &self.zone, volumes, |b| (b.taken_at, b.taken_at)) {
            self.confirm_schedule().await?;
            if let Err(reason) = repository.delete(&backup.handle).await {
                return Ok(Err(reason));
            }
            self.expired += 1;
        }
        Ok(Ok(()))
    }

    /// A repository cannot check the schedule's revision. This proves at least that all that was read so far was read
    /// during this run, and under this retention policy.
    async fn confirm_schedule(&self) -> Result<(), RequestError> {
        let current = reads::schedules_below(self.host, self.stored.schedule.key().as_str()).await?;
        if current.contains(self.stored) { Ok(()) } else { Err(RequestError::Outdated) }
    }
}
