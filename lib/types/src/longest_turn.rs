//! The longest turn of a thread's loop, for metrics.

use crate::{Duration, Tick};

/// The longest turn in the current minute and the one before, so that no scrape misses it.
#[derive(Debug, Default)]
pub struct LongestTurn {
    current: Duration,
    previous: Duration,
    current_ends: Tick,
}

impl LongestTurn {
    const PERIOD: Duration = Duration::from_millis(60_000);

    #[inline]
    pub fn add(&mut self, turn: Duration) {
        self.current = self.current.max(turn);
    }

    pub fn read(&mut self, now: Tick) -> Duration {
        if self.current_ends <= now {
            (self.previous, self.current_ends) = (std::mem::take(&mut self.current), now + Self::PERIOD);
        }
        self.current.max(self.previous)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_turn_stays_visible_for_at_least_a_minute() {
        let (mut longest, second) = (LongestTurn::default(), |n: u64| Tick(n * 1_000_000));
        longest.read(second(0));
        [5, 900, 7].into_iter().for_each(|micros| longest.add(Duration::from_micros(micros)));
        assert_eq!([59, 60, 119, 120].map(|at| longest.read(second(at)).as_micros()), [900, 900, 900, 0]);
    }
}
