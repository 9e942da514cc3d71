//! Giving a node access to a volume, and fencing it. Neither needs the node's help.

use super::Controller;
use super::placement::{PROTOCOL_KEY, volume_fabric};
use super::volume::ENCRYPTED;
use crate::Result;
use crate::access::Access;
use crate::api::{Attachment, ConnectionInfo, Volume};
use crate::connection::{Connection, HOST_NQN_PREFIX, Target, is_node_id, split_node_id};
use crate::proto::{
    ControllerPublishVolumeRequest, ControllerPublishVolumeResponse, ControllerUnpublishVolumeRequest, Empty,
};
use crate::request::{missing, required};
use crate::wait::unfinished;
use ashlar_types::nvme::Fabric;
use serde_json::json;
use tonic::{Code, Status};

struct Holder {
    /// Empty if the attachment names no host.
    host: String,
    attachment: Attachment,
}

impl Holder {
    fn is(&self, node: &str) -> bool {
        split_node_id(&self.host).0 == split_node_id(node).0
    }
}

impl Controller {
    pub(crate) fn controller_publish_volume(
        &self,
        request: ControllerPublishVolumeRequest,
    ) -> Result<ControllerPublishVolumeResponse> {
        let id = required("volume_id", &request.volume_id)?;
        let node = required("node_id", &request.node_id)?;
        let capability = request.volume_capability.as_ref().ok_or_else(|| missing("volume_capability"))?;
        if !is_node_id(node) {
            return Err(Status::not_found(format!("node {node:?} does not exist; node ids are iSCSI names")));
        }
        let _lock = self.locks.take("volume", id)?;
        let volume = self.usable_volume(id)?;
        if volume.encrypted {
            return Err(Status::invalid_argument(ENCRYPTED));
        }
        let (mut own, others): (Vec<_>, Vec<_>) = self.holders(&volume)?.into_iter().partition(|one| one.is(node));
        let unsupported = if own.is_empty() { Code::InvalidArgument } else { Code::AlreadyExists };
        let access = Access::parse_for(capability, volume.multiattach, unsupported)?;
        if let Some(Holder { host, attachment }) = others.first().filter(|_| !access.is_multi_node()) {
            let message = format!("volume {id} is published to node {host:?} (attachment {})", attachment.id);
            return Err(Status::failed_precondition(message));
        }
        let fabric = volume_fabric(&volume)?;
        let mode = if request.readonly || access.is_reader_only() { "ro" } else { "rw" };
        // A delayed request can add a second attachment for the node. The completed one is the one in use.
        own.sort_by_key(|one| one.attachment.status == "attached");
        let attachment = match own.pop() {
            Some(own) if own.attachment.attach_mode == mode => own.attachment,
            Some(_) => {
                return Err(Status::already_exists(format!(
                    "volume {id} is published to this node, but not as {mode}"
                )));
            }
            None => self.attach(&volume, node, mode, fabric)?,
        };
        let connection =
            connection(&attachment).ok_or_else(|| Status::unavailable(format!("no gateway serves {fabric} now")))?;
        if attachment.status != "attached" {
            self.api.act::<Attachment>(&attachment.id, "os-complete", json!(null)).map_err(unfinished)?;
        }
        Ok(ControllerPublishVolumeResponse { publish_context: connection.into_context() })
    }

    fn attach(&self, volume: &Volume, node: &str, mode: &str, fabric: Fabric) -> Result<Attachment> {
        let (initiator, gateway) = split_node_id(node);
        let connector = match fabric {
            Fabric::Iscsi => json!({ "host": node, "initiator": initiator, "multipath": true }),
            Fabric::Nvme => json!({ "host": node, "nqn": format!("{HOST_NQN_PREFIX}{initiator}"), "dhchap": true }),
        };
        let create = |connector| {
            let fields = json!({ "volume_uuid": volume.header.id, "connector": connector, "mode": mode });
            self.api.create::<Attachment>(fields)
        };
        let may_be_local = !volume.multiattach && !volume.header.metadata.contains_key(PROTOCOL_KEY);
        let id = match gateway.filter(|_| may_be_local) {
            None => create(connector)?,
            Some(gateway) => {
                let mut local = connector.clone();
                local["ublk_gateway"] = gateway.into();
                match create(local) {
                    Err(error) if matches!(error.code(), Code::FailedPrecondition | Code::PermissionDenied) => {
                        tracing::warn!(node, reason = error.message(), "cannot use a ublk device, and tries iSCSI");
                        create(connector)?
                    }
                    created => created?,
                }
            }
        };
        let attachment: Attachment = self.api.get(&id).map_err(unfinished)?;
        let refusal = if connection(&attachment).is_none() {
            // Without a new secret, a fenced node's old session would resume its writes when the volume returns to it.
            match fabric {
                Fabric::Iscsi => {
                    "the volume API must offer iSCSI with CHAP; enable iSCSI on its gateway, and below cluster level 8 \
                     set iscsi_chap = true for the API"
                }
                Fabric::Nvme => "the volume API must offer NVMe/TCP with DH-HMAC-CHAP; upgrade it",
            }
        } else if attachment.attach_mode != mode {
            "the volume is marked as read-only"
        } else {
            return Ok(attachment);
        };
        self.api.delete::<Attachment>(&id).map_err(unfinished)?;
        Err(Status::failed_precondition(refusal))
    }

    /// Returns when no write of the node can land any more. An empty node id means all nodes.
    pub(crate) fn controller_unpublish_volume(&self, request: ControllerUnpublishVolumeRequest) -> Result<Empty> {
        let (id, node) = (required("volume_id", &request.volume_id)?, &request.node_id);
        let _lock = self.locks.take("volume", id)?;
        let Some(volume) = self.api.find::<Volume>(id)? else { return Ok(Empty {}) };
        for holder in self.holders(&volume)? {
            if is_node_id(&holder.host) && (node.is_empty() || holder.is(node)) {
                self.api.delete::<Attachment>(&holder.attachment.id)?;
            }
        }
        // An earlier call may have deleted the attachment and ended before the OSDs enforced that. This request waits
        // for them even if the host has no attachment.
        let host = if is_node_id(node) { node } else { crate::DRIVER_NAME };
        self.api.act::<Volume>(id, "os-terminate_connection", json!({ "connector": { "host": host } }))?;
        Ok(Empty {})
    }

    fn holders(&self, volume: &Volume) -> Result<Vec<Holder>> {
        let mut holders = Vec::new();
        for listed in self.api.list::<Attachment>(Some(("volume_id", &volume.header.id)))? {
            let Some(attachment) = self.api.find::<Attachment>(&listed.id)? else { continue };
            let host = match volume.attachments.iter().find(|attached| attached.attachment_id == listed.id) {
                Some(attached) => attached.host_name.as_deref(),
                // The API shows no host before completion, but the connection info names the node.
                None => match &attachment.connection_info {
                    ConnectionInfo { ublk: Some(ublk), .. } => ublk.host.as_deref(),
                    ConnectionInfo { nvme: Some(nvme), .. } => nvme.host_nqn.strip_prefix(HOST_NQN_PREFIX),
                    info => info.auth_username.as_deref(),
                },
            };
            holders.push(Holder { host: host.unwrap_or_default().to_owned(), attachment });
        }
        Ok(holders)
    }
}

fn connection(attachment: &Attachment) -> Option<Connection> {
    let (info, is_read_only) = (&attachment.connection_info, attachment.attach_mode == "ro");
    if let Some(ublk) = &info.ublk {
        return Some(Connection::local(attachment.id.clone(), ublk.name.clone(), ublk.local.clone(), is_read_only));
    }
    let (name, portals, chap_user, chap_secret) = match &info.nvme {
        Some(nvme) => (&nvme.target_nqn, nvme.portals(), &nvme.host_nqn, &nvme.dhchap_secret),
        None => (
            info.target_iqn.as_ref()?,
            info.target_portals.clone()?,
            info.auth_username.as_ref()?,
            info.auth_password.as_ref()?,
        ),
    };
    Some(Connection {
        attachment: attachment.id.clone(),
        target: Target { name: name.clone(), portals, local: None },
        chap_user: chap_user.clone(),
        chap_secret: chap_secret.clone(),
        is_read_only,
    })
}
