//! Copies images to volumes, and volumes to images. What fails for a reason that may pass is tried again from the beginning. After the last try the volume
//! says that it failed, and nothing is left of an image that was to be made.

mod cached;
mod download;
mod stored;
mod upload;

pub(super) use cached::{fail_clone, through_cache};
pub(super) use download::download;
pub(super) use upload::upload;

use super::may_open_later;
use crate::core::Fault;
use crate::core::image::Asker;
use crate::glance::{DownloadError, GlanceError, Images, download_error};
use crate::keystone::AskError;
use crate::service::tasks::{Held, StepError};
use crate::service::{ChangeError, Disks};
use ashlar_client::AttachError;
use ashlar_images::{ImageFormat, Source, TransferError};
use ashlar_types::SectorSize;
use std::time::Duration;

const TRIES: u32 = 6;
/// Before the second try; doubled each time.
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error("this instance of the API has no image service")]
    NoService,
    #[error("there is no such image")]
    NoImage,
    #[error("the cluster has no such volume")]
    NoVolume,
    #[error("the image's format has been changed to {0}, which cannot be written")]
    Unwritable(ImageFormat),
    #[error("the image's partition table is for {0}-byte sectors, which the volume does not have")]
    Sectors(SectorSize),
    #[error("the cluster refused the sector size of the volume type")]
    SectorsRefused,
    #[error("the operation did not finish in time")]
    Overdue,
    #[error(transparent)]
    Format(Fault),
    #[error("an earlier upload is still in progress in the image service")]
    Busy,
    #[error("{sent} bytes were sent, but the image service reports {has:?}")]
    Cut { sent: u64, has: Option<u64> },
    #[error("cannot take a snapshot of the volume: {0}")]
    Snapshot(ChangeError),
    #[error("{0}")]
    Uncached(&'static str),
    #[error(transparent)]
    Cache(ChangeError),
    #[error("cannot get a token for the service user: {0}")]
    User(#[from] AskError),
    #[error("cannot get a token for the requesting user: {0}")]
    Asker(Fault),
    #[error(transparent)]
    Glance(#[from] GlanceError),
    #[error(transparent)]
    Transfer(#[from] TransferError),
    #[error("cannot open the volume: {0}")]
    Attach(#[from] AttachError),
    #[error(transparent)]
    Step(#[from] StepError),
}

impl CopyError {
    fn may_pass(&self) -> bool {
        match self {
            CopyError::Busy | CopyError::User(_) => true,
            CopyError::Glance(error) => error.may_pass(),
            CopyError::Transfer(TransferError::Source(error)) => {
                matches!(download_error(error), Some(DownloadError::BrokenOff(_)))
            }
            _ => false,
        }
    }
}

/// A guest would find no partitions on the volume.
fn check_sectors(source: &Source, of_volume: SectorSize) -> Result<(), CopyError> {
    match source.sector_size() {
        Some(needed) if needed != of_volume => Err(CopyError::Sectors(needed)),
        _ => Ok(()),
    }
}

async fn try_often<T, F: Future<Output = Result<T, CopyError>>>(
    held: &Held,
    mut copy: impl FnMut() -> F,
) -> Result<T, CopyError> {
    let mut pause = PAUSE;
    for _ in 1..TRIES {
        match copy().await {
            Err(error) if error.may_pass() => {
                tracing::warn!(task = held.id, reason = %error, "retrying an image copy");
            }
            copied => return copied,
        }
        // It may have been its token.
        if let Some(user) = held.service.images().and_then(|images| images.user.as_ref()) {
            user.forget_own().await;
        }
        tokio::time::sleep(pause).await;
        pause *= 2;
    }
    copy().await
}

/// Why it failed, where that is final.
fn verdict<T>(id: &str, copied: Result<T, CopyError>) -> Result<Result<T, CopyError>, StepError> {
    match copied {
        Ok(value) => Ok(Ok(value)),
        Err(CopyError::Step(error)) => Err(error),
        Err(CopyError::Attach(error)) if may_open_later(&error) => Err(StepError::again(error)),
        Err(error) => {
            let cause = std::error::Error::source(&error).map(ToString::to_string);
            tracing::warn!(volume = id, reason = %error, ?cause, "cannot copy an image");
            Ok(Err(error))
        }
    }
}

fn parts(held: &Held) -> Result<(&Images, &dyn Disks), CopyError> {
    held.service.images().zip(held.service.disks()).ok_or(CopyError::NoService)
}

/// G1 (glance/mod.rs).
async fn token(held: &Held, images: &Images, asker: &Asker) -> Result<String, CopyError> {
    match &images.user {
        Some(own) => Ok(own.own_token().await?),
        None => held.service.token_for(&asker.user, &asker.project).await.map_err(CopyError::Asker),
    }
}

/// To which the cluster gives the disk: whoever goes on with the work takes it from whoever was at it.
fn gateway(held: &Held) -> String {
    format!("image-{}", held.id)
}
