//! How a gateway exports an attachment: to whom, by which protocol, and how fast.

use crate::Revision;
use crate::qos::{Limits, QosError};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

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
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    #[error(
        "{0:?} is not a valid access list entry; use a form such as 10.0.0.0/8, 10.1.2.3, fd00::/8, cert:NAME or \
         uid:107"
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
}

impl Principal {
    fn is_valid(&self) -> bool {
        match self {
            Principal::Network { address, prefix } => *prefix <= bits(*address),
            Principal::Certificate(name) => (1..=255).contains(&name.len()) && !name.chars().any(char::is_control),
            Principal::User(_) => true,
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
            Some(match text.split_once('/') {
                Some((address, prefix)) => {
                    Principal::Network { address: address.parse().ok()?, prefix: prefix.parse().ok()? }
                }
                None => text.parse().map(|address| Principal::Network { address, prefix: bits(address) }).ok()?,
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
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_of_an_access_list_are_read_as_they_are_shown() {
        for text in ["10.0.0.0/8", "fd00::/8", "0.0.0.0/0", "cert:host a", "uid:0"] {
            assert_eq!(text.parse::<Principal>().expect("good").to_string(), text);
        }
        assert_eq!("::1".parse::<Principal>().expect("good").to_string(), "::1/128");
        for text in ["", "host", "10.0.0.0/33", "10.0.0.0/", "::/129", "cert:", "cert:a\n", "uid:root", "uid:-1"] {
            assert!(text.parse::<Principal>().is_err(), "{text:?}");
        }
    }
}
