//! Moves bytes between a link and its socket, with or without TLS.

use crate::protocol::Link;
use bytes::Buf;
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::os::fd::AsFd;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufWriter};
use tokio::net::TcpStream;
use tokio_openssl::SslStream;

/// Finds dead hosts that have turned the keep-alive timer off.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(60)).with_interval(Duration::from_secs(15)).with_retries(4);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
const TLS_RECORD_BYTES: usize = 16 << 10;

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

pub(super) enum Socket {
    Plain(TcpStream),
    /// Without the buffer, each header would be a TLS record of its own.
    Tls(BufWriter<SslStream<TcpStream>>),
}

pub(super) fn configure(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    SockRef::from(socket).set_tcp_keepalive(&KEEPALIVE)
}

impl Socket {
    pub fn tls(stream: SslStream<TcpStream>) -> Socket {
        Socket::Tls(BufWriter::with_capacity(TLS_RECORD_BYTES, stream))
    }

    fn stream(&mut self) -> &mut dyn Stream {
        match self {
            Socket::Plain(stream) => stream,
            Socket::Tls(stream) => stream,
        }
    }

    /// Registers the socket with the current runtime, so that its events wake no other thread.
    pub fn move_here(&mut self) -> io::Result<()> {
        let tcp = match self {
            Socket::Plain(stream) => stream,
            Socket::Tls(stream) => stream.get_mut().get_mut(),
        };
        *tcp = TcpStream::from_std(tcp.as_fd().try_clone_to_owned()?.into())?;
        Ok(())
    }

    pub fn poll_receive(&mut self, cx: &mut Context<'_>, input: &mut bytes::BytesMut) -> Poll<io::Result<()>> {
        let mut stream = self.stream();
        match ready!(pin!(AsyncReadExt::read_buf(&mut stream, input)).poll(cx))? {
            0 => Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
            _ => Poll::Ready(Ok(())),
        }
    }

    /// Is ready when all output has been sent.
    pub fn poll_send(&mut self, cx: &mut Context<'_>, output: &mut impl Buf) -> Poll<io::Result<()>> {
        let mut stream = self.stream();
        if output.has_remaining() {
            ready!(pin!(AsyncWriteExt::write_all_buf(&mut stream, output)).poll(cx))?;
        }
        Pin::new(stream).poll_flush(cx)
    }

    /// Reads until the host closes, because a close with unread input would reset the connection and lose the last PDU.
    pub async fn close(mut self, mut link: Box<Link>) {
        let closing = async {
            std::future::poll_fn(|cx| self.poll_send(cx, link.output())).await?;
            drop(link);
            self.stream().shutdown().await?;
            tokio::io::copy(self.stream(), &mut tokio::io::sink()).await
        };
        // The host may be gone already.
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, closing).await;
    }
}
