//! The changes to a pool that move data, and the plan that shows their effect first.

use super::pools::{self, used_bytes};
use crate::error::{Error, Result};
use crate::http::{Body, Call, Path, Query};
use crate::monitor::cluster::ClusterState;
use crate::target;
use ashlar_health::moves::least_rate;
use ashlar_health::placement;
use ashlar_types::control::{ControlRequest, PgCount, PlacementChange};
use ashlar_types::layout::{FailureDomain, MovePlan, Scope};
use ashlar_types::view::PoolInfo;
use ashlar_types::{Name, OsdId};
use axum::Json;
use axum::response::NoContent;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::{IntoParams, ToSchema};

#[derive(Clone, Copy, Debug, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PoolFailureDomain {
    Osd,
    Host,
    Rack,
    Zone,
}

impl From<PoolFailureDomain> for FailureDomain {
    fn from(domain: PoolFailureDomain) -> FailureDomain {
        match domain {
            PoolFailureDomain::Osd => FailureDomain::Osd,
            PoolFailureDomain::Host => FailureDomain::Host,
            PoolFailureDomain::Rack => FailureDomain::Rack,
            PoolFailureDomain::Zone => FailureDomain::Zone,
        }
    }
}

/// A missing key keeps its setting.
#[derive(Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PoolPlacement {
    replicas: Option<u8>,
    /// The replicas or shards that a write needs, or 0 to follow the replicas, as it does until it is set.
    min_size: Option<u8>,
    failure_domain: Option<PoolFailureDomain>,
    /// A device class, or `any`.
    class: Option<String>,
    /// A zone, or `any`.
    zone: Option<String>,
    /// The number of placement groups: a power of two, or 0 to follow the number of OSDs.
    pgs: Option<u32>,
}

/// The pool's moves, including those that are already due. Sizes are estimates.
#[derive(Serialize, ToSchema)]
pub struct PoolPlan {
    /// The copies of placement groups that would be written.
    copies: usize,
    /// The copies that would be deleted without a replacement.
    copies_removed: usize,
    bytes: u64,
    /// The duration at the lowest recovery rate. It is shorter if clients are idle.
    seconds: u64,
    /// The number of placement groups afterwards.
    pgs: u32,
    /// Placement groups that would have several copies in one failure domain.
    pgs_sharing_domain: usize,
    osds: Vec<PlannedOsd>,
}

#[derive(Serialize, ToSchema)]
struct PlannedOsd {
    id: u32,
    copies_gained: u64,
    copies_lost: u64,
    /// False if the OSD has too little free space for its new data and reservations.
    fits: bool,
}

#[derive(Serialize, ToSchema)]
pub struct PoolScopes {
    classes: Vec<String>,
    zones: Vec<String>,
}

/// Reads a class or zone as the CLI does.
pub fn restriction(given: Option<&str>, before: Option<Name>) -> Result<Option<Name>> {
    match given {
        None => Ok(before),
        Some("any") => Ok(None),
        Some(name) => target::name(name).map(Some),
    }
}

impl PoolPlacement {
    fn change(&self, before: Scope) -> Result<PlacementChange> {
        if self.replicas == Some(0) {
            return Err(Error::invalid("A pool needs at least one replica."));
        }
        let class = restriction(self.class.as_deref(), before.class)?;
        let zone = restriction(self.zone.as_deref(), before.zone)?;
        let change = PlacementChange {
            scope: (self.class.is_some() || self.zone.is_some()).then_some(Scope { class, zone }),
            replicas: self.replicas,
            min_size: self.min_size,
            failure_domain: self.failure_domain.map(Into::into),
            pgs: self.pgs.map(|pgs| if pgs == 0 { PgCount::Automatic } else { PgCount::Fixed(pgs) }),
        };
        if change == PlacementChange::default() {
            return Err(Error::invalid("Change at least one setting."));
        }
        Ok(change)
    }
}

async fn plan(call: &Call, pool: &PoolInfo, change: PlacementChange) -> Result<MovePlan> {
    let request = ControlRequest::PoolPlan { name: pool.name.clone(), change: Box::new(change) };
    Ok(call.admin.monitor.unless_lasting_outage(call.admin.control.call::<MovePlan>(request)).await??)
}

/// Lists the device classes and zones to which a pool can be restricted.
#[utoipa::path(get, path = "/pool-scopes", responses((status = 200, body = PoolScopes)))]
pub async fn list_pool_scopes(call: Call) -> Result<Json<PoolScopes>> {
    let cluster = call.admin.monitor.cluster().await?;
    let view = &cluster.snapshot.view;
    let named = |all: BTreeSet<String>| Vec::from_iter(all.into_iter().filter(|name| !name.is_empty()));
    Ok(Json(PoolScopes {
        classes: named(view.osds.keys().map(|osd| placement::class(view, *osd)).collect()),
        zones: named(view.osds.keys().map(|osd| placement::place(view, *osd).zone).collect()),
    }))
}

/// Shows what a change of placement would move, or fails as the change would. Changes nothing.
#[utoipa::path(get, path = "/pools/{name}/placement-plan", params(PoolPlacement), responses((status = 200, body = PoolPlan)))]
pub async fn plan_pool_placement(
    call: Call,
    Path(name): Path<String>,
    Query(new): Query<PoolPlacement>,
) -> Result<Json<PoolPlan>> {
    let cluster = call.admin.monitor.cluster().await?;
    let pool = pools::find(&cluster, &name)?;
    let change = new.change(placement::scope(&cluster.snapshot.view, pool.id))?;
    let moves = plan(&call, pool, change).await?;
    Ok(Json(describe(&cluster, pool, moves)))
}

fn describe(cluster: &ClusterState, pool: &PoolInfo, mut plan: MovePlan) -> PoolPlan {
    plan.moves.retain(|next| next.pg.pool == pool.id);
    let pgs = plan.grown.get(&pool.id).copied().unwrap_or(pool.pg_count);
    let space = cluster.pool_space(pool.id).used;
    let per_copy = |raw: u64| raw / (u64::from(pgs) * u64::from(pool.replicas)).max(1);
    let (data, reserved) = (per_copy(used_bytes(&space)), per_copy(space.reserved));
    let mut by_osd = BTreeMap::<OsdId, (u64, u64)>::new();
    plan.moves.iter().filter_map(|next| next.to).for_each(|osd| by_osd.entry(osd).or_default().0 += 1);
    plan.moves.iter().filter_map(|next| next.from).for_each(|osd| by_osd.entry(osd).or_default().1 += 1);
    let osds = by_osd.iter().map(|(osd, &(copies_gained, copies_lost))| {
        let needed = copies_gained.saturating_sub(copies_lost) * (data + reserved);
        let fits =
            cluster.snapshot.usage.get(osd).is_none_or(|usage| needed <= usage.free.saturating_sub(usage.unfilled));
        PlannedOsd { id: osd.0, copies_gained, copies_lost, fits }
    });
    let copies = plan.moves.iter().filter(|next| next.to.is_some()).count();
    let busiest = by_osd.values().map(|(gained, _)| *gained).max().unwrap_or(0);
    PoolPlan {
        copies,
        copies_removed: plan.moves.len() - copies,
        bytes: copies as u64 * data,
        seconds: busiest * data / least_rate(&cluster.snapshot.view),
        pgs,
        pgs_sharing_domain: plan.unmet.iter().filter(|pg| pg.pool == pool.id).count(),
        osds: osds.collect(),
    }
}

/// Changes how many copies a pool keeps, and where. They move in the background.
#[utoipa::path(post, path = "/pools/{name}/placement", request_body = PoolPlacement, responses((status = 204)))]
pub async fn change_pool_placement(
    call: Call,
    Path(name): Path<String>,
    Body(new): Body<PoolPlacement>,
) -> Result<NoContent> {
    let cluster = call.admin.monitor.current_cluster().await?;
    let pool = pools::find(&cluster, &name)?;
    let mut changes = ashlar_ops::pool::Changes::default();
    changes.placement = new.change(placement::scope(&cluster.snapshot.view, pool.id))?;
    // The change takes several requests. The plan finds the refusal of a later one before the first has moved data.
    plan(&call, pool, changes.placement.clone()).await?;
    ashlar_ops::pool::change(&call.admin.control, &pool.name, &changes).await?;
    Ok(NoContent)
}
