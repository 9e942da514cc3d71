//! Volumes that the cluster would not extend at once: for a moment it can't while a snapshot of them is under way.

use crate::core::compute::{self, Event};
use crate::core::message::{self, Action, Detail, Subject, To};
use crate::core::task::Task;
use crate::core::volume::{self, Status};
use crate::core::{Draft, Volume};
use crate::service::tasks::{Held, StepError};
use std::time::{Duration, Instant};
use uuid::Uuid;

const POLL: Duration = Duration::from_millis(50);
/// What is refused for so long isn't a matter of waiting: there is no room.
const TRIED_FOR: Duration = Duration::from_secs(10);

pub(super) async fn extend(held: &Held, id: &str, size: u64) -> Result<(), StepError> {
    let begun = Instant::now();
    let tells = held.service.compute_task();
    loop {
        let grown = held.change(|draft| {
            draft.delete::<Task>(&held.id);
            // Deleted, or an administrator has said something else.
            match draft.state().get::<Volume>(id).filter(|volume| volume.status == Status::Extending) {
                Some(volume) => {
                    compute::tell(draft, tells, Event::Extended, id, "");
                    volume::grow(draft, volume, size)
                }
                None => Ok(()),
            }
        });
        match grown.await? {
            Ok(()) => return Ok(()),
            Err(error) if begun.elapsed() > TRIED_FOR => {
                tracing::warn!(volume = id, size, %error, "cannot extend a volume");
                break;
            }
            Err(_) => tokio::time::sleep(POLL).await,
        }
    }
    let told = Uuid::new_v4();
    held.end(|draft| fail(draft, id, told)).await
}

/// Marks the extension as failed. `told`: the id of the user message.
pub(super) fn fail(draft: &mut Draft<'_>, id: &str, told: Uuid) {
    let volume = draft.state().get::<Volume>(id);
    if let Some(volume) = volume.filter(|volume| volume.status == Status::Extending) {
        draft.put(&Volume { status: Status::ErrorExtending, updated_at: Some(draft.now()), ..(**volume).clone() });
        let to = To { project: &volume.project_id, request: "" };
        message::add(draft, told, to, (Action::EXTEND_VOLUME, Detail::EXTEND_FAILED), (Subject::Volume, id));
    }
}
