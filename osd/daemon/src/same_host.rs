//! The way between processes of one host: an abstract Unix socket beside the TCP port. It costs less than TCP and asks for no configuration, since its name
//! follows from what the cluster view says of an OSD's process. Each process draws its boot id anew, so a name never leads to another one. Who finds nobody under it
//! (the OSD is on another host or in another network namespace) takes TCP.
//! `client/src/shell/same_host.rs` makes the same name. Why so: docs/internals/osd.md#sockets-and-tls.

use ashlar_trust::same_host::TrustedUsers;
use ashlar_types::{BootId, ClusterId, OsdId};
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};
use tokio::net::UnixStream;

pub(crate) fn name(cluster: ClusterId, osd: OsdId, boot: BootId) -> String {
    format!("ashlar/{cluster}/{osd}/{boot}")
}

pub(crate) fn listen(name: &str) -> io::Result<UnixListener> {
    UnixListener::bind_addr(&SocketAddr::from_abstract_name(name)?)
}

/// Fails unless one of `users` listens, because any local user can bind an abstract name.
pub(crate) async fn connect(name: &str, users: TrustedUsers) -> io::Result<UnixStream> {
    let stream = UnixStream::connect(format!("\0{name}")).await?;
    if users.contains(stream.peer_cred()?.uid()) { Ok(stream) } else { Err(io::ErrorKind::PermissionDenied.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_is_the_one_that_clients_look_for() {
        let name = name(ClusterId(0xabcd), OsdId(3), BootId(u64::MAX));
        assert_eq!(name, "ashlar/0000000000000000000000000000abcd/osd.3/boot.18446744073709551615");
    }

    #[tokio::test]
    async fn a_name_leads_to_its_process_and_to_nobody_once_that_has_ended() {
        let name = name(ClusterId(1), OsdId(1), BootId(u64::from(std::process::id())));
        let users = TrustedUsers::of(None);
        assert!(connect(&name, users).await.is_err(), "nobody has it yet");
        let listener = listen(&name).expect("a free name");
        assert!(listen(&name).is_err(), "it is taken");
        connect(&name, users).await.expect("it leads there");
        drop(listener);
        assert!(connect(&name, users).await.is_err(), "nothing is left of it");
    }
}
