//! The two sites of a stretched cluster, and what the loss of a zone would cost now. Field names are JSON keys.

use crate::pgs::{is_serving, pool_state};
use crate::text::name_some;
use crate::{PoolState, Snapshot, placement};
use ashlar_types::control::MdsNode;
use ashlar_types::view::{ClusterView, OsdInfo, PgConfig};
use ashlar_types::{MdsId, PgId, PoolId};
use serde::Serialize;
use std::collections::BTreeSet;
use utoipa::ToSchema;

/// The record of the metadata nodes that the leader is to remove once the witness has joined, as a JSON list.
pub const SURPLUS_NODES: &str = "trust-surplus-nodes";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, ToSchema)]
pub struct SiteReport {
    /// The preferred site comes first. Empty while no pool is stretched.
    pub sites: Vec<SiteHealth>,
    pub witnesses: Vec<WitnessHealth>,
    pub pools: Vec<StretchedPool>,
    /// Between the sites; `None` until it is measured.
    pub round_trip_micros: Option<u64>,
    pub witness_round_trip_micros: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub struct SiteHealth {
    pub name: String,
    pub preferred: bool,
    pub state: SiteState,
    pub hosts: Vec<String>,
    pub osds: usize,
    pub osds_up: usize,
    /// Raw bytes of the OSDs that stretched pools may use.
    pub capacity: u64,
    /// Voting metadata nodes.
    pub voters: usize,
    pub voters_up: usize,
    /// The stretched pools that this site could not serve alone.
    pub pools_behind: Vec<String>,
    pub if_lost: ZoneLoss,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SiteState {
    Ok,
    /// It has all the data, with fewer copies than the rule asks for.
    Degraded,
    Behind,
    Down,
}

impl SiteState {
    pub fn word(self) -> &'static str {
        match self {
            SiteState::Ok => "ok",
            SiteState::Degraded => "degraded",
            SiteState::Behind => "behind",
            SiteState::Down => "down",
        }
    }
}

/// The effect of losing a zone, in addition to whatever has failed already.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub struct ZoneLoss {
    /// Whether the metadata service keeps its majority and all stretched pools stay writable.
    pub survives: bool,
    pub metadata_majority: bool,
    /// This list and the next include pools that are not stretched.
    pub unavailable_pools: Vec<String>,
    pub read_only_pools: Vec<String>,
    pub summary: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub struct WitnessHealth {
    /// Such as `mds.3`.
    pub node: String,
    /// Empty until the node has reported.
    pub host: String,
    pub address: String,
    pub up: bool,
    pub votes: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub struct StretchedPool {
    pub name: String,
    pub copies_per_site: u8,
    /// The site that its primaries return to.
    pub primaries: String,
    pub behind: Vec<String>,
    pub state: PoolState,
}

impl StretchedPool {
    pub fn of(view: &ClusterView, pool: PoolId) -> Option<StretchedPool> {
        let (info, stretch) = (view.pools.get(&pool)?, view.stretch(pool)?);
        Some(StretchedPool {
            name: info.name.to_string(),
            copies_per_site: info.replicas / 2,
            primaries: stretch.primaries.clone(),
            behind: stretch.behind.iter().cloned().collect(),
            state: pool_state(view, pool),
        })
    }
}

/// Returns `None` for a cluster without a stretched pool or a witness.
pub fn report(snapshot: &Snapshot) -> Option<SiteReport> {
    let view = &snapshot.view;
    let sites = &view.layout.as_ref()?.sites;
    let witness = |node: &MdsNode| WitnessHealth {
        node: node.id.to_string(),
        host: host_of(snapshot, node.id).to_owned(),
        address: node.address.clone(),
        up: node.heard,
        votes: node.votes,
    };
    let witnesses: Vec<_> = snapshot.nodes.iter().filter(|node| is_witness(view, node.id)).map(witness).collect();
    let pools: Vec<_> = sites.pools.keys().filter_map(|pool| StretchedPool::of(view, *pool)).collect();
    let trips = sites.round_trips;
    (!pools.is_empty() || !witnesses.is_empty()).then(|| SiteReport {
        sites: names(view).map(|zone| site(snapshot, zone, &pools)).collect(),
        round_trip_micros: Some(trips.between_sites).filter(|micros| *micros > 0 && !pools.is_empty()),
        witness_round_trip_micros: Some(trips.to_witness).filter(|micros| *micros > 0 && !witnesses.is_empty()),
        witnesses,
        pools,
    })
}

/// The preferred site comes first.
pub fn names(view: &ClusterView) -> impl Iterator<Item = &str> {
    view.sites().into_iter().flat_map(|sites| sites.zones.iter().flatten()).map(String::as_str)
}

pub fn milliseconds(micros: u64) -> String {
    format!("{:.1} ms", micros as f64 / 1000.0)
}

fn site(snapshot: &Snapshot, zone: &str, pools: &[StretchedPool]) -> SiteHealth {
    let view = &snapshot.view;
    let osds: Vec<&OsdInfo> = view.osds.values().filter(|osd| view.zone_of(osd.id) == zone).collect();
    let stretched = || view.pools.values().filter(|pool| view.stretch(pool.id).is_some());
    let placed = view.sites().into_iter().flat_map(|sites| sites.hosts.keys());
    let placed = placed.filter(|host| view.zone_of_host(host) == Some(zone));
    let hosts: BTreeSet<&String> = osds.iter().map(|osd| &osd.host).chain(placed).collect();
    let behind = pools.iter().filter(|pool| pool.behind.iter().any(|other| other == zone));
    let pools_behind: Vec<String> = behind.map(|pool| pool.name.clone()).collect();
    let lacks_copies = stretched().any(|pool| {
        pgs_of(view, pool.id).any(|pg| serving(view, pg, |other| other == zone) < usize::from(pool.replicas / 2))
    });
    let osds_up = osds.iter().filter(|osd| osd.up).count();
    let state = match osds_up {
        0 => SiteState::Down,
        _ if !pools_behind.is_empty() => SiteState::Behind,
        _ if lacks_copies => SiteState::Degraded,
        _ => SiteState::Ok,
    };
    let usable = osds.iter().filter(|osd| {
        !placement::place(view, osd.id).takes_nothing()
            && stretched().any(|pool| placement::admits(view, pool.id, osd.id))
    });
    let voters = || snapshot.nodes.iter().filter(|node| node.votes && zone_of(snapshot, node.id) == Some(zone));
    SiteHealth {
        name: zone.to_owned(),
        preferred: names(view).next() == Some(zone),
        state,
        hosts: hosts.into_iter().cloned().collect(),
        osds: osds.len(),
        osds_up,
        capacity: usable.map(|osd| osd.capacity).fold(0, u64::saturating_add),
        voters: voters().count(),
        voters_up: voters().filter(|node| node.heard).count(),
        pools_behind,
        if_lost: loss(snapshot, &[zone]),
    }
}

/// A metadata node whose zone is unknown counts as lost too, unless it is a witness or has outlived these zones.
pub fn loss(snapshot: &Snapshot, zones: &[&str]) -> ZoneLoss {
    let view = &snapshot.view;
    let voters = || snapshot.nodes.iter().filter(|node| node.votes);
    let are_down = !view.osds.values().any(|osd| osd.up && zones.contains(&view.zone_of(osd.id)));
    let stays = |node: MdsId| is_outside(snapshot, node, zones) || (are_down && zone_of(snapshot, node).is_none());
    let left = || voters().filter(|node| node.heard && stays(node.id)).map(|node| node.id);
    let votes_for = |candidate: MdsId| left().filter(|node| !snapshot.findings.is_cut(candidate, *node)).count();
    let metadata_majority = left().any(|candidate| 2 * votes_for(candidate) > voters().count());
    let (mut survives, mut unavailable_pools, mut read_only_pools) = (metadata_majority, Vec::new(), Vec::new());
    for pool in view.pools.values() {
        let copies = |pg| serving(view, pg, |zone| !zones.contains(&zone));
        let list = if pgs_of(view, pool.id).any(|pg| copies(pg) < view.data_shards(pool.id).into()) {
            &mut unavailable_pools
        } else if pgs_of(view, pool.id).any(|pg| copies(pg) < pg.min_size.into()) {
            &mut read_only_pools
        } else {
            continue;
        };
        list.push(pool.name.to_string());
        survives &= view.stretch(pool.id).is_none();
    }
    let mut effects = Vec::new();
    if !metadata_majority {
        effects.push("the metadata service loses its majority, so nothing fails over".to_owned());
    }
    for (pools, effect) in [(&unavailable_pools, "no complete copy is left of"), (&read_only_pools, "writes stop in")] {
        let noun = if pools.len() == 1 { "pool" } else { "pools" };
        effects.extend((!pools.is_empty()).then(|| format!("{effect} {noun} {}", name_some(pools.iter()))));
    }
    let summary = if effects.is_empty() { "all pools stay readable and writable".into() } else { effects.join("; ") };
    ZoneLoss { survives, metadata_majority, unavailable_pools, read_only_pools, summary }
}

fn pgs_of(view: &ClusterView, pool: PoolId) -> impl Iterator<Item = &PgConfig> {
    view.pgs.range(PgId { pool, index: 0 }..=PgId { pool, index: u32::MAX }).map(|(_, pg)| pg)
}

/// The current copies on running OSDs in the zones that count.
fn serving(view: &ClusterView, pg: &PgConfig, counts: impl Fn(&str) -> bool) -> usize {
    pg.in_sync.iter().filter(|osd| is_serving(pg, **osd, view) && counts(view.zone_of(**osd))).count()
}

pub fn is_witness(view: &ClusterView, node: MdsId) -> bool {
    view.layout.as_ref().is_some_and(|layout| layout.sites.witnesses.contains(&node))
}

/// The zone's metadata nodes, voting or not.
pub fn nodes_in(snapshot: &Snapshot, zone: &str) -> BTreeSet<MdsId> {
    let nodes = snapshot.nodes.iter().map(|node| node.id);
    nodes.filter(|id| zone_of(snapshot, *id) == Some(zone) && !is_witness(&snapshot.view, *id)).collect()
}

/// The newest nodes of the site that has more. Each site keeps one. Empty if a node other than a witness is elsewhere.
pub fn surplus_nodes(snapshot: &Snapshot) -> BTreeSet<MdsId> {
    let sites: Vec<_> = names(&snapshot.view).map(|zone| nodes_in(snapshot, zone)).collect();
    let is_counted = |id: MdsId| is_witness(&snapshot.view, id) || sites.iter().any(|site| site.contains(&id));
    if !snapshot.nodes.iter().all(|node| is_counted(node.id)) {
        return BTreeSet::new();
    }
    let kept = sites.iter().map(BTreeSet::len).min().unwrap_or(0).max(1);
    sites.into_iter().flat_map(|site| site.into_iter().skip(kept)).collect()
}

pub fn host_of(snapshot: &Snapshot, node: MdsId) -> &str {
    snapshot.monitor.daemons.iter().find(|daemon| daemon.id.mds() == Some(node)).map_or("", |daemon| &daemon.info.host)
}

pub(crate) fn zone_of(snapshot: &Snapshot, node: MdsId) -> Option<&str> {
    snapshot.view.zone_of_host(host_of(snapshot, node))
}

/// Whether the node is known to be in none of these zones.
pub fn is_outside(snapshot: &Snapshot, node: MdsId, zones: &[&str]) -> bool {
    zone_of(snapshot, node).map_or(is_witness(&snapshot.view, node), |zone| !zones.contains(&zone))
}
