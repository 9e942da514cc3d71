//! Connections: how many, how long they may dawdle, and how they end.

use super::enter::FORWARDED_PROTO;
use super::tls::{Established, establish};
use axum::Router;
use axum::body::Body;
use axum::http::{HeaderValue, Request};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use hyper_util::service::TowerToHyperService;
use rustls::ServerConfig;
use std::future::Future;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};
use tower::ServiceExt;

/// Until a request's head is there, also the first and the next one of a connection: who sends it byte by byte holds no place for long.
const HEAD_PATIENCE: Duration = Duration::from_secs(60);
/// After a connection could not be taken: mostly for want of descriptors, which end with other connections.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Where a request comes from; among its extensions.
#[derive(Clone, Copy, Debug)]
pub struct Peer(pub IpAddr);

#[derive(Clone, Copy, Debug)]
pub struct ServeLimits {
    /// More wait in the kernel until one ends.
    pub connections_max: usize,
    /// For requests under way when the service is asked to end.
    pub shutdown_grace: Duration,
}

/// Serves until `ended`, then finishes what it has begun. Serves HTTPS if `tls` is set.
pub async fn serve(
    listener: TcpListener,
    tls: Option<Arc<ServerConfig>>,
    routes: Router,
    limits: ServeLimits,
    ended: impl Future<Output = ()>,
) {
    let connections = GracefulShutdown::new();
    let places = Arc::new(Semaphore::new(limits.connections_max));
    // Dropped at shutdown, so that unfinished handshakes do not delay it.
    let accepting = watch::Sender::new(());
    let mut ended = std::pin::pin!(ended);
    loop {
        let next = async {
            let place = places.clone().acquire_owned().await.expect("never closed");
            (place, listener.accept().await)
        };
        let (place, accepted) = tokio::select! {
            next = next => next,
            () = &mut ended => break,
        };
        let (stream, peer) = match accepted {
            Ok((stream, address)) => (stream, Peer(address.ip())),
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        // Without it answers still arrive, only later.
        let _ = stream.set_nodelay(true);
        let established = establish(stream, routes.clone(), tls.clone());
        let (watcher, mut accepting) = (connections.watcher(), accepting.subscribe());
        tokio::spawn(async move {
            let established = tokio::select! {
                biased;
                established = established => established,
                _ = accepting.changed() => return,
            };
            match established {
                Ok(connection) => serve_connection(connection, peer, watcher).await,
                Err(error) => tracing::debug!(peer = %peer.0, %error, "TLS handshake failed"),
            }
            drop(place);
        });
    }
    drop((listener, accepting));
    if tokio::time::timeout(limits.shutdown_grace, connections.shutdown()).await.is_err() {
        tracing::warn!("aborting the requests that did not finish within the shutdown grace period");
    }
}

async fn serve_connection(connection: Established, peer: Peer, watcher: Watcher) {
    let Established { stream, routes, is_tls } = connection;
    let service = routes.map_request(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(peer);
        if is_tls {
            // Links and the catalog take their scheme from this header, as they do behind a proxy.
            request.headers_mut().insert(FORWARDED_PROTO, HeaderValue::from_static("https"));
        }
        request.map(Body::new)
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEAD_PATIENCE);
    let connection = http.serve_connection(TokioIo::new(stream), TowerToHyperService::new(service));
    if let Err(error) = watcher.watch(connection).await {
        tracing::debug!(peer = %peer.0, %error, "HTTP connection failed");
    }
}
