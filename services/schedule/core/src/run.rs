//! One attempt at a run, from claiming it to storing its outcome.

use crate::protection::BackupEvent;
use crate::{Host, RequestError, Selection, moves, select, tiering};
use ashlar_schedule_types::{Action, Invalid, Outcome, Schedule, Stored, Zone};
use ashlar_types::control::{ControlError, ControlRequest, RunId, SCHEDULED_VOLUMES_MAX, VolumeInfo};
use ashlar_types::view::PoolInfo;
use ashlar_types::{Name, StableId, VolumeId};
use ashlar_wire_control::records::Changed;
use std::collections::{BTreeMap, BTreeSet};

/// The snapshots that are taken at a time, since each of them briefly delays its volume's writes.
const BATCH_UNITS: usize = 32;
/// A large cluster takes one for each so many PGs, because each round of views and reports takes longer.
const PGS_PER_UNIT: usize = 4;
/// Each change of records is audited and makes the volume API's transactions retry, so events are stored in batches.
const EVENTS_MAX: usize = 200;
const EVENTS_SECONDS: u64 = 10;

/// Volumes that are frozen together: one volume, or all of a group.
pub(crate) type Unit<'a> = &'a [VolumeInfo];

#[derive(Clone)]
pub(crate) enum Status {
    Created,
    Unchanged,
    Failed(String),
}

impl Status {
    pub(crate) fn snapshot_lost() -> Status {
        Status::Failed("its snapshot was deleted or renamed, or its group was changed, during the run".into())
    }
}

pub(crate) struct Attempt<'a, H> {
    pub(crate) host: &'a H,
    pub(crate) stored: &'a Stored,
    pub(crate) run: RunId,
    pub(crate) zone: Zone,
    pub(crate) statuses: BTreeMap<StableId, Status>,
    pub(crate) expired: u64,
    /// Cleared after a timeout, so that unreachable OSDs delay the other volumes only once.
    pub(crate) detects_changes: bool,
    /// What has happened to backups since `recorded_at`.
    pub(crate) events: Vec<(StableId, BackupEvent)>,
    pub(crate) recorded_at: u64,
}

/// Does the work that is due, if any. After an error, read the schedule again and repeat the call to resume the run.
pub async fn run(host: &impl Host, mut stored: Stored) -> Result<Option<Outcome>, RequestError> {
    let invalid = |Invalid(why)| RequestError::Refused(ControlError::Invalid(why));
    let mut schedule = stored.schedule.clone();
    let Some(started_at) = schedule.begin(host.now()).map_err(invalid)? else { return Ok(None) };
    if schedule != stored.schedule {
        let Changed { revision, .. } = host.call(stored.replace(&schedule)).await?;
        stored = Stored { schedule: schedule.clone(), revision };
    }
    let outcome = if schedule.is_tiering() {
        tiering::run(host, &mut stored, &mut schedule).await?
    } else {
        let attempt = Attempt {
            host,
            stored: &stored,
            run: RunId { schedule: schedule.id, started_at },
            zone: Zone::named(&schedule.policy.zone).map_err(invalid)?,
            statuses: BTreeMap::new(),
            expired: 0,
            detects_changes: true,
            events: Vec::new(),
            recorded_at: host.now(),
        };
        attempt.perform(&mut schedule).await?
    };
    schedule.finish(outcome, host.now());
    host.request(stored.replace(&schedule)).await?;
    Ok(schedule.progress.last)
}

impl<H: Host> Attempt<'_, H> {
    async fn perform(mut self, schedule: &mut Schedule) -> Result<Outcome, RequestError> {
        let mut selection = select(self.host, &mut schedule.target).await?;
        let arriving = moves::arriving(&selection.volumes);
        if !arriving.is_empty() {
            selection = self.select_after(&arriving, schedule).await?;
        }
        let unit_size = if schedule.target.group().is_some() { usize::MAX } else { 1 };
        self.protect(&selection.volumes.chunks(unit_size).collect::<Vec<_>>()).await?;
        if self.statuses.values().any(|status| matches!(status, Status::Failed(_))) {
            // A volume that was deleted or demoted during the run has not failed.
            let before = std::mem::replace(&mut selection, select(self.host, &mut schedule.target).await?);
            // Neither has one that a cutover has given another id, unless it fails again.
            let moved = self.failed_in_a_move(&before, &selection).await?;
            if !moved.is_empty() {
                selection = self.select_after(&moved, schedule).await?;
                let mut units: Vec<_> = selection.volumes.chunks(unit_size).collect();
                units.retain(|unit| unit.iter().any(|volume| moved.contains(&volume.name)));
                for volume in units.iter().copied().flatten() {
                    self.statuses.remove(&volume.stable_id());
                }
                self.protect(&units).await?;
            }
        }
        let mut outcome =
            Outcome { expired: self.expired, skipped: selection.skipped.len() as u64, ..Outcome::default() };
        selection.missing.into_iter().for_each(|missing| outcome.fail(missing.subject, &missing.reason));
        for volume in selection.volumes {
            match self.statuses.get(&volume.stable_id()) {
                Some(Status::Created) => outcome.created += 1,
                Some(Status::Unchanged) => outcome.unchanged += 1,
                Some(Status::Failed(reason)) => outcome.fail(format!("volume {}", volume.name), reason),
                None => outcome.skipped += 1,
            }
        }
        Ok(outcome)
    }

    async fn select_after(&self, moving: &BTreeSet<Name>, schedule: &mut Schedule) -> Result<Selection, RequestError> {
        moves::wait(self.host, moving, moves::SNAPSHOT_WAIT_MILLIS).await?;
        select(self.host, &mut schedule.target).await
    }

    async fn failed_in_a_move(&self, before: &Selection, after: &Selection) -> Result<BTreeSet<Name>, RequestError> {
        let ids: BTreeSet<VolumeId> = before.volumes.iter().map(|volume| volume.id).collect();
        let advancing = moves::advancing(self.host).await?;
        let failed = after.volumes.chunks(1).filter(|unit| self.has_failed(unit)).flatten();
        let moved = failed.filter(|volume| !ids.contains(&volume.id) || advancing.contains(&volume.name));
        Ok(moved.map(|volume| volume.name.clone()).collect())
    }

    async fn protect(&mut self, units: &[Unit<'_>]) -> Result<(), RequestError> {
        let mut batch_units = BATCH_UNITS;
        if units.len() > BATCH_UNITS {
            let pools: Vec<PoolInfo> = self.host.call(ControlRequest::PoolList).await?;
            let pgs: usize = pools.iter().map(|pool| pool.pg_count as usize).sum();
            batch_units = (pgs / PGS_PER_UNIT).clamp(BATCH_UNITS, SCHEDULED_VOLUMES_MAX);
        }
        match (self.stored.schedule.policy.action, self.host.repository()) {
            (Action::Snapshot, _) => {
                for batch in units.chunks(batch_units) {
                    let snapshots = self.take_snapshots(batch).await?;
                    self.lock_snapshots(batch, &snapshots).await?;
                    self.apply_retention(batch, &snapshots).await?;
                }
            }
            (Action::Backup, Some(repository)) => {
                // All snapshots come first, so that each backup has the data of the scheduled time.
                for batch in units.chunks(batch_units) {
                    self.take_snapshots(batch).await?;
                }
                for unit in units {
                    if !self.has_failed(unit) {
                        moves::wait(self.host, &moves::arriving(unit), moves::BACKUP_WAIT_MILLIS).await?;
                        self.back_up(repository, unit).await?;
                    }
                    if self.events.len() >= EVENTS_MAX || self.host.now().abs_diff(self.recorded_at) >= EVENTS_SECONDS {
                        self.record_events().await?;
                    }
                }
                self.record_events().await?;
            }
            (Action::Migration, _) => unreachable!("`run` makes no attempt for a tiering schedule"),
            (Action::Backup, None) => {
                let reason =
                    "the API has no backup repository; set `backup_folder` or `backup_s3` in its configuration";
                units.iter().for_each(|unit| self.set(unit, Status::Failed(reason.into())));
            }
        }
        Ok(())
    }

    pub(crate) fn set(&mut self, unit: Unit<'_>, status: Status) {
        self.statuses.extend(unit.iter().map(|volume| (volume.stable_id(), status.clone())));
    }

    pub(crate) fn has_failed(&self, unit: Unit<'_>) -> bool {
        unit.iter().any(|volume| matches!(self.statuses.get(&volume.stable_id()), Some(Status::Failed(_))))
    }
}
