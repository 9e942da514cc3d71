//! Notices when a metadata node stops responding on a connection, without closing that connection. A stalled node
//! would otherwise wake up to a TLS handshake with each of its clients.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

/// An idle connection is pinged after this time, which exceeds the longest period of heartbeats.
pub(crate) const PING_AFTER: Duration = Duration::from_millis(700);
/// With two [`RECHECK`]s, this leaves half a second of two for finding a stopped leader's successor.
const SILENCE_MAX: Duration = Duration::from_millis(1300);
/// This process may be the one that stood still, so it waits twice more before it blames the node.
const RECHECK: Duration = Duration::from_millis(100);

pub(crate) trait Duplex: AsyncRead + AsyncWrite + Send {}

impl<T: AsyncRead + AsyncWrite + Send> Duplex for T {}

#[derive(Debug)]
pub(crate) struct Liveness {
    opened: Instant,
    /// In microseconds since `opened`.
    last_read: AtomicU64,
    /// The last read before the latest silence. The next read therefore ends the silence.
    silent_since: AtomicU64,
    has_fallen_silent: Notify,
    is_closed: AtomicBool,
}

impl Liveness {
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(SeqCst)
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.silent_since.load(SeqCst) == self.last_read.load(SeqCst)
    }

    /// Completes when the node is silent.
    pub(crate) async fn silence(&self) {
        let notified = self.has_fallen_silent.notified();
        if !self.is_silent() {
            notified.await;
        }
    }

    /// Runs until the connection is closed.
    pub(crate) async fn observe(self: Arc<Self>) {
        while !self.is_closed() {
            let last_read = self.last_read.load(SeqCst);
            sleep_until(self.opened + Duration::from_micros(last_read) + SILENCE_MAX).await;
            if self.last_read.load(SeqCst) == last_read {
                sleep(RECHECK).await;
                sleep(RECHECK).await;
                self.silent_since.store(last_read, SeqCst);
                if self.is_silent() {
                    self.has_fallen_silent.notify_waiters();
                }
            }
        }
    }
}

/// A stream that records its reads and its end in a [`Liveness`].
pub(crate) struct Observed {
    stream: Pin<Box<dyn Duplex>>,
    pub(crate) liveness: Arc<Liveness>,
    pub(crate) local_address: IpAddr,
}

impl Observed {
    pub(crate) fn new(stream: impl Duplex + 'static, local_address: IpAddr) -> Observed {
        let liveness = Liveness {
            opened: Instant::now(),
            last_read: AtomicU64::new(0),
            silent_since: AtomicU64::new(u64::MAX),
            has_fallen_silent: Notify::new(),
            is_closed: AtomicBool::new(false),
        };
        Observed { stream: Box::pin(stream), liveness: Arc::new(liveness), local_address }
    }
}

impl Drop for Observed {
    fn drop(&mut self) {
        self.liveness.is_closed.store(true, SeqCst);
    }
}

impl AsyncRead for Observed {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let polled = self.stream.as_mut().poll_read(cx, into);
        if polled.is_ready() {
            self.liveness.last_read.store(self.liveness.opened.elapsed().as_micros() as u64, SeqCst);
        }
        polled
    }
}

impl AsyncWrite for Observed {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.stream.as_mut().poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.as_mut().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.as_mut().poll_shutdown(cx)
    }
}
