//! The task that serves one subsystem: it feeds the core with socket input, completions and time, and runs its actions.

use super::lobby::Place;
use super::memory::Share;
use super::socket::Socket;
use super::{Loaded, Peer, Shared, Tap};
use crate::protocol::{Action, Connect, HostList, Link, Query, QueueId, Refusal, Subsystem, SubsystemState};
use ashlar_types::nvme::HostKeys;
use ashlar_types::{BlockDevice, BlockError, BlockReply, Completions, WakeGate};
use bytes::Buf;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::time::{Instant, MissedTickBehavior};

const SECOND: Duration = Duration::from_secs(1);
/// If the volume is needed again this soon after it was taken, hosts at two gateways are competing for it.
const CONTENTION_TIME: Duration = Duration::from_secs(2);
/// The other gateway then gets this long to use it. Otherwise, neither might complete a command.
const CONTENTION_PAUSE: Duration = Duration::from_millis(250);

/// The channel needs no bound of its own, because connections, commands and queries have theirs.
pub(super) enum Message {
    Arrived(Box<Arrival>),
    Completed(u64, Result<BlockReply, BlockError>),
    Loaded(Box<Result<SubsystemState, Refusal>>, Option<Arc<dyn BlockDevice>>),
    Stored(Result<(), Refusal>),
    Refresh,
    /// The queue has lost its place in the lobby.
    Evict(QueueId),
}

pub(super) struct Arrival {
    pub socket: Socket,
    pub link: Box<Link>,
    pub connect: Connect,
    pub peer: Peer,
    pub permit: OwnedSemaphorePermit,
}

struct Connection {
    socket: Socket,
    readable: WakeGate,
    /// The last attempt to send was not finished. TLS may then hold data although the link has none.
    is_sending: bool,
    peer: Peer,
    is_admin: bool,
    tap: Option<Box<dyn Tap>>,
    /// Held until the queue is trusted.
    place: Option<Place>,
    permit: OwnedSemaphorePermit,
}

struct Mailbox(UnboundedSender<Message>);

impl Completions for Mailbox {
    fn complete(&self, tag: u64, result: Result<BlockReply, BlockError>) {
        // This fails only after the shutdown.
        let _ = self.0.send(Message::Completed(tag, result));
    }
}

struct Worker {
    shared: Arc<Shared>,
    /// The first connection's. A discovery subsystem has no other.
    peer: Peer,
    core: Subsystem,
    share: Share,
    /// `None` for a discovery subsystem.
    device: Option<Arc<dyn BlockDevice>>,
    connections: BTreeMap<QueueId, Connection>,
    inbox: UnboundedReceiver<Message>,
    sender: UnboundedSender<Message>,
    completions: Arc<dyn Completions>,
    /// Where queries run, so that they do not delay requests.
    control: Handle,
    is_taking: bool,
    taken_at: Option<Instant>,
    has_load_failed: bool,
}

/// The caller holds the lock of the workers until it has sent the first connection.
pub(super) fn spawn(shared: &Arc<Shared>, peer: &Peer, loaded: Option<Loaded>) -> UnboundedSender<Message> {
    let (device, runtime) = loaded.map(|loaded| (loaded.device, loaded.runtime)).unzip();
    let (sender, inbox) = mpsc::unbounded_channel();
    let mut worker = Worker {
        shared: shared.clone(),
        peer: peer.clone(),
        core: Subsystem::new(peer.subsystem.clone(), shared.port_id),
        share: shared.memory.share(),
        device,
        connections: BTreeMap::new(),
        inbox,
        sender: sender.clone(),
        completions: Arc::new(Mailbox(sender.clone())),
        control: Handle::current(),
        is_taking: false,
        taken_at: None,
        has_load_failed: false,
    };
    let mut shutdown = shared.is_shut_down.subscribe();
    runtime.unwrap_or_else(Handle::current).spawn(async move {
        tokio::select! {
            biased;
            _ = WakeGate::around(shutdown.wait_for(|is_shut_down| *is_shut_down)) => {}
            () = worker.run() => {}
        }
        // Before `shutdown`, whose end tells the server that the sockets are closed.
        drop(worker);
    });
    sender
}

impl Worker {
    async fn run(&mut self) {
        let (mut seconds, mut timer) = (tokio::time::interval_at(Instant::now() + SECOND, SECOND), WakeGate::default());
        seconds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        poll_fn(|cx| {
            while timer.poll(cx, |cx| seconds.poll_tick(cx)).is_ready() {
                self.on_second();
            }
            // The runtime's budget ends this loop, by making sockets and the inbox pending.
            while self.turn(cx) {}
            if self.core.is_idle() && self.leave() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    fn leave(&self) -> bool {
        let mut workers = self.shared.workers();
        let can_leave = self.inbox.is_empty();
        if can_leave {
            workers.remove(&self.peer.subsystem);
        }
        can_leave
    }

    fn on_second(&mut self) {
        self.core.on_second();
        if let Some(device) = &self.device {
            self.core.on_size(device.info().size);
        }
        if std::mem::take(&mut self.has_load_failed) {
            self.core.refresh();
        }
    }

    /// Returns whether another turn may find more to do.
    fn turn(&mut self, cx: &mut Context<'_>) -> bool {
        while let Poll::Ready(Some(message)) = self.inbox.poll_recv(cx) {
            self.on_message(message);
        }
        self.share.set(self.core.buffered_bytes());
        // A change may start commands, which the next turn counts.
        let mut has_progressed = self.core.set_short(self.share.is_short());
        for (&id, connection) in &mut self.connections {
            let Some(link) = self.core.link(id) else { continue };
            match connection.transfer(cx, link) {
                Ok(false) => continue,
                Ok(true) => self.core.on_progress(id),
                Err(_) => self.core.close_queue(id, "the connection was closed"),
            }
            if connection.place.is_some() && self.core.is_trusted(id) {
                connection.place = None;
            }
            has_progressed = true;
        }
        self.run_actions();
        has_progressed
    }

    fn on_message(&mut self, message: Message) {
        match message {
            Message::Completed(tag, result) => self.core.on_completed(tag, result),
            Message::Arrived(arrival) => self.on_arrival(*arrival),
            Message::Refresh => self.core.refresh(),
            Message::Evict(id) if self.core.is_trusted(id) => {}
            Message::Evict(id) => self.core.close_queue(id, "too many connections had not authenticated"),
            Message::Loaded(state, device) => {
                // What was admitted under the old state must not reach the new device.
                self.run_actions();
                self.device = device.or(self.device.take());
                if std::mem::take(&mut self.is_taking) {
                    self.taken_at = Some(Instant::now());
                }
                if let Err(Refusal::Unavailable(reason)) = &*state {
                    tracing::warn!(subsystem = self.peer.subsystem, reason, "cannot load an NVMe subsystem's state");
                    self.has_load_failed = true;
                }
                self.core.on_loaded(*state);
            }
            Message::Stored(result) => {
                if let Err(reason) = &result {
                    tracing::warn!(subsystem = self.peer.subsystem, %reason, "cannot store NVMe reservations");
                }
                self.core.on_stored(result.is_ok());
            }
        }
    }

    fn on_arrival(&mut self, Arrival { mut socket, link, connect, peer, permit }: Arrival) {
        if let Err(error) = socket.move_here() {
            return tracing::warn!(%error, "cannot move an NVMe/TCP connection to its volume's thread");
        }
        let is_admin = connect.qid == 0 && self.device.is_some();
        let tap = is_admin.then(|| self.shared.subsystems.tap(&peer)).flatten();
        let id = self.core.on_connect(link, connect);
        // Discovery has its own limit.
        let place = (self.device.is_some() && !self.core.is_trusted(id)).then(|| self.enter_lobby(id));
        let readable = WakeGate::default();
        let connection = Connection { socket, readable, is_sending: false, peer, is_admin, tap, place, permit };
        self.connections.insert(id, connection);
    }

    fn enter_lobby(&self, id: QueueId) -> Place {
        let (place, evicted) = self.shared.untrusted.enter((self.sender.clone(), id));
        if let Some((worker, queue)) = evicted {
            // This fails only if that worker has ended, and its connections with it.
            let _ = worker.send(Message::Evict(queue));
        }
        place
    }

    fn run_actions(&mut self) {
        while let Some(action) = self.core.next_action() {
            match action {
                Action::Submit { admin, request } => {
                    let device = self.device.as_ref().expect("a discovery subsystem has no I/O queues");
                    match &self.connections[&admin].tap {
                        Some(tap) => tap.submit(device, request, &self.completions),
                        None => device.submit(request, &self.completions),
                    }
                }
                Action::Query(query) => self.start(query),
                Action::Close { queue, link, reason } => {
                    self.connections.remove(&queue).expect("a queue is closed once").close(link, reason);
                }
            }
        }
    }

    fn start(&mut self, query: Query) {
        let (subsystems, peer, sender) = (self.shared.subsystems.clone(), self.peer.clone(), self.sender.clone());
        self.is_taking = matches!(query, Query::Load { take: true });
        let is_contended = self.is_taking && self.taken_at.is_some_and(|at| at.elapsed() < CONTENTION_TIME);
        let is_discovery = self.device.is_none();
        self.control.spawn(async move {
            if is_contended {
                tokio::time::sleep(CONTENTION_PAUSE).await;
            }
            let message = match query {
                Query::Load { .. } if is_discovery => {
                    let hosts = HostList::any(HostKeys::default());
                    let state = |discovery| SubsystemState { hosts, discovery, ..SubsystemState::default() };
                    Message::Loaded(subsystems.discover(&peer.host).await.map(state).into(), None)
                }
                Query::Load { take } => match subsystems.load(&peer.subsystem, take).await {
                    Ok(loaded) => Message::Loaded(Ok(loaded.state).into(), Some(loaded.device)),
                    Err(refusal) => Message::Loaded(Err(refusal).into(), None),
                },
                Query::Store { generation, reservations } => {
                    Message::Stored(subsystems.store(&peer.subsystem, generation, reservations).await)
                }
            };
            // This fails only after the shutdown.
            let _ = sender.send(message);
        });
    }
}

impl Connection {
    /// Returns whether any bytes were sent or received.
    fn transfer(&mut self, cx: &mut Context<'_>, link: &mut Link) -> io::Result<bool> {
        let unsent = link.output().remaining();
        if unsent > 0 || self.is_sending {
            self.is_sending = self.socket.poll_send(cx, link.output())?.is_pending();
        }
        let receive = |cx: &mut Context<'_>| match link.input() {
            Some(input) => self.socket.poll_receive(cx, input).map_ok(|()| true),
            None => Poll::Ready(Ok(false)),
        };
        Ok(self.readable.poll(cx, receive)? == Poll::Ready(true) || link.output().remaining() < unsent)
    }

    fn close(self, link: Box<Link>, reason: &str) {
        let Connection { socket, peer: Peer { subsystem, host, address, .. }, is_admin, permit, .. } = self;
        if let Some(error) = link.error() {
            tracing::warn!(%address, host, subsystem, %error, "terminated an NVMe/TCP connection");
        } else if is_admin {
            tracing::info!(%address, host, subsystem, reason, "an NVMe controller has ended");
        }
        tokio::spawn(async move {
            socket.close(link).await;
            drop(permit);
        });
    }
}
