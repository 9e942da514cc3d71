//! Frames on a TLS stream. Each starts with a big-endian `u64`: the length of the message that follows or, with the top
//! bit set, the sender's new bandwidth limit (0 for none).

use crate::Failure;
use bytes::{Buf, BufMut};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

pub(crate) const RECEIVE_TIMEOUT: Duration = Duration::from_secs(10);
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
const BANDWIDTH_FLAG: u64 = 1 << 63;
/// Without a buffer, rustls reads a socket in pieces of 4 KiB.
const READ_BUFFER_BYTES: usize = 64 << 10;
/// Memory for a longer message is allocated only as it arrives.
const RESERVE_BYTES_MAX: usize = 2 << 20;

pub(crate) type Socket = BufReader<TcpStream>;

pub(crate) fn socket(stream: TcpStream) -> io::Result<Socket> {
    stream.set_nodelay(true)?;
    Ok(BufReader::with_capacity(READ_BUFFER_BYTES, stream))
}

pub(crate) async fn within<T, E: Into<Failure>>(
    limit: Duration,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, Failure> {
    tokio::time::timeout(limit, work).await.map_err(|_| Failure::Timeout(limit.as_secs()))?.map_err(Into::into)
}

#[derive(Debug)]
pub(crate) struct Frames {
    stream: Box<TlsStream<Socket>>,
    header: [u8; 8],
    header_filled: usize,
    /// The limit that the other side announced last.
    pub(crate) remote_bandwidth: Option<u64>,
}

impl Frames {
    pub(crate) fn new(stream: TlsStream<Socket>) -> Frames {
        Frames { stream: Box::new(stream), header: [0; 8], header_filled: 0, remote_bandwidth: None }
    }

    pub(crate) fn frame(message: &[u8]) -> impl Buf {
        Buf::chain(io::Cursor::new((message.len() as u64).to_be_bytes()), message)
    }

    pub(crate) async fn write(&mut self, mut bytes: impl Buf) -> Result<(), Failure> {
        while bytes.has_remaining() {
            if within(SEND_TIMEOUT, self.stream.write_buf(&mut bytes)).await? == 0 {
                return Err(Failure::Closed);
            }
        }
        within(SEND_TIMEOUT, self.stream.flush()).await
    }

    pub(crate) async fn announce(&mut self, bandwidth: Option<u64>) -> Result<(), Failure> {
        let header = BANDWIDTH_FLAG | bandwidth.unwrap_or(0).min(!BANDWIDTH_FLAG);
        self.write(&header.to_be_bytes()[..]).await
    }

    /// Applies the announcements that have arrived, without waiting.
    pub(crate) fn read_announcements(&mut self) -> Result<(), Failure> {
        match self.poll_length(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Err(failure)) => Err(failure),
            _ => Ok(()),
        }
    }

    /// Waits for the next message, and returns its length.
    pub(crate) async fn read_length(&mut self, max: usize) -> Result<usize, Failure> {
        let length = std::future::poll_fn(|context| self.poll_length(context)).await?;
        let length = usize::try_from(length).ok().filter(|length| *length <= max).ok_or(Failure::TooLong(max))?;
        self.header_filled = 0;
        Ok(length)
    }

    /// Appends at least one byte of a message of `length` bytes.
    pub(crate) async fn read_more(&mut self, message: &mut Vec<u8>, length: usize) -> Result<(), Failure> {
        let missing = length - message.len();
        message.reserve(missing.min(RESERVE_BYTES_MAX));
        match within(RECEIVE_TIMEOUT, self.stream.read_buf(&mut message.limit(missing))).await? {
            0 => Err(Failure::Closed),
            _ => Ok(()),
        }
    }

    /// Consumes announcements, and leaves a message's header in place.
    fn poll_length(&mut self, context: &mut Context<'_>) -> Poll<Result<u64, Failure>> {
        loop {
            while self.header_filled < self.header.len() {
                let mut rest = ReadBuf::new(&mut self.header[self.header_filled..]);
                ready!(Pin::new(&mut self.stream).poll_read(context, &mut rest))?;
                if rest.filled().is_empty() {
                    return Poll::Ready(Err(Failure::Closed));
                }
                self.header_filled += rest.filled().len();
            }
            let header = u64::from_be_bytes(self.header);
            if header & BANDWIDTH_FLAG == 0 {
                return Poll::Ready(Ok(header));
            }
            self.remote_bandwidth = Some(header & !BANDWIDTH_FLAG).filter(|rate| *rate > 0);
            self.header_filled = 0;
        }
    }
}
