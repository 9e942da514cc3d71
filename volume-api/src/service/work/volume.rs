//! Volumes that the cluster is still making.

use crate::core::Volume;
use crate::core::message::{self, Action, Detail, Subject, To};
use crate::core::volume::Status;
use crate::service::tasks::{Held, StepError};
use ashlar_types::Name;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest, VolumeState};
use ashlar_wire_control::ControlClientError;
use std::time::Duration;
use uuid::Uuid;

const POLL: Duration = Duration::from_millis(20);

/// Waits until the OSDs keep its space free; if they can't, the cluster has no such volume any more.
pub(super) async fn settle(held: &Held, id: &str, request: &str) -> Result<(), StepError> {
    let volume = held.service.read(|state| state.get::<Volume>(id).cloned()).await;
    let Some(volume) = volume.map_err(|fault| StepError::Again(fault.message))? else {
        return held.end(|_| Ok(())).await;
    };
    let is_there = is_made(held, &volume.cluster_name).await?;
    held.end(|draft| {
        if let Some(volume) = draft.state().get::<Volume>(id).filter(|volume| volume.is_placed()) {
            // A volume that was created for a restore becomes available only with all of its data.
            let is_of_restore = matches!(volume.status, Status::RestoringBackup | Status::ErrorRestoring);
            let status = if is_of_restore { volume.status } else { Status::Available };
            let mut volume = Volume { status, ..(**volume).clone() };
            if !is_there {
                volume.status = Status::Error;
                volume.pool.clear();
                let to = To { project: &volume.project_id, request };
                let event = (Action::CREATE_VOLUME, Detail::CREATE_FAILED);
                message::add(draft, Uuid::try_parse(id).unwrap_or_default(), to, event, (Subject::Volume, id));
            }
            draft.put(&Volume { updated_at: Some(draft.now()), ..volume });
        }
        Ok(())
    })
    .await
}

/// Returns when the cluster has said whether it has room for it. `false`: it has no such volume any more.
pub(super) async fn is_made(held: &Held, name: &Name) -> Result<bool, StepError> {
    loop {
        match held.service.cluster().request(ControlRequest::VolumeShow { name: name.clone() }).await {
            Ok(ControlReply::Volume(info)) if info.state == VolumeState::Creating || info.is_reserving => {}
            Ok(_) => return Ok(true),
            Err(ControlClientError::Refused(ControlError::NotFound { .. })) => return Ok(false),
            Err(error) => return Err(StepError::Again(error.to_string())),
        }
        tokio::time::sleep(POLL).await;
    }
}
