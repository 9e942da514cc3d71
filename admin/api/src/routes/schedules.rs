//! The list of schedules.

use super::paging::{Page, Paging};
use super::protect::schedule_settings::ScheduleSettings;
use crate::error::Result;
use crate::http::{Call, Query};
use ashlar_schedule_types::{Policy, Schedule as Record};
use axum::Json;
use serde::Serialize;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub struct Schedule {
    /// The schedule's name.
    id: String,
    /// `snapshot`, `backup`, or `migration` for a tiering schedule.
    action: &'static str,
    /// Such as "volume db" or "pool fast".
    target: String,
    /// Whether it backs up the cluster's metadata. Such a schedule is changed under `/metadata-schedules`.
    of_metadata: bool,
    /// The peer whose mirrors have brought the schedule.
    peer: Option<String>,
    /// An interval such as "every 1h", or a cron expression.
    timing: String,
    time_zone: String,
    /// Such as "last 3, 7 daily".
    keep: String,
    /// `waiting`, `running`, `paused`, `standby`, `failing` or `overdue`.
    state: &'static str,
    /// Why the schedule is failing or overdue.
    error: Option<String>,
    /// Null while it is paused or on standby.
    next_run_at: Option<u64>,
    last_success_at: Option<u64>,
    settings: ScheduleSettings,
}

/// Lists schedules by name, beginning with those that fail or are overdue. A search covers names, targets and states.
#[utoipa::path(get, path = "/schedules", params(Paging), responses((status = 200, body = Page<Schedule>)))]
pub async fn list_schedules(call: Call, Query(paging): Query<Paging>) -> Result<Json<Page<Schedule>>> {
    let (cluster, search) = (call.admin.monitor.cluster().await?, paging.search()?.to_lowercase());
    let (all, now) = (&cluster.snapshot.protection.schedules, cluster.snapshot.protection.at());
    let text = |it: &Record| format!("{} {} {}", it.name, it.target, it.state(now).word()).to_lowercase();
    let mut found: Vec<&Record> = all.iter().filter(|schedule| text(schedule).contains(&search)).collect();
    found.sort_by_cached_key(|schedule| schedule.problem(now).is_none());
    paging.of_slice(&found, |schedule| describe(schedule, now)).map(Json)
}

fn describe(schedule: &Record, now: u64) -> Schedule {
    let Policy { action, timing, zone, .. } = &schedule.policy;
    Schedule {
        id: schedule.name.to_string(),
        action: action.word(),
        target: schedule.target.to_string(),
        of_metadata: schedule.is_of_metadata(),
        peer: schedule.carried_from().map(ToString::to_string),
        timing: timing.to_string(),
        time_zone: zone.clone(),
        keep: schedule.policy.kept(),
        state: schedule.state(now).word(),
        error: schedule.problem(now),
        next_run_at: schedule.next_run_at(),
        last_success_at: schedule.progress.succeeded_at,
        settings: ScheduleSettings::of(schedule),
    }
}
