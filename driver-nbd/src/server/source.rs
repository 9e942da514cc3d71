//! Finds out whether a client is a process of this host, and whose. For TCP this uses sock_diag(7), which needs no
//! privileges.

use rustix::io::Errno;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, sockopt};
use socket2::SockRef;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Once;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const NLMSG_ERROR: u16 = 2;
const IPPROTO_TCP: u8 = 6;
const TCP_LISTEN: u8 = 10;
const INET_DIAG_CGROUP_ID: u16 = 21;
/// `struct nlmsghdr` and `struct inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 16 + 56;
/// Offsets in a reply, which is a `struct nlmsghdr`, a `struct inet_diag_msg` and attributes.
const KIND: usize = 4;
const ERROR: usize = 16;
const STATE: usize = 17;
const UID: usize = 80;
const INODE: usize = 84;
const ATTRIBUTES: usize = 88;

/// Where a client runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Source {
    /// It may be on this host, but its user is unknown.
    #[default]
    Unknown,
    /// On another host, or in another network namespace.
    Remote,
    Local {
        user: u32,
        holder: Holder,
    },
}

/// What the kernel says about the process at the other end of a local connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    /// `None` if it is in another PID namespace.
    Process(Option<i32>),
    /// TCP tells only the inode of the client's socket, and the id of the control group in which it was created.
    Socket { inode: u32, cgroup: Option<u64> },
}

impl Source {
    pub(super) fn of_tcp(socket: BorrowedFd<'_>) -> Source {
        let socket = SockRef::from(&socket);
        let ends = [socket.peer_addr(), socket.local_addr()].map(|address| address.ok()?.as_socket());
        let [Some(client), Some(server)] = ends else { return Source::Unknown };
        Source::of_connection(client, server)
    }

    /// The source of the TCP connection with these ends.
    pub fn of_connection(client: SocketAddr, server: SocketAddr) -> Source {
        let ip = client.ip().to_canonical();
        match look_up(client, server) {
            Ok(source) => source,
            Err(Errno::NOENT) if !ip.is_loopback() && ip != server.ip().to_canonical() => Source::Remote,
            // The client has gone, or the kernel lacks the module tcp_diag.
            Err(Errno::NOENT) => Source::Unknown,
            Err(error) => {
                static WARNING: Once = Once::new();
                WARNING.call_once(|| tracing::warn!(%error, "cannot learn the user of a TCP client through sock_diag"));
                Source::Unknown
            }
        }
    }

    pub(super) fn of_unix(socket: &tokio::net::UnixStream) -> io::Result<Source> {
        let credentials = socket.peer_cred()?;
        let holder = Holder::Process(credentials.pid().filter(|pid| *pid != 0));
        Ok(Source::Local { user: credentials.uid(), holder })
    }

    /// For a Unix socket that a predecessor has accepted from `user`.
    pub(super) fn of_inherited_unix(socket: impl AsFd, user: u32) -> Source {
        let pid = sockopt::socket_peercred(socket).ok().map(|credentials| credentials.pid.as_raw_nonzero().get());
        Source::Local { user, holder: Holder::Process(pid) }
    }
}

/// Asks for the socket that connects `client` to `server`. The kernel replies before `send` returns.
fn look_up(client: SocketAddr, server: SocketAddr) -> Result<Source, Errno> {
    let (flags, protocol) = (SocketFlags::CLOEXEC, Some(netlink::SOCK_DIAG));
    let kernel = rustix::net::socket_with(AddressFamily::NETLINK, SocketType::DGRAM, flags, protocol)?;
    rustix::net::send(&kernel, &request(client, server), SendFlags::empty())?;
    let mut reply = [0; 1024];
    let (length, _) = rustix::net::recv(&kernel, &mut reply, RecvFlags::DONTWAIT)?;
    parse(&reply[..length]).unwrap_or(Err(Errno::PROTO))
}

fn request(client: SocketAddr, server: SocketAddr) -> Vec<u8> {
    let octets = |address: SocketAddr| match address.ip().to_canonical() {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    };
    let family = if client.ip().to_canonical().is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let interface = if let SocketAddr::V6(client) = client { client.scope_id() } else { 0 };
    let (sequence_and_port, all_states, no_cookie) = ([0; 8], [0xff; 4], [0xff; 8]);
    [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &sequence_and_port,
        &[family.as_raw().to_le_bytes()[0], IPPROTO_TCP, 0, 0],
        &all_states,
        &client.port().to_be_bytes(),
        &server.port().to_be_bytes(),
        &octets(client),
        &octets(server),
        &interface.to_ne_bytes(),
        &no_cookie,
    ]
    .concat()
}

fn field<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

fn parse(reply: &[u8]) -> Option<Result<Source, Errno>> {
    match u16::from_ne_bytes(field(reply, KIND)?) {
        SOCK_DIAG_BY_FAMILY => {}
        NLMSG_ERROR => {
            let code =
                i32::from_ne_bytes(field(reply, ERROR)?).checked_neg().filter(|code| (1..4096).contains(code))?;
            return Some(Err(Errno::from_raw_os_error(code)));
        }
        _ => return None,
    }
    let (user, inode) = (u32::from_ne_bytes(field(reply, UID)?), u32::from_ne_bytes(field(reply, INODE)?));
    // Without a connection, the kernel falls back to a listener on the client's port.
    if *reply.get(STATE)? == TCP_LISTEN {
        return Some(Err(Errno::NOENT));
    }
    // A socket that was closed has no inode, and may be reported as root's. Its requests can still be waiting here.
    if inode == 0 {
        return Some(Ok(Source::Unknown));
    }
    Some(Ok(Source::Local { user, holder: Holder::Socket { inode, cgroup: cgroup(reply.get(ATTRIBUTES..)?) } }))
}

fn cgroup(mut attributes: &[u8]) -> Option<u64> {
    while u16::from_ne_bytes(field(attributes, 2)?) != INET_DIAG_CGROUP_ID {
        let length = usize::from(u16::from_ne_bytes(field(attributes, 0)?));
        attributes = attributes.get(length.max(4).next_multiple_of(4)..)?;
    }
    field(attributes, 4).map(u64::from_ne_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn a_local_client_has_a_user_only_while_it_holds_its_socket() {
        for (listen, connect) in [("127.0.0.1:0", "127.0.0.1"), ("[::1]:0", "::1"), ("[::]:0", "127.0.0.1")] {
            let Ok(listener) = TcpListener::bind(listen) else {
                assert!(listen.starts_with('['), "cannot listen on {listen}");
                eprintln!("skipped {listen}: this host has no IPv6");
                continue;
            };
            let client = TcpStream::connect((connect, listener.local_addr().expect("bound").port())).expect("listens");
            let (accepted, _) = listener.accept().expect("connected");
            let Source::Local { user, holder: Holder::Socket { inode, .. } } = Source::of_tcp(accepted.as_fd()) else {
                panic!("the client of {listen} was not found");
            };
            assert_eq!(user, rustix::process::geteuid().as_raw());
            assert_eq!(u64::from(inode), rustix::fs::fstat(&client).expect("open").st_ino);
            drop(client);
            assert_eq!(Source::of_tcp(accepted.as_fd()), Source::Unknown);
        }
    }

    #[test]
    fn a_listener_is_not_taken_for_the_client() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let server = "127.0.0.1:1".parse().expect("an address");
        assert_eq!(look_up(listener.local_addr().expect("bound"), server), Err(Errno::NOENT));
    }
}
