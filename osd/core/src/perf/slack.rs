//! The latency budget of recovery, which is the feedback for `pace.rs`.
//!
//! The p99 stays within 1.5 times its baseline as long as fewer than 1 % of requests exceed that limit. So each request
//! earns a little less than a hundredth of a point, each late one costs a point, and recovery continues while the
//! balance is not negative.

use super::Job;
use ashlar_types::{Duration, Histogram, Tick};

/// The cost of a late request.
const LATE: i64 = 1000;
/// The credit for each request. It is below 1 %, because a push also delays requests at OSDs that take no part in it.
const EARNED: i64 = 8;
const BALANCE_MAX: i64 = 8 * LATE;
/// Limits the debt, so that one long stall with deep queues does not throttle recovery for minutes.
const BALANCE_MIN: i64 = -256 * LATE;
/// The number of samples for each p99. The first p99 uses fewer.
const SAMPLES: u32 = 1000;
const SAMPLES_AT_FIRST: u32 = 200;
/// The baseline is the median of this many p99s, so that the stall at a failure does not set it for the recovery.
const P99S: usize = 5;
/// If this quantile is late even between pushes, the load has changed and the baseline is out of date.
const CHANGED_PERMILLE: u32 = 970;
/// Recovery counts as active for this long after a push.
const RECOVERY_LASTS: Duration = Duration::from_millis(3000);

/// The baseline latency of one kind of request.
#[derive(Debug, Default)]
struct Baseline {
    samples: Histogram,
    count: u32,
    p99s: [u64; P99S],
    /// The latency in microseconds above which a request is late. It is `None` until there are enough samples.
    limit: Option<u64>,
}

impl Baseline {
    fn learn(&mut self, micros: u64, is_recovering: bool) {
        self.samples.add(micros);
        self.count += 1;
        if self.count >= if self.limit.is_some() { SAMPLES } else { SAMPLES_AT_FIRST } {
            self.conclude(is_recovering);
        }
    }

    #[cold]
    fn conclude(&mut self, is_recovering: bool) {
        let samples = std::mem::take(&mut self.samples);
        self.count = 0;
        let p99 = samples.quantile(990);
        match self.limit {
            None => self.p99s = [p99; P99S],
            // Other OSDs' pushes affect these samples, so the limit would creep up with the delay that it allows.
            Some(limit) if is_recovering && p99 + p99 / 2 > limit && samples.quantile(CHANGED_PERMILLE) <= limit => {
                return;
            }
            Some(_) => {
                self.p99s.rotate_right(1);
                self.p99s[0] = p99;
            }
        }
        let mut sorted = self.p99s;
        sorted.sort_unstable();
        self.limit = Some(sorted[P99S / 2] * 3 / 2);
    }
}

#[derive(Debug, Default)]
pub(crate) struct Slack {
    baseline: [Baseline; 3],
    balance: i64,
    /// When a request last ended.
    served_at: Option<Tick>,
    /// When this OSD last worked on a push.
    pushed_at: Option<Tick>,
}

impl Slack {
    pub(crate) fn on_served(&mut self, job: Job, micros: u64, now: Tick) {
        self.served_at = Some(now);
        let since_push = self.pushed_at.map(|at| now - at).filter(|span| *span < RECOVERY_LASTS);
        let baseline = &mut self.baseline[job as usize];
        let Some(since_push) = since_push else { return baseline.learn(micros, false) };
        let overlaps_push = since_push.as_micros() <= micros;
        // Without a baseline, every request that overlapped a push counts as late.
        let is_late = baseline.limit.map_or(overlaps_push, |limit| micros > limit);
        if !overlaps_push {
            baseline.learn(micros, true);
        }
        self.book(if is_late { EARNED - LATE } else { EARNED });
    }

    /// Accounts for the time that a request may have waited in its socket, which its stopwatch does not include.
    pub(super) fn on_waited(&mut self, job: Job, span: Duration) {
        if self.baseline[job as usize].limit.is_some_and(|limit| span.as_micros() > limit) {
            self.book(-LATE);
        }
    }

    fn book(&mut self, amount: i64) {
        self.balance = (self.balance + amount).clamp(BALANCE_MIN, BALANCE_MAX);
    }

    /// Notes that this OSD reads, sends or writes a push.
    pub(crate) fn on_push(&mut self, now: Tick) {
        if self.pushed_at.replace(now).is_none_or(|at| at + RECOVERY_LASTS <= now) {
            self.balance = 0;
        }
    }

    pub(crate) fn served_at(&self) -> Option<Tick> {
        self.served_at
    }

    pub(crate) fn is_used_up(&self) -> bool {
        self.balance < 0
    }

    /// Whether pushes have not delayed clients for a long time.
    pub(crate) fn is_ample(&self) -> bool {
        self.balance > BALANCE_MAX / 2
    }
}
