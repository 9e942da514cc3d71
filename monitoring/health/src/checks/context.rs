//! What all checks share: the snapshot, and the state of each pool.

use crate::drives::{self, Drive};
use crate::pgs::{pool_state, spare_drives};
use crate::text::join;
use crate::{Code, PoolHealth, Problem, Snapshot, forecast};
use ashlar_types::control::OsdUsage;
use ashlar_types::view::{ClusterView, PgConfig, PoolInfo};
use ashlar_types::{OsdId, PgId, PoolId};
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Context<'a> {
    pub snapshot: &'a Snapshot,
    pub view: &'a ClusterView,
    pub pools: Vec<PoolHealth>,
    pub drives: Vec<Drive<'a>>,
    pub steadily_filling: BTreeSet<PoolId>,
    /// How many copies of each pool's PGs each OSD holds.
    copies: BTreeMap<PoolId, BTreeMap<OsdId, u32>>,
}

impl<'a> Context<'a> {
    pub fn new(snapshot: &'a Snapshot) -> Context<'a> {
        let view = &snapshot.view;
        let mut cx = Context {
            snapshot,
            view,
            drives: drives::all(view, &snapshot.monitor),
            pools: Vec::new(),
            steadily_filling: BTreeSet::new(),
            copies: BTreeMap::new(),
        };
        view.pools.values().for_each(|pool| cx.add_pool(pool));
        cx
    }

    fn add_pool(&mut self, pool: &PoolInfo) {
        let (view, id) = (self.view, pool.id);
        let range = PgId { pool: id, index: 0 }..=PgId { pool: id, index: u32::MAX };
        let pgs: Vec<&PgConfig> = view.pgs.range(range).map(|(_, pg)| pg).collect();
        let copies = self.copies.entry(id).or_default();
        pgs.iter().flat_map(|pg| &pg.members).for_each(|osd| *copies.entry(*osd).or_default() += 1);
        let spare = |needed: &dyn Fn(&PgConfig) -> u8| {
            pgs.iter().map(|pg| spare_drives(pg, needed(pg), view)).min().unwrap_or(0)
        };
        let growth = forecast::growth(&self.snapshot.monitor, id);
        self.steadily_filling.extend(growth.filter(|growth| growth.is_steady).map(|_| id));
        let volumes = self.snapshot.monitor.pools.get(&id);
        self.pools.push(PoolHealth {
            id,
            name: pool.name.to_string(),
            redundancy: match (view.code_of(id), pool.replicas) {
                (Some(code), _) => format!("{code} shards"),
                (None, copies) if view.stretch(id).is_some() => format!("{0}+{0} copies", copies / 2),
                (None, 1) => "1 copy".into(),
                (None, copies) => format!("{copies} copies"),
            },
            state: pool_state(view, id),
            failures_to_spare: spare(&|_| view.data_shards(id)),
            failures_to_spare_for_writes: spare(&|pg| pg.min_size),
            volumes: volumes.map(|volumes| volumes.count),
            volume_names: volumes.iter().flat_map(|volumes| &volumes.names).map(ToString::to_string).collect(),
            growth_per_day: growth.map(|growth| growth.per_day),
            full_in_days: growth.and_then(|growth| self.days_until_full(id, growth.per_day)),
        });
    }

    /// A pool is full as soon as one of its OSDs is, and each OSD gets new data in proportion to its copies.
    fn days_until_full(&self, pool: PoolId, per_day: u64) -> Option<f64> {
        let copies = self.copies.get(&pool).filter(|_| per_day > 0)?;
        let per_copy = per_day as f64 / f64::from(copies.values().sum::<u32>());
        let days =
            |(osd, usage): (OsdId, &OsdUsage)| Some(usage.free as f64 / per_copy / f64::from(*copies.get(&osd)?));
        self.current_usage().filter_map(days).reduce(f64::min)
    }

    pub fn is_up(&self, osd: OsdId) -> bool {
        self.view.osds.get(&osd).is_some_and(|osd| osd.up)
    }

    pub fn host_of(&self, osd: OsdId) -> &'a str {
        self.view.osds.get(&osd).map_or("", |osd| &osd.host)
    }

    /// Names the drives behind an OSD's cache, if it has one.
    pub fn cache_of(&self, osd: OsdId) -> Option<String> {
        let drives = &self.snapshot.monitor.hardware.get(&osd)?.cache;
        (!drives.is_empty()).then(|| join(drives))
    }

    pub fn copies_on(&self, osd: OsdId) -> u32 {
        self.copies.values().filter_map(|copies| copies.get(&osd)).sum()
    }

    /// The usage of the OSDs that are up.
    pub fn current_usage(&self) -> impl Iterator<Item = (OsdId, &OsdUsage)> {
        self.snapshot.usage.iter().map(|(osd, usage)| (*osd, usage)).filter(|(osd, _)| self.is_up(*osd))
    }

    /// Starts a warning about one OSD, which affects the pools on it.
    pub fn of_osd(&self, code: Code, osd: OsdId, what: String) -> Problem {
        Problem::new(code, osd, what).on_osds([osd]).on_host(self.host_of(osd)).affects(self.pools_on(&[osd]))
    }

    pub fn pool(&self, id: PoolId) -> Vec<PoolHealth> {
        self.pools_where(|pool| pool == id)
    }

    pub fn pools_on(&self, osds: &[OsdId]) -> Vec<PoolHealth> {
        self.pools_where(|pool| osds.iter().any(|osd| self.copies[&pool].contains_key(osd)))
    }

    pub fn pools_of(&self, pgs: impl IntoIterator<Item = PgId>) -> Vec<PoolHealth> {
        let pools: BTreeSet<PoolId> = pgs.into_iter().map(|pg| pg.pool).collect();
        self.pools_where(|pool| pools.contains(&pool))
    }

    fn pools_where(&self, is_wanted: impl Fn(PoolId) -> bool) -> Vec<PoolHealth> {
        self.pools.iter().filter(|pool| is_wanted(pool.id)).cloned().collect()
    }
}
