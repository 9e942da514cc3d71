//! What tasks do, a file for each kind of thing. A step that fails for a reason that may pass is tried again; one that can't succeed
//! ends the task by giving its document a final status that says so.

mod backup;
mod clone;
mod compute;
mod extend;
mod fill;
mod group;
mod image;
mod migrate;
mod names;
mod overdue;
mod qos;
mod remove;
mod retype;
mod snapshot;
mod volume;

pub(super) use names::Names;
pub(super) use overdue::{give_up, is_due};

use super::tasks::{Held, StepError};
use crate::core::task::Work;
use ashlar_client::{AttachError, OpenError};
use ashlar_types::control::ControlError;
use ashlar_wire_control::ControlClientError;

pub(super) async fn run(held: &Held, work: &Work) -> Result<(), StepError> {
    match work {
        Work::VolumeSettle { volume, request } => volume::settle(held, volume, request).await,
        Work::VolumeFit { volume } => clone::fit(held, volume).await,
        Work::VolumeCopy { volume, source } => clone::copy(held, volume, source).await,
        Work::VolumeRetype { volume, old_type } => retype::retype(held, volume, old_type.as_deref()).await,
        Work::VolumeMove { volume, to } => migrate::migrate(held, volume, to).await,
        Work::VolumeFill { volume, name } => fill::fill(held, volume, name).await,
        Work::VolumeRemove { volume, cascade, permanent } => remove::remove(held, volume, *cascade, *permanent).await,
        Work::VolumeExtend { volume, size } => extend::extend(held, volume, *size).await,
        Work::ImageDownload { volume, image, asker, is_new } => {
            image::download(held, volume, image, asker, *is_new).await
        }
        Work::ImageClone { volume, image, asker } => image::through_cache(held, volume, image, asker).await,
        Work::ImageUpload { volume, image, asker } => image::upload(held, volume, image, asker).await,
        Work::ComputeTell { notice } => compute::tell(held, notice).await,
        Work::SnapshotSettle { snapshot } => snapshot::settle(held, snapshot).await,
        Work::GroupFill { group, request } => group::fill(held, group, request).await,
        Work::GroupDelete { group } => group::delete(held, group).await,
        Work::GroupSnapshotSettle { group_snapshot } => group::settle_snapshot(held, group_snapshot).await,
        Work::BackupCreate { backup, volume_was } => backup::create(held, backup, *volume_was).await,
        Work::BackupRestore { backup, volume, is_new } => backup::restore(held, backup, volume, *is_new).await,
        Work::QosApply { types, volumes } => qos::apply(held, types, volumes).await,
        Work::BackupDelete { backup } => backup::delete(held, backup).await,
    }
}

/// Whether a volume could not be opened only because the metadata service was away or refused for the moment.
fn may_open_later(error: &AttachError) -> bool {
    match error {
        AttachError::Control(ControlClientError::Refused(ControlError::Unavailable(_))) => true,
        AttachError::Control(error) => !matches!(error, ControlClientError::Refused(_)),
        AttachError::Open(error) => matches!(**error, OpenError::Control { .. }),
    }
}
