//! Detects clients that stall in the middle of a request or of its replies. The more a client's memory is needed by
//! others, the shorter is its timeout.
//!
//! K1: only time spent waiting for the socket counts, never time spent waiting for a device or for the pool.
//! K2: time is counted in check intervals, each for at most its planned length. So the client is not blamed for time in
//!     which this process did not run.

use super::Limits;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The bytes that must be transferred within [`Limits::stall_time`]. A client cannot hold a maximum payload forever by
/// sending an occasional byte, but one on a link of a few Mbit/s is not disconnected.
const SHARED_PROGRESS_BYTES: usize = 4 << 20;
/// The bytes that must be transferred within [`Limits::stall_time_wanted`], which is about the same rate.
const CONTENDED_PROGRESS_BYTES: usize = 256 << 10;
/// The number of checks within the shortest stall timeout.
const CHECKS_PER_TIMEOUT: u32 = 4;

/// The client received or sent too little for too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stalled;

/// The kind of memory that is tied up while a client makes no progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemoryUse {
    Own,
    Shared,
    /// Shared memory that another request is waiting for.
    Contended,
}

/// A counter for one direction of a connection. It is odd if the current message has had to wait for the client.
#[derive(Debug, Default)]
pub(super) struct WaitMarker(AtomicU64);

impl WaitMarker {
    /// Identifies the current message if it has had to wait. The number stays the same until it is transferred.
    pub fn current(&self) -> Option<u64> {
        Some(self.0.load(Ordering::Relaxed)).filter(|number| number % 2 == 1)
    }
}

/// Times the transfer of one request, or of one batch of replies.
#[derive(Debug)]
pub(super) struct StallTimer<'a> {
    limits: &'a Limits,
    marker: &'a WaitMarker,
    has_waited: bool,
    shared: Progress,
    contended: Progress,
}

/// The bytes transferred and the time waited since the client last made enough progress.
#[derive(Debug, Default)]
struct Progress {
    bytes: usize,
    waited: Duration,
}

impl Progress {
    fn on_bytes(&mut self, count: usize, enough: usize) {
        self.bytes += count;
        if self.bytes >= enough {
            *self = Progress::default();
        }
    }
}

impl<'a> StallTimer<'a> {
    pub fn new(limits: &'a Limits, marker: &'a WaitMarker) -> StallTimer<'a> {
        StallTimer { limits, marker, has_waited: false, shared: Progress::default(), contended: Progress::default() }
    }

    /// Records that `count` bytes were transferred.
    pub fn on_bytes(&mut self, count: usize) {
        self.shared.on_bytes(count, SHARED_PROGRESS_BYTES);
        self.contended.on_bytes(count, CONTENDED_PROGRESS_BYTES);
    }

    /// Awaits `transfer`, and fails if the client stalls. A transfer that is ready at once does not read the clock.
    pub async fn watch<T>(
        &mut self,
        transfer: impl Future<Output = T>,
        memory_use: impl Fn() -> MemoryUse,
    ) -> Result<T, Stalled> {
        let mut transfer = pin!(transfer);
        if let Poll::Ready(result) = poll_fn(|context| Poll::Ready(transfer.as_mut().poll(context))).await {
            return Ok(result);
        }
        if !std::mem::replace(&mut self.has_waited, true) {
            self.marker.0.fetch_add(1, Ordering::Relaxed);
        }
        let mut silence = Duration::ZERO;
        loop {
            let (interval, began) = (self.next_interval(memory_use(), silence)?, Instant::now());
            let result = timeout(interval, &mut transfer).await;
            let waited = began.elapsed().min(interval);
            for total in [&mut silence, &mut self.shared.waited, &mut self.contended.waited] {
                *total += waited;
            }
            if let Ok(result) = result {
                return Ok(result);
            }
        }
    }

    fn next_interval(&self, memory_use: MemoryUse, silence: Duration) -> Result<Duration, Stalled> {
        let Limits { stall_time, stall_time_wanted, stall_time_own, .. } = *self.limits;
        let shortest = stall_time.min(stall_time_wanted).min(stall_time_own);
        match memory_use {
            _ if silence >= stall_time_own => Err(Stalled),
            // There may be thousands of these, so they are checked less often. They still need checks, because the
            // other direction may take pooled memory meanwhile.
            MemoryUse::Own => Ok(silence.clamp(shortest / CHECKS_PER_TIMEOUT, shortest).min(stall_time_own - silence)),
            _ if self.shared.waited >= stall_time => Err(Stalled),
            MemoryUse::Contended if self.contended.waited >= stall_time_wanted => Err(Stalled),
            MemoryUse::Shared | MemoryUse::Contended => Ok(shortest / CHECKS_PER_TIMEOUT),
        }
    }
}

impl Drop for StallTimer<'_> {
    fn drop(&mut self) {
        if self.has_waited {
            self.marker.0.fetch_add(1, Ordering::Relaxed);
        }
    }
}
