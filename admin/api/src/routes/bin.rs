//! The bin of deleted volumes.

use super::paging::{Page, Paging};
use super::{Created, apply};
use crate::error::Result;
use crate::http::{Body, Call, Path, Query};
use crate::target;
use crate::tenant::Project;
use ashlar_types::VolumeId;
use ashlar_types::control::{ControlRequest, VolumeInfo};
use axum::Json;
use axum::response::NoContent;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub struct BinEntry {
    id: u64,
    name: String,
    project: Option<Project>,
    size: u64,
    pool: String,
    snapshots: u64,
    deleted_at: u64,
    expires_at: u64,
    /// What the volume still depends on, if its import had not finished.
    source: Option<String>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Restore {
    /// The volume's name in the cluster. The default is the one that it had.
    name: Option<String>,
}

/// Lists the volumes in the bin, most recently deleted first.
#[utoipa::path(get, path = "/bin", params(Paging), responses((status = 200, body = Page<BinEntry>)))]
pub async fn list_bin(call: Call, Query(paging): Query<Paging>) -> Result<Json<Page<BinEntry>>> {
    let catalog = call.admin.monitor.catalog().await?;
    let page = paging.of_index(&catalog.bin, &call.caller, None, |entry| BinEntry {
        id: entry.value.id.0,
        name: entry.name().to_owned(),
        project: entry.project.clone(),
        size: entry.value.size,
        pool: entry.value.pool_name.to_string(),
        snapshots: entry.value.snapshots,
        deleted_at: entry.value.deleted_at,
        expires_at: entry.value.expires_at,
        source: (entry.value.volume.as_ref()).and_then(|volume| Some(catalog.import_of(volume)?.source.clone())),
    });
    page.map(Json)
}

/// Restores a volume with its snapshots. It counts against its project's quota again, even if that exceeds the limit.
#[utoipa::path(post, path = "/bin/{id}/restore", request_body = Restore, responses((status = 201, body = Created)))]
pub async fn restore_volume(call: Call, Path(id): Path<u64>, Body(restore): Body<Restore>) -> Result<Created> {
    let name = restore.name.as_deref().map(target::name).transpose()?;
    let volume: VolumeInfo = call.admin.control.call(ControlRequest::BinRestore { volume: VolumeId(id), name }).await?;
    Ok(Created { id: volume.name.into() })
}

/// Deletes a volume in the bin permanently, with its snapshots.
#[utoipa::path(delete, path = "/bin/{id}", responses((status = 204)))]
pub async fn purge_volume(call: Call, Path(id): Path<u64>) -> Result<NoContent> {
    apply(&call, ControlRequest::BinPurge { volume: VolumeId(id) }).await
}
