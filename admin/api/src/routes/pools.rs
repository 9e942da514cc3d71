//! Where volumes can be created: pools, and the volume types through which tenants use them.

use crate::error::{Error, Result};
use crate::http::{Call, Path};
use crate::monitor::catalog::Catalog;
use crate::monitor::cluster::ClusterState;
use ashlar_health::space::{available, without_redundancy};
use ashlar_health::{PoolState, Snapshot, placement};
use ashlar_types::OsdId;
use ashlar_types::control::SpaceUse;
use ashlar_types::layout::FailureDomain;
use ashlar_types::view::PoolInfo;
use ashlar_volume_api::core::volume_type::VolumeType;
use axum::Json;
use serde::Serialize;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Sizes other than `stored`, `available` and `usable` are raw: they include all replicas and parity.
#[derive(Serialize, ToSchema)]
pub struct Pool {
    name: String,
    redundancy: String,
    state: PoolState,
    /// How many more OSDs can fail without loss of data.
    failures_to_spare: u32,
    failure_domain: &'static str,
    pgs: u32,
    volumes: usize,
    capacity: u64,
    used: u64,
    reserved: u64,
    provisioned: u64,
    /// The data that the pool holds.
    stored: u64,
    /// The data that volumes can still write, until the first OSD is full. Null until the OSDs have reported.
    available: Option<u64>,
    /// The sum of `stored`, `available` and the data for which thick volumes have reserved space.
    usable: Option<u64>,
    /// The limit on `provisioned` divided by `capacity`.
    over_commit: Option<f64>,
    /// Whether new volumes are encrypted.
    encrypt: bool,
    /// The seconds for which the bin keeps deleted volumes.
    retention: u64,
    full_in_days: Option<f64>,
}

#[derive(Serialize, ToSchema)]
pub struct PoolDetail {
    pool: Pool,
    /// Replicas or shards.
    replicas: u8,
    min_size: u8,
    min_size_fixed: bool,
    erasure_code: Option<String>,
    class: Option<String>,
    zone: Option<String>,
    /// The two sites of a stretched pool, and otherwise empty.
    sites: Vec<String>,
    /// How far apart the copies are now, such as "3 copies on different hosts".
    placement: String,
    failure_domain_met: bool,
    pg_target: u32,
    pgs_fixed: bool,
    /// Placement groups with a copy that is missing, out of date or moving.
    pgs_unsettled: u32,
    volumes_in_bin: usize,
    /// The raw bytes written since the volumes' newest snapshots.
    live: u64,
    snapshots: u64,
    /// Raw bytes that clones read.
    shared: u64,
    /// Raw bytes that are being deleted.
    garbage: u64,
    /// The OSD that is full first.
    limited_by: Option<u32>,
    osds: Vec<PoolOsd>,
}

#[derive(Serialize, ToSchema)]
struct PoolOsd {
    id: u32,
    host: String,
    up: bool,
    /// Its copies of this pool's placement groups.
    copies: u32,
    /// The space that all pools use on it.
    used: Option<u64>,
    total: Option<u64>,
}

/// Lists the pools.
#[utoipa::path(get, path = "/pools", responses((status = 200, body = Vec<Pool>)))]
pub async fn list_pools(call: Call) -> Result<Json<Vec<Pool>>> {
    let (cluster, catalog) = (call.admin.monitor.cluster().await?, call.admin.monitor.catalog().await?);
    let pools = cluster.snapshot.view.pools.values();
    Ok(Json(pools.filter_map(|pool| describe(&call, &cluster, &catalog, pool)).collect()))
}

/// Shows a pool with its OSDs and the uses of its space.
#[utoipa::path(get, path = "/pools/{name}", responses((status = 200, body = PoolDetail)))]
pub async fn show_pool(call: Call, Path(name): Path<String>) -> Result<Json<PoolDetail>> {
    let (cluster, catalog) = (call.admin.monitor.cluster().await?, call.admin.monitor.catalog().await?);
    let (Snapshot { view, usage, .. }, info) = (&*cluster.snapshot, find(&cluster, &name)?);
    let (mut copies, mut pgs_unsettled) = (BTreeMap::<OsdId, u32>::new(), 0);
    for config in view.pgs.values().filter(|config| config.pg.pool == info.id) {
        config.members.iter().for_each(|osd| *copies.entry(*osd).or_default() += 1);
        let is_unsettled = config.members.len() != usize::from(info.replicas) || config.joining().next().is_some();
        pgs_unsettled += u32::from(is_unsettled);
    }
    let osds = copies.into_iter().filter_map(|(id, copies)| {
        let (osd, (used, total)) = (view.osds.get(&id)?, usage.get(&id).map(|it| (it.used, it.total)).unzip());
        Some(PoolOsd { id: id.0, host: osd.host.clone(), up: osd.up, copies, used, total })
    });
    let SpaceUse { live, snapshots, shared, garbage, .. } = cluster.pool_space(info.id).used;
    let (apart, scope) = (placement::apart(view, info.id), placement::scope(view, info.id));
    let target = view.layout.as_ref().and_then(|layout| layout.pg_targets.get(&info.id));
    Ok(Json(PoolDetail {
        pool: describe(&call, &cluster, &catalog, info).ok_or_else(|| Error::not_found("pool", &name))?,
        replicas: info.replicas,
        min_size: info.min_size,
        min_size_fixed: view.is_min_size_fixed(info.id),
        erasure_code: view.code_of(info.id).map(|code| code.to_string()),
        class: scope.class.map(Into::into),
        zone: scope.zone.map(Into::into),
        sites: view
            .stretch(info.id)
            .and(view.sites())
            .and_then(|sites| sites.zones.clone())
            .map(Vec::from)
            .unwrap_or_default(),
        placement: apart.describe(),
        failure_domain_met: apart.is_met(),
        pg_target: target.map_or(info.pg_count, |target| target.count),
        pgs_fixed: target.is_some_and(|target| target.is_fixed),
        pgs_unsettled,
        volumes_in_bin: catalog.bin.items.iter().filter(|entry| entry.value.pool_name == info.name).count(),
        live,
        snapshots,
        shared,
        garbage,
        limited_by: available(view, usage, info.id).map(|it| it.limited_by.0),
        osds: osds.collect(),
    }))
}

pub fn find<'a>(cluster: &'a ClusterState, name: &str) -> Result<&'a PoolInfo> {
    let mut pools = cluster.snapshot.view.pools.values();
    pools.find(|pool| pool.name.as_str() == name).ok_or_else(|| Error::not_found("pool", name))
}

fn describe(call: &Call, cluster: &ClusterState, catalog: &Catalog, info: &PoolInfo) -> Option<Pool> {
    let Snapshot { view, usage, keys, .. } = &*cluster.snapshot;
    let pool = cluster.health.pools.iter().find(|pool| pool.id == info.id)?;
    let space = cluster.pool_space(pool.id);
    let domain = view.layout.as_ref().and_then(|layout| layout.domains.get(&pool.id));
    let (used, available) = (used_bytes(&space.used), available(view, usage, pool.id).map(|it| it.bytes));
    let [stored, reserved] = [used, space.used.reserved].map(|raw| without_redundancy(view, pool.id, raw));
    Some(Pool {
        name: pool.name.clone(),
        redundancy: pool.redundancy.clone(),
        state: pool.state,
        failures_to_spare: pool.failures_to_spare,
        failure_domain: domain.unwrap_or(&FailureDomain::Host).word(),
        pgs: info.pg_count,
        volumes: catalog.volumes.search(&call.caller, "", Some(&pool.name)).len(),
        capacity: space.capacity,
        used,
        reserved: space.used.reserved,
        provisioned: space.provisioned,
        stored,
        available,
        usable: available.map(|available| available.saturating_add(stored + reserved)),
        over_commit: space.over_commit.map(|ratio| f64::from(ratio.0) / 100.0),
        encrypt: keys.pools.contains(&info.name),
        retention: space.retention,
        full_in_days: pool.full_in_days,
    })
}

pub fn used_bytes(space: &SpaceUse) -> u64 {
    space.live + space.snapshots + space.shared + space.garbage
}

/// Lists the names of the volume types that the user may use.
#[utoipa::path(get, path = "/volume-types", responses((status = 200, body = Vec<String>)))]
pub async fn list_volume_types(call: Call) -> Json<Vec<String>> {
    let mut names: Vec<String> = call.admin.service.look(|state| {
        state.all::<VolumeType>().filter(|it| it.is_for(&call.caller)).map(|it| it.name.clone()).collect()
    });
    names.sort();
    Json(names)
}
