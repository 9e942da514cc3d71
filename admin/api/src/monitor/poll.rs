//! The monitor's loops, and how often each of them asks the metadata service.

use super::catalog::Catalog;
use super::cluster::ClusterState;
use super::feed::Feed;
use super::history::Subject;
use super::index::Indexed;
use super::load::{Loads, Traffic};
use super::{Monitor, device_history, protection, stages};
use crate::error::{Error, ErrorCode, Result};
use crate::unix_now;
use ashlar_types::control::{ControlReply, ControlRequest, SpaceReport};
use ashlar_wire_control::ControlClientError;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// With the timeout and a page that polls each second, an outage shows within three seconds.
const CLUSTER_PAUSE: Duration = Duration::from_millis(400);
const TIMEOUT: Duration = Duration::from_millis(1200);
const SLOW_TIMEOUT: Duration = Duration::from_secs(5);
const IDLE_PAUSE: Duration = Duration::from_secs(30);
const SECOND: Duration = Duration::from_secs(1);
const SPACE_PAUSE: Duration = Duration::from_secs(5);
const SAVE_PAUSE: Duration = Duration::from_secs(300);
/// Listing more volumes than this occupies the leader for too long to do it without a reader.
const IDLE_VOLUMES_MAX: u64 = 50_000;
const LOAD_VOLUMES_MAX: u32 = 1000;

impl Monitor {
    pub async fn run(&self) {
        let space = || async {
            let report: SpaceReport = self.control.call(ControlRequest::SpaceUseOfAll).await?;
            Ok(Arc::new(report.volumes.into_iter().collect()))
        };
        tokio::join!(
            self.poll_cluster(),
            self.poll_catalog(),
            self.poll_coverage(),
            self.poll_load(),
            self.poll_while_read(&self.space, SPACE_PAUSE, space),
            self.poll_while_read(&self.stages, SECOND, || stages::measure(&self.control)),
            self.save_regularly(),
        );
    }

    async fn poll_cluster(&self) {
        loop {
            self.cluster.refresh(self.fetch_cluster()).await;
            let is_idle = self.cluster.is_idle() && self.stale_since().is_none();
            self.cluster.pause(if is_idle { IDLE_PAUSE } else { CLUSTER_PAUSE }).await;
        }
    }

    async fn fetch_cluster(&self) -> Result<Arc<ClusterState>> {
        // A leader that is only slow must not count as down for good.
        let timeout = if self.stale_since().is_some() { SLOW_TIMEOUT } else { TIMEOUT };
        match ashlar_health::gather(&self.control, timeout, &self.protection).await {
            Ok(snapshot) => {
                if self.stale_since.send_replace(None).is_some() {
                    self.catalog.invalidate();
                }
                Ok(Arc::new(ClusterState::new(snapshot, unix_now())))
            }
            // The leader is up, but does not let the API read this.
            Err(denied @ ControlClientError::Denied { .. }) => {
                self.stale_since.send_replace(None);
                Err(denied.into())
            }
            Err(error) => {
                let last = self.cluster.last();
                let since = last.as_ref().map_or_else(|_| unix_now(), |state| state.observed_at);
                if self.stale_since.send_replace(Some(since)).is_none() {
                    tracing::warn!(%error, "cannot read the cluster's state; serving the last known state");
                }
                let outage = ashlar_health::explain_failure(&self.control, TIMEOUT, error).await;
                let unexplained = "The API cannot read the cluster's state. See its log.";
                let outage = Some(outage.map_err(|_| Error::new(ErrorCode::Unavailable, unexplained))?);
                Ok(Arc::new(ClusterState { outage, ..ClusterState::clone(&*last?) }))
            }
        }
    }

    async fn poll_catalog(&self) {
        // Even without a reader, the history needs to know each volume's project.
        let is_small = |state: Arc<ClusterState>| state.volume_count().is_some_and(|count| count <= IDLE_VOLUMES_MAX);
        self.catalog.pause(SECOND).await;
        loop {
            let started = Instant::now();
            if !self.catalog.is_idle() || self.cluster.last().is_ok_and(is_small) {
                let fetch = Catalog::fetch(&self.control, &self.service, self.catalog.last().ok());
                self.catalog.refresh(async { self.unless_outage(fetch).await? }).await;
            }
            // Both pauses grow with the work, so that long lists take a bounded share of the leader's time.
            let took = started.elapsed();
            sleep(took).await;
            self.catalog.pause(if self.catalog.is_idle() { IDLE_PAUSE } else { SECOND.max(4 * took) }).await;
        }
    }

    async fn poll_coverage(&self) {
        loop {
            self.coverage.pause(SPACE_PAUSE).await;
            if self.coverage.is_idle() {
                continue;
            }
            let started = Instant::now();
            let fetch = async {
                let mirrors = self.cluster().await?.snapshot.protection.mirrors.clone();
                protection::fetch(&self.control, mirrors).await
            };
            self.coverage.refresh(async { self.unless_outage(fetch).await? }).await;
            // Each round lists all volumes and snapshots, which must take a bounded share of the leader's time.
            sleep(4 * started.elapsed()).await;
        }
    }

    async fn poll_while_read<T, F>(&self, feed: &Feed<T>, pause: Duration, fetch: impl Fn() -> F)
    where
        F: Future<Output = Result<Arc<T>>>,
    {
        loop {
            feed.pause(pause).await;
            if !feed.is_idle() {
                feed.refresh(async { self.unless_outage(fetch()).await? }).await;
            }
        }
    }

    /// Daemons report the load of one second, so this polls each second even without a reader.
    async fn poll_load(&self) {
        loop {
            tokio::join!(self.loads.refresh(self.fetch_load()), sleep(SECOND));
        }
    }

    async fn fetch_load(&self) -> Result<Arc<Loads>> {
        let request = ControlRequest::LoadStatus { volumes_max: LOAD_VOLUMES_MAX, volume: None };
        let loads = match self.control.request_within(request, TIMEOUT).await {
            Ok(ControlReply::Load(daemons)) => Loads::new(&daemons),
            _ => {
                // The cluster's poll may be idle, and it alone declares an outage.
                self.cluster.touch();
                return Err(Error::metadata_unavailable());
            }
        };
        self.record(&loads);
        Ok(Arc::new(loads))
    }

    fn record(&self, loads: &Loads) {
        let catalog = self.catalog.last().ok();
        let mut subjects = BTreeMap::<Subject, Traffic>::new();
        for (volume, load) in &loads.volumes {
            subjects.insert(Subject::Volume(*volume), load.rate);
            if let Some(project) = catalog.as_ref().and_then(|catalog| catalog.by_stable_id(*volume)?.project()) {
                let sum = subjects.entry(Subject::Project(project.to_owned())).or_default();
                *sum = *sum + load.rate;
            }
        }
        let capacity = self.cluster.last().ok().map(|state| state.capacity()).filter(|capacity| capacity.total > 0);
        self.history().record(unix_now(), loads.cluster, capacity.map(|capacity| capacity.used), subjects);
        if let Ok(state) = self.cluster.last() {
            self.history().devices.record(unix_now(), device_history::sample(&state.snapshot, loads));
        }
    }

    async fn save_regularly(&self) {
        loop {
            sleep(SAVE_PAUSE).await;
            self.save_history().await;
        }
    }
}
