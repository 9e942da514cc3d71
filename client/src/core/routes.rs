//! The part of the cluster view that sessions route by. A process shares one copy among its sessions: at 4,096 PGs and
//! 1,000 OSDs, a copy takes about a megabyte.

use ashlar_types::erasure::Coding;
use ashlar_types::view::{ClusterView, OsdInfo, PgConfig};
use ashlar_types::{FlatMap, OsdId, PgId, PoolId, Revision};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) type Osds = Arc<BTreeMap<OsdId, OsdInfo>>;
/// Of one pool, by the PG's index.
pub(super) type Configs = Arc<FlatMap<u32, PgConfig>>;
pub(super) type Codings = Arc<BTreeMap<u32, Coding>>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Routes {
    pub(super) revision: Revision,
    pub(super) osds: Osds,
    pub(super) pools: BTreeMap<PoolId, (Configs, Codings)>,
}

impl Routes {
    /// The routes after a view or a difference. Tables that it leaves unchanged are not copied.
    pub(crate) fn after(&self, view: &ClusterView) -> Routes {
        let mut routes = Routes { revision: view.revision, ..self.clone() };
        update_osds(&mut routes.osds, view);
        for pg in view.pgs.keys().chain(view.codings.keys()) {
            routes.pools.entry(pg.pool).or_default();
        }
        routes.pools.retain(|pool, _| !view.is_deleted(*pool));
        for (pool, (configs, codings)) in &mut routes.pools {
            update_pool(configs, codings, *pool, view);
        }
        routes
    }
}

pub(super) fn update_osds(osds: &mut Osds, view: &ClusterView) {
    if !view.osds.is_empty() {
        Arc::make_mut(osds).extend(view.osds.iter().map(|(osd, info)| (*osd, info.clone())));
    }
}

pub(super) fn update_pool(configs: &mut Configs, codings: &mut Codings, pool: PoolId, view: &ClusterView) {
    for (index, config) in of_pool(&view.pgs, pool) {
        if is_newer(configs, index, config) {
            Arc::make_mut(configs).insert(index, config.clone());
        }
    }
    for (index, coding) in of_pool(&view.codings, pool) {
        Arc::make_mut(codings).insert(index, coding.clone());
    }
}

/// Differences may overlap and be late; epochs only rise (R2).
pub(super) fn is_newer(configs: &Configs, index: u32, config: &PgConfig) -> bool {
    configs.get(&index).is_none_or(|known| known.epoch < config.epoch)
}

pub(super) fn of_pool<T>(all: &BTreeMap<PgId, T>, pool: PoolId) -> impl Iterator<Item = (u32, &T)> {
    all.range(PgId { pool, index: 0 }..=PgId { pool, index: u32::MAX }).map(|(pg, value)| (pg.index, value))
}
