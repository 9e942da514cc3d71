//! Messages to users: why something that was accepted has come to nothing. Whoever finds that out adds one in the very change that sets
//! the status which says so. They are kept for `KEPT_FOR`; the oldest go with the next one of their project.

use super::listing::{Listed, Value};
use super::{Caller, Document, Draft, Fault, State, Time};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

const KEPT_FOR: Duration = Duration::from_secs(30 * 24 * 3600);
/// Of one project. Somebody who lets things fail all day long must not fill the memory of every instance.
const PROJECT_MAX: usize = 10_000;
/// How many expired messages one change deletes. A change holds a limited number of records.
const EXPIRED_MAX: usize = 100;

/// What was being done. The codes are Cinder's: clients tell events by them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Action(&'static str, &'static str);

impl Action {
    pub const PLACE_VOLUME: Action = Action("001", "schedule allocate volume");
    pub const COPY_VOLUME_TO_IMAGE: Action = Action("003", "copy volume to image");
    pub const COPY_IMAGE_TO_VOLUME: Action = Action("005", "copy image to volume");
    pub const EXTEND_VOLUME: Action = Action("007", "extend volume");
    pub const CREATE_VOLUME: Action = Action("008", "create volume from backend storage");
    pub const CREATE_SNAPSHOT: Action = Action("009", "create snapshot");
    pub const CREATE_BACKUP: Action = Action("013", "create backup");
    pub const DELETE_BACKUP: Action = Action("014", "delete backup");
    pub const RESTORE_BACKUP: Action = Action("015", "restore backup");
    pub const REIMAGE_VOLUME: Action = Action("016", "reimage volume");
    // Cinder has no codes for these, so they have that of an unknown action.
    pub const FAIL_OVER: Action = Action("000", "fail over");
    pub const DELETE_VOLUME: Action = Action("000", "delete volume");
}

/// Why it failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Detail(&'static str, &'static str);

impl Detail {
    pub const UNKNOWN: Detail = Detail("001", "An unknown error occurred.");
    pub const NO_POOL: Detail =
        Detail("003", "No pool has enough free space and meets the requirements of the volume type.");
    pub const UPLOAD_FAILED: Detail = Detail("004", "The volume could not be written to the image.");
    pub const IMAGE_TOO_LARGE: Detail = Detail("007", "The image is larger than the volume.");
    pub const COMPUTE_REFUSED_SIZE: Detail = Detail("009", "The compute service could not apply the new size.");
    pub const EXTEND_FAILED: Detail = Detail("010", "The cluster could not extend the volume.");
    pub const CREATE_FAILED: Detail = Detail("012", "The cluster could not create the volume.");
    pub const SNAPSHOT_FAILED: Detail = Detail("013", "The cluster could not take the snapshot.");
    pub const BACKUP_FAILED: Detail = Detail("020", "The backup could not be written.");
    pub const BACKUP_NOT_DELETED: Detail = Detail("025", "The backup could not be deleted.");
    pub const RESTORE_FAILED: Detail = Detail("026", "The backup could not be restored.");
    pub const REIMAGE_FAILED: Detail = Detail("028", "The volume could not be reimaged.");
    pub const COMPUTE_NOT_TOLD: Detail = Detail("028", "The compute service could not be notified of the result.");
    pub const IMAGE_FORMAT: Detail = Detail("029", "Images of this format can't be written to volumes.");

    /// A reason for which Cinder has no code.
    pub fn other(text: &'static str) -> Detail {
        Detail(Detail::UNKNOWN.0, text)
    }
}

/// What it happened to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    Volume,
    Snapshot,
    Backup,
}

impl Subject {
    fn word(self) -> &'static str {
        match self {
            Subject::Volume => "VOLUME",
            Subject::Snapshot => "VOLUME_SNAPSHOT",
            Subject::Backup => "VOLUME_BACKUP",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub id: String,
    pub project_id: String,
    /// Of the request that came to nothing.
    pub request_id: String,
    /// `VOLUME_VOLUME_001_003`
    pub event_id: String,
    pub text: String,
    pub resource_type: String,
    pub resource_id: String,
    pub level: String,
    pub created_at: Time,
    pub expires_at: Time,
}

impl Document for Message {
    const KIND: &'static str = "message";
    const NAME: &'static str = "Message";
    fn id(&self) -> &str {
        &self.id
    }
    fn project(&self) -> Option<&str> {
        Some(&self.project_id)
    }
}

impl Listed for Message {
    const FILTERS: &'static [&'static str] =
        &["resource_uuid", "resource_type", "event_id", "request_id", "message_level"];
    const SORTS: &'static [&'static str] =
        &["id", "resource_uuid", "resource_type", "event_id", "request_id", "message_level", "created_at"];

    fn value(&self, field: &str) -> Value<'_> {
        match field {
            "id" => Value::Text(&self.id),
            "resource_uuid" => Value::Text(&self.resource_id),
            "resource_type" => Value::Text(&self.resource_type),
            "event_id" => Value::Text(&self.event_id),
            "request_id" => Value::Text(&self.request_id),
            "message_level" => Value::Text(&self.level),
            "created_at" => Value::Time(self.created_at),
            _ => Value::None,
        }
    }
}

/// Whom it concerns: the project, and the request that came to nothing.
#[derive(Clone, Copy, Debug)]
pub struct To<'a> {
    pub project: &'a str,
    pub request: &'a str,
}

/// Tells a project why something failed. `id` may be that of the resource, if it gets no other message.
pub fn add(draft: &mut Draft<'_>, id: Uuid, to: To<'_>, event: (Action, Detail), subject: (Subject, &str)) {
    add_with_cause(draft, id, to, event, subject, None);
}

/// Like [`add`], and appends a cause that the project's users may see.
pub fn add_with_cause(
    draft: &mut Draft<'_>,
    id: Uuid,
    to: To<'_>,
    event: (Action, Detail),
    subject: (Subject, &str),
    cause: Option<&str>,
) {
    let cause = cause.map(|cause| format!(" Cause: {cause}.")).unwrap_or_default();
    let (Action(action, doing), Detail(detail, reason)) = event;
    let (subject, resource_id) = subject;
    let now = draft.now();
    forget_old(draft, to.project);
    let kept_for = i64::try_from(KEPT_FOR.as_micros()).expect("a month in microseconds");
    draft.put(&Message {
        id: id.to_string(),
        project_id: to.project.to_owned(),
        request_id: to.request.to_owned(),
        event_id: format!("VOLUME_{}_{action}_{detail}", subject.word()),
        text: format!("{doing}: {reason}{cause}"),
        resource_type: subject.word().to_owned(),
        resource_id: resource_id.to_owned(),
        level: "ERROR".to_owned(),
        created_at: now,
        expires_at: Time(now.0.saturating_add(kept_for)),
    });
}

fn forget_old(draft: &mut Draft<'_>, project: &str) {
    let (state, now) = (draft.state(), draft.now());
    let (kept, expired): (Vec<_>, Vec<_>) = state.of_project::<Message>(project).partition(|m| m.expires_at > now);
    expired.iter().take(EXPIRED_MAX).for_each(|message| draft.delete::<Message>(&message.id));
    if kept.len() >= PROJECT_MAX
        && let Some(oldest) = kept.iter().min_by_key(|message| message.created_at)
    {
        draft.delete::<Message>(&oldest.id);
    }
}

/// Those that the caller may read. Administrators read all.
pub fn all_visible<'a>(state: &'a State, caller: &'a Caller, now: Time) -> impl Iterator<Item = Arc<Message>> + 'a {
    state.all::<Message>().filter(move |message| caller.sees(&message.project_id) && message.expires_at > now).cloned()
}

pub fn visible<'a>(state: &'a State, caller: &Caller, id: &str, now: Time) -> Result<&'a Arc<Message>, Fault> {
    let found = state.get::<Message>(id).filter(|m| caller.sees(&m.project_id) && m.expires_at > now);
    found.ok_or_else(|| Fault::not_found(Message::NAME, id))
}

pub fn delete(draft: &mut Draft<'_>, caller: &Caller, id: &str) -> Result<(), Fault> {
    visible(draft.state(), caller, id, draft.now())?;
    draft.delete::<Message>(id);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::state::key;

    fn add_at(state: &mut State, id: u128, now: Time) {
        let mut draft = Draft::new(state, now, Uuid::nil());
        let to = To { project: "p", request: "req-1" };
        add(&mut draft, Uuid::from_u128(id), to, (Action::PLACE_VOLUME, Detail::NO_POOL), (Subject::Volume, "v"));
        for (key, value) in draft.finish().records {
            match value {
                Some(value) => state.put(&key, &value).expect("our own"),
                None => state.remove(&key),
            }
        }
    }

    #[test]
    fn messages_are_read_for_a_month_and_go_with_the_next_one() {
        let mut state = State::new();
        add_at(&mut state, 1, Time(0));
        let caller = Caller { project_id: "p".into(), ..Caller::default() };
        let id = Uuid::from_u128(1).to_string();
        let month = Time(30 * 24 * 3600 * 1_000_000);
        assert_eq!(visible(&state, &caller, &id, Time(month.0 - 1)).expect("there").event_id, "VOLUME_VOLUME_001_003");
        assert_eq!(visible(&state, &caller, &id, month).expect_err("expired").code, 404);
        assert_eq!(all_visible(&state, &caller, month).count(), 0);
        add_at(&mut state, 2, month);
        assert!(state.get::<Message>(&id).is_none(), "{}", key::<Message>(&id));
        assert_eq!(all_visible(&state, &caller, month).count(), 1);
    }

    #[test]
    fn one_change_deletes_a_limited_number_of_expired_messages() {
        let mut state = State::new();
        (0..150).for_each(|id| add_at(&mut state, id, Time(0)));
        add_at(&mut state, 150, Time(30 * 24 * 3600 * 1_000_000));
        assert_eq!(state.all::<Message>().count(), 51);
    }
}
