//! What the compute service is told of the volumes of its servers (service/work/compute.rs).
//! N1: the task that tells of a change begins with that very change, so no instance's death loses an event. One may arrive twice.
//! N2: no status waits for that task.

use super::attachment::Attachment;
use super::message::{self, Action, Detail, Subject, To};
use super::task::{Task, Work};
use super::{Draft, Volume};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use uuid::Uuid;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    Extended,
    Reimaged,
    ReimageFailed,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    pub event: Event,
    pub volume: String,
    pub servers: BTreeSet<String>,
    /// Which asked for the change. Empty where that isn't known.
    pub request: String,
}

/// N1, for the servers that had the volume before this change. `task`: `None` without a compute service.
pub fn tell(draft: &mut Draft<'_>, task: Option<Uuid>, event: Event, volume: &str, request: &str) {
    let Some(task) = task else { return };
    let servers: BTreeSet<String> =
        draft.state().of_parent::<Attachment>(volume).filter_map(|a| a.instance.clone()).collect();
    if !servers.is_empty() {
        let notice = Notice { event, volume: volume.to_owned(), servers, request: request.to_owned() };
        draft.begin(task, Work::ComputeTell { notice });
    }
}

/// What is yet to be told of an earlier image would be taken for the end of the next.
pub(super) fn forget_reimage(draft: &mut Draft<'_>, volume: &str) {
    for task in draft.state().all::<Task>() {
        if let Work::ComputeTell { notice } = &task.work
            && notice.volume == volume
            && notice.event != Event::Extended
        {
            draft.delete::<Task>(task.id());
        }
    }
}

/// The volume's project is told instead. `told`: the id of that message.
pub fn give_up(draft: &mut Draft<'_>, notice: &Notice, told: Uuid) {
    let Some(volume) = draft.state().get::<Volume>(&notice.volume) else { return };
    let event = match notice.event {
        Event::Extended => (Action::EXTEND_VOLUME, Detail::COMPUTE_REFUSED_SIZE),
        Event::Reimaged | Event::ReimageFailed => (Action::REIMAGE_VOLUME, Detail::COMPUTE_NOT_TOLD),
    };
    let to = To { project: &volume.project_id, request: &notice.request };
    message::add(draft, told, to, event, (Subject::Volume, &notice.volume));
}
