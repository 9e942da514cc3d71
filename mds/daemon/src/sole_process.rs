//! R17 for metadata nodes: a clone of a host must not take the place of a node that is alive.
//!
//! A node that starts at a new address first asks at its old one. The clone may not reach the original, so a peer asks
//! there too before it accepts Raft messages from a new address. A restart at the same address waits for nothing.

use crate::MdsError;
use crate::caller::Caller;
use crate::listener::Door;
use crate::node_thread::NodeHandle;
use crate::server::RaftService;
use crate::transport::{ADDRESS_HEADER, AddressBook, dial_node};
use ashlar_mds_core::node::NodeConfig;
use ashlar_metrics::{Daemon, Monitor, Page, Source};
use ashlar_trust::Role;
use ashlar_types::{BoxFuture, ClusterId, Level, MdsId};
use ashlar_wire_control::ControlClient;
use ashlar_wire_control::convert::cluster_to_bytes;
use ashlar_wire_control::proto::raft_transport_client::RaftTransportClient;
use ashlar_wire_control::proto::raft_transport_server::RaftTransport;
use ashlar_wire_control::proto::{RaftEnd, RaftMessage};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::{Code, Request, Response, Status, Streaming};

/// The address in the reports of a process that is kept out.
pub(crate) const STANDING_BY: &str = "standing by";
/// `CLUSTER/NODE/RANDOM`, on each Raft call and on its response.
pub(crate) const PROCESS_HEADER: &str = "ashlar-process";
/// For a node that is slow. An address without a host fails within a second.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// This process of the node. A twin is known by the address at which it runs.
pub(crate) struct Process {
    id: MdsId,
    cluster: ClusterId,
    peers: BTreeMap<MdsId, String>,
    /// The value of [`PROCESS_HEADER`].
    pub(crate) name: AsciiMetadataValue,
    pub(crate) door: Door,
    pub(crate) book: Arc<AddressBook>,
    /// The twin to which this process has to give way.
    twin: watch::Sender<Option<String>>,
    has_logged_refusal: AtomicBool,
}

impl Process {
    pub(crate) fn new(config: &NodeConfig, door: Door, book: Arc<AddressBook>) -> Process {
        let (id, cluster, peers) = (config.id, config.cluster, config.peers.clone());
        let name = format!("{cluster}/{}/{:016x}", id.0, RandomState::new().hash_one(id.0));
        let name = name.parse().expect("digits and slashes fit a header");
        let (twin, has_logged_refusal) = (watch::Sender::new(None), AtomicBool::new(false));
        Process { id, cluster, peers, name, door, book, twin, has_logged_refusal }
    }

    fn address(&self) -> &str {
        &self.peers[&self.id]
    }

    /// Returns the name of the process of `node` that runs at the address, which is empty before release 0.4.0.
    async fn ask(&self, node: MdsId, address: &str) -> Option<String> {
        // Every version ignores an empty message from itself, and refuses one for another node or cluster.
        let (level, cluster) = (Level::NEWEST.0, cluster_to_bytes(self.cluster));
        let message = RaftMessage { level, from: node.0, to: node.0, cluster, ..RaftMessage::default() };
        let question: BoxFuture<'_, Option<String>> = Box::pin(async move {
            let mut client = RaftTransportClient::new(dial_node(&self.door, address).await.ok()?);
            let answer = client.deliver(tokio_stream::once(message)).await.ok()?;
            Some(header(answer.metadata(), PROCESS_HEADER).unwrap_or_default())
        });
        tokio::time::timeout(ANSWER_TIMEOUT, question).await.ok()?
    }

    /// Called before the node listens, so whatever answers is another process.
    pub(crate) async fn find_twin(&self, moved_from: Option<String>, listen: SocketAddr) -> Option<String> {
        // A clone whose configuration is unchanged lacks the address on which it is to listen.
        let is_elsewhere =
            UdpSocket::bind((listen.ip(), 0)).is_err_and(|it| it.kind() == io::ErrorKind::AddrNotAvailable);
        let address = moved_from.or_else(|| is_elsewhere.then(|| self.address().to_owned()))?;
        self.ask(self.id, &address).await?;
        Some(address)
    }

    /// For a node that listens on a wildcard address: a clone can do so too, and is never reached.
    pub(crate) async fn check_own_address(self: Arc<Self>) {
        if self.ask(self.id, self.address()).await.is_some_and(|name| name.as_bytes() != self.name.as_bytes()) {
            self.twin.send_replace(Some(self.address().to_owned()));
        }
    }

    /// Returns whether a peer has ended a call because of a twin.
    pub(crate) fn on_status(&self, status: &Status) -> bool {
        if status.code() != Code::AlreadyExists {
            return false;
        }
        // A node that its own list names goes on asking. The peer's list may be outdated, or the twin may be switched off.
        if self.book.listed(self.id).is_some_and(|listed| listed != self.address()) {
            self.twin.send_replace(Some(status.message().to_owned()));
        } else if !self.has_logged_refusal.swap(true, Ordering::Relaxed) {
            self.log_twin(status.message(), self.address());
        }
        true
    }

    /// Completes with the twin once this process has to stop its node.
    pub(crate) async fn displaced(&self) -> String {
        let mut twin = self.twin.subscribe();
        let found = twin.wait_for(Option::is_some).await.ok().and_then(|found| found.clone());
        found.expect("the sender lives as long as this process")
    }

    /// Only reports to the leader, so that the health checks name the clone. If the process exited, its supervisor would
    /// restart it, and it would take over during the twin's next restart.
    pub(crate) async fn stand_by(&self, twin: String, shutdown: BoxFuture<'_, ()>) -> Result<(), MdsError> {
        let (address, credentials) = (self.address().to_owned(), self.door.credentials.clone());
        let own_ip = if twin == address { ip_towards(&twin).await } else { None };
        self.log_twin(&twin, &own_ip.map_or_else(|| address.clone(), |ip| ip.to_string()));
        let certified = credentials.as_ref().map(|credentials| credentials.identity().name.to_string());
        let host = certified.unwrap_or_else(ashlar_trust::hosts::host_name);
        let others = self.peers.iter().filter(|(id, _)| **id != self.id).map(|(_, address)| address.clone());
        let nodes: Vec<String> = others.chain([twin]).collect();
        let control = ControlClient::with_credentials(nodes, credentials)?;
        let (address, listen) = (STANDING_BY.to_owned(), Some("off".to_owned()));
        let daemon = Daemon { id: self.id.into(), host, address, listen, control, follows_clean_stop: true };
        let _monitor = Monitor::start(daemon, Arc::new(NoMetrics)).await;
        shutdown.await;
        Ok(())
    }

    fn log_twin(&self, twin: &str, own: &str) {
        let id = self.id;
        tracing::error!(
            mds = id.0,
            "{id} is already running at {twin}, so this process at {own} is kept out of the metadata service. If this \
             host is a clone, power it off. If the node is to run here, stop the one at {twin}, and then restart this one"
        );
    }
}

/// The address from which this host reaches another. Connecting a UDP socket sends nothing.
async fn ip_towards(address: &str) -> Option<IpAddr> {
    let target = tokio::net::lookup_host(address).await.ok()?.next()?;
    let any = if target.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { IpAddr::from(Ipv6Addr::UNSPECIFIED) };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(target).ok()?;
    socket.local_addr().ok().map(|local| local.ip())
}

fn header(headers: &MetadataMap, name: &'static str) -> Option<String> {
    headers.get(name)?.to_str().ok().map(str::to_owned)
}

struct NoMetrics;

impl Source for NoMetrics {
    async fn collect(&self, _page: &mut Page) {}
}

/// Lets the Raft calls of one process of each member through. The one at the listed address has precedence.
pub(crate) struct Gate {
    service: RaftService,
    process: Arc<Process>,
    node: NodeHandle,
    /// The address of each member's process.
    admitted: watch::Sender<BTreeMap<MdsId, String>>,
}

/// What a call says about its sender.
struct Claim {
    node: MdsId,
    name: String,
    address: String,
}

impl Gate {
    pub(crate) fn new(service: RaftService, process: Arc<Process>, node: NodeHandle) -> Gate {
        Gate { service, process, node, admitted: watch::Sender::new(BTreeMap::new()) }
    }

    /// `None` for a node that is not known yet, and for a caller that the service will refuse.
    fn claim<T>(&self, request: &Request<T>) -> Option<Claim> {
        let caller = Caller::of(request);
        if self.node.admit(&caller).ok()?.is_some_and(|who| who.role != Role::Mds) {
            return None;
        }
        let (name, address) =
            (header(request.metadata(), PROCESS_HEADER)?, header(request.metadata(), ADDRESS_HEADER)?);
        let (node, _) = name.strip_prefix(format!("{}/", self.process.cluster).as_str())?.split_once('/')?;
        let node = MdsId(node.parse().ok()?);
        self.process.book.listed(node).map(|_| Claim { node, name, address })
    }

    /// A refusal has the address of the running process as its message.
    async fn admit(&self, Claim { node, name, address }: &Claim) -> Result<(), Status> {
        let book = &self.process.book;
        let admitted = self.admitted.borrow().get(node).cloned();
        let known: BTreeSet<String> = book.listed(*node).into_iter().chain(admitted).collect();
        if !known.contains(address) {
            for other in known {
                // One process can have two addresses.
                if !book.has_just_failed(*node, &other)
                    && self.process.ask(*node, &other).await.is_some_and(|running| running != *name)
                {
                    if book.refuse(*node, address) {
                        tracing::warn!("refused a second process of {node} at {address}, because it runs at {other}");
                    }
                    return Err(Status::already_exists(other));
                }
            }
        }
        self.admitted.send_if_modified(|all| all.insert(*node, address.clone()).as_ref() != Some(address));
        Ok(())
    }

    async fn replaced(&self, claim: &Claim) {
        let mut admitted = self.admitted.subscribe();
        drop(admitted.wait_for(|all| all.get(&claim.node) != Some(&claim.address)).await);
    }
}

#[tonic::async_trait]
impl RaftTransport for Gate {
    async fn deliver(&self, request: Request<Streaming<RaftMessage>>) -> Result<Response<RaftEnd>, Status> {
        let claim = self.claim(&request);
        let mut response = match claim {
            None => self.service.deliver(request).await?,
            Some(claim) => {
                self.admit(&claim).await?;
                tokio::select! {
                    biased;
                    () = self.replaced(&claim) => return Err(Status::aborted("the node runs at another address now")),
                    ended = self.service.deliver(request) => ended?,
                }
            }
        };
        response.metadata_mut().insert(PROCESS_HEADER, self.process.name.clone());
        Ok(response)
    }
}
