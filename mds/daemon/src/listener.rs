//! Accepts connections and finds out who they are from. TLS and plain HTTP/2 share the port and differ in their first byte: so a cluster
//! can change over while it runs, and who comes without TLS is told why that fails.

use crate::caller::{Caller, Peer};
use crate::enrolment::REQUEST_BYTES_MAX;
use crate::lockouts::Lockouts;
use crate::node_thread::NodeHandle;
use ashlar_trust::{Certificate, Credentials, unix_now};
use ashlar_wire_control::LockoutNotice;
use rustix::process::{Resource, getrlimit};
use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_stream::StreamExt;
use tonic::transport::server::{Connected, TcpIncoming};

/// RFC 8446, 5.1.
const TLS_HANDSHAKE: u8 = 22;
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(5);
/// Connections in their handshake or without a certificate. Beyond these the oldest is dropped, so they keep nobody else out.
/// All daemons of a large cluster connect at once after a failover, and a dropped handshake would only be repeated.
const UNPROVEN_MAX: u64 = 4096;
/// Enough to show a token.
const ANONYMOUS_LIFETIME: Duration = Duration::from_secs(30);
/// Handshakes that begin before the established connections get another turn. The others wait in the kernel's queue.
const ACCEPTS_PER_TURN: u64 = 4;
/// After a failed `accept`, which is mostly for want of descriptors.
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub(crate) struct Door {
    pub(crate) credentials: Option<Credentials>,
    pub(crate) allows_plaintext: bool,
    pub(crate) lockouts: Arc<Lockouts>,
    /// `None` before the node has started.
    pub(crate) node: Option<NodeHandle>,
}

impl Door {
    /// Listens for as long as it is polled.
    pub(crate) async fn serve(self, mut incoming: TcpIncoming, server: mpsc::Sender<io::Result<Connection>>) {
        let mut unproven: VecDeque<JoinHandle<()>> = VecDeque::new();
        let mut count = 0u64;
        // Half of the descriptors stay for the store and for those who have a certificate.
        let unproven_max = getrlimit(Resource::Nofile).current.map_or(UNPROVEN_MAX, |most| UNPROVEN_MAX.min(most / 2));
        while let Some(accepted) = incoming.next().await {
            count += 1;
            if count.is_multiple_of(ACCEPTS_PER_TURN) {
                tokio::task::yield_now().await;
            }
            let stream = match accepted {
                Ok(stream) => stream,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
            };
            while unproven.front().is_some_and(JoinHandle::is_finished) {
                unproven.pop_front();
            }
            if unproven.len() as u64 >= unproven_max {
                unproven.retain(|task| !task.is_finished());
            }
            if unproven.len() as u64 >= unproven_max
                && let Some(oldest) = unproven.pop_front()
            {
                oldest.abort();
            }
            let (door, server) = (self.clone(), server.clone());
            unproven.push_back(tokio::spawn(async move {
                let from = stream.peer_addr().ok();
                if let Err(error) = door.let_in(stream, server).await {
                    // No louder, or anybody could fill the log.
                    tracing::debug!(?from, %error, "dropped an unauthenticated connection");
                }
            }));
        }
    }

    /// An anonymous connection is passed on through a pipe and lasts no longer than this future.
    async fn let_in(&self, stream: TcpStream, server: mpsc::Sender<io::Result<Connection>>) -> io::Result<()> {
        let Connection { mut stream, caller } = timeout(HANDSHAKE_LIMIT, self.greet(stream)).await??;
        if !caller.is_anonymous() {
            drop(server.send(Ok(Connection { stream, caller })).await);
            return Ok(());
        }
        let (mut ours, theirs) = tokio::io::duplex(REQUEST_BYTES_MAX);
        drop(server.send(Ok(Connection { stream: Box::pin(theirs), caller })).await);
        timeout(ANONYMOUS_LIFETIME, tokio::io::copy_bidirectional(&mut stream, &mut ours)).await?.map(drop)
    }

    async fn greet(&self, stream: TcpStream) -> io::Result<Connection> {
        let source = stream.peer_addr()?.ip();
        let plain = Caller::Plaintext(source);
        let Some(credentials) = &self.credentials else {
            return Ok(Connection { stream: Box::pin(stream), caller: plain });
        };
        let mut first = [0];
        stream.peek(&mut first).await?;
        if first == [LockoutNotice::FIRST_BYTE] {
            let notice = LockoutNotice::receive(stream).await?;
            let authority =
                if credentials.trusts(notice.authority) { notice.authority } else { credentials.authority() };
            self.lockouts.on_notice(notice, source, authority, unix_now());
            return Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "the peer reports that it cannot authenticate",
            ));
        }
        if first != [TLS_HANDSHAKE] {
            let caller = if self.allows_plaintext { plain } else { Caller::Stranger };
            return Ok(Connection { stream: Box::pin(stream), caller });
        }
        // Callers give a slow node up and dial again. If each that has left still cost a handshake, those that are here would wait behind
        // ever more of them, until they leave too.
        if stream.ready(Interest::READABLE).await?.is_read_closed() {
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the peer disconnected before the handshake"));
        }
        let replacement = self.node.as_ref().and_then(NodeHandle::replacement);
        let config = credentials.node_server_config(replacement.as_ref().map(|replacement| &replacement.certificates));
        let stream = TlsAcceptor::from(config).accept(stream).await?;
        let session = stream.get_ref().1;
        let caller = match Certificate::of_peer(session).zip(credentials.issuer_of_peer(session)) {
            Some((certificate, issuer)) => {
                Caller::Certified(Arc::new(Peer { certificate, issuer, own: credentials.clone(), administrator: None }))
            }
            None => Caller::Newcomer,
        };
        Ok(Connection { stream: Box::pin(stream), caller })
    }
}

trait Duplex: AsyncRead + AsyncWrite + Send {}

impl<T: AsyncRead + AsyncWrite + Send> Duplex for T {}

/// tonic hands its [`Caller`] to each call that comes by it.
pub(crate) struct Connection {
    stream: Pin<Box<dyn Duplex>>,
    caller: Caller,
}

impl Connected for Connection {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.stream.as_mut().poll_read(cx, into)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.stream.as_mut().poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.as_mut().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.as_mut().poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_trust::{Authority, Identity, Role, server_name};
    use ashlar_types::ClusterId;
    use std::io::Read;
    use tokio_rustls::rustls::ClientConnection;

    #[tokio::test]
    async fn no_handshake_is_begun_with_a_caller_that_has_left() {
        let (folder, cluster) = (tempfile::tempdir().expect("a folder"), ClusterId(1));
        let identity = Identity::new(cluster, Role::Mds, "h1".parse().expect("a name"));
        let authority = Authority::generate(cluster).expect("a CA");
        let credentials = authority.issue(&identity, 3600, &folder.path().join("mds.pem")).expect("issued");
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let mut caller = std::net::TcpStream::connect(listener.local_addr().expect("bound")).expect("it listens");
        let mut tls = ClientConnection::new(credentials.client_config(Role::Mds), server_name()).expect("a client");
        tls.write_tls(&mut caller).expect("the hello is sent");
        caller.shutdown(std::net::Shutdown::Write).expect("connected");
        let (stream, _) = listener.accept().expect("it has connected");
        stream.set_nonblocking(true).expect("a socket");
        let stream = TcpStream::from_std(stream).expect("a runtime");
        while !stream.ready(Interest::READABLE).await.expect("a socket").is_read_closed() {
            tokio::task::yield_now().await;
        }

        let door =
            Door { credentials: Some(credentials), allows_plaintext: false, lockouts: Arc::default(), node: None };
        assert!(door.greet(stream).await.is_err());
        assert_eq!(caller.read(&mut [0; 1]).unwrap_or(0), 0, "no answer was computed");
    }
}
