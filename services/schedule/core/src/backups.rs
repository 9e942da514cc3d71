//! Backs up the snapshots of a run, verifies the backups, and deletes expired backups.

use crate::protection::{self, BackupEvent};
use crate::run::{Attempt, Status, Unit};
use crate::{Backup, Host, Repository, RequestError, SaveError, expiry, reads};
use ashlar_types::StableId;
use ashlar_types::control::ScheduledSnapshot;
use std::cmp::Reverse;
use std::collections::BTreeSet;

impl<H: Host> Attempt<'_, H> {
    /// Also saves the snapshot of an unchanged volume, in case its backup failed or was deleted.
    pub(crate) async fn back_up(&mut self, repository: &impl Repository, unit: Unit<'_>) -> Result<(), RequestError> {
        let all = self.settle(&[unit]).await?;
        self.confirm_schedule().await?;
        let Some(newest) = all.newest(unit) else {
            self.set(unit, Status::snapshot_lost());
            return Ok(());
        };
        let results = self.save_all(repository, unit, &newest).await?;
        for ((volume, snapshot), result) in unit.chunks(1).zip(&newest).zip(results) {
            if result.is_ok() {
                self.events.push((volume[0].stable_id(), BackupEvent::Saved(snapshot.taken_at)));
            }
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
        if is_saved {
            for (volume, snapshot) in unit.chunks(1).zip(&newest) {
                if let Err(reason) = self.verify(repository, volume[0].stable_id(), snapshot).await? {
                    self.set(volume, Status::Failed(reason));
                }
            }
        }
        // A backup that has failed its verification must not push out a good one.
        if !self.has_failed(unit)
            && let Err(reason) = self.expire_backups(repository, unit, &newest, true).await?
        {
            self.set(
                unit,
                Status::Failed(format!(
                    "the backup is complete, but the space of old ones could not be freed: {reason}"
                )),
            );
        }
        Ok(())
    }

    /// Verifies the snapshot's backup, unless one of the volume's has passed within the interval or in this run. A
    /// schedule without an interval verifies only while the volume has a damaged backup, whose data the new one may share.
    async fn verify(
        &mut self,
        repository: &impl Repository,
        volume: StableId,
        snapshot: &ScheduledSnapshot,
    ) -> Result<Result<(), String>, RequestError> {
        let (entry, data_at) = (protection::read_entry(self.host, volume).await?.entry, snapshot.taken_at);
        let Some(interval) = self.stored.schedule.policy.verify.or(entry.damaged_at.map(|_| 0)) else {
            return Ok(Ok(()));
        };
        let (started_at, now) = (self.run.started_at, self.host.now());
        let is_recent = entry.verified.is_some_and(|last| {
            let is_of_this_run = last.data_at == data_at && last.checked_at > started_at;
            last.checked_at <= now && (is_of_this_run || now - last.checked_at < interval)
        });
        if is_recent && entry.damaged_at.is_none() && entry.gone.is_none() {
            return Ok(Ok(()));
        }
        let backups = repository.list(&self.stored.schedule, &snapshot.volume_name).await;
        let result = match backups.map(|all| all.into_iter().rfind(|backup| backup.taken_at == data_at)) {
            Ok(Some(backup)) => repository.verify(&backup.handle).await,
            Ok(None) => Err("the repository does not list it".to_owned()),
            Err(reason) => Err(reason),
        };
        let damage = match result {
            Ok(damage) => damage,
            Err(reason) => return Ok(Err(format!("its backup could not be verified: {reason}"))),
        };
        let event = BackupEvent::Verified { data_at, is_intact: damage.is_none(), now: self.host.now() };
        self.events.push((volume, event));
        let advice = "find all damaged backups with `ashlar backup verify`, and delete them";
        Ok(damage.map_or(Ok(()), |damage| Err(format!("its newest backup is damaged: {damage}; {advice}"))))
    }

    pub(crate) async fn record_events(&mut self) -> Result<(), RequestError> {
        self.recorded_at = self.host.now();
        let events = std::mem::take(&mut self.events);
        match protection::record(self.host, &events).await {
            // The backups matter more than their entries, which the next inspection of the repository corrects.
            Err(RequestError::Refused(_) | RequestError::Outdated) => Ok(()),
            result => result,
        }
    }

    /// Returns the result for each snapshot. In a full repository it applies the retention to the existing backups and
    /// tries again, because a lower retention could otherwise never make room.
    async fn save_all(
        &mut self,
        repository: &impl Repository,
        unit: Unit<'_>,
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
        let mut has_damage = false;
        for volume in unit {
            has_damage |= protection::read_entry(self.host, volume.stable_id()).await?.entry.damaged_at.is_some();
        }
        // The retention would keep the newer, damaged backups, and give up the last good one.
        let freed = if has_damage {
            Err("a backup has failed its verification; delete the damaged ones first".to_owned())
        } else {
            self.expire_backups(repository, unit, newest, false).await?
        };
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
        unit: Unit<'_>,
        newest: &[&ScheduledSnapshot],
        is_saved: bool,
    ) -> Result<Result<(), String>, RequestError> {
        let schedule = &self.stored.schedule;
        let (mut volumes, mut locked) = (Vec::new(), BTreeSet::new());
        for (volume, snapshot) in unit.iter().zip(newest) {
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
            if let Some(&Backup { taken_at, lock: Some(lock), .. }) = backups.first() {
                self.events.push((volume.stable_id(), BackupEvent::Locked { data_at: taken_at, lock }));
            }
            locked.extend(backups.iter().filter(|it| it.is_locked(self.host.now())).map(|it| it.taken_at));
            volumes.push(backups.into_iter().map(|backup| (volume.stable_id(), backup)).collect::<Vec<_>>());
        }
        let expired = expiry::expired(&schedule.policy.keep, &self.zone, volumes, |(_, b)| (b.taken_at, b.taken_at));
        // The backups of a group stay together until the last of their locks has ended.
        for (volume, backup) in expired.into_iter().filter(|(_, backup)| !locked.contains(&backup.taken_at)) {
            self.confirm_schedule().await?;
            if let Err(reason) = repository.delete(&backup.handle).await {
                return Ok(Err(reason));
            }
            self.expired += 1;
            self.events.push((volume, BackupEvent::Expired(backup.taken_at)));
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
