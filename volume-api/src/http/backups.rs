//! `/backups`.

mod view;

use super::action::{ResetStatus, no_such_action, read, single};
use super::fields::Flag;
use super::{Body, Call, NoContent};
use crate::core::backup::{self, Backup, CreateBackup, SERVICE};
use crate::core::metadata::{self, UpdateFields};
use crate::core::volume::CreateVolume;
use crate::core::{Fault, Microversion, Time, Volume};
use ashlar_backup::RepositoryError;
use ashlar_types::records::RecordsChange;
use axum::Json;
use axum::extract::{DefaultBodyLimit, Path};
use axum::http::StatusCode;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::time::Duration;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use uuid::Uuid;
use view::{BackupView, BackupViews, Summaries, Summary, WrappedBackup, WrappedSummary};

/// Every record that can be exported can be imported, though Base64 makes it a third larger.
const IMPORT_BYTES_MAX: usize = 2 * RecordsChange::VALUE_BYTES_MAX;
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn routes() -> OpenApiRouter<()> {
    OpenApiRouter::new()
        .routes(routes!(list, create))
        .routes(routes!(detail))
        .merge(OpenApiRouter::new().routes(routes!(import_record)).layer(DefaultBodyLimit::max(IMPORT_BYTES_MAX)))
        .routes(routes!(show, update, delete))
        .routes(routes!(restore))
        .routes(routes!(export_record))
        .routes(routes!(act))
}

/// Lists the project's backups.
#[utoipa::path(get, path = "/backups", responses((status = 200, body = Summaries)))]
async fn list(call: Call) -> Result<Json<Summaries>, Fault> {
    call.caller.must_be_reader("backup:get_all")?;
    let page = call.read(|state| call.page::<Backup>(state)).await?;
    let backups = page.rows.iter().map(|backup| Summary::new(backup, &call)).collect();
    Ok(Json(Summaries { backups, backups_links: call.next(&page), count: call.count(&page) }))
}

/// Lists the project's backups with details.
#[utoipa::path(get, path = "/backups/detail", responses((status = 200, body = BackupViews)))]
async fn detail(call: Call) -> Result<Json<BackupViews>, Fault> {
    call.caller.must_be_reader("backup:get_all")?;
    let list = call.read(|state| {
        let page = call.page::<Backup>(state)?;
        let backups = page.rows.iter().map(|backup| BackupView::new(state, backup, &call)).collect();
        Ok(BackupViews { backups, backups_links: call.next(&page), count: call.count(&page) })
    });
    list.await.map(Json)
}

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = BackupCreate)]
#[serde(deny_unknown_fields)]
struct Create {
    backup: CreateBody,
}

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = BackupCreateBody)]
#[serde(deny_unknown_fields)]
struct CreateBody {
    volume_id: String,
    snapshot_id: Option<String>,
    name: Option<String>,
    description: Option<String>,
    /// Informational only: all backups are in one repository.
    container: Option<String>,
    incremental: Option<Flag>,
    /// Allows a backup of a volume that is in use.
    force: Option<Flag>,
    /// Available since microversion 3.43.
    metadata: Option<BTreeMap<String, String>>,
    /// Available since microversion 3.51.
    availability_zone: Option<String>,
}

/// Creates a backup of a volume or snapshot. Poll until it is `available`.
#[utoipa::path(post, path = "/backups", request_body = Create, responses((status = 202, body = WrappedSummary)))]
async fn create(call: Call, Body(body): Body<Create>) -> Result<(StatusCode, Json<WrappedSummary>), Fault> {
    call.caller.must_be_member("backup:create")?;
    must_be_there(&call)?;
    let body = body.backup;
    if (body.metadata.is_some() && call.version < Microversion(43))
        || (body.availability_zone.is_some() && call.version < Microversion(51))
    {
        return Err(Fault::bad_request(
            "Invalid input: metadata requires microversion 3.43 or later, and availability_zone requires 3.51 or \
             later.",
        ));
    }
    let request = CreateBackup {
        volume_id: body.volume_id,
        snapshot_id: body.snapshot_id,
        name: body.name,
        description: body.description,
        container: body.container,
        availability_zone: body.availability_zone,
        metadata: body.metadata.unwrap_or_default(),
        is_incremental: body.incremental.is_some_and(|flag| flag.0),
        force: body.force.is_some_and(|flag| flag.0),
    };
    let id = Uuid::new_v4();
    let backup = call.change(|draft| backup::create(draft, &call.caller, id, &request)).await?.value;
    Ok((StatusCode::ACCEPTED, Json(WrappedSummary { backup: Summary::new(&backup, &call) })))
}

fn must_be_there(call: &Call) -> Result<(), Fault> {
    match call.api.service.backups() {
        Some(_) => Ok(()),
        None => Err(Fault::unavailable("Service cinder-backup could not be found.")),
    }
}

/// Shows a backup.
#[utoipa::path(get, path = "/backups/{id}", params(("id" = String, Path)), responses((status = 200, body = WrappedBackup)))]
async fn show(call: Call, Path(id): Path<String>) -> Result<Json<WrappedBackup>, Fault> {
    call.caller.must_be_reader("backup:get")?;
    let shown = call.read(|state| {
        let backup = backup::visible(state, &call.caller, &id)?;
        Ok(WrappedBackup { backup: BackupView::new(state, backup, &call) })
    });
    shown.await.map(Json)
}

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = BackupUpdate)]
#[serde(deny_unknown_fields)]
struct Update {
    /// Null is the same as an empty object.
    #[serde(deserialize_with = "Option::deserialize")]
    #[schema(required = true)]
    backup: Option<UpdateBody>,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[schema(as = BackupUpdateBody)]
#[serde(deny_unknown_fields)]
struct UpdateBody {
    #[serde(default, deserialize_with = "super::body::present")]
    name: Option<Option<String>>,
    #[serde(default, deserialize_with = "super::body::present")]
    description: Option<Option<String>>,
    /// Available since microversion 3.43.
    metadata: Option<BTreeMap<String, String>>,
}

/// Updates a backup's name, description or metadata. Available since microversion 3.9.
#[utoipa::path(put, path = "/backups/{id}", params(("id" = String, Path)), request_body = Update, responses((status = 200, body = WrappedSummary)))]
async fn update(call: Call, Path(id): Path<String>, Body(body): Body<Update>) -> Result<Json<WrappedSummary>, Fault> {
    call.since(9)?;
    call.caller.must_be_member("backup:update")?;
    let UpdateBody { name, description, metadata } = body.backup.unwrap_or_default();
    if metadata.is_some() && call.version < Microversion(43) {
        return Err(Fault::bad_request("Invalid input: metadata requires microversion 3.43 or later."));
    }
    let update = UpdateFields { name, description, metadata };
    let backup = call.change(|draft| metadata::update::<Backup>(draft, &call.caller, &id, &update)).await?.value;
    Ok(Json(WrappedSummary { backup: Summary::new(&backup, &call) }))
}

/// Deletes a backup. Its data is removed in the background.
#[utoipa::path(delete, path = "/backups/{id}", params(("id" = String, Path)), responses((status = 202)))]
async fn delete(call: Call, Path(id): Path<String>) -> Result<NoContent, Fault> {
    call.caller.must_be_member("backup:delete")?;
    remove(&call, &id, false).await
}

async fn remove(call: &Call, id: &str, force: bool) -> Result<NoContent, Fault> {
    must_be_unlocked(call, id).await?;
    let task = Uuid::new_v4();
    call.change(|draft| backup::delete(draft, &call.caller, id, task, force)).await?;
    Ok(NoContent(202))
}

/// Only the repository knows a backup's lock. If it does not answer, the deletion's task asks again, and reports why.
async fn must_be_unlocked(call: &Call, id: &str) -> Result<(), Fault> {
    let Some((_, repository)) = call.api.service.backups() else { return Ok(()) };
    let volume_id = call.read(|state| Ok(backup::visible(state, &call.caller, id)?.volume_id.clone())).await?;
    let Ok(Err(RepositoryError::Locked(lock))) =
        tokio::time::timeout(LOCK_TIMEOUT, repository.require_deletable(&volume_id, id)).await
    else {
        return Ok(());
    };
    let until = Time(i64::try_from(lock.until).unwrap_or(i64::MAX).saturating_mul(1_000_000)).text();
    Err(Fault::bad_request(format!("Invalid backup: it has a {} lock until {until}.", lock.mode)))
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Restore {
    /// Null is the same as an empty object.
    #[serde(deserialize_with = "Option::deserialize")]
    #[schema(required = true)]
    restore: Option<RestoreBody>,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RestoreBody {
    /// The volume to overwrite. By default a new volume is created.
    volume_id: Option<String>,
    /// The name of the new volume.
    name: Option<String>,
}

#[derive(Debug, Serialize, ToSchema)]
struct Restoring {
    restore: RestoringInto,
}

#[derive(Debug, Serialize, ToSchema)]
struct RestoringInto {
    backup_id: String,
    volume_id: String,
    volume_name: Option<String>,
}

/// Restores a backup to a volume.
#[utoipa::path(post, path = "/backups/{id}/restore", params(("id" = String, Path)), request_body = Restore, responses((status = 202, body = Restoring)))]
async fn restore(
    call: Call,
    Path(id): Path<String>,
    Body(body): Body<Restore>,
) -> Result<(StatusCode, Json<Restoring>), Fault> {
    call.caller.must_be_member("backup:restore")?;
    must_be_there(&call)?;
    let RestoreBody { volume_id, name } = body.restore.unwrap_or_default();
    let restored = match &volume_id {
        Some(volume) => {
            let task = Uuid::new_v4();
            call.change(|draft| backup::restore(draft, &call.caller, &id, volume, task)).await?.value
        }
        None => {
            let name = name.or_else(|| Some(format!("{}{id}", backup::PLACEHOLDER_NAME)));
            restore_new(&call, &id, &CreateVolume { name, ..CreateVolume::default() }).await?
        }
    };
    let Volume { id: volume_id, name: volume_name, .. } = restored;
    Ok((StatusCode::ACCEPTED, Json(Restoring { restore: RestoringInto { backup_id: id, volume_id, volume_name } })))
}

/// Makes the volume, too.
pub(super) async fn restore_new(call: &Call, id: &str, request: &CreateVolume) -> Result<Volume, Fault> {
    must_be_there(call)?;
    let ids = (Uuid::new_v4(), Uuid::new_v4());
    let pools = call.api.service.pools().await?;
    let restored = call.change(|draft| backup::restore_new(draft, &call.caller, id, request, ids, &pools));
    Ok(restored.await?.value)
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct WrappedRecord {
    #[serde(rename = "backup-record")]
    record: Record,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Record {
    backup_service: String,
    /// The backup record as Base64-encoded JSON. It is not a URL.
    backup_url: String,
}

/// Exports the record with which another cluster can import the backup from the same repository.
#[utoipa::path(get, path = "/backups/{id}/export_record", params(("id" = String, Path)), responses((status = 200, body = WrappedRecord)))]
async fn export_record(call: Call, Path(id): Path<String>) -> Result<Json<WrappedRecord>, Fault> {
    call.caller.must_be_admin("backup:export-import")?;
    let record = call.read(|state| backup::export(state, backup::visible(state, &call.caller, &id)?)).await?;
    let record = Record { backup_service: SERVICE.to_owned(), backup_url: STANDARD.encode(record) };
    Ok(Json(WrappedRecord { record }))
}

/// Imports a backup record that this or another cluster exported.
#[utoipa::path(post, path = "/backups/import_record", request_body = WrappedRecord, responses((status = 201, body = WrappedSummary)))]
async fn import_record(
    call: Call,
    Body(body): Body<WrappedRecord>,
) -> Result<(StatusCode, Json<WrappedSummary>), Fault> {
    call.caller.must_be_admin("backup:export-import")?;
    must_be_there(&call)?;
    let Record { backup_service, backup_url } = body.record;
    if backup_service != SERVICE {
        return Err(Fault::bad_request(format!(
            "Invalid input: the backup service {backup_service:.100} is not available."
        )));
    }
    let record = STANDARD.decode(backup_url).ok().and_then(|record| String::from_utf8(record).ok());
    let record = record.ok_or_else(|| Fault::bad_request("Invalid input: backup_url is not Base64-encoded text."))?;
    let (project, user) = (&call.caller.project_id, &call.caller.user_id);
    let backup = call.change(|draft| backup::import(draft, project, user, &record)).await?.value;
    Ok((StatusCode::CREATED, Json(WrappedSummary { backup: Summary::new(&backup, &call) })))
}

/// Runs a backup action: `os-reset_status` or `os-force_delete`.
#[utoipa::path(
    post, path = "/backups/{id}/action", params(("id" = String, Path)), request_body = std::collections::HashMap<String, Value>,
    responses((status = 202))
)]
async fn act(call: Call, Path(id): Path<String>, Body(body): Body<Map<String, Value>>) -> Result<NoContent, Fault> {
    let (name, content) = single(body)?;
    match name.as_str() {
        "os-reset_status" => {
            call.caller.must_be_admin("volume_extension:backup_admin_actions:reset_status")?;
            let ResetStatus { status } = read(content)?;
            call.change(|draft| backup::reset(draft, &call.caller, &id, &status)).await?;
            Ok(NoContent(202))
        }
        "os-force_delete" => {
            call.caller.must_be_admin("volume_extension:backup_admin_actions:force_delete")?;
            remove(&call, &id, true).await
        }
        _ => Err(no_such_action(&name)),
    }
}
