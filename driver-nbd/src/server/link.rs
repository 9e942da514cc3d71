//! A connection's two directions, whatever carries them: TCP, a Unix socket, or TLS over either.

use super::export::{Origin, Peer};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream, tcp, unix};

pub(super) type Inlet = Box<dyn AsyncRead + Send + Unpin>;

pub(super) trait Outlet: AsyncWrite + Send + Unpin {
    /// The socket, still open in both directions, if all the state of the connection is in the kernel.
    fn into_socket(self: Box<Self>) -> io::Result<OwnedFd>;
}

pub(super) struct Link {
    pub read: Inlet,
    pub write: Box<dyn Outlet>,
    pub peer: Peer,
}

impl Link {
    pub fn tcp(stream: TcpStream) -> io::Result<Link> {
        let peer = Peer { origin: Origin::Tcp(stream.peer_addr()?), tls: None };
        let (read, write) = stream.into_split();
        Ok(Link { read: Box::new(read), write: Box::new(write), peer })
    }

    pub fn unix(stream: UnixStream) -> io::Result<Link> {
        let peer = Peer { origin: Origin::Unix { user: stream.peer_cred()?.uid() }, tls: None };
        let (read, write) = stream.into_split();
        Ok(Link { read: Box::new(read), write: Box::new(write), peer })
    }

    /// Of what [`Outlet::into_socket`] gave; it is non-blocking still.
    pub fn of_socket(socket: OwnedFd, origin: Origin) -> io::Result<Link> {
        match origin {
            Origin::Tcp(_) => Link::tcp(TcpStream::from_std(socket.into())?),
            Origin::Unix { .. } => Link::unix(UnixStream::from_std(socket.into())?),
        }
    }
}

impl Outlet for tcp::OwnedWriteHalf {
    fn into_socket(self: Box<Self>) -> io::Result<OwnedFd> {
        let socket = (*self).as_ref().as_fd().try_clone_to_owned()?;
        self.forget(); // dropped, it would shut its direction down
        Ok(socket)
    }
}

impl Outlet for unix::OwnedWriteHalf {
    fn into_socket(self: Box<Self>) -> io::Result<OwnedFd> {
        let socket = (*self).as_ref().as_fd().try_clone_to_owned()?;
        self.forget();
        Ok(socket)
    }
}
