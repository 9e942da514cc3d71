//! Decides whether missing daemons have failed one by one or together with their host or a drive.

use super::{Context, daemons, drives, lockouts, rebuild, remedies};
use crate::roster::{self, Condition, Daemon};
use crate::text::{name_some, quote, utc};
use crate::{Code, Problem, placement};
use ashlar_types::OsdId;
use std::collections::BTreeMap;

pub(super) fn outages(cx: &Context) -> Vec<Problem> {
    let mut hosts: BTreeMap<&str, Vec<Daemon>> = BTreeMap::new();
    roster::of(cx.snapshot).into_iter().for_each(|daemon| hosts.entry(daemon.host).or_default().push(daemon));
    let mut problems = daemons::never_started(cx);
    for (host, all) in &hosts {
        let out: Vec<&Daemon> = all.iter().filter(|daemon| daemon.is_out()).collect();
        if out.is_empty() {
            continue;
        }
        let cause = revoked(cx, host, &out).or_else(|| in_maintenance(cx, host));
        let drives = drives::outages(cx, host, &out);
        let is_on_drive =
            |it: &Daemon| it.id.osd().is_some_and(|osd| drives.iter().any(|drive| drive.osds.contains(&osd)));
        // A host that refuses connections is running, so one drive that explains everything is the likelier cause.
        let is_one_drive =
            drives.len() == 1 && out.iter().all(|it| it.condition == Condition::NotListening && is_on_drive(it));
        let Some(cause) = cause.or_else(|| whole_host(cx, host, all, &out).filter(|_| !is_one_drive)) else {
            problems.extend(out.iter().filter(|it| !is_on_drive(it)).map(|daemon| daemons::own_outage(cx, daemon)));
            problems.extend(drives);
            continue;
        };
        let singly = out.iter().map(|daemon| daemons::outage(cx, daemon));
        let mut cause = cause
            .means(format!(
                "the cluster runs without {}",
                name_some(out.iter().map(|daemon| daemons::title(&daemon.id)))
            ))
            .on_host(host)
            .on_osds(out.iter().filter_map(|daemon| daemon.id.osd()));
        singly.for_each(|problem| cause.absorb(problem.advice(format!("bring back host {host}"))));
        problems.push(cause);
    }
    problems
}

fn revoked(cx: &Context, host: &str, out: &[&Daemon]) -> Option<Problem> {
    cx.snapshot.monitor.revoked_hosts.contains(host).then(|| {
        let what = format!("host {host} is revoked: the cluster refuses its daemons, whether or not they run");
        let mut advice = format!("to admit it again, {}{}", remedies::rejoin(host), if_lost(cx, out));
        if rebuild::obstacle(cx, &osds_with_data(cx, out)).is_none() {
            advice += &format!("; {}", remedies::remove_host(host));
        }
        Problem::new(Code::HostCutOff, host, what).advice(advice).command("ashlar host list")
    })
}

fn osds_with_data(cx: &Context, out: &[&Daemon]) -> Vec<OsdId> {
    out.iter().filter_map(|daemon| daemon.id.osd()).filter(|osd| cx.copies_on(*osd) > 0).collect()
}

/// Names the commands for a host that does not come back as it was, except those that would be refused.
fn if_replaced(cx: &Context, host: &str, out: &[&Daemon]) -> String {
    if !remedies::has_joined(cx.snapshot, host) {
        return String::new();
    }
    let replace = format!("ashlar host replace {}", quote(host));
    let has_osds = out.iter().any(|daemon| daemon.id.osd().is_some());
    let adopt = if has_osds { ", and `ashlar osd adopt` there after it has joined" } else { "" };
    let otherwise = match rebuild::obstacle(cx, &osds_with_data(cx, out)) {
        None => format!("; {}", remedies::remove_host(host)),
        Some(rebuild::Obstacle::Target(_)) => format!("; if its disks are lost too, run `{replace} --disks-lost`"),
        Some(rebuild::Obstacle::Source(_)) => String::new(),
    };
    format!("; if it was reinstalled or a new machine takes its place, run `{replace}`{adopt}{otherwise}")
}

/// The end of a host's advice; empty if its OSDs hold nothing.
fn if_lost(cx: &Context, out: &[&Daemon]) -> String {
    let osds = osds_with_data(cx, out);
    let is_rebuilding = || {
        osds.iter().all(|osd| placement::place(cx.view, *osd).out.is_some()) && rebuild::obstacle(cx, &osds).is_none()
    };
    if is_rebuilding() { String::new() } else { format!("; {}", rebuild::if_lost(cx, &osds)) }
}

fn in_maintenance(cx: &Context, host: &str) -> Option<Problem> {
    let until = utc(*cx.view.layout.as_ref()?.operations.maintenance.get(host)?);
    let problem = Problem::new(Code::HostMaintenance, host, format!("host {host} is in maintenance until {until}"));
    let advice = format!(
        "its data is not rebuilt until then; when the work is done, start its daemons and run `ashlar host \
         maintenance exit {}`",
        quote(host)
    );
    Some(problem.advice(advice).command("ashlar host maintenance list"))
}

fn whole_host(cx: &Context, host: &str, all: &[Daemon], out: &[&Daemon]) -> Option<Problem> {
    use Condition::{CutOff, Hung, NotListening, Silent, Starting, Stopped, Unreachable, Up};
    if host.is_empty() || all.iter().any(|daemon| matches!(daemon.condition, Up | Starting)) {
        return None;
    }
    let any = |condition| out.iter().any(|daemon| daemon.condition == condition);
    // A daemon that could not be probed contradicts no explanation.
    let only = |these: &[Condition]| out.iter().all(|it| it.condition == Silent || these.contains(&it.condition));
    let lockout = out.iter().find_map(|daemon| roster::lockout(&cx.snapshot.monitor, &daemon.id, host));
    let lockout = lockout.map(|lockout| lockouts::describe(lockout, host));
    let (code, what, advice) = if any(Unreachable) && only(&[Unreachable, Stopped]) {
        let what = "is down or disconnected: neither the metadata leader nor this machine reaches it";
        (Code::HostDown, what, format!("check the power and the network link of {host}"))
    } else if out.len() < 2 {
        return None;
    } else if let Some((what, advice)) = &lockout {
        (Code::HostCutOff, what.as_str(), advice.clone())
    } else if any(CutOff) && only(&[CutOff, Unreachable]) {
        let what = "is cut off: its daemons run, but the metadata leader does not hear them";
        (Code::HostCutOff, what, remedies::reconnect(host))
    } else if any(Hung) && only(&[Hung, Unreachable]) {
        let what = "is hung: it accepts connections, but none of its daemons responds";
        (Code::HostDown, what, format!("check the memory, the disks and the kernel log of {host}, or reboot it"))
    } else if any(Stopped) && only(&[Stopped, NotListening]) {
        let advice = format!("start the services on {host} when the work on it is done");
        (Code::HostDown, "is down: its daemons were shut down", advice)
    } else if any(NotListening) && only(&[NotListening]) {
        let advice = format!(
            "run `ashlar doctor` on {host}, which checks its clock and certificates too, read the daemons' logs there, \
             and start the services that have ended"
        );
        (Code::HostDown, "is down: the machine is reachable, but none of its daemons listens", advice)
    } else if only(&[]) {
        let advice = format!("check the power, the network link and the services of {host}");
        (Code::HostDown, "is down: the metadata leader hears none of its daemons", advice)
    } else {
        return None;
    };
    let advice = if code == Code::HostDown { advice + &if_lost(cx, out) + &if_replaced(cx, host, out) } else { advice };
    Some(Problem::new(code, host, format!("host {host} {what}")).advice(advice).command("ashlar events"))
}
