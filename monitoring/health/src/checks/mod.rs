//! Runs all checks, files symptoms under their causes, ranks the causes and applies mutes. It does no I/O.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod administrators;
mod agents;
mod capacity;
mod certificates;
mod clocks;
mod context;
mod crashes;
mod daemons;
mod damage;
mod disks;
mod drives;
mod exposure;
mod host_space;
mod hosts;
mod key_credentials;
mod keys;
mod lockouts;
mod metadata;
mod mirrors;
mod notifications;
mod paths;
mod peers;
mod rebuild;
mod redundancy;
mod remedies;
mod resources;
mod rollbacks;
mod schedules;
mod scrubs;
mod sealing;
mod site_setup;
mod sites;
mod starvation;
mod stuck;
mod twins;
mod upgrade;
mod work;

pub use scrubs::is_scrub_overdue;
pub use work::unverified_wipe;

use crate::{Code, Leaderless, Muted, Probe, Problem, Report, Severity, Snapshot};
use ashlar_types::history::Rollback;
use ashlar_types::monitoring::MonitorStatus;
use context::Context;
use std::cmp::Reverse;

pub fn evaluate(snapshot: &Snapshot) -> Report {
    let cx = Context::new(snapshot);
    // First come the problems that can take an OSD out of its PGs, since only those can explain the state of a PG.
    let mut problems: Vec<Problem> =
        snapshot.rollbacks.iter().map(|rollback| rollbacks::in_cluster(&cx, rollback)).collect();
    problems.extend(certificates::check(&cx));
    for outage in hosts::outages(&cx) {
        match problems.iter_mut().find(|cause| shuts_out(cause, &outage)) {
            Some(cause) => {
                *cause = cause.clone().on_osds(outage.osds.clone());
                cause.absorb(outage);
            }
            None => problems.push(outage),
        }
    }
    let site_report = crate::sites::report(snapshot);
    site_report.iter().for_each(|report| sites::group_outages(&cx, report, &mut problems));
    problems.extend(paths::explain(&cx, peers::check(&cx)));
    let unexplained = redundancy::attribute(&cx, &mut problems);
    work::add_waiting(&cx, &mut problems);
    stuck::add(&cx, &mut problems);
    problems.extend(unexplained);
    if let Some(report) = &site_report {
        sites::add_behind(&cx, report, &mut problems);
        problems.extend(site_setup::check(&cx, report));
    }

    agents::add(snapshot, &mut problems);
    problems.extend(twins::check(snapshot));
    problems.extend(crashes::check(snapshot));
    problems.extend(starvation::check(snapshot));
    problems.extend(resources::check(snapshot));
    problems.extend(upgrade::check(snapshot));
    problems.extend(notifications::check(snapshot));
    problems.extend(administrators::check(snapshot));
    problems.extend(damage::check(&cx));
    problems.extend(drives::check(&cx));
    disks::add(&cx, &mut problems);
    problems.extend(host_space::check(&cx));
    problems.extend(capacity::check(&cx));
    problems.extend(redundancy::empty_cluster(snapshot));
    problems.extend(cx.view.pools.values().filter_map(|pool| redundancy::too_few_domains(&cx, pool)));
    problems.extend(work::check(&cx));
    add_protection(snapshot, &mut problems);
    problems.extend(keys::check(&snapshot.keys, snapshot.monitor.now));
    problems.extend(key_credentials::check(snapshot));
    problems.extend(sealing::check(snapshot));
    problems.extend(exposure::check(snapshot));
    problems.extend(clocks::check(&snapshot.monitor));
    problems.extend(crate::ca::check(snapshot));
    let outdated = || metadata::outdated_backup(&snapshot.summary);
    problems.extend(metadata::stale_backup(&snapshot.monitor).or_else(outdated));
    problems.extend(scrubs::overdue(&cx));

    rollbacks::withhold_advice(&snapshot.rollbacks, &mut problems);
    problems.sort_by_key(|problem| (Reverse(problem.severity), problem.code));
    for problem in &mut problems {
        problem.symptoms.sort_by_key(|symptom| (Reverse(symptom.severity), symptom.code));
        problem.mute = mute_of(problem, &snapshot.monitor);
    }
    Report { sites: site_report, ..Report::new(problems, cx.pools) }
}

pub fn evaluate_leaderless(evidence: &Leaderless) -> Report {
    let mut problems: Vec<Problem> = evidence.local_metadata.iter().filter_map(host_space::of_local_metadata).collect();
    // A node without space keeps running, so space is the likelier cause only if some node still listens.
    let any_listens = evidence.nodes.iter().any(|(_, probe)| matches!(probe, Some(Probe::Hangs | Probe::Responds)));
    problems.insert(if any_listens { problems.len() } else { 0 }, metadata::no_leader(evidence));
    problems.extend(evidence.local_logs.iter().filter_map(host_space::of_local_logs));
    Report::new(problems, Vec::new())
}

/// The report for a leader that refuses requests because its state is outdated.
pub(crate) fn evaluate_refusal(found: &[Rollback]) -> Report {
    Report::new(found.iter().map(rollbacks::problem).collect(), Vec::new())
}

pub(crate) fn evaluate_split(why: String) -> Report {
    let problem = Problem::new(Code::StateOutdated, "", "the cluster has split")
        .means("the metadata service refuses requests, and the OSDs that follow its leader may have stopped");
    Report::new(vec![problem.advice(why).error()], Vec::new())
}

/// Adds the problems of mirrors and schedules. Those that do not run are symptoms if the last API instance has failed.
fn add_protection(snapshot: &Snapshot, problems: &mut Vec<Problem>) {
    // Maintenance raises no alert, so it must not hide that volumes are unprotected.
    let stops_api = |cause: &Problem| {
        cause.code == Code::ApiDown
            || cause.code != Code::HostMaintenance && cause.symptoms.iter().any(|it| it.code == Code::ApiDown)
    };
    for problem in mirrors::check(snapshot).into_iter().chain(schedules::overdue(&snapshot.protection, false)) {
        let lacks_api = matches!(problem.code, Code::MirrorNotRunning | Code::ScheduleOverdue) && !snapshot.has_api();
        file_under(problems, problem, |cause, _| lacks_api && stops_api(cause));
    }
    problems.extend(schedules::overdue(&snapshot.protection, true));
    problems.extend(schedules::ineffective(&snapshot.protection));
    for problem in schedules::failing(&snapshot.protection) {
        file_under(problems, problem, |cause, effect| {
            cause.code == Code::ScheduleIneffective && cause.subject == effect.subject
        });
    }
    problems.extend(schedules::lost_protection(&snapshot.protection));
}

/// Whether the daemons of `outage` are missing because the cluster refuses them for `cause`.
fn shuts_out(cause: &Problem, outage: &Problem) -> bool {
    let is_running = matches!(outage.code, Code::HostCutOff | Code::OsdCutOff | Code::MdsCutOff | Code::GatewayCutOff);
    match cause.code {
        Code::StateOutdated => !cause.osds.is_empty() && cause.osds == outage.osds,
        _ => is_running && outage.hosts.iter().any(|host| certificates::locks_out(cause, host)),
    }
}

/// Makes `effect` a symptom of the first problem that explains it, or else a problem of its own.
fn file_under(problems: &mut Vec<Problem>, effect: Problem, explains: impl Fn(&Problem, &Problem) -> bool) {
    match problems.iter_mut().find(|cause| cause.code != effect.code && explains(cause, &effect)) {
        Some(cause) => cause.absorb(effect),
        None => problems.push(effect),
    }
}

fn share_an_osd(one: &Problem, other: &Problem) -> bool {
    one.osds.iter().any(|osd| other.osds.contains(osd))
}

/// A problem that was muted as a warning comes back when it turns into an error.
fn mute_of(problem: &Problem, monitor: &MonitorStatus) -> Option<Muted> {
    let applying = monitor.mutes.iter().filter(|mute| {
        mute.until > monitor.now
            && mute.code == problem.code.name()
            && mute.subject.as_ref().is_none_or(|subject| *subject == problem.subject)
            && (mute.error || problem.severity < Severity::Error)
    });
    applying.max_by_key(|mute| mute.until).map(|mute| Muted { until: mute.until, reason: mute.reason.clone() })
}
