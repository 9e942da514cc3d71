//! Outages of a site or of the witness, with the cost of a second failure. site_setup.rs checks the design.

use super::{Context, file_under};
use crate::roster::{self, Condition};
use crate::sites::{SiteHealth, SiteReport, SiteState};
use crate::text::{name_some, quote};
use crate::{Code, Problem};

pub(super) const STATUS: &str = "ashlar site status";

/// Replaces the outages of a whole site, and those of a witness, with one cause each.
pub(super) fn group_outages(cx: &Context, report: &SiteReport, outages: &mut Vec<Problem>) {
    for (site, other) in pairs(report).filter(|(site, _)| site.state == SiteState::Down) {
        let is_here = |host: &str| site.hosts.iter().any(|own| own == host);
        let runs = |condition| matches!(condition, Condition::Up | Condition::Starting);
        if !roster::of(cx.snapshot).iter().any(|daemon| is_here(daemon.host) && runs(daemon.condition)) {
            group(outages, site_down(cx, site, other), |outage| outage.hosts.iter().any(|host| is_here(host)));
        }
    }
    for witness in report.witnesses.iter().filter(|witness| !witness.up && !witness.host.is_empty()) {
        let (node, host) = (&witness.node, &witness.host);
        let means = match report.sites.iter().all(|site| site.if_lost.metadata_majority) {
            true => "I/O is not affected",
            false => "I/O is not affected, but it stops if a site or the link between the sites fails too",
        };
        let advice = format!("bring it back; if it is lost, run `ashlar host replace {}`", quote(host));
        let cause = Problem::new(Code::WitnessDown, host, format!("the witness {node} on {host} is down or cut off"));
        group(outages, cause.means(means).advice(advice).command(STATUS), |outage| outage.hosts.contains(host));
    }
}

fn pairs(report: &SiteReport) -> impl Iterator<Item = (&SiteHealth, &SiteHealth)> {
    report.sites.iter().zip(report.sites.iter().rev())
}

fn group(outages: &mut Vec<Problem>, mut cause: Problem, is_part: impl Fn(&Problem) -> bool) {
    // These name the reason for an outage, which says more than its place.
    let is_reason = |code| matches!(code, Code::HostMaintenance | Code::StateOutdated | Code::CertificateExpiring);
    let (parts, others): (Vec<_>, Vec<_>) =
        std::mem::take(outages).into_iter().partition(|outage| is_part(outage) && !is_reason(outage.code));
    *outages = others;
    for part in parts {
        cause = part.hosts.iter().fold(cause, |cause, host| cause.on_host(host)).on_osds(part.osds.clone());
        cause.absorb(part);
    }
    outages.extend((!cause.symptoms.is_empty()).then_some(cause));
}

fn site_down(cx: &Context, site: &SiteHealth, other: &SiteHealth) -> Problem {
    let (name, survivor) = (&site.name, &other.name);
    let advice = match site.hosts.iter().all(|host| cx.snapshot.monitor.revoked_hosts.contains(host)) {
        true => "its hosts are revoked, so it does not catch up by itself; after a takeover, follow \
                 docs/guide/sites.md#bringing-the-other-site-back"
            .to_owned(),
        false => format!(
            "check the power of site {name} and the link to it; it catches up by itself when it returns. Restart its \
             guests in site {survivor} after `ashlar volume attach NAME --force` there. If it is lost for good, see \
             docs/guide/sites.md"
        ),
    };
    Problem::new(Code::SiteDown, name, format!("site {name} is down or cut off"))
        .means(format!("{}; if site {survivor} fails too, {}", site.if_lost.summary, other.if_lost.summary))
        .advice(advice)
        .command(STATUS)
}

pub(super) fn add_behind(cx: &Context, report: &SiteReport, problems: &mut Vec<Problem>) {
    for (site, other) in pairs(report) {
        // While copies move, a PG can have all its copies in sync, and still too few in one site for writes.
        let mut short = other.if_lost.read_only_pools.clone();
        short.retain(|name| report.pools.iter().any(|pool| pool.name == *name));
        let (lack, pools) = match (site.pools_behind.is_empty(), short.is_empty()) {
            (false, _) => ("no complete copy", &site.pools_behind),
            (true, false) => ("too few copies", &short),
            (true, true) => continue,
        };
        let name = &site.name;
        let what = format!("site {name} has {lack} of {}", name_some(pools.iter()));
        let advice = match site.osds_up > 0 && site.osds_up == site.osds {
            true => "wait for it to catch up; `ashlar balance` shows the progress".to_owned(),
            false => format!("bring back or replace the OSDs of site {name}"),
        };
        let problem = Problem::new(Code::SiteBehind, name, what)
            .means(format!("if site {} fails now, {}", other.name, other.if_lost.summary))
            .advice(advice)
            .command(STATUS)
            .affects(cx.pools.iter().filter(|pool| pools.contains(&pool.name)).cloned().collect());
        file_under(problems, problem, |cause, _| cause.osds.iter().any(|osd| cx.view.zone_of(*osd) == name));
    }
}
