//! Finds the copies that a change of a schedule would make its next run delete.

use super::{Service, Settings, apply, find};
use crate::ProtectError;
use ashlar_backup::Backups;
use ashlar_schedule::Store;
use ashlar_schedule_core::{Repository, expired, reads, select};
use ashlar_schedule_types::{Action, Zone};
use ashlar_types::Name;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Reading the copies of every volume in a large pool would take minutes.
const TIME_MAX: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub struct Expiring {
    pub volume: Name,
    pub taken_at: u64,
    /// The same for the copies of a group that were made together.
    set: u64,
    /// Or locked.
    is_in_use: bool,
}

#[derive(Debug)]
pub struct Preview {
    pub copies: Vec<Expiring>,
    /// False if some copies could not be listed, so that more may be deleted.
    pub is_complete: bool,
}

/// Changes nothing. It leaves out the copy that the next run's new one may push out.
pub async fn preview(
    service: &Service,
    backups: Option<Backups>,
    name: &Name,
    given: &Settings,
) -> Result<Preview, ProtectError> {
    let mut schedule = find(service, name).await?.schedule;
    apply(&mut schedule, given.target(&service.0).await?, given)?;
    let mut copies = Vec::new();
    if schedule.is_tiering() || schedule.is_of_metadata() {
        // Metadata backups are files on other hosts.
        return Ok(Preview { copies, is_complete: schedule.is_tiering() });
    }
    let volumes = select(service, &mut schedule.target).await?.volumes;
    let (zone, store, began) = (Zone::named(&schedule.policy.zone)?, backups.map(Store), Instant::now());
    let now = ashlar_trust::unix_now();
    for unit in volumes.chunks(if schedule.target.group().is_some() { usize::MAX } else { 1 }) {
        let mut lists: Vec<Vec<Expiring>> = Vec::new();
        for volume in unit {
            let copy = |set, taken_at, is_in_use| Expiring { volume: volume.name.clone(), taken_at, set, is_in_use };
            let listed: Option<Vec<Expiring>> = match (schedule.policy.action, &store) {
                _ if began.elapsed() > TIME_MAX => None,
                (Action::Snapshot, _) => {
                    let all = reads::snapshots(service, schedule.id, Some(vec![volume.id])).await?;
                    Some(all.iter().rev().map(|it| copy(it.run.started_at, it.taken_at, it.is_in_use)).collect())
                }
                (_, Some(store)) => {
                    let all = tokio::time::timeout(TIME_MAX, store.list(&schedule, &volume.name)).await;
                    let all = all.ok().and_then(Result::ok);
                    all.map(|all| {
                        all.iter().rev().map(|it| copy(it.taken_at, it.taken_at, it.is_locked(now))).collect()
                    })
                }
                (_, None) => None,
            };
            let Some(listed) = listed else { return Ok(Preview { copies, is_complete: false }) };
            lists.push(listed);
        }
        let held: BTreeSet<u64> = lists.iter().flatten().filter(|copy| copy.is_in_use).map(|copy| copy.set).collect();
        let found = expired(&schedule.policy.keep, &zone, lists, |copy| (copy.set, copy.taken_at));
        copies.extend(found.into_iter().filter(|copy| !held.contains(&copy.set)));
    }
    Ok(Preview { copies, is_complete: true })
}
