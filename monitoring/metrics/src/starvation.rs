//! Notices that a daemon lacks CPU time, from how late its timers fire. That covers busy hosts, CPU quotas and swapping alike.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// About one sample a second.
const SAMPLES: usize = 20;
/// Several time slices of the kernel's scheduler, which a merely busy host does not reach for a waking thread.
const DELAY_MAX: Duration = Duration::from_millis(30);

/// Publishes the usual delay while it shows starvation. The timers have random lengths, because a periodic one falls into
/// step with a CPU quota, and then always fires while the daemon may run.
pub(crate) async fn sample(starvation: watch::Sender<Option<Duration>>) {
    let (mut delays, random) = (Delays::default(), RandomState::new());
    for sample in 0..u64::MAX {
        let due = Instant::now() + Duration::from_millis(500 + random.hash_one(sample) % 1000);
        tokio::time::sleep_until(due).await;
        delays.add(due.elapsed());
        starvation.send_replace(delays.starvation());
    }
}

#[derive(Default)]
struct Delays(VecDeque<Duration>);

impl Delays {
    fn add(&mut self, delay: Duration) {
        self.0.truncate(SAMPLES - 1);
        self.0.push_front(delay);
    }

    /// The median delay, if it shows starvation. A single stall, however long, does not.
    fn starvation(&self) -> Option<Duration> {
        let mut sorted = Vec::from(self.0.clone());
        sorted.sort_unstable();
        sorted.get(SAMPLES / 2).copied().filter(|median| sorted.len() == SAMPLES && *median >= DELAY_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_delays_are_starvation() {
        let mut delays = Delays::default();
        let mut after = |count, millis| {
            (0..count).for_each(|_| delays.add(Duration::from_millis(millis)));
            delays.starvation().map(|delay| delay.as_millis())
        };
        assert_eq!([after(15, 80), after(15, 1), after(1, 60_000)], [None; 3]);
        assert_eq!([after(12, 80), after(11, 1)], [Some(80), None]);
    }
}
