//! Volumes whose new type wants their space reserved.

use super::clone::after_reserving;
use crate::core::attachment::{self, Attachment};
use crate::core::backup::Release;
use crate::core::message::{self, Action, Detail, Subject, To};
use crate::core::volume::{self, Status};
use crate::core::{Draft, Fault, Volume, volume_type};
use crate::service::tasks::{Held, StepError};
use ashlar_types::control::{ControlRequest, Provision};
use uuid::Uuid;

/// Where the OSDs can't keep so much free it has its old type again.
pub(super) async fn retype(held: &Held, id: &str, old_type: Option<&str>) -> Result<(), StepError> {
    // With its space reserved it would need as much again for what backups are compared with.
    let _ = held.service.release_snapshots(id, Release::Unneeded { whole: None }).await;
    let found = held.read(|state| {
        let volume = state.get::<Volume>(id)?;
        let volume_type = volume_type::of_volume(state, volume);
        let provision = volume_type.map_or(Provision::Thin, |of| volume_type::provision_at_first(of));
        Some((volume.cluster_name.clone(), provision))
    });
    let Some((name, wanted)) = found.await? else {
        return held.end(|_| {}).await;
    };
    let has = after_reserving(held, &name).await?.map(|info| info.provision);
    let next = Uuid::new_v4();
    if held.service.look(|state| held.is_overdue(state)) {
        // Refused where the cluster has no such volume any more.
        let _ = held.change(|draft| release(draft, id)).await?;
    }
    held.end(|draft| {
        if !held.is_overdue(draft.state()) {
            settle(draft, id, old_type, has == Some(wanted), next);
        }
    })
    .await
}

/// The space was reserved too late, and the volume has a type that doesn't want it.
fn release(draft: &mut Draft<'_>, id: &str) -> Result<(), Fault> {
    let volume = draft.find::<Volume>(id)?;
    if volume_type::of_volume(draft.state(), volume).is_none_or(|of| volume_type::provision(of) == Provision::Thin) {
        draft.command(ControlRequest::VolumeSet { name: volume.cluster_name.clone(), provision: Provision::Thin });
    }
    Ok(())
}

/// `next`: the id of what follows, a task or a message.
pub(super) fn settle(draft: &mut Draft<'_>, id: &str, old_type: Option<&str>, is_reserved: bool, next: Uuid) {
    let Some(volume) = draft.state().get::<Volume>(id).filter(|volume| volume.status == Status::Retyping) else {
        return;
    };
    let attachments = draft.state().of_parent::<Attachment>(id);
    let mut volume = (**volume).clone();
    volume.status = attachment::status_of(attachments.map(|attachment| attachment.status));
    volume.updated_at = Some(draft.now());
    if is_reserved {
        volume::fill_if_eager(draft, &volume, next);
    } else {
        volume.volume_type_id = old_type.map(str::to_owned);
        volume.is_multiattach = volume_type::of_volume(draft.state(), &volume).is_some_and(|old| old.is_multiattach());
        let to = To { project: &volume.project_id, request: "" };
        message::add(draft, next, to, (Action::PLACE_VOLUME, Detail::NO_POOL), (Subject::Volume, id));
    }
    volume::put_retyped(draft, &volume);
}
