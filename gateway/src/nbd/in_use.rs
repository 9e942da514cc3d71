//! The volumes that NBD clients have, and how they come to know that they have grown: nobody tells a gateway of that.
//! U1: a volume has one question for its size under way, however many of its clients reach behind its end.
//! U2: unasked, the gateway puts one question a second at most, and only for volumes whose limits follow their size.

use ashlar_client::{Gateway, OpenVolume};
use ashlar_types::control::VolumeInfo;
use ashlar_types::qos::Limits;
use ashlar_types::tenure::Tenure;
use ashlar_types::{BlockDevice, DiskName, Name};
use ashlar_wire_control::{ControlClient, ControlClientError, if_found};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Long enough for an election. The connection is not read meanwhile.
const SIZE_PATIENCE: Duration = Duration::from_secs(5);
/// Between two questions for one volume: a client may reach behind the end as often as it likes.
const ASK_PAUSE: Duration = Duration::from_millis(20);
/// Between two openings that have not brought the new size.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A handle; clones are the same.
#[derive(Clone)]
pub struct InUse {
    gateway: Gateway,
    control: ControlClient,
    volumes: Arc<Mutex<BTreeMap<DiskName, Users>>>,
}

#[derive(Default)]
struct Users {
    all: Vec<Weak<OpenVolume>>,
    /// When the last question for the size began that has been answered (U1).
    asked: Arc<tokio::sync::Mutex<Option<Instant>>>,
    /// Each connection has a receiver, and ends when this changes.
    connections: watch::Sender<()>,
}

impl Users {
    fn any(&self) -> Option<Arc<OpenVolume>> {
        self.all.iter().rev().filter_map(Weak::upgrade).find(|open| !open.is_fenced())
    }
}

impl InUse {
    pub fn new(gateway: Gateway, control: ControlClient) -> InUse {
        InUse { gateway, control, volumes: Arc::default() }
    }

    fn volumes(&self) -> MutexGuard<'_, BTreeMap<DiskName, Users>> {
        self.volumes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a connection until the receiver is dropped. The receiver changes when the connection has to end.
    pub fn add(&self, open: &Arc<OpenVolume>) -> watch::Receiver<()> {
        let mut volumes = self.volumes();
        let users = volumes.entry(open.name().clone()).or_default();
        users.all.push(Arc::downgrade(open));
        users.connections.subscribe()
    }

    pub fn connections(&self, disk: &DiskName) -> usize {
        self.volumes().get(disk).map_or(0, |users| users.connections.receiver_count())
    }

    /// Ends the disk's present connections, and returns how many there were.
    pub async fn disconnect(&self, disk: &DiskName) -> usize {
        let open = self.volumes().get(disk).and_then(Users::any);
        if let Some(open) = &open {
            self.learn_size(open).await;
        }
        let ending = self.volumes().get_mut(disk).map(|users| std::mem::take(&mut users.connections));
        let Some(ending) = ending else { return 0 };
        let connections = ending.receiver_count();
        tracing::info!(volume = %disk, connections, "closing NBD connections on request");
        ending.send_replace(());
        ending.closed().await;
        connections
    }

    /// What the metadata service says of a volume, if there is one.
    pub async fn show(&self, name: &Name) -> Result<Option<VolumeInfo>, ControlClientError> {
        if_found(ashlar_ops::volume(&self.control, name).await)
    }

    /// The tenures of the disk's attachments at this gateway and at others.
    pub async fn tenures(&self, disk: &DiskName) -> Result<Vec<Tenure>, ControlClientError> {
        let cluster = self.gateway.cluster().id();
        let attachments = self.show(&disk.volume).await?.into_iter().flat_map(|volume| volume.attachments);
        let own = attachments.filter(|attachment| attachment.name == *disk);
        Ok(own.map(|it| Tenure::new(cluster, it.stable_id(), it.id, it.terms.tenure)).collect())
    }

    /// Without an answer, the size that is known stays.
    pub async fn learn_size(&self, open: &OpenVolume) {
        let (name, now) = (open.name(), Instant::now());
        let asked = self.volumes().get(name).map(|users| users.asked.clone());
        let Some(asked) = asked.filter(|_| name.snapshot.is_none() && !open.is_fenced()) else { return };
        let learning = async {
            let mut asked = asked.lock().await;
            if asked.is_some_and(|began| began > now) {
                return;
            }
            if let Some(began) = *asked {
                tokio::time::sleep_until(began + ASK_PAUSE).await;
            }
            let began = Instant::now();
            let has_grown = |shown: VolumeInfo| shown.stable_id() == open.stable_id() && shown.size > open.info().size;
            let mut pause = Duration::ZERO;
            while self.show(&name.volume).await.ok().flatten().is_some_and(has_grown) && !open.is_fenced() {
                tokio::time::sleep(std::mem::replace(&mut pause, RETRY_PAUSE)).await;
                // An open volume learns its size when it is opened once more.
                drop(self.gateway.open(&name.to_string()).await);
            }
            *asked = Some(began);
        };
        if timeout(SIZE_PATIENCE, learning).await.is_err() {
            tracing::debug!(volume = %name, "timed out refreshing the volume's size");
        }
    }

    /// U2, in turn, until it is dropped.
    pub async fn follow(&self) {
        let mut last = None;
        loop {
            tokio::time::sleep(LOOK_INTERVAL).await;
            let next = self.next_scaled(last.as_ref());
            last = next.as_ref().map(|open| open.name().clone());
            if let Some(open) = next {
                self.learn_size(&open).await;
            }
        }
    }

    /// Also forgets who has gone.
    fn next_scaled(&self, last: Option<&DiskName>) -> Option<Arc<OpenVolume>> {
        let mut volumes = self.volumes();
        volumes.retain(|_, users| {
            users.all.retain(|open| open.strong_count() > 0);
            !users.all.is_empty()
        });
        let behind = last.into_iter().flat_map(|last| volumes.range((Bound::Excluded(last), Bound::Unbounded)));
        behind.chain(volumes.iter()).filter_map(|(_, users)| users.any()).find(|open| {
            let terms = open.terms();
            let terms = terms.borrow();
            open.name().snapshot.is_none() && (is_scaled(&terms.volume_limits) || is_scaled(&terms.policy.limits))
        })
    }
}

fn is_scaled(limits: &Limits) -> bool {
    let Limits { read_iops, write_iops, total_iops, read_bytes, write_bytes, total_bytes, operation_bytes: _ } = limits;
    [read_iops, write_iops, total_iops, read_bytes, write_bytes, total_bytes].iter().any(|rate| rate.per_gib > 0)
}
