//! The metadata nodes a client knows, its connections to them, and which it takes for the leader.
//! Nodes come and go: the leader is asked for the list when a watch begins (it ends watches when the list changes), and now and then.

use super::ControlClientError;
use super::backoff::with_jitter;
use super::send::{KnownLevel, Response, send};
use crate::MESSAGE_BYTES_MAX;
use crate::dial::{DialError, Security, dial_observed, endpoint};
use crate::liveness::Liveness;
use crate::proto::control_client::ControlClient as Stub;
use ashlar_trust::known_nodes;
use ashlar_types::BoxFuture;
use ashlar_types::control::{ControlReply, ControlRequest};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tonic::Status;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;

/// Nodes learned from answers are kept up to this many.
const NODES_MAX: usize = 16;
/// How long a caller waits for a connection. The attempt goes on without it, so that no handshake is wasted.
const DIAL_WAIT: Duration = Duration::from_secs(1);
/// For clients that watch nothing.
const LIST_PERIOD: Duration = Duration::from_secs(30);
const LIST_LIMIT: Duration = Duration::from_secs(5);
/// The mean time between two rounds of [`Nodes::connect_standby`], and before the first.
const STANDBY_PERIOD: Duration = Duration::from_secs(15);

/// A connection to one node.
#[derive(Clone, Debug)]
pub(super) struct Link {
    pub(super) channel: Channel,
    pub(super) liveness: Arc<Liveness>,
    pub(super) local_address: IpAddr,
}

pub(super) fn stub(channel: &Channel) -> Stub<Channel> {
    let stub = Stub::new(channel.clone());
    stub.max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX)
}

#[derive(Debug)]
struct Known {
    addresses: Vec<String>,
    supposed_leader: usize,
    links: BTreeMap<String, Link>,
    /// Each is locked during the one connection attempt to its node.
    dials: BTreeMap<String, Arc<tokio::sync::Mutex<()>>>,
    /// When the list was asked for, or the client was made.
    listed: Instant,
    standby_at: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct Nodes {
    /// Never given up: another network may show the nodes at other addresses than they know.
    configured: Vec<String>,
    known: Mutex<Known>,
    pub(super) security: Security,
    /// Notified when a connection fails because of a certificate.
    pub(super) distrusted: Notify,
    /// From the last answer to a heartbeat.
    pub(super) report_period_ms: AtomicU32,
    pub(super) level: KnownLevel,
}

impl Nodes {
    pub(super) fn new(
        addresses: impl IntoIterator<Item = String>,
        security: Security,
    ) -> Result<Nodes, ControlClientError> {
        let mut addresses: Vec<String> = addresses.into_iter().collect();
        if addresses.is_empty() {
            return Err(ControlClientError::Address { address: String::new() });
        }
        if let Some(bad) = addresses.iter().find(|a| endpoint(a).is_none()) {
            return Err(ControlClientError::Address { address: bad.clone() });
        }
        let configured = addresses.clone();
        if let Security::Member(credentials) = &security {
            let recorded = known_nodes::load(credentials.path()).into_iter().flatten();
            addresses.extend(recorded.filter(|at| endpoint(at).is_some() && !configured.contains(at)).take(NODES_MAX));
        }
        let known = Known {
            addresses,
            supposed_leader: 0,
            links: BTreeMap::new(),
            dials: BTreeMap::new(),
            listed: Instant::now(),
            standby_at: None,
        };
        let (distrusted, report_period_ms, level) = Default::default();
        Ok(Nodes { configured, known: Mutex::new(known), security, distrusted, report_period_ms, level })
    }

    pub(super) fn addresses(&self) -> Vec<String> {
        self.lock().addresses.clone()
    }

    pub(super) fn has_several(&self) -> bool {
        self.lock().addresses.len() > 1
    }

    /// The supposed leader, connected. An error had no effect anywhere.
    pub(super) async fn connect(self: &Arc<Self>) -> (String, Result<Link, DialError>) {
        let address = self.supposed_leader();
        let link = self.connect_to(&address).await;
        (address, link)
    }

    pub(super) fn supposed_leader(&self) -> String {
        let known = self.lock();
        known.addresses[known.supposed_leader].clone()
    }

    /// One of [`Nodes::addresses`], connected. A silent node is refused, so that no work piles up for it.
    pub(super) async fn connect_to(self: &Arc<Self>, address: &str) -> Result<Link, DialError> {
        let link = match self.link(address) {
            Some(link) => link,
            None => {
                let dialled = tokio::time::timeout(DIAL_WAIT, Box::pin(self.dial_or_wait(address))).await;
                dialled.map_err(|elapsed| DialError::Network(elapsed.into()))??
            }
        };
        if link.liveness.is_silent() { Err(DialError::Network("the node is not responding".into())) } else { Ok(link) }
    }

    /// Now and then connects to the nodes that have no connection, in the background. In a large cluster, a new leader
    /// would otherwise begin with thousands of TLS handshakes, while it has to hear every OSD.
    pub(super) fn connect_standby(self: &Arc<Self>, now: Instant) {
        let mut known = self.lock();
        let is_due = known.standby_at.take_if(|at| *at <= now).is_some();
        known.standby_at.get_or_insert_with(|| now + with_jitter(STANDBY_PERIOD));
        for address in known.addresses.iter().filter(|_| is_due) {
            let (nodes, address) = (self.clone(), address.clone());
            tokio::spawn(async move { drop(nodes.connect_to(&address).await) });
        }
    }

    fn link(&self, address: &str) -> Option<Link> {
        self.lock().links.get(address).filter(|link| !link.liveness.is_closed()).cloned()
    }

    /// Concurrent callers share one attempt. An OSD has hundreds of requests in flight, and a TLS handshake for each
    /// could keep a slow node so busy that all of them time out, again and again.
    async fn dial_or_wait(self: &Arc<Self>, address: &str) -> Result<Link, DialError> {
        let turn = self.lock().dials.entry(address.to_owned()).or_default().clone();
        let Ok(guard) = turn.clone().try_lock_owned() else {
            drop(turn.lock().await);
            return self
                .link(address)
                .ok_or_else(|| DialError::Network("a concurrent connection attempt failed".into()));
        };
        let (nodes, address) = (self.clone(), address.to_owned());
        let attempt = tokio::spawn(async move {
            let _guard = guard;
            let dialled = dial_observed(&address, &nodes.security).await;
            let (channel, liveness, local_address) = dialled.inspect_err(|error| {
                if matches!(error, DialError::Untrusted(_)) {
                    nodes.distrusted.notify_one();
                }
            })?;
            tokio::spawn(liveness.clone().observe());
            let link = Link { channel, liveness, local_address };
            nodes.lock().links.insert(address, link.clone());
            Ok(link)
        });
        attempt.await.map_err(|cancelled| DialError::Network(cancelled.into()))?
    }

    /// The connection broke: the next use connects again, to another node.
    pub(super) fn forget(&self, address: &str) {
        self.lock().links.remove(address);
        self.try_next(address);
    }

    /// `from` is of no use for now. Nothing happens if somebody else has gone on already.
    pub(super) fn try_next(&self, from: &str) {
        let mut known = self.lock();
        if known.addresses[known.supposed_leader] == from {
            known.supposed_leader = (known.supposed_leader + 1) % known.addresses.len();
        }
    }

    /// `from` says who leads.
    pub(super) fn follow(&self, from: &str, leader: Option<String>) {
        let Some(leader) = leader.filter(|l| l != from && endpoint(l).is_some()) else {
            return self.try_next(from);
        };
        let mut known = self.lock();
        let position = known.addresses.iter().position(|a| *a == leader);
        match position {
            Some(position) => known.supposed_leader = position,
            None if known.addresses.len() < NODES_MAX => {
                known.addresses.push(leader);
                known.supposed_leader = known.addresses.len() - 1;
            }
            None => {}
        }
    }

    /// Sends a request that names no user and no machine.
    pub(super) fn send<'a>(
        &'a self,
        link: &'a Link,
        request: &'a ControlRequest,
    ) -> BoxFuture<'a, Result<Response, Status>> {
        send(&link.channel, &self.level, request, MetadataMap::new())
    }

    /// Asks for the list if that was long ago.
    pub(super) fn list_again(self: &Arc<Self>, link: &Link) {
        if self.lock().listed.elapsed() >= LIST_PERIOD {
            self.list(link);
        }
    }

    /// Asks a node for the list of all, in the background. If it doesn't lead, all stays as it is.
    pub(super) fn list(self: &Arc<Self>, link: &Link) {
        self.lock().listed = Instant::now();
        let (nodes, link) = (self.clone(), link.clone());
        tokio::spawn(async move {
            let request = ControlRequest::MdsList;
            let Ok(Ok(response)) = tokio::time::timeout(LIST_LIMIT, nodes.send(&link, &request)).await else { return };
            if let Ok(Ok(ControlReply::MdsNodes(listed))) = response.answer {
                let listed: Vec<String> = listed.into_iter().map(|node| node.address).collect();
                nodes.learn(listed.iter().cloned());
                if let Security::Member(credentials) = &nodes.security {
                    let path = credentials.path().to_owned();
                    tokio::task::spawn_blocking(move || known_nodes::update(&path, &listed));
                }
            }
        });
    }

    /// Those that are no longer listed are forgotten, unless they were configured.
    fn learn(&self, listed: impl Iterator<Item = String>) {
        let mut known = self.lock();
        let leader = known.addresses[known.supposed_leader].clone();
        let mut addresses: Vec<String> =
            listed.filter(|address| endpoint(address).is_some()).take(NODES_MAX - 1).collect();
        for address in [&leader].into_iter().chain(&self.configured) {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        known.supposed_leader = addresses.iter().position(|address| *address == leader).expect("added above");
        known.links.retain(|address, _| addresses.contains(address));
        known.dials.retain(|address, _| addresses.contains(address));
        known.addresses = addresses;
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        // Nothing in here leaves the map half changed, so a panic elsewhere is no reason to stop.
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_node_gets_one_standby_connection_after_a_delay() {
        let listeners = [(); 3].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let addresses = listeners.iter().map(|listener| listener.local_addr().unwrap().to_string());
        let (nodes, began) = (Arc::new(Nodes::new(addresses, Security::Plaintext).unwrap()), Instant::now());
        let round = async |periods: u32| {
            let tasks = tokio::runtime::Handle::current().metrics().num_alive_tasks();
            nodes.connect_standby(began + STANDBY_PERIOD * periods);
            let has_begun = tokio::runtime::Handle::current().metrics().num_alive_tasks() > tasks;
            for _ in (0..3000).take_while(|_| has_begun && nodes.lock().links.len() < 3) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            (has_begun, nodes.lock().links.len())
        };
        assert_eq!([round(0).await, round(2).await, round(2).await], [(false, 0), (true, 3), (false, 3)]);
        assert_eq!(round(4).await, (true, 3));
        tokio::task::yield_now().await;
        for listener in listeners {
            listener.set_nonblocking(true).unwrap();
            assert_eq!(listener.incoming().map_while(Result::ok).count(), 1);
        }
    }

    #[tokio::test]
    async fn concurrent_requests_share_their_connection_attempts() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let nodes = Arc::new(Nodes::new([listener.local_addr().unwrap().to_string()], Security::Plaintext).unwrap());
        let callers: tokio::task::JoinSet<_> =
            std::iter::repeat_n(nodes, 50).map(|nodes| async move { nodes.connect().await.1 }).collect();
        assert!(callers.join_all().await.iter().all(Result::is_ok));
        listener.set_nonblocking(true).unwrap();
        assert_eq!(listener.incoming().map_while(Result::ok).count(), 1);
    }
}
