//! The thread that owns the node and its disk. Raft's messages and heartbeats go first. Other requests follow for a
//! bounded time, and one flush then serves them all. A second thread runs the node's [`Reader`].

use super::{Answer, Input, NodeHandle, Published, RaftStatus, Waiter};
use crate::MdsError;
use crate::access::{self, Confinement, Refusal};
use crate::administrators::follow_identity;
use crate::admission::{is_bulk_report, is_sign_of_life};
use crate::caller::{Caller, Denial, Revocations, revoked_hosts};
use crate::heartbeats::Pace;
use crate::level::log_old_peer;
use crate::lockouts::Lockouts;
use crate::pulse::Pulse;
use crate::rotation::Rotation;
use crate::sealing::Sealer;
use crate::store::{Guarded, SnapshotFiles, SpaceStatus, Store};
use crate::transport::Outgoing;
use ashlar_mds_core::node::{MetadataNode, NodeAction, NodeEvent, Persist, Reader, ReaderTask};
use ashlar_types::capability::Secret;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::history::Halt;
use ashlar_types::{Duration, LongestTurn, MdsId, Revision, Tick};
use rustix::rand::{GetRandomFlags, getrandom};
use rustix::time::{ClockId, clock_gettime};
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, channel, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::sync::{oneshot, watch};

/// Messages that wait for the thread: a heartbeat of each OSD of the largest cluster, and requests beside them.
const INPUTS_MAX: usize = 16_384;
/// Ordinary requests get this much of each turn, in number and in time.
const BATCH_MAX: usize = 256;
const BATCH_TIME: Duration = Duration::from_millis(10);
const CLOCK_PERIOD: Duration = Duration::from_millis(1000);
/// How long a leader goes on after it is told to stop: two heartbeats and one recording of marks. Without it, a
/// rollback of the last changes before an orderly stop could go unnoticed.
const LAST_MARKS: Duration = Duration::from_millis(600);

/// Starts the thread. The receiver hears its end.
pub(crate) fn start(
    mut node: MetadataNode,
    store: Store,
    raft_out: Outgoing,
    space: Arc<SpaceStatus>,
    lockouts: Arc<Lockouts>,
) -> std::io::Result<(NodeHandle, oneshot::Receiver<Result<(), MdsError>>)> {
    let (inputs, receiver) = sync_channel(INPUTS_MAX);
    let entropy = draw_entropy()?;
    let revocations = (node.state().applied(), Revocations::of(node.state(), &Revocations::default()));
    let (publish, published) = watch::channel(Published::of(&node, revocations.1.clone()));
    let (ended, done) = oneshot::channel();
    let sealer = Sealer::default();
    let reader = start_reader(node.start_reader(), store.snapshot_files(), inputs.clone())?;
    let ((is_running, running), pace) = (watch::channel(()), Arc::new(Pace::default()));
    let driver = Driver {
        node,
        reader,
        _is_running: is_running,
        pace: pace.clone(),
        backlog: VecDeque::new(),
        bulk_reports: VecDeque::new(),
        raft_out,
        publish,
        revocations,
        lockouts,
        sealer: sealer.clone(),
        answers: HashMap::new(),
        rotations_asked: BTreeSet::new(),
        rotations: Vec::new(),
        last_request: 0,
        timer: now(),
        clock_told: None,
        unsynced: Vec::new(),
        longest_turn: LongestTurn::default(),
        failed: None,
        stop_at: None,
        halted_by: None,
        old_peers: BTreeSet::new(),
    };
    let driver = Arc::new(Mutex::new(driver));
    let store = Guarded::new(store, space.clone());
    let (admission, pulse) = (Arc::default(), Pulse::start());
    let handle =
        NodeHandle { inputs, published, running, admission, pace, driver: Arc::downgrade(&driver), space, sealer };
    std::thread::Builder::new().name("mds-node".into()).spawn(move || {
        let result = run(driver, store, entropy, &receiver, &pulse);
        // Closed before its end is told, so that whoever hears of it can open the folder.
        drop(receiver);
        let _ = ended.send(result);
    })?;
    Ok((handle, done))
}

/// The thread ends with the node's. Admission bounds the reads in its queue.
fn start_reader(
    mut reader: Reader,
    files: SnapshotFiles,
    inputs: SyncSender<Input>,
) -> std::io::Result<Sender<ReaderTask>> {
    let (sender, tasks) = channel();
    std::thread::Builder::new().name("mds-reader".into()).spawn(move || {
        for task in tasks {
            let Some(event) = reader.step(task) else { continue };
            if let NodeEvent::SnapshotEncoded { index, data } = &event {
                files.stage(*index, data);
            }
            if inputs.send(Input::Event(event)).is_err() {
                return;
            }
        }
    })?;
    Ok(sender)
}

fn draw_entropy() -> std::io::Result<Secret> {
    let mut entropy = Secret([0; 32]);
    getrandom(&mut entropy.0, GetRandomFlags::empty())?;
    Ok(entropy)
}

/// Holds the lock except while it waits for an input.
fn run(
    shared: Arc<Mutex<Driver>>,
    mut store: Guarded,
    entropy: Secret,
    inputs: &Receiver<Input>,
    pulse: &Pulse,
) -> Result<(), MdsError> {
    let lock = || shared.lock().map_err(|_| MdsError::Panicked);
    let mut driver = lock()?;
    // First of all: a group of one leads at once, and draws the id of its era from it.
    driver.step(NodeEvent::Entropy(entropy));
    let mut began = now();
    loop {
        driver.tell_time();
        store.check_space();
        driver.sync(&mut store)?;
        if let Some(error) = driver.failed.take() {
            return Err(error);
        }
        if driver.stop_at.is_some_and(|at| at <= now()) {
            return Ok(());
        }
        driver.tell();
        driver.answer_rotations();
        driver.longest_turn.add(now() - began);
        let has_work = !(driver.backlog.is_empty() && driver.bulk_reports.is_empty());
        let wait = if has_work { Duration::ZERO } else { driver.timer - now() };
        drop(driver);
        let first = inputs.recv_timeout(std::time::Duration::from_micros(wait.as_micros()));
        (driver, began) = (lock()?, now());
        if let Some(by) = pulse.delay() {
            driver.step(NodeEvent::ReceivingLate { by });
        }
        driver.announce_bulk_reports(began);
        match first {
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
            Ok(input) => driver.take_or_queue(input),
            Err(RecvTimeoutError::Timeout) => driver.step(NodeEvent::Timer),
        }
        inputs.try_iter().take(INPUTS_MAX).for_each(|input| driver.take_or_queue(input));
        driver.take_bulk_reports();
        driver.take_backlog();
    }
}

/// Turns inputs into the node's events, and carries out its actions.
pub(super) struct Driver {
    node: MetadataNode,
    reader: Sender<ReaderTask>,
    _is_running: watch::Sender<()>,
    pace: Arc<Pace>,
    /// The ordinary requests that wait for their turn. Admission bounds them.
    backlog: VecDeque<Input>,
    /// With the time of their arrival. Each OSD has at most one heartbeat under way.
    bulk_reports: VecDeque<(Tick, Input)>,
    raft_out: Outgoing,
    publish: watch::Sender<Published>,
    /// As of this index of the log.
    revocations: (u64, Revocations),
    lockouts: Arc<Lockouts>,
    sealer: Sealer,
    /// By the id given to the node; never iterated.
    answers: HashMap<u64, (Waiter, Option<Confinement>)>,
    /// Those of `answers` that are to a `KeysRotate`.
    rotations_asked: BTreeSet<u64>,
    rotations: Vec<(Rotation, oneshot::Sender<Answer>)>,
    last_request: u64,
    timer: Tick,
    /// When the node was told the wall clock's time last.
    clock_told: Option<Tick>,
    pub(super) unsynced: Vec<Persist>,
    longest_turn: LongestTurn,
    failed: Option<MdsError>,
    stop_at: Option<Tick>,
    /// As last logged.
    halted_by: Option<Halt>,
    /// Likewise.
    old_peers: BTreeSet<MdsId>,
}

impl Driver {
    /// All is written and no tick is due. Should one fall due within the next step, the thread wakes for it just then, and writes what it leaves.
    pub(super) fn is_idle(&self) -> bool {
        self.unsynced.is_empty() && now() < self.timer
    }

    fn take_or_queue(&mut self, input: Input) {
        match &input {
            Input::Request { request, .. } if is_bulk_report(request) => self.bulk_reports.push_back((now(), input)),
            Input::Request { request, .. } if !is_sign_of_life(request) => self.backlog.push_back(input),
            Input::Inspect(_) => self.backlog.push_back(input),
            _ => self.take(input),
        }
    }

    fn announce_bulk_reports(&mut self, now: Tick) {
        let Some((oldest, _)) = self.bulk_reports.front() else { return };
        let senders = self.bulk_reports.iter().filter_map(|(_, input)| match input {
            Input::Request { request: ControlRequest::OsdHeartbeat(heartbeat), .. } => Some(heartbeat.osd),
            _ => None,
        });
        self.step(NodeEvent::HeartbeatsQueued { osds: senders.collect(), longest: now - *oldest });
    }

    fn take_bulk_reports(&mut self) {
        let until = now() + BATCH_TIME;
        while now() < until
            && let Some((_, report)) = self.bulk_reports.pop_front()
        {
            self.take(report);
        }
    }

    fn take_backlog(&mut self) {
        let until = now() + BATCH_TIME;
        for _ in (0..BATCH_MAX).take_while(|_| now() < until) {
            match self.backlog.pop_front() {
                None => return,
                // Its caller has given up, and cannot know whether it took effect.
                Some(Input::Request { waiter, .. }) if waiter.answer.is_closed() => {}
                Some(input) => self.take(input),
            }
        }
    }

    pub(super) fn take(&mut self, input: Input) {
        match input {
            Input::Event(event) => self.step(event),
            Input::Request { caller, user, mut request, waiter } => {
                if let Some(refusal) = self.refusal(&caller, &mut request) {
                    let _ = waiter.answer.send(refusal);
                    return;
                }
                let confinement = match &caller {
                    Caller::Certified(peer) => Confinement::of(&peer.certificate.identity, self.node.state()),
                    _ => None,
                };
                if confinement.is_some()
                    && self.node.is_leader()
                    && access::has_unsettled_name(&request, || self.node.unapplied_requests())
                {
                    // The client sends it again, and it is then authorised by the newer state.
                    let _ = waiter.answer.send(Ok(Err(ControlError::Busy)));
                    return;
                }
                if self.node.is_leader()
                    && let Err(error) = self.sealer.seal(&mut request, self.node.state())
                {
                    let _ = waiter.answer.send(Ok(Err(error)));
                    return;
                }
                self.last_request += 1;
                self.answers.insert(self.last_request, (waiter, confinement));
                self.follow_rotations(self.last_request, &request);
                self.step(NodeEvent::RequestBy { id: self.last_request, request, by: caller.audit_name(user) });
            }
            Input::View { since, answer } => {
                // Nobody waits any more: nothing to do.
                let _ = answer.send(self.node.view_since(since));
            }
            Input::RaftStatus(answer) => {
                let _ = answer.send(RaftStatus {
                    is_leader: self.node.is_leader(),
                    leader: self.node.leader(),
                    term: self.node.term(),
                    committed: self.node.committed(),
                    applied: self.node.applied(),
                    longest_turn: self.longest_turn.read(now()),
                });
            }
            Input::Inspect(read) => read(self.node.state()),
            Input::Stop => {
                self.stop_at = Some(if self.node.records_marks() { now() + LAST_MARKS } else { now() });
            }
        }
    }

    /// The answer to a request that the node is not to see.
    fn refusal(&mut self, caller: &Caller, request: &mut ControlRequest) -> Option<Answer> {
        let revocations = self.revocations();
        let who = match caller.check_trust_change(request, &revocations).and_then(|()| caller.admit(&revocations)) {
            Ok(who) => who?,
            Err(denial) => return Some(Err(denial)),
        };
        if self.node.is_leader()
            && let Err(error) = self.sealer.check_ready(who, request, self.node.state())
        {
            return Some(Ok(Err(error)));
        }
        let verdict = access::authorise(who, request, self.node.state(), &self.sealer);
        // A follower grants and changes nothing, so its old state may let a request pass; it must not refuse one.
        if (self.node.is_leader() || verdict.is_err())
            && let Err(error) = self.node.check_up_to_date()
        {
            return Some(Ok(Err(error)));
        }
        if let (Ok(()), ControlRequest::RecordsChange(change)) = (&verdict, request) {
            follow_identity(who.role, change, self.node.state());
        }
        Some(match verdict.err()? {
            Refusal::Outdated(error) => Ok(self.node.check_current().and(Err(error))),
            Refusal::Forbidden(what) => {
                tracing::info!(%caller, what, "request denied");
                Err(Denial::Forbidden { who: who.clone(), what })
            }
        })
    }

    fn revocations(&mut self) -> Revocations {
        let state = self.node.state();
        if self.revocations.0 != state.applied() {
            self.revocations = (state.applied(), Revocations::of(state, &self.revocations.1));
        }
        self.revocations.1.clone()
    }

    fn step(&mut self, event: NodeEvent) {
        let mut actions = Vec::new();
        self.node.step(now(), event, &mut actions);
        self.pace.follow(&self.node);
        for action in actions {
            match action {
                NodeAction::Persist(persist) => self.unsynced.push(persist),
                NodeAction::Send { to, bytes } => self.raft_out.send(to, self.node.address(to), bytes),
                NodeAction::Reply { id, result } => self.reply(id, result),
                NodeAction::Probe(osd) => self.pace.probe(osd),
                NodeAction::Reader(task) => {
                    if self.reader.send(task).is_err() {
                        self.failed = Some(MdsError::Panicked);
                    }
                }
                NodeAction::NextTimer(at) => self.timer = at,
                NodeAction::LeaderChanged { leader } => {
                    tracing::info!(mds = self.node.id().0, leader = leader.map(|l| l.0), "leader changed");
                }
                NodeAction::ViewChanged { .. } => {}
                NodeAction::Failed(error) => self.failed = Some(error.into()),
            }
        }
    }

    fn reply(&mut self, id: u64, result: Result<ControlReply, ControlError>) {
        let Some((Waiter { answer, .. }, confinement)) = self.answers.remove(&id) else { return };
        let result = match (result, confinement) {
            (Ok(reply), Some(confinement)) => confinement.filter(reply, self.node.state()),
            (result, _) => result,
        };
        let result = result.and_then(|mut reply| self.sealer.reveal(&mut reply, self.node.state()).map(|()| reply));
        match (self.rotations_asked.remove(&id), result) {
            (true, Ok(ControlReply::Done { revision })) => {
                let osds = self.node.view_since(Revision(0)).osds.into_keys().collect();
                self.rotations.push((Rotation::new(revision, osds, now()), answer));
            }
            (_, mut result) => {
                if let Ok(ControlReply::Monitor(status)) = &mut result {
                    status.revoked_hosts = revoked_hosts(self.node.state());
                    status.lockouts = self.lockouts.recent();
                }
                let _ = answer.send(Ok(result));
            }
        }
    }

    fn follow_rotations(&mut self, id: u64, request: &ControlRequest) {
        match request {
            ControlRequest::KeysRotate => {
                self.rotations_asked.insert(id);
            }
            ControlRequest::OsdHeartbeat(heartbeat) => {
                for (rotation, _) in &mut self.rotations {
                    rotation.on_heartbeat(heartbeat.osd, heartbeat.view);
                }
            }
            _ => {}
        }
    }

    fn answer_rotations(&mut self) {
        for (rotation, answer) in std::mem::take(&mut self.rotations) {
            let result = if self.node.is_leader() {
                rotation.answer(now(), |osd| self.node.state().osd_info(osd).is_some_and(|info| info.up))
            } else {
                // The heartbeats go to another node now.
                Some(Err(ControlError::Undecided))
            };
            match result {
                Some(result) => {
                    let _ = answer.send(Ok(result));
                }
                None => self.rotations.push((rotation, answer)),
            }
        }
    }

    /// The node's timer comes more often than this is due.
    fn tell_time(&mut self) {
        if self.clock_told.is_some_and(|told| now() - told < CLOCK_PERIOD) {
            return;
        }
        self.clock_told = Some(now());
        // A virtual machine that is rolled back with its memory would repeat old entropy. After an error, the node keeps
        // what it has for another period.
        if let Ok(entropy) = draw_entropy() {
            self.step(NodeEvent::Entropy(entropy));
        }
        // A machine whose clock stands before 1970 doesn't know the time.
        if let Ok(since) = SystemTime::now().duration_since(UNIX_EPOCH) {
            self.step(NodeEvent::WallClock { unix: since.as_secs() });
            self.step(NodeEvent::MonitorTimer { unix_ms: u64::try_from(since.as_millis()).unwrap_or(u64::MAX) });
        }
        self.keep_voters_connected();
    }

    /// Followers otherwise connect to each other only for an election, and the handshakes with a distant witness take
    /// as long as an election timeout. The receiver ignores an empty message.
    fn keep_voters_connected(&mut self) {
        if self.node.state().sites().witnesses.is_empty() {
            return;
        }
        for voter in self.node.members().voters().filter(|voter| *voter != self.node.id()) {
            self.raft_out.send(voter, self.node.address(voter), Vec::new());
        }
    }

    /// Writes until the node asks for nothing more: what it says once a write is durable may need another.
    fn sync(&mut self, store: &mut Guarded) -> Result<(), MdsError> {
        while let Some(token) = self.unsynced.last().map(|p| p.token) {
            let persists = std::mem::take(&mut self.unsynced);
            // While this thread waits for space, watchers have to look for another leader.
            store.persist(&persists, || {
                self.publish.send_if_modified(|published| std::mem::take(&mut published.is_leader));
            })?;
            self.step(NodeEvent::Persisted { token });
        }
        Ok(())
    }

    fn tell(&mut self) {
        let logged = std::mem::replace(&mut self.halted_by, self.node.halted_by());
        if let Some(halt) = self.halted_by.filter(|halt| logged != Some(*halt)) {
            tracing::error!(mds = self.node.id().0, "{halt}");
        }
        let logged = std::mem::replace(&mut self.old_peers, self.node.old_peers().map(|(peer, _)| peer).collect());
        for (peer, supported) in self.node.old_peers().filter(|(peer, _)| !logged.contains(peer)) {
            log_old_peer(self.node.id(), peer, supported, self.node.state().level());
        }
        let revocations = self.revocations();
        let news = Published::of(&self.node, revocations);
        if self.publish.borrow().nodes_changed != news.nodes_changed {
            self.raft_out.list_members(&self.node);
        }
        self.publish.send_if_modified(|old| {
            let changed = *old != news;
            *old = news;
            changed
        });
    }
}

/// CLOCK_BOOTTIME: it goes on while the machine sleeps.
fn now() -> Tick {
    let time = clock_gettime(ClockId::Boottime);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let micros = u64::try_from(time.tv_nsec).unwrap_or(0) / 1000;
    Tick(seconds * 1_000_000 + micros)
}
