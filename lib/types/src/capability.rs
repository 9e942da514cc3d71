//! Capabilities (docs/internals/replication.md#fencing): what the metadata service signs and OSDs verify, and the keys
//! for it.
//! A capability expires with the key that signed it, so no two clocks are ever compared and nothing expires while the metadata service is down.
//! The signed bytes: `ashlar_wire::Claim`. Why so: docs/decisions/055-capabilities.md.

use crate::KeyNumber;
use crate::history::Era;
use serde::{Deserialize, Serialize, Serializer};
use std::fmt;

/// A key, or a tag made with one. Neither `Debug` nor a text format such as JSON shows it.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Secret(pub [u8; 32]);

const REDACTED: &str = "<secret>";

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(REDACTED)
    }
}

impl Serialize for Secret {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if to.is_human_readable() { to.serialize_str(REDACTED) } else { self.0.serialize(to) }
    }
}

/// The keys that are valid. Only metadata nodes and OSDs have them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRing {
    /// Of `current`.
    pub number: KeyNumber,
    /// Still accepted, while its capabilities are renewed.
    pub previous: Secret,
    /// Signs.
    pub current: Secret,
    /// Accepted already, so that OSDs have it before it signs.
    pub next: Secret,
}

impl KeyRing {
    /// What `previous` has signed expires.
    #[must_use]
    pub fn rotated(&self, next: Secret) -> KeyRing {
        KeyRing { number: KeyNumber(self.number.0 + 1), previous: self.current, current: self.next, next }
    }
}

impl KeyNumber {
    /// Whether this key has left the ring whose current key is that one.
    pub fn is_expired_by(self, current: KeyNumber) -> bool {
        self.0.saturating_add(1) < current.0
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signature {
    pub key: KeyNumber,
    pub tag: Secret,
}

/// What makes a grant valid at OSDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capability {
    /// Its holder may ask which layer has each block, and gets no data.
    pub layers_only: bool,
    /// Over volume, pool, session, attachment, generation and rights.
    pub session: Signature,
    /// Over the same and the grant's stack: OSDs don't know which volume a layer belongs to.
    pub stack: Signature,
}

/// What OSDs demand of whoever connects, and of the metadata. Part of the cluster view, so nothing in it is secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataPath {
    /// The key that signs. `None` until the leader has created the first one: no signature is asked for.
    pub key: Option<KeyNumber>,
    /// Mutual TLS on every connection.
    pub tls: bool,
    /// In order; a difference begins with the era of the revision that it builds on.
    pub eras: Vec<Era>,
    /// Mutual TLS at least on the connections that leave a host. From level 8.
    #[serde(default, skip_serializing_if = "crate::tagged::is_default")]
    pub tls_between_hosts: bool,
}

/// Which connections to OSDs use TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TlsScope {
    Off,
    BetweenHosts,
    Everywhere,
}

impl DataPath {
    pub fn tls_scope(&self) -> TlsScope {
        match (self.tls, self.tls_between_hosts) {
            (true, _) => TlsScope::Everywhere,
            (false, true) => TlsScope::BetweenHosts,
            (false, false) => TlsScope::Off,
        }
    }

    pub(crate) fn apply(&mut self, newer: DataPath) {
        let DataPath { key, tls, eras, tls_between_hosts } = newer;
        (self.key, self.tls, self.tls_between_hosts) = (key, tls, tls_between_hosts);
        self.eras.retain(|era| eras.first().is_some_and(|first| era.since < first.since));
        self.eras.extend(eras);
    }
}
