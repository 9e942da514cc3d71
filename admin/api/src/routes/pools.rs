//! Where volumes can be created: pools, and the volume types through which tenants use them.

use crate::error::Result;
use crate::http::Call;
use ashlar_health::{PoolHealth, PoolState};
use ashlar_types::control::SpaceUse;
use ashlar_types::layout::FailureDomain;
use ashlar_volume_api::core::volume_type::VolumeType;
use axum::Json;
use serde::Serialize;
use utoipa::ToSchema;

/// Sizes other than `available` are raw: they include all replicas and parity.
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
    /// The data that volumes can still write, until the first OSD is full. Null until the OSDs have reported.
    available: Option<u64>,
    /// The seconds for which the bin keeps deleted volumes.
    retention: u64,
    full_in_days: Option<f64>,
}

/// Lists the pools.
#[utoipa::path(get, path = "/pools", responses((status = 200, body = Vec<Pool>)))]
pub async fn list_pools(call: Call) -> Result<Json<Vec<Pool>>> {
    let (cluster, catalog) = (call.admin.monitor.cluster().await?, call.admin.monitor.catalog().await?);
    let view = &cluster.snapshot.view;
    let describe = |pool: &PoolHealth| {
        let space = cluster.pool_space(pool.id);
        let domain = view.layout.as_ref().and_then(|layout| layout.domains.get(&pool.id));
        Pool {
            name: pool.name.clone(),
            redundancy: pool.redundancy.clone(),
            state: pool.state,
            failures_to_spare: pool.failures_to_spare,
            failure_domain: domain.unwrap_or(&FailureDomain::Host).word(),
            pgs: view.pools.get(&pool.id).map_or(0, |info| info.pg_count),
            volumes: catalog.volumes.search(&call.caller, "", Some(&pool.name)).len(),
            capacity: space.capacity,
            used: used_bytes(&space.used),
            reserved: space.used.reserved,
            provisioned: space.provisioned,
            available: ashlar_health::space::available(view, &cluster.snapshot.usage, pool.id).map(|it| it.bytes),
            retention: space.retention,
            full_in_days: pool.full_in_days,
        }
    };
    Ok(Json(cluster.health.pools.iter().map(describe).collect()))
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
