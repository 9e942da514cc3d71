//! Daemons that keep crashing, and that a supervisor starts again before any other check sees them down.

use super::work::first_few;
use super::{daemons, remedies};
use crate::{Code, Problem, Snapshot};
use ashlar_types::monitoring::{DaemonKind, DaemonState, DaemonStatus};
use ashlar_types::rounded_duration;

/// Fewer crashes within the hour that the leader remembers can be one incident, or an operator's test of a failover.
const CRASHES_MIN: usize = 4;
/// The problem ends after so many seconds without a crash.
const QUIET_SECONDS: u64 = 15 * 60;

pub(super) fn check(snapshot: &Snapshot) -> Vec<Problem> {
    first_few(snapshot.monitor.daemons.iter().filter_map(|daemon| of_daemon(snapshot, daemon)), |problem| problem)
}

fn of_daemon(snapshot: &Snapshot, DaemonStatus { id, info, state, .. }: &DaemonStatus) -> Option<Problem> {
    let crashes = snapshot.monitor.crashes.get(id).filter(|crashes| crashes.len() >= CRASHES_MIN)?;
    let quiet = snapshot.monitor.now.saturating_sub(*crashes.last()?);
    // An OSD that ends with an error also counts as stopped until it is started again.
    if quiet >= QUIET_SECONDS || (*state == DaemonState::Stopped && id.kind != DaemonKind::Osd) {
        return None;
    }
    let (title, host, times, ago) =
        (daemons::title(id), daemons::host_title(&info.host), crashes.len(), rounded_duration(quiet));
    let what = format!("{title} on {host} keeps crashing: {times} times within an hour, last {ago} ago");
    let means = match id.kind {
        DaemonKind::Osd => "each crash pauses requests, and reduces redundancy until the OSD has caught up",
        DaemonKind::Mds => "each crash of a leader pauses commands and recovery until the next election",
        DaemonKind::Gateway => "each crash disconnects its clients",
        DaemonKind::Api => "each crash interrupts its requests, mirrors and schedules",
    };
    let advice = format!(
        "{} to see why it ends, and look in `dmesg` on {host} for a lack of memory or disk errors; the warning ends \
         after {} without a crash",
        remedies::read_log(snapshot, id),
        rounded_duration(QUIET_SECONDS)
    );
    let problem = Problem::new(Code::DaemonCrashing, id, what).means(means).advice(advice);
    Some(problem.command("ashlar doctor").on_osds(id.osd()).on_host(&info.host))
}
