//! Volumes that move to another pool. core/volume/migrate.rs has the rules.

use super::clone::{self, Goal, grow, show};
use crate::core::Snapshot;
use crate::core::backup::Release;
use crate::core::volume::{self, Destination, Status, Volume, is_copied};
use crate::service::tasks::{Held, StepError};
use ashlar_types::control::{ControlRequest, Provision};
use ashlar_types::job::{JobInfo, JobState};
use ashlar_types::{Name, VolumeId};
use std::time::Duration;
use uuid::Uuid;

const POLL: Duration = Duration::from_millis(20);
/// The change-over waits for every placement group of the old pool, and for the job before.
const POLL_MAX: Duration = Duration::from_secs(1);

/// Until the cluster has the volume in the new pool, or refuses to move it.
pub(super) async fn migrate(held: &Held, id: &str, to: &Destination) -> Result<(), StepError> {
    // A clone that is being made would keep its parent's data in the old pool.
    while held.read(|state| is_copied(state, id)).await? {
        tokio::time::sleep(POLL).await;
    }
    // Without snapshots the cutover comes first, so those of backups stay only if the tenant's have to be copied anyway.
    let has_snapshots = held.read(|state| state.of_parent::<Snapshot>(id).next().is_some()).await?;
    if !has_snapshots
        && let Err(fault) = held.service.release_snapshots(id, Release::All).await
        && fault.code == 503
    {
        return Err(fault.into());
    }
    let (mut pause, mut refusal) = (POLL, None);
    loop {
        let Some(goal) = clone::goal(held, id).await? else { return held.end(|_| {}).await };
        let Some(info) = show(held, &goal.volume.cluster_name).await? else {
            return fail(held, id, None, "the cluster has no such volume").await;
        };
        let lacks_key = goal.volume.encrypts && !info.properties.encrypted;
        if info.pool_name == to.pool && to.is_recorded_in(&goal.volume) && !lacks_key {
            return settle(held, id, to, goal).await;
        }
        // Only now: it may have been refused because it had just arrived.
        if let Some(refusal) = refusal {
            return fail(held, id, Some((&goal.volume.pool, &info.pool_name)), refusal).await;
        }
        if !is_being_filled(held, info.id).await? {
            refusal = held.change(|draft| volume::leave(draft, id, to)).await?.err();
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(POLL_MAX);
    }
}

/// A volume has one job at a time. One that an operator has paused is not waited for.
pub(super) async fn is_being_filled(held: &Held, volume: VolumeId) -> Result<bool, StepError> {
    let goes_on = |job: &JobInfo| job.volume == volume && !job.paused && job.state != JobState::Failed;
    let jobs: Vec<JobInfo> = held.service.cluster().call(ControlRequest::JobList).await?;
    Ok(jobs.iter().any(goes_on))
}

async fn settle(held: &Held, id: &str, to: &Destination, goal: Goal) -> Result<(), StepError> {
    if !is_reserved(held, goal).await? {
        return fail(held, id, None, "the space to reserve for the volume is no longer available").await;
    }
    let filling = Uuid::new_v4();
    held.end(|draft| volume::change_over(draft, id, to, filling)).await
}

/// `pools`: the pool in the volume's record and the pool in the cluster, as last read.
async fn fail(held: &Held, id: &str, pools: Option<(&String, &Name)>, reason: impl ToString) -> Result<(), StepError> {
    tracing::warn!(volume = id, reason = reason.to_string(), "a migration has failed");
    let next = Uuid::new_v4();
    held.end(|draft| {
        // If a report has changed the record since, the record is newer than what was read from the cluster.
        let recorded = draft.state().get::<Volume>(id).map(|volume| &volume.pool);
        let pool = pools.filter(|(read, _)| recorded == Some(*read)).map(|(_, actual)| actual);
        volume::fail(draft, id, pool, next);
    })
    .await
}

/// Whether the volume has its space reserved in the end, if its type wants that.
async fn is_reserved(held: &Held, goal: Goal) -> Result<bool, StepError> {
    match clone::after_reserving(held, &goal.volume.cluster_name).await? {
        Some(info) if info.provision == Provision::Thin => {
            Ok(grow(held, &Goal { bytes: 0, ..goal }).await? == Status::Available)
        }
        Some(_) | None => Ok(true),
    }
}
