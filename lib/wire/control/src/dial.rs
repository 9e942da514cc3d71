//! Connections to a metadata node, for clients and for other nodes: plain, or with TLS.

use crate::resolver;
use ashlar_trust::{Credentials, Distrust, JoinToken, Role, TrustError, server_name, unix_now};
use ashlar_types::BoxFuture;
use hyper_util::rt::TokioIo;
use socket2::SockRef;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::client::TlsStream;
use tokio_rustls::{TlsConnector, rustls};
use tonic::transport::{Channel, Endpoint};

/// A refused connection says so at once; this is for hosts that don't answer at all.
const CONNECT_LIMIT: Duration = Duration::from_secs(1);
/// A node that is stopped but not closed is given up after both of these, which leaves half a second of two to find its successor.
const PING_AFTER: Duration = Duration::from_millis(500);
const PING_LIMIT: Duration = Duration::from_secs(1);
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
    Box::pin(async move {
        let endpoint = endpoint(address).ok_or(DialError::Address)?;
        let config = match security {
            Security::Plaintext => {
                let address = address.to_owned();
                let connector = tower::service_fn(move |_| {
                    let address = address.clone();
                    async move { connect(&address).await.map(TokioIo::new) }
                });
                return endpoint.connect_with_connector(connector).await.map_err(network);
            }
            Security::Joining(token) => token.client_config(),
            Security::Member(credentials) => {
                // The node would refuse it too, but TLS has no words for why.
                credentials.check_time(unix_now()).map_err(Untrusted::Own)?;
                credentials.client_config(Role::Mds)
            }
        };
        // The first handshake is made here, where its error keeps its type; tonic makes the later ones when the connection has broken.
        let first = tokio::time::timeout(CONNECT_LIMIT, handshake(address, config.clone())).await.map_err(network)?;
        let mut first = Some(first.map_err(classify)?);
        let (address, security) = (address.to_owned(), security.clone());
        let connector = tower::service_fn(move |_| {
            let (first, address) = (first.take(), address.clone());
            let config = match &security {
                Security::Member(credentials) => credentials.client_config(Role::Mds),
                _ => config.clone(),
            };
            async move {
                match first {
                    Some(stream) => Ok(TokioIo::new(stream)),
                    None => handshake(&address, config).await.map(TokioIo::new),
                }
            }
        });
        endpoint.connect_with_connector(connector).await.map_err(network)
    })
}

async fn handshake(address: &str, config: Arc<rustls::ClientConfig>) -> io::Result<TlsStream<TcpStream>> {
    TlsConnector::from(config).connect(server_name(), connect(address).await?).await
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
            .keep_alive_timeout(PING_LIMIT)
            .keep_alive_while_idle(true),
    )
}
