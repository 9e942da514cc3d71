//! Volumes as clients see them: which fields there are depends on the microversion and on who asks.

use crate::core::attachment::{AttachStatus, Attachment};
use crate::core::time::{as_text, as_text_or_null};
use crate::core::volume_type::VolumeType;
use crate::core::{Microversion, State, Time, Volume, replication};
use crate::http::{Call, Link};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use utoipa::ToSchema;

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = VolumeSummaries)]
pub(super) struct Summaries {
    pub volumes: Vec<Summary>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Object>>)]
    pub volumes_links: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<usize>,
}

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = VolumeSummary)]
pub(super) struct Summary {
    id: String,
    name: Option<String>,
    #[schema(value_type = Vec<Object>)]
    links: [Link; 2],
}

impl Summary {
    pub fn new(volume: &Volume, call: &Call) -> Summary {
        Summary { id: volume.id.clone(), name: volume.name.clone(), links: call.links.of("volumes", &volume.id) }
    }
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct VolumeViews<'a> {
    pub volumes: Vec<VolumeView<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Object>>)]
    pub volumes_links: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<usize>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(in crate::http) struct WrappedVolume<'a> {
    pub volume: VolumeView<'a>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(in crate::http) struct VolumeView<'a> {
    id: &'a str,
    status: &'static str,
    size: u64,
    availability_zone: &'a str,
    #[serde(serialize_with = "as_text")]
    #[schema(value_type = String)]
    created_at: Time,
    #[serde(serialize_with = "as_text_or_null")]
    #[schema(value_type = Option<String>)]
    updated_at: Option<Time>,
    #[schema(value_type = Vec<Object>)]
    attachments: Vec<Value>,
    name: Option<&'a str>,
    description: Option<&'a str>,
    /// The name of the volume type.
    volume_type: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    volume_type_id: Option<Option<&'a str>>,
    snapshot_id: Option<&'a str>,
    source_volid: Option<&'a str>,
    metadata: BTreeMap<&'a str, &'a str>,
    #[schema(value_type = Vec<Object>)]
    links: [Link; 2],
    user_id: &'a str,
    /// A string, for historical reasons.
    bootable: &'static str,
    encrypted: bool,
    /// Present if the data is encrypted. Available since microversion 3.64.
    #[serde(skip_serializing_if = "Option::is_none")]
    encryption_key_id: Option<&'a str>,
    /// Present if the volume's type or creator has asked the cluster to encrypt it.
    #[serde(rename = "ashlar:encrypt", skip_serializing_if = "Option::is_none")]
    encrypts: Option<bool>,
    /// Null unless the volume or its type is replicated.
    replication_status: Option<&'a str>,
    consistencygroup_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    group_id: Option<Option<&'a str>>,
    multiattach: bool,
    /// Shown only to administrators, like the `os-vol-mig-status-attr` fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    migration_status: Option<Option<&'a str>>,
    #[serde(rename = "os-vol-mig-status-attr:migstat", skip_serializing_if = "Option::is_none")]
    migration_status_again: Option<Option<&'a str>>,
    /// The ID in the name of the backing cluster volume, if it differs from the volume's ID.
    #[serde(rename = "os-vol-mig-status-attr:name_id", skip_serializing_if = "Option::is_none")]
    name_id: Option<Option<&'a str>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    volume_image_metadata: &'a BTreeMap<String, String>,
    #[serde(rename = "os-vol-tenant-attr:tenant_id", skip_serializing_if = "Option::is_none")]
    tenant_id: Option<&'a str>,
    #[serde(rename = "os-vol-host-attr:host", skip_serializing_if = "Option::is_none")]
    host: Option<Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    shared_targets: Option<bool>,
    /// Always null: it names the lock for shared targets. Nova reads it whenever `shared_targets` is present.
    #[serde(skip_serializing_if = "Option::is_none")]
    service_uuid: Option<Option<&'a str>>,
    /// Always null. Shown only to administrators. Available since microversion 3.21.
    #[serde(skip_serializing_if = "Option::is_none")]
    provider_id: Option<Option<&'a str>>,
    /// Always null, because Ashlar has no Cinder service clusters. Shown only to administrators. Available since
    /// microversion 3.61.
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_name: Option<Option<&'a str>>,
    /// Always true, because temporary volumes are never shown. Available since microversion 3.65.
    #[serde(skip_serializing_if = "Option::is_none")]
    consumes_quota: Option<bool>,
}

impl<'a> VolumeView<'a> {
    /// `state`: the one that the volume is of.
    pub fn new(state: &'a State, volume: &'a Volume, call: &Call) -> VolumeView<'a> {
        let attached = state.of_parent::<Attachment>(&volume.id).filter(|a| a.status == AttachStatus::Attached);
        let is_admin = call.caller.sees_all();
        VolumeView {
            id: &volume.id,
            status: volume.status.word(),
            size: volume.size,
            availability_zone: &volume.availability_zone,
            created_at: volume.created_at,
            updated_at: volume.updated_at,
            attachments: attached.map(|attachment| used_by(attachment)).collect(),
            name: volume.name.as_deref(),
            description: volume.description.as_deref(),
            volume_type: volume.shown_type_id().and_then(|id| state.get::<VolumeType>(id)).map(|its| &*its.name),
            volume_type_id: (call.version >= Microversion(63)).then_some(volume.shown_type_id()),
            snapshot_id: volume.snapshot_id.as_deref(),
            source_volid: volume.source_volume_id.as_deref(),
            metadata: metadata(volume),
            links: call.links.of("volumes", &volume.id),
            user_id: &volume.user_id,
            bootable: if volume.is_bootable { "true" } else { "false" },
            encrypted: volume.encryption_key_id.is_some(),
            encryption_key_id: volume.encryption_key_id.as_deref().filter(|_| call.version >= Microversion(64)),
            encrypts: volume.encrypts.then_some(true),
            replication_status: replication::status_of_volume(state, volume).map(replication::Status::word),
            consistencygroup_id: None,
            group_id: (call.version >= Microversion(13)).then_some(volume.group_id.as_deref()),
            multiattach: volume.is_multiattach,
            migration_status: is_admin.then_some(volume.migration_status.as_deref()),
            migration_status_again: is_admin.then_some(volume.migration_status.as_deref()),
            name_id: is_admin.then(|| volume.name_id()),
            volume_image_metadata: &volume.image_metadata,
            tenant_id: Some(&volume.project_id),
            host: is_admin.then(|| volume.host()),
            shared_targets: (call.version >= Microversion(48)).then_some(false),
            service_uuid: (call.version >= Microversion(48)).then_some(None),
            provider_id: (is_admin && call.version >= Microversion(21)).then_some(None),
            cluster_name: (is_admin && call.version >= Microversion(61)).then_some(None),
            consumes_quota: (call.version >= Microversion(65)).then_some(true),
        }
    }
}

impl<'a> WrappedVolume<'a> {
    /// As a volume is told in answer to a change of it: without what Cinder's extensions add for who asks about it.
    pub fn after_change(self) -> WrappedVolume<'a> {
        let extended =
            VolumeView { tenant_id: None, host: None, migration_status_again: None, name_id: None, ..self.volume };
        WrappedVolume { volume: extended }
    }
}

fn used_by(attachment: &Attachment) -> Value {
    json!({
        "id": attachment.volume_id,
        "attachment_id": attachment.id,
        "volume_id": attachment.volume_id,
        "server_id": attachment.instance,
        "host_name": attachment.host(),
        "device": attachment.mountpoint,
        "attached_at": attachment.attached_at.map(Time::text),
    })
}

/// What users gave it, and whether it may be written to, once somebody has said so.
fn metadata(volume: &Volume) -> BTreeMap<&str, &str> {
    let read_only = volume.is_read_only.map(|flag| if flag { "True" } else { "False" });
    let given = volume.metadata.iter().map(|(key, value)| (&**key, &**value));
    given.chain(read_only.map(|flag| ("readonly", flag))).collect()
}
