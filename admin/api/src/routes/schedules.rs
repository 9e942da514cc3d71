//! Schedules of snapshots and backups.

use super::paging::{Page, Paging};
use crate::error::{Error, Result};
use crate::http::{Call, Path, Query};
use crate::unix_now;
use ashlar_schedule_types::{Policy, Schedule as Record, Stored};
use ashlar_types::control::ControlError;
use ashlar_wire_control::{ControlClientError, records};
use axum::Json;
use axum::response::NoContent;
use serde::Serialize;
use utoipa::ToSchema;

/// The scheduler changes the same record at the start and the end of each run.
const ATTEMPTS_MAX: usize = 8;

#[derive(Serialize, ToSchema)]
pub struct Schedule {
    /// The schedule's name.
    id: String,
    /// `snapshot`, `backup`, or `migration` for a tiering schedule.
    action: &'static str,
    /// Such as "volume db" or "pool fast".
    target: String,
    /// Whether it backs up the cluster's metadata. Only the CLI changes such a schedule.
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
    }
}

/// Pauses a schedule. Its snapshots or backups stay.
#[utoipa::path(post, path = "/schedules/{id}/pause", responses((status = 204)))]
pub async fn pause_schedule(call: Call, Path(id): Path<String>) -> Result<NoContent> {
    set_paused(&call, &id, true).await
}

/// Resumes a paused schedule. One run replaces all that it has missed.
#[utoipa::path(post, path = "/schedules/{id}/resume", responses((status = 204)))]
pub async fn resume_schedule(call: Call, Path(id): Path<String>) -> Result<NoContent> {
    set_paused(&call, &id, false).await
}

async fn set_paused(call: &Call, name: &str, paused: bool) -> Result<NoContent> {
    for _ in 0..ATTEMPTS_MAX {
        let stored = read(call, name).await?;
        if stored.schedule.is_of_metadata() {
            return Err(Error::forbidden("The API may not change backups of the metadata. Use `ashlar schedule`."));
        }
        let mut changed = stored.schedule.clone();
        changed.set_policy(Policy { paused, ..changed.policy.clone() }, unix_now()).map_err(Error::invalid)?;
        let result = call.admin.control.request(stored.replace(&changed)).await;
        if !matches!(result, Err(ControlClientError::Refused(ControlError::Conflict(_)))) {
            call.admin.monitor.invalidate_schedules();
            return result.map(|_| NoContent).map_err(Error::from);
        }
    }
    Err(Error::conflict("The schedule keeps changing. Try again."))
}

async fn read(call: &Call, name: &str) -> Result<Stored> {
    let (_, all) = records::list(&call.admin.control, ashlar_schedule_types::KEY_PREFIX).await?;
    let found = all.iter().filter_map(Stored::from_record).find(|stored| stored.schedule.name.as_str() == name);
    found.ok_or_else(|| Error::not_found("schedule", name))
}
