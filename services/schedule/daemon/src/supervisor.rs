//! Starts a task for each schedule that is due, while this instance has the duty.

use crate::host::Site;
use ashlar_schedule_core::{Host, Metadata, RequestError, exchange, protection, reads};
use ashlar_schedule_types::{Failure, Moves, Outcome, ScheduleId, Stored};
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::{ClusterId, Level, Name};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;

const PERIOD: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(3);
/// Another instance takes over after this long.
const DUTY_SECONDS: u32 = 15;
/// A new leader knows no duties, so an instance with a repository gets this many rounds to announce itself again.
const YIELD_ROUNDS: u32 = 5;

/// Ends when it is dropped.
struct Worker(JoinHandle<()>);

impl Drop for Worker {
    fn drop(&mut self) {
        self.0.abort();
    }
}

pub(crate) async fn run(site: Rc<Site>, cluster: ClusterId, instance: String) {
    while !site.level().await.is_ok_and(|level| level >= Level::FIVE) {
        sleep(RETRY_PAUSE).await;
    }
    let duty = Name::new("schedules").expect("only letters");
    let take = ControlRequest::DutyTake { duty, holder: instance, seconds: DUTY_SECONDS };
    let mut runs: BTreeMap<ScheduleId, Worker> = BTreeMap::new();
    let (mut upkeep, mut yield_rounds) = (None, 0_u32);
    loop {
        match announce_repository(&site).await {
            Ok(()) => yield_rounds = yield_rounds.saturating_sub(1),
            Err(RequestError::Refused(ControlError::Exists { .. })) => yield_rounds = YIELD_ROUNDS,
            Err(_) => {}
        }
        if yield_rounds > 0 {
            runs.clear();
            upkeep = None;
            sleep(PERIOD).await;
            continue;
        }
        let schedules = async {
            site.request(take.clone()).await?;
            reads::schedules(&*site).await
        };
        match schedules.await {
            Ok(mut schedules) => {
                upkeep.get_or_insert_with(|| {
                    let carrier = spawn_local(carry(site.clone(), cluster));
                    [carrier, spawn_local(survey(site.clone())), spawn_local(inspect(site.clone()))].map(Worker)
                });
                schedules
                    .retain(|Stored { schedule, .. }| !schedule.is_of_metadata() && schedule.next_run_at().is_some());
                runs.retain(|id, run| !run.0.is_finished() && schedules.iter().any(|stored| stored.schedule.id == *id));
                for stored in schedules.into_iter().filter(|stored| stored.schedule.has_work(site.now())) {
                    runs.entry(stored.schedule.id)
                        .or_insert_with(|| Worker(spawn_local(attempt(site.clone(), stored))));
                }
            }
            Err(RequestError::Refused(ControlError::Exists { .. })) => {
                runs.clear();
                upkeep = None;
            }
            // The rest of the API reports an outage of the metadata service.
            Err(error) => tracing::debug!(%error, "cannot read the schedules"),
        }
        sleep(PERIOD).await;
    }
}

/// Fails with `Exists` if this instance has no backup repository and another has one, which should then run the
/// schedules. The instances with one hold a duty together, and the others test it by taking it for no time.
async fn announce_repository(site: &Site) -> Result<(), RequestError> {
    let (holder, seconds) = if site.store.is_some() { ("configured", DUTY_SECONDS) } else { ("unconfigured", 0) };
    let duty = Name::new("backup-repository").expect("a valid name");
    site.request(ControlRequest::DutyTake { duty, holder: holder.into(), seconds }).await.map(drop)
}

async fn attempt(site: Rc<Site>, stored: Stored) {
    let schedule = stored.schedule.name.clone();
    match ashlar_schedule_core::run(&*site, stored).await {
        Ok(Some(Outcome { moves: Some(Moves { to_cheap, to_fast, waiting }), failed, failures, .. })) => {
            for Failure { subject, reason } in failures {
                tracing::warn!(%schedule, subject, reason, "a tiering schedule cannot move a volume");
            }
            tracing::info!(%schedule, to_cheap, to_fast, waiting, failed, "finished a run of a tiering schedule");
        }
        Ok(Some(Outcome { created, unchanged, skipped, failed, expired, failures, .. })) => {
            for Failure { subject, reason } in failures {
                tracing::warn!(%schedule, subject, reason, "a scheduled snapshot or backup failed");
            }
            tracing::info!(%schedule, created, unchanged, skipped, failed, expired, "finished a scheduled run");
        }
        Ok(None) | Err(RequestError::Outdated) => {}
        Err(error) => {
            tracing::warn!(%schedule, %error, "a scheduled run was interrupted, and will be resumed");
            sleep(RETRY_PAUSE).await;
        }
    }
}

async fn carry(site: Rc<Site>, cluster: ClusterId) {
    let mut known = BTreeSet::new();
    loop {
        let Ok(report) = exchange(&*site, cluster).await else {
            sleep(RETRY_PAUSE).await;
            continue;
        };
        for problem in report.problems.difference(&known) {
            tracing::warn!(problem, "cannot exchange a schedule with a mirror's peer");
        }
        known = report.problems;
        // Each round lists all mirrors and volumes, so large clusters have fewer rounds.
        sleep(Duration::from_secs((report.cost as u64 / 50).clamp(2, 60))).await;
    }
}

async fn survey(site: Rc<Site>) {
    let mut volumes = 0;
    loop {
        match protection::survey(&*site, site.now()).await {
            Ok(count) => volumes = count as u64,
            Err(error) => tracing::debug!(%error, "cannot update the protection of volumes"),
        }
        // Each round lists all volumes, so large clusters have fewer rounds.
        sleep(Duration::from_secs((volumes / 200).clamp(2, 600))).await;
    }
}

async fn inspect(site: Rc<Site>) {
    loop {
        let began = Instant::now();
        let volumes = protection::inspect(&*site).await.unwrap_or(0) as u64;
        // Requests to a bucket cost money, so a small cluster must not repeat them all the time.
        let pause = Duration::from_secs(3 * volumes).max(4 * began.elapsed());
        sleep(pause.clamp(RETRY_PAUSE, Duration::from_secs(3600))).await;
    }
}
