//! The setting `metrics_listen`, and the choice of a port.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::{fmt, io};
use tokio::net::TcpListener;

/// The default for all daemons of a host, so that its OSDs need not be configured one by one.
const VARIABLE: &str = "ASHLAR_METRICS_LISTEN";
/// The port that a metadata node tries first, so that service discovery has a known address.
const DISCOVERY_PORT: u16 = 9747;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Listen {
    /// Port 0 stands for any free port.
    first: SocketAddr,
    ports: RangeInclusive<u16>,
}

#[derive(Debug, thiserror::Error)]
#[error("{key}: {reason}")]
pub struct ListenError {
    pub key: &'static str,
    pub reason: String,
}

impl From<ListenError> for String {
    fn from(error: ListenError) -> String {
        error.to_string()
    }
}

/// Checks the value of `metrics_listen`, or of the environment variable if the key is not set.
pub fn check_listen(value: Option<&str>) -> Result<(), ListenError> {
    Listen::configured(value).map(drop)
}

impl Listen {
    /// Returns `None` if the endpoint is switched off.
    pub(crate) fn configured(value: Option<&str>) -> Result<Option<Listen>, ListenError> {
        match (value, std::env::var_os(VARIABLE).filter(|text| !text.is_empty())) {
            (Some(text), _) => Listen::parse(text).map_err(|reason| ListenError { key: "metrics_listen", reason }),
            (None, Some(text)) => {
                Listen::parse(&text.to_string_lossy()).map_err(|reason| ListenError { key: VARIABLE, reason })
            }
            (None, None) => Ok(Some(Listen { first: (Ipv4Addr::LOCALHOST, 0).into(), ports: 0..=0 })),
        }
    }

    fn parse(text: &str) -> Result<Option<Listen>, String> {
        if text == "off" {
            return Ok(None);
        }
        let invalid = || format!("{text:?} is not IP:PORT, IP:FIRST-LAST or \"off\"");
        let (first, last) = text.split_once('-').map_or((text, None), |(first, last)| (first, Some(last)));
        let first: SocketAddr = first.parse().map_err(|_| invalid())?;
        let last = last.map_or(Ok(first.port()), str::parse).map_err(|_| invalid())?;
        if last < first.port() || (first.port() == 0 && last > 0) {
            return Err(format!("{text:?} is not an ascending range of ports from 1 to 65535"));
        }
        Ok(Some(Listen { first, ports: first.port()..=last }))
    }

    /// Binds the first free port.
    pub(crate) async fn bind(&self, serves_discovery: bool) -> io::Result<TcpListener> {
        let at = |port| {
            let mut address = self.first;
            address.set_port(port);
            address
        };
        let candidates: Vec<SocketAddr> = self.candidates(serves_discovery).into_iter().map(at).collect();
        TcpListener::bind(&candidates[..]).await
    }

    /// Where there is a choice, the discovery port is kept for a metadata node, whichever daemon starts first.
    fn candidates(&self, serves_discovery: bool) -> Vec<u16> {
        let allows_discovery_port = self.ports.contains(&0) || self.ports.contains(&DISCOVERY_PORT);
        let others: Vec<u16> = self.ports.clone().filter(|port| *port != DISCOVERY_PORT).collect();
        let preferred = allows_discovery_port && (serves_discovery || others.is_empty());
        preferred.then_some(DISCOVERY_PORT).into_iter().chain(others).collect()
    }
}

impl fmt::Display for Listen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.ports.len() == 1 {
            write!(f, "{}", self.first)
        } else {
            write!(f, "{}-{}", self.first, self.ports.end())
        }
    }
}

/// The host of `HOST:PORT`, if other machines can reach it.
pub(crate) fn public_host(address: &str) -> Option<&str> {
    let is_private = address.parse::<SocketAddr>().is_ok_and(|at| at.ip().is_loopback() || at.ip().is_unspecified());
    address.rsplit_once(':').map(|(host, _)| host).filter(|host| !is_private && *host != "localhost")
}

/// The address at which Prometheus reaches an endpoint. A wildcard is replaced by the host of the daemon's
/// `service_address`, or else by `host_name`.
pub(crate) fn advertised(bound: SocketAddr, service_address: &str, host_name: &str) -> String {
    if bound.ip().is_unspecified() {
        format!("{}:{}", public_host(service_address).unwrap_or(host_name), bound.port())
    } else {
        bound.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_values_are_refused_with_the_key() {
        for bad in ["", "9747", "host:1", "127.0.0.1", "127.0.0.1:9-8", "127.0.0.1:0-8", "127.0.0.1:1-65536", "on"] {
            assert!(check_listen(Some(bad)).is_err_and(|error| error.key == "metrics_listen"), "{bad}");
        }
        assert_eq!(Listen::parse("off"), Ok(None));
    }

    #[test]
    fn the_discovery_port_is_kept_for_metadata_nodes() {
        let ports = |text| {
            let listen = Listen::parse(text).expect("valid").expect("not off");
            (listen.candidates(true), listen.candidates(false))
        };
        assert_eq!(ports("127.0.0.1:0"), (vec![9747, 0], vec![0]));
        assert_eq!(ports("[::1]:9746-9748"), (vec![9747, 9746, 9748], vec![9746, 9748]));
        assert_eq!(ports("127.0.0.1:9747"), (vec![9747], vec![9747]));
        assert_eq!(ports("127.0.0.1:80"), (vec![80], vec![80]));
    }

    #[test]
    fn a_wildcard_is_advertised_as_a_reachable_host() {
        let address = |bound: &str, service| advertised(bound.parse().expect("valid"), service, "node1");
        assert_eq!(address("0.0.0.0:9", "192.0.2.1:1"), "192.0.2.1:9");
        assert_eq!(address("[::]:9", "[2001:db8::1]:1"), "[2001:db8::1]:9");
        assert_eq!(address("0.0.0.0:9", "127.0.0.1:1"), "node1:9");
        assert_eq!(address("127.0.0.1:9", "192.0.2.1:1"), "127.0.0.1:9");
    }
}
