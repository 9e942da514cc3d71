//! Connections to a metadata node, for clients and for other nodes: plain, or with TLS.

use crate::liveness::{Liveness, Observed, PING_AFTER};
use crate::resolver;
use ashlar_trust::{Credentials, Distrust, JoinToken, Role, TrustError, server_name, unix_now};
use ashlar_types::BoxFuture;
use hyper_util::rt::TokioIo;
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::{TlsConnector, rustls};
use tonic::transport::{Channel, Endpoint};

/// A refused connection says so at once; this is for hosts that don't answer at all.
const CONNECT_LIMIT: Duration = Duration::from_secs(1);
/// The kernel of a stalled node still acknowledges packets. Only a lost host or path does not, and ends the connection.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(2);
/// How long a stalled node may take for a handshake or a ping. Callers turn to other nodes much earlier.
const STALL_MAX: Duration = Duration::from_secs(40);
/// Fits IPv6's smallest MTU of 1,280 bytes.
const SEGMENT_BYTES_MAX: u32 = 1220;

/// As whom to connect.
#[derive(Clone, Debug)]
pub enum Security {
    Plaintext,
    Member(Credentials),
    Joining(JoinToken),
}

#[derive(Debug, thiserror::Error)]
pub enum DialError {
    #[error("it is not an address like HOST:PORT")]
    Address,
    #[error(transparent)]
    Network(Box<dyn std::error::Error + Send + Sync>),
    #[error(transparent)]
    Untrusted(#[from] Untrusted),
}

/// Why two sides that reach each other don't talk. Trying again doesn't help.
#[derive(Debug, thiserror::Error)]
pub enum Untrusted {
    #[error(transparent)]
    Own(TrustError),
    #[error(transparent)]
    Peer(Box<Distrust>),
    #[error("the peer does not use TLS; it may be a metadata node without `credentials` ({0})")]
    NoTls(rustls::Error),
    /// In the node's words.
    #[error("{0}")]
    Rejected(String),
}

pub fn dial<'a>(address: &'a str, security: &'a Security) -> BoxFuture<'a, Result<Channel, DialError>> {
    Box::pin(async move { Ok(dial_observed(address, security).await?.0) })
}

/// A channel, with the state and the local address of its first connection.
pub(crate) type Dialled = (Channel, Arc<Liveness>, IpAddr);

pub(crate) fn dial_observed<'a>(address: &'a str, security: &'a Security) -> BoxFuture<'a, Result<Dialled, DialError>> {
    Box::pin(async move {
        let endpoint = endpoint(address).ok_or(DialError::Address)?;
        if let Security::Member(credentials) = security {
            // The node would refuse it too, but TLS has no words for why.
            credentials.check_time(unix_now()).map_err(Untrusted::Own)?;
        }
        // The first handshake is made here, where its error keeps its type; tonic makes the later ones when the connection has broken.
        let first = tokio::time::timeout(STALL_MAX, open(address, security)).await.map_err(network)?;
        let first = first.map_err(classify)?;
        let (liveness, local_address, mut first) = (first.liveness.clone(), first.local_address, Some(first));
        let (address, security) = (address.to_owned(), security.clone());
        let connector = tower::service_fn(move |_| {
            let (first, address, security) = (first.take(), address.clone(), security.clone());
            async move {
                match first {
                    Some(stream) => Ok(TokioIo::new(stream)),
                    None => open(&address, &security).await.map(TokioIo::new),
                }
            }
        });
        Ok((endpoint.connect_with_connector(connector).await.map_err(network)?, liveness, local_address))
    })
}

async fn open(address: &str, security: &Security) -> io::Result<Observed> {
    let stream = connect(address).await?;
    let local_address = stream.local_addr()?.ip();
    let socket = SockRef::from(&stream);
    // Keepalive covers the handshake, during which nothing else may be in flight.
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(CONNECT_LIMIT).with_interval(CONNECT_LIMIT))?;
    socket.set_tcp_user_timeout(Some(UNACKNOWLEDGED_MAX))?;
    let config = match security {
        Security::Plaintext => return Ok(Observed::new(stream, local_address)),
        Security::Joining(token) => token.client_config(),
        Security::Member(credentials) => credentials.client_config(Role::Mds),
    };
    Ok(Observed::new(TlsConnector::from(config).connect(server_name(), stream).await?, local_address))
}

/// Tries the addresses of a name in turn. They share the timeout, so that one that never answers does not hide the others.
pub(crate) async fn connect(address: &str) -> io::Result<TcpStream> {
    let candidates = resolver::SYSTEM.resolve(address).await?;
    let limit = CONNECT_LIMIT / u32::try_from(candidates.len()).unwrap_or(u32::MAX).max(1);
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the host name does not resolve to an address");
    for candidate in candidates {
        match tokio::time::timeout(limit, connect_with_small_packets(candidate)).await {
            Ok(Ok(stream)) => return stream.set_nodelay(true).map(|()| stream),
            Ok(Err(error)) => failure = error,
            Err(elapsed) => failure = elapsed.into(),
        }
    }
    Err(failure)
}

/// Limits the packets of both directions, so that views, reports and Raft's log cross a path with a wrong MTU. Otherwise
/// heartbeats would pass it, and the first long message would block them.
async fn connect_with_small_packets(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if !address.ip().is_loopback()
        && let Err(error) = SockRef::from(&socket).set_tcp_mss(SEGMENT_BYTES_MAX)
    {
        tracing::debug!(%error, "cannot limit the size of TCP segments");
    }
    socket.connect(address).await
}

fn classify(error: io::Error) -> DialError {
    let Some(tls) = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) else {
        return network(error);
    };
    match (Distrust::of(tls), tls) {
        (Some(distrust), _) => Untrusted::Peer(Box::new(distrust.clone())).into(),
        (None, rustls::Error::InvalidMessage(_)) => Untrusted::NoTls(tls.clone()).into(),
        (None, _) => network(error),
    }
}

fn network(error: impl std::error::Error + Send + Sync + 'static) -> DialError {
    DialError::Network(Box::new(error))
}

pub(crate) fn endpoint(address: &str) -> Option<Endpoint> {
    let (host, port) = address.rsplit_once(':')?;
    if host.is_empty() || port.parse::<u16>().is_err() {
        return None;
    }
    let endpoint = Endpoint::from_shared(format!("http://{address}")).ok()?;
    Some(
        endpoint
            .connect_timeout(CONNECT_LIMIT)
            .http2_keep_alive_interval(PING_AFTER)
            .keep_alive_timeout(STALL_MAX)
            .keep_alive_while_idle(true),
    )
}
