//! Volumes that the cluster is still making.

use crate::core::message::{self, Action, Detail, Subject, To};
use crate::core::volume::{Status, fill_if_eager};
use crate::core::{State, Volume, volume_type};
use crate::service::tasks::{Held, StepError};
use ashlar_types::control::{ControlRequest, PropertyChange, VolumeState};
use ashlar_types::{Name, SectorSize};
use std::time::Duration;
use uuid::Uuid;

const POLL: Duration = Duration::from_millis(20);

pub(super) const NO_4KN: &str = "The storage cluster refused the 4096-byte sectors of the volume type.";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sectors {
    Unchanged,
    /// Eager zeroing has waited for this, and the caller must start it.
    Set,
    Refused,
}

/// Gives a new volume 4096-byte sectors if its type asks for them. It can be repeated.
pub(super) async fn set_sector_size(held: &Held, id: &str, name: &Name) -> Result<Sectors, StepError> {
    let is_4kn = |state: &State| {
        let of = state.get::<Volume>(id).and_then(|volume| volume_type::of_volume(state, volume));
        of.is_some_and(|of| volume_type::is_4kn(of))
    };
    if !held.service.look(is_4kn) {
        return Ok(Sectors::Unchanged);
    }
    let changes = vec![PropertyChange::SetSectorSize(SectorSize::Bytes4096)];
    let update = ControlRequest::VolumeUpdate { name: name.clone(), changes };
    let Err(error) = held.command(&update).await? else { return Ok(Sectors::Set) };
    tracing::warn!(volume = id, %error, "cannot set the sector size of a new volume");
    Ok(Sectors::Refused)
}

/// Waits until the OSDs keep its space free; if they can't, the cluster has no such volume any more.
pub(super) async fn settle(held: &Held, id: &str, request: &str) -> Result<(), StepError> {
    let Some(volume) = held.read(|state| state.get::<Volume>(id).cloned()).await? else {
        return held.end(|_| {}).await;
    };
    let is_there = is_made(held, &volume.cluster_name).await?;
    // A restore sets the sector size of its backup.
    let sectors = match is_there && volume.status == Status::Creating {
        true => set_sector_size(held, id, &volume.cluster_name).await?,
        false => Sectors::Unchanged,
    };
    let next = Uuid::new_v4();
    held.end(|draft| {
        if let Some(volume) = draft.state().get::<Volume>(id).filter(|volume| volume.is_placed()) {
            // A volume that was created for a restore becomes available only with all of its data.
            let is_of_restore = matches!(volume.status, Status::RestoringBackup | Status::ErrorRestoring);
            let status = if is_of_restore { volume.status } else { Status::Available };
            let mut volume = Volume { status, ..(**volume).clone() };
            if !is_there {
                volume.pool.clear();
            }
            if sectors == Sectors::Set {
                fill_if_eager(draft, &volume, next);
            }
            if !is_there || sectors == Sectors::Refused {
                volume.status = Status::Error;
                let to = To { project: &volume.project_id, request };
                let event =
                    (Action::CREATE_VOLUME, if is_there { Detail::other(NO_4KN) } else { Detail::CREATE_FAILED });
                message::add(draft, Uuid::try_parse(id).unwrap_or_default(), to, event, (Subject::Volume, id));
            }
            draft.put(&Volume { updated_at: Some(draft.now()), ..volume });
        }
    })
    .await
}

/// Returns when the cluster has said whether it has room for it. `false`: it has no such volume any more.
pub(super) async fn is_made(held: &Held, name: &Name) -> Result<bool, StepError> {
    loop {
        match super::clone::after_reserving(held, name).await? {
            Some(info) if info.state == VolumeState::Creating => {}
            shown => return Ok(shown.is_some()),
        }
        tokio::time::sleep(POLL).await;
    }
}
