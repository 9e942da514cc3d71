//! Looks up the kernel's routes. Nothing is sent.

use std::net::{IpAddr, ToSocketAddrs, UdpSocket};

/// Returns the source address for traffic to the first of `addresses` that has a route.
pub fn source_address(addresses: &[String]) -> Option<IpAddr> {
    let mut nodes = addresses.iter().filter_map(|address| address.to_socket_addrs().ok()).flatten();
    let found = nodes.find_map(|node| {
        let socket = UdpSocket::bind(if node.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
        socket.connect(node).and_then(|()| socket.local_addr()).ok()
    });
    found.map(|own| own.ip())
}
