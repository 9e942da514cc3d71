//! The data thread. It turns completions into events and actions into operations, and makes no protocol decisions. It
//! takes no locks: the control thread reaches it through a channel and an eventfd.
//!
//! - S1: all completions of a wake-up are handled as one batch. Then replies are sent, the core is polled once, and one
//!   `io_uring_enter` starts all operations.
//! - S2: messages to one receiver are sent in the order of their actions.
//! - S3: every queue is bounded. A connection whose peer does not read is paused, and closed if its queue still grows.
//!   Large reads wait while much is queued (`admission`).

mod admission;
mod channels;
mod host;
mod keys;
mod limit;
mod network;
mod perf;
mod secure;
mod sites;
mod storage;
mod views;
mod workload;

use crate::clock;
use crate::connection::Connection;
use crate::counters::{Counters, add};
use crate::disk::Disk;
use crate::disk_thread::{self, Job};
use crate::error::OsdError;
use crate::handshake::{Handshaker, Secured, Side};
use crate::host_space::Budget;
use crate::ring::{Completion, Descriptor, Op, PollOutcome, Ring};
use admission::Admission;
use ashlar_osd_core::store::pair::Medium;
use ashlar_osd_core::{Action, ConnId, DiskOp, Event, IoId, Moment, Perf, SpaceUpdate};
use ashlar_spare_cores::SpareCores;
use ashlar_trust::Credentials;
use ashlar_trust::same_host::TrustedUsers;
use ashlar_types::LongestTurn;
use ashlar_types::capability::TlsScope;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest, OsdUsage};
use ashlar_types::history::DiskEvidence;
use ashlar_types::perf::PerfReport;
use ashlar_types::view::ClusterView;
use ashlar_types::{BootId, BusyPoll, ClusterId, Duration, FlatMap, OsdId, Revision, Tick};
use channels::Route;
use host::Host;
use keys::KeyedView;
pub(crate) use limit::ConnectionLimit;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use workload::Workload;

/// How long a new connection may take for its hello.
const HELLO_TIMEOUT: Duration = Duration::from_millis(5000);
/// How long the peer has to read the last messages of a connection that the core has closed.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(2000);
/// How long no connection is accepted after the system refused one.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long operations may take to end at an orderly stop.
const STOP_TIMEOUT: Duration = Duration::from_millis(5000);
/// The most completions that the thread waits for before it wakes, after starting several operations together.
const COALESCED_COMPLETIONS_MAX: usize = 4;
/// The limit on that wait, so that a slow disk or peer does not delay new requests.
const COALESCE_TIMEOUT: std::time::Duration = std::time::Duration::from_micros(100);
/// How long other threads may hold the CPU before busy polling stops. A longer yield shows that another thread is working
/// there and keeps the CPU awake, so further polling would only add context switches.
const YIELD_MAX: std::time::Duration = std::time::Duration::from_micros(20);
/// A connection is not read from while more than this many bytes are queued for it.
const QUEUED_BYTES_PAUSE: usize = 2 << 20;
/// The same for a shared connection. It is more than `admission` lets large reads queue, so they hold up no other
/// session.
const QUEUED_BYTES_PAUSE_SHARED: usize = 128 << 20;
/// A session's or OSD's connection or channel is closed when more than this many bytes are queued for it.
const QUEUED_BYTES_MAX: usize = 128 << 20;
/// When all connections together have more bytes queued, the limit for each drops to [`QUEUED_BYTES_UNDER_PRESSURE`].
const QUEUED_BYTES_ALL: usize = 256 << 20;
/// This exceeds the one reply that a session may always request.
const QUEUED_BYTES_UNDER_PRESSURE: usize = QUEUED_BYTES_PAUSE + ashlar_types::CHUNK_BYTES as usize;

/// What the shell drives: the OSD core, or a smaller one in tests.
pub(crate) trait Core {
    fn step(&mut self, now: Tick, event: Event, actions: &mut Vec<Action>);
    fn poll(&mut self, now: Tick, actions: &mut Vec<Action>);
    fn usage(&self) -> OsdUsage;
    fn take_space_update(&mut self) -> SpaceUpdate;
    fn on_space_update_lost(&mut self, update: &SpaceUpdate);
    fn set_host_limit(&mut self, bytes: u64, is_short: bool);
    fn committed_bytes(&self) -> u64;
    fn perf(&mut self) -> &mut Perf;
}

/// From the control thread.
#[derive(Debug)]
pub(crate) enum ToData {
    View(Box<ClusterView>),
    ControlResult(u64, Result<ControlReply, ControlError>),
    Connected {
        osd: OsdId,
        serial: u64,
        result: io::Result<OwnedFd>,
    },
    /// From the handshake thread.
    Secured(Side, Secured),
    /// This and the next come from the disk's thread.
    Discarded(IoId, io::Result<()>),
    HostBudget(Option<Budget>),
    /// A liveness check. The data thread writes the number to [`Shared::alive`].
    Beat(u64),
    /// The metadata service serves this version, so the disk may be changed.
    MayWrite,
    Stop,
}

/// To the control thread.
#[derive(Debug)]
pub(crate) enum ToControl {
    Mounted {
        damaged: bool,
        evidence: Box<DiskEvidence>,
    },
    Request(u64, ControlRequest),
    Connect {
        osd: OsdId,
        boot: BootId,
        serial: u64,
        address: String,
    },
    /// The connection to this process broke.
    Suspect(OsdId, BootId),
    /// The connection to this OSD is established again.
    Trust(OsdId),
    /// Histograms that have changed.
    Perf(PerfReport),
    /// The disk's usage, sent with each beat.
    Space(Box<SpaceUpdate>),
}

/// Where the control thread leaves messages for the data thread.
#[derive(Clone, Debug)]
pub(crate) struct DataPort {
    sender: mpsc::SyncSender<ToData>,
    event: Descriptor,
}

impl DataPort {
    /// Messages that may wait; the data thread takes all of them at each wake-up.
    const WAITING_MAX: usize = 1024;

    pub(crate) fn new() -> io::Result<(DataPort, mpsc::Receiver<ToData>)> {
        let (sender, receiver) = mpsc::sync_channel(Self::WAITING_MAX);
        let event = rustix::event::eventfd(0, rustix::event::EventfdFlags::CLOEXEC)?;
        Ok((DataPort { sender, event: Arc::new(event) }, receiver))
    }

    /// False once the data thread has ended.
    pub(crate) fn send(&self, message: ToData) -> bool {
        self.sender.send(message).is_ok() && rustix::io::write(&self.event, &1u64.to_ne_bytes()).is_ok()
    }
}

/// State shared by the data thread and the control thread.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    pub counters: Counters,
    /// The last `ToData::Beat` that the data thread handled.
    pub alive: AtomicU64,
}

#[derive(Clone, Copy, Debug)]
enum Tag {
    Accept,
    Wake,
    Receive(u64),
    Send(u64),
    /// An operation, and when it was given to the disk.
    Disk(IoId, Moment),
    Timer(Tick),
    /// The pause of writes that wait for space on the host.
    RetryWrites,
}

/// The newest attempt to reach another OSD.
#[derive(Debug)]
struct LinkState {
    boot: BootId,
    serial: u64,
    /// Its connection, once there is one.
    key: Option<u64>,
}

/// The arguments of [`Shell::new`].
pub(crate) struct Parts<C> {
    pub core: C,
    pub osd: OsdId,
    pub cluster: ClusterId,
    pub disk: Disk,
    pub cache: Option<Disk>,
    pub listeners: Vec<Descriptor>,
    pub limit: ConnectionLimit,
    pub credentials: Option<Credentials>,
    pub port: DataPort,
    pub inbox: mpsc::Receiver<ToData>,
    pub outbox: tokio::sync::mpsc::Sender<ToControl>,
    pub shared: Arc<Shared>,
}

pub(crate) struct Shell<C> {
    core: C,
    osd: OsdId,
    cluster: ClusterId,
    disk: Disk,
    cache: Option<Disk>,
    disk_jobs: mpsc::Sender<Job>,
    host: Host,
    can_discard: bool,
    is_host_full: bool,
    /// The writes and discards that wait for [`ToData::MayWrite`]. `None` once it has come.
    held_writes: Option<Vec<(Medium, IoId, DiskOp)>>,
    /// Listening sockets that have no accept in flight.
    listeners: Vec<Descriptor>,
    accept_again_at: Option<Tick>,
    /// Where the newest view requires TLS. All usable connections match this setting.
    tls: TlsScope,
    trusted_users: TrustedUsers,
    view_revision: Revision,
    keyed_view: KeyedView,
    views: views::Views,
    handshaker: Handshaker,
    handshake_warning_at: Tick,
    event: Descriptor,
    inbox: mpsc::Receiver<ToData>,
    outbox: tokio::sync::mpsc::Sender<ToControl>,
    shared: Arc<Shared>,
    ring: Ring<Tag>,
    now: Tick,
    /// The connections by key. The key of an unshared inbound connection is its `ConnId`.
    connections: BTreeMap<u64, Box<Connection>>,
    /// The channels of shared connections.
    routes: FlatMap<ConnId, Route>,
    limit: ConnectionLimit,
    /// Connections that may be read again, because a closed channel took its waiting reads along.
    resumed: Vec<u64>,
    last_key: u64,
    links: BTreeMap<OsdId, LinkState>,
    /// The OSDs in the other site of a stretched cluster.
    other_site: BTreeSet<OsdId>,
    last_serial: u64,
    deadlines: BTreeSet<(Tick, u64)>,
    /// Connections with something new to send.
    touched: Vec<u64>,
    /// Scratch space of [`Shell::send_replies`].
    reply_keys: Vec<u64>,
    queued_bytes: usize,
    admission: Admission,
    wake_at: Option<Tick>,
    /// When the timers in flight expire.
    timers: BTreeSet<Tick>,
    /// Disk operations in flight.
    disk_ops: usize,
    /// Disk writes, and requests to other OSDs, since the last wait.
    started: usize,
    longest_turn: LongestTurn,
    busy_poll: BusyPoll,
    workload: Workload,
    actions: Vec<Action>,
    /// Events that actions have caused; handled with the next batch.
    deferred: Vec<Event>,
    stop_at: Option<Tick>,
}

impl<C: Core> Shell<C> {
    /// To be called on the data thread: the ring belongs to it.
    pub(crate) fn new(parts: Parts<C>) -> Result<Shell<C>, OsdError> {
        let ring = Ring::new().map_err(|source| OsdError::Ring { source })?;
        tracing::info!(osd = parts.osd.0, mode = ring.mode(), direct = parts.disk.is_direct, "data thread started");
        let disk_jobs = disk_thread::start(parts.disk.clone(), parts.port.clone())
            .map_err(|source| OsdError::System { what: "cannot start the disk thread", source })?;
        parts.shared.counters.client_connections_max.store(parts.limit.clients_max(), Ordering::Relaxed);
        Ok(Shell {
            core: parts.core,
            osd: parts.osd,
            cluster: parts.cluster,
            disk_jobs,
            host: Host::new(&parts.disk),
            can_discard: parts.disk.is_block_device || parts.disk.is_sparse,
            disk: parts.disk,
            cache: parts.cache,
            is_host_full: false,
            held_writes: Some(Vec::new()),
            listeners: parts.listeners,
            accept_again_at: None,
            tls: TlsScope::Off,
            trusted_users: TrustedUsers::of(parts.credentials.as_ref()),
            view_revision: Revision(0),
            keyed_view: KeyedView::default(),
            views: views::Views::default(),
            handshaker: Handshaker::new(parts.credentials, parts.port.clone()),
            handshake_warning_at: Tick(0),
            event: parts.port.event,
            inbox: parts.inbox,
            outbox: parts.outbox,
            shared: parts.shared,
            ring,
            now: clock::now(),
            connections: BTreeMap::new(),
            routes: FlatMap::new(),
            limit: parts.limit,
            resumed: Vec::new(),
            last_key: 0,
            links: BTreeMap::new(),
            other_site: BTreeSet::new(),
            last_serial: 0,
            deadlines: BTreeSet::new(),
            touched: Vec::new(),
            reply_keys: Vec::new(),
            queued_bytes: 0,
            admission: Admission::default(),
            wake_at: None,
            timers: BTreeSet::new(),
            disk_ops: 0,
            started: 0,
            longest_turn: LongestTurn::default(),
            busy_poll: BusyPoll::default(),
            workload: Workload::new(SpareCores::of_host()),
            actions: Vec::new(),
            deferred: vec![Event::Start],
            stop_at: None,
        })
    }

    /// Runs until the control thread says stop (or has ended), or the core fails.
    pub(crate) fn run(mut self) -> Result<(), OsdError> {
        self.accept();
        self.ring.submit(Tag::Wake, Op::WaitEvent { event: self.event.clone() });
        let mut completions = Vec::new();
        loop {
            self.batch(&mut completions)?;
            if self.stop_at.is_some() {
                return self.stop();
            }
            self.wait().map_err(|source| OsdError::System { what: "io_uring_enter", source })?;
            self.ring.completions(&mut completions);
        }
    }

    /// Submits the queued operations, and waits for completions.
    fn wait(&mut self) -> io::Result<()> {
        self.workload.on_turn(self.now, self.started, self.disk_ops);
        let (count, timeout) = self.wait_limits();
        if timeout == Some(std::time::Duration::ZERO) {
            return self.ring.enter(count, timeout);
        }
        if self.busy_poll.is_on(self.now) && self.workload.gains_from_polling(self.now) {
            let span = std::time::Duration::from_micros(BusyPoll::SPAN.as_micros());
            match self.ring.busy_poll(span, YIELD_MAX)? {
                PollOutcome::Found => {
                    self.busy_poll.on_news(Duration::ZERO);
                    return Ok(());
                }
                PollOutcome::Nothing => {}
                PollOutcome::Contended(others) => {
                    let others = u64::try_from(others.as_micros()).unwrap_or(u64::MAX);
                    self.busy_poll.on_yielded(clock::now(), Duration::from_micros(others));
                }
            }
        }
        let begin = clock::now();
        self.ring.enter(count, timeout)?;
        self.busy_poll.on_news(clock::now() - begin);
        Ok(())
    }

    /// Handles the completions of one wake-up (S1).
    fn batch(&mut self, completions: &mut Vec<Completion<Tag>>) -> Result<(), OsdError> {
        self.now = clock::now();
        add(&self.shared.counters.batches_total, 1);
        for event in std::mem::take(&mut self.deferred) {
            self.event(event);
        }
        for completion in completions.drain(..) {
            self.on_completion(completion);
        }
        self.on_time();
        // Reply first, so that peers can continue during the rest of the batch. Requests to other OSDs wait for the
        // poll, which piggybacks commits on them.
        self.act_on_all()?;
        self.send_replies();
        self.core.poll(self.now, &mut self.actions);
        self.act_on_all()?;
        let end = clock::now();
        self.core.perf().on_turn_end(end);
        self.longest_turn.add(end - self.now);
        self.flush_touched();
        // This comes last, because the sends above may have unblocked a read without causing a completion. The deferred
        // event makes the next poll follow at once.
        if self.admit_waiting() {
            self.deferred.push(Event::Timer);
        }
        Ok(())
    }

    fn act_on_all(&mut self) -> Result<(), OsdError> {
        let mut actions = std::mem::take(&mut self.actions);
        for action in actions.drain(..) {
            self.act(action)?;
        }
        self.actions = actions;
        Ok(())
    }

    fn event(&mut self, event: Event) {
        add(&self.shared.counters.events_total, 1);
        self.core.step(self.now, event, &mut self.actions);
    }

    /// How many completions to wait for, and the timeout. There is no timeout if only a completion can bring new work.
    fn wait_limits(&mut self) -> (usize, Option<std::time::Duration>) {
        if !self.deferred.is_empty() {
            return (1, Some(std::time::Duration::ZERO));
        }
        let deadline = self.deadlines.first().map(|(at, _)| *at);
        let next = [self.wake_at, self.accept_again_at, deadline, self.admission.next()];
        let next = next.into_iter().flatten().min();
        if let Some(next) = next {
            self.arm_timer(next);
        }
        // A log batch, its data and the other members' replies complete at nearly the same time, and the first alone
        // allows no progress.
        match std::mem::take(&mut self.started) {
            0 | 1 => (1, None),
            started => (started.min(COALESCED_COMPLETIONS_MAX), Some(COALESCE_TIMEOUT)),
        }
    }

    /// Makes sure that the thread wakes by `next`. An earlier timer suffices, and a later one keeps running. Waits are
    /// far more frequent than deadlines, and a timeout on each wait would program the CPU's timer twice.
    fn arm_timer(&mut self, next: Tick) {
        if self.timers.first().is_none_or(|at| *at > next) {
            self.timers.insert(next);
            let span = std::time::Duration::from_micros((next - clock::now()).as_micros());
            self.ring.submit(Tag::Timer(next), Op::Timer { span });
        }
    }

    /// Handles the deadlines that have passed.
    fn on_time(&mut self) {
        if self.wake_at.is_some_and(|at| at <= self.now) {
            self.wake_at = None;
            self.event(Event::Timer);
        }
        if self.accept_again_at.is_some_and(|at| at <= self.now) {
            self.accept();
        }
        while let Some((at, key)) = self.deadlines.first().copied().filter(|(at, _)| *at <= self.now) {
            self.deadlines.remove(&(at, key));
            if self.connections.get(&key).is_some_and(|c| c.deadline() == Some(at)) {
                self.end(key, "timed out");
            }
        }
    }

    fn on_completion(&mut self, completion: Completion<Tag>) {
        match (completion.tag, completion.op) {
            (Tag::Accept, Op::Accept { listener }) => self.on_accepted(listener, completion.result),
            (Tag::Wake, Op::WaitEvent { event }) => {
                self.ring.submit(Tag::Wake, Op::WaitEvent { event });
                for message in Vec::from_iter(self.inbox.try_iter().take(DataPort::WAITING_MAX)) {
                    self.on_message(message);
                }
                if let Some(view) = self.views.take_due(self.now) {
                    self.follow_view(*view);
                }
            }
            (Tag::Receive(key), Op::Receive { buffer, .. }) => {
                if let Some(connection) = self.connections.get_mut(&key) {
                    connection.on_received(buffer);
                    self.on_received(key, completion.result);
                }
            }
            (Tag::Timer(at), _) => {
                self.timers.remove(&at);
            }
            (Tag::RetryWrites, _) => self.retry_writes(),
            (Tag::Send(key), _) => self.on_sent(key, completion.result),
            (Tag::Disk(id, begun), op) => self.on_disk(id, begun, op, completion.result),
            (tag, op) => unreachable!("the ring gives back what was submitted, not {tag:?} with {op:?}"),
        }
    }

    // ---- The control thread.

    fn on_message(&mut self, message: ToData) {
        match message {
            ToData::View(view) => {
                if let Some(earlier) = self.views.add(view) {
                    self.follow_view(*earlier);
                }
            }
            ToData::Secured(side, result) => self.on_secured(side, result),
            ToData::Discarded(id, result) => self.on_discarded(id, result),
            ToData::HostBudget(budget) => self.on_host_budget(budget),
            ToData::ControlResult(id, result) => {
                self.keyed_view.on_answer(id, &result);
                self.event(Event::ControlResult(id, result));
            }
            ToData::Connected { osd, serial, result } => self.on_connected(osd, serial, result),
            ToData::Beat(number) => {
                self.report_space();
                self.shared.alive.store(number, Ordering::Release);
                self.report_perf();
                self.event(Event::Beat);
                self.measure_host_if_due();
            }
            ToData::MayWrite => self.release_writes(),
            ToData::Stop => self.stop_at = Some(self.now + STOP_TIMEOUT),
        }
    }

    fn send_to_control(&mut self, message: ToControl) -> bool {
        let is_sent = self.outbox.try_send(message).is_ok();
        if !is_sent {
            self.shared.counters.control_dropped_total.fetch_add(1, Ordering::Relaxed);
        }
        is_sent
    }

    // ---- Actions.

    fn act(&mut self, action: Action) -> Result<(), OsdError> {
        match action {
            Action::Disk(id, op) => self.start_disk(Medium::Disk, id, op),
            Action::Flash(id, op) => self.start_disk(Medium::Flash, id, op),
            Action::Send(conn, message) => self.reply(conn, message),
            Action::Close(conn) => self.close(conn),
            Action::Link { osd, boot, address } => self.link(osd, boot, address),
            Action::LinkSend(osd, message) => {
                if let Some(key) = self.links.get(&osd).and_then(|link| link.key) {
                    self.started += usize::from(message.is_answered());
                    self.push(Route::unshared(key), message);
                }
            }
            Action::Control(id, request) => {
                self.send_to_control(ToControl::Request(id, request));
            }
            Action::WakeAt(at) => self.wake_at = Some(at),
            Action::Mounted { damaged, evidence } => {
                self.shared.counters.set_usage(self.core.usage());
                // The other members hide the loss, so nothing else would make the operator look at this disk.
                add(&self.shared.counters.media_errors_total, u64::from(damaged));
                self.send_to_control(ToControl::Mounted { damaged, evidence });
                self.measure_host();
            }
            Action::Fail(reason) => return Err(self.failure(reason)),
            Action::Warn(text) => tracing::warn!(osd = self.osd.0, "{text}"),
        }
        Ok(())
    }

    fn failure(&self, reason: String) -> OsdError {
        let disk = self.disk.path.clone();
        match &self.cache {
            _ if self.is_host_full => OsdError::HostFull { disk },
            Some(cache) => OsdError::PairFailed { osd: self.osd, disk, cache: cache.path.clone(), reason },
            None => OsdError::Failed { disk, reason },
        }
    }

    /// Closes all connections, and waits a limited time for the disk operations in flight.
    fn stop(mut self) -> Result<(), OsdError> {
        let keys: Vec<u64> = self.connections.keys().copied().collect();
        keys.into_iter().for_each(|key| self.kill(key));
        let until = clock::now() + STOP_TIMEOUT;
        let mut completions = Vec::new();
        let mut has_cancelled = false;
        while self.ring.in_flight() > 0 && clock::now() < until {
            // The remaining operations (accepts, the eventfd and timers) end only by cancellation.
            if !has_cancelled && self.disk_ops == 0 {
                self.ring.cancel_all();
                has_cancelled = true;
            }
            let wait = std::time::Duration::from_millis(50);
            self.ring.enter(1, Some(wait)).map_err(|source| OsdError::System { what: "io_uring_enter", source })?;
            self.ring.completions(&mut completions);
            let disk_ops = completions.drain(..).filter(|c: &Completion<Tag>| matches!(c.tag, Tag::Disk(..))).count();
            self.disk_ops -= disk_ops;
        }
        let counters = self.shared.counters.list();
        tracing::info!(osd = self.osd.0, left = self.ring.in_flight(), ?counters, "data thread stopped");
        Ok(())
    }
}

#[cfg(test)]
mod tests;
