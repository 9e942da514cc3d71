//! Spreads the bulk data of all connections of a peer evenly over time.

use crate::Peer;
use std::time::Duration;
use tokio::time::Instant;

/// A piece takes at most 20 ms, so even the most connections of a peer all get a turn within the receive timeout.
const PIECES_PER_SECOND: u64 = 50;
const PIECE_BYTES_MAX: usize = 256 << 10;
/// Unused time that may be made up for. Without it, late timers and pauses between messages would lower the rate.
const BURST: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct Pacer {
    booked_until: Instant,
}

impl Pacer {
    pub(crate) fn new(now: Instant) -> Pacer {
        Pacer { booked_until: now }
    }

    /// Books up to `wanted` bytes at `rate` bytes per second. Returns how many may be sent, and when.
    pub(crate) fn book(&mut self, now: Instant, rate: Option<u64>, wanted: usize) -> (usize, Instant) {
        let wanted = wanted.min(PIECE_BYTES_MAX);
        let Some(rate) = rate.map(|rate| rate.max(Peer::BANDWIDTH_MIN)) else { return (wanted, now) };
        let bytes = (wanted as u64).min(rate / PIECES_PER_SECOND);
        let start = self.booked_until.max(now.checked_sub(BURST).unwrap_or(now));
        self.booked_until = start + Duration::from_nanos((bytes * 1_000_000_000).div_ceil(rate));
        (bytes as usize, self.booked_until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frames::RECEIVE_TIMEOUT;
    use crate::links::CONNECTIONS_MAX;

    #[test]
    fn the_rate_holds_after_a_long_pause_and_with_late_timers() {
        for rate in [Peer::BANDWIDTH_MIN, 10 << 20, 1 << 30] {
            let mut pacer = Pacer::new(Instant::now());
            let start = pacer.booked_until + Duration::from_secs(3600);
            let (mut now, mut left) = (start, 10 * rate as usize);
            while left > 0 {
                let (bytes, at) = pacer.book(now, Some(rate), left);
                left -= bytes;
                now = if at > now { at + Duration::from_millis(5) } else { now };
            }
            assert!((9_890..9_910).contains(&(now - start).as_millis()), "{rate}: {:?}", now - start);
        }
    }

    #[test]
    fn every_connection_gets_a_turn_before_its_receiver_gives_up() {
        for rate in [0, 1, 1 << 20, u64::MAX] {
            let now = Instant::now();
            let mut pacer = Pacer::new(now);
            for _ in 0..CONNECTIONS_MAX {
                let (bytes, at) = pacer.book(now, Some(rate), usize::MAX);
                assert!(bytes > 0 && at < now + RECEIVE_TIMEOUT, "{rate}");
            }
        }
    }
}
