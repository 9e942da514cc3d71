//! Volumes that are made from others. Each step asks the cluster first how far they are, so whoever takes over goes on from there.

use super::snapshot::is_available;
use crate::core::message::{self, Action, Detail, Subject, To};
use crate::core::volume::{self, Status, name_of_copy};
use crate::core::{Draft, Fault, Volume, volume_type};
use crate::service::ChangeError;
use crate::service::tasks::{Held, StepError};
use ashlar_types::control::{ControlRequest, Provision, VolumeInfo};
use ashlar_types::{DiskName, Name};
use ashlar_wire_control::if_found;
use std::time::Duration;
use uuid::Uuid;

/// What a new volume is to be in the cluster.
pub(super) struct Goal {
    pub volume: Volume,
    /// It becomes at least as large.
    pub bytes: u64,
    pub provision: Provision,
}

/// `None`: it was deleted.
pub(super) async fn goal(held: &Held, id: &str) -> Result<Option<Goal>, StepError> {
    let goal = held.read(|state| {
        let volume = (**state.get::<Volume>(id).filter(|volume| volume.is_placed())?).clone();
        let volume_type = volume_type::of_volume(state, &volume);
        let provision = volume_type.map_or(Provision::Thin, |of| volume_type::provision_at_first(of));
        Some(Goal { bytes: volume.size << 30, provision, volume })
    });
    goal.await
}

pub(super) async fn fit(held: &Held, id: &str) -> Result<(), StepError> {
    let status = match goal(held, id).await? {
        Some(goal) => grow(held, &goal).await?,
        None => Status::Error,
    };
    let next = Uuid::new_v4();
    held.end(|draft| settle(draft, id, status, next)).await
}

/// The snapshot through which it goes is there already; it goes with the change that ends the task.
pub(super) async fn copy(held: &Held, id: &str, source: &str) -> Result<(), StepError> {
    let disk = held.cluster_name(source).await?.map(|volume| DiskName { volume, snapshot: Some(name_of_copy(id)) });
    let status = match (&disk, goal(held, id).await?) {
        (Some(disk), Some(goal)) if is_cloned(held, disk, &goal).await? => grow(held, &goal).await?,
        _ => Status::Error,
    };
    let deletion =
        disk.and_then(|disk| Some(ControlRequest::SnapshotDelete { volume: disk.volume, name: disk.snapshot? }));
    let next = Uuid::new_v4();
    held.end_with_deletion(deletion, |draft| settle(draft, id, status, next)).await
}

/// `false`: it can't be, and the log says why.
pub(super) async fn is_cloned(held: &Held, source: &DiskName, goal: &Goal) -> Result<bool, StepError> {
    let name = &goal.volume.cluster_name;
    if show(held, name).await?.is_some() {
        return Ok(true);
    }
    let DiskName { volume, snapshot: Some(snapshot) } = source else { return Ok(false) };
    if !is_available(held, volume, snapshot).await? {
        return Ok(false);
    }
    let pool = Name::new(&goal.volume.pool).ok();
    let clone = ControlRequest::VolumeClone { source: source.clone(), names: vec![name.clone()], pool };
    is_done(held, goal, clone.encrypted_if(goal.volume.encrypts)).await
}

/// Gives it the size that was asked for, and its reservation.
pub(super) async fn grow(held: &Held, goal: &Goal) -> Result<Status, StepError> {
    let name = &goal.volume.cluster_name;
    let mut has_asked = false;
    loop {
        let Some(info) = after_reserving(held, name).await? else { return Ok(Status::Error) };
        let next = if info.size < goal.bytes {
            ControlRequest::VolumeExtend { name: name.clone(), size: goal.bytes }
        } else if info.provision == goal.provision {
            return Ok(Status::Available);
        } else if has_asked {
            // The OSDs could not keep so much free.
            return Ok(Status::Error);
        } else {
            has_asked = true;
            ControlRequest::VolumeSet { name: name.clone(), provision: goal.provision }
        };
        if !is_done(held, goal, next).await? {
            return Ok(Status::Error);
        }
    }
}

/// A command for a volume that still is to be.
async fn is_done(held: &Held, goal: &Goal, command: ControlRequest) -> Result<bool, StepError> {
    let id = &goal.volume.id;
    let done = held.change(|draft| {
        // Writing the record with the command gives a new clone its owner.
        draft.put(draft.find::<Volume>(id)?);
        draft.command(command.clone());
        Ok(())
    });
    match done.await? {
        Ok(()) => Ok(true),
        Err(ChangeError::Fault(Fault { code: 404, .. })) => Ok(false),
        Err(error) => {
            tracing::warn!(volume = id, %error, "cannot clone a volume");
            Ok(false)
        }
    }
}

pub(super) async fn show(held: &Held, name: &Name) -> Result<Option<VolumeInfo>, StepError> {
    Ok(if_found(ashlar_ops::volume(held.service.cluster(), name).await)?)
}

/// Like [`show`], once the OSDs have reserved the volume's space or refused it.
pub(super) async fn after_reserving(held: &Held, name: &Name) -> Result<Option<VolumeInfo>, StepError> {
    let Some(volume) = show(held, name).await? else { return Ok(None) };
    Ok(ashlar_ops::provision::wait(held.service.cluster(), volume, Duration::MAX).await?)
}

/// An administrator may have said something else in the meantime. `next`: the id of what follows, a task or a message.
pub(super) fn settle(draft: &mut Draft<'_>, id: &str, status: Status, next: Uuid) {
    let volume = draft.state().get::<Volume>(id);
    if let Some(volume) = volume.filter(|volume| volume.status == Status::Creating) {
        draft.put(&Volume { status, updated_at: Some(draft.now()), ..(**volume).clone() });
        if status == Status::Error {
            let to = To { project: &volume.project_id, request: "" };
            message::add(draft, next, to, (Action::CREATE_VOLUME, Detail::CREATE_FAILED), (Subject::Volume, id));
        } else {
            volume::fill_if_eager(draft, volume, next);
        }
    }
}
