//! Giving a node access to a volume, and fencing it. Neither needs the node's help.

use super::Controller;
use super::placement::volume_fabric;
use super::volume::ENCRYPTED;
use crate::Result;
use crate::access::Access;
use crate::api::{Attachment, Volume};
use crate::connection::{Connection, HOST_NQN_PREFIX, Target, is_node_id};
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
        let (mut own, others): (Vec<_>, Vec<_>) = self.holders(&volume)?.into_iter().partition(|one| one.host == node);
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
            None => self.attach(id, node, mode, fabric)?,
        };
        let connection =
            connection(&attachment).ok_or_else(|| Status::unavailable(format!("no gateway serves {fabric} now")))?;
        if attachment.status != "attached" {
            self.api.act::<Attachment>(&attachment.id, "os-complete", json!(null)).map_err(unfinished)?;
        }
        Ok(ControllerPublishVolumeResponse { publish_context: connection.into_context() })
    }

    fn attach(&self, volume: &str, node: &str, mode: &str, fabric: Fabric) -> Result<Attachment> {
        let connector = match fabric {
            Fabric::Iscsi => json!({ "host": node, "initiator": node, "multipath": true }),
            Fabric::Nvme => json!({ "host": node, "nqn": format!("{HOST_NQN_PREFIX}{node}"), "dhchap": true }),
        };
        let id =
            self.api.create::<Attachment>(json!({ "volume_uuid": volume, "connector": connector, "mode": mode }))?;
        let attachment: Attachment = self.api.get(&id).map_err(unfinished)?;
        let refusal = if connection(&attachment).is_none() {
            // Without a new secret, a fenced node's old session would resume its writes when the volume returns to it.
            match fabric {
                Fabric::Iscsi => {
                    "the volume API must offer iSCSI with CHAP; set iscsi_chap = true there and enable iSCSI on its \
                     gateway"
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
        for Holder { host, attachment } in self.holders(&volume)? {
            if is_node_id(&host) && (node.is_empty() || host == *node) {
                self.api.delete::<Attachment>(&attachment.id)?;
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
                // The API shows no host before completion, but the host NQN or the CHAP user names the node.
                None => match &attachment.connection_info.nvme {
                    Some(nvme) => nvme.host_nqn.strip_prefix(HOST_NQN_PREFIX),
                    None => attachment.connection_info.auth_username.as_deref(),
                },
            };
            holders.push(Holder { host: host.unwrap_or_default().to_owned(), attachment });
        }
        Ok(holders)
    }
}

fn connection(attachment: &Attachment) -> Option<Connection> {
    let info = &attachment.connection_info;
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
        target: Target { name: name.clone(), portals },
        chap_user: chap_user.clone(),
        chap_secret: chap_secret.clone(),
        is_read_only: attachment.attach_mode == "ro",
    })
}
