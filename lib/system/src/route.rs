//! Looks up the kernel's routes. Nothing is sent.

use std::net::{IpAddr, Ipv6Addr, ToSocketAddrs, UdpSocket};

/// `IFA_F_TEMPORARY` and `IFA_F_DADFAILED` in linux/if_addr.h.
const TEMPORARY: u32 = 0x01;
const DUPLICATE: u32 = 0x08;

/// A global address in `/proc/net/if_inet6`.
struct Assigned {
    ip: Ipv6Addr,
    interface: u32,
    flags: u32,
}

impl Assigned {
    fn parse(line: &str) -> Option<Assigned> {
        let [ip, interface, _, "00", flags, ..] = line.split_whitespace().collect::<Vec<_>>()[..] else { return None };
        Some(Assigned {
            ip: u128::from_str_radix(ip, 16).ok()?.into(),
            interface: u32::from_str_radix(interface, 16).ok()?,
            flags: u32::from_str_radix(flags, 16).ok()?,
        })
    }

    fn is_stable(&self) -> bool {
        self.flags & (TEMPORARY | DUPLICATE) == 0
    }
}

/// The global addresses that will last, given the contents of `/proc/net/if_inet6`.
pub fn stable_ipv6_addresses(if_inet6: &str) -> Vec<IpAddr> {
    if_inet6.lines().filter_map(Assigned::parse).filter(Assigned::is_stable).map(|it| IpAddr::V6(it.ip)).collect()
}

/// Whether this is one of the machine's IPv6 privacy addresses, which the kernel removes after a few days.
pub fn is_temporary(ip: IpAddr) -> bool {
    find_temporary(&if_inet6(), ip).is_some()
}

fn if_inet6() -> String {
    std::fs::read_to_string("/proc/net/if_inet6").unwrap_or_default()
}

fn find_temporary(if_inet6: &str, ip: IpAddr) -> Option<Assigned> {
    if_inet6.lines().filter_map(Assigned::parse).find(|it| IpAddr::V6(it.ip) == ip && it.flags & TEMPORARY != 0)
}

/// The stable address in the same network as a temporary one, which always has a prefix of 64 bits.
fn stable_sibling(if_inet6: &str, ip: IpAddr) -> Option<IpAddr> {
    let temporary = find_temporary(if_inet6, ip)?;
    let network = |it: &Assigned| (it.interface, u128::from(it.ip) >> 64);
    let mut all = if_inet6.lines().filter_map(Assigned::parse);
    all.find(|it| it.is_stable() && network(it) == network(&temporary)).map(|it| IpAddr::V6(it.ip))
}

/// Returns the source address for traffic to the first of `addresses` that has a route. The kernel may prefer a
/// temporary address, but callers store the result, so they get the stable one in that network if there is one.
pub fn source_address(addresses: &[String]) -> Option<IpAddr> {
    let mut nodes = addresses.iter().filter_map(|address| address.to_socket_addrs().ok()).flatten();
    let found = nodes.find_map(|node| {
        let socket = UdpSocket::bind(if node.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
        socket.connect(node).and_then(|()| socket.local_addr()).ok()
    });
    found.map(|own| stable_sibling(&if_inet6(), own.ip()).unwrap_or(own.ip()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_temporary_address_gives_way_to_the_stable_one_in_its_network() {
        let table = "fd000000000000010000000000000001 02 40 00 80 eth0\n\
                     fd000000000000000000000000000003 03 40 00 80 eth1\n\
                     fd00000000000000000000000000aaaa 02 40 00 01 eth0\n\
                     fd00000000000000000000000000bbbb 02 40 00 21 eth0\n\
                     fd000000000000000000000000000002 02 40 00 00 eth0\n\
                     fd00000000000002000000000000cccc 02 40 00 01 eth0\n";
        let ip = |text: &str| text.parse::<IpAddr>().expect("an address");
        assert_eq!(stable_sibling(table, ip("fd00::bbbb")), Some(ip("fd00::2")));
        for kept in ["fd00::3", "fd00:0:0:2::cccc", "10.0.0.1"] {
            assert_eq!(stable_sibling(table, ip(kept)), None, "{kept}");
        }
        assert_eq!(stable_ipv6_addresses(table), ["fd00:0:0:1::1", "fd00::3", "fd00::2"].map(ip));
    }
}
