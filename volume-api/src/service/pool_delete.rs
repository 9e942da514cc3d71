//! Deletes a pool together with the images that are cached in it. It needs no running API.

use super::delete_cached_image;
use crate::core::image_cache::{Entry, Status};
use crate::core::state::key;
use ashlar_types::Name;
use ashlar_types::control::{ControlError, ControlRequest, VolumeInfo, VolumeState};
use ashlar_wire_control::records::{self, RecordsError};
use ashlar_wire_control::{ControlClientError, MetadataService};
use std::time::Duration;
use tokio::time::Instant;

/// How long to wait for volumes that are being deleted, so that a script can delete them and then their pool.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Long, because the audit trail records each refusal.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Refused while the pool has any other volume.
pub async fn delete_pool(cluster: &dyn MetadataService, name: &Name) -> Result<(), RecordsError> {
    let had_images = clear_if_unused(cluster, name).await?;
    let deadline = Instant::now() + TIMEOUT;
    while let Err(error) = cluster.request(ControlRequest::PoolDelete { name: name.clone() }).await {
        let is_transient = match error {
            ControlClientError::Refused(ControlError::Unavailable(_)) => true,
            // A cached image is kept until the deletion of its last clone has finished.
            ControlClientError::Refused(ControlError::WrongState(_)) => had_images,
            _ => false,
        };
        if !is_transient || Instant::now() >= deadline {
            return Err(error.into());
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Ok(())
}

/// Deletes the cached images of a pool that has no other volumes. Returns whether it deleted any.
async fn clear_if_unused(cluster: &dyn MetadataService, pool: &Name) -> Result<bool, RecordsError> {
    let mut volumes: Vec<VolumeInfo> = cluster.call(ControlRequest::VolumeList).await?;
    volumes.retain(|info| info.pool_name == *pool && info.state != VolumeState::Deleting);
    let mut idle = records::all::<Entry>(cluster, &key::<Entry>("")).await?;
    idle.retain(|entry| !matches!(entry.value.status, Status::Filling { .. }));
    if !volumes.iter().all(|info| idle.iter().any(|entry| entry.value.volume == info.name)) {
        return Ok(false);
    }
    for info in &volumes {
        delete_cached_image(cluster, &info.name).await?;
    }
    Ok(!volumes.is_empty())
}
