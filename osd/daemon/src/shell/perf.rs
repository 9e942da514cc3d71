//! Passes histograms and space usage from the core to the control thread. They go by message, so that neither thread
//! waits for the other, and with each heartbeat, because nothing else wakes an idle data thread.

use super::{Core, Shell, ToControl};
use ashlar_types::{Duration, Tick};
use std::sync::atomic::Ordering::Relaxed;

/// The longest turn of the data thread in the current minute and the one before, so that no scrape misses it.
#[derive(Debug, Default)]
pub(super) struct LongestTurn {
    current: Duration,
    previous: Duration,
    current_ends: Tick,
}

impl LongestTurn {
    const PERIOD: Duration = Duration::from_millis(60_000);

    #[inline]
    pub(super) fn add(&mut self, turn: Duration) {
        self.current = self.current.max(turn);
    }

    fn read(&mut self, now: Tick) -> Duration {
        if self.current_ends <= now {
            (self.previous, self.current_ends) = (std::mem::take(&mut self.current), now + Self::PERIOD);
        }
        self.current.max(self.previous)
    }
}

impl<C: Core> Shell<C> {
    pub(super) fn report_perf(&mut self) {
        self.shared.counters.longest_turn_micros.store(self.longest_turn.read(self.now).as_micros(), Relaxed);
        let Some(news) = self.core.perf().news(self.now) else { return };
        if let Err(error) = self.outbox.try_send(ToControl::Perf(news))
            && let ToControl::Perf(news) = error.into_inner()
        {
            self.core.perf().on_news_lost(&news);
        }
    }

    pub(super) fn report_space(&mut self) {
        let mut news = self.core.take_space_update();
        self.shared.counters.set_usage(news.usage);
        news.usage.host = self.host.space();
        news.view = self.keyed_view.tell(news.view);
        if let Err(error) = self.outbox.try_send(ToControl::Space(Box::new(news)))
            && let ToControl::Space(news) = error.into_inner()
        {
            self.core.on_space_update_lost(&news);
        }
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
