//! What the cluster's pools report, for the scheduler.

use super::Service;
use crate::core::Fault;
use crate::core::scheduler::Pool;
use ashlar_types::control::{ControlRequest, PoolSpace, SpaceReport};
use ashlar_types::encryption::{EncryptionRequest, KeyStatus};
use ashlar_types::locality::LocalPools;
use ashlar_types::view::{ClusterView, PoolInfo};
use ashlar_types::{Level, PoolId, Revision};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Asked for again after that: the leader counts through all volumes for it.
const AGE_MAX: Duration = Duration::from_secs(1);

/// As they were last told.
pub(super) type Reported = Option<Report>;

#[derive(Debug)]
pub(super) struct Report {
    at: Instant,
    pools: Arc<[Pool]>,
    /// Kept, so that only what has changed of the view is asked for.
    view: ClusterView,
}

impl Service {
    pub async fn pools(&self) -> Result<Arc<[Pool]>, Fault> {
        // The list is cheap, and a volume scheduled to a pool that was just renamed or deleted would fail.
        let infos: Vec<PoolInfo> = self.query(ControlRequest::PoolList).await?;
        let peers = || self.look(|state| state.mirrors().peers().iter().map(ToString::to_string).collect::<Vec<_>>());
        let mut reported = self.pools.lock().await;
        if let Some(Report { at, pools, .. }) = &*reported
            && at.elapsed() < AGE_MAX
            && pools.first().is_none_or(|pool| pool.peers == peers())
            && pools.iter().map(|pool| &pool.name).eq(infos.iter().map(|info| &info.name))
        {
            return Ok(pools.clone());
        }
        self.refresh().await?;
        let peers = peers();
        let space: SpaceReport = self.query(ControlRequest::SpaceUse { volume: None }).await?;
        let mut view = reported.take().map(|report| report.view).unwrap_or_default();
        let newer = self.view_since(view.revision).await?;
        // After a rollback of the metadata, a difference does not fit the view that was kept.
        if newer.revision != view.revision && !view.apply(newer) {
            view = self.view_since(Revision(0)).await?;
        }
        let local = self.query(ControlRequest::LocalPools).await?;
        let less_safe = match view.has_level(Level::EIGHT) && infos.len() > 1 {
            true => {
                let keys: KeyStatus = self.query(EncryptionRequest::Status.into()).await?;
                ashlar_health::safety::less_safe_pools(&view, &keys.pools)
            }
            false => BTreeSet::new(),
        };
        let pools = describe(&infos, &view, space, &peers, &local, &less_safe);
        *reported = Some(Report { at: Instant::now(), pools: pools.clone(), view });
        Ok(pools)
    }

    async fn view_since(&self, revision: Revision) -> Result<ClusterView, Fault> {
        self.query(ControlRequest::ViewSince { revision }).await
    }
}

fn describe(
    infos: &[PoolInfo],
    view: &ClusterView,
    space: SpaceReport,
    peers: &[String],
    local: &LocalPools,
    less_safe: &BTreeSet<PoolId>,
) -> Arc<[Pool]> {
    let layout = view.layout.clone().unwrap_or_default();
    let hosts: BTreeMap<_, String> = view.osds.values().map(|osd| (osd.id, osd.host.clone())).collect();
    let spaces: BTreeMap<_, PoolSpace> = space.pools.into_iter().collect();
    let usage: BTreeMap<_, _> = space.osds.into_iter().collect();
    // One that was made between the two questions is there next time.
    let pools = infos.iter().filter_map(|info| {
        let mut pool = Pool::new(info, view.code_of(info.id), spaces.get(&info.id)?, &layout, &hosts, peers);
        pool.is_local = local.0.contains_key(&info.id);
        pool.is_less_safe = less_safe.contains(&info.id);
        // The pool's own totals know nothing of other pools on its OSDs, or of an OSD that is fuller than the rest.
        if let Some(available) = ashlar_health::space::available(view, &usage, info.id) {
            pool.free = pool.free.min(available.bytes);
        }
        Some(pool)
    });
    pools.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::control::OsdUsage;
    use ashlar_types::view::{OsdInfo, PgConfig};
    use ashlar_types::{BootId, Epoch, OsdId, PgId};

    const GIB: u64 = 1 << 30;

    #[test]
    fn the_fullest_osd_limits_the_free_space_of_a_pool() {
        let (pool, members) = (PoolId(1), vec![OsdId(1), OsdId(2)]);
        let info = PoolInfo { id: pool, name: "p".parse().expect("a name"), replicas: 2, min_size: 1, pg_count: 1 };
        let mut view = ClusterView::default();
        view.pools.insert(pool, info.clone());
        for &id in &members {
            let (address, host) = (String::new(), id.to_string());
            view.osds.insert(id, OsdInfo { id, boot: BootId(1), up: true, address, host, capacity: 100 * GIB });
        }
        let (pg, in_sync, primary, primary_boot) =
            (PgId { pool, index: 0 }, members.clone(), Some(OsdId(1)), BootId(1));
        view.pgs.insert(pg, PgConfig { pg, epoch: Epoch(1), members, in_sync, primary, primary_boot, min_size: 1 });
        let free_gib = |osds: Vec<(OsdId, OsdUsage)>| {
            let pools = vec![(pool, PoolSpace { capacity: 200 * GIB, ..PoolSpace::default() })];
            let space = SpaceReport { pools, osds, ..SpaceReport::default() };
            describe(std::slice::from_ref(&info), &view, space, &[], &LocalPools::default(), &BTreeSet::new())[0].free
                / GIB
        };
        let usage = |gib: u64| OsdUsage { total: 100 * GIB, free: gib * GIB, ..OsdUsage::default() };
        assert_eq!(free_gib(Vec::new()), 100, "no OSD has reported yet");
        // The index takes just under 1 %.
        assert_eq!(free_gib(vec![(OsdId(1), usage(90)), (OsdId(2), usage(10))]), 9);
    }
}
