//! Attachments: who uses a volume, and how far he has got with it. `reserved` by the compute API, `attaching` when a host asks how to connect,
//! `attached` when it says that it did. The volume's status follows from its attachments and is changed together with them.
//! A1: the cluster gives the volume to the gateway exactly while an attachment has a connector. Taking it back fences the gateway, so after the last
//! host is gone nothing that it still sends can land (CVE-2023-2088 was a volume that a former host still reached).
//! A2: what a server uses is detached by its compute service only, which shows a token of its own; a user's request alone is refused,
//! unless the compute service says that the server no longer uses the attachment.
//! A3: the gateway serves a volume to all hosts in the mode of the first, so no host joins that wants the other.

mod connector;
mod device;
mod iscsi;
mod legacy;

pub use connector::{check_protocol, choose_fabric};
pub use device::{Device, device_gateway};
pub use iscsi::{NvmePort, Secrets, Unit, initiator, initiator_at, is_let_in, let_in_at_once, portal};
pub use legacy::{
    Use, attach, begin_detaching, detach, hand_over, initialize, reserve, roll_detaching, terminate, unreserve,
};

use super::listing::{Listed, Value};
use super::volume::{self, InCluster, Status};
use super::{Caller, Document, Draft, Fault, State, Time, Volume};
use ashlar_types::control::{AttachMode, AttachmentInfo, ControlRequest};
use ashlar_types::nvme::Fabric;
use ashlar_types::tagged::is_default;
use ashlar_types::tenure::{Tenure, export_name};
use ashlar_types::{ClusterId, DiskName, Name, SectorSize};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The Cinder driver attaches servers through bare connections, and records each in a metadata key with this prefix.
const CINDER_CLAIM: &str = "cinder-claim-";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AttachStatus {
    /// A host has asked how to connect, by the older requests, of which none says yet that it uses the volume: its status doesn't follow.
    Connected,
    Reserved,
    Attaching,
    Attached,
}

impl AttachStatus {
    pub fn word(self) -> &'static str {
        match self {
            AttachStatus::Reserved => "reserved",
            AttachStatus::Connected | AttachStatus::Attaching => "attaching",
            AttachStatus::Attached => "attached",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Attachment {
    pub id: String,
    pub volume_id: String,
    pub project_id: String,
    /// The server that uses it.
    pub instance: Option<String>,
    pub status: AttachStatus,
    pub is_read_only: bool,
    /// As the server sees the device.
    pub mountpoint: Option<String>,
    /// What the host told of itself; with one the gateway has the volume (A1).
    pub connector: Option<serde_json::Value>,
    /// Of a host that uses it by itself, as it was said.
    #[serde(default)]
    pub host_name: Option<String>,
    /// `HOST:PORT` at which the gateway serves it over NBD, where that is how the host connects.
    pub address: Option<String>,
    /// Whether the gateway required TLS at `address` when the host connected.
    #[serde(default)]
    pub is_tls: bool,
    /// The export name at `address`, if it is qualified by a tenure. From level 8.
    #[serde(default, skip_serializing_if = "is_default")]
    pub export: Option<String>,
    /// The volume's, known once the host is connected.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sector_size: SectorSize,
    /// The name of the target's record, where it connects over iSCSI or NVMe/TCP.
    #[serde(default)]
    pub target: Option<String>,
    /// Decided when the host connects, so that a later change of the volume's type does not affect it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_nvme: bool,
    /// The UUID of the NVMe namespace, known once the host is connected.
    #[serde(default, skip_serializing_if = "is_default")]
    pub namespace: Option<Uuid>,
    /// Known once a host that has asked for a ublk device is connected.
    #[serde(default, skip_serializing_if = "is_default")]
    pub device: Option<Device>,
    pub attached_at: Option<Time>,
    pub created_at: Time,
}

impl Attachment {
    /// A writable one, without a server or a connection.
    fn new(id: Uuid, volume: &Volume, status: AttachStatus, now: Time) -> Attachment {
        Attachment {
            id: id.to_string(),
            volume_id: volume.id.clone(),
            project_id: volume.project_id.clone(),
            instance: None,
            status,
            is_read_only: false,
            mountpoint: None,
            connector: None,
            host_name: None,
            address: None,
            is_tls: false,
            export: None,
            sector_size: SectorSize::default(),
            target: None,
            is_nvme: false,
            namespace: None,
            device: None,
            attached_at: None,
            created_at: now,
        }
    }

    /// The protocol of its target, if it has or gets one.
    pub fn fabric(&self) -> Fabric {
        if self.is_nvme { Fabric::Nvme } else { Fabric::Iscsi }
    }

    /// The name of its NBD export.
    pub fn export_name<'a>(&'a self, volume: &'a Name) -> &'a str {
        self.export.as_deref().unwrap_or(volume.as_str())
    }

    /// The gateway of which its host wants a ublk device.
    pub fn device_gateway(&self) -> Option<&str> {
        self.connector.as_ref().and_then(device_gateway)
    }

    /// The server, if its host is connected to the volume.
    pub fn connected_server(&self) -> Option<&str> {
        self.instance.as_deref().filter(|_| self.connector.is_some())
    }

    pub fn host(&self) -> Option<&str> {
        let connected = self.connector.as_ref().and_then(|connector| connector.get("host")?.as_str());
        self.host_name.as_deref().or(connected)
    }
}

impl Document for Attachment {
    const KIND: &'static str = "attachment";
    const NAME: &'static str = "Volume attachment";
    fn id(&self) -> &str {
        &self.id
    }
    fn project(&self) -> Option<&str> {
        Some(&self.project_id)
    }
    fn parent(&self) -> Option<&str> {
        Some(&self.volume_id)
    }
}

impl Listed for Attachment {
    const FILTERS: &'static [&'static str] = &["id", "volume_id", "instance_id", "attach_status", "status"];
    const SORTS: &'static [&'static str] = &["id", "volume_id", "instance_id", "attach_status", "status", "created_at"];
    fn value(&self, field: &str) -> Value<'_> {
        match field {
            "id" => Value::Text(&self.id),
            "volume_id" => Value::Text(&self.volume_id),
            "instance_id" => self.instance.as_deref().into(),
            "attach_status" | "status" => Value::Text(self.status.word()),
            "created_at" => Value::Time(self.created_at),
            _ => Value::None,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct NewAttachment {
    pub volume_id: String,
    pub instance: Option<String>,
    pub connector: Option<serde_json::Value>,
    pub is_read_only: bool,
}

/// Keeps a volume for a server, and with a connector also gives it to the gateway.
pub fn create(
    draft: &mut Draft<'_>,
    caller: &Caller,
    gateway: &str,
    id: Uuid,
    new: &NewAttachment,
) -> Result<Attachment, Fault> {
    let volume = volume::visible(draft.state(), caller, &new.volume_id)?;
    check_reservable(draft.state(), volume, new.instance.as_deref())?;
    let attachment = Attachment {
        instance: new.instance.clone(),
        is_read_only: new.is_read_only || volume.is_read_only == Some(true),
        ..Attachment::new(id, volume, AttachStatus::Reserved, draft.now())
    };
    match &new.connector {
        Some(connector) => connect(draft, gateway, volume, &attachment, connector),
        None => Ok(store(draft, volume, attachment)),
    }
}

/// One server may have it twice while it moves from host to host; others only if the volume may be attached to many.
fn check_reservable(state: &State, volume: &Volume, instance: Option<&str>) -> Result<(), Fault> {
    let mut present = state.of_parent::<Attachment>(&volume.id).peekable();
    let is_free = matches!(volume.status, Status::Available | Status::Downloading);
    let is_used = matches!(volume.status, Status::InUse | Status::Reserved | Status::Attaching);
    let is_same = instance.is_some() && present.peek().is_some() && present.all(|a| a.instance.as_deref() == instance);
    if is_free || (is_used && (volume.is_multiattach || is_same)) {
        return Ok(());
    }
    Err(Fault::bad_request(format!(
        "Invalid volume: Volume {} status must be available or downloading to reserve, but the current status is {}.",
        volume.id,
        volume.status.word()
    )))
}

/// The host says who it is; the gateway gets the volume, if it hasn't yet. Doing it again changes nothing.
pub fn update(
    draft: &mut Draft<'_>,
    caller: &Caller,
    gateway: &str,
    id: &str,
    connector: &serde_json::Value,
) -> Result<Attachment, Fault> {
    let attachment = draft.state().visible::<Attachment>(caller, id)?;
    let volume = draft.find::<Volume>(&attachment.volume_id)?;
    if volume.status.is_error() {
        let (id, status) = (&volume.id, volume.status.word());
        return Err(Fault::conflict(format!("Volume {id} cannot be connected while its status is {status}.")));
    }
    if connector.as_object().is_some_and(serde_json::Map::is_empty) {
        return Err(Fault::bad_request("Invalid input: the connector is empty."));
    }
    connect(draft, gateway, volume, attachment, connector)
}

fn connect(
    draft: &mut Draft<'_>,
    gateway: &str,
    volume: &Volume,
    attachment: &Attachment,
    connector: &serde_json::Value,
) -> Result<Attachment, Fault> {
    connector::check(connector)?;
    let is_read_only = attachment.is_read_only || connector::is_read_only(connector);
    if attachment.connector.is_none() || is_read_only != attachment.is_read_only {
        check_mode(draft.state(), &volume.id, is_read_only)?;
    }
    device::check(draft.state(), volume, Some(&attachment.id), connector)?;
    give_to_gateway(draft, gateway, volume, is_read_only, connector)?;
    let status = match attachment.status {
        AttachStatus::Attached => AttachStatus::Attached,
        _ => AttachStatus::Attaching,
    };
    // Another host, which is not to find the way of the one before open.
    let is_same = attachment.connector.as_ref().is_none_or(|old| old.get("initiator") == connector.get("initiator"))
        && !connector::differs_for_nvme(attachment, connector);
    if !is_same {
        iscsi::leave_target(draft, attachment);
    }
    let mountpoint = connector.get("mountpoint").and_then(|m| m.as_str()).map(str::to_owned);
    let attachment = Attachment {
        status,
        is_read_only,
        mountpoint: mountpoint.or_else(|| attachment.mountpoint.clone()),
        connector: Some(connector.clone()),
        address: attachment.address.clone().filter(|_| is_same),
        target: attachment.target.clone().filter(|_| is_same),
        ..attachment.clone()
    };
    Ok(store(draft, volume, attachment))
}

/// A3.
fn check_mode(state: &State, id: &str, is_read_only: bool) -> Result<(), Fault> {
    if state.of_parent::<Attachment>(id).all(|a| a.connector.is_none() || a.is_read_only == is_read_only) {
        return Ok(());
    }
    let (wanted, present) = if is_read_only { ("ro", "rw") } else { ("rw", "ro") };
    Err(Fault::bad_request(format!(
        "Invalid attaching mode '{wanted}' for volume {id}: it is already attached as '{present}', and all \
         attachments must use the same mode. Attach it as '{present}', or detach the others first."
    )))
}

/// A1. It has it already if another attachment is connected.
fn give_to_gateway(
    draft: &mut Draft<'_>,
    gateway: &str,
    volume: &Volume,
    read_only: bool,
    connector: &serde_json::Value,
) -> Result<(), Fault> {
    let (gateway, policy) = device_gateway(connector).map_or((gateway, None), |own| (own, Some(device::policy())));
    if gateway.is_empty() {
        return Err(Fault::bad_request("Invalid input: no gateway is configured to serve the volume."));
    }
    if volume.status == Status::Deleting {
        return Err(Fault::bad_request(format!("Invalid volume: Volume {} is being deleted.", volume.id)));
    }
    // What an image or a backup is yet to be written to.
    if matches!(volume.status, Status::Creating | Status::Downloading | Status::RestoringBackup) {
        let (id, status) = (&volume.id, volume.status.word());
        return Err(Fault::bad_request(format!(
            "Invalid volume: Volume {id} is {status}. Try again when that operation has finished."
        )));
    }
    if !is_connected(draft.state(), &volume.id, None) {
        let mode = if volume.is_multiattach { AttachMode::Shared } else { AttachMode::Exclusive };
        let name = DiskName::from(volume.cluster_name.clone());
        draft.command(ControlRequest::Attach {
            name,
            gateway: gateway.to_owned(),
            mode,
            read_only,
            policy: Box::new(policy.unwrap_or_default()),
        });
    }
    Ok(())
}

/// A1. Somebody may have taken it there by other means.
fn take_from_gateway(draft: &mut Draft<'_>, volume: &Volume, there: InCluster) {
    if there == InCluster::Yes {
        draft.command(ControlRequest::Detach { name: DiskName::from(volume.cluster_name.clone()), gateway: None });
    }
}

/// Whether a host or a server has the volume. A mere reservation does not count.
pub fn is_used(state: &State, volume_id: &str) -> bool {
    state.of_parent::<Attachment>(volume_id).any(|a| a.connector.is_some() || a.status == AttachStatus::Attached)
}

/// Whether an attachment prevents the volume's deletion. As in Cinder, a bare `os-initialize_connection` does not.
pub fn prevents_deletion(state: &State, volume: &Volume) -> bool {
    let is_claimed = volume.metadata.keys().any(|key| key.starts_with(CINDER_CLAIM));
    state.of_parent::<Attachment>(&volume.id).any(|attachment| match attachment.status {
        AttachStatus::Connected => is_claimed,
        AttachStatus::Reserved | AttachStatus::Attaching => attachment.connector.is_some(),
        AttachStatus::Attached => true,
    })
}

/// Whether the gateway has the volume for an attachment other than `without`.
fn is_connected(state: &State, volume_id: &str, without: Option<&str>) -> bool {
    state.of_parent::<Attachment>(volume_id).any(|a| a.connector.is_some() && Some(a.id.as_str()) != without)
}

/// The host has connected. Nova also says it for a shelved server, which has no host: the volume is in use then, and no gateway has it (A1).
pub fn complete(draft: &mut Draft<'_>, caller: &Caller, id: &str) -> Result<Attachment, Fault> {
    let attachment = draft.state().visible::<Attachment>(caller, id)?;
    let volume = draft.find::<Volume>(&attachment.volume_id)?;
    let attached_at = attachment.attached_at.or(Some(draft.now()));
    Ok(store(draft, volume, Attachment { status: AttachStatus::Attached, attached_at, ..(**attachment).clone() }))
}

/// Connects the host to the gateway that has the volume: by the device that it asks for, through a target if possible,
/// or else over NBD where C1 allows it. `is_tls` says whether the gateway requires TLS of NBD clients.
pub fn open_way(
    draft: &mut Draft<'_>,
    id: &str,
    cluster: ClusterId,
    served: &AttachmentInfo,
    sector_size: SectorSize,
    secrets: &Secrets,
    is_tls: bool,
) -> Result<Attachment, Fault> {
    let attachment = draft.find::<Attachment>(id)?;
    if attachment.device_gateway().is_some() {
        let attachment =
            Attachment { device: Some(Device::new(cluster, served.id)), sector_size, ..attachment.clone() };
        draft.put(&attachment);
        return Ok(attachment);
    }
    // The volume may have gone to another gateway since the host connected.
    check_protocol(draft.state(), attachment, &served.gateway, secrets.chap.is_some())?;
    if let Some(initiator) = initiator_at(draft.state(), attachment, &served.gateway) {
        let unit = Unit { cluster, volume: served.stable_id(), name: served.name.volume.clone(), sector_size };
        return iscsi::let_in(draft, attachment, initiator, &unit, &served.gateway, secrets);
    }
    // The host may have used iSCSI, which the gateway no longer serves.
    iscsi::leave_target(draft, attachment);
    iscsi::bind(draft, cluster, served);
    let address = Some(served.nbd_address.clone());
    let export = Tenure::of(cluster, served).map(|tenure| export_name(&served.name, Some(tenure)));
    let attachment = Attachment { address, is_tls, export, sector_size, target: None, ..attachment.clone() };
    draft.put(&attachment);
    Ok(attachment)
}

/// Ends an attachment. A2.
pub fn delete(draft: &mut Draft<'_>, by: &Detacher<'_>, id: &str, there: InCluster) -> Result<(), Fault> {
    let attachment = draft.state().visible::<Attachment>(by.caller, id)?.clone();
    by.check(&attachment)?;
    remove(draft, &attachment, there)
}

/// A caller who asks to end attachments.
#[derive(Debug)]
pub struct Detacher<'a> {
    pub caller: &'a Caller,
    /// The ids of attachments that their servers no longer use, according to the compute service.
    pub stale: Vec<String>,
}

impl Detacher<'_> {
    /// A2.
    fn check(&self, attachment: &Attachment) -> Result<(), Fault> {
        match attachment.connected_server() {
            Some(server) if !self.caller.has_service_token && !self.stale.contains(&attachment.id) => {
                Err(Fault::conflict(format!("Detach volume from instance {server} using the Compute API")))
            }
            _ => Ok(()),
        }
    }
}

fn remove(draft: &mut Draft<'_>, attachment: &Attachment, there: InCluster) -> Result<(), Fault> {
    let volume = draft.find::<Volume>(&attachment.volume_id)?;
    draft.delete::<Attachment>(&attachment.id);
    iscsi::leave_target(draft, attachment);
    if attachment.connector.is_some() && !is_connected(draft.state(), &volume.id, Some(&attachment.id)) {
        take_from_gateway(draft, volume, there);
    }
    let rest = draft.state().of_parent::<Attachment>(&volume.id).filter(|a| a.id != attachment.id);
    let status = followed(volume, status_of(rest.map(|a| a.status)));
    draft.put(&Volume { status, updated_at: Some(draft.now()), ..volume.clone() });
    Ok(())
}

/// Takes a volume from all who have it. Returns what it is then; the caller puts it.
pub(super) fn remove_all(draft: &mut Draft<'_>, volume: &Volume, there: InCluster) -> Status {
    let state = draft.state();
    if is_connected(state, &volume.id, None) {
        take_from_gateway(draft, volume, there);
    }
    for attachment in state.of_parent::<Attachment>(&volume.id) {
        draft.delete::<Attachment>(&attachment.id);
        attachment.target.iter().for_each(|target| iscsi::close_target(draft, target));
    }
    followed(volume, Status::Available)
}

/// Puts it, and its volume with the status that follows.
fn store(draft: &mut Draft<'_>, volume: &Volume, attachment: Attachment) -> Attachment {
    let others = draft.state().of_parent::<Attachment>(&volume.id).filter(|a| a.id != attachment.id);
    let status = followed(volume, status_of(others.map(|a| a.status).chain([attachment.status])));
    draft.put(&Volume { status, updated_at: Some(draft.now()), ..volume.clone() });
    draft.put(&attachment);
    attachment
}

/// What else is under way with a volume, an extension for instance, says its status itself when it ends. One that somebody has is an `error` only by an
/// administrator's word.
fn followed(volume: &Volume, status: Status) -> Status {
    match volume.status {
        Status::Available
        | Status::Reserved
        | Status::Attaching
        | Status::Detaching
        | Status::InUse
        | Status::Error => status,
        other => other,
    }
}

/// What a volume is by its attachments: the furthest of them counts.
pub fn status_of(attachments: impl Iterator<Item = AttachStatus>) -> Status {
    let rank = |status: AttachStatus| match status {
        AttachStatus::Connected => 0,
        AttachStatus::Reserved => 1,
        AttachStatus::Attaching => 2,
        AttachStatus::Attached => 3,
    };
    match attachments.map(rank).max() {
        None | Some(0) => Status::Available,
        Some(1) => Status::Reserved,
        Some(2) => Status::Attaching,
        Some(_) => Status::InUse,
    }
}
