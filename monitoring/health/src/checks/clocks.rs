//! Hosts whose clocks disagree with the rest of the cluster.

use crate::text::DAY;
use crate::{Code, Problem};
use ashlar_types::monitoring::{DaemonState, MonitorStatus};
use ashlar_types::rounded_duration;
use std::collections::BTreeMap;

/// Well above the delay of a report on a busy host. The data path does not depend on wall clocks.
const SKEW_MAX_MS: u64 = 5000;

pub(super) fn check(monitor: &MonitorStatus) -> Vec<Problem> {
    let mut hosts: BTreeMap<&str, Vec<i64>> = BTreeMap::new();
    for daemon in monitor.daemons.iter().filter(|daemon| daemon.state == DaemonState::Up) {
        hosts.entry(&daemon.info.host).or_default().extend(daemon.clock_offset_ms);
    }
    // Offsets are measured against the leader, whose own clock may be the wrong one.
    let Some(majority) = median(hosts.values().cloned().filter_map(median).collect()) else { return Vec::new() };
    let skewed = hosts.into_iter().filter_map(|(host, offsets)| {
        let skews = offsets.into_iter().map(|offset| offset.saturating_sub(majority));
        let worst = skews.max_by_key(|skew| skew.unsigned_abs())?;
        (worst.unsigned_abs() > SKEW_MAX_MS).then(|| problem(host, worst))
    });
    skewed.collect()
}

/// Of two middle values, takes the one nearer to the leader's clock.
fn median(mut offsets: Vec<i64>) -> Option<i64> {
    offsets.sort_unstable();
    let middle = &offsets[offsets.len().checked_sub(1)? / 2..=offsets.len() / 2];
    middle.iter().copied().min_by_key(|offset| offset.unsigned_abs())
}

fn problem(host: &str, skew_ms: i64) -> Problem {
    let (seconds, direction) = ((skew_ms.unsigned_abs() + 500) / 1000, if skew_ms > 0 { "ahead of" } else { "behind" });
    Problem::new(
        Code::ClockSkew,
        host,
        format!("the clock of host {host} is {} {direction} the others", rounded_duration(seconds)),
    )
    .error_if(seconds >= DAY)
    .means("its logs have wrong times, and tokens, certificates and volumes in the bin may expire early or late")
    .advice(format!("check time synchronisation on {host} with `timedatectl`"))
    .command("timedatectl")
    .on_host(host)
}
