//! The record of a paired cluster, and the checks of its fields.

use crate::LinkError;
use ashlar_trust::Fingerprint;
use ashlar_types::{ClusterId, Name, format_bytes};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// A paired cluster. The record holds no secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// Chosen by this cluster's operator.
    pub name: Name,
    pub cluster: ClusterId,
    /// The hash of the only certificate that is accepted from the peer.
    pub certificate: Fingerprint,
    /// `HOST:PORT` of the peer's endpoint.
    pub address: String,
    /// This side's limit for each direction, in bytes per second.
    pub bandwidth: Option<u64>,
    /// Forces the pool of the peer's new replicas in this cluster.
    pub pool: Option<Name>,
    /// Seconds since 1970.
    pub paired_at: u64,
}

impl Peer {
    pub const KEY_PREFIX: &str = "mirror-peer/";
    pub const BANDWIDTH_MIN: u64 = 64 << 10;
    pub const NAME_BYTES_MAX: usize = 64;
}

/// Changes to a peer's settings. `None` keeps a setting, and `Some(None)` clears it.
#[derive(Clone, Debug, Default)]
pub struct PeerChange {
    pub address: Option<String>,
    pub bandwidth: Option<Option<u64>>,
    pub pool: Option<Option<Name>>,
}

impl PeerChange {
    pub(crate) fn check(&self) -> Result<(), LinkError> {
        if self.bandwidth.flatten().is_some_and(|rate| rate < Peer::BANDWIDTH_MIN) {
            let least = format_bytes(Peer::BANDWIDTH_MIN);
            return Err(LinkError::Invalid(format!("the bandwidth must be at least {least} per second, or `none`")));
        }
        self.address.as_deref().map_or(Ok(()), check_endpoint)
    }

    pub(crate) fn apply(&self, peer: &mut Peer) {
        if let Some(address) = &self.address {
            peer.address.clone_from(address);
        }
        if let Some(pool) = &self.pool {
            peer.pool.clone_from(pool);
        }
        peer.bandwidth = self.bandwidth.unwrap_or(peer.bandwidth);
    }
}

/// Checks that `address` is a `HOST:PORT` that another cluster could dial.
pub fn check_endpoint(address: &str) -> Result<(), LinkError> {
    let is_host_name = |host: &str| host.parse::<Name>().is_ok();
    let is_valid = match address.parse::<SocketAddr>() {
        Ok(literal) => literal.port() > 0 && !literal.ip().is_unspecified(),
        Err(_) => address
            .split_once(':')
            .is_some_and(|(host, port)| is_host_name(host) && port.parse().is_ok_and(|port: u16| port > 0)),
    };
    let invalid = || LinkError::Invalid(format!("{address:?} is not a HOST:PORT that another cluster can connect to"));
    is_valid.then_some(()).ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use super::check_endpoint;

    #[test]
    fn an_endpoint_has_a_specific_host_and_a_port() {
        for good in ["10.0.0.1:7380", "[fd00::1]:1", "dr.example.org:7380"] {
            assert!(check_endpoint(good).is_ok(), "{good}");
        }
        for bad in ["", "host", ":1", "host:0", "host:65536", "0.0.0.0:1", "[::]:1", "fd00::1", "https://h:1", "a b:1"]
        {
            assert!(check_endpoint(bad).is_err(), "{bad}");
        }
    }
}
