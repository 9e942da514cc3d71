//! What the store does when nobody waits for it: sends records that found no company, gives free space back to the device, and frees what was
//! overwritten.
//! Called by `Osd::poll`.

use crate::store::Store;
use ashlar_types::{Duration, Tick};

/// How long a commit record may wait for another record to leave with.
const SETTLE_AFTER: Duration = Duration::from_millis(50);
/// Between two looks at what is to be trimmed.
const TRIM_EVERY: Duration = Duration::from_millis(50);
/// Looks, one after the other, at which nothing was written since the last one, before trims begin: one second.
const QUIET_LOOKS_MIN: u32 = 20;
/// While clients write, trims begin only after half of the disk has been pending for this many looks: one minute. A burst of
/// overwrites soon reuses what it frees, and a discard makes that next write more expensive.
const TRIM_DEFERRED_LOOKS: u32 = 1200;
/// They then come at every n-th look, until a quarter is pending.
const TRIM_SLOWLY: u32 = 4;

/// Between two looks at whether something overwritten waits for a checkpoint that nothing else begins.
const TIDY_EVERY: Duration = Duration::from_millis(1000);
/// What is dropped comes seldom alone (a merge drops its layer chunk by chunk): a checkpoint may wait so long for more of it.
const DROPPED_WAIT: Duration = Duration::from_millis(250);
/// Looks, one after the other, at which nothing was written since the last one.
const TIDY_QUIET_LOOKS: u32 = 4;

#[derive(Debug, Default)]
pub(crate) struct Housekeeping {
    settle_at: Option<Tick>,
    trim_at: Option<Tick>,
    trim: TrimPace,
    tidy: Tidy,
    dropped_at: Option<Tick>,
    /// Whether the file system under the disk is nearly full.
    is_host_short: bool,
    /// Whether the blocks that earlier processes freed were queued for trimming.
    has_queued_all: bool,
}

/// Decides at which looks a trim starts.
#[derive(Debug, Default)]
struct TrimPace {
    /// Records that the store had written at the last look.
    records: u64,
    /// Looks since the last write.
    quiet_looks: u32,
    /// Looks with a large backlog, less [`TRIM_SLOWLY`] for each trim. A pause does not reset it, or short pauses would defer trims for ever.
    deferred_looks: u32,
}

impl TrimPace {
    /// Returns whether to trim now. `pending` of the disk's `total` blocks were freed and not trimmed.
    fn look(&mut self, records: u64, pending: u64, total: u64) -> bool {
        self.quiet_looks = if self.records == records { self.quiet_looks.saturating_add(1) } else { 0 };
        self.records = records;
        if pending <= total / 4 {
            self.deferred_looks = 0;
        } else if pending > total / 2 || self.deferred_looks >= TRIM_DEFERRED_LOOKS {
            self.deferred_looks += 1;
        }
        let is_due = self.quiet_looks >= QUIET_LOOKS_MIN || self.deferred_looks >= TRIM_DEFERRED_LOOKS + TRIM_SLOWLY;
        if is_due {
            self.deferred_looks = self.deferred_looks.saturating_sub(TRIM_SLOWLY);
        }
        is_due
    }
}

#[derive(Debug, Default)]
struct Tidy {
    at: Option<Tick>,
    /// Records that the store had written at the last look.
    records: u64,
    /// Looks since the last write.
    quiet_looks: u32,
}

impl Tidy {
    fn act(&mut self, now: Tick, store: &mut Store) {
        if self.at.is_none_or(|at| at > now) {
            return;
        }
        self.at = None;
        let records = store.records();
        self.quiet_looks = if self.records == records { self.quiet_looks + 1 } else { 0 };
        self.records = records;
        if self.quiet_looks >= TIDY_QUIET_LOOKS {
            self.quiet_looks = 0;
            store.tidy();
        }
    }

    fn next(&mut self, now: Tick, store: &Store) -> Option<Tick> {
        if store.has_overwritten() {
            self.at.get_or_insert(now + TIDY_EVERY);
        }
        self.at
    }
}

impl Housekeeping {
    pub(crate) fn set_host_short(&mut self, is_short: bool, store: &mut Store) {
        self.is_host_short = is_short;
        if is_short && !self.has_queued_all && store.is_mounted() {
            self.has_queued_all = true;
            store.forget_trims();
        }
    }

    /// Before the store is polled.
    pub(crate) fn act(&mut self, now: Tick, store: &mut Store) {
        if self.is_host_short {
            store.trim();
        }
        if self.settle_at.is_some_and(|at| at <= now) {
            self.settle_at = None;
            store.settle();
        }
        if self.trim_at.is_some_and(|at| at <= now) {
            self.trim_at = None;
            if self.trim.look(store.records(), store.untrimmed_blocks(), store.space().total) {
                store.trim();
            }
        }
        self.tidy.act(now, store);
        if self.dropped_at.is_some_and(|at| at <= now) {
            self.dropped_at = None;
            if store.has_dropped() {
                store.tidy();
            }
        }
    }

    /// After it was polled: when to be called again.
    pub(crate) fn next(&mut self, now: Tick, store: &Store) -> Option<Tick> {
        if store.has_unsettled() {
            self.settle_at.get_or_insert(now + SETTLE_AFTER);
        } else {
            self.settle_at = None;
        }
        if store.untrimmed_blocks() > 0 {
            self.trim_at.get_or_insert(now + TRIM_EVERY);
        }
        if store.has_dropped() {
            self.dropped_at.get_or_insert(now + DROPPED_WAIT);
        }
        let earlier = |a: Option<Tick>, b: Option<Tick>| a.zip(b).map(|(a, b)| a.min(b)).or(a).or(b);
        earlier(earlier(self.settle_at, self.trim_at), earlier(self.dropped_at, self.tidy.next(now, store)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITING: u64 = 1;
    const IDLE: u64 = 0;

    /// Counts the trims of some seconds in which `percent` of the disk is pending.
    fn trims(pace: &mut TrimPace, seconds: u64, records_per_look: u64, percent: u64) -> usize {
        (0..seconds * 20).filter(|_| pace.look(pace.records + records_per_look, percent, 100)).count()
    }

    #[test]
    fn bursts_of_writes_get_no_trims_and_the_pauses_between_them_do() {
        let mut pace = TrimPace::default();
        for _ in 0..100 {
            assert_eq!(trims(&mut pace, 4, WRITING, 90), 0);
            assert_eq!(trims(&mut pace, 3, IDLE, 90), 41);
        }
    }

    #[test]
    fn endless_writes_get_trims_after_a_minute_until_the_backlog_is_small() {
        let mut pace = TrimPace::default();
        for (seconds, percent, expected) in
            [(600, 50, 0), (60, 51, 0), (10, 51, 50), (10, 26, 50), (1, 25, 0), (60, 90, 0)]
        {
            assert_eq!(trims(&mut pace, seconds, WRITING, percent), expected, "{seconds} s at {percent} %");
        }
    }

    #[test]
    fn a_short_pause_does_not_restart_the_minute() {
        let mut pace = TrimPace::default();
        assert_eq!(trims(&mut pace, 59, WRITING, 90) + trims(&mut pace, 1, IDLE, 90), 1);
        assert_eq!(trims(&mut pace, 10, WRITING, 90), 49);
    }
}
