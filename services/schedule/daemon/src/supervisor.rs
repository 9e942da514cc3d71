//! Starts a task for each schedule that is due, while this instance has the duty.

use crate::host::Site;
use ashlar_runner::{Duty, Kind, Source, Worker};
use ashlar_schedule_core::{Host, RequestError, exchange, protection, reads};
use ashlar_schedule_types::{Failure, Moves, Outcome, ScheduleId, Stored};
use ashlar_types::ClusterId;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;

const RETRY_PAUSE: Duration = Duration::from_secs(3);
/// Another instance takes over after this long.
const DUTY_SECONDS: u32 = 15;
/// A new leader knows no duties, so an instance with a repository gets this many rounds to announce itself again.
const YIELD_ROUNDS: u32 = 5;

struct Schedules {
    site: Rc<Site>,
    cluster: ClusterId,
    duty: Duty,
    /// An instance with a backup repository should run the schedules. Those that have one hold this duty together, and
    /// the others test it by taking it for no time.
    repository: Duty,
    yield_rounds: u32,
}

enum Task {
    Run(Box<Stored>),
    /// Runs for as long as this instance has the duty.
    Upkeep,
}

pub(crate) async fn run(site: Rc<Site>, cluster: ClusterId, instance: String) {
    let (holder, seconds) = if site.store.is_some() { ("configured", DUTY_SECONDS) } else { ("unconfigured", 0) };
    let repository = Duty::new(site.service.0.clone(), "backup-repository", holder.into(), seconds);
    let duty = Duty::new(site.service.0.clone(), "schedules", instance, DUTY_SECONDS);
    ashlar_runner::run(Schedules { site, cluster, duty, repository, yield_rounds: 0 }).await;
}

impl Source for Schedules {
    const KIND: Kind = Kind::Schedule;
    type Id = String;
    type Task = Task;

    async fn claim(&mut self, running: &[&String]) -> Option<BTreeMap<String, Task>> {
        if let Some(may_run) = self.repository.take().await {
            self.yield_rounds = if may_run { self.yield_rounds.saturating_sub(1) } else { YIELD_ROUNDS };
        }
        if self.yield_rounds > 0 || !self.duty.take().await? {
            return Some(BTreeMap::new());
        }
        let mut tasks = BTreeMap::from([("upkeep".to_owned(), Task::Upkeep)]);
        // The rest of the API reports an outage of the metadata service.
        for stored in reads::schedules(&*self.site).await.ok()? {
            let schedule = &stored.schedule;
            let id = format!("{}/{:x}", schedule.name, schedule.id.0);
            let is_active = !schedule.is_of_metadata() && schedule.next_run_at().is_some();
            if is_active && (schedule.has_work(self.site.now()) || running.binary_search(&&id).is_ok()) {
                tasks.insert(id, Task::Run(Box::new(stored)));
            }
        }
        Some(tasks)
    }

    fn start(&self, task: Task, worker: Worker) -> JoinHandle<()> {
        let (site, cluster) = (self.site.clone(), self.cluster);
        match task {
            Task::Run(stored) => {
                let (id, mut first) = (stored.schedule.id, Some(*stored));
                spawn_local(worker.retry(move || attempt(site.clone(), id, first.take())))
            }
            Task::Upkeep => spawn_local(worker.run(async move {
                tokio::join!(carry(&site, cluster), survey(&site), inspect(&site));
            })),
        }
    }
}

/// Reads the schedule again unless it is given, because an interrupted attempt may have changed it.
async fn attempt(site: Rc<Site>, id: ScheduleId, mut stored: Option<Stored>) -> Result<(), String> {
    if stored.is_none() {
        let all = reads::schedules(&*site).await.map_err(|error| error.to_string())?;
        stored = all.into_iter().find(|stored| stored.schedule.id == id && stored.schedule.has_work(site.now()));
    }
    let Some(stored) = stored else { return Ok(()) };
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
        Err(error) => return Err(error.to_string()),
    }
    Ok(())
}

async fn carry(site: &Site, cluster: ClusterId) {
    let mut known = BTreeSet::new();
    loop {
        let Ok(report) = exchange(site, cluster).await else {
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

async fn survey(site: &Site) {
    let mut volumes = 0;
    loop {
        match protection::survey(site, site.now()).await {
            Ok(count) => volumes = count as u64,
            Err(error) => tracing::debug!(%error, "cannot update the protection of volumes"),
        }
        // Each round lists all volumes, so large clusters have fewer rounds.
        sleep(Duration::from_secs((volumes / 200).clamp(2, 600))).await;
    }
}

async fn inspect(site: &Site) {
    loop {
        let began = Instant::now();
        let volumes = protection::inspect(site).await.unwrap_or(0) as u64;
        // Requests to a bucket cost money, so a small cluster must not repeat them all the time.
        let pause = Duration::from_secs(3 * volumes).max(4 * began.elapsed());
        sleep(pause.clamp(RETRY_PAUSE, Duration::from_secs(3600))).await;
    }
}
