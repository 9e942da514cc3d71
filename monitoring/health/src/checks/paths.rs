//! The causes that daemons have measured for unreachable and slow OSDs: a wrong MTU, a slow link or a slow disk.

use super::Context;
use crate::text::name_some;
use crate::{Code, Problem};
use ashlar_types::OsdId;
use ashlar_types::monitoring::{Bottleneck, DaemonId};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// Adds the causes to the problems that `peers` has found.
pub(super) fn explain(cx: &Context, found: Vec<Problem>) -> Vec<Problem> {
    let mut problems = mtu_mismatches(cx);
    for problem in found {
        let explains = |cause: &&mut Problem| {
            (cause.code, problem.code) == (Code::NetworkMtuMismatch, Code::NetworkPartition)
                && problem.hosts.iter().all(|host| cause.hosts.contains(host))
        };
        if let Some(cause) = problems.iter_mut().find(explains) {
            *cause = cause.clone().on_osds(problem.osds.clone());
            cause.absorb(problem);
        } else if let (Code::OsdSlow, Some(osd)) = (problem.code, problem.osds.first().copied()) {
            problems.push(slow(cx, osd, problem));
        } else {
            problems.push(problem);
        }
    }
    problems
}

pub(super) fn host_of_daemon<'a>(cx: &Context<'a>, id: &'a DaemonId) -> &'a str {
    if let Some(osd) = id.osd() {
        return cx.host_of(osd);
    }
    let daemon = cx.snapshot.monitor.daemons.iter().find(|daemon| daemon.id == *id);
    daemon.map_or(id.name.as_str(), |daemon| daemon.info.host.as_str())
}

/// Reports a mismatch once for each pair of hosts, since that is where networks are repaired.
fn mtu_mismatches(cx: &Context) -> Vec<Problem> {
    let mut paths: BTreeMap<(&str, &str), BTreeSet<DaemonId>> = BTreeMap::new();
    for report in &cx.snapshot.monitor.paths {
        let from = host_of_daemon(cx, &report.from);
        for osd in report.drops_large_packets.iter().copied().filter(|osd| cx.is_up(*osd)) {
            let to = cx.host_of(osd);
            paths.entry((from.min(to), from.max(to))).or_default().extend([report.from.clone(), osd.into()]);
        }
    }
    paths.into_iter().map(|((a, b), daemons)| mtu_mismatch(cx, a, b, &daemons)).collect()
}

fn mtu_mismatch(cx: &Context, a: &str, b: &str, daemons: &BTreeSet<DaemonId>) -> Problem {
    let osds: Vec<OsdId> = daemons.iter().filter_map(DaemonId::osd).collect();
    let what = format!(
        "MTU mismatch between hosts {a} and {b}: small packets arrive, but large ones are lost ({})",
        name_some(daemons.iter())
    );
    Problem::new(Code::NetworkMtuMismatch, format!("{a},{b}"), what)
        .means("no data crosses this path; other OSDs take over, and where there are none, requests are blocked")
        .advice(format!(
            "set the same MTU on {a}, {b} and every switch port between them; `ashlar doctor` on these hosts tests it"
        ))
        .command("ashlar doctor")
        .affects(cx.pools_on(&osds))
        .on_osds(osds)
        .on_host(a)
        .on_host(b)
}

/// `of_disk` is the problem for a slow disk. It stands if most of the OSD's primaries have measured that.
fn slow(cx: &Context, osd: OsdId, of_disk: Problem) -> Problem {
    let host = cx.host_of(osd);
    let reporters = |bottleneck: Bottleneck| -> Vec<&str> {
        let reports = cx.snapshot.monitor.paths.iter().filter(|report| report.slow.contains(&(osd, bottleneck)));
        reports.map(|report| host_of_daemon(cx, &report.from)).collect()
    };
    let mut links = reporters(Bottleneck::Link);
    // Within one host, late pings show a busy CPU and not a link.
    links.retain(|other| *other != host);
    match links.len().cmp(&reporters(Bottleneck::Disk).len()) {
        Ordering::Less => of_disk,
        Ordering::Equal => {
            let advice =
                format!("{}; if the disk is fast, check the network link and the load of {host}", of_disk.what_to_do);
            of_disk.advice(advice)
        }
        Ordering::Greater => {
            let others = name_some(BTreeSet::from_iter(links).into_iter());
            let what = format!("the network link to {osd} on host {host} is slow: writes from {others} arrive late");
            cx.of_osd(Code::OsdSlowLink, osd, what).means(of_disk.means).advice(format!(
                "check the speed, errors and traffic of the link to {host}, and that its CPUs are not overloaded"
            ))
        }
    }
}
