//! Makes, restores and deletes backups.

mod create;
mod delete;
mod restore;

pub(super) use create::create;
pub(super) use delete::delete;
pub(super) use restore::restore;

use super::may_open_later;
use crate::core::attachment::{self, Attachment};
use crate::core::backup::{self, Backup, Status};
use crate::core::message::{self, Action, Detail, Subject, To};
use crate::core::task::Task;
use crate::core::{Draft, Snapshot, Volume, snapshot, volume};
use crate::service::ChangeError;
use crate::service::tasks::{Held, StepError};
use ashlar_backup::manifest::ManifestError;
use ashlar_backup::{BackupError, RepositoryError, TransferError};
use ashlar_client::{AttachError, Shortage};
use ashlar_types::control::{ControlError, ControlRequest, VolumeInfo};
use ashlar_types::{BlockError, DiskName, Name};
use ashlar_wire_control::ControlClientError;
use std::time::Duration;
use uuid::Uuid;

/// How often is looked whether an earlier task of the same volume has ended.
const TURN_POLL: Duration = Duration::from_millis(200);

/// Why a copy can't go on. Each ends the task: what may pass is [`StepError::Again`].
#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error(transparent)]
    Repository(#[from] RepositoryError),
    #[error("volume I/O failed: {0}")]
    Disk(#[from] BlockError),
    #[error("cannot open the volume: {0}")]
    Attach(#[from] AttachError),
    #[error("{0}")]
    Refused(ControlError),
    #[error("{0}")]
    Unfit(String),
    #[error(transparent)]
    NoRoom(Shortage),
    #[error("cannot take a snapshot of the volume: {0}")]
    Snapshot(ChangeError),
    #[error("cannot give the volume the settings of the backup: {0}")]
    Settings(ChangeError),
    #[error("this API instance has no backup repository")]
    NoRepository,
    #[error("the source of the copy no longer exists")]
    Gone,
    #[error("the backup was deleted before it was complete")]
    Cancelled,
    #[error("the operation did not finish in time")]
    Overdue,
    #[error(transparent)]
    Step(#[from] StepError),
}

impl From<ControlClientError> for CopyError {
    fn from(error: ControlClientError) -> CopyError {
        match error {
            ControlClientError::Refused(refusal) => CopyError::Refused(refusal),
            error => StepError::from(error).into(),
        }
    }
}

impl From<ManifestError> for CopyError {
    fn from(error: ManifestError) -> CopyError {
        RepositoryError::from(error).into()
    }
}

impl From<TransferError> for CopyError {
    fn from(error: TransferError) -> CopyError {
        match error {
            TransferError::Repository(error) => error.into(),
            TransferError::Disk(error) => error.into(),
            TransferError::NoRoom(shortage) => CopyError::NoRoom(shortage),
        }
    }
}

impl From<BackupError> for CopyError {
    fn from(error: BackupError) -> CopyError {
        match error {
            BackupError::Transfer(error) => error.into(),
            BackupError::Refused(why) => CopyError::Unfit(why),
            error => StepError::again(error).into(),
        }
    }
}

impl CopyError {
    /// For users.
    fn in_short(&self) -> String {
        match self {
            CopyError::Repository(error) => error.in_short().to_owned(),
            CopyError::Snapshot(_) => "cannot take a snapshot of the volume at the moment".to_owned(),
            CopyError::NoRoom(_) => "the pool of the volume has too little free space".to_owned(),
            error => error.to_string(),
        }
    }
}

/// Why it failed, where it is final, as users are told. `what`: of which backup, and what was done.
fn verdict<T>(what: (&str, &'static str), result: Result<T, CopyError>) -> Result<Result<T, String>, StepError> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(CopyError::Step(error)) => Err(error),
        Err(error @ CopyError::Repository(RepositoryError::LockLost)) => Err(StepError::again(error)),
        Err(CopyError::Attach(error)) if may_open_later(&error) => Err(StepError::again(error)),
        Err(error) => {
            tracing::warn!(backup = what.0, reason = %error, "{}", what.1);
            Ok(Err(error.in_short()))
        }
    }
}

async fn find(held: &Held, id: &str) -> Result<Option<Backup>, StepError> {
    held.read(|state| state.get::<Backup>(id).map(|backup| (**backup).clone())).await
}

/// B1.
async fn wait_for_turn(held: &Held) -> Result<(), StepError> {
    loop {
        while held.read(|state| backup::must_wait(state, &held.id)).await? {
            tokio::time::sleep(TURN_POLL).await;
        }
        let taken = held.change(|draft| backup::take_turn(draft, &held.id));
        if taken.await?.map_err(StepError::again)? {
            return Ok(());
        }
    }
}

/// K1, where it is not the records that change: before something is deleted from the repository, or a backup is whole there.
pub(super) async fn must_be_held(held: &Held) -> Result<(), StepError> {
    let worker = held.service.instance();
    let is_held = held.read(|state| Task::held(state, &held.id, worker).is_ok()).await?;
    if is_held { Ok(()) } else { Err(StepError::Lost) }
}

async fn show_volume(held: &Held, name: &Name) -> Result<VolumeInfo, CopyError> {
    Ok(ashlar_ops::volume(held.service.cluster(), name).await?)
}

/// Takes a disk from a worker that has died with it, where this one has not come so far as to do it by opening it.
pub(super) async fn take_back(held: &Held, name: DiskName, gateway: String) -> Result<(), StepError> {
    let detach = ControlRequest::Detach { name, gateway: Some(gateway) };
    match held.service.cluster().request(detach).await.map_err(CopyError::from) {
        Err(CopyError::Step(error)) => Err(error),
        // It is refused where nobody has it.
        _ => Ok(()),
    }
}

/// The volume is what it was, unless somebody has said something else meanwhile.
pub(super) fn leave(draft: &mut Draft<'_>, id: &str, from: volume::Status, to: volume::Status) {
    if let Some(volume) = draft.state().get::<Volume>(id).filter(|volume| volume.status == from) {
        draft.put(&Volume { status: to, updated_at: Some(draft.now()), ..(**volume).clone() });
    }
}

/// Ends the status `backing-up` of the backup's volume or snapshot. `was` is the task's `volume_was`.
pub(super) fn release_source(draft: &mut Draft<'_>, backup: &Backup, was: volume::Status) {
    let is = match was {
        volume::Status::BackingUp => return release_snapshot(draft, backup),
        // Whoever had it may have let go of it meanwhile.
        volume::Status::InUse => {
            let attachments = draft.state().of_parent::<Attachment>(&backup.volume_id);
            attachment::status_of(attachments.map(|attachment| attachment.status))
        }
        other => other,
    };
    leave(draft, &backup.volume_id, volume::Status::BackingUp, is);
}

fn release_snapshot(draft: &mut Draft<'_>, backup: &Backup) {
    let held = backup.snapshot_id.as_deref().and_then(|id| draft.state().get::<Snapshot>(id));
    if let Some(held) = held.filter(|held| held.status == snapshot::Status::BackingUp) {
        draft.put(&Snapshot { status: snapshot::Status::Available, updated_at: Some(draft.now()), ..(**held).clone() });
    }
}

pub(super) fn release_restored(draft: &mut Draft<'_>, id: &str) {
    if let Some(backup) = draft.state().get::<Backup>(id).filter(|backup| backup.status == Status::Restoring) {
        draft.put(&Backup { status: Status::Available, updated_at: Some(draft.now()), ..(**backup).clone() });
    }
}

/// It is too late for it, unless it has left the status `from` meanwhile.
pub(super) fn fail(draft: &mut Draft<'_>, id: &str, from: Status, message_id: Uuid) {
    report_failure(draft, id, from, &CopyError::Overdue.in_short(), message_id);
    if let Some(backup) = draft.state().get::<Backup>(id).filter(|backup| backup.status == from) {
        let (fail_reason, updated_at) = (Some(CopyError::Overdue.in_short()), Some(draft.now()));
        draft.put(&Backup { status: Status::Error, fail_reason, updated_at, ..(**backup).clone() });
    }
}

/// Fails a restore that has passed its deadline.
pub(super) fn fail_restore(draft: &mut Draft<'_>, id: &str, volume_id: &str, message_id: Uuid) {
    report_restore_failure(draft, id, volume_id, &CopyError::Overdue.in_short(), message_id);
    leave(draft, volume_id, volume::Status::RestoringBackup, volume::Status::ErrorRestoring);
    release_restored(draft, id);
}

/// Leaves a user message if the backup is still `creating` or `deleting`, as `from` says. Otherwise the operation was cancelled,
/// or its deadline has left the message.
fn report_failure(draft: &mut Draft<'_>, id: &str, from: Status, cause: &str, message_id: Uuid) {
    let Some(backup) = draft.state().get::<Backup>(id).filter(|backup| backup.status == from) else { return };
    let event = match from {
        Status::Deleting => (Action::DELETE_BACKUP, Detail::BACKUP_NOT_DELETED),
        _ => (Action::CREATE_BACKUP, Detail::BACKUP_FAILED),
    };
    let to = To { project: &backup.project_id, request: "" };
    message::add_with_cause(draft, message_id, to, event, (Subject::Backup, id), Some(cause));
}

/// Leaves a user message for the volume's project, if the volume is still waiting for the restore.
fn report_restore_failure(draft: &mut Draft<'_>, id: &str, volume_id: &str, cause: &str, message_id: Uuid) {
    let target = draft.state().get::<Volume>(volume_id);
    if let Some(target) = target.filter(|target| target.status == volume::Status::RestoringBackup) {
        let to = To { project: &target.project_id, request: "" };
        let event = (Action::RESTORE_BACKUP, Detail::RESTORE_FAILED);
        message::add_with_cause(draft, message_id, to, event, (Subject::Backup, id), Some(cause));
    }
}
