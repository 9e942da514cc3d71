//! The metrics of a metadata node. Every node serves its Raft state; only the leader serves the cluster's, so that
//! each of those series exists once.

mod cluster;
mod protection;
mod sites;

use crate::node_thread::{NodeHandle, RaftStatus};
use ashlar_health::{ProtectionCache, Report, Snapshot};
use ashlar_metrics::{Daemon, Monitor, Page, Source};
use ashlar_types::MdsId;
use ashlar_wire_control::ControlClient;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Adding up the pools' space walks all volumes, so it is done between scrapes.
const REFRESH_PERIOD: Duration = Duration::from_secs(5);
/// Refreshing stops this long after the last scrape.
const REFRESH_FOR: Duration = Duration::from_secs(300);
/// A scrape that finds an older state waits for a new one.
const AGE_MAX: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(3);

struct MdsMetrics {
    node: NodeHandle,
    control: ControlClient,
    cache: Mutex<Cache>,
    protection: ProtectionCache,
}

#[derive(Default)]
struct Cache {
    /// When this node was last scraped, if it was the leader then.
    scraped: Option<Instant>,
    state: Option<Arc<ClusterState>>,
}

struct ClusterState {
    gathered: Instant,
    /// `None` if the service refuses requests; the report then says why.
    snapshot: Option<Snapshot>,
    report: Report,
}

/// Serves metrics and sends reports until it is dropped.
pub(crate) async fn run(
    id: MdsId,
    address: String,
    listen: Option<String>,
    control: ControlClient,
    node: NodeHandle,
    follows_clean_stop: bool,
) {
    let certified = control.credentials().map(|credentials| credentials.identity().name.to_string());
    let host = certified.unwrap_or_else(ashlar_trust::hosts::host_name);
    let (cache, protection) = Default::default();
    let metrics = Arc::new(MdsMetrics { node, control: control.clone(), cache, protection });
    let daemon = Daemon { id: id.into(), host, address, listen, control, follows_clean_stop };
    let _monitor = Monitor::start(daemon, metrics.clone()).await;
    loop {
        tokio::time::sleep(REFRESH_PERIOD).await;
        if metrics.cache().scraped.is_some_and(|scraped| scraped.elapsed() < REFRESH_FOR) {
            metrics.refresh().await;
        }
    }
}

impl MdsMetrics {
    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn recent_state(&self) -> Option<Arc<ClusterState>> {
        self.cache().state.clone().filter(|state| state.gathered.elapsed() < AGE_MAX)
    }

    async fn refresh(&self) {
        let (report, snapshot) = match ashlar_health::gather(&self.control, TIMEOUT, &self.protection).await {
            Ok(snapshot) => (Ok(ashlar_health::evaluate(&snapshot)), Some(snapshot)),
            Err(error) => (ashlar_health::explain_failure(&self.control, TIMEOUT, error).await, None),
        };
        match report {
            Ok(report) => {
                self.cache().state = Some(Arc::new(ClusterState { gathered: Instant::now(), snapshot, report }))
            }
            Err(error) => tracing::warn!(%error, "cannot gather the cluster's metrics"),
        }
    }
}

impl Source for MdsMetrics {
    async fn collect(&self, page: &mut Page) {
        let Ok(Some(raft)) = tokio::time::timeout(TIMEOUT, self.node.raft_status()).await else { return };
        collect_raft(page, &raft);
        if !raft.is_leader {
            *self.cache() = Cache::default();
            return;
        }
        self.cache().scraped = Some(Instant::now());
        if self.recent_state().is_none() {
            self.refresh().await;
        }
        if let Some(state) = self.recent_state() {
            cluster::collect(page, &state.report, state.snapshot.as_ref());
            state.report.sites.iter().for_each(|report| sites::collect(page, report));
            state.snapshot.iter().for_each(|snapshot| protection::collect(page, snapshot));
        }
    }
}

fn collect_raft(page: &mut Page, raft: &RaftStatus) {
    for (name, help, value) in [
        ("raft_is_leader", "Whether this node is the leader.", u64::from(raft.is_leader)),
        ("raft_has_leader", "Whether this node knows a leader.", u64::from(raft.leader.is_some())),
        ("raft_term", "The current term, which rises with each election.", raft.term),
        ("raft_commit_index", "The last log entry that is known to be committed.", raft.committed),
        ("raft_applied_index", "The last log entry that this node has applied.", raft.applied),
    ] {
        page.gauge(name, help).add(&[], value as f64);
    }
    page.gauge("raft_longest_turn_seconds", "The longest turn of the Raft thread in the last one to two minutes.")
        .add(&[], raft.longest_turn.as_micros() as f64 / 1e6);
}
