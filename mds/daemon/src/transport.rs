//! Raft's messages to the other nodes: a task and a stream per peer. What cannot be sent soon is dropped; Raft repeats.
//! T1: a large message, which only a snapshot is, goes in pieces by a call of its own: heartbeats don't wait behind it. One at a time to each peer.
//! T2: each call says where its sender is reached. A node that was away may not know who leads by now, and has to answer him.
//! Each call also names the process, so that the receiver can refuse a twin (sole_process.rs).

use crate::listener::Door;
use crate::node_thread::NodeHandle;
use crate::sole_process::{PROCESS_HEADER, Process};
use crate::store::SpaceStatus;
use ashlar_mds_core::node::{MetadataNode, NodeConfig, NodeEvent};
use ashlar_types::{ClusterId, Level, MdsId};
use ashlar_wire_control::convert::cluster_to_bytes;
use ashlar_wire_control::proto::RaftMessage;
use ashlar_wire_control::proto::raft_transport_client::RaftTransportClient;
use ashlar_wire_control::{DialError, Security, dial};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Status};

/// `HOST:PORT` of the sender (T2).
pub(crate) const ADDRESS_HEADER: &str = "ashlar-address";
/// The messages of this call are the pieces of one (T1).
pub(crate) const PIECES_HEADER: &str = "ashlar-pieces";
/// Far above what Raft puts into a message of log entries.
const LARGE_BYTES: usize = 4 << 20;
const PIECE_BYTES: usize = 1 << 20;
/// Messages that wait for one peer.
const MESSAGES_MAX: usize = 1024;
/// Peers whose addresses are kept: far more than a group ever has.
const PEERS_MAX: usize = 64;
/// Between two attempts to connect.
const PAUSE: Duration = Duration::from_millis(100);
/// For this long, a failed attempt shows that nothing runs at an address. The next one fails within this time.
const FAILURE_KEPT: Duration = Duration::from_millis(1500);

type Failure = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, Default)]
struct Addresses {
    /// By the group's list, or the configuration.
    listed: String,
    /// By the peer itself, which knows best.
    told: String,
    /// From this node's configuration. It is the only current one after all nodes have moved at once.
    configured: String,
    /// Where the twin runs that was refused last.
    refused: String,
    failed_at: BTreeMap<String, Instant>,
}

impl Addresses {
    fn is_refused(&self, address: &str) -> bool {
        self.refused == address && self.listed != address
    }
}

/// Where peers are reached.
#[derive(Debug, Default)]
pub(crate) struct AddressBook(Mutex<BTreeMap<MdsId, Addresses>>);

impl AddressBook {
    pub(crate) fn tell(&self, peer: MdsId, address: &str) {
        self.change(peer, |addresses| {
            address.clone_into(&mut addresses.told);
            if addresses.refused == address {
                addresses.refused.clear();
            }
        });
    }

    fn list(&self, peer: MdsId, address: &str) {
        self.change(peer, |addresses| address.clone_into(&mut addresses.listed));
    }

    /// The address of a member, which may be this node, in the group's list.
    pub(crate) fn listed(&self, node: MdsId) -> Option<String> {
        self.lock().get(&node).map(|addresses| addresses.listed.clone()).filter(|listed| !listed.is_empty())
    }

    /// Nothing is sent there until a call from there is accepted. Returns whether that is new.
    pub(crate) fn refuse(&self, peer: MdsId, address: &str) -> bool {
        let is_new = !self.is_refused(peer, address);
        self.change(peer, |addresses| address.clone_into(&mut addresses.refused));
        is_new
    }

    fn is_refused(&self, peer: MdsId, address: &str) -> bool {
        self.lock().get(&peer).is_some_and(|addresses| addresses.is_refused(address))
    }

    fn on_dial(&self, peer: MdsId, address: &str, has_failed: bool) {
        self.change(peer, |addresses| {
            addresses.failed_at.retain(|other, at| other != address && at.elapsed() < FAILURE_KEPT);
            addresses.failed_at.extend(has_failed.then(|| (address.to_owned(), Instant::now())));
        });
    }

    pub(crate) fn has_just_failed(&self, peer: MdsId, address: &str) -> bool {
        let at = self.lock().get(&peer).and_then(|addresses| addresses.failed_at.get(address).copied());
        at.is_some_and(|at| at.elapsed() < FAILURE_KEPT)
    }

    fn change(&self, peer: MdsId, change: impl FnOnce(&mut Addresses)) {
        let mut book = self.lock();
        if book.len() < PEERS_MAX || book.contains_key(&peer) {
            change(book.entry(peer).or_default());
        }
    }

    /// The best first.
    fn of(&self, peer: MdsId) -> Vec<String> {
        let book = self.lock();
        let Some(known) = book.get(&peer) else { return Vec::new() };
        let mut addresses = Vec::new();
        for address in [&known.told, &known.listed, &known.configured] {
            if !address.is_empty() && !known.is_refused(address) && !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        addresses
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<MdsId, Addresses>> {
        // No change is ever half done, so a panic elsewhere is no reason to stop.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The node's side. Its tasks end with it.
pub(crate) struct Outgoing {
    us: Sender,
    /// Whom to tell of peers that cannot be reached; there is none before it has started.
    node: Arc<OnceLock<NodeHandle>>,
    runtime: Handle,
    peers: BTreeMap<MdsId, mpsc::Sender<Vec<u8>>>,
    tasks: JoinSet<()>,
}

#[derive(Clone)]
struct Sender {
    process: Arc<Process>,
    id: MdsId,
    cluster: ClusterId,
    /// None where no header can hold it.
    address: Option<MetadataValue<tonic::metadata::Ascii>>,
    book: Arc<AddressBook>,
    space: Arc<SpaceStatus>,
}

impl Outgoing {
    /// Has to be called within a tokio runtime.
    pub(crate) fn new(config: &NodeConfig, process: Arc<Process>, space: Arc<SpaceStatus>) -> Outgoing {
        let book = process.book.clone();
        let address = config.peers.get(&config.id).and_then(|address| address.parse().ok());
        for (peer, at) in &config.peers {
            book.change(*peer, |addresses| addresses.configured.clone_from(at));
        }
        let us = Sender { process, id: config.id, cluster: config.cluster, address, book, space };
        let (runtime, peers) = (Handle::current(), BTreeMap::new());
        Outgoing { us, node: Arc::default(), runtime, peers, tasks: JoinSet::new() }
    }

    pub(crate) fn node(&self) -> Arc<OnceLock<NodeHandle>> {
        self.node.clone()
    }

    /// Also those to which this node sends nothing, since it has to recognise their twins.
    pub(crate) fn list_members(&self, node: &MetadataNode) {
        for member in node.members().ids() {
            self.us.book.list(member, node.address(member).unwrap_or_default());
        }
    }

    pub(crate) fn send(&mut self, to: MdsId, address: Option<&str>, bytes: Vec<u8>) {
        if let Some(address) = address {
            self.us.book.list(to, address);
        }
        let peer = self.peers.entry(to).or_insert_with(|| {
            let (sender, receiver) = mpsc::channel(MESSAGES_MAX);
            let peer = Peer { us: self.us.clone(), them: to };
            self.tasks.spawn_on(peer.run(receiver, self.node.clone()), &self.runtime);
            sender
        });
        let _ = peer.try_send(bytes);
    }
}

struct Peer {
    us: Sender,
    them: MdsId,
}

impl Peer {
    async fn run(self, mut messages: mpsc::Receiver<Vec<u8>>, node: Arc<OnceLock<NodeHandle>>) {
        let mut reachable = true;
        // Ends with the node: nobody sends any more.
        while let Some(first) = messages.recv().await {
            match self.deliver(first, &mut messages).await {
                Ok(()) => reachable = true,
                Err(error) => {
                    let is_twin = error.downcast_ref::<Status>().is_some_and(|it| self.us.process.on_status(it));
                    if reachable && !is_twin {
                        let addresses = self.us.book.of(self.them).join(", ");
                        tracing::warn!(
                            mds = self.us.id.0,
                            peer = self.them.0,
                            %addresses,
                            %error,
                            "lost the connection to a metadata peer"
                        );
                    }
                    reachable = false;
                }
            }
            if let Some(node) = node.get() {
                node.event(NodeEvent::PeerUnreachable { peer: self.them });
            }
            tokio::time::sleep(PAUSE).await;
            // What waited this long is of no use any more.
            while messages.try_recv().is_ok() {}
        }
    }

    /// One stream, for as long as it lasts.
    async fn deliver(&self, first: Vec<u8>, messages: &mut mpsc::Receiver<Vec<u8>>) -> Result<(), Failure> {
        let (address, mut client) = self.connect().await?;
        let for_large = client.clone();
        let mut large = JoinSet::new();
        let (sender, receiver) = mpsc::channel(16);
        let call = client.deliver(self.request(ReceiverStream::new(receiver)));
        tokio::pin!(call);
        let mut next = Some(first);
        loop {
            let message = match next.take() {
                Some(message) => message,
                None => tokio::select! {
                    ended = &mut call => { ended?; return Ok(()); }
                    message = messages.recv() => match message {
                        Some(message) => message,
                        None => return Ok(()),
                    },
                },
            };
            if self.us.book.is_refused(self.them, &address) {
                return Ok(());
            }
            if message.len() > LARGE_BYTES {
                while large.try_join_next().is_some() {}
                // T1: Raft sends a snapshot again where the answer takes long; the first one may still arrive.
                if large.is_empty() {
                    large.spawn(deliver_large(for_large.clone(), self.request(self.pieces(message))));
                }
                continue;
            }
            tokio::select! {
                ended = &mut call => { ended?; return Ok(()); }
                sent = sender.send(self.message(message)) => if sent.is_err() { return Ok(()); },
            }
        }
    }

    async fn connect(&self) -> Result<(String, RaftTransportClient<Channel>), Failure> {
        let mut failure = Failure::from("the peer's address is not known");
        for address in self.us.book.of(self.them) {
            let dialled = dial_node(&self.us.process.door, &address).await;
            self.us.book.on_dial(self.them, &address, dialled.is_err());
            match dialled {
                Ok(channel) => return Ok((address, RaftTransportClient::new(channel))),
                Err(error) => failure = error.into(),
            }
        }
        Err(failure)
    }

    fn request<T>(&self, messages: T) -> Request<T> {
        let mut request = Request::new(messages);
        if let Some(address) = &self.us.address {
            request.metadata_mut().insert(ADDRESS_HEADER, address.clone());
        }
        request.metadata_mut().insert(PROCESS_HEADER, self.us.process.name.clone());
        request
    }

    fn message(&self, message: Vec<u8>) -> RaftMessage {
        RaftMessage {
            level: Level::NEWEST.0,
            from: self.us.id.0,
            to: self.them.0,
            cluster: cluster_to_bytes(self.us.cluster),
            message,
            host: self.us.space.host().map(Into::into),
        }
    }

    fn pieces(&self, message: Vec<u8>) -> impl Stream<Item = RaftMessage> + Send + 'static {
        let empty = self.message(Vec::new());
        let starts = (0..message.len()).step_by(PIECE_BYTES);
        tokio_stream::iter(starts.map(move |start| {
            let end = message.len().min(start + PIECE_BYTES);
            RaftMessage { message: message[start..end].to_vec(), ..empty.clone() }
        }))
    }
}

pub(crate) async fn dial_node(door: &Door, address: &str) -> Result<Channel, DialError> {
    let Some(credentials) = &door.credentials else { return dial(address, &Security::Plaintext).await };
    match dial(address, &Security::Member(credentials.clone())).await {
        // The peer may not have changed over yet.
        Err(_) if door.allows_plaintext => dial(address, &Security::Plaintext).await,
        dialled => dialled,
    }
}

async fn deliver_large(
    mut client: RaftTransportClient<Channel>,
    mut request: Request<impl Stream<Item = RaftMessage> + Send + 'static>,
) {
    request.metadata_mut().insert(PIECES_HEADER, MetadataValue::from_static("1"));
    // Whether it has arrived Raft hears from the peer itself.
    if let Err(error) = client.deliver(request).await {
        tracing::info!(%error, "cannot deliver a Raft snapshot; it will be sent again");
    }
}
