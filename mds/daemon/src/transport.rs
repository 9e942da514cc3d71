//! Raft's messages to the other nodes: a task and a stream per peer. What cannot be sent soon is dropped; Raft repeats.
//! T1: a large message, which only a snapshot is, goes in pieces by a call of its own: heartbeats don't wait behind it. One at a time to each peer.
//! T2: each call says where its sender is reached. A node that was away may not know who leads by now, and has to answer him.

use crate::listener::Door;
use crate::node_thread::NodeHandle;
use crate::store::SpaceStatus;
use ashlar_mds_core::node::{NodeConfig, NodeEvent};
use ashlar_types::{ClusterId, Level, MdsId};
use ashlar_wire_control::convert::cluster_to_bytes;
use ashlar_wire_control::proto::RaftMessage;
use ashlar_wire_control::proto::raft_transport_client::RaftTransportClient;
use ashlar_wire_control::{DialError, Security, dial};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Request;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;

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

type Failure = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, Default)]
struct Addresses {
    /// By the group's list, or the configuration.
    listed: String,
    /// By the peer itself, which knows best.
    told: String,
    /// From this node's configuration. It is the only current one after all nodes have moved at once.
    configured: String,
}

/// Where peers are reached.
#[derive(Debug, Default)]
pub(crate) struct AddressBook(Mutex<BTreeMap<MdsId, Addresses>>);

impl AddressBook {
    pub(crate) fn tell(&self, peer: MdsId, address: &str) {
        self.set(peer, address, |addresses| &mut addresses.told);
    }

    fn list(&self, peer: MdsId, address: &str) {
        self.set(peer, address, |addresses| &mut addresses.listed);
    }

    fn set(&self, peer: MdsId, address: &str, place: impl Fn(&mut Addresses) -> &mut String) {
        let mut book = self.lock();
        if book.len() < PEERS_MAX || book.contains_key(&peer) {
            let place = place(book.entry(peer).or_default());
            if place != address {
                address.clone_into(place);
            }
        }
    }

    /// The best first.
    fn of(&self, peer: MdsId) -> Vec<String> {
        let book = self.lock();
        let Some(Addresses { listed, told, configured }) = book.get(&peer) else { return Vec::new() };
        let mut addresses = Vec::new();
        for address in [told, listed, configured] {
            if !address.is_empty() && !addresses.contains(address) {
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
    door: Door,
    id: MdsId,
    cluster: ClusterId,
    /// None where no header can hold it.
    address: Option<MetadataValue<tonic::metadata::Ascii>>,
    book: Arc<AddressBook>,
    space: Arc<SpaceStatus>,
}

impl Outgoing {
    /// Has to be called within a tokio runtime.
    pub(crate) fn new(config: &NodeConfig, book: Arc<AddressBook>, door: Door, space: Arc<SpaceStatus>) -> Outgoing {
        let address = config.peers.get(&config.id).and_then(|address| address.parse().ok());
        for (peer, at) in &config.peers {
            book.set(*peer, at, |addresses| &mut addresses.configured);
        }
        let us = Sender { door, id: config.id, cluster: config.cluster, address, book, space };
        let (runtime, peers) = (Handle::current(), BTreeMap::new());
        Outgoing { us, node: Arc::default(), runtime, peers, tasks: JoinSet::new() }
    }

    pub(crate) fn node(&self) -> Arc<OnceLock<NodeHandle>> {
        self.node.clone()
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
                    if reachable {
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
        let mut client = self.connect().await?;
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

    async fn connect(&self) -> Result<RaftTransportClient<Channel>, Failure> {
        let mut failure = Failure::from("the peer's address is not known");
        for address in self.us.book.of(self.them) {
            match self.dial(&address).await {
                Ok(channel) => return Ok(RaftTransportClient::new(channel)),
                Err(error) => failure = error.into(),
            }
        }
        Err(failure)
    }

    async fn dial(&self, address: &str) -> Result<Channel, DialError> {
        let Door { credentials, allows_plaintext, .. } = &self.us.door;
        let Some(credentials) = credentials else { return dial(address, &Security::Plaintext).await };
        match dial(address, &Security::Member(credentials.clone())).await {
            // The peer may not have changed over yet.
            Err(_) if *allows_plaintext => dial(address, &Security::Plaintext).await,
            dialled => dialled,
        }
    }

    fn request<T>(&self, messages: T) -> Request<T> {
        let mut request = Request::new(messages);
        if let Some(address) = &self.us.address {
            request.metadata_mut().insert(ADDRESS_HEADER, address.clone());
        }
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
