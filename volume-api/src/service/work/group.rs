//! Groups that are being made from others or deleted, and group snapshots whose barrier is under way.

use super::snapshot::{WAIT, unless_gone};
use crate::core::group::{Group, Status};
use crate::core::group_snapshot::{self, GroupSnapshot};
use crate::core::message::{self, Action, Detail, Subject, To};
use crate::core::volume::{self, Volume};
use crate::core::{Draft, Fault, Snapshot, State, snapshot};
use crate::service::ChangeError;
use crate::service::tasks::{Held, StepError};
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::{DiskName, Name};
use uuid::Uuid;

/// Waits until nothing that is written can come into the snapshots any more. The volumes of those that were taken, or `None`: there is no such
/// group of snapshots (any more).
async fn taken(held: &Held, name: &Name) -> Result<Option<Vec<Name>>, StepError> {
    let group = unless_gone(ashlar_ops::snapshot::wait_for_group(held.service.cluster(), name, WAIT).await)?;
    Ok(group.map(|group| group.snapshots.into_iter().map(|snapshot| snapshot.volume_name).collect()))
}

/// A group snapshot is what its parts are: an `error` if the cluster left out one of them.
pub(super) async fn settle_snapshot(held: &Held, id: &str) -> Result<(), StepError> {
    let taken = taken(held, &group_snapshot::cluster_name(id)).await?.unwrap_or_default();
    held.end(|draft| put_snapshot(draft, id, &taken)).await
}

/// `taken`: the volumes of the cluster that have their snapshot.
pub(super) fn put_snapshot(draft: &mut Draft<'_>, id: &str, taken: &[Name]) {
    let state = draft.state();
    let Some(whole) = state.get::<GroupSnapshot>(id) else { return };
    let mut status = Status::Available;
    for part in whole.parts(state).filter(|part| part.status == snapshot::Status::Creating) {
        let volume = state.get::<Volume>(&part.volume_id);
        let is_taken = volume.is_some_and(|volume| taken.contains(&volume.cluster_name));
        if !is_taken {
            status = Status::Error;
            let to = To { project: &part.project_id, request: "" };
            let event = (Action::CREATE_SNAPSHOT, Detail::SNAPSHOT_FAILED);
            let message_id = Uuid::try_parse(&part.id).unwrap_or_default();
            message::add(draft, message_id, to, event, (Subject::Snapshot, &part.id));
        }
        let status = if is_taken { snapshot::Status::Available } else { snapshot::Status::Error };
        draft.put(&Snapshot { status, updated_at: Some(draft.now()), ..(**part).clone() });
    }
    // An administrator may have said something else in the meantime.
    if whole.status == Status::Creating {
        draft.put(&GroupSnapshot { status, updated_at: Some(draft.now()), ..(**whole).clone() });
    }
}

/// Of the snapshots that are only taken to be cloned.
fn passing_name(group: &str) -> Name {
    Name::new(&format!("group-copy-{group}")).expect("a UUID is letters, digits and '-'")
}

/// Makes the volumes of a group: clones of what its source is at one instant.
pub(super) async fn fill(held: &Held, id: &str, request: &str) -> Result<(), StepError> {
    let Some(group) = held.read(|state| state.get::<Group>(id).cloned()).await? else {
        // It was deleted when it had failed for being late.
        delete_passing(held, id).await?;
        return held.end(|_| {}).await;
    };
    if group.source_group_id.is_some()
        && let Some(refusal) = freeze_sources(held, &group).await?
    {
        return give_up(held, &group, request, &refusal).await;
    }
    let is_new = |volume: &Volume| volume.status == volume::Status::Creating;
    let volumes = |state: &State| group.volumes(state).filter(|v| is_new(v)).map(|v| v.id.clone()).collect::<Vec<_>>();
    for volume in held.read(volumes).await? {
        if let Err(error) = held.change(|draft| clone_volume(draft, &group, &volume)).await? {
            return give_up(held, &group, request, &error.to_string()).await;
        }
    }
    forget_passing(held, &group).await?;
    held.end(|draft| {
        // Otherwise it was too late.
        if draft.state().get::<Group>(id).is_some_and(|group| group.status == Status::Creating) {
            set_status(draft, id, Status::Available);
        }
    })
    .await
}

/// The reason if it can't be done.
async fn freeze_sources(held: &Held, group: &Group) -> Result<Option<String>, StepError> {
    let name = passing_name(&group.id);
    let begun = held.change(|draft| {
        let state = draft.state();
        let sources = group.volumes(state).filter_map(|volume| volume.source_volume_id.as_deref());
        let volumes = sources.map(|id| state.find::<Volume>(id).map(|volume| volume.cluster_name.clone()));
        let volumes = volumes.collect::<Result<Vec<Name>, Fault>>()?;
        let taken_at = draft.now().unix();
        draft.command(ControlRequest::SnapshotGroupCreate { name: name.clone(), volumes, taken_at });
        Ok(())
    });
    match begun.await? {
        // An earlier worker began it.
        Ok(()) | Err(ChangeError::Refused(ControlError::Exists { .. })) => {}
        Err(error) => return Ok(Some(error.to_string())),
    }
    Ok(taken(held, &name).await?.is_none().then(|| "the source snapshots no longer exist".to_owned()))
}

fn clone_volume(draft: &mut Draft<'_>, group: &Group, id: &str) -> Result<(), Fault> {
    let state = draft.state();
    let new = state.find::<Volume>(id)?;
    if new.status != volume::Status::Creating {
        return Ok(());
    }
    let (parent, source) = match (&new.snapshot_id, &new.source_volume_id) {
        (Some(snapshot), _) => {
            let snapshot = state.find::<Snapshot>(snapshot)?;
            let volume = state.find::<Volume>(&snapshot.volume_id)?;
            (volume, snapshot.disk_name(volume))
        }
        (None, Some(source)) => {
            let volume = state.find::<Volume>(source)?;
            (volume, DiskName { volume: volume.cluster_name.clone(), snapshot: Some(passing_name(&group.id)) })
        }
        (None, None) => return Err(Fault::conflict(format!("volume {id} has no source to clone"))),
    };
    let clone = ControlRequest::VolumeClone { source, names: vec![new.cluster_name.clone()], pool: None };
    draft.command(clone.encrypted_if(new.encrypts));
    // The clone is created in its parent's pool, which an operator may have changed since the request.
    let pool = parent.pool.clone();
    draft.put(&Volume { status: volume::Status::Available, pool, updated_at: Some(draft.now()), ..(**new).clone() });
    Ok(())
}

/// The clones keep what they need of them.
async fn forget_passing(held: &Held, group: &Group) -> Result<(), StepError> {
    if group.source_group_id.is_some() { delete_passing(held, &group.id).await } else { Ok(()) }
}

async fn delete_passing(held: &Held, group: &str) -> Result<(), StepError> {
    let deletion = ControlRequest::SnapshotGroupDelete { name: passing_name(group) };
    match held.command(&deletion).await? {
        Ok(()) | Err(ChangeError::Refused(ControlError::NotFound { .. })) => Ok(()),
        Err(error) if held.service.is_kept_by_lock(&deletion, &error).await => Ok(()),
        Err(error) => Err(StepError::again(error)),
    }
}

async fn give_up(held: &Held, group: &Group, request: &str, reason: &str) -> Result<(), StepError> {
    tracing::warn!(group = group.id, reason, "cannot create a group from its source");
    forget_passing(held, group).await?;
    held.end(|draft| fail(draft, &group.id, request)).await
}

/// What isn't made yet is an `error`, and so is the group.
pub(super) fn fail(draft: &mut Draft<'_>, id: &str, request: &str) {
    let Some(group) = draft.state().get::<Group>(id) else { return };
    for volume in group.volumes(draft.state()).filter(|volume| volume.status == volume::Status::Creating) {
        let mut failed = Volume { status: volume::Status::Error, updated_at: Some(draft.now()), ..(**volume).clone() };
        // The cluster has no such volume.
        failed.pool.clear();
        draft.put(&failed);
        let to = To { project: &volume.project_id, request };
        let event = (Action::CREATE_VOLUME, Detail::CREATE_FAILED);
        message::add(draft, Uuid::try_parse(&volume.id).unwrap_or_default(), to, event, (Subject::Volume, &volume.id));
    }
    // It may have failed before, and be on its way out.
    if group.status != Status::Deleting {
        set_status(draft, id, Status::Error);
    }
}

/// Deletes the volumes of a group, and then the group. What the cluster won't delete stays, and says so.
pub(super) async fn delete(held: &Held, id: &str) -> Result<(), StepError> {
    let volumes = |state: &State| {
        let group = state.get::<Group>(id)?;
        let doomed = group.volumes(state).filter(|volume| volume.status == volume::Status::Deleting);
        Some(doomed.cloned().collect::<Vec<_>>())
    };
    for volume in held.read(volumes).await?.unwrap_or_default() {
        super::remove::fence(held, &volume.id).await?;
        super::remove::end_mirror(held, &volume.id).await?;
        let deleted = super::remove::delete_in_cluster(held, &volume.id, false, |draft, removal| {
            if let Some(current) = draft.state().get::<Volume>(&volume.id) {
                volume::remove(draft, current, false, removal);
            }
        });
        if let Err(error) = deleted.await? {
            tracing::warn!(group = id, volume = volume.id, %error, "cannot delete a volume of a group");
            let message_id = Uuid::new_v4();
            let kept = held.change(|draft| {
                super::remove::fail(draft, &volume.id, message_id);
                Ok(())
            });
            kept.await?.map_err(StepError::again)?;
        }
    }
    held.end(|draft| {
        let state = draft.state();
        let Some(group) = state.get::<Group>(id) else { return };
        if group.volumes(state).next().is_some() {
            set_status(draft, id, Status::ErrorDeleting);
        } else {
            draft.delete::<Group>(id);
        }
    })
    .await
}

/// Of one that is still there.
fn set_status(draft: &mut Draft<'_>, id: &str, status: Status) {
    if let Some(group) = draft.state().get::<Group>(id) {
        draft.put(&Group { status, updated_at: Some(draft.now()), ..(**group).clone() });
    }
}
