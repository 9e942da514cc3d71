//! Jobs on volumes, and jobs that move copies between OSDs.

use super::apply;
use super::paging::{Page, Paging};
use crate::error::{ErrorCode, Result};
use crate::http::{Call, Path, Query};
use crate::monitor::catalog::Catalog;
use crate::monitor::index::Indexed;
use ashlar_types::JobId;
use ashlar_types::control::ControlRequest;
use ashlar_types::job::{JobInfo, JobKind, JobState};
use ashlar_types::recovery::{MoveGoal, MoveJob};
use ashlar_types::view::ClusterView;
use ashlar_volume_api::core::Caller;
use ashlar_wire_control::with_ticket;
use axum::Json;
use axum::response::NoContent;
use serde::Serialize;
use std::cmp::Reverse;
use utoipa::ToSchema;

#[derive(Clone, Serialize, ToSchema)]
pub struct Job {
    id: u64,
    /// `flatten`, `zero`, `shrink`, `migrate`, `drain`, `replace`, `reweight` or `replicas`.
    kind: &'static str,
    /// The name of the volume, OSD or pool.
    subject: String,
    volume: Option<String>,
    /// `waiting`, `running`, `paused`, `ending` or `failed`.
    state: &'static str,
    done: u64,
    total: u64,
    /// `bytes` or `copies`.
    unit: &'static str,
    seconds_left: Option<u64>,
    /// Why the job makes no progress. Null for tenants.
    note: Option<String>,
    paused: bool,
    /// Set for the `flatten` job of an import, which cannot be cancelled. Null for tenants.
    source: Option<String>,
}

/// Lists unfinished jobs, newest first. Tenants see those on their project's volumes.
#[utoipa::path(get, path = "/jobs", params(Paging), responses((status = 200, body = Page<Job>)))]
pub async fn list_jobs(call: Call, Query(paging): Query<Paging>) -> Result<Json<Page<Job>>> {
    let (cluster, catalog) = (call.admin.monitor.cluster().await?, call.admin.monitor.catalog().await?);
    let (snapshot, search) = (&cluster.snapshot, paging.search()?.to_lowercase());
    let mut jobs: Vec<Job> = snapshot.jobs.iter().filter_map(|job| of_volume(job, &catalog, &call.caller)).collect();
    if call.caller.sees_all() {
        jobs.extend(snapshot.recovery.jobs.iter().map(|job| of_move(job, &snapshot.view)));
    }
    jobs.retain(|job| job.kind.contains(&search) || job.subject.to_lowercase().contains(&search));
    jobs.sort_by_key(|job| Reverse(job.id));
    paging.of_slice(&jobs, Job::clone).map(Json)
}

fn of_volume(job: &JobInfo, catalog: &Catalog, caller: &Caller) -> Option<Job> {
    let entry = catalog.by_number(job.volume).filter(|entry| entry.is_visible_to(caller));
    let import = catalog.imports.iter().find(|import| import.job == job.id && caller.sees_all());
    (entry.is_some() || caller.sees_all()).then(|| Job {
        id: job.id.0,
        kind: match job.kind {
            JobKind::Flatten => "flatten",
            JobKind::Zero => "zero",
            JobKind::Shrink(_) => "shrink",
            JobKind::Migrate(_) => "migrate",
        },
        subject: entry.map_or(job.volume_name.as_str(), |entry| entry.name()).to_owned(),
        volume: entry.map(|entry| entry.id.clone()),
        state: match job.state {
            JobState::Waiting => "waiting",
            JobState::Running => "running",
            JobState::Paused => "paused",
            JobState::Ending => "ending",
            JobState::Failed => "failed",
        },
        done: job.position,
        total: job.total,
        unit: "bytes",
        seconds_left: None,
        note: job.trouble.as_ref().or(job.waits_for.as_ref()).filter(|_| caller.sees_all()).cloned(),
        paused: job.paused,
        source: import.map(|import| import.source.clone()),
    })
}

fn of_move(job: &MoveJob, view: &ClusterView) -> Job {
    let (kind, subject) = match job.goal {
        MoveGoal::Drain(osd) => ("drain", osd.to_string()),
        MoveGoal::Replace { osd, with } => ("replace", format!("{osd} with {with}")),
        MoveGoal::Reweight(osd) => ("reweight", osd.to_string()),
        MoveGoal::Replicas(id) => ("replicas", view.pools.get(&id).map_or(id.to_string(), |it| it.name.to_string())),
    };
    let is_up = |osd| view.osds.get(&osd).is_some_and(|info| info.up);
    Job {
        id: job.id.0,
        kind,
        subject,
        volume: None,
        state: match job.paused {
            true => "paused",
            false if view.pgs.values().any(|pg| pg.joining().any(is_up)) => "running",
            false => "waiting",
        },
        done: job.done,
        total: job.done + job.left,
        unit: "copies",
        seconds_left: job.seconds_left,
        note: None,
        paused: job.paused,
        source: None,
    }
}

/// Pauses a job. Of the jobs that move copies, all but drains need cluster authority, also to resume and cancel.
#[utoipa::path(post, path = "/jobs/{id}/pause", responses((status = 204)))]
pub async fn pause_job(call: Call, Path(id): Path<u64>) -> Result<NoContent> {
    set_paused(&call, JobId(id), true).await
}

/// Resumes a paused job.
#[utoipa::path(post, path = "/jobs/{id}/resume", responses((status = 204)))]
pub async fn resume_job(call: Call, Path(id): Path<u64>) -> Result<NoContent> {
    set_paused(&call, JobId(id), false).await
}

/// Cancels a job. A volume keeps the work done so far; copies that have moved between OSDs move back.
#[utoipa::path(post, path = "/jobs/{id}/cancel", responses((status = 204)))]
pub async fn cancel_job(call: Call, Path(id): Path<u64>) -> Result<NoContent> {
    steer(&call, ControlRequest::JobCancel { job: JobId(id) }).await
}

async fn set_paused(call: &Call, job: JobId, paused: bool) -> Result<NoContent> {
    let jobs: Vec<JobInfo> = call.admin.control.call(ControlRequest::JobList).await?;
    let rate = jobs.iter().find(|known| known.id == job).and_then(|known| known.rate);
    steer(call, ControlRequest::JobSet { job, rate, paused }).await
}

/// Only the leader knows for certain whether the job needs more than the `api` role.
async fn steer(call: &Call, request: ControlRequest) -> Result<NoContent> {
    match with_ticket(call.proof.ticket.clone(), apply(call, request)).await {
        Err(denied) if denied.code == ErrorCode::Forbidden => {
            Err(call.missing_authority().await?.map_or(denied, Into::into))
        }
        outcome => outcome,
    }
}
