//! What the cluster knows about a subsystem.

use super::reservations::Reservations;
use ashlar_types::nvme::HostKeys;
use ashlar_types::{SectorSize, SessionId};
use std::collections::BTreeMap;
use std::net::SocketAddr;

#[derive(Clone, Debug, Default)]
pub struct SubsystemState {
    /// `None` while another gateway owns the volume.
    pub ownership: Option<Ownership>,
    pub hosts: HostList,
    pub reservations: Reservations,
    pub namespace_id: [u8; 16],
    pub size: u64,
    pub sector_size: SectorSize,
    pub is_read_only: bool,
    /// The log of a discovery subsystem, which has no namespace.
    pub discovery: Vec<DiscoveryEntry>,
}

/// One uninterrupted period in which this gateway owns the volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ownership {
    /// Counts the moves between gateways. It starts again when the volume is attached again.
    pub generation: u64,
    pub session: SessionId,
}

/// The hosts that may connect, by their NQNs. The entry without one applies to all others.
#[derive(Clone, Debug, Default)]
pub struct HostList(pub BTreeMap<Option<String>, HostKeys>);

impl HostList {
    pub fn any(keys: HostKeys) -> HostList {
        HostList([(None, keys)].into())
    }

    pub fn keys(&self, host: &str) -> Option<&HostKeys> {
        self.0.get(&Some(host.to_owned())).or_else(|| self.0.get(&None))
    }
}

/// One path to a subsystem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiscoveryEntry {
    pub subsystem: String,
    pub address: SocketAddr,
    pub port_id: u16,
    pub requires_tls: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("this gateway does not serve the subsystem")]
    NotFound,
    #[error("the host may not use the subsystem, or must use TLS")]
    NotAuthorized,
    /// A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
}
