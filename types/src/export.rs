//! How a gateway exports an attachment: to whom, by which protocol, and how fast.

use crate::qos::Limits;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// Part of an attachment, so it holds from the attachment's first moment and ends with it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportPolicy {
    /// NBD clients that match one of these may use it. Empty: all that reach the gateway.
    pub allow: Vec<Principal>,
    /// Whether the gateway serves it on a vhost-user socket.
    pub vhost_user: bool,
    /// Whether an NBD client may make the volume larger.
    pub resizable: bool,
    /// Of this attachment alone, beside the volume's.
    pub limits: Limits,
}

/// An entry of an access list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Principal {
    /// A TCP client whose address begins with the first `prefix` bits of `address`.
    Network { address: IpAddr, prefix: u8 },
    /// A TLS client whose verified certificate has this name.
    Certificate(String),
    /// A process of this user id, on the Unix socket.
    User(u32),
}
