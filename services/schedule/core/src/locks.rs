//! Locks the snapshots of a run.

use crate::run::{Attempt, Status, Unit};
use crate::snapshots::Snapshots;
use crate::{Host, RequestError, reads};
use ashlar_types::DiskName;
use ashlar_types::control::{ControlRequest, ScheduledSnapshot};
use ashlar_types::lock::{LOCKED_AT_ONCE_MAX, LockRule, LockTime};

impl<H: Host> Attempt<'_, H> {
    /// An unchanged volume gets no new snapshot, so the lock of its newest one is extended.
    pub(crate) async fn lock_snapshots(&mut self, batch: &[Unit<'_>], all: &Snapshots) -> Result<(), RequestError> {
        let Some(rule) = self.stored.schedule.policy.keep.lock else { return Ok(()) };
        let current = batch.iter().filter(|unit| !self.has_failed(unit));
        let newest: Vec<_> = current.filter_map(|unit| Some(unit.chunks(1).zip(all.newest(unit)?))).flatten().collect();
        for part in newest.chunks(LOCKED_AT_ONCE_MAX) {
            if self.refusal_of(lock(part.iter().map(|(_, snapshot)| *snapshot), rule)).await?.is_none() {
                continue;
            }
            // One refusal has kept all of them from being locked.
            for &(volume, snapshot) in part {
                if let Some(why) = self.refusal_of(lock([snapshot].into_iter(), rule)).await?
                    && !self.has_lock(snapshot).await?
                {
                    self.set(volume, Status::Failed(format!("its snapshot could not be locked: {why}")));
                }
            }
        }
        Ok(())
    }

    /// A lock that is longer or stricter than the schedule's cannot be replaced, which is no failure.
    async fn has_lock(&self, snapshot: &ScheduledSnapshot) -> Result<bool, RequestError> {
        match reads::locks(self.host, Some(&snapshot.volume_name)).await {
            Err(RequestError::Refused(_)) => Ok(false),
            locks => Ok(locks?.iter().any(|locked| locked.id == snapshot.id)),
        }
    }
}

fn lock<'a>(snapshots: impl Iterator<Item = &'a ScheduledSnapshot>, rule: LockRule) -> ControlRequest {
    let names = snapshots.map(|it| DiskName { volume: it.volume_name.clone(), snapshot: Some(it.name.clone()) });
    ControlRequest::SnapshotLock { snapshots: names.collect(), rule, at: LockTime::default() }
}
