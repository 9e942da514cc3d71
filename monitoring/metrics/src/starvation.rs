//! Notices that a daemon lacks CPU time, from how late its timers fire. That covers busy hosts, CPU quotas and swapping alike.

use std::collections::VecDeque;
use std::time::Duration;

/// One sample a second.
const SAMPLES: usize = 20;
/// Several time slices of the kernel's scheduler, which a merely busy host does not reach for a waking thread.
const DELAY_MAX: Duration = Duration::from_millis(30);

#[derive(Default)]
pub(crate) struct Delays(VecDeque<Duration>);

impl Delays {
    pub(crate) fn add(&mut self, delay: Duration) {
        self.0.truncate(SAMPLES - 1);
        self.0.push_front(delay);
    }

    /// The median delay, if it shows starvation. A single stall, however long, does not.
    pub(crate) fn starvation(&self) -> Option<Duration> {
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
