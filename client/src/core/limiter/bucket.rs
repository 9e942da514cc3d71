//! One limit as two token buckets. The first fills at the sustained rate and holds the extra tokens for a burst. The
//! second bounds the rate during the burst.

use ashlar_types::Duration;
use ashlar_types::qos::Rate;

/// The tokens for one operation or byte, chosen so that a rate per second equals the tokens per microsecond.
pub(super) const UNIT: i128 = 1_000_000;
/// Apart from a burst, tokens accumulate for this long while no request waits, because requests arrive unevenly.
const CREDIT_IDLE: Duration = Duration::from_millis(10);
/// Tokens accumulate for this long while requests wait, so that a late timer costs no throughput.
const CREDIT_BACKLOGGED: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
struct Tokens {
    per_second: i128,
    for_burst: i128,
    /// The available tokens. A negative level is debt.
    level: i128,
}

impl Tokens {
    fn full(per_second: i128, for_burst: i128) -> Tokens {
        let empty = Tokens { per_second, for_burst, level: 0 };
        Tokens { level: empty.capacity(CREDIT_IDLE), ..empty }
    }

    fn capacity(&self, credit: Duration) -> i128 {
        self.for_burst + self.per_second * i128::from(credit.0)
    }
}

#[derive(Debug)]
pub(super) struct Bucket([Tokens; 2]);

impl Bucket {
    /// Creates the bucket for one of `parts` equal shares of the rate. Returns `None` if the rate is unlimited.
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

    pub(super) fn fill(&mut self, elapsed: Duration, is_backlogged: bool) {
        for tokens in &mut self.0 {
            let capacity = tokens.capacity(if is_backlogged { CREDIT_BACKLOGGED } else { CREDIT_IDLE });
            let filled = tokens.level + tokens.per_second * i128::from(elapsed.0);
            tokens.level = filled.min(capacity).max(tokens.level);
        }
    }

    pub(super) fn take(&mut self, cost: i128) {
        self.0.iter_mut().for_each(|tokens| tokens.level -= cost);
    }

    /// The time until the debt is paid off.
    pub(super) fn wait(&self) -> Duration {
        let owing = self.0.iter().filter(|tokens| tokens.level < 0);
        let micros = owing.map(|tokens| tokens.level.unsigned_abs().div_ceil(tokens.per_second.unsigned_abs())).max();
        Duration(u64::try_from(micros.unwrap_or(0)).unwrap_or(u64::MAX))
    }
}
