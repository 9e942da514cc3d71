//! One metadata node: tikv's Raft around [`ClusterState`], as a state machine without I/O.
//! N1: what waits for the disk is said only while handling [`NodeEvent::Persisted`]; the order of actions means nothing.
//! N2: a write is answered when its entry is applied; a read when a majority has confirmed the leader after it arrived
//! (read index, not a clock lease: no assumption about clocks) and everything committed before it is applied.
//! N3: the failure detector lives in the leader's memory; a new leader gives every OSD a full grace period.
//! N4: same configuration, durable state and events, same actions. Raft draws election timeouts at random; they are set
//! after each step to a function of {seed, id, term}.
//! Disk: durable.rs. Requests: requests.rs. Raft's Ready cycle: ready.rs. Detector: detector.rs. What moves: balance.rs. Jobs: work.rs, room.rs. What expires: bin.rs. Barriers and merges: passes.rs. Delays: slack.rs. Sums: ledger.rs. Bulk reads: reader.rs. The group's own nodes: members.rs, group.rs. Gateways and the levels of daemons: roster.rs. Upgrades: level.rs. Rollbacks: witnesses.rs, lost_log.rs.

mod balance;
mod bin;
mod config;
mod deferred_merges;
mod detector;
mod durable;
mod duties;
mod group;
mod idle;
mod keys;
mod ledger;
mod level;
mod locality;
mod lock_clock;
mod lost_log;
mod members;
mod merge_review;
mod mirror;
mod monitor;
mod passes;
mod pressure;
mod reader;
mod ready;
mod recovery;
mod requests;
mod room;
mod roster;
mod scrubs;
mod sites;
mod slack;
mod space;
mod starting;
mod witnesses;
mod work;

#[cfg(test)]
mod tests;

pub use ashlar_types::{DailyWindow, WindowError};
pub use config::{ConfigError, NodeConfig};
pub use durable::{DurableState, EntryKind, HardState, LogEntry, Persist, SnapshotRecord};
pub use members::Members;
pub use reader::{Reader, ReaderTask, is_bulk_read};

use crate::state::{ClusterState, FormatError};
use ashlar_types::capability::Secret;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest, OsdUsage};
use ashlar_types::view::ClusterView;
use ashlar_types::{BootId, Duration, Level, MdsId, OsdId, Revision, Tick};
use detector::Detector;
use mirror::LogMirror;
use raft::eraftpb::Message;
use raft::{RawNode, StateRole};
use raft_prost::Message as _;
use ready::DiskQueue;
use requests::Requests;

/// Changed volumes that enter the ledger in one tick. A request for the sums takes the rest.
const LEDGER_UPDATES_PER_TICK: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeEvent {
    /// The time that [`NodeAction::NextTimer`] asked for has come.
    Timer,
    /// `bytes` of [`NodeAction::Send`] at node `from`.
    RaftMessage { from: MdsId, bytes: Vec<u8> },
    /// Messages to this peer don't arrive. Optional: Raft finds out by itself, later.
    PeerUnreachable { peer: MdsId },
    /// This [`Persist`] of this life of the node, and so every earlier one, is durable.
    Persisted { token: u64 },
    /// Answered by exactly one [`NodeAction::Reply`] with the same id.
    Request { id: u64, request: ControlRequest },
    /// The same from a caller whom the audit trail can name.
    RequestBy { id: u64, request: ControlRequest, by: String },
    /// A peer's stream of messages began; its program supports this level.
    PeerLevel { peer: MdsId, level: Level },
    /// The same of an OSD's stream of heartbeats.
    OsdLevel { osd: OsdId, boot: BootId, level: Level },
    /// A leader has reported that the cluster is at [`Level::OLDEST`] or above, so this node merely lacks the raise (U4).
    RaiseReported,
    /// Seconds since 1970, about each second. Only what expires and what is stamped depends on it, nothing of the protocol; it may jump.
    WallClock { unix: u64 },
    /// Sent once a second, with the milliseconds since 1970: the leader records what has changed in the cluster.
    MonitorTimer { unix_ms: u64 },
    /// Random bytes that nobody else knows, first of all after each start, and new ones at any time. The keys, eras and
    /// identities of volumes that this node proposes are derived from them.
    Entropy(Secret),
    /// The heartbeat stream of an OSD process broke: starts detection, proves nothing.
    OsdConnectionLost { osd: OsdId, boot: BootId },
    /// The shell is this far behind with receiving messages. Repeated at least once a tick while that lasts.
    ReceivingLate { by: Duration },
    /// Heartbeats of these OSDs are in the shell's queue, the oldest for this long. An OSD sends nothing meanwhile.
    HeartbeatsQueued { osds: Vec<OsdId>, longest: Duration },
    /// The reader's answer to [`ReaderTask::Query`].
    Queried { id: u64, result: Box<Result<ControlReply, ControlError>> },
    /// The reader's answer to [`ReaderTask::Snapshot`].
    SnapshotEncoded { index: u64, data: Vec<u8> },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeAction {
    /// Make this durable, then say [`NodeEvent::Persisted`]. Each whole or not at all; in the order they are given.
    Persist(Persist),
    /// May be lost, late, doubled or out of order.
    Send {
        to: MdsId,
        bytes: Vec<u8>,
    },
    Reply {
        id: u64,
        result: Result<ControlReply, ControlError>,
    },
    /// [`MetadataNode::view_since`] has news.
    ViewChanged {
        revision: Revision,
    },
    /// Who leads, as far as this node knows. Watches are served by the leader only.
    LeaderChanged {
        leader: Option<MdsId>,
    },
    /// Ask this OSD for a heartbeat now: it is suspected, and its next one would be too late.
    Probe(OsdId),
    /// Give this to the [`Reader`], in order and without loss.
    Reader(ReaderTask),
    /// Say [`NodeEvent::Timer`] at this time. Replaces the one asked for before.
    NextTimer(Tick),
    /// The node cannot go on and ignores every later event; the process has to stop and say why.
    Failed(NodeError),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("the snapshot at index {index} is not readable: {source}")]
    Snapshot { index: u64, source: FormatError },
    #[error("the log entry at index {index} is not readable: {source}")]
    LogEntry { index: u64, source: FormatError },
    #[error("the log has a gap: expected index {expected}, found {found}")]
    Gap { expected: u64, found: u64 },
    #[error("the stored state belongs to cluster {found}, not to {expected}")]
    Cluster { expected: ashlar_types::ClusterId, found: ashlar_types::ClusterId },
    #[error("the log entry at index {index} is a membership change that this binary does not support")]
    Change { index: u64 },
    #[error(
        "{id} is a single-node group, but the configuration lists other nodes: {strangers:?}. Add them with `ashlar \
         mds add`, which explains how to start them"
    )]
    Strangers { id: MdsId, strangers: Vec<MdsId> },
    #[error(
        "{id} was removed from the metadata service and is stopping permanently; its data directory is no longer \
         needed"
    )]
    Removed { id: MdsId },
    #[error(
        "the leader {leader} lacks entry {index}, which this node has committed: it was elected by nodes whose data \
         directories are older. Keep this directory, and use it for \"Restoring the metadata\" in docs/guide/recover.md"
    )]
    LeaderOlder { leader: MdsId, index: u64 },
    #[error("raft: {0}")]
    Raft(String),
}

/// See the header of this file.
pub struct MetadataNode {
    config: NodeConfig,
    raft: RawNode<LogMirror>,
    state: ClusterState,
    disk: DiskQueue,
    requests: Requests,
    detector: Detector,
    lateness: slack::Lateness,
    ledger: ledger::Ledger,
    room: room::Room,
    pressure: pressure::Pressure,
    /// What the last backup that was read from this node covers.
    backup_read: Option<crate::state::Coverage>,
    has_reader: bool,
    wall: bin::Wall,
    lock_origin: Option<lock_clock::Origin>,
    rotation: keys::Rotation,
    passes: passes::Passes,
    duties: duties::Duties,
    idle: idle::IdleMirrors,
    deferred_merges: deferred_merges::DeferredMerges,
    merge_reviews: merge_review::MergeReviews,
    /// The time of the current step.
    now: Tick,
    recovery: recovery::Recovery,
    balance: balance::Balance,
    group: group::Group,
    roster: roster::Roster,
    scrubs: scrubs::Scrubs,
    site_watch: sites::SiteWatch,
    locality: locality::Locality,
    starting: starting::Starting,
    monitor: monitor::Monitor,
    witnesses: witnesses::Witnesses,
    /// The highest index that another node has called committed.
    committed_elsewhere: u64,
    /// `None` until the first event.
    next_tick: Option<Tick>,
    leader: Option<MdsId>,
    failed: bool,
}

impl std::fmt::Debug for MetadataNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MetadataNode")
            .field("id", &self.config.id)
            .field("term", &self.raft.raft.term)
            .field("role", &self.raft.raft.state)
            .field("applied", &self.disk.applied)
            .finish_non_exhaustive()
    }
}

impl MetadataNode {
    /// A node with what its disk holds: [`DurableState::bootstrap`] the first time, later what the [`Persist`]s made of it.
    /// Nothing happens until the first event.
    pub fn restore(config: NodeConfig, mut durable: DurableState) -> Result<MetadataNode, NodeError> {
        config.check()?;
        let state = durable.check(&config)?;
        let applied = durable.snapshot.index;
        let members = durable.snapshot.members.with_addresses(&config.peers);
        durable.snapshot.members = members.clone();
        let hard = durable.hard_state_within_log();
        let mirror = LogMirror::new(durable, hard);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raft = RawNode::new(&config.raft(applied), mirror, &logger).map_err(|e| NodeError::Raft(e.to_string()))?;
        let mut node = MetadataNode {
            raft,
            state,
            disk: DiskQueue::new(applied, hard),
            requests: Requests::default(),
            detector: Detector::default(),
            lateness: slack::Lateness::default(),
            ledger: ledger::Ledger::default(),
            room: room::Room::default(),
            pressure: pressure::Pressure::default(),
            backup_read: None,
            has_reader: false,
            wall: bin::Wall::default(),
            lock_origin: None,
            rotation: keys::Rotation::default(),
            passes: passes::Passes::default(),
            duties: duties::Duties::default(),
            idle: idle::IdleMirrors::default(),
            deferred_merges: deferred_merges::DeferredMerges::default(),
            merge_reviews: merge_review::MergeReviews::default(),
            now: Tick::default(),
            recovery: recovery::Recovery::default(),
            balance: balance::Balance::default(),
            group: group::Group::new(applied),
            roster: roster::Roster::default(),
            scrubs: scrubs::Scrubs::default(),
            site_watch: sites::SiteWatch::default(),
            locality: locality::Locality::default(),
            starting: starting::Starting::default(),
            monitor: monitor::Monitor::default(),
            witnesses: witnesses::Witnesses::default(),
            committed_elsewhere: 0,
            next_tick: None,
            leader: None,
            failed: false,
            config,
        };
        node.set_members(members, applied);
        node.set_election_timeout();
        Ok(node)
    }

    /// The only way in. Times never fall.
    pub fn step(&mut self, now: Tick, event: NodeEvent, actions: &mut Vec<NodeAction>) {
        if self.failed {
            return;
        }
        self.now = now;
        if self.next_tick.is_none() {
            self.start(now, actions);
        }
        self.lateness.own.observe(now - self.next_tick.unwrap_or(now));
        match event {
            NodeEvent::Timer => {}
            NodeEvent::RaftMessage { from, bytes } => self.on_raft_message(from, &bytes, actions),
            NodeEvent::PeerUnreachable { peer } => self.raft.report_unreachable(peer.0),
            NodeEvent::Persisted { token } => self.on_persisted(token, actions),
            NodeEvent::Request { id, request } => self.on_request(now, id, request, "anonymous".into(), actions),
            NodeEvent::RequestBy { id, request, by } => self.on_request(now, id, request, by, actions),
            NodeEvent::PeerLevel { peer, level } => self.on_peer_level(peer, level),
            NodeEvent::OsdLevel { osd, boot, level } => self.on_osd_level(osd, boot, level),
            NodeEvent::RaiseReported => self.roster.is_raise_reported = true,
            NodeEvent::Entropy(entropy) => self.rotation.entropy = Some(entropy),
            NodeEvent::WallClock { unix } => {
                self.on_wall_clock(unix);
                if self.is_leader() && self.state.is_behind_clock(unix) {
                    self.propose_own(crate::state::Command::ClockReached { now: unix });
                }
                self.schedule_scrubs(unix);
            }
            NodeEvent::MonitorTimer { unix_ms } => self.on_monitor_timer(now, unix_ms),
            NodeEvent::OsdConnectionLost { osd, boot } => self.detector.on_suspicion(&self.state, osd, boot),
            NodeEvent::ReceivingLate { by } => self.on_receiving_late(by),
            NodeEvent::HeartbeatsQueued { osds, longest } => {
                self.lateness.own.observe(longest);
                self.detector.on_queued(&osds);
            }
            NodeEvent::Queried { id, result } => self.reply(id, *result, actions),
            NodeEvent::SnapshotEncoded { index, data } => self.on_snapshot_encoded(index, data, actions),
        }
        if self.next_tick.is_none_or(|at| now >= at) {
            self.on_tick(now, actions);
        }
        actions.extend(self.detector.probes.drain(..).map(NodeAction::Probe));
        self.set_election_timeout();
        self.process_ready(actions);
        // A heartbeat that had to wait for Raft is only taken in `process_ready`.
        for (layer, blocks) in self.detector.block_changes.drain(..) {
            self.ledger.add_blocks(&self.state, layer, blocks);
        }
        self.set_election_timeout();
    }

    /// Whether this node believes that it leads. Another may have replaced it already: use it for hints only.
    pub fn is_leader(&self) -> bool {
        self.raft.raft.state == StateRole::Leader
    }

    pub fn id(&self) -> MdsId {
        self.config.id
    }

    /// The leader as far as this node knows.
    pub fn leader(&self) -> Option<MdsId> {
        self.leader
    }

    /// Raft's term: in each of them one node leads at most.
    pub fn term(&self) -> u64 {
        self.raft.raft.term
    }

    /// The time between heartbeats that this leader asks of OSDs. `None` stands for their default.
    pub fn heartbeat_period(&self) -> Option<Duration> {
        let extension = self.detector.period_extension();
        (extension > Duration::ZERO).then_some(Duration(detector::PERIOD_MIN.0 + extension.0))
    }

    /// The highest log index that this node knows to be committed.
    pub fn committed(&self) -> u64 {
        self.raft.raft.raft_log.committed
    }

    /// The highest log index that this node has applied.
    pub fn applied(&self) -> u64 {
        self.disk.applied
    }

    /// What this node has applied: never wrong, perhaps not the newest.
    pub fn state(&self) -> &ClusterState {
        &self.state
    }

    /// For watches: what this node knows to have changed after `revision`. Perhaps not the newest, but nothing in it is ever
    /// taken back.
    pub fn view_since(&self, revision: Revision) -> ClusterView {
        self.state.view_since(revision)
    }

    /// What OSDs last told of their space; the leader's memory only. Who has not heard yet that all that is free has to be wiped has all of that before it.
    pub fn osd_usage(&self) -> impl Iterator<Item = (OsdId, OsdUsage)> + '_ {
        self.detector.heard().filter_map(|(osd, heard)| {
            let mut usage = heard.usage?;
            if !self.state.has_heard_of_sweep(heard.view) {
                usage.unwiped = usage.unwiped.max(usage.total.saturating_sub(usage.used));
            }
            Some((osd, usage))
        })
    }

    fn start(&mut self, now: Tick, actions: &mut Vec<NodeAction>) {
        self.schedule_tick(now, actions);
        // A group of one has nobody to wait for.
        if self.group.members.is_alone(self.config.id) {
            self.campaign();
        }
    }

    fn campaign(&mut self) {
        // Refused where this node leads already or may not vote; then there is nothing to do.
        let _ = self.raft.campaign();
    }

    fn schedule_tick(&mut self, now: Tick, actions: &mut Vec<NodeAction>) {
        // A node that slept does not make up for the ticks it missed: nobody's silence is proven by its own.
        let next = now + self.config.tick;
        self.next_tick = Some(next);
        actions.push(NodeAction::NextTimer(next));
    }

    fn on_tick(&mut self, now: Tick, actions: &mut Vec<NodeAction>) {
        self.schedule_tick(now, actions);
        self.tick_raft();
        let span = if std::mem::take(&mut self.lateness.is_deaf) { Duration::ZERO } else { self.config.tick };
        self.requests.expire(now, actions);
        self.retry_snapshots();
        // U3. The detector's time stands still too, so after the raise every OSD has a full grace period (N3).
        if self.needs_finish() {
            return self.on_group_tick(now, actions);
        }
        self.on_key_tick(now);
        self.advance_locks(now);
        self.on_group_tick(now, actions);
        self.on_recovery_tick(now);
        if self.is_leader() && self.halted_by().is_none() {
            self.record_marks();
            self.propose_partial_passes();
            self.ledger.update(&mut self.state, LEDGER_UPDATES_PER_TICK);
            self.relieve_pressure();
            if std::mem::take(&mut self.detector.has_news) {
                self.judge_reserves();
            }
            self.watch_workers();
            let mut commands = self.detector.check(&self.state, span, self.lateness.own, &self.config);
            commands.extend(self.detector.rebalance(&self.state, &self.config));
            commands.extend(self.silent_shrinks());
            commands.extend(self.balance());
            commands.extend(self.review_locality());
            commands.extend(self.review_deferred_merges());
            commands.extend(self.review_merges());
            for command in commands {
                self.propose_own(command);
            }
            self.on_sites_tick();
        }
    }

    fn on_raft_message(&mut self, from: MdsId, bytes: &[u8], actions: &mut Vec<NodeAction>) {
        let Ok(mut message) = Message::decode(bytes) else {
            return;
        };
        let is_addressed = message.from == from.0 && message.to == self.config.id.0;
        if !is_addressed
            || !self.admits_program_of(from)
            || !self.admits(from, &message, actions)
            || !self.check_for_lost_log(&mut message, actions)
        {
            return;
        }
        self.take_heartbeat_stamp(&mut message);
        // An error is a message that this role or term has no use for.
        let _ = self.raft.step(message);
        self.keep_next_above_matched();
    }

    /// What raft 0.7.0 lacks and its repository has (#557): a late rejection must not move a follower's `next_idx` down to
    /// what it is known to have.
    fn keep_next_above_matched(&mut self) {
        for peer in self.group.members.ids() {
            if let Some(progress) = self.raft.raft.mut_prs().get_mut(peer.0) {
                progress.next_idx = progress.next_idx.max(progress.matched + 1);
            }
        }
    }

    /// A follower that was sent a snapshot gets nothing else until it answers; if it or its answer was lost, try again.
    fn retry_snapshots(&mut self) {
        if !self.is_leader() {
            self.disk.snapshot_waits.clear();
            return;
        }
        for peer in self.group.members.ids() {
            let sending = self.raft.raft.prs().get(peer.0).is_some_and(|p| p.state == raft::ProgressState::Snapshot);
            if !sending {
                self.disk.snapshot_waits.remove(&peer);
                continue;
            }
            let ticks = self.disk.snapshot_waits.entry(peer).or_insert(0);
            *ticks += 1;
            if *ticks > self.config.snapshot_resend_ticks {
                *ticks = 0;
                self.raft.report_snapshot(peer.0, raft::SnapshotStatus::Failure);
            }
        }
    }

    /// N4: replaces what Raft drew.
    fn set_election_timeout(&mut self) {
        let timeout = self.config.election_timeout_ticks(self.raft.raft.term) + self.raft_slack_ticks();
        self.raft.raft.set_randomized_election_timeout(timeout);
    }
}
