//! Opens connections for hyper's client: directly, to a proxy that forwards http requests, or through a proxy's tunnel for https.

use super::{Proxies, is_https};
use crate::error::BoxError;
use hyper::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder, MaybeHttpsStream};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use socket2::SockRef;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep};
use tower::{Service, ServiceExt};

/// Without this limit the kernel takes megabytes at once, and a slow upload would then look like a stalled one.
const UNSENT_BYTES_MAX: u32 = 64 << 10;

/// The transport below the TLS session with the destination.
#[derive(Clone, Debug)]
pub struct ProxyConnector {
    proxies: Arc<Proxies>,
    direct: HttpConnector,
    to_proxy: HttpsConnector<HttpConnector>,
    stall_timeout: Option<Duration>,
}

impl ProxyConnector {
    /// Returns a connector for http and https that uses `tls` for destinations, and for proxies with an https URL. A
    /// connection fails once no data has moved on it for `stall_timeout`.
    pub fn with_tls(
        proxies: Arc<Proxies>,
        tls: ClientConfig,
        stall_timeout: Option<Duration>,
    ) -> HttpsConnector<ProxyConnector> {
        let builder = || HttpsConnectorBuilder::new().with_tls_config(tls.clone()).https_or_http().enable_http1();
        let mut direct = HttpConnector::new();
        direct.enforce_http(false);
        builder().wrap_connector(ProxyConnector { proxies, direct, to_proxy: builder().build(), stall_timeout })
    }

    async fn connect(self, destination: Uri) -> Result<Stream, BoxError> {
        let Some(proxy) = self.proxies.route(&destination)?.cloned() else {
            let io = MaybeHttpsStream::Http(self.direct.oneshot(destination).await?);
            return Ok(Stream::new(io, false, self.stall_timeout));
        };
        if !is_https(&destination) {
            return Ok(Stream::new(self.to_proxy.oneshot(proxy.uri).await?, true, self.stall_timeout));
        }
        let mut tunnel = Tunnel::new(proxy.uri, self.to_proxy);
        if let Some(authorization) = proxy.authorization {
            tunnel = tunnel.with_auth(authorization);
        }
        Ok(Stream::new(tunnel.oneshot(destination).await?, false, self.stall_timeout))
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
        let connecting: Self::Future = Box::pin(self.clone().connect(destination));
        let Some(timeout) = self.stall_timeout else { return connecting };
        Box::pin(async move {
            match tokio::time::timeout(timeout, connecting).await {
                Ok(connected) => connected,
                Err(_) => Err(Box::new(stalled(timeout)) as BoxError),
            }
        })
    }
}

fn stalled(timeout: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("no data was sent or received for {} s", timeout.as_secs()))
}

/// A connection that tells hyper whether its requests need the whole URL, as a forwarding proxy does.
#[derive(Debug)]
pub struct Stream {
    io: MaybeHttpsStream<TokioIo<TcpStream>>,
    is_forwarded: bool,
    /// The stall timeout and its timer.
    stall: Option<(Duration, Pin<Box<Sleep>>)>,
}

impl Stream {
    fn new(io: MaybeHttpsStream<TokioIo<TcpStream>>, is_forwarded: bool, stall_timeout: Option<Duration>) -> Stream {
        let Some(timeout) = stall_timeout else { return Stream { io, is_forwarded, stall: None } };
        let socket: &TcpStream = match &io {
            MaybeHttpsStream::Http(plain) => plain.inner(),
            MaybeHttpsStream::Https(tls) => tls.inner().get_ref().0.inner().inner(),
        };
        // Without the option, only very slow uploads fail.
        let _ = SockRef::from(socket).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
        Stream { io, is_forwarded, stall: Some((timeout, Box::pin(tokio::time::sleep(timeout)))) }
    }

    /// Takes the result of a read or a write. Progress in either direction postpones the deadline of both.
    fn watch<T>(&mut self, context: &mut Context<'_>, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        let Some((timeout, deadline)) = &mut self.stall else { return polled };
        if polled.is_ready() {
            deadline.as_mut().reset(Instant::now() + *timeout);
            return polled;
        }
        deadline.as_mut().poll(context).map(|()| Err(stalled(*timeout)))
    }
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
        let polled = Pin::new(&mut self.io).poll_read(context, buffer);
        self.watch(context, polled)
    }
}

impl Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.io).poll_write(context, buffer);
        self.watch(context, polled)
    }

    // Without vectored writes, hyper copies each body into its own buffer.
    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.io).poll_write_vectored(context, buffers);
        self.watch(context, polled)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}
