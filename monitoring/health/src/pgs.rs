//! The state of each placement group, from the cluster view.

use crate::PoolState;
use ashlar_types::view::{ClusterView, PgConfig};
use ashlar_types::{OsdId, PgId, PoolId};
use serde::Serialize;

/// How many placement groups are in which state; a group counts once, in the worst that applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct PgSummary {
    pub total: usize,
    /// As many copies in sync as the pool wants, also while one moves to another OSD.
    pub active: usize,
    /// Serves, with fewer copies than the pool wants.
    pub degraded: usize,
    /// Reads only.
    pub below_min_size: usize,
    /// Serves nothing.
    pub without_primary: usize,
    /// Erasure-coded, and serves nothing: a member is down without which nothing can be decoded.
    pub too_few_shards: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PgState {
    Active,
    Degraded,
    BelowMinSize,
    TooFewShards,
    WithoutPrimary,
}

impl PgState {
    /// As `ashlar status` says it.
    pub fn word(self) -> &'static str {
        match self {
            PgState::Active => "fully in sync",
            PgState::Degraded => "degraded",
            PgState::BelowMinSize => "below min-size",
            PgState::TooFewShards => "with too few shards",
            PgState::WithoutPrimary => "without primary",
        }
    }
}

pub fn pg_state(pg: &PgConfig, view: &ClusterView) -> PgState {
    let has_primary =
        pg.primary.and_then(|osd| view.osds.get(&osd)).is_some_and(|osd| osd.up && osd.boot == pg.primary_boot);
    if !has_primary {
        PgState::WithoutPrimary
    } else if view.codings.contains_key(&pg.pg)
        && pg.in_sync.iter().filter(|osd| view.osds.get(osd).is_some_and(|osd| osd.up)).count()
            < view.data_shards(pg.pg.pool).into()
    {
        PgState::TooFewShards
    } else if pg.in_sync.len() < usize::from(pg.min_size) {
        PgState::BelowMinSize
    } else if pg.in_sync.len() < wanted_copies(pg, view) {
        PgState::Degraded
    } else {
        PgState::Active
    }
}

pub(crate) fn wanted_copies(pg: &PgConfig, view: &ClusterView) -> usize {
    view.pools.get(&pg.pg.pool).map_or(0, |pool| usize::from(pool.replicas))
}

/// The state of a pool's worst placement group.
pub fn pool_state(view: &ClusterView, pool: PoolId) -> PoolState {
    let pgs = view.pgs.range(PgId { pool, index: 0 }..=PgId { pool, index: u32::MAX });
    match pgs.map(|(_, pg)| pg_state(pg, view)).max() {
        None | Some(PgState::Active) => PoolState::Ok,
        Some(PgState::Degraded) => PoolState::Degraded,
        Some(PgState::BelowMinSize) => PoolState::ReadOnly,
        Some(PgState::TooFewShards | PgState::WithoutPrimary) => PoolState::Unavailable,
    }
}

pub fn summarize(view: &ClusterView) -> PgSummary {
    let mut summary = PgSummary { total: view.pgs.len(), ..PgSummary::default() };
    for pg in view.pgs.values() {
        match pg_state(pg, view) {
            PgState::Active => summary.active += 1,
            PgState::Degraded => summary.degraded += 1,
            PgState::BelowMinSize => summary.below_min_size += 1,
            PgState::TooFewShards => summary.too_few_shards += 1,
            PgState::WithoutPrimary => summary.without_primary += 1,
        }
    }
    summary
}

/// Whether this member has the PG's current data and is up.
pub(crate) fn is_serving(pg: &PgConfig, osd: OsdId, view: &ClusterView) -> bool {
    pg.is_in_sync(osd) && view.osds.get(&osd).is_some_and(|osd| osd.up)
}

/// How many more members can fail before fewer than `needed` are left.
pub(crate) fn spare_members(pg: &PgConfig, needed: u8, view: &ClusterView) -> u32 {
    let serving = pg.in_sync.iter().filter(|osd| is_serving(pg, **osd, view)).count();
    (serving as u32).saturating_sub(needed.into())
}

/// Like [`spare_members`], but members that share a drive or a cache fail together, the largest group first.
pub(crate) fn spare_drives(pg: &PgConfig, needed: u8, view: &ClusterView) -> u32 {
    let serving = pg.in_sync.iter().filter(|osd| is_serving(pg, **osd, view));
    let mut groups: Vec<OsdId> = serving.map(|osd| view.drives().cache_group(*osd)).collect();
    groups.sort_unstable();
    let mut sizes: Vec<usize> = groups.chunk_by(OsdId::eq).map(<[OsdId]>::len).collect();
    sizes.sort_unstable();
    (0..sizes.len()).filter(|left| sizes[..*left].iter().sum::<usize>() >= needed.into()).count() as u32
}
