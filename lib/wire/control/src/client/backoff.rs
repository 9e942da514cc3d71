//! The pauses between attempts that fail.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;
use tokio::time::Instant;

const PAUSE_MIN: Duration = Duration::from_millis(50);
/// Even with jitter, a pause stays well within the time for which a new leader waits for an OSD.
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// A pause is this fraction of the outage so far, so it lengthens a short one, such as an election, by little.
const OUTAGE_PARTS: u32 = 16;

/// Pauses that grow with the length of an outage. They are random, so that clients which failed together do not retry
/// together.
#[derive(Clone, Copy, Debug, Default)]
pub struct Backoff {
    first_failure: Option<Instant>,
}

impl Backoff {
    /// Returns the pause after another failure.
    pub fn pause(&mut self) -> Duration {
        let outage = self.first_failure.get_or_insert_with(Instant::now).elapsed();
        with_jitter((outage / OUTAGE_PARTS).clamp(PAUSE_MIN, PAUSE_MAX))
    }
}

/// A random time between a half and one and a half of `mean`.
pub(super) fn with_jitter(mean: Duration) -> Duration {
    mean * (500 + RandomState::new().hash_one(()) % 1000) as u32 / 1000
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn pauses_differ_and_grow_with_the_outage_up_to_a_limit() {
        let mut backoff = Backoff { first_failure: Instant::now().checked_sub(Duration::from_secs(9)) };
        let pauses: BTreeSet<Duration> = (0..100).map(|_| backoff.pause()).collect();
        assert!(pauses.len() > 10 && pauses.iter().all(|pause| (PAUSE_MAX / 2..PAUSE_MAX * 3 / 2).contains(pause)));
        assert!(Backoff::default().pause() < PAUSE_MAX / 2);
    }
}
