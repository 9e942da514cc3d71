//! One connection to an OSD. What is to be sent is collected and written in one vectored write; what comes is read as much as
//! there is, into buffers of which payloads are slices.

use super::same_host::{Stream, Target};
use ashlar_trust::{Credentials, Distrust, Role};
use ashlar_types::{ClusterId, WakeGate};
use ashlar_wire::{Decoder, Encoder, FrameError, Message};
use bytes::{Buf, Bytes};
use std::collections::VecDeque;
use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio_rustls::{TlsConnector, rustls};

/// Pieces for one write; the kernel takes 1,024 at most (IOV_MAX), and this many fit on the stack.
const PIECES_PER_WRITE: usize = 64;

/// Why a connection is of no use any more.
#[derive(Debug, thiserror::Error)]
pub(super) enum LinkError {
    #[error("{0}")]
    Io(io::Error),
    #[error("{}", explained(.0))]
    Tls(Box<rustls::Error>),
    #[error("the cluster requires TLS on the data path, and this process has no `credentials`")]
    NoCredentials,
    #[error("closed by the peer")]
    Closed,
    #[error(transparent)]
    Frame(#[from] FrameError),
}

impl From<io::Error> for LinkError {
    fn from(error: io::Error) -> LinkError {
        error.downcast().map_or_else(LinkError::Io, |error| LinkError::Tls(Box::new(error)))
    }
}

fn explained(error: &rustls::Error) -> String {
    Distrust::of(error).map_or_else(|| error.to_string(), ToString::to_string)
}

type Dial = Pin<Box<dyn Future<Output = Result<Box<dyn Stream>, LinkError>> + Send>>;

pub(super) enum Connection {
    Dialing(Dial),
    Open(Box<Open>),
}

pub(super) struct Open {
    stream: Box<dyn Stream>,
    /// A volume may have hundreds of connections, of which few have input at a time.
    input: WakeGate,
    decoder: Decoder,
    encoder: Encoder,
    out: VecDeque<Bytes>,
    /// TLS takes more than the socket does, and keeps the rest until it is flushed.
    needs_flush: bool,
}

impl Connection {
    pub(super) fn dial(target: Target) -> Connection {
        Connection::Dialing(Box::pin(async { Ok(target.connect().await?) }))
    }

    /// Over a Unix socket too: any process of this host can take the name of an OSD that is elsewhere.
    pub(super) fn dial_tls(target: Target, credentials: Option<Credentials>) -> Connection {
        Connection::Dialing(Box::pin(async move {
            let connector = TlsConnector::from(credentials.ok_or(LinkError::NoCredentials)?.client_config(Role::Osd));
            let stream = connector.connect(ashlar_trust::server_name(), target.connect().await?).await?;
            Ok(Box::new(stream) as Box<dyn Stream>)
        }))
    }
}

impl Open {
    pub(super) fn new(stream: Box<dyn Stream>, cluster: ClusterId) -> Open {
        Open {
            stream,
            input: WakeGate::default(),
            decoder: Decoder::greeting_first(cluster),
            encoder: Encoder::new(cluster),
            out: VecDeque::new(),
            needs_flush: false,
        }
    }

    pub(super) fn send(&mut self, message: &Message) {
        self.encoder.push(message);
    }

    /// Reads and decodes until there is nothing more for now. What was decoded before an error counts.
    pub(super) fn poll_receive(&mut self, cx: &mut Context<'_>, inbox: &mut Vec<Message>) -> Result<(), LinkError> {
        let received = self.input.poll(cx, |cx| {
            while ready!(pin!(self.stream.read_buf(self.decoder.buffer())).poll(cx))? > 0 {
                while let Some(message) = self.decoder.next()? {
                    inbox.push(message);
                }
            }
            Poll::Ready(Err(LinkError::Closed))
        });
        match received {
            Poll::Ready(ended) => ended,
            Poll::Pending => Ok(()),
        }
    }

    /// Writes what was collected, as far as the socket takes it.
    pub(super) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Result<(), LinkError> {
        if !self.encoder.is_empty() {
            self.encoder.take(&mut self.out);
            self.needs_flush = true;
        }
        while !self.out.is_empty() {
            let mut slices = [IoSlice::new(&[]); PIECES_PER_WRITE];
            let count = self.out.iter().take(PIECES_PER_WRITE).zip(&mut slices).fold(0, |count, (piece, slice)| {
                *slice = IoSlice::new(piece);
                count + 1
            });
            match Pin::new(&mut self.stream).poll_write_vectored(cx, &slices[..count]) {
                Poll::Pending => return Ok(()),
                Poll::Ready(Ok(0)) => return Err(LinkError::Closed),
                Poll::Ready(Ok(written)) => self.drop_written(written),
                Poll::Ready(Err(error)) => return Err(error.into()),
            }
        }
        if self.needs_flush {
            self.needs_flush = Pin::new(&mut self.stream).poll_flush(cx)?.is_pending();
        }
        Ok(())
    }

    fn drop_written(&mut self, mut written: usize) {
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
