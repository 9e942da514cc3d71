//! A client's socket, and how it is registered with a runtime. The registration can change while TLS or other tasks
//! hold the socket.

use rustix::net::{SendAncillaryBuffer, SendFlags, sendmsg};
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::unix::pipe;
use tokio::net::{TcpStream, UnixStream};
use tokio::runtime::Handle;

/// After this many writes in a row that found room, a Unix socket is no longer watched for room.
const UNBLOCKED_WRITES: u32 = 64;

/// Clones are the same socket. One task may read while another writes.
#[derive(Clone)]
pub(super) struct Socket(Arc<Mutex<State>>);

struct State {
    /// `None` after a registration has failed, which closes the socket.
    stream: Option<Stream>,
    runtime: Handle,
    /// The reading task's waker, because a new registration does not inherit the waiters of the old one.
    reader: Waker,
    unblocked_writes: u32,
}

pub(super) enum Stream {
    Tcp(TcpStream),
    Unix(UnixStream),
    /// A Unix socket signals room whenever its peer reads, which would wake the thread once more for each reply.
    /// Tokio's pipe watches only for input, and works with any descriptor.
    UnixInput(pipe::Receiver),
}

impl Socket {
    pub fn new(stream: Stream) -> Socket {
        let (runtime, reader) = (Handle::current(), Waker::noop().clone());
        Socket(Arc::new(Mutex::new(State { stream: Some(stream), runtime, reader, unblocked_writes: 0 })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no thread panics while holding the lock")
    }

    /// Lets `runtime` wait for the socket from now on. No write may be pending.
    pub fn move_to(&self, runtime: &Handle) -> io::Result<()> {
        let mut state = self.state();
        state.runtime = runtime.clone();
        state.register(true)
    }

    pub fn with_fd<T>(&self, call: impl FnOnce(BorrowedFd<'_>) -> io::Result<T>) -> io::Result<T> {
        match self.state().stream()? {
            Stream::Tcp(stream) => call(stream.as_fd()),
            Stream::Unix(stream) => call(stream.as_fd()),
            Stream::UnixInput(stream) => call(stream.as_fd()),
        }
    }

    pub fn poll_send(&self, context: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let mut state = self.state();
        loop {
            match state.stream()? {
                Stream::Tcp(stream) => return Pin::new(stream).poll_write_vectored(context, slices),
                Stream::Unix(stream) => {
                    let written = Pin::new(stream).poll_write_vectored(context, slices);
                    state.unblocked_writes = if written.is_ready() { state.unblocked_writes + 1 } else { 0 };
                    if state.unblocked_writes == UNBLOCKED_WRITES {
                        state.register(false)?;
                    }
                    return written;
                }
                Stream::UnixInput(stream) => {
                    match sendmsg(stream, slices, &mut SendAncillaryBuffer::default(), SendFlags::NOSIGNAL) {
                        Err(rustix::io::Errno::AGAIN) => state.register(true)?,
                        sent => return Poll::Ready(Ok(sent?)),
                    }
                }
            }
        }
    }
}

impl State {
    fn stream(&mut self) -> io::Result<&mut Stream> {
        self.stream.as_mut().ok_or_else(|| io::ErrorKind::NotConnected.into())
    }

    /// Needs no new descriptor, so an established client is safe from a flood that uses them all up.
    fn register(&mut self, wants_room: bool) -> io::Result<()> {
        let _entered = self.runtime.enter();
        self.reader.wake_by_ref();
        self.unblocked_writes = 0;
        let unix = |socket: std::os::unix::net::UnixStream| match wants_room {
            true => UnixStream::from_std(socket).map(Stream::Unix),
            false => pipe::Receiver::from_owned_fd_unchecked(socket.into()).map(Stream::UnixInput),
        };
        self.stream = Some(match self.stream.take().ok_or(io::ErrorKind::NotConnected)? {
            Stream::Tcp(stream) => Stream::Tcp(TcpStream::from_std(stream.into_std()?)?),
            Stream::Unix(stream) => unix(stream.into_std()?)?,
            Stream::UnixInput(stream) => unix(stream.into_nonblocking_fd()?.into())?,
        });
        Ok(())
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut state = self.state();
        state.reader.clone_from(context.waker());
        match state.stream()? {
            Stream::Tcp(stream) => Pin::new(stream).poll_read(context, buffer),
            Stream::Unix(stream) => Pin::new(stream).poll_read(context, buffer),
            Stream::UnixInput(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::link::Link;
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::runtime::Builder;

    #[tokio::test]
    async fn a_unix_socket_is_watched_for_room_only_after_it_was_full_and_its_reader_misses_nothing() {
        let (ours, mut client) = UnixStream::pair().expect("sockets");
        let Link { mut read, mut write, socket, .. } = Link::unix(ours).expect("connected");
        let wants_room = || matches!(socket.state().stream, Some(Stream::Unix(_)));
        let reader = tokio::spawn(async move { read.read_u8().await });
        let long: Vec<u8> = (0..4u32 << 20).map(|i| (i ^ (i >> 11)) as u8).collect();
        for _ in 0..2 {
            for _ in 0..UNBLOCKED_WRITES {
                write.write_u8(1).await.expect("written");
                assert_eq!(client.read_u8().await.expect("read"), 1);
            }
            assert!(!wants_room());
            let mut received = vec![0; long.len()];
            tokio::try_join!(write.write_all(&long), client.read_exact(&mut received)).expect("transferred");
            assert!(received == long && wants_room());
        }
        client.write_u8(7).await.expect("written");
        assert_eq!(reader.await.expect("no panic").expect("read"), 7);
    }

    #[test]
    fn a_moved_socket_does_not_need_its_first_runtime() {
        let [first, second] = [(); 2].map(|()| Builder::new_current_thread().enable_io().build().expect("a runtime"));
        let mut link = first.block_on(async {
            let (ours, mut client) = UnixStream::pair().expect("sockets");
            client.write_u8(7).await.expect("written");
            Link::unix(ours).expect("connected")
        });
        link.socket.move_to(second.handle()).expect("moved");
        drop(first);
        assert_eq!(second.block_on(link.read.read_u8()).expect("read"), 7);
    }
}
