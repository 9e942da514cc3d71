//! Creates, restores and deletes projects' backups through the volume API, whose rules and quotas apply.

use crate::error::{Error, Result};
use crate::http::{Body, Call, Path};
use crate::routes::Created;
use crate::target::Target;
use crate::tenant::{self, VolumeApi};
use ashlar_volume_api::core::Volume;
use ashlar_volume_api::core::backup::{self, Backup};
use axum::response::NoContent;
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;
use utoipa::ToSchema;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewBackup {
    name: Option<String>,
    /// Builds on the volume's newest backup, which cannot be deleted before this one.
    incremental: Option<bool>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupRestore {
    /// The name of a new volume.
    name: Option<String>,
    /// The id of a detached volume to overwrite instead.
    overwrite: Option<String>,
}

/// Starts a backup of a project's volume, which may be attached. The backup belongs to that project.
#[utoipa::path(post, path = "/volumes/{id}/backups", request_body = NewBackup, responses((status = 201, body = Created)))]
pub async fn create_backup(call: Call, Path(id): Path<String>, Body(new): Body<NewBackup>) -> Result<Created> {
    let (api, volume) = of_project(&call, &id).await?;
    super::repository::configured(&call)?;
    let incremental = new.incremental.unwrap_or(false);
    let fields = json!({ "volume_id": volume.id, "name": new.name, "incremental": incremental, "force": true });
    Ok(Created { id: api.create("backup", fields).await? })
}

/// Starts to restore a project's backup. Returns the volume, which is `restoring-backup` until it is complete.
#[utoipa::path(post, path = "/backups/{id}/restore", request_body = BackupRestore, responses((status = 201, body = Created)))]
pub async fn restore_backup(call: Call, Path(id): Path<String>, Body(to): Body<BackupRestore>) -> Result<Created> {
    let (api, backup) = find(&call, &id).await?;
    let volume = match &to.overwrite {
        Some(_) if to.name.is_some() => return Err(Error::invalid("Give a name or a volume to overwrite, not both.")),
        Some(volume) => Some(of_project(&call, volume).await?.1),
        None => None,
    };
    let body = json!({ "restore": { "name": to.name, "volume_id": volume.as_ref().map(|volume| &volume.id) } });
    let reply = api.post(&format!("/backups/{}/restore", backup.id), body).await?;
    let uuid = reply["restore"]["volume_id"].as_str().ok_or_else(Error::unexpected_reply)?;
    Ok(Created {
        id: volume.map_or_else(|| format!("volume-{uuid}"), |volume| tenant::volume_id(&volume).into_owned()),
    })
}

/// Deletes a project's backup permanently.
#[utoipa::path(delete, path = "/backups/{id}", responses((status = 204)))]
pub async fn delete_backup(call: Call, Path(id): Path<String>) -> Result<NoContent> {
    let (api, backup) = find(&call, &id).await?;
    api.delete(&format!("/backups/{}", backup.id)).await.map(|()| NoContent)
}

async fn find(call: &Call, id: &str) -> Result<(VolumeApi, Arc<Backup>)> {
    let backup = call.admin.service.read(|state| backup::visible(state, &call.caller, id).cloned()).await??;
    Ok((VolumeApi::new(call, &backup.project_id)?, backup))
}

async fn of_project(call: &Call, id: &str) -> Result<(VolumeApi, Arc<Volume>)> {
    match Target::find(call, id).await? {
        Target::Project(api, volume) => Ok((api, volume)),
        Target::Cluster(name) => Err(Error::not_found("project volume", name.as_str())),
    }
}
