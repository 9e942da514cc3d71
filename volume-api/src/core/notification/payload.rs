//! The payloads of notifications, with the fields of Cinder's `volume_utils.py`.

use super::Event;
use crate::core::attachment::{AttachStatus, Attachment};
use crate::core::backup::{self, Backup};
use crate::core::{Document, Draft, Snapshot, Time, Volume, replication, service};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Keeps one tenant's metadata from filling the backlog.
const EVENT_BYTES_MAX: usize = 16 << 10;

/// What notifications are about. The names of its events start with its `KIND`.
pub(super) trait Resource: Document {
    fn payload(&self, draft: &Draft<'_>) -> Value;
    fn created_at(&self) -> Time;
}

impl Resource for Volume {
    fn payload(&self, draft: &Draft<'_>) -> Value {
        let mut payload = json!({
            "tenant_id": self.project_id,
            "user_id": self.user_id,
            "host": self.host(),
            "availability_zone": self.availability_zone,
            "volume_id": self.id,
            "volume_type": self.shown_type_id(),
            "display_name": self.name,
            "launched_at": iso(self.created_at),
            "created_at": iso(self.created_at),
            "status": self.status.word(),
            "snapshot_id": self.snapshot_id,
            "size": self.size,
            "replication_status": replication::status_of_volume(draft.state(), self).map(replication::Status::word),
            "replication_extended_status": null,
            "replication_driver_data": null,
            "metadata": rows(&self.metadata),
            "volume_attachment": attachments(draft, &self.id),
        });
        if !self.image_metadata.is_empty() {
            payload["glance_metadata"] = rows(&self.image_metadata);
        }
        payload
    }

    fn created_at(&self) -> Time {
        self.created_at
    }
}

impl Resource for Snapshot {
    fn payload(&self, draft: &Draft<'_>) -> Value {
        let volume = draft.state().get::<Volume>(&self.volume_id).cloned().or_else(|| draft.after(&self.volume_id));
        // Cinder sends the text of a Python dict, and JSON is one.
        let metadata = if self.metadata.is_empty() { String::new() } else { json!(self.metadata).to_string() };
        json!({
            "tenant_id": self.project_id,
            "user_id": self.user_id,
            "availability_zone": volume.as_ref().map(|volume| &volume.availability_zone),
            "volume_id": self.volume_id,
            "volume_size": self.size,
            "snapshot_id": self.id,
            "display_name": self.name,
            "created_at": iso(self.created_at),
            "status": self.status.word(),
            "deleted": "",
            "metadata": metadata,
        })
    }

    fn created_at(&self) -> Time {
        self.created_at
    }
}

impl Resource for Backup {
    fn payload(&self, draft: &Draft<'_>) -> Value {
        let of_volume = draft.state().of_parent::<Backup>(&self.volume_id);
        let dependents = of_volume.filter(|other| other.parent_id.as_ref() == Some(&self.id)).count();
        json!({
            "tenant_id": self.project_id,
            "user_id": self.user_id,
            "availability_zone": self.availability_zone,
            "backup_id": self.id,
            "host": service::HOST,
            "display_name": self.name,
            "created_at": iso(self.created_at),
            "status": self.status.word(),
            "volume_id": self.volume_id,
            "size": self.size,
            "service_metadata": null,
            "service": backup::SERVICE,
            "fail_reason": self.fail_reason,
            "parent_id": self.parent_id,
            "num_dependent_backups": dependents,
            "snapshot_id": self.snapshot_id,
        })
    }

    fn created_at(&self) -> Time {
        self.created_at
    }
}

/// The completed attachments after the change. Unlike Cinder's, they have no connection information, which holds CHAP secrets.
fn attachments(draft: &Draft<'_>, volume: &str) -> Value {
    let old = draft.state().of_parent::<Attachment>(volume).filter_map(|old| draft.after::<Attachment>(&old.id));
    let new = draft.changed::<Attachment>().filter_map(|(before, after)| after.filter(|_| before.is_none()));
    old.chain(new.map(Into::into))
        .filter(|attachment| attachment.volume_id == volume && attachment.status == AttachStatus::Attached)
        .map(|attachment| {
            json!({
                "id": attachment.id,
                "volume_id": volume,
                "instance_uuid": attachment.instance,
                // Ceilometer reads this name.
                "server_id": attachment.instance,
                "attached_host": attachment.host(),
                "mountpoint": attachment.mountpoint,
                "attach_time": attachment.attached_at.map(Time::text),
                "attach_mode": if attachment.is_read_only { "ro" } else { "rw" },
                "attach_status": attachment.status.word(),
            })
        })
        .collect()
}

fn rows(metadata: &BTreeMap<String, String>) -> Value {
    metadata.iter().map(|(key, value)| json!({ "key": key, "value": value })).collect()
}

/// Python's `isoformat()` of a time from Cinder's database, which keeps whole seconds.
pub(super) fn iso(time: Time) -> String {
    format!("{:.19}+00:00", time.text())
}

/// Leaves out the fields whose size users control, one after the other, until the event has at most `bytes_max`.
pub(super) fn fitted(name: String, mut payload: Value, bytes_max: usize) -> Event {
    let mut event = Event { name, payload: payload.to_string() };
    for field in ["metadata", "glance_metadata", "volume_attachment"] {
        if event.bytes() <= bytes_max.min(EVENT_BYTES_MAX) {
            break;
        }
        match payload.get_mut(field) {
            Some(Value::Array(rows)) => {
                rows.retain(|row| row["key"] == "image_id" && row["value"].as_str().is_some_and(|id| id.len() <= 255));
            }
            Some(Value::String(text)) => text.clear(),
            _ => {}
        }
        event.payload = payload.to_string();
    }
    event
}
