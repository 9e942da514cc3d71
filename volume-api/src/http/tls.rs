//! Starts TLS on an accepted connection.

use super::HEALTH_CHECK_PATH;
use crate::core::Fault;
use axum::Router;
use axum::routing::any_service;
use rustls::ServerConfig;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

/// Limits how long a silent client occupies a connection slot.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The first byte that a TLS client sends (RFC 8446, 5.1).
const HANDSHAKE_RECORD: u8 = 22;

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// A connection that is ready for HTTP requests, and the routes that it may use.
pub(super) struct Established {
    pub(super) stream: Box<dyn Stream>,
    pub(super) routes: Router,
    pub(super) is_tls: bool,
}

/// Performs the TLS handshake if `tls` is set.
pub(super) async fn establish(
    stream: TcpStream,
    routes: Router,
    tls: Option<Arc<ServerConfig>>,
) -> io::Result<Established> {
    match tls {
        Some(config) => tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake(stream, routes, config)).await?,
        None => Ok(Established { stream: Box::new(stream), routes, is_tls: false }),
    }
}

async fn handshake(stream: TcpStream, routes: Router, config: Arc<ServerConfig>) -> io::Result<Established> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    if first != [HANDSHAKE_RECORD] {
        return Ok(Established { stream: Box::new(stream), routes: plaintext_routes(routes), is_tls: false });
    }
    let stream = TlsAcceptor::from(config).accept(stream).await?;
    Ok(Established { stream: Box::new(stream), routes, is_tls: true })
}

/// Health checks carry no secrets, so they need no CA file. Other requests fail: a redirect would hide that the client
/// sends its password in the clear.
fn plaintext_routes(routes: Router) -> Router {
    let reject = async || Fault::bad_request("This port serves HTTPS. Change http:// to https:// in the URL.");
    Router::new().route(HEALTH_CHECK_PATH, any_service(routes)).fallback(reject)
}
