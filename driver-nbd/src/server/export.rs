//! What the server is given to serve, and what it tells of who asks.

use super::source::Source;
use crate::protocol::{Failure, Offer, OpenError, Snapshot};
use ashlar_types::BlockDevice;
use ashlar_types::export::{ExportPolicy, Principal};
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use tokio::runtime::Handle;

pub type Later<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
pub type ExportFuture<'a, T> = Later<'a, Result<T, OpenError>>;

/// The devices that can be had, by name. Asked anew by each connection, so that what exists may change.
pub trait Exports: Send + Sync + 'static {
    /// For `NBD_OPT_LIST`: those that `peer` may open.
    fn list<'a>(&'a self, peer: &'a Peer) -> ExportFuture<'a, Vec<ExportEntry>>;

    /// The empty name asks for the default export, if there is one. The connection drops the export when it ends.
    fn open<'a>(&'a self, name: &'a str, peer: &'a Peer) -> ExportFuture<'a, Arc<dyn Export>>;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportEntry {
    pub name: String,
    /// One line for people; may be empty.
    pub description: String,
}

/// One connection's use of a device, with what NBD can ask beyond [`BlockDevice`].
pub trait Export: Send + Sync {
    /// The canonical one.
    fn name(&self) -> String;

    /// The name by which the client has opened it.
    fn asked(&self) -> String {
        self.name()
    }

    /// The client has chosen it for transmission, and is told so when this succeeds.
    fn on_chosen(&self) -> ExportFuture<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// The client has ended the connection itself.
    fn on_left(&self) {}

    fn device(&self) -> Arc<dyn BlockDevice>;

    /// The runtime that the connection moves to after its handshake. Requests are cheapest on that of the device.
    fn runtime(&self) -> Handle {
        Handle::current()
    }

    /// Says to a successor under which grant a connection was served: [`Parked::grant`](super::Parked::grant).
    fn grant(&self) -> u64;

    /// Whether reading a range makes later reads of it faster. If not, `NBD_CMD_CACHE` has nothing to do.
    fn caches_reads(&self) -> bool;

    fn snapshots(&self) -> ExportFuture<'_, Vec<Snapshot>>;

    /// The device's present size. It is asked for whenever requests arrive.
    fn size(&self) -> u64;

    /// A request lies behind the end that is known. Afterwards the device has the size that it had been given before this, as far as that
    /// can be found out soon. Nothing to do for a device that always knows.
    fn learn_size(&self) -> Later<'_, ()> {
        Box::pin(async {})
    }

    fn is_resizable(&self) -> bool;

    /// See [`Offer::is_unbounded`].
    fn is_unbounded(&self) -> bool {
        false
    }

    /// When it succeeds, the device has the size.
    fn resize(&self, size: u64) -> Later<'_, Result<(), Failure>>;

    /// Resolves when the client may use it no longer.
    fn revoked(&self) -> Later<'_, ()>;
}

pub(super) fn offer(export: &dyn Export, snapshots: Vec<Snapshot>) -> Offer {
    let device = export.device().info();
    let (is_resizable, is_unbounded) = (export.is_resizable(), export.is_unbounded());
    Offer { name: export.name(), device, is_resizable, is_unbounded, snapshots }
}

/// What is known of a client, by the kernel's word or a verified certificate's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    pub origin: Origin,
    /// `None`: plain text. Else the names in its certificate, of which it may have none.
    pub tls: Option<Vec<String>>,
    #[serde(skip)]
    pub source: Source,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    Tcp(SocketAddr),
    Unix { user: u32 },
}

impl Peer {
    /// An empty list admits everybody. For `is_trusted`, see [`ExportPolicy::admits_user`].
    pub fn is_allowed(&self, policy: &ExportPolicy, is_trusted: impl FnOnce(u32) -> bool) -> bool {
        let names = self.tls.as_deref().unwrap_or_default();
        let names_certificates = policy.allow.iter().any(|entry| matches!(entry, Principal::Certificate(_)));
        // Every local user can connect from any address of this host.
        let counts_address = self.source == Source::Remote || !policy.admits_local();
        let matches = |entry: &Principal| match (entry, self.origin) {
            (Principal::Network { address, prefix }, Origin::Tcp(own)) if counts_address => {
                // A listener on `[::]` sees IPv4 clients as `::ffff:a.b.c.d`.
                is_in_network(own.ip().to_canonical(), *address, *prefix) || is_in_network(own.ip(), *address, *prefix)
            }
            (Principal::Certificate(name), _) => names.iter().any(|own| own.eq_ignore_ascii_case(name)),
            (Principal::Local(_), _) => !names.is_empty() && !names_certificates,
            (Principal::User(allowed), Origin::Unix { user }) => *allowed == user,
            (Principal::Network { .. } | Principal::User(_), _) => false,
        };
        policy.allow.is_empty()
            || policy.allow.iter().any(matches)
            || matches!(self.source, Source::Local { user, .. } if policy.admits_as_local(user, is_trusted))
    }
}

fn is_in_network(own: IpAddr, network: IpAddr, prefix: u8) -> bool {
    let common = match (own, network) {
        (IpAddr::V4(own), IpAddr::V4(network)) => (own.to_bits() ^ network.to_bits()).leading_zeros(),
        (IpAddr::V6(own), IpAddr::V6(network)) => (own.to_bits() ^ network.to_bits()).leading_zeros(),
        _ => return false,
    };
    common >= prefix.into()
}

impl std::fmt::Display for Peer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.origin {
            Origin::Tcp(address) => write!(f, "{address}")?,
            Origin::Unix { user } => write!(f, "user {user}")?,
        }
        match self.tls.as_deref() {
            None | Some([]) => Ok(()),
            Some(names) => write!(f, " with a certificate for {names:?}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::source::Holder;
    use super::*;

    const QEMU: u32 = 107;

    fn tcp(address: &str) -> Peer {
        Peer { origin: Origin::Tcp(address.parse().expect("an address")), tls: None, source: Source::Remote }
    }

    fn local(address: &str, user: u32) -> Peer {
        Peer { source: Source::Local { user, holder: Holder::Process(None) }, ..tcp(address) }
    }

    fn unix(user: u32) -> Peer {
        Peer { origin: Origin::Unix { user }, ..local("127.0.0.1:1", user) }
    }

    fn named(name: &str) -> Peer {
        Peer { tls: Some(vec!["other".into(), name.into()]), ..tcp("1.1.1.1:1") }
    }

    fn is_allowed(peer: &Peer, list: &str) -> bool {
        let allow = list.split_whitespace().map(|entry| entry.parse().expect("an entry")).collect();
        peer.is_allowed(&ExportPolicy { allow, ..ExportPolicy::default() }, |user| [0, QEMU].contains(&user))
    }

    #[test]
    fn a_client_is_let_in_by_any_entry_of_its_own_kind() {
        let list = "10.1.2.0/23 fd00::/8 uid:7 cert:kvm-1";
        for peer in [tcp("10.1.3.255:1"), tcp("[::ffff:10.1.2.9]:1"), tcp("[fd12::1]:1"), unix(7), named("KVM-1")] {
            assert!(is_allowed(&peer, list), "{peer}");
        }
        for peer in [tcp("10.1.4.0:1"), tcp("[fe00::1]:1"), tcp("253.0.0.1:1"), unix(0), named("kvm-10")] {
            assert!(!is_allowed(&peer, list) && is_allowed(&peer, ""), "{peer}");
        }
        assert!(is_allowed(&tcp("8.8.8.8:1"), "0.0.0.0/0") && !is_allowed(&unix(0), "0.0.0.0/0"));
        assert!(!is_allowed(&local("127.0.0.1:1", 7), list) && is_allowed(&local("10.1.2.1:1", 8), list));
    }

    #[test]
    fn the_default_admits_known_local_users_and_verified_clients() {
        for peer in [unix(0), unix(7), local("127.0.0.1:1", QEMU), named("kvm-1")] {
            assert!(is_allowed(&peer, "local:7"), "{peer}");
        }
        let unknown = Peer { source: Source::Unknown, ..tcp("10.0.0.1:1") };
        let unverified = Peer { tls: Some(Vec::new()), ..tcp("1.1.1.1:1") };
        for peer in [unix(8), local("10.0.0.1:1", 8), tcp("10.0.0.2:1"), unknown, unverified] {
            assert!(!is_allowed(&peer, "local:7 10.0.0.1"), "{peer}");
        }
        assert!(is_allowed(&tcp("10.0.0.1:1"), "local 10.0.0.1") && !is_allowed(&named("kvm-1"), "local cert:kvm-2"));
    }
}
