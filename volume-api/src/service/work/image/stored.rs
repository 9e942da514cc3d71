//! Creates a volume as a linked clone of an image volume (core/image_volume.rs).

use super::{CopyError, parts, token};
use crate::core::image::{Asker, Image};
use crate::core::task::Task;
use crate::core::{Volume, image_volume, volume};
use crate::service::tasks::Held;
use crate::service::work::snapshot;
use ashlar_types::DiskName;
use uuid::Uuid;

/// Ends the task and returns true if an image volume can serve the new volume.
pub(super) async fn clone(held: &Held, new: &Volume, image: &Image, asker: &Asker) -> Result<bool, CopyError> {
    let mut candidates = held.service.look(|state| image_volume::candidates(state, image));
    // A clone in another pool would depend on the speed and the availability of both pools.
    candidates.retain(|source| source.pool == new.pool && source.size <= new.size);
    if candidates.is_empty() {
        return Ok(false);
    }
    let mut locations = image_volume::shown_locations(image);
    if locations.is_empty() {
        let (images, _) = parts(held)?;
        let token = token(held, images, asker).await?;
        locations = images.glance.locations(&token, &image.id).await?;
    }
    candidates.retain(|source| locations.iter().any(|url| image_volume::is_location_of(url, source)));
    let Some(source) = candidates.pop() else { return Ok(false) };
    let Some(name) = image_volume::snapshot_name(&source) else { return Ok(false) };
    snapshot::take(held, &source.cluster_name, &name).await?.map_err(CopyError::Snapshot)?;
    if !snapshot::is_available(held, &source.cluster_name, &name).await? {
        return Err(CopyError::NoVolume);
    }
    let next = Uuid::new_v4();
    let cloned = held.change(|draft| {
        // An operator may have renamed it meanwhile.
        let current = draft.find::<Volume>(&source.id)?.cluster_name.clone();
        draft.delete::<Task>(&held.id);
        // The snapshot is smaller than the image volume if that has been extended since.
        let gib = image.size.unwrap_or(0).div_ceil(1 << 30);
        volume::clone_image(
            draft,
            &new.id,
            DiskName { volume: current, snapshot: Some(name.clone()) },
            gib,
            image,
            next,
        )
    });
    cloned.await?.map(|()| true).map_err(CopyError::Cache)
}
