//! The publish context: what the controller tells a node, which has no credential for the volume API.
//! Kubernetes stores it, so its keys must stay readable.

use crate::request::missing;
use crate::{Map, Result};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A node's host NQN is this prefix and its id, which is all that the controller knows of the node.
pub const HOST_NQN_PREFIX: &str = "nqn.2026-12.io.ashlar:csi:";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    pub name: String,
    pub portals: Vec<String>,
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
        Ok(Connection {
            attachment: get("attachment")?,
            target: Target { name: get("target")?, portals: get("portals")?.split(',').map(str::to_owned).collect() },
            chap_user: get("chapUser")?,
            chap_secret: get("chapSecret")?,
            is_read_only: get("mode")? != "rw",
        })
    }

    pub fn into_context(self) -> Map {
        let pairs = [
            ("attachment", self.attachment),
            ("target", self.target.name),
            ("portals", self.target.portals.join(",")),
            ("chapUser", self.chap_user),
            ("chapSecret", self.chap_secret),
            ("mode", if self.is_read_only { "ro" } else { "rw" }.to_owned()),
        ];
        pairs.map(|(key, value)| (key.to_owned(), value)).into()
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").field("target", &self.target).finish_non_exhaustive()
    }
}

/// A node's id is its iSCSI initiator name in lower case.
pub fn is_node_id(id: &str) -> bool {
    ["iqn.", "eui.", "naa."].iter().any(|prefix| id.strip_prefix(prefix).is_some_and(|rest| !rest.is_empty()))
        && id.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '-' | '.' | ':'))
}
