//! NBD's listening sockets outlive a crash in the service manager's descriptor store (sd_pid_notify_with_fds(3), sd_listen_fds(3)).
//! A client that connects again then waits in their backlog for the next process. Refused, QEMU would sleep for a second, then for two.

use listenfd::ListenFd;
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use std::ffi::OsStr;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// A service manager that takes no message for so long is done without.
const PATIENCE: Duration = Duration::from_secs(1);

/// What the service manager has kept of an earlier process.
#[derive(Debug, Default)]
pub struct Kept {
    pub tcp: Option<OwnedFd>,
    pub unix: Option<OwnedFd>,
}

/// It changes the environment, so it is called before there are threads.
pub fn take() -> Kept {
    let (mut passed, mut kept) = (ListenFd::from_env(), Kept::default());
    // Their order is not promised. One of another kind stays where it is.
    for index in 0..passed.len() {
        if let Ok(Some(tcp)) = passed.take_tcp_listener(index) {
            kept.tcp = tcp.set_nonblocking(true).ok().map(|()| tcp.into());
        } else if let Ok(Some(unix)) = passed.take_unix_listener(index) {
            kept.unix = unix.set_nonblocking(true).ok().map(|()| unix.into());
        }
    }
    kept
}

/// Has these kept instead of all earlier ones, if there is a service manager. The gateway serves all the same if that fails.
pub fn keep(listeners: io::Result<Vec<OwnedFd>>) {
    let Some(address) = std::env::var_os("NOTIFY_SOCKET") else { return };
    if let Err(error) = listeners.and_then(|listeners| tell(&address, &listeners)) {
        tracing::warn!(
            %error,
            "cannot store the NBD sockets with the service manager; clients will wait longer after a crash"
        );
    }
}

/// They are kept for a crash only: after a stop, the next process may be one that wants the port at another address, or can't take them.
pub fn release() {
    keep(Ok(Vec::new()));
}

fn tell(address: &OsStr, listeners: &[OwnedFd]) -> io::Result<()> {
    let address = match address.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(address),
    }?;
    let manager = UnixDatagram::unbound()?;
    manager.connect_addr(&address)?;
    manager.set_write_timeout(Some(PATIENCE))?;
    manager.send(b"FDSTOREREMOVE=1\nFDNAME=nbd")?;
    for listener in listeners {
        let (mut space, one) = ([MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))], [listener.as_fd()]);
        let mut control = SendAncillaryBuffer::new(&mut space);
        assert!(control.push(SendAncillaryMessage::ScmRights(&one)), "the space is made for it");
        sendmsg(&manager, &[IoSlice::new(b"FDSTORE=1\nFDNAME=nbd")], &mut control, SendFlags::empty())?;
    }
    Ok(())
}
