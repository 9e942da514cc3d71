//! The budget for polling (docs/internals/osd.md#busy-polling). The kernel counts a polling thread as runnable, so all
//! daemons of a host share one budget without talking to each other, and guests take precedence.

#![forbid(unsafe_code)]

use ashlar_types::{Duration, Tick};
use std::num::NonZeroUsize;

/// On a smaller host, a guest, its gateway and an OSD leave nothing.
const CPUS_MIN: usize = 4;

/// One thread's knowledge of the host's load.
#[derive(Clone, Debug)]
pub struct SpareCores {
    cpus: usize,
    count_runnable: fn() -> Option<usize>,
    has_spare: bool,
    valid_until: Tick,
}

impl SpareCores {
    /// How long an answer holds.
    pub const INTERVAL: Duration = Duration::from_millis(100);

    /// Returns `None` if this process has too few CPUs ever to spare one. Under a CPU quota or an affinity mask, the
    /// whole host's threads count against the smaller number, which errs towards sleeping.
    pub fn of_host() -> Option<SpareCores> {
        let cpus = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        SpareCores::new(cpus, || runnable_in(&std::fs::read_to_string("/proc/loadavg").ok()?))
    }

    pub fn new(cpus: usize, count_runnable: fn() -> Option<usize>) -> Option<SpareCores> {
        (cpus >= CPUS_MIN).then_some(SpareCores { cpus, count_runnable, has_spare: false, valid_until: Tick(0) })
    }

    /// Whether at least half of the CPUs are idle. The other half may be their hardware threads.
    pub fn has_spare(&mut self, now: Tick) -> bool {
        if now >= self.valid_until {
            self.has_spare = (self.count_runnable)().is_some_and(|runnable| 2 * runnable <= self.cpus);
            self.valid_until = now + Self::INTERVAL;
        }
        self.has_spare
    }
}

fn runnable_in(loadavg: &str) -> Option<usize> {
    loadavg.split_whitespace().nth(3)?.split_once('/')?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[test]
    fn half_of_the_cpus_stay_idle_and_the_load_is_read_once_in_an_interval() {
        static RUNNABLE: AtomicUsize = AtomicUsize::new(8);
        let mut spare = SpareCores::new(16, || Some(RUNNABLE.load(Ordering::Relaxed))).expect("enough CPUs");
        assert!(spare.has_spare(Tick(0)));
        RUNNABLE.store(9, Ordering::Relaxed);
        assert!(spare.has_spare(Tick(1)));
        assert!(!spare.has_spare(Tick(0) + SpareCores::INTERVAL));
    }

    #[test]
    fn a_small_host_or_an_unknown_load_spares_nothing() {
        assert!(SpareCores::new(3, || Some(1)).is_none());
        assert!(!SpareCores::new(64, || None).expect("enough CPUs").has_spare(Tick(0)));
    }

    #[test]
    fn the_kernel_counts_the_asking_thread() {
        assert_eq!(runnable_in("0.52 0.58 0.59 3/1204 31337\n"), Some(3));
        assert_eq!(runnable_in(""), None);
        assert!(runnable_in(&std::fs::read_to_string("/proc/loadavg").expect("procfs")) >= Some(1));
    }
}
