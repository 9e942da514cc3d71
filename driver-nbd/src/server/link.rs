//! The two directions of a connection over any transport: TCP, a Unix socket, or TLS over either.

use super::export::{Origin, Peer};
use super::socket::{Socket, Stream};
use super::source::Source;
use socket2::SockRef;
use std::io::{self, IoSlice};
use std::net::Shutdown;
use std::os::fd::{AsFd, OwnedFd};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};

/// Limits the unsent replies that the kernel queues for a new connection. Otherwise it buffers 4 MiB (`tcp_wmem`) for a
/// client that reads nothing. A Unix socket buffers only about 200 KiB anyway.
const INITIAL_UNSENT_BYTES: u32 = 128 << 10;
/// The limit is lifted after this many bytes. A longer queue saves wake-ups, and bridges the time in which this thread
/// serves other connections.
const SHORT_QUEUE_BYTES: usize = 8 << 20;
/// A Unix socket then gets this buffer, so that a large reply needs one write. The kernel may grant less.
const UNIX_BUFFER_BYTES: usize = 1 << 20;

pub(super) type LinkReader = Box<dyn AsyncRead + Send + Unpin>;

pub(super) trait LinkWriter: AsyncWrite + Send + Unpin {
    /// Returns the socket, still open in both directions. Fails unless all connection state is in the kernel.
    fn into_socket(self: Box<Self>) -> io::Result<OwnedFd>;
}

pub(super) struct Link {
    pub read: LinkReader,
    pub write: Box<dyn LinkWriter>,
    pub peer: Peer,
    /// The raw socket below both directions and below TLS.
    pub socket: Socket,
}

impl Link {
    pub fn tcp(stream: TcpStream) -> io::Result<Link> {
        let peer = Peer { origin: Origin::Tcp(stream.peer_addr()?), tls: None, source: Source::of_tcp(stream.as_fd()) };
        SockRef::from(&stream).set_tcp_notsent_lowat(INITIAL_UNSENT_BYTES)?;
        Ok(Link::new(Stream::Tcp(stream), peer))
    }

    pub fn unix(stream: UnixStream) -> io::Result<Link> {
        let peer = Peer {
            origin: Origin::Unix { user: stream.peer_cred()?.uid() },
            tls: None,
            source: Source::of_unix(&stream)?,
        };
        Ok(Link::new(Stream::Unix(stream), peer))
    }

    fn new(stream: Stream, peer: Peer) -> Link {
        let (is_tcp, short_queue_bytes_left) = (matches!(stream, Stream::Tcp(_)), SHORT_QUEUE_BYTES);
        let socket = Socket::new(stream);
        let write = SocketWriter { socket: socket.clone(), is_tcp, short_queue_bytes_left, is_handed_over: false };
        Link { read: Box::new(socket.clone()), write: Box::new(write), peer, socket }
    }

    /// Rebuilds a link from the result of [`LinkWriter::into_socket`], which is still non-blocking.
    pub fn from_socket(socket: OwnedFd, origin: Origin) -> io::Result<Link> {
        match origin {
            Origin::Tcp(_) => Link::tcp(TcpStream::from_std(socket.into())?),
            Origin::Unix { .. } => Link::unix(UnixStream::from_std(socket.into())?),
        }
    }
}

/// The socket's write side. It lifts [`INITIAL_UNSENT_BYTES`] itself, because TLS hides the socket from callers.
struct SocketWriter {
    socket: Socket,
    is_tcp: bool,
    short_queue_bytes_left: usize,
    is_handed_over: bool,
}

impl SocketWriter {
    fn shut_down(&self) -> io::Result<()> {
        self.socket.with_fd(|fd| SockRef::from(&fd).shutdown(Shutdown::Write))
    }

    fn on_written(&mut self, count: usize) -> io::Result<usize> {
        if (1..=count).contains(&self.short_queue_bytes_left) {
            self.socket.with_fd(|fd| match self.is_tcp {
                // Zero selects the system's default.
                true => SockRef::from(&fd).set_tcp_notsent_lowat(0),
                false => SockRef::from(&fd).set_send_buffer_size(UNIX_BUFFER_BYTES),
            })?;
        }
        self.short_queue_bytes_left = self.short_queue_bytes_left.saturating_sub(count);
        Ok(count)
    }
}

impl AsyncWrite for SocketWriter {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let count = ready!(self.socket.poll_send(context, slices))?;
        Poll::Ready(self.on_written(count))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.shut_down())
    }
}

impl LinkWriter for SocketWriter {
    fn into_socket(mut self: Box<Self>) -> io::Result<OwnedFd> {
        let socket = self.socket.with_fd(|fd| fd.try_clone_to_owned())?;
        self.is_handed_over = true;
        Ok(socket)
    }
}

impl Drop for SocketWriter {
    fn drop(&mut self) {
        if !self.is_handed_over {
            // This fails if the client has already disconnected.
            let _ = self.shut_down();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn the_send_queue_is_limited_until_the_client_has_read_enough() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let mut client = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("it listens");
        let (stream, _) = listener.accept().await.expect("connected");
        let socket = stream.as_fd().try_clone_to_owned().expect("a descriptor");
        let unsent_max = || SockRef::from(&socket).tcp_notsent_lowat().expect("Linux");
        tokio::spawn(async move { tokio::io::copy(&mut client, &mut tokio::io::sink()).await });
        let mut link = Link::tcp(stream).expect("connected");
        link.write.write_all(&vec![1; SHORT_QUEUE_BYTES - 1]).await.expect("it reads");
        assert_eq!(unsent_max(), INITIAL_UNSENT_BYTES);
        assert_eq!(link.write.write_vectored(&[IoSlice::new(&[1])]).await.expect("it reads"), 1);
        assert_eq!(unsent_max(), 0);
    }

    #[tokio::test]
    async fn a_unix_socket_gets_a_larger_buffer_once_the_client_has_read_enough() {
        let (stream, mut client) = UnixStream::pair().expect("sockets");
        SockRef::from(&stream).set_send_buffer_size(64 << 10).expect("a socket option");
        tokio::spawn(async move { tokio::io::copy(&mut client, &mut tokio::io::sink()).await });
        let Link { mut write, socket, .. } = Link::unix(stream).expect("connected");
        let buffer = || socket.with_fd(|fd| SockRef::from(&fd).send_buffer_size()).expect("a socket option");
        let initial = buffer();
        write.write_all(&vec![1; SHORT_QUEUE_BYTES - 1]).await.expect("it reads");
        assert_eq!(buffer(), initial);
        write.write_u8(1).await.expect("it reads");
        assert!(buffer() > initial);
    }
}
