//! One instance of the API: follows the records of the metadata service, changes them, and works on tasks.
//! V1: what is read is at least as new as the request that asks: an answer of one instance is known to all others at once.
//! V2: a change is computed from the newest state and takes effect on no other (condition `Unchanged` on all records).
//! V3: a change whose answer was lost is found again by the number that it left in this instance's own record; so it is done once.

mod backends;
mod change;
mod disks;
mod fence;
mod identity;
mod image_cache;
mod keyrings;
mod keys;
mod locks;
mod login;
mod nbd_probe;
mod notifications;
mod operator;
mod pool_delete;
mod pools;
mod readings;
mod replication;
mod reports;
mod second_factor;
mod single_sign_on;
mod snapshots;
mod tasks;
mod terminal;
mod throttle;
mod work;

pub use ashlar_backup::{Checked, Patrol, Repository, RepositoryError, S3Error, S3Options, Wrong};
pub(crate) use change::Instance;
pub use change::{ChangeError, Changed};
pub use disks::{DiskFuture, Disks};
pub use identity::{Identity, Proof, Wanted, new_id};
pub use image_cache::delete_cached_image;
pub use keys::{random_dhchap_key, random_key, random_secret, random_transfer_key};
pub use nbd_probe::{NbdProbe, ProbeFuture};
pub use notifications::Backlog;
pub use pool_delete::delete_pool;
pub use single_sign_on::Callback;

use crate::core::secret::seal::MasterKey;
use crate::core::task::Pace;
use crate::core::volume::{InCluster, Removal};
use crate::core::{Fault, State, Time, notification};
use crate::glance::Images;
use crate::nova::Nova;
use ashlar_types::control::ControlRequest;
use ashlar_types::daemon::LevelReport;
use ashlar_types::{ClusterId, Level};
use ashlar_wire_control::{ControlClientError, FromReply, MetadataService};
use std::sync::{Arc, OnceLock, PoisonError, RwLock, RwLockReadGuard};
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::sync::{Mutex, Notify};
use uuid::Uuid;

/// What an instance has besides its way to the metadata service. What takes a part that it doesn't have is refused.
#[derive(Default)]
pub struct Parts {
    pub pace: Pace,
    /// Of the cluster, for what the instance copies itself.
    pub disks: Option<Arc<dyn Disks>>,
    /// Of backups.
    pub repository: Option<Repository>,
    /// That volumes are made from, and the other way round.
    pub images: Option<Images>,
    /// Which is told of the volumes of its servers.
    pub nova: Option<Nova>,
    /// With these, changes record their notifications, which [`Service::notify`] sends.
    pub notifications: Option<notification::Settings>,
    /// Without it, no gateway is known to require TLS.
    pub nbd_probe: Option<Arc<dyn NbdProbe>>,
    /// By which the keys of encrypted volumes are sealed.
    pub master_key: Option<MasterKey>,
    /// Where it serves, `HOST/ADDRESS:PORT`. Who served there before has ended: what he has left is taken over at once.
    pub place: Option<String>,
}

/// See the header of this file.
pub struct Service {
    cluster: Arc<dyn MetadataService>,
    /// For what this instance copies itself.
    disks: Option<Arc<dyn Disks>>,
    /// Where backups are kept, if they are.
    repository: Option<Repository>,
    images: Option<Images>,
    nova: Option<Nova>,
    notifications: Option<notification::Settings>,
    nbd_probe: Option<Arc<dyn NbdProbe>>,
    master_key: OnceLock<MasterKey>,
    /// Of this process.
    instance: Uuid,
    place: Option<String>,
    began_at: Time,
    state: RwLock<State>,
    readings: readings::Readings,
    /// Held while a change is computed and sent: changes of one instance don't compete with each other. Has the number of the last.
    changing: Mutex<u64>,
    tasks_changed: Notify,
    replication_changed: Notify,
    /// Held while the mirrors are listed, so that the replies are applied in order.
    listing_mirrors: Mutex<()>,
    pace: Pace,
    pools: Mutex<pools::Reported>,
}

impl Service {
    /// Without backups.
    pub fn new(cluster: Arc<dyn MetadataService>) -> Arc<Service> {
        Service::with(cluster, Parts::default())
    }

    /// Without backups.
    pub fn with_pace(cluster: Arc<dyn MetadataService>, pace: Pace) -> Arc<Service> {
        Service::with(cluster, Parts { pace, ..Parts::default() })
    }

    pub fn with_backups(
        cluster: Arc<dyn MetadataService>,
        disks: Arc<dyn Disks>,
        repository: Repository,
    ) -> Arc<Service> {
        let parts = Parts { disks: Some(disks), repository: Some(repository), ..Parts::default() };
        Service::with(cluster, parts)
    }

    pub fn with(cluster: Arc<dyn MetadataService>, parts: Parts) -> Arc<Service> {
        let Parts { pace, disks, repository, images, nova, notifications, nbd_probe, master_key, place } = parts;
        Arc::new(Service {
            cluster,
            disks,
            repository,
            images,
            nova,
            notifications,
            nbd_probe,
            master_key: master_key.map_or_else(OnceLock::new, OnceLock::from),
            instance: Uuid::new_v4(),
            place,
            began_at: Service::now(),
            state: RwLock::new(State::new()),
            readings: readings::Readings::default(),
            changing: Mutex::new(0),
            tasks_changed: Notify::new(),
            replication_changed: Notify::new(),
            listing_mirrors: Mutex::new(()),
            pace,
            pools: Mutex::new(None),
        })
    }

    /// For what is asked of the cluster itself.
    pub fn cluster(&self) -> &dyn MetadataService {
        &*self.cluster
    }

    pub async fn cluster_id(&self) -> Result<ClusterId, Fault> {
        ashlar_ops::cluster_id(self.cluster()).await.map_err(|error| unreachable(&error))
    }

    pub async fn level(&self) -> Result<Level, Fault> {
        Ok(self.query::<LevelReport>(ControlRequest::LevelStatus).await?.cluster)
    }

    /// The first way to try for deleting a volume.
    pub async fn first_removal(&self) -> Result<Removal, Fault> {
        Ok(Removal { there: InCluster::Yes, to_bin: self.level().await? >= Level::EIGHT, permanent: false })
    }

    /// Sends a request that the cluster has no reason to refuse, so that any failure is an outage.
    async fn query<T: FromReply>(&self, request: ControlRequest) -> Result<T, Fault> {
        self.cluster.call(request).await.map_err(|error| unreachable(&error))
    }

    pub async fn requires_nbd_tls(&self, address: &str) -> bool {
        match &self.nbd_probe {
            Some(probe) => probe.requires_tls(address).await,
            None => false,
        }
    }

    /// `None`: this instance is set up without backups.
    pub fn backups(&self) -> Option<(&dyn Disks, &Repository)> {
        Some((self.disks()?, self.repository.as_ref()?))
    }

    /// `None`: this instance copies nothing.
    pub fn disks(&self) -> Option<&dyn Disks> {
        self.disks.as_deref()
    }

    /// `None`: this instance is set up without an image service.
    pub fn images(&self) -> Option<&Images> {
        self.images.as_ref()
    }

    /// `None`: this instance is set up without a compute service.
    pub fn nova(&self) -> Option<&Nova> {
        self.nova.as_ref()
    }

    /// An id for a task that tells the compute service, if there is one.
    pub(crate) fn compute_task(&self) -> Option<Uuid> {
        self.nova.is_some().then(Uuid::new_v4)
    }

    pub(crate) fn pace(&self) -> &Pace {
        &self.pace
    }

    pub fn instance(&self) -> Uuid {
        self.instance
    }

    pub fn now() -> Time {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Time(i64::try_from(since.as_micros()).unwrap_or(i64::MAX))
    }

    /// The state as it is known here: with all changes of this instance, and perhaps without the newest of others.
    pub fn look<T>(&self, look: impl FnOnce(&State) -> T) -> T {
        look(&self.state())
    }

    fn state(&self) -> RwLockReadGuard<'_, State> {
        // Whoever panicked while he changed it has ended the process, or left a whole record: each is put at once.
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }
}

impl std::fmt::Debug for Parts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Parts").field("pace", &self.pace).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for Service {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Service").field("instance", &self.instance).finish_non_exhaustive()
    }
}

/// The client can send it again.
fn unreachable(error: &ControlClientError) -> Fault {
    tracing::warn!(%error, "the metadata service did not respond");
    Fault::unavailable("The storage cluster's metadata service can't be reached now. Try again.")
}
