//! What `--json` prints of volumes and their attachments.

use super::{provision_word, state_word};
use crate::commands::front_end::access;
use crate::commands::pool::locality;
use crate::commands::protect::mirror::MirrorSummary;
use crate::output::to_value;
use ashlar_types::control::{AttachmentInfo, OriginInfo, VolumeInfo, VolumeProperties};
use ashlar_types::owner::Owner;
use ashlar_types::{AttachmentId, Generation, LayerId, Name, StableId, VolumeId};
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

#[derive(Serialize)]
pub struct VolumeJson<'a> {
    id: VolumeId,
    first_id: StableId,
    name: &'a Name,
    size: u64,
    pool: &'a Name,
    state: &'a str,
    provision: &'a str,
    reserving: bool,
    disk_mode: &'a str,
    wipe_freed: bool,
    qos: BTreeMap<String, u64>,
    layers: &'a [LayerId],
    attachments: Vec<AttachmentJson<'a>>,
    origin: Option<OriginJson<'a>>,
    clones: u64,
    owner: Option<&'a Owner>,
    #[serde(flatten)]
    properties: &'a VolumeProperties,
}

impl<'a> From<&'a VolumeInfo> for VolumeJson<'a> {
    fn from(volume: &'a VolumeInfo) -> Self {
        Self {
            id: volume.id,
            first_id: volume.stable_id(),
            name: &volume.name,
            size: volume.size,
            pool: &volume.pool_name,
            state: state_word(volume.state),
            provision: provision_word(volume.provision),
            reserving: volume.is_reserving,
            disk_mode: volume.disk_mode.word(),
            wipe_freed: volume.wipe_freed,
            qos: volume.qos.settings().into_iter().collect(),
            layers: &volume.layers,
            attachments: volume.attachments.iter().map(Into::into).collect(),
            origin: volume.origin.as_deref().map(Into::into),
            clones: volume.clones,
            owner: volume.owner.as_deref(),
            properties: &volume.properties,
        }
    }
}

pub fn volume_json(volume: &VolumeInfo) -> Value {
    to_value(VolumeJson::from(volume))
}

#[derive(Serialize)]
pub struct OriginJson<'a> {
    volume: &'a Name,
    volume_id: VolumeId,
    snapshot: &'a Option<Name>,
    layer: LayerId,
    size: u64,
    deleted: bool,
}

impl<'a> From<&'a OriginInfo> for OriginJson<'a> {
    fn from(origin: &'a OriginInfo) -> Self {
        Self {
            volume: &origin.volume_name,
            volume_id: origin.base.volume,
            snapshot: &origin.snapshot,
            layer: origin.base.layer,
            size: origin.base.size,
            deleted: origin.deleted,
        }
    }
}

pub fn origin_json(origin: &OriginInfo) -> Value {
    to_value(OriginJson::from(origin))
}

#[derive(Serialize)]
pub struct AttachmentJson<'a> {
    id: AttachmentId,
    volume: &'a Name,
    snapshot: &'a Option<Name>,
    gateway: &'a str,
    generation: Generation,
    shared: bool,
    read_only: bool,
    active: bool,
    nbd_address: &'a str,
    nbd_socket: &'a str,
    allow: Vec<String>,
    resizable: bool,
    limits: BTreeMap<String, u64>,
}

impl<'a> From<&'a AttachmentInfo> for AttachmentJson<'a> {
    fn from(attachment: &'a AttachmentInfo) -> Self {
        Self {
            id: attachment.id,
            volume: &attachment.name.volume,
            snapshot: &attachment.name.snapshot,
            gateway: &attachment.gateway,
            generation: attachment.generation,
            shared: attachment.shared,
            read_only: attachment.read_only,
            active: attachment.active,
            nbd_address: &attachment.nbd_address,
            nbd_socket: &attachment.nbd_socket,
            allow: access::allowed(&attachment.terms.policy),
            resizable: attachment.terms.policy.resizable,
            limits: attachment.terms.policy.limits.settings().into_iter().collect(),
        }
    }
}

pub fn attachment_json(attachment: &AttachmentInfo) -> Value {
    to_value(AttachmentJson::from(attachment))
}

/// `volume show`. The modules of the other commands define the parts.
#[derive(Serialize)]
pub(super) struct Details<'a, Snapshot, Merge, Space, Job, Unwiped> {
    #[serde(flatten)]
    pub volume: VolumeJson<'a>,
    pub snapshots: Vec<Snapshot>,
    pub merges: Vec<Merge>,
    pub space: Space,
    pub job: Option<Job>,
    /// Of an importing volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mirror: Option<MirrorSummary>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local: Option<locality::Share>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unwiped: Option<Unwiped>,
}
