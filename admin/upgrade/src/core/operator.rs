//! The operator's changes to an upgrade, and the reasons to refuse them.

use super::cluster::{Cluster, numbers};
use super::waits;
use crate::{Upgrade, UpgradeState};
use ashlar_health::text::name_some;
use ashlar_types::Level;
use ashlar_types::daemon::LevelReport;
use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The operator has to prepare some hosts. Their agents report that within seconds.
    #[error("{0}")]
    Unprepared(String),
    #[error("all running daemons already run the installed version {0}")]
    NothingToDo(String),
    /// The command does not fit the state of the cluster or of the upgrade.
    #[error("{0}")]
    WrongState(String),
}

/// Checks that this version's daemons can serve beside those of a cluster at `level`.
pub fn check_level(level: Level) -> Result<(), Refusal> {
    if level >= Level::OLDEST {
        return Ok(());
    }
    Err(Refusal::WrongState(format!(
        "the cluster is at {level}, and a rolling upgrade to this version needs {}; either upgrade to 0.4.0 and run \
         its `ashlar upgrade finish` first, or stop all daemons, install this version, start them, and run `ashlar \
         upgrade finish`",
        Level::OLDEST
    )))
}

/// Whether a metadata node runs a version that does not support the newest level.
pub fn has_older_node(report: &LevelReport) -> bool {
    report.daemons.iter().any(|(name, level)| name.starts_with("mds.") && level.is_some_and(|it| it < Level::NEWEST))
}

/// Checks that an upgrade to `version` can start.
pub fn check_start(last: Option<&Upgrade>, cluster: &Cluster, version: &str) -> Result<(), Refusal> {
    if let Some(last) = last.filter(|last| !last.state.is_over()) {
        let (state, verb) =
            if last.state == UpgradeState::Paused { ("paused", "resume") } else { ("running", "status") };
        return Err(Refusal::WrongState(format!(
            "an upgrade to {} is {state}; run `ashlar upgrade {verb}` or `ashlar upgrade cancel`",
            last.version
        )));
    }
    if let Some(newer) = cluster.daemons.iter().find(|it| it.is_up && numbers(&it.version) > numbers(version)) {
        return Err(Refusal::WrongState(format!(
            "{} runs {}, which is newer than {version}; install that version everywhere, or roll back by hand \
             (docs/guide/upgrade.md)",
            newer.name, newer.version
        )));
    }
    let running = cluster.agents.iter().filter(|(_, agent)| agent.is_running);
    let lacking: Vec<_> = running.filter(|(_, it)| it.software.installed != version).map(|(host, _)| host).collect();
    if !lacking.is_empty() {
        return Err(Refusal::Unprepared(format!(
            "version {version} is not installed on {}; install its package there",
            name_some(lacking.iter())
        )));
    }
    // Any host with OSDs can have an agent that reports. Others are found out when it is their turn.
    let with_osds = cluster.pending(version).filter(|daemon| daemon.osd().is_some()).map(|daemon| &daemon.host);
    let unattended: BTreeSet<_> = with_osds.filter(|host| !cluster.has_agent(host)).collect();
    if !unattended.is_empty() {
        return Err(Refusal::Unprepared(format!(
            "the agent on {} is stopped; install version {version} there, and run \
             `systemctl enable ashlar-agent && systemctl restart ashlar-agent`, which does not affect I/O",
            name_some(unattended.iter())
        )));
    }
    match cluster.pending(version).next() {
        Some(_) => Ok(()),
        None => Err(Refusal::NothingToDo(version.to_owned())),
    }
}

pub fn start(
    last: Option<&Upgrade>,
    cluster: &Cluster,
    version: &str,
    allow_downtime: bool,
) -> Result<Upgrade, Refusal> {
    check_start(last, cluster, version)?;
    let total = cluster.pending(version).count();
    Ok(Upgrade {
        version: version.to_owned(),
        state: UpgradeState::Running,
        allow_downtime,
        started_at: cluster.now,
        progress_at: cluster.now,
        coordinator: None,
        total,
        remaining: total,
        step: None,
        has_moved_lead: false,
        // The command that cancelled the last one may have died before it ended these.
        maintenance: last.map(|last| last.maintenance.clone()).unwrap_or_default(),
        waiting: Some(waits::coordinator()),
        skipped: Vec::new(),
    })
}

/// Withdraws the order, but keeps the step: a restart that has begun is awaited after a resumption.
pub fn pause(last: Option<&Upgrade>, now: u64) -> Result<Upgrade, Refusal> {
    let mut next = change(last, now, UpgradeState::Paused)?;
    next.step.iter_mut().for_each(|step| step.ordered_at = None);
    Ok(next)
}

pub fn resume(last: Option<&Upgrade>, now: u64) -> Result<Upgrade, Refusal> {
    let mut next = change(last, now, UpgradeState::Running)?;
    next.waiting.get_or_insert_with(waits::coordinator);
    Ok(next)
}

pub fn cancel(last: Option<&Upgrade>, now: u64) -> Result<Upgrade, Refusal> {
    Ok(Upgrade { step: None, ..change(last, now, UpgradeState::Cancelled)? })
}

fn change(last: Option<&Upgrade>, now: u64, state: UpgradeState) -> Result<Upgrade, Refusal> {
    match last.filter(|last| !last.state.is_over()) {
        None => Err(Refusal::WrongState("no upgrade is under way; `ashlar upgrade start` begins one".to_owned())),
        Some(last) if last.state == state => Ok(last.clone()),
        Some(last) => Ok(Upgrade { state, progress_at: now, waiting: None, ..last.clone() }),
    }
}
