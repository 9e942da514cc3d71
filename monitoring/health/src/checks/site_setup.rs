//! Designs of a stretched cluster that would not survive the loss of a site, or that waste space or time.

use super::Context;
use super::sites::STATUS;
use crate::probe::is_host_local;
use crate::sites::{self, SiteHealth, SiteReport, SiteState, WitnessHealth, milliseconds};
use crate::text::quote;
use crate::{Code, Problem, Snapshot, placement};
use ashlar_types::control::MdsNode;
use ashlar_types::format_bytes;
use ashlar_types::layout::FailureDomain;
use ashlar_types::view::PoolInfo;
use std::collections::BTreeMap;

/// A tenth of the lease that lets a replica serve reads.
const SITE_MICROS_MAX: u64 = 20_000;
const WITNESS_MICROS_MAX: u64 = 100_000;
/// Shorter round trips say nothing about distance.
const DISTANT_MICROS: u64 = 2000;
/// A witness that is this many times closer than the other site probably shares the leader's.
const CLOSER_FACTOR: u64 = 10;
const CAPACITY_RATIO_MAX: f64 = 1.5;

pub(super) fn check(cx: &Context, report: &SiteReport) -> Vec<Problem> {
    let mut problems: Vec<Problem> = report.witnesses.iter().filter_map(|it| witness_in_site(cx, report, it)).collect();
    // A witness that only seems to be in a site may be muted, so it must not hide this check.
    if !report.witnesses.iter().any(|witness| report.sites.iter().any(|site| site.hosts.contains(&witness.host))) {
        problems.extend(no_failover(cx.snapshot, report));
    }
    problems.extend(broken_paths(cx.snapshot));
    problems.extend(misplaced_hosts(cx.snapshot));
    problems.extend(unequal(report));
    problems.extend(slow_links(report));
    problems
}

fn no_failover(snapshot: &Snapshot, report: &SiteReport) -> Option<Problem> {
    let voters = || snapshot.nodes.iter().filter(|node| node.votes).map(|node| node.id);
    let is_needed =
        |zone: &str| 2 * voters().filter(|id| sites::is_outside(snapshot, *id, &[zone])).count() <= voters().count();
    let site = report.sites.iter().find(|site| is_needed(&site.name))?;
    let (name, all) = (&site.name, voters().count());
    let unplaced = voters().find(|id| !sites::is_outside(snapshot, *id, &[]));
    let pool = &report.pools.first()?.name;
    let (why, advice) = match unplaced {
        Some(node) => (
            format!("the zone of {node} is not known"),
            format!("run `ashlar site place {} ZONE`", quote(sites::host_of(snapshot, node))),
        ),
        None if report.witnesses.is_empty() => (
            "there is no witness".to_owned(),
            format!("run `ashlar pool stretch {pool} --witness HOST` for a machine in a third location"),
        ),
        None => (
            format!("it has {} of the {all} voting metadata nodes", site.voters),
            "give both sites the same number of nodes with `ashlar mds add` or `ashlar mds remove`; the witness votes \
             once the total is odd"
                .to_owned(),
        ),
    };
    let what = format!("the metadata service would not survive the loss of site {name}: {why}");
    let problem = Problem::new(Code::SiteNoFailover, "", what)
        .means("I/O would stop until that site returns, or until you run `ashlar site takeover`");
    Some(problem.advice(advice).command(STATUS))
}

fn broken_paths(snapshot: &Snapshot) -> Vec<Problem> {
    let voters = snapshot.nodes.iter().filter(|node| node.votes && node.heard);
    let (witnesses, others): (Vec<&MdsNode>, Vec<&MdsNode>) =
        voters.partition(|node| sites::is_witness(&snapshot.view, node.id));
    let problems = others.iter().filter_map(|node| {
        let witness = witnesses.iter().find(|witness| snapshot.findings.is_cut(witness.id, node.id))?;
        let host = sites::host_of(snapshot, node.id);
        let what = format!("the path between {} on {host} and the witness {} is broken", node.id, witness.id);
        let problem = Problem::new(Code::SiteNoFailover, host, what)
            .means("I/O is not affected, but this node could not take over from the other site")
            .advice(format!(
                "check the routes and firewalls between {} and {}, both ways",
                node.address, witness.address
            ));
        Some(problem.command(STATUS))
    });
    problems.collect()
}

fn witness_in_site(cx: &Context, report: &SiteReport, witness: &WitnessHealth) -> Option<Problem> {
    fn machine(address: &str) -> Option<&str> {
        address.rsplit_once(':').filter(|_| !is_host_local(address)).map(|(machine, _)| machine)
    }
    let own = machine(&witness.address);
    let neighbour = cx.view.osds.values().find(|osd| own.is_some() && machine(&osd.address) == own);
    let site = report.sites.iter().find(|site| site.hosts.contains(&witness.host));
    let evidence = match (site, neighbour, report.round_trip_micros.zip(report.witness_round_trip_micros)) {
        (Some(site), ..) => format!("is in site {}", site.name),
        (_, Some(osd), _) => format!("has the address of the storage host {}", osd.host),
        (.., Some((far, near))) if far >= DISTANT_MICROS && near < far / CLOSER_FACTOR => format!(
            "seems to be in the metadata leader's site: it is {} away, and the other site {}",
            milliseconds(near),
            milliseconds(far)
        ),
        _ => return None,
    };
    let problem = Problem::new(Code::WitnessInSite, &witness.host, format!("the witness {} {evidence}", witness.node))
        .means("it would fail with that site, and the other site could not take over")
        .advice("move the witness to a location with its own power and its own link to each site");
    Some(problem.command(STATUS).on_host(&witness.host))
}

/// A mistyped zone would otherwise pass for a third location, which survives the loss of either site.
fn misplaced_hosts(snapshot: &Snapshot) -> Vec<Problem> {
    let view = &snapshot.view;
    let Some(sites @ [first, second]) = view.sites().and_then(|sites| sites.zones.as_ref()) else { return Vec::new() };
    let is_site = |zone: &str| sites.iter().any(|site| site == zone);
    let (mut zones, mut causes) = (BTreeMap::new(), BTreeMap::new());
    for osd in view.osds.values().filter(|osd| osd.up && !placement::place(view, osd.id).takes_nothing()) {
        let (host, zone) = (osd.host.as_str(), view.zone_of(osd.id));
        let other = *zones.entry(host).or_insert(zone);
        if other != zone {
            causes.insert(host, format!("has OSDs in both zone {other} and zone {zone}"));
        } else if !is_site(zone) && !view.pools.keys().any(|pool| placement::admits(view, *pool, osd.id)) {
            causes.insert(host, format!("has {} outside both sites, where no pool can use it", osd.id));
        }
    }
    for node in snapshot.nodes.iter().filter(|node| node.votes && !sites::is_witness(view, node.id)) {
        if let Some(zone) = sites::zone_of(snapshot, node.id).filter(|zone| !is_site(zone)) {
            causes
                .insert(sites::host_of(snapshot, node.id), format!("has {} in zone {zone}, which is no site", node.id));
        }
    }
    let problem = |(host, cause): (&str, String)| {
        Problem::new(Code::HostMisplaced, host, format!("host {host} {cause}"))
            .means("if its zone is wrong, the loss of a site can cost more than `ashlar site status` says")
            .advice(format!(
                "put it in {first} or {second} with `ashlar osd place` or `ashlar site place`; if it really is in a \
                 third location, mute this"
            ))
            .command("ashlar osd list")
            .on_host(host)
    };
    causes.into_iter().map(problem).collect()
}

fn unequal(report: &SiteReport) -> Option<Problem> {
    // An outage shrinks a site only for a while.
    let is_settled = |site: &&SiteHealth| site.state == SiteState::Ok || site.osds_up >= site.osds.max(1);
    let small = report.sites.iter().min_by_key(|site| site.capacity).filter(is_settled)?;
    let large = report.sites.iter().find(|site| site.capacity as f64 > small.capacity as f64 * CAPACITY_RATIO_MAX)?;
    let [less, more] = [small, large].map(|site| format!("site {} has {}", site.name, format_bytes(site.capacity)));
    let surplus = format_bytes(large.capacity - small.capacity);
    let problem = Problem::new(Code::SitesUnequal, &small.name, format!("{less}, but {more}"))
        .means(format!("stretched pools are full when the smaller site is, and cannot use the other {surplus}"))
        .advice(format!("add OSDs to site {}, or mute this if other pools use the space", small.name));
    Some(problem.command(STATUS))
}

fn slow_links(report: &SiteReport) -> impl Iterator<Item = Problem> {
    let slow = |subject: &str, path: &str, micros: Option<u64>, limit: u64| {
        let took = milliseconds(micros.filter(|micros| *micros > limit)?);
        let what = format!("a round trip {path} takes {took}, and should take at most {}", milliseconds(limit));
        Some(Problem::new(Code::SiteLinkSlow, subject, what).command(STATUS))
    };
    let between = slow("sites", "between the sites", report.round_trip_micros, SITE_MICROS_MAX).map(|problem| {
        problem
            .means("every write takes at least that long, and failover takes longer")
            .advice("check the link for congestion; over such a distance, use mirroring instead")
    });
    let witness = slow("witness", "to the witness", report.witness_round_trip_micros, WITNESS_MICROS_MAX);
    between.into_iter().chain(witness.map(|problem| {
        problem
            .means("failover takes longer, and so do commands while a site is down")
            .advice("check the link for congestion, or move the witness closer")
    }))
}

/// Reports a stretched pool whose copies a site cannot hold, or cannot keep apart.
pub(super) fn too_few_domains(cx: &Context, pool: &PoolInfo) -> Option<Problem> {
    let (name, copies) = (&pool.name, usize::from(pool.replicas / 2));
    let short = |domain| {
        let parts = sites::names(cx.view).map(|zone| (placement::parts_in_site(cx.view, pool.id, zone, domain), zone));
        parts.min().filter(|(parts, _)| *parts < copies).map(|(parts, zone)| (domain, parts, zone))
    };
    let (domain, parts, zone) =
        short(FailureDomain::Osd).or_else(|| short(placement::apart(cx.view, pool.id).wanted))?;
    let many = placement::parts_name(cx.view, domain);
    let (means, otherwise) = match domain {
        FailureDomain::Osd if parts == 0 => ("the site cannot hold the pool".to_owned(), format!("unstretch {name}")),
        FailureDomain::Osd => {
            ("the missing copies are not made in the other site".to_owned(), format!("stretch {name} --copies 1"))
        }
        _ => (format!("one {domain} holds both copies of that site"), format!("set {name} --failure-domain osd")),
    };
    let what = format!("pool {name} keeps {copies}+{copies} copies on different {many}, but site {zone} has {parts}");
    let problem = Problem::new(Code::PoolTooFewDomains, name, what)
        .means(means)
        .advice(format!("add {many} to site {zone}, or run `ashlar pool {otherwise}`"));
    Some(problem.command("ashlar osd list").affects(cx.pool(pool.id)))
}
