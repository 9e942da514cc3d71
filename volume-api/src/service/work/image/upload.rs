//! What a volume holds becomes the data of an image, by way of a snapshot: so the volume may be in use, and each try sends the same.

use super::{CopyError, gateway, parts, token, try_often, verdict};
use crate::core::image::Asker;
use crate::core::message::Detail;
use crate::core::secret::Secret;
use crate::core::volume::{self, name_of_copy};
use crate::glance::{Images, Upload};
use crate::service::tasks::{Held, StepError};
use crate::service::work::backup::{must_be_held, take_back};
use crate::service::work::snapshot::{is_available, take};
use ashlar_client::Disk;
use ashlar_images::{ImageFormat, Layout, Piece, TransferError, WINDOW, drain};
use ashlar_types::control::ControlRequest;
use ashlar_types::{DiskName, Name};
use tokio::sync::mpsc;
use uuid::Uuid;

pub(in crate::service::work) async fn upload(
    held: &Held,
    id: &str,
    image: &str,
    asker: &Asker,
) -> Result<(), StepError> {
    let Some(volume) = held.cluster_name(id).await? else {
        return held.end(|_| {}).await;
    };
    let snapshot = name_of_copy(&held.id);
    let source = DiskName { volume: volume.clone(), snapshot: Some(snapshot.clone()) };
    let copied = tokio::select! {
        copied = try_often(held, || copy_out(held, (&volume, &snapshot), image, asker)) => copied,
        () = held.until_overdue() => Err(CopyError::Overdue),
    };
    let copied = verdict(id, copied)?;
    if copied.is_err() {
        must_be_held(held).await?;
        take_back(held, source, gateway(held)).await?;
        if let Err(error) = delete(held, image, asker).await {
            tracing::warn!(image, reason = %error, "cannot delete the incomplete Glance image after the upload failed");
        }
    }
    let why = copied.err().map(|_| Detail::UPLOAD_FAILED);
    let deletion = Some(ControlRequest::SnapshotDelete { volume, name: snapshot });
    let told = Uuid::new_v4();
    held.end_with_deletion(deletion, |draft| {
        if why.is_some() {
            // Of an encrypted volume, for the image.
            draft.delete::<Secret>(&held.id);
        }
        if !held.is_overdue(draft.state()) {
            volume::end_upload(draft, id, why, asker, told);
        }
    })
    .await
}

async fn delete(held: &Held, image: &str, asker: &Asker) -> Result<(), CopyError> {
    let (images, _) = parts(held)?;
    let token = token(held, images, asker).await?;
    Ok(images.glance.delete(&token, image).await?)
}

async fn copy_out(
    held: &Held,
    (volume, snapshot): (&Name, &Name),
    image: &str,
    asker: &Asker,
) -> Result<(), CopyError> {
    let (images, disks) = parts(held)?;
    take(held, volume, snapshot).await?.map_err(CopyError::Snapshot)?;
    if !is_available(held, volume, snapshot).await? {
        return Err(CopyError::NoVolume);
    }
    let _place = images.place().await;
    let token = token(held, images, asker).await?;
    let name = DiskName { volume: volume.clone(), snapshot: Some(snapshot.clone()) };
    let disk = disks.open(&name, &gateway(held)).await?;
    let sent = send(images, &token, image, &disk).await;
    disk.detach().await.map_err(StepError::again)?;
    sent
}

/// Where an earlier try has sent all of it, and only the answer was lost, nothing is sent again.
async fn send(images: &Images, token: &str, id: &str, disk: &Disk) -> Result<(), CopyError> {
    let image = images.glance.show(token, id).await?.ok_or(CopyError::NoImage)?;
    let layout = match image.format().map_err(CopyError::Format)? {
        ImageFormat::Raw => None,
        ImageFormat::Qcow2 => {
            Some(Layout::of(disk).await.map_err(|source| TransferError::Volume { offset: 0, source })?)
        }
        other => return Err(CopyError::Unwritable(other)),
    };
    let len = layout.as_ref().map_or(disk.size(), Layout::bytes);
    if image.status == "queued" {
        let (sender, pieces) = mpsc::channel::<Piece>(WINDOW);
        let read = async {
            let sender = sender;
            let read = match &layout {
                Some(layout) => layout.write(disk, &sender).await,
                None => drain(disk, sender, |_| {}).await.map(drop),
            };
            match read {
                // Who takes it no more says why.
                Err(TransferError::Unwanted) => std::future::pending().await,
                read => read,
            }
        };
        tokio::select! {
            sent = images.glance.upload(token, id, Upload::new(pieces, len)) => sent?,
            Err(error) = read => return Err(error.into()),
        }
    }
    let image = images.glance.show(token, id).await?.ok_or(CopyError::NoImage)?;
    match image.status.as_str() {
        "active" if image.size == Some(len) => Ok(()),
        "active" => Err(CopyError::Cut { sent: len, has: image.size }),
        _ => Err(CopyError::Busy),
    }
}
