//! Derives events by comparing a draft with its state, so that every path to a change is covered, including an operator's commands.
//! An operation that takes one transaction yields its `start` and its `end` together.

use super::audit::Audit;
use super::payload::Resource;
use crate::core::attachment::{AttachStatus, Attachment};
use crate::core::backup::{self, Backup};
use crate::core::volume::Status;
use crate::core::{Draft, Snapshot, Volume, report, snapshot};
use ashlar_types::control::ControlRequest;
use serde_json::Value;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Creating,
    Usable,
    Failed,
    Deleting,
}

struct Events<'a> {
    draft: &'a Draft<'a>,
    audit: Option<&'a Audit>,
    found: Vec<(String, Value)>,
}

/// Returns the name and the payload of each event.
pub(super) fn of(draft: &Draft<'_>, audit: Option<&Audit>) -> Vec<(String, Value)> {
    let mut events = Events { draft, audit, found: Vec::new() };
    draft.changed().for_each(|(before, after)| events.attachment(before.map(|old| &**old), after.as_ref()));
    draft.changed().for_each(|(before, after)| events.snapshot(before.map(|old| &**old), after.as_ref()));
    draft.changed().for_each(|(before, after)| events.volume(before.map(|old| &**old), after.as_ref()));
    draft.changed().for_each(|(before, after)| events.backup(before.map(|old| &**old), after.as_ref()));
    events.found
}

impl Events<'_> {
    fn add<R: Resource>(&mut self, suffix: &str, resource: &R) -> &mut Value {
        self.found.push((format!("{}.{suffix}", R::KIND), resource.payload(self.draft)));
        &mut self.found.last_mut().expect("just pushed").1
    }

    fn pair<R: Resource>(&mut self, action: &str, before: &R, after: &R) {
        self.add(&format!("{action}.start"), before);
        self.add(&format!("{action}.end"), after);
    }

    fn life_cycle<R: Resource>(&mut self, before: Option<&R>, after: Option<&R>, phase: impl Fn(&R) -> Phase) {
        let Some(resource) = after.or(before) else { return };
        let (was, is) = (before.map(&phase), after.map(&phase));
        if was.is_none() {
            self.add("create.start", resource)["status"] = "creating".into();
        }
        if matches!(was, None | Some(Phase::Creating)) && is == Some(Phase::Usable) {
            self.add("create.end", resource);
        }
        if let (None, Some(audit)) = (is, self.audit) {
            self.found.push(audit.last_event(self.draft, resource));
        }
        if was != Some(Phase::Deleting) && matches!(is, None | Some(Phase::Deleting)) {
            self.add("delete.start", resource)["status"] = "deleting".into();
        }
        if is.is_none() {
            let payload = self.add("delete.end", resource);
            payload["status"] = "deleted".into();
            if let Some(deleted) = payload.get_mut("deleted") {
                *deleted = "True".into();
            }
        }
    }

    fn volume(&mut self, before: Option<&Volume>, after: Option<&Volume>) {
        let state = self.draft.state();
        let is_new = || before.is_none_or(|before| report::creating_request(state, before).is_some());
        self.life_cycle(before, after, |volume| match volume.status {
            Status::Creating | Status::Downloading | Status::RestoringBackup if is_new() => Phase::Creating,
            Status::Deleting => Phase::Deleting,
            status if status.is_error() => Phase::Failed,
            _ => Phase::Usable,
        });
        let (Some(before), Some(after)) = (before, after) else { return };
        let is_resized = before.size != after.size;
        if before.status != Status::Extending && (is_resized || after.status == Status::Extending) {
            self.add("resize.start", before)["status"] = "extending".into();
        }
        if is_resized {
            self.add("resize.end", after);
        }
        if before.shown_type_id() != after.shown_type_id() {
            self.add("retype", after);
        }
        if (&before.name, &before.description, &before.metadata) != (&after.name, &after.description, &after.metadata) {
            self.pair("update", before, after);
        }
        if matches!(self.draft.pending_command(), Some(ControlRequest::VolumeRevert { .. })) {
            self.pair("revert", before, after);
        }
        let has_new_owner = (&before.project_id, &before.user_id) != (&after.project_id, &after.user_id);
        match (before.status == Status::AwaitingTransfer, after.status == Status::AwaitingTransfer) {
            _ if has_new_owner => self.pair("transfer.accept", before, after),
            (false, true) => self.pair("transfer.create", before, after),
            (true, false) => self.pair("transfer.delete", before, after),
            _ => {}
        }
    }

    fn attachment(&mut self, before: Option<&Attachment>, after: Option<&Attachment>) {
        let is_attached = |attachment: &&Attachment| attachment.status == AttachStatus::Attached;
        let (action, attachment) = match (before.filter(is_attached), after.filter(is_attached)) {
            (None, Some(attachment)) => ("attach", attachment),
            (Some(attachment), None) => ("detach", attachment),
            _ => return,
        };
        let Some(before) = self.draft.state().get::<Volume>(&attachment.volume_id) else { return };
        let after = self.draft.after::<Volume>(&before.id).unwrap_or_else(|| before.clone());
        let unchanged = Draft::new(self.draft.state(), self.draft.now(), self.draft.instance());
        self.found.push((format!("volume.{action}.start"), before.payload(&unchanged)));
        self.add(&format!("{action}.end"), &*after);
    }

    fn snapshot(&mut self, before: Option<&Snapshot>, after: Option<&Snapshot>) {
        self.life_cycle(before, after, |snapshot| match snapshot.status {
            snapshot::Status::Creating => Phase::Creating,
            snapshot::Status::Deleting => Phase::Deleting,
            snapshot::Status::Error | snapshot::Status::ErrorDeleting => Phase::Failed,
            _ => Phase::Usable,
        });
        let (Some(before), Some(after)) = (before, after) else { return };
        if (&before.name, &before.description, &before.metadata) != (&after.name, &after.description, &after.metadata) {
            self.pair("update", before, after);
        }
        if before.project_id != after.project_id {
            self.pair("transfer.accept", before, after);
        }
    }

    fn backup(&mut self, before: Option<&Backup>, after: Option<&Backup>) {
        self.life_cycle(before, after, |backup| match backup.status {
            backup::Status::Creating => Phase::Creating,
            backup::Status::Deleting => Phase::Deleting,
            backup::Status::Error => Phase::Failed,
            backup::Status::Available | backup::Status::Restoring => Phase::Usable,
        });
        let (Some(before), Some(after)) = (before, after) else { return };
        // The backup is available again after a failure too.
        let is_restored = |(_, volume): (_, Option<Volume>)| volume.is_some_and(|volume| !volume.status.is_error());
        let suffix = match (before.status, after.status) {
            (backup::Status::Available, backup::Status::Restoring) => "restore.start",
            (backup::Status::Restoring, backup::Status::Available) if self.draft.changed().any(is_restored) => {
                "restore.end"
            }
            _ => return,
        };
        self.add(suffix, after);
    }
}
