//! The jobs that copy a volume while it stays in use: to another pool, or within its pool under a new key.

use super::apply;
use crate::error::{Error, Result};
use crate::http::{Body, Call, Path};
use crate::target;
use ashlar_types::Name;
use ashlar_types::control::ControlRequest;
use ashlar_types::job::{JobInfo, JobState};
use axum::response::NoContent;
use serde::Deserialize;
use utoipa::ToSchema;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VolumeMove {
    pool: String,
}

fn migration(name: Name, pool: Name) -> ControlRequest {
    ControlRequest::VolumeMigrate { name, pool, provision: None, rate: None }
}

/// Starts the job that moves a volume and its snapshots to another pool. A clone is flattened.
#[utoipa::path(post, path = "/volumes/{id}/migrate", request_body = VolumeMove, responses((status = 204)))]
pub async fn migrate_volume(call: Call, Path(id): Path<String>, Body(to): Body<VolumeMove>) -> Result<NoContent> {
    apply(&call, migration(target::name(&id)?, target::name(&to.pool)?)).await
}

/// Starts the job that encrypts a volume and wipes its plain data. Does nothing if the volume is encrypted.
#[utoipa::path(post, path = "/volumes/{id}/encrypt", responses((status = 204)))]
pub async fn encrypt_volume(call: Call, Path(id): Path<String>) -> Result<NoContent> {
    let volume = target::show(&call, &target::name(&id)?).await?;
    if volume.properties.encrypted {
        return Ok(NoContent);
    }
    apply(&call, migration(volume.name, volume.pool_name).encrypted_if(true)).await
}

/// Starts the job that copies an encrypted volume under a new key, and wipes its old data.
#[utoipa::path(post, path = "/volumes/{id}/rekey", responses((status = 204)))]
pub async fn rekey_volume(call: Call, Path(id): Path<String>) -> Result<NoContent> {
    let volume = target::show(&call, &target::name(&id)?).await?;
    if !volume.properties.encrypted {
        return Err(Error::conflict("The volume has no key to replace. Encrypt it instead."));
    }
    // The metadata service would answer with a running migration, which does not wipe the old data.
    let jobs: Vec<JobInfo> = call.admin.control.call(ControlRequest::JobList).await?;
    if let Some(job) = jobs.iter().find(|job| job.volume == volume.id && job.state != JobState::Failed) {
        return Err(Error::conflict(format!("The volume is busy with {}. Try again when it has finished.", job.id)));
    }
    apply(&call, migration(volume.name, volume.pool_name).encrypted_if(true)).await
}
