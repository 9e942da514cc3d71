//! The last known state of the cluster, with its health.

use ashlar_health::{Report, Snapshot};
use ashlar_types::PoolId;
use ashlar_types::control::{OsdUsage, PoolSpace};
use serde::Serialize;
use std::sync::Arc;
use utoipa::ToSchema;

#[derive(Clone)]
pub struct ClusterState {
    pub observed_at: u64,
    pub snapshot: Arc<Snapshot>,
    /// The health at the time of the snapshot.
    pub health: Report,
    /// Explains why there is no newer snapshot.
    pub outage: Option<Report>,
}

/// Raw bytes of the OSDs that are up.
#[derive(Serialize, ToSchema)]
pub struct Capacity {
    pub total: u64,
    pub used: u64,
    reserved: u64,
    available: u64,
    provisioned: u64,
    /// The growth of the pool that fills first.
    growth_per_day: Option<u64>,
    full_in_days: Option<f64>,
}

impl ClusterState {
    pub fn new(snapshot: Snapshot, observed_at: u64) -> ClusterState {
        let health = ashlar_health::evaluate(&snapshot);
        ClusterState { observed_at, snapshot: Arc::new(snapshot), health, outage: None }
    }

    pub fn current_health(&self) -> &Report {
        self.outage.as_ref().unwrap_or(&self.health)
    }

    /// Returns `None` if the leader has not counted the volumes of some pool.
    pub fn volume_count(&self) -> Option<u64> {
        self.health.pools.iter().map(|pool| pool.volumes).sum()
    }

    pub fn pool_space(&self, pool: PoolId) -> PoolSpace {
        self.snapshot.space.pools.iter().find(|(id, _)| *id == pool).map(|(_, space)| *space).unwrap_or_default()
    }

    pub fn capacity(&self) -> Capacity {
        let Snapshot { view, usage, space, .. } = &*self.snapshot;
        let up = || view.osds.values().filter(|osd| osd.up).filter_map(|osd| usage.get(&osd.id));
        let sum = |part: fn(&OsdUsage) -> u64| up().map(part).fold(0, u64::saturating_add);
        let first = self.health.pools.iter().min_by_key(|pool| pool.full_in_days.map_or(u64::MAX, |days| days as u64));
        Capacity {
            total: sum(|osd| osd.total),
            used: sum(|osd| osd.used),
            reserved: sum(|osd| osd.unfilled),
            available: sum(|osd| osd.free.saturating_sub(osd.unfilled)),
            provisioned: space.pools.iter().map(|(_, pool)| pool.provisioned).fold(0, u64::saturating_add),
            growth_per_day: first.and_then(|pool| pool.growth_per_day),
            full_in_days: first.and_then(|pool| pool.full_in_days),
        }
    }
}
