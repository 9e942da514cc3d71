//! Volumes that were deleted while they were being copied, mirrored or connected, and image volumes.

use crate::core::backup::Release;
use crate::core::message::{self, Action, Detail, Subject, To};
use crate::core::task::Task;
use crate::core::volume::{self, InCluster, Removal, Status, is_copied};
use crate::core::{Draft, Volume, attachment, image_volume, replication};
use crate::service::ChangeError;
use crate::service::tasks::{Held, StepError};
use ashlar_types::control::{ControlError, ControlRequest};
use std::time::Duration;
use uuid::Uuid;

const POLL: Duration = Duration::from_millis(20);

/// Ends the connections that a volume still has, and waits until the OSDs refuse the writes of its hosts.
pub(super) async fn fence(held: &Held, id: &str) -> Result<(), StepError> {
    if held.service.look(|state| attachment::is_used(state, id)) {
        for there in [InCluster::Yes, InCluster::No] {
            let ended = held.change(|draft| {
                let volume = draft.state().get::<Volume>(id);
                if let Some(volume) = volume.filter(|volume| volume.status == Status::Deleting) {
                    volume::end_connections(draft, volume, there);
                }
                Ok(())
            });
            // After any other refusal the volume stays attached, and the cluster refuses its deletion too.
            if !matches!(ended.await?, Err(ChangeError::Refused(ControlError::NotFound { .. }))) {
                break;
            }
        }
    }
    let name = held.service.look(|state| state.get::<Volume>(id).map(|volume| volume.cluster_name.clone()));
    // A PG without a primary must not block the deletion. The cluster frees a PG's data only after that PG has the fence.
    if let Some(name) = name
        && let Err(fault) = held.service.wait_until_fenced(&name).await
    {
        tracing::warn!(volume = id, reason = fault.message, "deleting a volume whose hosts are not yet fenced");
    }
    Ok(())
}

/// Ends a volume's mirror, so that the peer deletes its replica. If that is refused, so is the deletion that follows.
pub(super) async fn end_mirror(held: &Held, id: &str) -> Result<(), StepError> {
    held.service.refresh_mirrors().await?;
    if held
        .service
        .look(|state| state.get::<Volume>(id).is_some_and(|volume| replication::is_replicated(state, volume)))
        && let Err(error) = held.change(|draft| replication::end_for_deletion(draft, id)).await?
    {
        tracing::warn!(volume = id, %error, "cannot end the mirror of a volume that is being deleted");
    }
    Ok(())
}

/// Deletes the snapshot of an image volume, which would send the volume to the bin. Its clones keep their data.
async fn release_image(held: &Held, id: &str) -> Result<(), StepError> {
    let Some(name) = held.service.look(|state| image_volume::snapshot_name(state.get::<Volume>(id)?)) else {
        return Ok(());
    };
    let released = held.change(|draft| {
        let volume = draft.find::<Volume>(id)?.cluster_name.clone();
        draft.command(ControlRequest::SnapshotDelete { volume, name: name.clone() });
        Ok(())
    });
    // The cluster refuses this for an image that was never cloned.
    released.await.map(drop)
}

pub(super) async fn remove(held: &Held, id: &str, cascade: bool, permanent: bool) -> Result<(), StepError> {
    while held.read(|state| is_copied(state, id)).await? {
        tokio::time::sleep(POLL).await;
    }
    fence(held, id).await?;
    end_mirror(held, id).await?;
    release_image(held, id).await?;
    let removed = delete_in_cluster(held, id, permanent, |draft, removal| {
        draft.delete::<Task>(&held.id);
        if let Some(volume) = draft.state().get::<Volume>(id).filter(|volume| volume.status == Status::Deleting) {
            volume::remove(draft, volume, cascade, removal);
        }
    });
    let Err(error) = removed.await? else { return Ok(()) };
    tracing::warn!(volume = id, %error, "cannot delete a volume");
    let message_id = Uuid::new_v4();
    held.end(|draft| fail(draft, id, message_id)).await
}

/// Lets `delete` try each way of deleting the volume, until the cluster accepts one or none is left.
pub(super) async fn delete_in_cluster(
    held: &Held,
    id: &str,
    permanent: bool,
    mut delete: impl FnMut(&mut Draft<'_>, Removal),
) -> Result<Result<(), ChangeError>, StepError> {
    // Where that fails, so does the deletion, and tells why.
    let _ = held.service.release_snapshots(id, Release::All).await;
    let mut removal = Removal { permanent, ..held.service.first_removal().await? };
    loop {
        let attempt = held.change(|draft| {
            delete(draft, removal);
            Ok(())
        });
        let deleted = attempt.await?;
        let Err(ChangeError::Refused(refusal)) = &deleted else { return Ok(deleted) };
        let Some(next) = removal.after(refusal) else { return Ok(deleted) };
        removal = next;
    }
}

/// Marks the deletion as failed, unless an administrator has reset the volume's status.
pub(super) fn fail(draft: &mut Draft<'_>, id: &str, message_id: Uuid) {
    if let Some(volume) = draft.state().get::<Volume>(id).filter(|volume| volume.status == Status::Deleting) {
        draft.put(&Volume { status: Status::ErrorDeleting, updated_at: Some(draft.now()), ..(**volume).clone() });
        let to = To { project: &volume.project_id, request: "" };
        let event = (Action::DELETE_VOLUME, Detail::other("The cluster could not delete the volume."));
        message::add(draft, message_id, to, event, (Subject::Volume, id));
    }
}
