//! Whether the data of some OSDs has anywhere else to go, and the advice that follows from that.

use super::{Context, remedies};
use crate::moves::CopyBytes;
use crate::pgs::is_serving;
use crate::space::NEARLY_FULL_DIVISOR;
use crate::text::join;
use crate::{placement, sites};
use ashlar_types::layout::{FailureDomain, Scope};
use ashlar_types::view::{OsdInfo, PoolInfo};
use ashlar_types::{OsdId, PgId};
use std::collections::BTreeMap;

/// Why the copies of some OSDs cannot be rebuilt on the others.
pub(super) enum Obstacle {
    /// No other copy is current.
    Source(String),
    /// The failure domains, the scope or the space of a pool allow no other place.
    Target(String),
}

impl Obstacle {
    pub fn reason(&self) -> &str {
        let (Obstacle::Source(reason) | Obstacle::Target(reason)) = self;
        reason
    }
}

/// Places the copies of `leaving` by the rules of the metadata leader's planner, and returns what stops that.
pub(super) fn obstacle(cx: &Context, leaving: &[OsdId]) -> Option<Obstacle> {
    let view = cx.view;
    let in_maintenance =
        |host: &str| view.layout.as_ref().is_some_and(|it| it.operations.maintenance.contains_key(host));
    let takes =
        |osd: &&OsdInfo| osd.up && !leaving.contains(&osd.id) && !placement::place(view, osd.id).takes_nothing();
    let takers: Vec<&OsdInfo> = view.osds.values().filter(takes).filter(|osd| !in_maintenance(&osd.host)).collect();
    let room_of = |osd: OsdId| {
        let usage = cx.snapshot.usage.get(&osd);
        usage.map_or(u64::MAX, |it| it.free.saturating_sub(it.unfilled).saturating_sub(it.total / NEARLY_FULL_DIVISOR))
    };
    let mut room: BTreeMap<OsdId, u64> = takers.iter().map(|osd| (osd.id, room_of(osd.id))).collect();
    let sizes = CopyBytes::new(view, &cx.snapshot.usage);
    for pool in cx.pools_on(leaving).iter().filter_map(|pool| view.pools.get(&pool.id)) {
        // The copies of a stretched pool stay in their site, and each site has its own failure domain.
        let site = |osd: OsdId| view.stretch(pool.id).and(sites::names(view).find(|zone| *zone == view.zone_of(osd)));
        let regions = sites::names(view).map(Some).chain([None]);
        let domains: BTreeMap<_, _> = regions.map(|it| (it, placement::enforced_domain(view, pool.id, it))).collect();
        let part = |osd: &OsdInfo| placement::part(view, osd, domains[&site(osd.id)]);
        let admitted = takers.iter().copied().filter(|osd| placement::admits(view, pool.id, osd.id));
        let targets: Vec<_> = admitted.map(|osd| (osd.id, part(osd))).collect();
        let pgs = view.pgs.range(PgId { pool: pool.id, index: 0 }..=PgId { pool: pool.id, index: u32::MAX });
        for pg in pgs.map(|(_, pg)| pg).filter(|pg| pg.members.iter().any(|osd| leaving.contains(osd))) {
            let sources = pg.members.iter().filter(|osd| is_serving(pg, **osd, view)).count();
            if sources < usize::from(view.data_shards(pool.id)) {
                return Some(Obstacle::Source(format!("too little of pool {} is left on OSDs that are up", pool.name)));
            }
            let (moving, staying): (Vec<OsdId>, Vec<OsdId>) =
                placement::staying(view, pg).into_iter().partition(|osd| leaving.contains(osd));
            let mut taken: Vec<_> = staying.iter().filter_map(|osd| view.osds.get(osd)).map(part).collect();
            for from in moving.into_iter().map(site) {
                let free = targets
                    .iter()
                    .filter(|(osd, place)| !taken.contains(place) && (from.is_none() || site(*osd) == from));
                let Some((osd, place)) = free.max_by_key(|(osd, _)| room[osd]) else {
                    return Some(Obstacle::Target(too_few(cx, pool, domains[&from], from)));
                };
                let Some(left) = room[osd].checked_sub(sizes.of_pg(pg.pg).max(1)) else {
                    return Some(Obstacle::Target(format!("the other OSDs of pool {} lack the space", pool.name)));
                };
                room.insert(*osd, left);
                taken.push(place.clone());
            }
        }
    }
    None
}

fn too_few(cx: &Context, pool: &PoolInfo, domain: FailureDomain, site: Option<&str>) -> String {
    let scope = placement::scope(cx.view, pool.id);
    let within = if scope == Scope::default() { String::new() } else { format!(" among the {scope}") };
    let (name, replicas, domains) = (&pool.name, pool.replicas, placement::parts_name(cx.view, domain));
    let needed = match site {
        Some(site) if replicas == 2 => format!("an OSD in site {site}"),
        Some(site) => format!("{} different {domains} in site {site}", replicas / 2),
        None => format!("{replicas} different {domains}"),
    };
    format!("pool {name} needs {needed}{within}, and no other is available")
}

/// What to do if the data of these OSDs, which are down, does not come back.
pub(super) fn if_lost(cx: &Context, osds: &[OsdId]) -> String {
    match obstacle(cx, osds) {
        None => {
            let commands = join(osds.iter().map(|osd| format!("`ashlar osd out {}`", osd.0)));
            format!("if it is lost, run {commands} to rebuild its data on other OSDs")
        }
        Some(Obstacle::Source(why)) => {
            format!("its data cannot be rebuilt, because {why}; if it is lost, see docs/guide/recover.md")
        }
        Some(Obstacle::Target(why)) => {
            let add = remedies::add_osds(cx.snapshot, osds.len());
            format!("its data cannot be rebuilt elsewhere, because {why}; if it is lost, {add}")
        }
    }
}

/// How to move the data off an OSD: the advice, and the next command.
pub(super) fn drain(cx: &Context, osd: OsdId) -> (String, String) {
    let drain = format!("ashlar osd drain {}", osd.0);
    match obstacle(cx, &[osd]) {
        None => (format!("run `{drain}`"), drain),
        Some(Obstacle::Source(why)) => {
            (format!("bring back the OSDs that are down, because {why}, then run `{drain}`"), "ashlar osd list".into())
        }
        Some(Obstacle::Target(why)) => {
            let add = remedies::add_osds(cx.snapshot, 1);
            (format!("first {add}, because {why}; then run `{drain}`"), "ashlar disk list".into())
        }
    }
}
