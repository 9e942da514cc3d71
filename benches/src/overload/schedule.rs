//! The product's scheduler, for a cluster of hollow OSDs. Every volume counts as written, and an hour passes at once.

use crate::error::BenchError;
use ashlar_schedule::{Service, Store};
use ashlar_schedule_core::tiering::Space;
use ashlar_schedule_core::{Host, Metadata, Repository, RequestError, reads};
use ashlar_schedule_types::{Action, Policy, Retention, Schedule, Target, Timing};
use ashlar_types::Name;
use ashlar_types::control::{ControlReply, ControlRequest, ScheduleId, ScheduledSnapshot};
use ashlar_types::view::PoolInfo;
use ashlar_wire_control::ControlClient;
use std::time::Duration;

const HOUR: u64 = 3600;
/// A run that is interrupted goes on where it was, as in the daemon.
const ATTEMPTS_MAX: usize = 100;

pub(super) struct Scheduler {
    service: Service,
    now: u64,
}

impl Scheduler {
    /// Creates an hourly schedule of the pool, which keeps this many snapshots.
    pub(super) async fn new(control: &ControlClient, pool: &PoolInfo, last: u32) -> Result<Scheduler, BenchError> {
        let (keep, timing, zone) = (Retention { last, ..Retention::default() }, Timing::Every(HOUR), "UTC".to_owned());
        let policy =
            Policy { action: Action::Snapshot, timing, zone, keep, paused: false, verify: None, tiering: None };
        let (name, target) =
            (Name::new("hourly").expect("letters"), Target::Pool { id: pool.id, name: pool.name.clone() });
        let now = ashlar_trust::unix_now();
        let schedule =
            Schedule::new(ScheduleId(1), name, target, policy, now).map_err(|why| BenchError::Wrong(why.0))?;
        control.request(schedule.create()).await?;
        Ok(Scheduler { service: Service(control.clone()), now })
    }

    /// Performs the next run, and returns how many snapshots it took.
    pub(super) async fn run(&mut self) -> Result<u64, BenchError> {
        self.now += HOUR;
        let mut failure = String::new();
        for _ in 0..ATTEMPTS_MAX {
            let attempt = async { ashlar_schedule_core::run(self, reads::schedules(self).await?.remove(0)).await };
            match attempt.await {
                Ok(Some(outcome)) if outcome.created > 0 => return Ok(outcome.created),
                Ok(outcome) => return Err(BenchError::Wrong(format!("the schedule took no snapshot: {outcome:?}"))),
                Err(error) => failure = error.to_string(),
            }
        }
        Err(BenchError::Wrong(format!("the schedule's run failed: {failure}")))
    }
}

impl Metadata for Scheduler {
    async fn request(&self, request: ControlRequest) -> Result<ControlReply, RequestError> {
        self.service.request(request).await
    }

    async fn give_way(&self) {
        self.service.give_way().await;
    }
}

impl Host for Scheduler {
    fn now(&self) -> u64 {
        self.now
    }

    async fn sleep(&self, millis: u64) {
        tokio::time::sleep(Duration::from_millis(millis)).await;
    }

    async fn unwritten_since(&self, _: &[&ScheduledSnapshot]) -> Option<Vec<bool>> {
        None
    }

    fn repository(&self) -> Option<&impl Repository> {
        None::<&Store>
    }

    async fn space(&self) -> Result<Space, RequestError> {
        Err(RequestError::Unanswered("hollow OSDs have no space to move volumes into".to_owned()))
    }
}
