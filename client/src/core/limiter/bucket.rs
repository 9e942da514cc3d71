//! One limit as two token buckets: one fills at the sustained rate and holds what a burst takes beyond that, the other bounds the burst's rate.

use ashlar_types::Duration;
use ashlar_types::qos::Rate;

/// Tokens for one operation or byte. A rate per second then is as many tokens per microsecond.
pub(super) const UNIT: i128 = 1_000_000;
/// Without a burst, so much of the rate can be saved up while nothing waits: requests don't come evenly.
const SAVED_IDLE: Duration = Duration::from_millis(10);
/// And so much while requests wait, so that a timer that is late costs them nothing.
const SAVED_AWAITED: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
struct Tokens {
    per_second: i128,
    for_burst: i128,
    /// Below 0: debt.
    level: i128,
}

impl Tokens {
    fn full(per_second: i128, for_burst: i128) -> Tokens {
        let empty = Tokens { per_second, for_burst, level: 0 };
        Tokens { level: empty.capacity(SAVED_IDLE), ..empty }
    }

    fn capacity(&self, saved: Duration) -> i128 {
        self.for_burst + self.per_second * i128::from(saved.0)
    }
}

#[derive(Debug)]
pub(super) struct Bucket([Tokens; 2]);

impl Bucket {
    /// For one of `parts` that divide the rate among them. `None`: it bounds nothing.
    pub(super) fn new(rate: &Rate, size: u64, parts: u64) -> Option<Bucket> {
        let part = |whole: u64| i128::from((whole.min(Rate::MAX) / parts).max(1));
        let sustained = part(rate.sustained(size)?);
        let peak = part(rate.burst).max(sustained);
        let for_burst = (peak - sustained) * i128::from(rate.burst_seconds.max(1)) * UNIT;
        Some(Bucket([Tokens::full(sustained, for_burst), Tokens::full(peak, 0)]))
    }

    pub(super) fn continue_from(&mut self, old: &Bucket) {
        self.0.iter_mut().zip(old.0).for_each(|(new, old)| new.level = new.level.min(old.level));
    }

    pub(super) fn fill(&mut self, passed: Duration, is_awaited: bool) {
        for tokens in &mut self.0 {
            let capacity = tokens.capacity(if is_awaited { SAVED_AWAITED } else { SAVED_IDLE });
            let filled = tokens.level + tokens.per_second * i128::from(passed.0);
            tokens.level = filled.min(capacity).max(tokens.level);
        }
    }

    pub(super) fn take(&mut self, cost: i128) {
        self.0.iter_mut().for_each(|tokens| tokens.level -= cost);
    }

    /// Until there is no debt.
    pub(super) fn wait(&self) -> Duration {
        let owing = self.0.iter().filter(|tokens| tokens.level < 0);
        let micros = owing.map(|tokens| tokens.level.unsigned_abs().div_ceil(tokens.per_second.unsigned_abs())).max();
        Duration(u64::try_from(micros.unwrap_or(0)).unwrap_or(u64::MAX))
    }
}
