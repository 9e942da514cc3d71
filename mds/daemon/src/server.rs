//! The gRPC services: messages in, events to the node, answers out.

use crate::caller::{Caller, Denial};
use crate::findings::agents::Polls;
use crate::findings::twins::{self, Twins};
use crate::hosts::Hosts;
use crate::keys::KeyService;
use crate::level::TOO_OLD;
use crate::node_thread::NodeHandle;
use crate::transport::{ADDRESS_HEADER, AddressBook, PIECES_HEADER};
use crate::views::{Cursor, Views};
use crate::witnesses::Witnesses;
use crate::{access, administrators, heartbeats};
use ashlar_mds_core::node::{NodeEvent, is_bulk_read};
use ashlar_trust::Role;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::{ClusterId, Level, MdsId};
use ashlar_wire_control::convert::cluster_from_bytes;
use ashlar_wire_control::proto::control_server::Control;
use ashlar_wire_control::proto::raft_transport_server::RaftTransport;
use ashlar_wire_control::{AnswerForm, LEVEL_HEADER, Machine, proto};
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status, Streaming};

/// Items of a stream that wait for the client. A slow client gets one larger difference later.
const ITEMS_WAITING_MAX: usize = 2;
/// A snapshot that comes in pieces. Whoever sends more has lost his mind, and shall not take this node's memory with it.
const SNAPSHOT_BYTES_MAX: usize = 2 << 30;

type BoxStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

pub(crate) struct ControlService {
    node: NodeHandle,
    keys: Arc<KeyService>,
    views: Arc<Views>,
    /// Of every caller. Only then all daemons are known to have one.
    demands_certificates: bool,
    hosts: Arc<Hosts>,
    twins: Arc<Twins>,
    pub(crate) agent_polls: Arc<Polls>,
}

impl ControlService {
    pub(crate) fn new(node: NodeHandle, keys: Arc<KeyService>, demands_certificates: bool, hosts: Arc<Hosts>) -> Self {
        let views = Arc::new(Views::start(node.clone()));
        let twins = Twins::start(node.clone());
        ControlService { node, keys, views, demands_certificates, hosts, twins, agent_polls: Arc::default() }
    }

    async fn answer(&self, request: Request<proto::ControlRequest>) -> Result<Response<proto::ControlAnswer>, Status> {
        let caller = Caller::of(&request);
        let who = self.node.admit(&caller)?;
        let form = AnswerForm::of(request.get_ref());
        let checked = self.node.published().borrow().check_program(Level(request.get_ref().level));
        if let Err(refusal) = checked {
            return Ok(Response::new(form.encode(Err(refusal))));
        }
        let user = ashlar_wire_control::claimed_user(&request);
        let ticket = ashlar_wire_control::presented_ticket(&request);
        let machine = Machine::of(&request);
        let request = ControlRequest::try_from(request.into_inner());
        let request = request.map_err(|e| Status::invalid_argument(e.to_string()))?;
        if let Err(refusal) = self.twins.admit(who, machine.as_ref(), &request).await {
            return Ok(Response::new(form.encode(Err(refusal))));
        }
        self.agent_polls.on_request(who, &request);
        if matches!(request, ControlRequest::DataTlsSet { on: true } | ControlRequest::DataTlsReset)
            && !self.demands_certificates
        {
            let why = "daemons without certificates would be locked out; migrate the cluster from plaintext to \
                 certificates first";
            let refusal = ControlError::Invalid(format!("{why} (docs/guide/security.md)"));
            return Ok(Response::new(form.encode(Err(refusal))));
        }
        let (is_bulk, osd) = (is_bulk_read(&request), twins::osd_of(&request));
        let mut answer = match administrators::apply_ticket(&self.node, &caller, ticket, &request).await {
            Ok(acting) => self.keys.request(acting, user, request).await?,
            Err(refusal) => Err(refusal),
        };
        if let (Some(osd), Some(machine)) = (&osd, &machine) {
            self.twins.on_osd(osd, machine);
        }
        if let Ok(ControlReply::MdsNodes(nodes)) = &mut answer {
            self.hosts.fill_in(nodes);
        }
        if let (Some(who), Ok(reply)) = (who, &mut answer) {
            access::redact(who, reply);
        }
        if let Ok(reply) = &mut answer {
            administrators::redact(reply);
        }
        if !is_bulk {
            return Ok(Response::new(form.encode(answer)));
        }
        // This thread also carries Raft's messages and the heartbeats.
        let converted = tokio::task::spawn_blocking(move || form.encode(answer)).await;
        converted.map(Response::new).map_err(|_| Status::unavailable("the node has stopped"))
    }
}

#[tonic::async_trait]
impl Control for ControlService {
    async fn request(&self, request: Request<proto::ControlRequest>) -> Result<Response<proto::ControlAnswer>, Status> {
        // Read first, so that a refusal because of the level never comes with the level after the raise.
        let level = self.node.published().borrow().level;
        let mut result = self.answer(request).await;
        let headers = match &mut result {
            Ok(response) => response.metadata_mut(),
            // The level tells the caller in which form this node reads requests.
            Err(status) if status.code() == Code::InvalidArgument => status.metadata_mut(),
            Err(_) => return result,
        };
        headers.insert(LEVEL_HEADER, level.0.into());
        result
    }

    type WatchStream = BoxStream<proto::WatchItem>;

    async fn watch(&self, request: Request<proto::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let caller = Caller::of(&request);
        let (items, stream) = mpsc::channel(ITEMS_WAITING_MAX);
        let (is_too_old, cursor) = (!request.get_ref().takes_changes, Cursor::new(request.into_inner()));
        let watcher = Watcher { node: self.node.clone(), views: self.views.clone(), caller, is_too_old, items };
        tokio::spawn(watcher.run(cursor));
        Ok(Response::new(Box::pin(ReceiverStream::new(stream))))
    }

    type HeartbeatsStream = BoxStream<proto::HeartbeatAnswer>;

    async fn heartbeats(
        &self,
        request: Request<Streaming<proto::OsdHeartbeat>>,
    ) -> Result<Response<Self::HeartbeatsStream>, Status> {
        let caller = Caller::of(&request);
        let (answers, stream) = mpsc::channel(ITEMS_WAITING_MAX);
        tokio::spawn(heartbeats::listen(self.node.clone(), caller, request.into_inner(), answers));
        Ok(Response::new(Box::pin(ReceiverStream::new(stream))))
    }
}

/// One watch. Only a leader serves it: a node that is cut off would never learn that its view is old. It ends when the group's nodes are others:
/// clients ask who they are whenever they begin a watch.
struct Watcher {
    node: NodeHandle,
    views: Arc<Views>,
    caller: Caller,
    /// A watch states no level, but only programs from release 0.4.0 on take changes.
    is_too_old: bool,
    items: mpsc::Sender<Result<proto::WatchItem, Status>>,
}

impl Watcher {
    async fn run(self, mut cursor: Cursor) {
        let mut announced = self.views.announced();
        let begin = announced.borrow().published.nodes_changed;
        loop {
            let announcement = announced.borrow_and_update().clone();
            let published = &announcement.published;
            if let Err(denial) = self.caller.admit(&published.revocations) {
                let _ = self.items.send(Err(denial.into())).await;
                return;
            }
            if published.nodes_changed != begin {
                return;
            }
            let checked = if self.is_too_old { published.check_program(Level(0)) } else { published.check_leader() };
            if let Err(refusal) = checked {
                let _ = self.send(proto::watch_item::Item::Error(refusal.into())).await;
                return;
            }
            let Ok(item) = self.views.next(&self.node, &announcement, &mut cursor).await else { return };
            if let Some(item) = item
                && self.send(item).await.is_err()
            {
                return;
            }
            let due = async {
                match cursor.due_at() {
                    Some(at) => tokio::time::sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                changed = announced.changed() => if changed.is_err() { return },
                () = due => {}
                () = self.items.closed() => return,
            }
        }
    }

    async fn send(&self, item: proto::watch_item::Item) -> Result<(), ()> {
        self.items.send(Ok(proto::WatchItem { item: Some(item) })).await.map_err(|_| ())
    }
}

pub(crate) struct RaftService {
    node: NodeHandle,
    id: MdsId,
    cluster: ClusterId,
    book: Arc<AddressBook>,
    hosts: Arc<Hosts>,
    witnesses: Arc<Witnesses>,
}

impl RaftService {
    pub(crate) fn new(
        node: NodeHandle,
        id: MdsId,
        cluster: ClusterId,
        book: Arc<AddressBook>,
        hosts: Arc<Hosts>,
        witnesses: Arc<Witnesses>,
    ) -> RaftService {
        RaftService { node, id, cluster, book, hosts, witnesses }
    }

    fn admit(&self, caller: &Caller) -> Result<(), Denial> {
        match self.node.admit(caller)? {
            Some(who) if who.role != Role::Mds => {
                Err(Denial::Forbidden { who: who.clone(), what: "act as a metadata node".into() })
            }
            _ => Ok(()),
        }
    }

    fn check(&self, message: &proto::RaftMessage) -> Result<(), Status> {
        let cluster = cluster_from_bytes("RaftMessage.cluster", &message.cluster);
        if cluster.as_ref() != Ok(&self.cluster) || message.to != self.id.0 {
            return Err(Status::failed_precondition(format!("this is {} of cluster {}", self.id, self.cluster)));
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl RaftTransport for RaftService {
    async fn deliver(
        &self,
        request: Request<Streaming<proto::RaftMessage>>,
    ) -> Result<Response<proto::RaftEnd>, Status> {
        let caller = Caller::of(&request);
        self.admit(&caller)?;
        let address = request.metadata().get(ADDRESS_HEADER).and_then(|value| value.to_str().ok()).map(str::to_owned);
        let mut pieces = request.metadata().contains_key(PIECES_HEADER).then(Vec::new);
        let mut sender = None;
        let mut messages = request.into_inner();
        let mut published = self.node.published();
        loop {
            let message = tokio::select! {
                message = messages.message() => message?,
                changed = published.changed() => match changed {
                    Ok(()) => continue,
                    Err(_) => return Err(Status::unavailable("the node has stopped")),
                },
            };
            self.admit(&caller)?;
            let Some(message) = message else {
                if let (Some(bytes), Some(from)) = (pieces, sender) {
                    self.node.event(NodeEvent::RaftMessage { from, bytes });
                }
                return Ok(Response::new(proto::RaftEnd {}));
            };
            self.check(&message)?;
            let from = MdsId(message.from);
            self.hosts.on_report(from, message.host.map(Into::into));
            if sender.is_none() {
                self.witnesses.on_stream(from, self.node.admit(&caller)?.map(|who| who.name.clone()));
                self.node.event(NodeEvent::PeerLevel { peer: from, level: Level(message.level) });
            }
            // The node would drop it silently. An empty message only asks whether a node runs here (sole_process.rs).
            if Level(message.level) < Level::OLDEST && !message.message.is_empty() {
                return Err(Status::failed_precondition(TOO_OLD));
            }
            if let (Some(address), None) = (&address, sender.replace(from)) {
                self.book.tell(from, address);
            }
            match &mut pieces {
                Some(pieces) if pieces.len() + message.message.len() > SNAPSHOT_BYTES_MAX => {
                    return Err(Status::out_of_range(format!("more than {SNAPSHOT_BYTES_MAX} bytes")));
                }
                Some(pieces) => pieces.extend(message.message),
                None => self.node.event(NodeEvent::RaftMessage { from, bytes: message.message }),
            }
        }
    }
}
