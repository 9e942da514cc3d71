//! Snapshots whose barrier is under way.

use crate::core::message::{self, Action, Detail, Subject, To};
use crate::core::snapshot::{Snapshot, Status};
use crate::core::{Draft, State, Volume};
use crate::service::ChangeError;
use crate::service::tasks::{Held, StepError};
use ashlar_ops::WaitError;
use ashlar_ops::snapshot::WaitOptions;
use ashlar_types::Name;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_wire_control::ControlClientError;
use std::time::{Duration, Instant};
use uuid::Uuid;

pub(super) const WAIT: WaitOptions = WaitOptions::every(Duration::from_millis(5));
/// For as long none can be taken while the cluster replaces an OSD. What is refused for longer isn't a matter of waiting.
const TRIED_FOR: Duration = Duration::from_secs(10);
const TRY_EVERY: Duration = Duration::from_millis(50);

/// Waits until nothing that is written can come into it any more.
pub(super) async fn settle(held: &Held, id: &str) -> Result<(), StepError> {
    let names = |state: &State| {
        let snapshot = state.get::<Snapshot>(id)?;
        let volume = state.get::<Volume>(&snapshot.volume_id)?;
        Some((volume.cluster_name.clone(), snapshot.cluster_name.clone()))
    };
    let names = held.read(names).await?;
    let Some((volume, name)) = names else { return held.end(|_| {}).await };
    let is_taken = is_available(held, &volume, &name).await?;
    let told = Uuid::new_v4();
    held.end(|draft| put_settled(draft, id, is_taken, told)).await
}

/// An administrator may have said something else in the meantime. `told`: the id of a message.
pub(super) fn put_settled(draft: &mut Draft<'_>, id: &str, is_taken: bool, told: Uuid) {
    let Some(snapshot) = draft.state().get::<Snapshot>(id).filter(|snapshot| snapshot.status == Status::Creating)
    else {
        return;
    };
    let status = if is_taken { Status::Available } else { Status::Error };
    draft.put(&Snapshot { status, updated_at: Some(draft.now()), ..(**snapshot).clone() });
    if !is_taken {
        let to = To { project: &snapshot.project_id, request: "" };
        message::add(draft, told, to, (Action::CREATE_SNAPSHOT, Detail::SNAPSHOT_FAILED), (Subject::Snapshot, id));
    }
}

/// Takes one that no user sees, if it isn't there yet.
pub(super) async fn take(held: &Held, volume: &Name, name: &Name) -> Result<Result<(), ChangeError>, StepError> {
    let begun = Instant::now();
    loop {
        let taken = held.change(|draft| {
            let (volume, name, taken_at) = (volume.clone(), name.clone(), draft.now().unix());
            draft.command(ControlRequest::SnapshotCreate { volume, name, taken_at, thin: false });
            Ok(())
        });
        match taken.await? {
            Ok(()) | Err(ChangeError::Refused(ControlError::Exists { .. })) => return Ok(Ok(())),
            Err(error @ ChangeError::Refused(ControlError::NotFound { .. })) => return Ok(Err(error)),
            Err(error) if begun.elapsed() > TRIED_FOR => return Ok(Err(error)),
            Err(_) => tokio::time::sleep(TRY_EVERY).await,
        }
    }
}

/// Returns when its barrier has passed. `false`: the cluster has no such snapshot any more.
pub(super) async fn is_available(held: &Held, volume: &Name, name: &Name) -> Result<bool, StepError> {
    Ok(unless_gone(ashlar_ops::snapshot::wait(held.service.cluster(), volume, name, WAIT).await)?.is_some())
}

pub(super) fn unless_gone<T>(waited: Result<T, WaitError>) -> Result<Option<T>, StepError> {
    match waited {
        Err(WaitError::Control(ControlClientError::Refused(ControlError::NotFound { .. }))) => Ok(None),
        other => other.map(Some).map_err(StepError::again),
    }
}
