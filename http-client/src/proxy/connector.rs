//! Opens connections for hyper's client: directly, to a proxy that forwards http requests, or through a proxy's tunnel for https.

use super::{Proxies, is_https};
use crate::https;
use hyper::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::net::TcpStream;
use tower::{Service, ServiceExt};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The transport below the TLS session with the destination.
#[derive(Clone, Debug)]
pub struct ProxyConnector {
    proxies: Arc<Proxies>,
    direct: HttpConnector,
    to_proxy: https::Connector,
}

impl ProxyConnector {
    /// Returns a connector for http and https that uses `tls` for destinations, and for proxies with an https URL.
    pub fn with_tls(proxies: Arc<Proxies>, tls: ClientConfig) -> HttpsConnector<ProxyConnector> {
        let builder = || https::connector_builder(tls.clone());
        let mut direct = HttpConnector::new();
        direct.enforce_http(false);
        builder().wrap_connector(ProxyConnector { proxies, direct, to_proxy: builder().build() })
    }

    async fn connect(self, destination: Uri) -> Result<Stream, BoxError> {
        let Some(proxy) = self.proxies.route(&destination)?.cloned() else {
            let io = MaybeHttpsStream::Http(self.direct.oneshot(destination).await?);
            return Ok(Stream { io, is_forwarded: false });
        };
        if !is_https(&destination) {
            return Ok(Stream { io: self.to_proxy.oneshot(proxy.uri).await?, is_forwarded: true });
        }
        let mut tunnel = Tunnel::new(proxy.uri, self.to_proxy);
        if let Some(authorization) = proxy.authorization {
            tunnel = tunnel.with_auth(authorization);
        }
        Ok(Stream { io: tunnel.oneshot(destination).await?, is_forwarded: false })
    }
}

impl Service<Uri> for ProxyConnector {
    type Response = Stream;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Stream, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, destination: Uri) -> Self::Future {
        Box::pin(self.clone().connect(destination))
    }
}

/// A connection that tells hyper whether its requests need the whole URL, as a forwarding proxy does.
#[derive(Debug)]
pub struct Stream {
    io: MaybeHttpsStream<TokioIo<TcpStream>>,
    is_forwarded: bool,
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_forwarded)
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(context, buffer)
    }
}

impl Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, buffer)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}
