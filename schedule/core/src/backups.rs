//! Backs up the snapshots of a run, and deletes expired backups.

use crate::run::{Attempt, Status, Unit};
use crate::{Host, Repository, RequestError, SaveError, expiry, reads};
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
        for (volume, result) in unit.chunks(1).zip(self.save_all(repository, &newest).await?) {
            match result {
                Ok(true) => self.set(volume, Status::Created),
                Ok(false) => {}
                Err(error) => self.set(volume, Status::Failed(error.reason)),
            }
        }
        // The newest snapshot is the base of the next backup. After a failure, the oldest still is.
        let is_saved = !self.has_failed(unit);
        let older = unit.iter().flat_map(|volume| {
            all.of(volume)[1..].iter().rev().filter(|snapshot| !snapshot.is_in_use).skip(usize::from(!is_saved))
        });
        self.delete_snapshots(older.collect()).await?;
        if is_saved && let Err(reason) = self.expire_backups(repository, &newest, true).await? {
            self.set(
                unit,
                Status::Failed(format!(
                    "the backup is complete, but the space of old ones could not be freed: {reason}"
                )),
            );
        }
        Ok(())
    }

    /// Returns the result for each snapshot. In a full repository it applies the retention to the existing backups and
    /// tries again, because a lower retention could otherwise never make room.
    async fn save_all(
        &mut self,
        repository: &impl Repository,
        newest: &[&ScheduledSnapshot],
    ) -> Result<Vec<Result<bool, SaveError>>, RequestError> {
        let (schedule, expired_before) = (&self.stored.schedule, self.expired);
        let mut results = Vec::new();
        for snapshot in newest {
            results.push(repository.save(schedule, snapshot).await);
        }
        let is_full = |result: &Result<bool, SaveError>| result.as_ref().is_err_and(|error| error.is_full);
        if !results.iter().any(is_full) {
            return Ok(results);
        }
        let freed = self.expire_backups(repository, newest, false).await?;
        for (result, snapshot) in results.iter_mut().zip(newest) {
            if is_full(result) && self.expired > expired_before {
                *result = repository.save(schedule, snapshot).await;
            }
            if let (Err(error), Err(reason)) = (result, &freed) {
                error.reason = format!("{}; the space of old backups could not be freed: {reason}", error.reason);
            }
        }
        Ok(results)
    }

    /// `is_saved` says that the newest snapshots have their backups.
    async fn expire_backups(
        &mut self,
        repository: &impl Repository,
        newest: &[&ScheduledSnapshot],
        is_saved: bool,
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
            backups.sort_by_key(|backup| Reverse(is_saved && backup.taken_at == snapshot.taken_at));
            if is_saved && backups.first().is_none_or(|backup| backup.taken_at != snapshot.taken_at) {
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
        for snapshot in newest {
            if let Err(reason) = repository.reclaim(&snapshot.volume_name).await {
                return Ok(Err(reason));
            }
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
