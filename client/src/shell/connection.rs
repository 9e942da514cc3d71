//! One connection to an OSD. Outgoing messages are batched into one vectored write. All available input is read into
//! buffers, and payloads are slices of those buffers.

use super::same_host::{Stream, Target};
use ashlar_trust::same_host::TrustedUsers;
use ashlar_trust::{Credentials, Distrust, Role};
use ashlar_types::ClusterId;
use ashlar_types::capability::TlsScope;
use ashlar_wire::{Backlog, Channel, Decoder, Encoder, FrameError, Message};
use bytes::{Buf, Bytes};
use std::collections::VecDeque;
use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio_rustls::{TlsConnector, rustls};

/// The most buffers in one write. The kernel accepts up to 1,024 (IOV_MAX), and this many fit on the stack.
const PIECES_PER_WRITE: usize = 64;
/// This many bytes of an incomplete frame count as progress. Fewer may be replies that a corrupt length has swallowed.
const PROGRESS_BYTES: usize = 64 << 10;

/// Why a connection has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum LinkError {
    #[error("{0}")]
    Io(io::Error),
    #[error("{}", describe_tls_error(.0))]
    Tls(Box<rustls::Error>),
    #[error("the cluster requires TLS on the data path, and this process has no `credentials`")]
    NoCredentials,
    #[error("closed by the peer")]
    Closed,
    #[error("the OSD did not reply in time")]
    TimedOut,
    #[error(transparent)]
    Frame(#[from] FrameError),
}

impl From<io::Error> for LinkError {
    fn from(error: io::Error) -> LinkError {
        error.downcast().map_or_else(LinkError::Io, |error| LinkError::Tls(Box::new(error)))
    }
}

fn describe_tls_error(error: &rustls::Error) -> String {
    Distrust::of(error).map_or_else(|| error.to_string(), ToString::to_string)
}

pub(super) type Dial = Pin<Box<dyn Future<Output = Result<Box<dyn Stream>, LinkError>> + Send>>;

pub(super) fn dial(target: Target, scope: TlsScope, credentials: Option<Credentials>) -> Dial {
    Box::pin(async move {
        let (stream, is_local) = target.connect(TrustedUsers::of(credentials.as_ref())).await?;
        if scope == TlsScope::Off || (scope == TlsScope::BetweenHosts && is_local) {
            return Ok(stream);
        }
        let connector = TlsConnector::from(credentials.ok_or(LinkError::NoCredentials)?.client_config(Role::Osd));
        Ok(Box::new(connector.connect(ashlar_trust::server_name(), stream).await?) as Box<dyn Stream>)
    })
}

pub(super) struct Connection {
    stream: Box<dyn Stream>,
    decoder: Decoder,
    backlog: Backlog,
    encoder: Encoder,
    out: VecDeque<Bytes>,
    out_bytes: usize,
    /// TLS accepts more data than the socket does, and buffers the rest until it is flushed.
    needs_flush: bool,
    /// The last write found the socket full.
    is_blocked: bool,
    /// Bytes received since [`Connection::take_progress`] last returned true.
    received: usize,
    has_progress: bool,
}

impl Connection {
    pub(super) fn new(stream: Box<dyn Stream>, cluster: ClusterId) -> Connection {
        Connection {
            stream,
            decoder: Decoder::greeting_first(cluster).with_channels(),
            backlog: Backlog::default(),
            encoder: Encoder::new(cluster),
            out: VecDeque::new(),
            out_bytes: 0,
            needs_flush: false,
            is_blocked: false,
            received: 0,
            has_progress: false,
        }
    }

    pub(super) fn send(&mut self, channel: Channel, message: Message) {
        self.backlog.send(channel, message, &mut self.encoder, self.out_bytes);
    }

    pub(super) fn use_compact_frames(&mut self) {
        self.encoder.use_compact_frames();
    }

    /// Drops the messages of a channel that are not encoded yet.
    pub(super) fn discard(&mut self, channel: Channel) {
        self.backlog.discard(channel);
    }

    /// Whether the peer has sent something, or made room in a full socket, since this last returned true.
    pub(super) fn take_progress(&mut self) -> bool {
        let has_progress = std::mem::take(&mut self.has_progress) || self.received >= PROGRESS_BYTES;
        if has_progress {
            self.received = 0;
        }
        has_progress
    }

    /// Reads and decodes all available input. Messages that were decoded before an error are still delivered.
    pub(super) fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        mut deliver: impl FnMut(Channel, Message),
    ) -> Result<(), LinkError> {
        loop {
            match pin!(self.stream.read_buf(self.decoder.buffer())).poll(cx)? {
                Poll::Pending => return Ok(()),
                Poll::Ready(0) => return Err(LinkError::Closed),
                Poll::Ready(bytes) => self.received += bytes,
            }
            while let Some(message) = self.decoder.next()? {
                self.has_progress = true;
                deliver(self.decoder.channel(), message);
            }
        }
    }

    /// Writes the queued messages until the socket is full.
    pub(super) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Result<(), LinkError> {
        loop {
            self.backlog.refill(&mut self.encoder, self.out_bytes);
            if !self.encoder.is_empty() {
                self.out_bytes += self.encoder.len();
                self.encoder.take(&mut self.out);
                self.needs_flush = true;
            }
            if self.out.is_empty() {
                break;
            }
            let mut slices = [IoSlice::new(&[]); PIECES_PER_WRITE];
            let count = self.out.iter().take(PIECES_PER_WRITE).zip(&mut slices).fold(0, |count, (piece, slice)| {
                *slice = IoSlice::new(piece);
                count + 1
            });
            match Pin::new(&mut self.stream).poll_write_vectored(cx, &slices[..count])? {
                Poll::Pending => {
                    self.is_blocked = true;
                    return Ok(());
                }
                Poll::Ready(0) => return Err(LinkError::Closed),
                Poll::Ready(written) => self.drop_written(written),
            }
        }
        if self.needs_flush {
            self.needs_flush = Pin::new(&mut self.stream).poll_flush(cx)?.is_pending();
        }
        Ok(())
    }

    fn drop_written(&mut self, mut written: usize) {
        self.has_progress |= std::mem::take(&mut self.is_blocked);
        self.out_bytes -= written;
        while let Some(front) = self.out.front_mut() {
            if front.len() > written {
                front.advance(written);
                return;
            }
            written -= front.len();
            self.out.pop_front();
        }
    }
}

#[cfg(test)]
mod tests;
