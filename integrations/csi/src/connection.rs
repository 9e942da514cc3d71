//! The publish context: what the controller tells a node, which has no credential for the volume API.
//! Kubernetes stores it, so its keys must stay readable.

use crate::request::missing;
use crate::{Map, Result};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A node's host NQN is this prefix and its initiator's name, which is all that the controller knows of the node.
pub const HOST_NQN_PREFIX: &str = "nqn.2026-12.io.ashlar:csi:";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    pub name: String,
    pub portals: Vec<String>,
    /// Set if the node gets a ublk device from its own gateway. The name is the volume's then, and there are no portals.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local: Option<LocalAttachment>,
}

/// The cluster's attachment to a node's gateway. The fields have the names of the volume API's connection info.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalAttachment {
    pub ublk_gateway: String,
    pub cluster_id: String,
    pub cluster_attachment: String,
}

impl Target {
    pub fn is_nvme(&self) -> bool {
        ashlar_types::nvme::is_nqn(&self.name)
    }
}

pub struct Connection {
    pub attachment: String,
    pub target: Target,
    /// For NVMe/TCP, this is the host NQN, and the secret is that of DH-HMAC-CHAP.
    pub chap_user: String,
    /// Valid for this attachment only.
    pub chap_secret: String,
    pub is_read_only: bool,
}

impl Connection {
    pub fn from_context(context: &Map) -> Result<Connection> {
        let get = |key: &str| {
            let value = context.get(key).filter(|value| !value.is_empty());
            value.cloned().ok_or_else(|| missing(&format!("{key} in publish_context")))
        };
        let (attachment, name, is_read_only) = (get("attachment")?, get("target")?, get("mode")? != "rw");
        if let Ok(ublk_gateway) = get("gateway") {
            let (cluster_id, cluster_attachment) = (get("cluster")?, get("clusterAttachment")?);
            let local = LocalAttachment { ublk_gateway, cluster_id, cluster_attachment };
            return Ok(Connection::local(attachment, name, local, is_read_only));
        }
        let target = Target { name, portals: get("portals")?.split(',').map(str::to_owned).collect(), local: None };
        Ok(Connection {
            attachment,
            target,
            chap_user: get("chapUser")?,
            chap_secret: get("chapSecret")?,
            is_read_only,
        })
    }

    /// It needs no secret, because only root on the gateway's host can use it.
    pub(crate) fn local(attachment: String, name: String, local: LocalAttachment, is_read_only: bool) -> Connection {
        let target = Target { name, portals: Vec::new(), local: Some(local) };
        Connection { attachment, target, chap_user: String::new(), chap_secret: String::new(), is_read_only }
    }

    pub fn into_context(self) -> Map {
        let mode = if self.is_read_only { "ro" } else { "rw" };
        let common = [("attachment", self.attachment), ("target", self.target.name), ("mode", mode.to_owned())];
        let own = match self.target.local {
            Some(local) => [
                ("gateway", local.ublk_gateway),
                ("cluster", local.cluster_id),
                ("clusterAttachment", local.cluster_attachment),
            ],
            None => [
                ("portals", self.target.portals.join(",")),
                ("chapUser", self.chap_user),
                ("chapSecret", self.chap_secret),
            ],
        };
        common.into_iter().chain(own).map(|(key, value)| (key.to_owned(), value)).collect()
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").field("target", &self.target).finish_non_exhaustive()
    }
}

/// A node's id is its initiator's name, followed by a slash and its gateway's name if it can create ublk devices. The
/// first part alone identifies the node, because the second may come and go while volumes are published.
pub fn split_node_id(id: &str) -> (&str, Option<&str>) {
    id.split_once('/').map_or((id, None), |(initiator, gateway)| (initiator, Some(gateway)))
}

pub fn is_node_id(id: &str) -> bool {
    let (initiator, gateway) = split_node_id(id);
    is_initiator_name(initiator) && gateway != Some("")
}

/// It must be in lower case.
pub fn is_initiator_name(id: &str) -> bool {
    ["iqn.", "eui.", "naa."].iter().any(|prefix| id.strip_prefix(prefix).is_some_and(|rest| !rest.is_empty()))
        && id.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '-' | '.' | ':'))
}
