//! How a gateway exports an attachment: to whom, by which protocol, and how fast.

use crate::Revision;
use crate::qos::{Limits, QosError};
use crate::tagged::is_default;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// Part of an attachment, so it holds from the attachment's first moment and ends with it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportPolicy {
    /// NBD and vhost-user clients that match one of these may use it. If it is empty, all that reach the gateway may.
    /// From level 8, an attachment that is requested with an empty list gets [`Principal::Local`] instead.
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
    /// A process of this user id, on a Unix socket.
    User(u32),
    /// The default, from level 8: this user, root, the gateway's user and QEMU's on the gateway's host, and a TLS client
    /// with a verified certificate unless the list names certificates. Beside it, networks match only other hosts.
    Local(u32),
}

/// All that a gateway has to enforce for one attachment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// [`ClusterView::terms_revision`](crate::view::ClusterView::terms_revision) when they were read: of two answers the later one counts.
    pub revision: Revision,
    pub policy: ExportPolicy,
    /// Of all attachments of the volume together. An attachment of a snapshot has none.
    pub volume_limits: Limits,
    /// So many other attachments take an equal part of `volume_limits`.
    pub other_attachments: u32,
    /// Numbers the attachment's [tenures](crate::tenure::Tenure) from 1: a takeover for the same gateway keeps the
    /// attachment and raises this. It is 0 for one from before level 8.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tenure: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    #[error(
        "{0:?} is not a valid access list entry; use a form such as 10.0.0.0/8, 10.1.2.3, fd00::/8, cert:NAME, \
         uid:107 or local"
    )]
    Principal(String),
    #[error("an access list can have at most {max} entries, not {0}", max = ExportPolicy::ALLOW_MAX)]
    Count(usize),
    #[error(transparent)]
    Limits(#[from] QosError),
}

impl ExportPolicy {
    pub const ALLOW_MAX: usize = 64;

    pub fn check(&self) -> Result<(), PolicyError> {
        if self.allow.len() > ExportPolicy::ALLOW_MAX {
            return Err(PolicyError::Count(self.allow.len()));
        }
        if let Some(wrong) = self.allow.iter().find(|principal| !principal.is_valid()) {
            return Err(PolicyError::Principal(wrong.to_string().chars().take(300).collect()));
        }
        Ok(self.limits.check()?)
    }

    /// Whether the list names clients beyond the default ones.
    pub fn names_clients(&self) -> bool {
        !self.allow.iter().all(Principal::is_local)
    }

    pub fn admits_local(&self) -> bool {
        self.allow.iter().any(Principal::is_local)
    }

    /// Whether the list replaces the default, so that the volume is for its clients alone and for no target.
    pub fn is_exclusive(&self) -> bool {
        self.names_clients() && !self.admits_local()
    }

    /// Whether the list admits a user on a Unix socket. `is_trusted` says whether that is root, the gateway's user
    /// or QEMU's.
    pub fn admits_user(&self, user: u32, is_trusted: impl FnOnce(u32) -> bool) -> bool {
        self.allow.is_empty() || self.allow.contains(&Principal::User(user)) || self.admits_as_local(user, is_trusted)
    }

    /// The same by the entries [`Principal::Local`] alone, which also apply to TCP.
    pub fn admits_as_local(&self, user: u32, is_trusted: impl FnOnce(u32) -> bool) -> bool {
        self.allow.contains(&Principal::Local(user)) || (self.admits_local() && is_trusted(user))
    }
}

impl Principal {
    pub fn host(address: IpAddr) -> Principal {
        Principal::Network { address, prefix: bits(address) }
    }

    pub fn is_local(&self) -> bool {
        matches!(self, Principal::Local(_))
    }

    fn is_valid(&self) -> bool {
        match self {
            Principal::Network { address, prefix } => *prefix <= bits(*address),
            Principal::Certificate(name) => (1..=255).contains(&name.len()) && !name.chars().any(char::is_control),
            Principal::User(_) | Principal::Local(_) => true,
        }
    }
}

fn bits(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

impl FromStr for Principal {
    type Err = PolicyError;

    fn from_str(text: &str) -> Result<Principal, PolicyError> {
        let read = || {
            if let Some(name) = text.strip_prefix("cert:") {
                return Some(Principal::Certificate(name.to_owned()));
            }
            if let Some(user) = text.strip_prefix("uid:") {
                return user.parse().ok().map(Principal::User);
            }
            if let Some(user) = text.strip_prefix("local:") {
                return user.parse().ok().map(Principal::Local);
            }
            Some(match text.split_once('/') {
                Some((address, prefix)) => {
                    Principal::Network { address: address.parse().ok()?, prefix: prefix.parse().ok()? }
                }
                None if text == "local" => Principal::Local(0),
                None => Principal::host(text.parse().ok()?),
            })
        };
        read().filter(Principal::is_valid).ok_or_else(|| PolicyError::Principal(text.to_owned()))
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Principal::Network { address, prefix } => write!(f, "{address}/{prefix}"),
            Principal::Certificate(name) => write!(f, "cert:{name}"),
            Principal::User(user) => write!(f, "uid:{user}"),
            Principal::Local(0) => f.write_str("local"),
            Principal::Local(user) => write!(f, "local:{user}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_of_an_access_list_are_read_as_they_are_shown() {
        for text in ["10.0.0.0/8", "fd00::/8", "0.0.0.0/0", "cert:host a", "uid:0", "local", "local:7"] {
            assert_eq!(text.parse::<Principal>().expect("good").to_string(), text);
        }
        assert_eq!("::1".parse::<Principal>().expect("good").to_string(), "::1/128");
        for text in ["", "host", "10.0.0.0/33", "10.0.0.0/", "::/129", "cert:", "cert:a\n", "uid:root", "uid:-1"] {
            assert!(text.parse::<Principal>().is_err(), "{text:?}");
        }
    }
}
