//! A connection's two directions, whatever carries them: TCP, a Unix socket, or TLS over either.

use super::export::{Origin, Peer};
use super::socket::{Socket, Stream};
use socket2::SockRef;
use std::io::{self, IoSlice};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};

/// What the kernel keeps of a new connection's replies that it can't send yet; else it takes 4 MiB (`tcp_wmem`) for a client that reads
/// nothing. A Unix socket takes about 200 KiB by itself.
const UNSENT_BYTES_FIRST: u32 = 128 << 10;
/// After so many the kernel keeps what it likes: that saves wake-ups, and bridges the time in which this thread serves others.
const SHORT_QUEUE_BYTES: usize = 8 << 20;

pub(super) type Inlet = Box<dyn AsyncRead + Send + Unpin>;

pub(super) trait Outlet: AsyncWrite + Send + Unpin {
    /// The socket, still open in both directions, if all the state of the connection is in the kernel.
    fn into_socket(self: Box<Self>) -> io::Result<OwnedFd>;
}

pub(super) struct Link {
    pub read: Inlet,
    pub write: Box<dyn Outlet>,
    pub peer: Peer,
    /// Beneath both directions, and beneath TLS.
    pub socket: Socket,
}

impl Link {
    pub fn tcp(stream: TcpStream) -> io::Result<Link> {
        let peer = Peer { origin: Origin::Tcp(stream.peer_addr()?), tls: None };
        SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_FIRST)?;
        Ok(Link::new(Stream::Tcp(stream), peer, SHORT_QUEUE_BYTES))
    }

    pub fn unix(stream: UnixStream) -> io::Result<Link> {
        let peer = Peer { origin: Origin::Unix { user: stream.peer_cred()?.uid() }, tls: None };
        Ok(Link::new(Stream::Unix(stream), peer, 0))
    }

    fn new(stream: Stream, peer: Peer, short_queue_bytes_left: usize) -> Link {
        let socket = Socket::new(stream);
        let write = SocketOutlet { socket: socket.clone(), short_queue_bytes_left, is_handed_over: false };
        Link { read: Box::new(socket.clone()), write: Box::new(write), peer, socket }
    }

    /// Of what [`Outlet::into_socket`] gave; it is non-blocking still.
    pub fn of_socket(socket: OwnedFd, origin: Origin) -> io::Result<Link> {
        match origin {
            Origin::Tcp(_) => Link::tcp(TcpStream::from_std(socket.into())?),
            Origin::Unix { .. } => Link::unix(UnixStream::from_std(socket.into())?),
        }
    }
}

/// Lifts [`UNSENT_BYTES_FIRST`] by itself, since nobody reaches the socket through TLS.
struct SocketOutlet {
    socket: Socket,
    short_queue_bytes_left: usize,
    is_handed_over: bool,
}

impl SocketOutlet {
    fn shut_down(&self) -> io::Result<()> {
        self.socket.with_fd(|fd| SockRef::from(&fd).shutdown(Shutdown::Write))
    }

    fn on_written(&mut self, count: usize) -> io::Result<usize> {
        if (1..=count).contains(&self.short_queue_bytes_left) {
            // Zero stands for the system's setting.
            self.socket.with_fd(|fd| SockRef::from(&fd).set_tcp_notsent_lowat(0))?;
        }
        self.short_queue_bytes_left = self.short_queue_bytes_left.saturating_sub(count);
        Ok(count)
    }
}

impl AsyncWrite for SocketOutlet {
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

impl Outlet for SocketOutlet {
    fn into_socket(mut self: Box<Self>) -> io::Result<OwnedFd> {
        let socket = self.socket.with_fd(|fd| fd.try_clone_to_owned())?;
        self.is_handed_over = true;
        Ok(socket)
    }
}

impl Drop for SocketOutlet {
    fn drop(&mut self) {
        if !self.is_handed_over {
            // It fails if the client is gone already.
            let _ = self.shut_down();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::AsFd;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn the_kernel_keeps_little_unsent_until_the_client_has_taken_much() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let mut client = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("it listens");
        let (stream, _) = listener.accept().await.expect("connected");
        let socket = stream.as_fd().try_clone_to_owned().expect("a descriptor");
        let unsent_max = || SockRef::from(&socket).tcp_notsent_lowat().expect("Linux");
        tokio::spawn(async move { tokio::io::copy(&mut client, &mut tokio::io::sink()).await });
        let mut link = Link::tcp(stream).expect("connected");
        link.write.write_all(&vec![1; SHORT_QUEUE_BYTES - 1]).await.expect("it reads");
        assert_eq!(unsent_max(), UNSENT_BYTES_FIRST);
        assert_eq!(link.write.write_vectored(&[IoSlice::new(&[1])]).await.expect("it reads"), 1);
        assert_eq!(unsent_max(), 0);
    }
}
