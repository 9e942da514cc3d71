//! Polls the metadata service and keeps the last known state. The cost to the cluster does not depend on the number of viewers.

pub mod catalog;
pub mod cluster;
pub mod device_history;
mod feed;
pub mod history;
mod history_file;
pub mod index;
pub mod load;
mod names;
mod poll;
mod protection;
pub mod stages;
mod trigrams;

use crate::error::{Error, Result};
use crate::unix_now;
use ashlar_display::names::Names;
use ashlar_health::ProtectionCache;
use ashlar_schedule_types::protection::Coverage;
use ashlar_types::control::SpaceUse;
use ashlar_types::{ClusterId, VolumeId};
use ashlar_volume_api::service::Service;
use ashlar_wire_control::ControlClient;
use catalog::Catalog;
use cluster::ClusterState;
use device_history::Device;
use feed::Feed;
use history::{History, Point, Range, Subject};
use history_file::HistoryFile;
use load::Loads;
use stages::OsdStages;
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

/// Long enough for an election.
const OUTAGE_GRACE: Duration = Duration::from_secs(3);

pub struct Monitor {
    control: ControlClient,
    service: Arc<Service>,
    cluster: Feed<ClusterState>,
    protection: ProtectionCache,
    catalog: Feed<Catalog>,
    coverage: Feed<Vec<Coverage>>,
    space: Feed<HashMap<VolumeId, SpaceUse>>,
    stages: Feed<OsdStages>,
    loads: Feed<Loads>,
    /// During an outage of the metadata service, the time of the last known state.
    stale_since: watch::Sender<Option<u64>>,
    history: Mutex<History>,
    /// Locked while the file is written.
    history_file: Option<tokio::sync::Mutex<HistoryFile>>,
}

impl Monitor {
    pub fn new(cluster: ClusterId, control: ControlClient, service: Arc<Service>, history: Option<PathBuf>) -> Monitor {
        let open = |path: PathBuf| {
            HistoryFile::open(path.clone(), cluster)
                .inspect_err(
                    |error| tracing::error!(?path, %error, "cannot use the history file; keeping history in memory"),
                )
                .ok()
        };
        let (file, history) = history.and_then(open).unzip();
        Monitor {
            control,
            service,
            cluster: Feed::new(),
            protection: ProtectionCache::default(),
            catalog: Feed::new(),
            coverage: Feed::new(),
            space: Feed::new(),
            stages: Feed::new(),
            loads: Feed::new(),
            stale_since: watch::Sender::new(None),
            history: Mutex::new(history.unwrap_or_default()),
            history_file: file.map(tokio::sync::Mutex::new),
        }
    }

    /// At the start of an outage this waits for the health report that says so.
    pub async fn cluster(&self) -> Result<Arc<ClusterState>> {
        match self.cluster.last() {
            Ok(state) if state.outage.is_some() => Ok(state),
            _ => self.cluster.read().await,
        }
    }

    /// Fetches the state anew, for a change that depends on it.
    pub async fn current_cluster(&self) -> Result<Arc<ClusterState>> {
        self.cluster.invalidate();
        let state = self.cluster.read().await?;
        if self.stale_since().is_some() { Err(Error::metadata_unavailable()) } else { Ok(state) }
    }

    pub async fn catalog(&self) -> Result<Arc<Catalog>> {
        self.read(&self.catalog).await
    }

    /// Returns an older catalog rather than wait for longer than `timeout`.
    pub async fn catalog_within(&self, timeout: Duration) -> Result<Arc<Catalog>> {
        tokio::time::timeout(timeout, self.catalog()).await.unwrap_or_else(|_| self.catalog.last())
    }

    /// Returns the display names of all projects, or none while they cannot be read. Tenants must not see them.
    pub async fn names(&self) -> Arc<Names> {
        self.catalog_within(crate::OPTIONAL_TIMEOUT).await.map(|catalog| catalog.names.clone()).unwrap_or_default()
    }

    pub async fn coverage(&self) -> Result<Arc<Vec<Coverage>>> {
        self.read(&self.coverage).await
    }

    pub async fn space_of(&self, volume: VolumeId) -> Option<SpaceUse> {
        self.read(&self.space).await.ok()?.get(&volume).copied()
    }

    pub async fn stages(&self) -> Arc<OsdStages> {
        self.read(&self.stages).await.unwrap_or_default()
    }

    pub fn loads(&self) -> Arc<Loads> {
        self.loads.last().unwrap_or_default()
    }

    pub fn chart(&self, range: Range, subject: Option<&Subject>) -> Vec<Point> {
        let (mut history, now) = (self.history(), unix_now());
        if let Some(subject) = subject {
            history.follow(now, subject);
        }
        history.points(now, range, subject)
    }

    pub fn device_chart(&self, range: Range, device: Device) -> Vec<Point> {
        self.history().devices.view(unix_now(), range, device)
    }

    /// Makes later reads include all changes made so far.
    pub fn invalidate(&self) {
        self.cluster.invalidate();
        self.catalog.invalidate();
    }

    /// Makes the next refresh list the schedules again, however recent the last list is.
    pub fn invalidate_schedules(&self) {
        self.protection.invalidate();
    }

    pub fn stale_since(&self) -> Option<u64> {
        *self.stale_since.borrow()
    }

    /// Abandons `work` as soon as the metadata service is known to be down, instead of waiting for a request's deadline.
    pub async fn unless_outage<T>(&self, work: impl Future<Output = T>) -> Result<T> {
        tokio::select! {
            biased;
            () = self.outage() => Err(Error::metadata_unavailable()),
            value = work => Ok(value),
        }
    }

    /// The same for work that has no fallback, and that should therefore survive an election.
    pub async fn unless_lasting_outage<T>(&self, work: impl Future<Output = T>) -> Result<T> {
        let lasting = async {
            tokio::time::sleep(OUTAGE_GRACE).await;
            self.outage().await;
        };
        tokio::select! {
            () = lasting => Err(Error::metadata_unavailable()),
            value = work => Ok(value),
        }
    }

    async fn outage(&self) {
        self.stale_since.subscribe().wait_for(Option::is_some).await.map(drop).expect("the monitor owns the sender");
    }

    async fn read<T>(&self, feed: &Feed<T>) -> Result<Arc<T>> {
        self.unless_outage(feed.read()).await.unwrap_or_else(|_| feed.last())
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub async fn save_history(&self) {
        let Some(file) = &self.history_file else { return };
        let locked = file.lock().await;
        let (file, body) = (locked.clone(), HistoryFile::encode(&self.history()));
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || file.write(&body)).await {
            tracing::warn!(path = ?locked.path, %error, "cannot write the history file");
        }
    }
}
