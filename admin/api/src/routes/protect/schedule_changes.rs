//! Creates, changes, runs and deletes schedules.
//!
//! A metadata backup holds the cluster's secrets, so its schedules have routes of their own, which need an
//! administrator's authority.

use super::repository;
use super::schedule_settings::ScheduleSettings;
use crate::error::{Error, Result};
use crate::http::{Body, Call, Path, Query};
use crate::routes::Created;
use crate::target;
use ashlar_protect::ProtectError;
use ashlar_protect::schedule::{self, Kind, Service};
use ashlar_schedule_core::reads;
use ashlar_schedule_types::{Action, Schedule};
use ashlar_types::Name;
use axum::Json;
use axum::response::NoContent;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

const COPIES_NAMED: usize = 10;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSchedule {
    name: String,
    /// `snapshot`, `backup`, or `migration` for tiering, which needs the two pools.
    action: String,
    fast_pool: Option<String>,
    cheap_pool: Option<String>,
    settings: ScheduleSettings,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ScheduleDeletion {
    /// Also deletes its snapshots, except those in use.
    #[serde(default)]
    snapshots: bool,
}

#[derive(Serialize, ToSchema)]
pub struct ScheduledSnapshots {
    total: usize,
    /// Those that a clone, an attachment, a tenant or a lock depends on.
    in_use: usize,
}

#[derive(Serialize, ToSchema)]
pub struct RetentionPreview {
    total: usize,
    /// The oldest ten.
    copies: Vec<ExpiringCopy>,
    /// False if not all copies could be listed, so that more may be deleted.
    complete: bool,
}

#[derive(Serialize, ToSchema)]
struct ExpiringCopy {
    volume: String,
    taken_at: u64,
}

/// The schedules that a route is for.
#[derive(Clone, Copy)]
enum Of {
    Volumes,
    Metadata,
}

impl Of {
    fn check(self, schedule: &Schedule) -> Result<()> {
        match (self, schedule.is_of_metadata()) {
            (Of::Volumes, true) => Err(Error::forbidden("Use /metadata-schedules for backups of the metadata.")),
            (Of::Metadata, false) => Err(Error::invalid("Use /schedules for a schedule of volumes.")),
            _ => Ok(()),
        }
    }

    async fn find(self, call: &Call, id: &str) -> Result<Name> {
        let found = find(call, id).await?;
        self.check(&found).map(|()| found.name)
    }
}

async fn find(call: &Call, id: &str) -> Result<Schedule> {
    let name = Name::new(id).map_err(|_| Error::not_found("schedule", id))?;
    Ok(schedule::find(&service(call), &name).await?.schedule)
}

fn service(call: &Call) -> Service {
    Service(call.admin.control.clone())
}

fn changed<T>(call: &Call, result: std::result::Result<T, ProtectError>) -> Result<NoContent> {
    call.admin.monitor.invalidate_schedules();
    Ok(result.map(|_| NoContent)?)
}

async fn create(call: &Call, of: Of, new: NewSchedule) -> Result<Created> {
    let kind = match (new.action.as_str(), &new.fast_pool, &new.cheap_pool) {
        ("snapshot", None, None) => Kind::Snapshot,
        ("backup", None, None) => Kind::Backup,
        ("migration", Some(fast), Some(cheap)) => {
            Kind::Tiering { fast: target::name(fast)?, cheap: target::name(cheap)? }
        }
        _ => return Err(Error::invalid("The action must be snapshot or backup, or migration with both pools.")),
    };
    let name = schedule::new_name(&new.name).map_err(Error::invalid)?;
    let defined = schedule::define(&service(call), name, kind, &new.settings.parse()?).await?;
    of.check(&defined)?;
    if defined.policy.action == Action::Backup && !defined.is_of_metadata() {
        repository::configured(call)?;
    }
    changed(call, schedule::create(&service(call), &defined).await).map(|_| Created { id: new.name })
}

/// Creates a schedule of snapshots, backups or tiering. One with an interval runs at once.
#[utoipa::path(post, path = "/schedules", request_body = NewSchedule, responses((status = 201, body = Created)))]
pub async fn create_schedule(call: Call, Body(new): Body<NewSchedule>) -> Result<Created> {
    create(&call, Of::Volumes, new).await
}

/// Changes a schedule. Its next run applies the new retention.
#[utoipa::path(put, path = "/schedules/{id}", request_body = ScheduleSettings, responses((status = 204)))]
pub async fn change_schedule(
    call: Call,
    Path(id): Path<String>,
    Body(new): Body<ScheduleSettings>,
) -> Result<NoContent> {
    let name = Of::Volumes.find(&call, &id).await?;
    changed(&call, schedule::change(&service(&call), &name, &new.parse()?).await)
}

/// Lists the existing copies that the next run would delete under these settings. Changes nothing.
#[utoipa::path(post, path = "/schedules/{id}/preview", request_body = ScheduleSettings, responses((status = 200, body = RetentionPreview)))]
pub async fn preview_schedule(
    call: Call,
    Path(id): Path<String>,
    Body(new): Body<ScheduleSettings>,
) -> Result<Json<RetentionPreview>> {
    let (name, settings) = (find(&call, &id).await?.name, new.parse()?);
    let (service, backups) = (service(&call), repository::configured(&call).ok());
    let mut found =
        repository::read(async move || Ok(schedule::preview(&service, backups, &name, &settings).await?)).await?;
    found.copies.sort_by_key(|copy| copy.taken_at);
    let oldest = found.copies.iter().take(COPIES_NAMED);
    let copies = oldest.map(|copy| ExpiringCopy { volume: copy.volume.to_string(), taken_at: copy.taken_at }).collect();
    Ok(Json(RetentionPreview { total: found.copies.len(), copies, complete: found.is_complete }))
}

/// Counts the snapshots that a schedule has.
#[utoipa::path(get, path = "/schedules/{id}/snapshots", responses((status = 200, body = ScheduledSnapshots)))]
pub async fn count_scheduled_snapshots(call: Call, Path(id): Path<String>) -> Result<Json<ScheduledSnapshots>> {
    let id = find(&call, &id).await?.id;
    let all = reads::snapshots(&service(&call), id, None).await.map_err(ProtectError::from)?;
    Ok(Json(ScheduledSnapshots { total: all.len(), in_use: all.iter().filter(|it| it.is_in_use).count() }))
}

/// Starts a run now, in addition to the planned ones.
#[utoipa::path(post, path = "/schedules/{id}/run", responses((status = 204)))]
pub async fn run_schedule(call: Call, Path(id): Path<String>) -> Result<NoContent> {
    let name = Of::Volumes.find(&call, &id).await?;
    changed(&call, schedule::request_run(&service(&call), &name).await)
}

/// Pauses a schedule. Its snapshots or backups stay.
#[utoipa::path(post, path = "/schedules/{id}/pause", responses((status = 204)))]
pub async fn pause_schedule(call: Call, Path(id): Path<String>) -> Result<NoContent> {
    let name = Of::Volumes.find(&call, &id).await?;
    changed(&call, schedule::set_paused(&service(&call), &name, true).await)
}

/// Resumes a paused schedule. One run replaces all that it has missed.
#[utoipa::path(post, path = "/schedules/{id}/resume", responses((status = 204)))]
pub async fn resume_schedule(call: Call, Path(id): Path<String>) -> Result<NoContent> {
    let name = Of::Volumes.find(&call, &id).await?;
    changed(&call, schedule::set_paused(&service(&call), &name, false).await)
}

/// Deletes a schedule. Its backups stay, and by default its snapshots too.
#[utoipa::path(delete, path = "/schedules/{id}", params(ScheduleDeletion), responses((status = 204)))]
pub async fn delete_schedule(
    call: Call,
    Path(id): Path<String>,
    Query(how): Query<ScheduleDeletion>,
) -> Result<NoContent> {
    let name = Of::Volumes.find(&call, &id).await?;
    changed(&call, schedule::delete(&service(&call), &name, how.snapshots).await)
}

/// Creates a schedule of metadata backups, with the action `backup` and a `directory`.
#[utoipa::path(post, path = "/metadata-schedules", request_body = NewSchedule, responses((status = 201, body = Created)))]
pub async fn create_metadata_schedule(call: Call, Body(new): Body<NewSchedule>) -> Result<Created> {
    create(&call, Of::Metadata, new).await
}

/// Changes, pauses or resumes a schedule of metadata backups.
#[utoipa::path(put, path = "/metadata-schedules/{id}", request_body = ScheduleSettings, responses((status = 204)))]
pub async fn change_metadata_schedule(
    call: Call,
    Path(id): Path<String>,
    Body(new): Body<ScheduleSettings>,
) -> Result<NoContent> {
    let name = Of::Metadata.find(&call, &id).await?;
    changed(&call, schedule::change(&service(&call), &name, &new.parse()?).await)
}

/// Starts a metadata backup now, in addition to the planned ones.
#[utoipa::path(post, path = "/metadata-schedules/{id}/run", responses((status = 204)))]
pub async fn run_metadata_schedule(call: Call, Path(id): Path<String>) -> Result<NoContent> {
    let name = Of::Metadata.find(&call, &id).await?;
    changed(&call, schedule::request_run(&service(&call), &name).await)
}

/// Deletes a schedule of metadata backups. Its files stay.
#[utoipa::path(delete, path = "/metadata-schedules/{id}", responses((status = 204)))]
pub async fn delete_metadata_schedule(call: Call, Path(id): Path<String>) -> Result<NoContent> {
    let name = Of::Metadata.find(&call, &id).await?;
    changed(&call, schedule::delete(&service(&call), &name, false).await)
}
