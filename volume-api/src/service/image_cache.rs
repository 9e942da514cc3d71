//! Deletes entries of the image cache (core/image_cache.rs). Any instance may do so at any time, and so may the command line.

use super::Service;
use crate::core::image::Image;
use crate::core::image_cache::{Entry, Status, fingerprint, garbage, snapshot_name};
use crate::core::image_volume;
use crate::core::state::key;
use crate::glance::Images;
use ashlar_types::Name;
use ashlar_types::control::{ControlError, ControlRequest, SnapshotInfo};
use ashlar_types::records::{Condition, RecordsChange};
use ashlar_wire_control::{ControlClientError, MetadataService, if_found, records};
use std::sync::Arc;

/// The entries are compared with Glance and the cluster once in so many heartbeats: every ten minutes.
const HEARTBEATS_PER_CHECK: u32 = 60;
const TRIES_MAX: usize = 20;

impl Service {
    /// Whether a new volume may be cloned from the cache or from an image volume.
    pub(crate) fn caches(&self, image: &Image) -> bool {
        let is_stored = || !self.look(|state| image_volume::candidates(state, image)).is_empty();
        self.images().is_some_and(|images| images.cache.allow(image) || is_stored())
    }

    pub(super) async fn maintain_image_cache(&self) {
        if let Some(images) = self.images() {
            tokio::join!(self.collect_garbage(images), self.drop_outdated(images));
        }
    }

    async fn collect_garbage(&self, images: &Images) {
        loop {
            tokio::time::sleep(self.pace.look_every).await;
            // A state that is only partly read could lack the task of an entry.
            let volumes = self.whole_state().map(|state| garbage(&state, images.cache));
            let mut has_failed = false;
            for volume in volumes.unwrap_or_default() {
                has_failed |= !self.drop_cached(&volume).await;
            }
            if has_failed {
                tokio::time::sleep(self.pace.silence_max).await;
            }
        }
    }

    async fn drop_outdated(&self, images: &Images) {
        loop {
            tokio::time::sleep(self.pace.sign_every * HEARTBEATS_PER_CHECK).await;
            let entries: Vec<Arc<Entry>> = self.look(|state| state.all().cloned().collect());
            for entry in entries.iter().filter(|entry| entry.is_ready()) {
                if matches!(self.is_intact(entry).await, Ok(false)) || self.is_outdated(images, entry).await {
                    self.drop_cached(&entry.volume).await;
                }
            }
        }
    }

    /// Whether the image is known to be deleted, deactivated or changed, or its last user can no longer ask for it.
    async fn is_outdated(&self, images: &Images, entry: &Entry) -> bool {
        let token = match &images.user {
            Some(user) => user.own_token().await.ok(),
            None => match self.token_for(&entry.used_by.user, &entry.used_by.project).await {
                Ok(token) => Some(token),
                Err(fault) => return fault.code < 500,
            },
        };
        let Some(token) = token else { return false };
        let shown = images.glance.show(&token, &entry.image).await;
        shown.is_ok_and(|image| image.as_ref().and_then(fingerprint).as_ref() != Some(&entry.fingerprint))
    }

    /// Whether the entry's snapshot is still the one that was filled. An operator may have deleted or replaced it.
    pub(super) async fn is_intact(&self, entry: &Entry) -> Result<bool, ControlClientError> {
        Ok(self.frozen_status(entry).await?.as_ref() == Some(&entry.status))
    }

    /// Returns the status that names the entry's present snapshot, if it has one.
    pub(super) async fn frozen_status(&self, entry: &Entry) -> Result<Option<Status>, ControlClientError> {
        let question = ControlRequest::SnapshotShow { volume: entry.volume.clone(), name: snapshot_name() };
        Ok(if_found(self.cluster.call(question).await)?.map(|info: SnapshotInfo| Status::Ready { snapshot: info.id }))
    }

    /// Returns whether the entry is gone, and logs why not.
    pub(super) async fn drop_cached(&self, volume: &Name) -> bool {
        let deleted = delete_cached_image(self.cluster(), volume).await;
        deleted.inspect_err(|error| tracing::warn!(%volume, %error, "cannot delete a cached image")).is_ok()
    }
}

/// Deletes an entry in any status together with its volume (I1). The cluster keeps the data for as long as clones read it.
pub async fn delete_cached_image(cluster: &dyn MetadataService, volume: &Name) -> Result<(), ControlClientError> {
    for _ in 1..TRIES_MAX {
        match try_delete(cluster, volume).await {
            Err(ControlClientError::Refused(ControlError::Conflict(_) | ControlError::NotFound { .. })) => {}
            result => return result,
        }
    }
    try_delete(cluster, volume).await
}

async fn try_delete(cluster: &dyn MetadataService, volume: &Name) -> Result<(), ControlClientError> {
    let key = key::<Entry>(volume.as_str());
    let Some(record) = records::get(cluster, &key).await? else { return Ok(()) };
    let status = serde_json::from_slice::<Entry>(&record.value).ok().map(|entry| entry.status);
    let mut change = RecordsChange {
        conditions: vec![Condition::At { key: record.key.clone(), revision: record.revision }],
        delete: vec![record.key],
        ..RecordsChange::default()
    };
    let shown = if_found(ashlar_ops::volume(cluster, volume).await)?;
    // A volume of this name that has an owner is a tenant's, and must stay.
    if let Some(info) = shown
        && info.owner.is_none()
    {
        for attachment in info.attachments {
            // The worker that fills a volume attaches it under the volume's own name.
            if attachment.gateway != volume.as_str() {
                return Err(ControlError::Attached { name: volume.to_string(), holder: attachment.gateway }.into());
            }
            let detach = ControlRequest::Detach { name: volume.clone().into(), gateway: Some(attachment.gateway) };
            match cluster.request(detach).await {
                // The worker may have detached it meanwhile. If not, the deletion is refused too.
                Ok(_) | Err(ControlClientError::Refused(_)) => {}
                Err(error) => return Err(error),
            }
        }
        change.command = Some(match is_copy_of_image(cluster, volume, status).await? {
            true => ControlRequest::VolumeDelete { name: volume.clone(), with_snapshots: true },
            false => ControlRequest::clean_up_to_bin(volume.clone(), Service::now().unix()),
        });
    }
    cluster.request(ControlRequest::RecordsChange(Box::new(change))).await.map(drop)
}

/// Whether the volume is still the one that the entry describes. An operator may have given its name to another.
async fn is_copy_of_image(
    cluster: &dyn MetadataService,
    volume: &Name,
    status: Option<Status>,
) -> Result<bool, ControlClientError> {
    let question = ControlRequest::SnapshotShow { volume: volume.clone(), name: snapshot_name() };
    Ok(match (status, if_found(cluster.call::<SnapshotInfo>(question).await)?) {
        (Some(Status::Filling { .. }), _) | (Some(Status::Evicted), Some(_)) => true,
        (Some(Status::Ready { snapshot }), Some(found)) => found.id == snapshot,
        _ => false,
    })
}
