//! Which connections need no TLS because they stay on this host.
//!
//! Any local user can bind the name of an OSD's Unix socket, or the port of one that has stopped. The side that
//! connects therefore asks the kernel whose socket it has reached, before it sends a capability or data.

use crate::Credentials;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;

/// The users whose processes may pose as an OSD: root, this process's user, and the owner of its credentials. Each of
/// them could take its private key anyway.
#[derive(Clone, Copy, Debug)]
pub struct TrustedUsers([u32; 3]);

impl TrustedUsers {
    pub fn of(credentials: Option<&Credentials>) -> TrustedUsers {
        let own = rustix::process::geteuid().as_raw();
        let file = credentials.and_then(|credentials| credentials.path().metadata().ok());
        TrustedUsers([0, own, file.map_or(own, |file| file.uid())])
    }

    pub fn contains(self, uid: u32) -> bool {
        self.0.contains(&uid)
    }

    /// Whether a TCP connection that this process has opened ends at a listener of one of these users on this host.
    pub fn own_tcp_peer(self, socket: impl AsFd) -> bool {
        let Some((own, peer)) = tcp_ends(socket).filter(|(own, peer)| is_one_host(*own, *peer)) else { return false };
        // NAT may have led the connection into a container, and then this host has no socket for its other end. That
        // socket has no owner until it is accepted, so the listener's counts.
        find_socket(peer, own).is_some_and(|(state, _)| state != TCP_LISTEN)
            && find_socket(peer, SocketAddr::new(own.ip(), 0))
                .is_some_and(|(state, uid)| state == TCP_LISTEN && self.contains(uid))
    }
}

pub fn is_unix(socket: impl AsFd) -> bool {
    rustix::net::sockopt::socket_domain(socket) == Ok(AddressFamily::UNIX)
}

/// Whether an accepted connection comes from this host.
pub fn is_local(socket: impl AsFd) -> bool {
    is_unix(&socket) || tcp_ends(socket).is_some_and(|(own, peer)| is_one_host(own, peer))
}

/// A connection to one of the host's own addresses has that address as its source too.
fn is_one_host(own: SocketAddr, peer: SocketAddr) -> bool {
    peer.ip().is_loopback() || peer.ip() == own.ip()
}

/// The socket's own address and its peer's.
fn tcp_ends(socket: impl AsFd) -> Option<(SocketAddr, SocketAddr)> {
    let canonical = |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
    let own = rustix::net::getsockname(&socket).ok()?.try_into().ok()?;
    let peer = rustix::net::getpeername(&socket).ok()??.try_into().ok()?;
    Some((canonical(own), canonical(peer)))
}

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
const TCP_LISTEN: u8 = 10;

/// The state and owner of the TCP socket that would receive a packet from `peer` to `own`. See sock_diag(7).
fn find_socket(own: SocketAddr, peer: SocketAddr) -> Option<(u8, u32)> {
    let octets = |address: SocketAddr| match address.ip() {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    };
    let family = if own.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let request = [
        // nlmsghdr
        &72u32.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &[0; 8],
        // inet_diag_req_v2, for all states, any interface and no cookie
        &[family.as_raw() as u8, IPPROTO_TCP, 0, 0],
        &[0xff; 4],
        &own.port().to_be_bytes(),
        &peer.port().to_be_bytes(),
        &octets(own),
        &octets(peer),
        &[0; 4],
        &[0xff; 8],
    ]
    .concat();
    let kernel = rustix::net::socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(netlink::SOCK_DIAG),
    )
    .ok()?;
    // The kernel queues its reply before `send` returns.
    rustix::net::send(&kernel, &request, SendFlags::empty()).ok()?;
    let mut reply = [0; 88];
    let (received, _) = rustix::net::recv(&kernel, &mut reply, RecvFlags::DONTWAIT).ok()?;
    let is_found = received == reply.len() && reply[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes();
    // `idiag_state` and `idiag_uid` of the inet_diag_msg behind the header.
    is_found.then(|| (reply[17], u32::from_ne_bytes([reply[80], reply[81], reply[82], reply[83]])))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn a_local_port_is_trusted_only_if_a_trusted_user_listens_on_it() {
        let others = TrustedUsers([rustix::process::geteuid().as_raw() + 1; 3]);
        for (bound, dialed) in
            [("127.0.0.1", "127.0.0.1"), ("127.0.0.2", "127.0.0.2"), ("127.0.0.1", "::ffff:127.0.0.1")]
        {
            let listener = TcpListener::bind((bound, 0)).expect("a port");
            let stream = TcpStream::connect((dialed, listener.local_addr().expect("bound").port())).expect("connected");
            assert!(TrustedUsers::of(None).own_tcp_peer(&stream), "{dialed}");
            assert!(!others.own_tcp_peer(&stream), "{dialed}");
            let (accepted, _) = listener.accept().expect("accepted");
            assert!(is_local(&accepted) && !is_unix(&accepted));
            drop(listener);
            assert!(!TrustedUsers::of(None).own_tcp_peer(&stream), "its owner is unknown");
        }
    }

    #[test]
    fn only_loopback_and_the_own_address_are_this_host() {
        let is_same = |own: &str, peer: &str| is_one_host(own.parse().expect("valid"), peer.parse().expect("valid"));
        assert!(is_same("192.0.2.1:7000", "192.0.2.1:50000") && is_same("127.0.0.2:7000", "127.0.0.1:50000"));
        assert!(is_same("[::1]:7000", "[::1]:50000"));
        assert!(!is_same("192.0.2.1:7000", "192.0.2.2:50000") && !is_same("[2001:db8::1]:7000", "[2001:db8::2]:1"));
    }
}
