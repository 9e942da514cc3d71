//! An image becomes what a volume holds.

use super::{CopyError, check_sectors, gateway, parts, token, try_often, verdict};
use crate::core::Volume;
use crate::core::compute::{self, Event};
use crate::core::image::{Asker, Image};
use crate::core::message::{Action, Detail};
use crate::core::volume::{self, Status};
use crate::glance::{Images, download_error};
use crate::service::tasks::{Held, StepError};
use crate::service::work::backup::{must_be_held, take_back};
use crate::service::work::volume::{NO_4KN, Sectors, is_made, set_sector_size};
use ashlar_client::Disk;
use ashlar_images::{AtMargin, Before, ImageFormat, Source, SourceError, TransferError, fill};
use ashlar_types::control::{ControlError, Replacement};
use ashlar_types::{BlockError, Name, SectorSize};
use ashlar_wire_control::ControlClientError;
use uuid::Uuid;

pub(in crate::service::work) async fn download(
    held: &Held,
    id: &str,
    image: &str,
    asker: &Asker,
    is_new: bool,
) -> Result<(), StepError> {
    let Some(name) = held.cluster_name(id).await? else {
        return held.end(|_| {}).await;
    };
    let is_there = is_made(held, &name).await?;
    let sectors = if is_there && is_new { set_sector_size(held, id, &name).await? } else { Sectors::Unchanged };
    let copied = match is_there {
        true if sectors == Sectors::Refused => Err(CopyError::SectorsRefused),
        true => {
            say_that_it_begins(held, id).await?;
            if !is_new {
                keep_contents(held, &name).await?;
            }
            tokio::select! {
                copied = try_often(held, || copy_in(held, &name, image, asker)) => copied,
                () = held.until_deleted(id) => Err(CopyError::NoVolume),
                () = held.until_overdue() => Err(CopyError::Overdue),
            }
        }
        false => Err(CopyError::NoVolume),
    };
    let copied = verdict(id, copied)?;
    if copied.is_err() {
        must_be_held(held).await?;
        take_back(held, name.into(), gateway(held)).await?;
    }
    let copied = copied.as_ref().map_err(|error| event(error, is_new));
    let tells = held.service.compute_task().filter(|_| !is_new);
    let outcome = if copied.is_ok() { Event::Reimaged } else { Event::ReimageFailed };
    let (told, next) = (Uuid::new_v4(), Uuid::new_v4());
    held.end(|draft| {
        if !held.is_overdue(draft.state()) {
            volume::end_download(draft, id, copied, asker, told);
            let filled =
                draft.state().get::<Volume>(id).filter(|it| copied.is_ok() && it.status == Status::Downloading);
            if let Some(volume) = filled.filter(|_| sectors == Sectors::Set) {
                volume::fill_if_eager(draft, volume, next);
            }
            compute::tell(draft, tells, outcome, id, &asker.request);
        }
    })
    .await
}

async fn keep_contents(held: &Held, name: &Name) -> Result<(), StepError> {
    held.check_names().await?;
    match ashlar_ops::snapshot::keep(held.service.cluster(), name, Replacement::Reimage).await {
        // Asking again would not help, and the copy reports a volume that is gone or cannot be written.
        Err(ControlClientError::Refused(ControlError::NotFound { .. } | ControlError::WrongState(_))) => Ok(()),
        kept => kept.map(drop).map_err(StepError::again),
    }
}

async fn say_that_it_begins(held: &Held, id: &str) -> Result<(), StepError> {
    let said = held.change(|draft| {
        if let Some(volume) = draft.state().get::<Volume>(id).filter(|volume| volume.status == Status::Creating) {
            draft.put(&Volume { status: Status::Downloading, updated_at: Some(draft.now()), ..(**volume).clone() });
        }
        Ok(())
    });
    said.await?.map_err(StepError::again)
}

/// What users are told.
fn event(error: &CopyError, is_new: bool) -> (Action, Detail) {
    let action = if is_new { Action::COPY_IMAGE_TO_VOLUME } else { Action::REIMAGE_VOLUME };
    let detail = match error {
        CopyError::Transfer(TransferError::Source(SourceError::TooSmall { .. } | SourceError::Long { .. })) => {
            Detail::IMAGE_TOO_LARGE
        }
        CopyError::Sectors(SectorSize::Bytes4096) => Detail::other(
            "The image is partitioned for 4096-byte sectors, and the volume has 512-byte sectors. Create a volume \
             whose type has the extra spec ashlar:sector_size=4096.",
        ),
        CopyError::Sectors(SectorSize::Bytes512) => Detail::other(
            "The image is partitioned for 512-byte sectors, and the volume has 4096-byte sectors. Create a volume \
             whose type does not have the extra spec ashlar:sector_size=4096.",
        ),
        CopyError::Transfer(TransferError::NoRoom(_) | TransferError::Volume { source: BlockError::NoSpace, .. }) => {
            Detail::other("The pool of the volume has too little free space for the image.")
        }
        CopyError::SectorsRefused => Detail::other(NO_4KN),
        CopyError::Format(_) => Detail::IMAGE_FORMAT,
        CopyError::Transfer(TransferError::Source(error)) if is_about_the_image(error) => Detail::IMAGE_FORMAT,
        CopyError::NoVolume => Detail::CREATE_FAILED,
        _ if is_new => Detail::UNKNOWN,
        _ => Detail::REIMAGE_FAILED,
    };
    (action, detail)
}

/// The other errors are the download's or this host's.
fn is_about_the_image(error: &SourceError) -> bool {
    download_error(error).is_none() && !matches!(error, SourceError::Scratch { .. } | SourceError::NoQemu { .. })
}

async fn copy_in(held: &Held, name: &Name, image: &str, asker: &Asker) -> Result<Image, CopyError> {
    let (images, disks) = parts(held)?;
    let _place = images.place().await;
    let token = token(held, images, asker).await?;
    let image = images.glance.show(&token, image).await?.ok_or(CopyError::NoImage)?;
    let format = image.format().map_err(CopyError::Format)?;
    held.check_names().await?;
    let disk = disks.open(&name.clone().into(), &gateway(held)).await?;
    let written = match held.check_names().await {
        Ok(()) => write(images, &token, &image, format, &disk).await,
        Err(error) => Err(error.into()),
    };
    disk.detach().await.map_err(StepError::again)?;
    written.map(|()| image)
}

async fn write(images: &Images, token: &str, image: &Image, format: ImageFormat, disk: &Disk) -> Result<(), CopyError> {
    let input = images.download(token, image).await?;
    let source = Source::load(input, images.options(format, disk.size())).await?;
    check_sectors(&source, disk.sector_size())?;
    let before = Before::of(disk).await.map_err(|source| TransferError::Volume { offset: 0, source })?;
    // A paused download would keep its place, and so block the images of all other pools.
    fill(disk, source, before, AtMargin::Fail, |_| {}).await?;
    Ok(())
}
