//! How fast a client must go on in the middle of a request or of its replies: the faster, the more it keeps from others.
//!
//! K1: only time in which the socket is waited for counts, never that of a device or of the pool.
//! K2: it is counted in looks, each for no more than was planned: while this process does not run, it is not the client that is slow.

use super::Limits;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// What has to pass in or out within [`Limits::stall_time`]. So a client can't hold a longest payload for ever with a byte now and then,
/// and one behind a link of some Mbit/s is not cut off.
const SHARED_PROGRESS_BYTES: usize = 4 << 20;
/// And within [`Limits::stall_time_wanted`]: about the same rate.
const WANTED_PROGRESS_BYTES: usize = 256 << 10;
/// In the shortest patience.
const LOOKS: u32 = 4;

/// The client received or sent too little for too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stalled;

/// Which memory stays taken while the client does not go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hold {
    Own,
    Shared,
    /// Shared, and somebody waits for it.
    Wanted,
}

/// Tells whether one direction of a connection has had to wait for the client in the message that it is in. Odd: it has.
#[derive(Debug, Default)]
pub(super) struct Halts(AtomicU64);

impl Halts {
    /// The same number until that message has passed.
    pub fn current(&self) -> Option<u64> {
        Some(self.0.load(Ordering::Relaxed)).filter(|number| number % 2 == 1)
    }
}

/// For one request, or one batch of replies.
#[derive(Debug)]
pub(super) struct Pace<'a> {
    limits: &'a Limits,
    halts: &'a Halts,
    has_halted: bool,
    shared: Stretch,
    wanted: Stretch,
}

/// Since the client last came far enough.
#[derive(Debug, Default)]
struct Stretch {
    bytes: usize,
    waited: Duration,
}

impl Stretch {
    fn on_bytes(&mut self, count: usize, enough: usize) {
        self.bytes += count;
        if self.bytes >= enough {
            *self = Stretch::default();
        }
    }
}

impl<'a> Pace<'a> {
    pub fn new(limits: &'a Limits, halts: &'a Halts) -> Pace<'a> {
        Pace { limits, halts, has_halted: false, shared: Stretch::default(), wanted: Stretch::default() }
    }

    /// So many bytes have passed.
    pub fn on_bytes(&mut self, count: usize) {
        self.shared.on_bytes(count, SHARED_PROGRESS_BYTES);
        self.wanted.on_bytes(count, WANTED_PROGRESS_BYTES);
    }

    /// Waits for the client. One that is ready costs no look at the clock.
    pub async fn keep<T>(&mut self, transfer: impl Future<Output = T>, hold: impl Fn() -> Hold) -> Result<T, Stalled> {
        let mut transfer = pin!(transfer);
        if let Poll::Ready(result) = poll_fn(|context| Poll::Ready(transfer.as_mut().poll(context))).await {
            return Ok(result);
        }
        if !std::mem::replace(&mut self.has_halted, true) {
            self.halts.0.fetch_add(1, Ordering::Relaxed);
        }
        let mut silence = Duration::ZERO;
        loop {
            let (look, began) = (self.next_look(hold(), silence)?, Instant::now());
            let result = timeout(look, &mut transfer).await;
            let waited = began.elapsed().min(look);
            for total in [&mut silence, &mut self.shared.waited, &mut self.wanted.waited] {
                *total += waited;
            }
            if let Ok(result) = result {
                return Ok(result);
            }
        }
    }

    fn next_look(&self, hold: Hold, silence: Duration) -> Result<Duration, Stalled> {
        let Limits { stall_time, stall_time_wanted, stall_time_own, .. } = *self.limits;
        let shortest = stall_time.min(stall_time_wanted).min(stall_time_own);
        match hold {
            _ if silence >= stall_time_own => Err(Stalled),
            // More rarely, since there may be thousands; but the other direction may take of the pool meanwhile.
            Hold::Own => Ok(silence.clamp(shortest / LOOKS, shortest).min(stall_time_own - silence)),
            _ if self.shared.waited >= stall_time => Err(Stalled),
            Hold::Wanted if self.wanted.waited >= stall_time_wanted => Err(Stalled),
            Hold::Shared | Hold::Wanted => Ok(shortest / LOOKS),
        }
    }
}

impl Drop for Pace<'_> {
    fn drop(&mut self) {
        if self.has_halted {
            self.halts.0.fetch_add(1, Ordering::Relaxed);
        }
    }
}
