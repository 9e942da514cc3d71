//! Attachments as clients see them.

use crate::core::attachment::Attachment;
use crate::core::time::as_text_or_null;
use crate::core::{State, Time, connection};
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = AttachmentSummaries)]
pub(super) struct Summaries {
    pub attachments: Vec<Summary>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Object>>)]
    pub attachments_links: Option<Value>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Remaining {
    pub attachments: Vec<Summary>,
}

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = AttachmentSummary)]
pub(super) struct Summary {
    id: String,
    status: &'static str,
    instance: Option<String>,
    volume_id: String,
}

impl Summary {
    pub fn new(attachment: &Attachment) -> Summary {
        Summary {
            id: attachment.id.clone(),
            status: attachment.status.word(),
            instance: attachment.instance.clone(),
            volume_id: attachment.volume_id.clone(),
        }
    }
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct AttachmentViews {
    pub attachments: Vec<AttachmentView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Object>>)]
    pub attachments_links: Option<Value>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct WrappedAttachment {
    pub attachment: AttachmentView,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct AttachmentView {
    #[serde(flatten)]
    summary: Summary,
    #[serde(serialize_with = "as_text_or_null")]
    #[schema(value_type = Option<String>)]
    attached_at: Option<Time>,
    /// Always null, because detaching deletes the attachment.
    #[schema(value_type = Option<String>)]
    detached_at: Option<()>,
    attach_mode: &'static str,
    /// The protocol's name and connection properties in one flat object. Empty until a host sends its connector.
    #[schema(value_type = Object)]
    connection_info: Value,
}

impl AttachmentView {
    /// With the state it also says how to connect.
    pub fn new(attachment: &Attachment, state: Option<&State>) -> AttachmentView {
        let info = state.and_then(|state| connection::info(state, attachment));
        let connection_info = info.map(|(driver, mut data)| {
            data.insert("driver_volume_type".to_owned(), driver.into());
            data.insert("attachment_id".to_owned(), attachment.id.clone().into());
            Value::Object(data)
        });
        AttachmentView {
            summary: Summary::new(attachment),
            attached_at: attachment.attached_at,
            detached_at: None,
            attach_mode: if attachment.is_read_only { "ro" } else { "rw" },
            connection_info: connection_info.unwrap_or_else(|| Value::Object(serde_json::Map::new())),
        }
    }
}
