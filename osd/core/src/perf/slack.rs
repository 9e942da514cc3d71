//! How much more recovery may disturb clients: the feedback for `pace.rs`.
//! The p99 stays within 1.5 times the usual one as long as fewer than 1 % of requests take longer than that. So each request earns a little less
//! than a hundredth, each late one costs one, and recovery goes on while the balance is not negative.

use super::Job;
use ashlar_types::{Duration, Histogram, Tick};

/// What a late request costs.
const LATE: i64 = 1000;
/// What any request earns. Not all of the 1 %: a push also delays requests at OSDs that know nothing of it.
const EARNED: i64 = 8;
const BALANCE_MAX: i64 = 8 * LATE;
/// One long stall with deep queues must not be paid for during minutes.
const BALANCE_MIN: i64 = -256 * LATE;
/// Requests from which a p99 is taken; fewer for the first one.
const SAMPLES: u32 = 1000;
const SAMPLES_AT_FIRST: u32 = 200;
/// The usual p99 is the median of so many, so that the stall at a failure doesn't become the measure for the recovery after it.
const P99S: usize = 5;
/// If this quantile is late even between pushes, the load has changed and the usual p99 is out of date.
const CHANGED_PERMILLE: u32 = 970;
/// Recovery is going on for this long after a push.
const RECOVERY_LASTS: Duration = Duration::from_millis(3000);

/// The usual latency of one kind of request.
#[derive(Debug, Default)]
struct Usual {
    samples: Histogram,
    count: u32,
    p99s: [u64; P99S],
    /// Microseconds beyond which a request is late; `None` until enough were seen.
    limit: Option<u64>,
}

impl Usual {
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
            // Pushes of other OSDs are in these samples: the limit would creep up with the harm that it allows.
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
    usual: [Usual; 3],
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
        let usual = &mut self.usual[job as usize];
        let Some(since_push) = since_push else { return usual.learn(micros, false) };
        let has_met_push = since_push.as_micros() <= micros;
        // With nothing to compare with, whatever has met a push counts as delayed by it.
        let is_late = usual.limit.map_or(has_met_push, |limit| micros > limit);
        if !has_met_push {
            usual.learn(micros, true);
        }
        self.book(if is_late { EARNED - LATE } else { EARNED });
    }

    /// A request may have lain in its socket for this long, which its own stopwatch doesn't see.
    pub(super) fn on_waited(&mut self, job: Job, span: Duration) {
        if self.usual[job as usize].limit.is_some_and(|limit| span.as_micros() > limit) {
            self.book(-LATE);
        }
    }

    fn book(&mut self, amount: i64) {
        self.balance = (self.balance + amount).clamp(BALANCE_MIN, BALANCE_MAX);
    }

    /// A push is read, sent or written here.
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

    /// Pushes have harmed nobody for long.
    pub(crate) fn is_ample(&self) -> bool {
        self.balance > BALANCE_MAX / 2
    }
}
