//! Zones, racks, hosts, disks and daemons.

use crate::error::Result;
use crate::http::Call;
use crate::monitor::cluster::ClusterState;
use crate::monitor::load::{Load, Loads};
use ashlar_health::Snapshot;
use ashlar_types::OsdId;
use ashlar_types::daemon::GatewayInfo;
use ashlar_types::monitoring::{self, DaemonId, DaemonState, DaemonStatus};
use axum::Json;
use serde::Serialize;
use std::collections::BTreeMap;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub struct Topology {
    /// The hosts that have OSDs.
    hosts: Vec<Host>,
    daemons: Vec<Daemon>,
}

#[derive(Default, Serialize, ToSchema)]
pub struct Host {
    name: String,
    /// Empty if it is not set.
    zone: String,
    /// Empty if it is not set.
    rack: String,
    maintenance_until: Option<u64>,
    pub osds: Vec<Osd>,
}

#[derive(Serialize, ToSchema)]
pub struct Osd {
    pub id: u32,
    up: bool,
    /// Whether it is mounting its store.
    starting: bool,
    placement: Placement,
    /// In percent of the share that its size calls for.
    weight: u32,
    class: Option<String>,
    size: u64,
    used: Option<u64>,
    /// Device reads for each MiB of a sequential read: 1 if the data is contiguous, and 256 at worst.
    extents_per_mib: Option<f64>,
    /// The percentage of the free space that is in extents below 256 KiB.
    free_fragmented_percent: Option<f64>,
    pgs: usize,
    media_errors: u64,
    /// The code of the worst health problem that involves the OSD.
    problem: Option<&'static str>,
    load: Load,
    /// The ids of the drives behind its disk.
    drives: Vec<String>,
    cache: Option<OsdCache>,
}

#[derive(Serialize, ToSchema)]
struct OsdCache {
    /// The ids of its drives, which other OSDs of the host may share.
    drives: Vec<String>,
    /// Null until the OSD has reported, like the other figures.
    size: Option<u64>,
    /// Buffered writes that have not reached the disk.
    dirty: Option<u64>,
    /// The percentage of blocks that were read from the cache since the OSD started.
    hit_percent: Option<f64>,
    /// The percentage of the drive's rated endurance that is used.
    wear_percent: Option<u32>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum Placement {
    In,
    Draining,
    Out,
}

#[derive(Serialize, ToSchema)]
struct Daemon {
    kind: DaemonKind,
    name: String,
    /// Empty until the daemon has reported.
    host: String,
    up: bool,
    leader: bool,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum DaemonKind {
    Mds,
    Gateway,
    Api,
}

/// Lists the hosts with their OSDs, and all other daemons.
#[utoipa::path(get, path = "/topology", responses((status = 200, body = Topology)))]
pub async fn show_topology(call: Call) -> Result<Json<Topology>> {
    let state = call.admin.monitor.cluster().await?;
    Ok(Json(Topology { hosts: hosts(&state, &call.admin.monitor.loads()), daemons: daemons(&state.snapshot) }))
}

/// Also describes a host without OSDs.
pub fn host(state: &ClusterState, loads: &Loads, name: &str) -> Host {
    hosts(state, loads).into_iter().find(|host| host.name == name).unwrap_or_else(|| {
        let layout = state.snapshot.view.layout.as_ref();
        let maintenance_until = layout.and_then(|layout| layout.operations.maintenance.get(name).copied());
        Host { name: name.to_owned(), maintenance_until, ..Host::default() }
    })
}

fn hosts(state: &ClusterState, loads: &Loads) -> Vec<Host> {
    let Snapshot { view, usage, recovery, .. } = &*state.snapshot;
    let layout = view.layout.clone().unwrap_or_default();
    let mut copies = BTreeMap::<OsdId, usize>::new();
    view.pgs.values().flat_map(|pg| &pg.members).for_each(|osd| *copies.entry(*osd).or_default() += 1);
    let mut hosts = BTreeMap::new();
    for (id, info) in &view.osds {
        let (place, pgs) = (layout.place(*id), copies.get(id).copied().unwrap_or(0));
        // An OSD that is down leaves its PGs at once, before its copies have been rebuilt.
        let is_moving = pgs > 0 || recovery.jobs.iter().any(|job| job.goal.osd() == Some(*id) && job.left > 0);
        let fragmentation = state.snapshot.monitor.fragmentation.get(id).copied().unwrap_or_default();
        let hardware = state.snapshot.monitor.hardware.get(id).cloned().unwrap_or_default();
        let cache = state.snapshot.monitor.caches.get(id);
        let osd = Osd {
            id: id.0,
            up: info.up,
            starting: state.snapshot.monitor.starting.contains_key(id),
            placement: match place.out {
                None => Placement::In,
                Some(_) if is_moving => Placement::Draining,
                Some(_) => Placement::Out,
            },
            weight: place.weight,
            class: layout.classes.get(id).map(ToString::to_string),
            size: info.capacity,
            used: usage.get(id).map(|usage| usage.used),
            extents_per_mib: fragmentation.extents_per_mib(),
            free_fragmented_percent: fragmentation.free_fragmented_percent(),
            pgs,
            media_errors: state.snapshot.monitor.media.get(id).map_or(0, |media| media.counts.total()),
            problem: state.health.problems.iter().find(|problem| problem.osds.contains(id)).map(|it| it.code.name()),
            load: loads.osds.get(id).copied().unwrap_or_default().into(),
            drives: hardware.disk.into_iter().collect(),
            cache: (!hardware.cache.is_empty()).then(|| OsdCache {
                drives: hardware.cache.into_iter().collect(),
                size: cache.map(|cache| cache.stats.size_bytes),
                dirty: cache.map(|cache| cache.stats.dirty_bytes),
                hit_percent: cache.and_then(|cache| cache.stats.hit_percent()),
                wear_percent: cache.and_then(|cache| cache.wear_percent).map(u32::from),
            }),
        };
        let host = hosts.entry(&info.host).or_insert_with(|| Host {
            name: info.host.clone(),
            zone: place.zone,
            rack: place.rack,
            maintenance_until: layout.operations.maintenance.get(&info.host).copied(),
            osds: Vec::new(),
        });
        host.osds.push(osd);
    }
    hosts.into_values().collect()
}

fn daemons(snapshot: &Snapshot) -> Vec<Daemon> {
    let nodes = snapshot.nodes.iter().map(|node| Daemon {
        kind: DaemonKind::Mds,
        name: node.id.to_string(),
        host: status(snapshot, &node.id.into()).map(|status| status.info.host.clone()).unwrap_or_default(),
        up: node.heard || node.leads,
        leader: node.leads,
    });
    let other =
        |kind, name: &str, host: &str, up| Daemon { kind, name: name.into(), host: host.into(), up, leader: false };
    let gateways = gateways(snapshot).map(|it| other(DaemonKind::Gateway, &it.name, &it.host, it.up));
    let apis = snapshot.monitor.daemons.iter().filter(|it| it.id.kind == monitoring::DaemonKind::Api);
    let apis = apis.map(|it| other(DaemonKind::Api, &it.id.name, &it.info.host, it.state == DaemonState::Up));
    nodes.chain(gateways).chain(apis).collect()
}

/// Leaves out retired gateways, which stay registered.
pub fn gateways(snapshot: &Snapshot) -> impl Iterator<Item = &GatewayInfo> {
    let is_monitored = |name: &str| status(snapshot, &DaemonId::new(monitoring::DaemonKind::Gateway, name)).is_some();
    snapshot.gateways.iter().filter(move |it| it.up || it.attachments > 0 || is_monitored(&it.name))
}

pub fn status<'a>(snapshot: &'a Snapshot, daemon: &DaemonId) -> Option<&'a DaemonStatus> {
    snapshot.monitor.daemons.iter().find(|status| status.id == *daemon)
}
