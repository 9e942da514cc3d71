//! Listening sockets.

use super::link::Link;
use super::tls::TlsServer;
use super::{Server, Shared, connection};
use rustix::net::sockopt;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixListener, UnixStream};
use tokio::task::JoinHandle;

/// Connections that wait to be accepted: all guests of a host come back at once after a crash. The kernel cuts it to its own limit.
const BACKLOG: u32 = 4096;
/// After a failed accept (no file descriptors left, say) before the next; else the loop would spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// A silent client's host is asked whether it lives, and given up after two minutes without an answer.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
const KEEPALIVE_PROBES: u32 = 4;

/// How to listen at an address.
#[derive(Debug, Default)]
pub struct Listen {
    /// With it, clients get nothing without TLS; without it, none get TLS.
    pub tls: Option<TlsServer>,
    /// A predecessor's socket, used if it has the address that is asked for.
    pub inherited: Option<OwnedFd>,
}

pub(super) struct Listener {
    pub socket: OwnedFd,
    pub accepting: JoinHandle<()>,
    file: Option<PathBuf>,
}

impl Listener {
    pub async fn close(self) {
        self.accepting.abort();
        // It was cancelled, and its socket is closed.
        let _ = self.accepting.await;
        // Somebody else may have removed it already, which is as good.
        let _ = self.file.map(std::fs::remove_file);
    }
}

impl Server {
    /// Serves TCP connections from now on; returns the address, with its port where 0 was asked for.
    pub async fn listen_tcp(&self, address: SocketAddr, how: Listen) -> io::Result<SocketAddr> {
        let fits = |has: SocketAddr| has.ip() == address.ip() && [0, has.port()].contains(&address.port());
        let inherited = how.inherited.map(std::net::TcpListener::from).filter(|old| old.local_addr().is_ok_and(fits));
        let listener = inherited.map_or_else(|| bind_tcp(address), TcpListener::from_std)?;
        let (address, socket) = (listener.local_addr()?, listener.as_fd().try_clone_to_owned()?);
        let shared = self.shared.clone();
        let accepting = tokio::spawn(async move {
            loop {
                let accepted = listener.accept().await;
                admit(&shared, accepted.map(|(stream, _)| prepare(&stream).and_then(|()| Link::tcp(stream))), &how.tls)
                    .await;
            }
        });
        self.shared.add_listener(Listener { socket, accepting, file: None });
        Ok(address)
    }

    /// Serves connections to a Unix socket from now on. A socket file that nobody listens on is replaced; it is removed
    /// again at shutdown.
    pub async fn listen_unix(&self, path: &Path, how: Listen) -> io::Result<()> {
        let fits = |has: std::os::unix::net::SocketAddr| has.as_pathname() == Some(path) && path.exists();
        let inherited = how.inherited.map(std::os::unix::net::UnixListener::from);
        let listener = match inherited.filter(|old| old.local_addr().is_ok_and(fits)) {
            Some(inherited) => UnixListener::from_std(inherited)?,
            None => bind_unix(path).await?,
        };
        let (shared, socket) = (self.shared.clone(), listener.as_fd().try_clone_to_owned()?);
        let accepting = tokio::spawn(async move {
            loop {
                let accepted = listener.accept().await;
                admit(&shared, accepted.map(|(stream, _)| Link::unix(stream)), &how.tls).await;
            }
        });
        self.shared.add_listener(Listener { socket, accepting, file: Some(path.to_owned()) });
        Ok(())
    }

    /// Copies of the listening sockets, for whoever keeps them for a successor.
    pub fn listeners(&self) -> io::Result<Vec<OwnedFd>> {
        let listeners = self.shared.listeners.lock().expect("nobody panics with it");
        listeners.iter().map(|listener| listener.socket.try_clone()).collect()
    }
}

impl Shared {
    fn add_listener(&self, listener: Listener) {
        self.listeners.lock().expect("nobody panics with it").push(listener);
    }

    pub(super) fn take_listeners(&self) -> Vec<Listener> {
        std::mem::take(&mut self.listeners.lock().expect("nobody panics with it"))
    }
}

fn bind_tcp(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// "both the client and server SHOULD disable Nagle's algorithm". Keep-alive finds hosts that vanished without a word, whose
/// connections would hold their devices for ever.
fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(stream, KEEPALIVE_PROBES)?;
    sockopt::set_socket_keepalive(stream, true)?;
    Ok(())
}

/// The outer error is the listener's, the inner one that of a client that is gone already.
async fn admit(shared: &Arc<Shared>, accepted: io::Result<io::Result<Link>>, tls: &Option<TlsServer>) {
    match accepted {
        Ok(Ok(link)) => {
            let (origin, shaking) = (link.peer.origin, shared.handshakes.subscribe());
            let spawn = |place| {
                tokio::spawn(connection::serve(shared.clone(), place, link, tls.clone(), shaking)).abort_handle()
            };
            if !shared.registry.admit(spawn) {
                tracing::info!(
                    ?origin,
                    connections_max = shared.limits.connections_max,
                    "NBD connection refused: too many connections"
                );
            }
        }
        Ok(Err(_)) => {}
        Err(error) => {
            tracing::warn!(%error, "an NBD connection could not be accepted");
            tokio::time::sleep(ACCEPT_PAUSE).await;
        }
    }
    // Accepted faster than handshakes are computed, newcomers would push each other out before any of them is through.
    if let Some(tls) = tls {
        tls.caught_up().await;
    }
    // In a flood of connections, requests of the established ones wait for one of them and not for a batch.
    tokio::task::yield_now().await;
}

/// Binds, replacing a socket file that a process left behind.
async fn bind_unix(path: &Path) -> io::Result<UnixListener> {
    match UnixListener::bind(path) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            match UnixStream::connect(path).await {
                Err(refused) if refused.kind() == io::ErrorKind::ConnectionRefused => std::fs::remove_file(path)?,
                _ => return Err(error),
            }
            UnixListener::bind(path)
        }
        bound => bound,
    }
}
