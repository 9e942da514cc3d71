//! What the connections of a process share: the latest records, and each peer's budget.

use crate::connection::Side;
use crate::dial::Dialer;
use crate::frames::Frames;
use crate::hello::Request;
use crate::pacer::Pacer;
use crate::registry::Registry;
use crate::{Connection, LinkError, Peer, store};
use ashlar_types::Name;
use ashlar_wire_control::ControlClient;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep};

/// Incoming connections of one peer.
pub(crate) const CONNECTIONS_MAX: usize = 256;
/// How soon open connections notice a changed or removed peer.
const REFRESH: Duration = Duration::from_secs(1);
/// Bounds the load that a flood of connections puts on the metadata service.
const READ_INTERVAL_MIN: Duration = Duration::from_millis(10);
/// Includes the wait for the reads of other callers, whose timeouts would otherwise add up.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Snapshot {
    pub(crate) registry: Registry,
}

impl Snapshot {
    pub(crate) fn dialer(&self) -> Result<Dialer, LinkError> {
        Ok(Dialer { tls: self.registry.key()?.connector()? })
    }
}

#[derive(Debug)]
pub(crate) struct PeerBudget {
    pub(crate) pacer: Mutex<Pacer>,
    pub(crate) slots: Arc<Semaphore>,
}

/// Opens and accepts connections. Clones share the bandwidth limits. It sends no requests while it has no connection.
#[derive(Clone, Debug)]
pub struct Links {
    pub(crate) control: ControlClient,
    pub(crate) latest: watch::Sender<Arc<Snapshot>>,
    /// When the read of `latest` began. Locked during a read.
    read_at: Arc<tokio::sync::Mutex<Option<Instant>>>,
    budgets: Arc<Mutex<BTreeMap<Name, Weak<PeerBudget>>>>,
}

impl Links {
    pub fn new(control: ControlClient) -> Links {
        let latest = watch::Sender::new(Arc::new(Snapshot { registry: Registry::default() }));
        Links { control, latest, read_at: Arc::default(), budgets: Arc::default() }
    }

    /// Connects to a peer, which has 5 s to answer.
    pub async fn connect(&self, peer: &Name) -> Result<Connection, LinkError> {
        let (frames, record) = self.call(peer, |peer| Request::Open { bandwidth: peer.bandwidth }).await?;
        Ok(Connection::new(frames, record, Side::Client, self.budget(peer), self.latest.subscribe()))
    }

    /// Checks that a peer is reachable and accepts this cluster.
    pub async fn check(&self, peer: &Name) -> Result<(), LinkError> {
        self.call(peer, |_| Request::Check).await.map(drop)
    }

    async fn call(&self, name: &Name, request: fn(&Peer) -> Request) -> Result<(Frames, Peer), LinkError> {
        let snapshot = self.read_after(Instant::now()).await?;
        let peer = snapshot.registry.peer(name)?.clone();
        match snapshot.dialer()?.call(&peer.address, peer.identity(), request(&peer)).await {
            Ok((frames, _)) => Ok((frames, peer)),
            Err(cause) => Err(LinkError::Connect { peer: peer.name, address: peer.address, cause }),
        }
    }

    /// Returns the records as they were at some time after `time`. Concurrent callers share one read.
    pub(crate) async fn read_after(&self, time: Instant) -> Result<Arc<Snapshot>, LinkError> {
        let read = async {
            let mut read_at = self.read_at.lock().await;
            let known = self.latest.borrow().clone();
            match *read_at {
                Some(at) if at > time => return Ok(known),
                Some(at) if at.elapsed() < READ_INTERVAL_MIN => tokio::time::sleep_until(at + READ_INTERVAL_MIN).await,
                _ => {}
            }
            let began = Instant::now();
            let snapshot = Arc::new(Snapshot { registry: store::load(&self.control).await? });
            self.latest.send_replace(snapshot.clone());
            *read_at = Some(began);
            Ok(snapshot)
        };
        tokio::time::timeout(READ_TIMEOUT, Box::pin(read)).await.unwrap_or(Err(LinkError::MetadataTimeout))
    }

    pub(crate) fn budget(&self, peer: &Name) -> Arc<PeerBudget> {
        let mut budgets = self.budgets.lock().expect("no panic under this lock");
        budgets.retain(|_, budget| budget.strong_count() > 0);
        budgets.get(peer).and_then(Weak::upgrade).unwrap_or_else(|| {
            let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
            let budget = Arc::new(PeerBudget { pacer: Mutex::new(Pacer::new(Instant::now())), slots });
            budgets.insert(peer.clone(), Arc::downgrade(&budget));
            tokio::spawn(self.clone().refresh_while_used(Arc::downgrade(&budget)));
            budget
        })
    }

    async fn refresh_while_used(self, budget: Weak<PeerBudget>) {
        loop {
            let since = Instant::now();
            sleep(REFRESH).await;
            if budget.strong_count() == 0 {
                return;
            }
            if let Err(error) = self.read_after(since).await {
                tracing::debug!(%error, "cannot refresh the mirror peers");
            }
        }
    }
}
