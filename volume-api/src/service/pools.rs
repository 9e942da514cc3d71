//! What the cluster's pools report, for the scheduler.

use super::{Service, unreachable};
use crate::core::Fault;
use crate::core::scheduler::Pool;
use ashlar_types::Revision;
use ashlar_types::control::{ControlReply, ControlRequest, PoolSpace};
use ashlar_types::layout::Layout;
use std::collections::BTreeMap;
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
    layout: Layout,
    codes: BTreeMap<ashlar_types::PoolId, ashlar_types::erasure::Code>,
    hosts: BTreeMap<ashlar_types::OsdId, String>,
    revision: Revision,
}

impl Service {
    pub async fn pools(&self) -> Result<Arc<[Pool]>, Fault> {
        let ask = |request| async { self.cluster.request(request).await.map_err(|error| unreachable(&error)) };
        // The list is cheap, and a volume scheduled to a pool that was just renamed or deleted would fail.
        let ControlReply::Pools(infos) = ask(ControlRequest::PoolList).await? else {
            unreachable!("the control client gives each request its own kind of answer")
        };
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
        let ControlReply::Space(space) = ask(ControlRequest::SpaceUse { volume: None }).await? else {
            unreachable!("the control client gives each request its own kind of answer")
        };
        let revision = reported.as_ref().map_or(Revision(0), |report| report.revision);
        let ControlReply::View(view) = ask(ControlRequest::ViewSince { revision }).await? else {
            unreachable!("the control client gives each request its own kind of answer")
        };
        let mut codes = reported.as_ref().map(|report| report.codes.clone()).unwrap_or_default();
        codes.extend(view.codings.iter().map(|(pg, coding)| (pg.pool, coding.code)));
        let mut hosts = reported.as_ref().map(|report| report.hosts.clone()).unwrap_or_default();
        hosts.extend(view.osds.into_values().map(|osd| (osd.id, osd.host)));
        let layout = view.layout.or_else(|| Some(reported.take()?.layout)).unwrap_or_default();
        let spaces: BTreeMap<_, PoolSpace> = space.pools.into_iter().collect();
        // One that was made between the two questions is there next time.
        let pools = infos
            .iter()
            .filter_map(|info| {
                Some(Pool::new(info, codes.get(&info.id).copied(), spaces.get(&info.id)?, &layout, &hosts, &peers))
            })
            .collect::<Arc<[Pool]>>();
        *reported =
            Some(Report { at: Instant::now(), pools: pools.clone(), layout, codes, hosts, revision: view.revision });
        Ok(pools)
    }
}
