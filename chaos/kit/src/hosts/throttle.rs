//! Gives processes a share of a core, as busy guests or a CPU quota would.

use rustix::process::{Pid, Signal, kill_process};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const PERIOD: Duration = Duration::from_millis(4);
/// The CPU seconds that an idle process can save up. The kernel counts in steps of this size.
const SAVED_MAX: f64 = 0.01;

/// Stops each process whenever it has used more than `share` of a core, until `work` returns.
/// The processes must be children that are not waited for meanwhile, so that their ids stay their own.
pub(crate) fn throttled<T>(pids: &[Pid], share: f64, work: impl FnOnce() -> T) -> T {
    /// Ends the throttle also if `work` panics.
    struct Ending<'a>(&'a AtomicBool);
    impl Drop for Ending<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _ending = Ending(&is_over);
        scope.spawn(|| throttle(pids, share, &is_over));
        work()
    })
}

fn throttle(pids: &[Pid], share: f64, is_over: &AtomicBool) {
    let mut accounts: Vec<(Pid, f64, f64)> = pids.iter().map(|pid| (*pid, cpu_seconds(*pid), 0.0)).collect();
    let mut last = Instant::now();
    // A process that has exited needs no signal.
    let signal = |pid, signal| _ = kill_process(pid, signal);
    while !is_over.load(Ordering::Relaxed) {
        std::thread::sleep(PERIOD);
        let earned = std::mem::replace(&mut last, Instant::now()).elapsed().as_secs_f64() * share;
        for (pid, used, balance) in &mut accounts {
            let (was_running, used_before) = (*balance >= 0.0, std::mem::replace(used, cpu_seconds(*pid)));
            *balance = (*balance + earned - (*used - used_before)).min(SAVED_MAX);
            if was_running != (*balance >= 0.0) {
                signal(*pid, if was_running { Signal::STOP } else { Signal::CONT });
            }
        }
    }
    pids.iter().for_each(|pid| signal(*pid, Signal::CONT));
}

/// `utime` and `stime` of proc(5).
fn cpu_seconds(pid: Pid) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).unwrap_or_default();
    let fields = stat.rsplit_once(')').unwrap_or_default().1.split_whitespace();
    fields.skip(11).take(2).filter_map(|ticks| ticks.parse::<f64>().ok()).sum::<f64>() / 100.0
}
