//! Checks that packets of this host's MTU reach the other hosts and come back. It uses ICMP echoes, which test both
//! directions and leave no trace in a daemon's log.

use super::finding::{Finding, summarize};
use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with, sockopt};
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, UdpSocket};
use std::time::{Duration, Instant};

const CHECK: &str = "mtu";
const SMALL_BYTES: u16 = 128;
const ATTEMPTS: usize = 3;
const TIMEOUT: Duration = Duration::from_millis(600);

#[derive(Debug)]
enum Outcome {
    /// The address is one of this host's.
    Local,
    Passed,
    NoEcho,
    /// Packets of this size, the MTU of the route, are lost.
    Lost(u16),
}

/// `addresses` are the `HOST:PORT` of the daemons that this host talks to.
pub async fn check(addresses: BTreeSet<String>) -> Vec<Finding> {
    let mut hosts = BTreeSet::new();
    for address in addresses {
        // The check `network` reports a name that does not resolve.
        let resolved = ashlar_wire_control::resolve(&address).await.unwrap_or_default();
        hosts.extend(resolved.first().map(|at| at.ip()).filter(|ip| !ip.is_loopback() && !ip.is_unspecified()));
    }
    let tests: Vec<_> = hosts.into_iter().map(|ip| (ip, tokio::task::spawn_blocking(move || test_path(ip)))).collect();
    let mut results = Vec::new();
    for (ip, test) in tests {
        results.push(match test.await.expect("a test does not panic") {
            Ok(Outcome::Local) => continue,
            Ok(Outcome::Passed) => Ok(()),
            Ok(Outcome::NoEcho) => Err(Finding::skipped(CHECK, format!("{ip} does not answer ICMP echo requests"))),
            Ok(Outcome::Lost(bytes)) => Err(Finding::error(
                CHECK,
                format!("MTU mismatch: {ip} answers small packets, but not packets of {bytes} bytes, this host's MTU"),
                format!("set the same MTU on this host, on {ip} and on every switch port between them"),
            )),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                return vec![Finding::skipped(CHECK, "this user may not send ICMP echo requests; run it as root")];
            }
            Err(error) => Err(Finding::skipped(CHECK, format!("cannot test the path to {ip}: {error}"))),
        });
    }
    summarize(CHECK, "packets of this host's MTU reach the other hosts", results)
}

fn test_path(ip: IpAddr) -> io::Result<Outcome> {
    let socket = icmp_socket(ip)?;
    socket.connect((ip, 0))?;
    if socket.local_addr()?.ip() == ip {
        return Ok(Outcome::Local);
    }
    if !is_echoed(&socket, ip, SMALL_BYTES)? {
        return Ok(Outcome::NoEcho);
    }
    let mtu = if ip.is_ipv4() { sockopt::ip_mtu(&socket) } else { sockopt::ipv6_mtu(&socket) }?;
    let bytes = u16::try_from(mtu).unwrap_or(u16::MAX).max(SMALL_BYTES);
    Ok(if is_echoed(&socket, ip, bytes)? { Outcome::Passed } else { Outcome::Lost(bytes) })
}

/// The standard library has no ICMP socket, but its UDP socket makes the same system calls.
fn icmp_socket(ip: IpAddr) -> io::Result<UdpSocket> {
    let (family, protocol) =
        if ip.is_ipv4() { (AddressFamily::INET, ipproto::ICMP) } else { (AddressFamily::INET6, ipproto::ICMPV6) };
    let open = |kind| socket_with(family, kind, SocketFlags::CLOEXEC, Some(protocol));
    // The first kind needs a group in `net.ipv4.ping_group_range`, and the second needs root.
    Ok(open(SocketType::DGRAM).or_else(|_| open(SocketType::RAW))?.into())
}

/// Sends IP packets of this size until one is answered.
fn is_echoed(socket: &UdpSocket, ip: IpAddr, packet_bytes: u16) -> io::Result<bool> {
    let (header_bytes, request_type, reply_type) = if ip.is_ipv4() { (20, 8, 0) } else { (40, 128, 129) };
    let request = echo_request(request_type, packet_bytes - header_bytes);
    let mut buffer = vec![0; 1 << 17];
    for _ in 0..ATTEMPTS {
        socket.send(&request)?;
        let deadline = Instant::now() + TIMEOUT;
        while let Some(left) = deadline.checked_duration_since(Instant::now()).filter(|left| !left.is_zero()) {
            socket.set_read_timeout(Some(left))?;
            // An error is the timeout, or a router's notice of a smaller MTU, to which the next attempt adapts as TCP does.
            let Ok(received) = socket.recv(&mut buffer) else { break };
            // A raw IPv4 socket also returns the IP header.
            let reply = &buffer[received.saturating_sub(request.len())..received];
            if reply.len() == request.len() && reply[0] == reply_type && reply[6..8] == request[6..8] {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// An echo request (RFC 792) whose sequence number is its length. For IPv6, the kernel replaces the checksum.
fn echo_request(kind: u8, bytes: u16) -> Vec<u8> {
    let (sum, carry) = u16::from_be_bytes([kind, 0]).overflowing_add(bytes);
    let checksum = !(sum + u16::from(carry));
    let mut request = [[kind, 0], checksum.to_be_bytes(), [0, 0], bytes.to_be_bytes()].concat();
    request.resize(bytes.into(), 0);
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_echo_request_has_its_length_and_checksum() {
        for (bytes, header) in [(108, [8, 0, 0xf7, 0x93, 0, 0, 0, 108]), (0xffeb, [8, 0, 0xf8, 0x13, 0, 0, 0xff, 0xeb])]
        {
            let request = echo_request(8, bytes);
            assert_eq!((request.len(), &request[..8]), (usize::from(bytes), &header[..]));
        }
    }
}
