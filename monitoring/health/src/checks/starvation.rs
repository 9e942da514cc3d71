//! Hosts whose daemons get too little CPU time.

use super::daemons;
use super::work::first_few;
use crate::{Code, Problem, Snapshot};
use ashlar_types::monitoring::{DaemonState, DaemonStatus};
use std::collections::BTreeMap;

const NAMED_MAX: usize = 5;

pub(super) fn check(snapshot: &Snapshot) -> Vec<Problem> {
    let mut hosts: BTreeMap<&str, Vec<(&DaemonStatus, u64)>> = BTreeMap::new();
    for daemon in snapshot.monitor.daemons.iter().filter(|daemon| daemon.state == DaemonState::Up) {
        if let Some(delay_ms) = snapshot.summary.starved.get(&daemon.id) {
            hosts.entry(&daemon.info.host).or_default().push((daemon, *delay_ms));
        }
    }
    first_few(hosts.into_iter(), |(host, starved)| problem(host, &starved))
}

fn problem(host: &str, starved: &[(&DaemonStatus, u64)]) -> Problem {
    let mut names: Vec<String> = starved.iter().take(NAMED_MAX).map(|(daemon, _)| daemons::title(&daemon.id)).collect();
    if starved.len() > NAMED_MAX {
        names.push(format!("{} more", starved.len() - NAMED_MAX));
    }
    let delay_ms = starved.iter().map(|(_, delay_ms)| *delay_ms).max().unwrap_or(0);
    let title = daemons::host_title(host);
    let what = format!("{title} has too little CPU time for {}: timers fire {delay_ms} ms late", names.join(", "));
    Problem::new(Code::DaemonStarved, host, what)
        .means("requests are slow, and the cluster takes longer to notice a real failure")
        .advice(format!(
            "run `systemd-cgtop` on {title} to see what uses its CPUs, and look for swapping and for a CPU quota on the \
             daemons; restarting them does not help"
        ))
        .command("systemd-cgtop")
        .on_host(host)
}
