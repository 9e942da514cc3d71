//! Counts a crash when a daemon's new process replaces one that did not end cleanly.
//!
//! Only a leader that has heard a process would have received its last report, so a restart that spans a change of
//! leader is not counted. A metadata node is the exception: it records clean stops in its data directory.

use super::Heard;
use crate::node::MetadataNode;
use ashlar_types::BootId;
use ashlar_types::monitoring::{CRASHES_KEPT_SECONDS, DaemonKind, DaemonReport};

/// For each daemon.
const CRASHES_MAX: usize = 100;

/// The newest crashes that still count. A clock that was set back must not keep them for longer.
pub(super) fn recent(crashes: &[u64], now: u64) -> Vec<u64> {
    let newest = &crashes[crashes.len().saturating_sub(CRASHES_MAX)..];
    newest.iter().copied().filter(|at| now.abs_diff(*at) < CRASHES_KEPT_SECONDS).collect()
}

impl MetadataNode {
    /// Whether `report` is the first of a process whose predecessor has crashed. `last` is the daemon's previous report.
    pub(super) fn follows_crash(&self, last: Option<&Heard>, report: &DaemonReport) -> bool {
        let running = match last {
            // A process that returns has a twin, and the two report in turn.
            Some(last) if last.previous == Some(report.boot) => None,
            Some(last) => (!last.report.is_stopping).then_some(last.report.boot),
            None if report.id.kind == DaemonKind::Mds => {
                self.state.monitoring().daemons().get(&report.id).map(|record| record.boot)
            }
            None => None,
        };
        running.is_some_and(|boot| boot != BootId(0) && boot != report.boot) && !report.follows_clean_stop
    }
}
