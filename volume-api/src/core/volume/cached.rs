//! The two ways in which a volume that waits for the image cache comes into the cluster.

use super::{Status, Volume, bytes};
use crate::core::image::{Asker, Image};
use crate::core::task::Work;
use crate::core::{Draft, Fault, volume_type};
use ashlar_types::control::{ControlRequest, Provision};
use ashlar_types::{DiskName, Name};
use uuid::Uuid;

/// Clones `source`, which has at least `gib` GiB. `next` is the id for a task that extends the clone or reserves its space.
pub fn clone_image(
    draft: &mut Draft<'_>,
    id: &str,
    source: DiskName,
    gib: u64,
    image: &Image,
    next: Uuid,
) -> Result<(), Fault> {
    let mut volume = Volume { updated_at: Some(draft.now()), ..draft.find::<Volume>(id)?.clone() };
    let (names, pool) = (vec![volume.cluster_name.clone()], Name::new(&volume.pool).ok());
    draft.command(ControlRequest::VolumeClone { source, names, pool });
    if volume.size > gib || provision(draft, &volume) != Provision::Thin {
        draft.begin(next, Work::VolumeFit { volume: id.to_owned() });
    } else if volume.status == Status::Creating {
        volume.status = Status::Available;
    }
    volume.set_image(image);
    draft.put(&volume);
    Ok(())
}

/// Creates an empty volume, to which the task `next` downloads the image.
pub fn bypass_cache(draft: &mut Draft<'_>, id: &str, image: &str, asker: &Asker, next: Uuid) -> Result<(), Fault> {
    let volume = draft.find::<Volume>(id)?;
    draft.command(ControlRequest::VolumeCreate {
        name: volume.cluster_name.clone(),
        size: bytes(volume.size)?,
        pool: Name::new(&volume.pool).ok(),
        provision: provision(draft, volume),
        wipe_freed: false,
    });
    // Writing the record with the command gives the volume its owner.
    draft.put(volume);
    let (volume, image, asker) = (id.to_owned(), image.to_owned(), asker.clone());
    draft.begin(next, Work::ImageDownload { volume, image, asker, is_new: true });
    Ok(())
}

fn provision(draft: &Draft<'_>, volume: &Volume) -> Provision {
    volume_type::of_volume(draft.state(), volume).map_or(Provision::Thin, |of| volume_type::provision(of))
}
