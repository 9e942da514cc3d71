//! Deadlines (K3 in core/task.rs): what a task's documents say when it has not come to its end in time. Mostly it waits for a cluster that has lost
//! too many disks, and whatever is left in that goes when the user deletes what has failed.

use super::{backup, clone, extend, group, image, remove, retype, snapshot};
use crate::core::backup::Backup;
use crate::core::compute::{self, Event};
use crate::core::message::{Action, Detail};
use crate::core::task::{Pace, Task, Work};
use crate::core::volume::{self, Status};
use crate::core::{Draft, State, Volume};
use std::time::Duration;
use uuid::Uuid;

/// A copy may take so many times [`Pace::patience`], since a night's backups share their way to the repository,
const COPY_PATIENCES: u32 = 24;
/// and one more for each so many GiB: 4.5 MiB/s.
const COPY_GIB_PER_PATIENCE: u64 = 16;

/// `None`: no status is transitional for it, or it ends in time by itself.
fn allowed(state: &State, work: &Work, pace: &Pace) -> Option<Duration> {
    let of_copy = |gib: Option<u64>| {
        let for_size = u32::try_from(gib.unwrap_or(0) / COPY_GIB_PER_PATIENCE).unwrap_or(u32::MAX);
        Some(pace.patience.saturating_mul(COPY_PATIENCES.saturating_add(for_size)))
    };
    match work {
        Work::VolumeSettle { .. }
        | Work::VolumeFit { .. }
        | Work::VolumeCopy { .. }
        | Work::VolumeRetype { .. }
        | Work::VolumeExtend { .. }
        | Work::SnapshotSettle { .. }
        | Work::GroupFill { .. }
        | Work::GroupSnapshotSettle { .. } => Some(pace.patience),
        // The first two wait for copies.
        Work::VolumeRemove { volume, .. }
        | Work::VolumeMove { volume, .. }
        | Work::ImageDownload { volume, .. }
        | Work::ImageClone { volume, .. }
        | Work::ImageUpload { volume, .. }
        | Work::BackupRestore { volume, .. } => of_copy(state.get::<Volume>(volume).map(|volume| volume.size)),
        Work::BackupCreate { backup, .. } | Work::BackupDelete { backup } => {
            of_copy(state.get::<Backup>(backup).map(|backup| backup.size))
        }
        Work::VolumeFill { .. } | Work::GroupDelete { .. } | Work::ComputeTell { .. } | Work::QosApply { .. } => None,
    }
}

/// Whether its time ends with its next sign of life.
pub(in crate::service) fn is_due(state: &State, task: &Task, pace: &Pace) -> bool {
    let worked = pace.sign_every.saturating_mul(u32::try_from(task.signs + 1).unwrap_or(u32::MAX));
    !task.is_overdue && allowed(state, &task.work, pace).is_some_and(|allowed| worked >= allowed)
}

/// Gives its documents a final status. The task stays only if it has something to clear away. `next`: the id of what follows, a message or a task.
/// `tells`: that of a task that tells the compute service, if there is one.
pub(in crate::service) fn give_up(draft: &mut Draft<'_>, task: &Task, next: Uuid, tells: Option<Uuid>) {
    let stays = match &task.work {
        Work::VolumeSettle { volume, .. } | Work::VolumeFit { volume } | Work::VolumeCopy { volume, .. } => {
            clone::settle(draft, volume, Status::Error, next);
            matches!(task.work, Work::VolumeCopy { .. })
        }
        Work::VolumeRetype { volume, old_type } => {
            retype::settle(draft, volume, old_type.as_deref(), false, next);
            true
        }
        Work::VolumeRemove { volume, .. } => {
            remove::fail(draft, volume, next);
            false
        }
        // Where the cluster was asked already, it still moves the volume to the pool that its document names.
        Work::VolumeMove { volume, .. } => {
            volume::fail(draft, volume, None, next);
            false
        }
        Work::VolumeExtend { volume, .. } => {
            extend::fail(draft, volume, next);
            false
        }
        Work::SnapshotSettle { snapshot } => {
            snapshot::put_settled(draft, snapshot, false, next);
            false
        }
        Work::GroupSnapshotSettle { group_snapshot } => {
            group::put_snapshot(draft, group_snapshot, &[]);
            false
        }
        Work::GroupFill { group, request } => {
            group::fail(draft, group, request);
            true
        }
        Work::ImageDownload { volume, asker, is_new, .. } => {
            let action = if *is_new { Action::COPY_IMAGE_TO_VOLUME } else { Action::REIMAGE_VOLUME };
            volume::end_download(draft, volume, Err((action, Detail::UNKNOWN)), asker, next);
            compute::tell(draft, tells.filter(|_| !is_new), Event::ReimageFailed, volume, &asker.request);
            true
        }
        Work::ImageClone { volume, asker, .. } => {
            image::fail_clone(draft, volume, asker);
            false
        }
        Work::ImageUpload { volume, asker, .. } => {
            volume::end_upload(draft, volume, Some(Detail::UPLOAD_FAILED), asker, next);
            true
        }
        Work::BackupCreate { backup, volume_was } => {
            if let Some(backup) = draft.state().get::<Backup>(backup) {
                backup::release_source(draft, backup, *volume_was);
            }
            backup::fail(draft, backup, crate::core::backup::Status::Creating, next);
            true
        }
        Work::BackupDelete { backup } => {
            backup::fail(draft, backup, crate::core::backup::Status::Deleting, next);
            true
        }
        Work::BackupRestore { backup, volume, .. } => {
            backup::fail_restore(draft, backup, volume, next);
            true
        }
        Work::VolumeFill { .. } | Work::GroupDelete { .. } | Work::ComputeTell { .. } | Work::QosApply { .. } => true,
    };
    if stays {
        draft.put(&task.overdue());
    } else {
        draft.delete::<Task>(task.id());
    }
}
