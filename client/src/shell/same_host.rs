//! How an OSD is reached. One on the same host listens on an abstract Unix socket, too, whose name follows from what the cluster view says of its process; that costs
//! less than TCP. Who finds nobody under it, or an untrusted user, takes TCP. `osd/daemon/src/same_host.rs` makes the same name; docs/internals/osd.md#sockets-and-tls.

use ashlar_trust::same_host::TrustedUsers;
use ashlar_types::{BootId, ClusterId, OsdId};
use std::io::{self, IoSlice, Write};
use std::net::Shutdown;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::unix::pipe;
use tokio::net::{TcpStream, UnixStream};

/// What a Unix socket may hold of what its peer hasn't read: else a request of 1 MiB wakes both of them half a dozen times. The system may grant less.
const BUFFER_BYTES: usize = 1 << 20;

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// The process of an OSD that is meant.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Target {
    pub cluster: ClusterId,
    pub osd: OsdId,
    pub boot: BootId,
    pub address: String,
}

impl Target {
    fn name(&self) -> String {
        let Target { cluster, osd, boot, .. } = self;
        format!("ashlar/{cluster}/{osd}/{boot}")
    }

    /// Also tells whether the stream ends at a process of one of `users` on this host.
    pub(super) async fn connect(self, users: TrustedUsers) -> io::Result<(Box<dyn Stream>, bool)> {
        if let Ok(stream) = UnixStream::connect(format!("\0{}", self.name())).await
            && stream.peer_cred().is_ok_and(|peer| users.contains(peer.uid()))
        {
            if let Err(error) = rustix::net::sockopt::set_socket_send_buffer_size(&stream, BUFFER_BYTES) {
                tracing::debug!(%error, "cannot set a socket option");
            }
            return Ok((Box::new(Near::new(stream.into_std()?)?), true));
        }
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        let is_local = users.own_tcp_peer(&stream);
        Ok((Box::new(stream), is_local))
    }
}

/// A connected Unix socket. The system says each time its peer has read that there is room again, wanted or not, and a stream of tokio's wakes for that: twice for
/// each lone request. This one asks for room only while the socket is full.
struct Near {
    /// Types of tokio's that wait for one thing only; what they read from and write to need not be a pipe.
    incoming: pipe::Receiver,
    outgoing: std::os::unix::net::UnixStream,
    /// While the socket is full.
    room: Option<pipe::Sender>,
}

impl Near {
    /// Of a socket that doesn't block.
    fn new(outgoing: std::os::unix::net::UnixStream) -> io::Result<Near> {
        let incoming = pipe::Receiver::from_owned_fd_unchecked(outgoing.try_clone()?.into())?;
        Ok(Near { incoming, outgoing, room: None })
    }
}

impl AsyncRead for Near {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.incoming).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Near {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut room = match self.room.take() {
            Some(room) => room,
            None => match self.outgoing.write_vectored(pieces) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    pipe::Sender::from_owned_fd_unchecked(self.outgoing.try_clone()?.into())?
                }
                done => return Poll::Ready(done),
            },
        };
        let written = Pin::new(&mut room).poll_write_vectored(cx, pieces);
        if written.is_pending() {
            self.room = Some(room);
        }
        written
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.outgoing.shutdown(Shutdown::Write))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixListener};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn more_than_the_socket_holds_goes_through_both_ways_and_its_end_is_seen() {
        let pair = std::os::unix::net::UnixStream::pair().expect("two sockets");
        pair.0.set_nonblocking(true).expect("a socket option");
        pair.1.set_nonblocking(true).expect("a socket option");
        let (mut near, far) = (Near::new(pair.0).expect("a runtime"), Near::new(pair.1).expect("a runtime"));
        let sent: Vec<u8> = (0..20u32 << 20).map(|i| (i ^ (i >> 11)) as u8).collect();
        let echo = tokio::spawn(async move {
            let (mut far, mut all) = (far, Vec::new());
            far.read_to_end(&mut all).await.expect("read");
            far.write_all(&all).await.expect("written");
        });
        near.write_all(&sent).await.expect("written");
        near.shutdown().await.expect("half of it is closed");
        let mut received = Vec::new();
        near.read_to_end(&mut received).await.expect("read");
        assert!(received == sent);
        echo.await.expect("no panic");
    }

    #[test]
    fn the_name_is_the_one_that_osds_listen_on() {
        let target =
            Target { cluster: ClusterId(0xabcd), osd: OsdId(3), boot: BootId(u64::MAX), address: String::new() };
        assert_eq!(target.name(), "ashlar/0000000000000000000000000000abcd/osd.3/boot.18446744073709551615");
    }

    /// What the next connection brings, within a moment.
    fn hears(accepted: io::Result<impl io::Read>) -> String {
        let mut text = String::new();
        accepted.expect("a connection").read_to_string(&mut text).expect("text");
        text
    }

    #[tokio::test]
    async fn an_osd_of_the_same_host_is_reached_without_tcp_and_others_by_it() {
        let tcp = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = tcp.local_addr().expect("bound").to_string();
        let boot = BootId(u64::from(std::process::id()));
        let target = Target { cluster: ClusterId(2), osd: OsdId(1), boot, address };
        let say = async |text: &[u8]| {
            let (mut stream, is_local) = target.clone().connect(TrustedUsers::of(None)).await.expect("connected");
            assert!(is_local);
            stream.write_all(text).await.expect("sent");
        };

        say(b"nobody has the name").await;
        assert_eq!(hears(tcp.accept().map(|(stream, _)| stream)), "nobody has the name");

        let name = SocketAddr::from_abstract_name(target.name()).expect("short");
        let near = UnixListener::bind_addr(&name).expect("a free name");
        say(b"near").await;
        assert_eq!(hears(near.accept().map(|(stream, _)| stream)), "near");

        drop(near);
        say(b"its process has ended").await;
        assert_eq!(hears(tcp.accept().map(|(stream, _)| stream)), "its process has ended");
    }
}
