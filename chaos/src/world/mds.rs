//! Metadata nodes: the core, and a disk that keeps what was persisted and forgets what was not, a write batch at a time.

use super::{Happening, Input, Process, World, keys, planted};
use crate::clock::{Instant, MS};
use crate::features::Feature;
use crate::net::ProcId;
use crate::plant::Plant;
use crate::run::Reason;
use ashlar_mds_core::node::{
    DurableState, MetadataNode, NodeAction, NodeConfig, NodeEvent, Persist, Reader, ReaderTask,
};
use ashlar_mds_core::state::ClusterState;
use ashlar_types::control::{ControlReply, ControlRequest, VolumeInfo};
use ashlar_types::rng::mix;
use ashlar_types::view::PgConfig;
use ashlar_types::{Level, MdsId};
use std::collections::{BTreeMap, VecDeque};

/// Long enough for the node to apply further entries meanwhile.
const READER_DELAY_MAX: Instant = 20 * MS;

#[derive(Debug)]
pub struct MdsProcess {
    pub process: Process,
    pub(super) config: NodeConfig,
    pub(super) node: Option<MetadataNode>,
    reader: Option<Reader>,
    /// What the reader has yet to do, in order.
    reader_tasks: VecDeque<ReaderTask>,
    pub(super) durable: DurableState,
    /// Waits for the disk, in order.
    unsynced: Vec<Persist>,
    /// The batch that the disk is writing: happens whole or not at all.
    syncing: Vec<Persist>,
    /// Who waits for the answer to which request.
    waiting: BTreeMap<u64, (ProcId, u32, u64)>,
    pub(super) last_request: u64,
}

impl World {
    pub(super) fn make_mds(&mut self) {
        let peers: BTreeMap<MdsId, String> =
            (1..=self.shape.mds_nodes).map(|n| (MdsId(n), format!("mds.{n}"))).collect();
        for id in peers.keys() {
            let mut config = NodeConfig::new(*id, peers.clone(), self.cluster, self.rng.next_u64());
            // Several times in one simulation.
            config.worker_silence_max = ashlar_types::Duration::from_millis(800);
            // Snapshots often enough to be part of the simulation.
            config.snapshot_entries = self.rng.between(20, 400);
            config.log_entries_kept = self.rng.between(5, 100);
            self.hurry_placement(&mut config);
            self.hurry_keys(&mut config);
            config.is_witness = self.shape.sites.is_some() && *id == crate::net::sites::WITNESS;
            let process = Process::new(self.new_clock());
            let mut durable = DurableState::bootstrap(&config);
            if self.shape.features.has(Feature::Raise) {
                durable.snapshot.data = ClusterState::at_level(self.cluster, Level::SEVEN).encode().into();
            }
            let node = MdsProcess {
                process,
                config,
                node: None,
                reader: None,
                reader_tasks: VecDeque::new(),
                durable,
                unsynced: Vec::new(),
                syncing: Vec::new(),
                waiting: BTreeMap::new(),
                last_request: 0,
            };
            self.mds.insert(*id, node);
        }
        peers.keys().for_each(|id| self.queue.put(0, Happening::StartMds(*id)));
    }

    pub(super) fn start_mds(&mut self, id: MdsId) {
        let Some(mds) = self.mds.get_mut(&id).filter(|m| !m.process.is_up) else { return };
        mds.process.begin();
        let entropy = keys::entropy(&mds.config, mds.process.life);
        match MetadataNode::restore(mds.config.clone(), mds.durable.clone()) {
            Ok(mut node) => {
                mds.reader = self.shape.has_reader.then(|| node.start_reader());
                mds.node = Some(node);
            }
            Err(error) => return self.fail(Reason::Stopped(format!("{id} cannot start: {error}"))),
        }
        self.trace(|| format!("{id} starts"));
        self.step_mds(id, NodeEvent::Entropy(entropy));
    }

    /// The process is killed, or its machine loses power: for a log that is synced before it counts these are the same, but for
    /// what was on its way to the disk.
    pub fn crash_mds(&mut self, id: MdsId) {
        let Some(mds) = self.mds.get_mut(&id).filter(|m| m.process.is_up) else { return };
        mds.process.end();
        (mds.node, mds.reader) = (None, None);
        mds.reader_tasks.clear();
        mds.waiting.clear();
        mds.unsynced.clear();
        let batch = std::mem::take(&mut mds.syncing);
        if self.rng.permille(500) {
            batch.into_iter().for_each(|persist| mds.durable.apply(persist));
        }
        self.stats.crashes += 1;
        self.trace(|| format!("{id} crashes"));
        self.net.on_process_end(self.now, ProcId::Mds(id), false);
    }

    pub fn restart_mds_in(&mut self, id: MdsId, span: Instant) {
        self.queue.put(self.now + span, Happening::StartMds(id));
    }

    pub(super) fn on_mds_input(&mut self, id: MdsId, input: Input) {
        self.report_levels(id, &input);
        match input {
            Input::Wake(_) => {
                self.step_mds(id, NodeEvent::Timer);
                self.keep_keys(id);
                self.report_mds_hosts(id);
            }
            Input::Raft { from, bytes } => self.step_mds(id, NodeEvent::RaftMessage { from, bytes }),
            Input::Persisted { token } => {
                let mds = self.mds.get_mut(&id).expect("inputs are for processes that exist");
                std::mem::take(&mut mds.syncing).into_iter().for_each(|persist| mds.durable.apply(persist));
                self.step_mds(id, NodeEvent::Persisted { token });
                self.sync_mds(id);
            }
            Input::ReaderDone => {
                let mds = self.mds.get_mut(&id).expect("inputs are for processes that exist");
                let task = mds.reader_tasks.pop_front().expect("each task has one such input");
                if let Some(event) = mds.reader.as_mut().and_then(|reader| reader.step(task)) {
                    self.step_mds(id, event);
                }
            }
            Input::Request { from, life, call, mut request } => {
                if self.plant == Some(Plant::ScratchKept) {
                    self.mistaken.mistake(&mut request);
                }
                self.liveness.on_request(&request);
                let mds = self.mds.get_mut(&id).expect("inputs are for processes that exist");
                mds.last_request += 1;
                let number = mds.last_request;
                mds.waiting.insert(number, (from, life, call));
                self.step_mds(id, NodeEvent::Request { id: number, request: *request });
            }
            _ => {}
        }
    }

    pub(super) fn step_mds(&mut self, id: MdsId, event: NodeEvent) {
        let now = self.tick_of(ProcId::Mds(id));
        let Some(node) = self.mds.get_mut(&id).and_then(|m| m.node.as_mut()) else { return };
        let mut actions = Vec::new();
        node.step(now, event, &mut actions);
        for action in actions {
            self.on_mds_action(id, action);
        }
    }

    fn on_mds_action(&mut self, id: MdsId, action: NodeAction) {
        match action {
            NodeAction::Persist(persist) => {
                self.mds.get_mut(&id).expect("it has just acted").unsynced.push(persist);
                self.sync_mds(id);
            }
            NodeAction::Send { to, bytes } => self.send_raft(id, to, bytes),
            NodeAction::Reply { id: number, mut result } => {
                let mds = self.mds.get_mut(&id).expect("it has just acted");
                let Some((to, life, call)) = mds.waiting.remove(&number) else {
                    return self.noted.unclaimed_replies.extend(result.map(|reply| (number, reply)));
                };
                result = result.and_then(|reply| self.unlock(id, reply));
                if self.plant == Some(Plant::UnfencedMove) {
                    let open = self.process(to).and_then(|process| process.calls.get(&call));
                    let is_move = open.is_some_and(|c| matches!(c.request, ControlRequest::MoveAttachment { .. }));
                    self.untold.withhold(is_move, &mut result);
                }
                self.feign_coding(&mut result);
                if let (Some(Plant::StaleCopyElected), Ok(ControlReply::View(view))) = (self.plant, &mut result) {
                    planted::lower_min_size(view);
                }
                if self.process(to).is_some_and(|p| p.life == life) {
                    self.send_answer(id, to, call, result);
                }
            }
            NodeAction::ViewChanged { .. } if self.is_metadata_old() => {}
            NodeAction::ViewChanged { .. } => self.learn_truth(id),
            NodeAction::LeaderChanged { leader } => self.trace(|| format!("{id} sees {leader:?} lead")),
            NodeAction::Probe(osd) => {
                let (from, to) = (ProcId::Mds(id), ProcId::Osd(osd));
                if !self.net.is_cut(from, to) {
                    let at = self.now + self.net.delay(from, to);
                    self.put(at, to, Input::Probe);
                }
            }
            NodeAction::Reader(task) => {
                self.mds.get_mut(&id).expect("it has just acted").reader_tasks.push_back(task);
                self.put(self.now + mix(self.now) % READER_DELAY_MAX, ProcId::Mds(id), Input::ReaderDone);
            }
            NodeAction::NextTimer(tick) => self.wake_at(ProcId::Mds(id), tick),
            NodeAction::Failed(error) => self.fail(Reason::Stopped(format!("{id}: {error}"))),
        }
    }

    /// As the daemon does with RocksDB: all that waits is one synced write batch, one at a time, and only its last part is told of.
    /// Unlike there, the node hears of other things meanwhile.
    fn sync_mds(&mut self, id: MdsId) {
        let delay = self.rng.delay(self.shape.disk_flush);
        let mds = self.mds.get_mut(&id).expect("it has just acted");
        let Some(token) = mds.unsynced.last().map(|p| p.token).filter(|_| mds.syncing.is_empty()) else { return };
        mds.syncing = std::mem::take(&mut mds.unsynced);
        self.put(self.now + delay, ProcId::Mds(id), Input::Persisted { token });
    }

    /// May be lost, doubled, or overtaken by later ones.
    fn send_raft(&mut self, from: MdsId, to: MdsId, bytes: Vec<u8>) {
        if self.net.is_cut(ProcId::Mds(from), ProcId::Mds(to)) || self.rng.permille(5) {
            return;
        }
        if self.rng.permille(5) {
            let at = self.now + self.net.delay(ProcId::Mds(from), ProcId::Mds(to)) + self.rng.below(300 * MS);
            self.put(at, ProcId::Mds(to), Input::Raft { from, bytes: bytes.clone() });
        }
        let at = self.now + self.net.delay(ProcId::Mds(from), ProcId::Mds(to));
        self.put(at, ProcId::Mds(to), Input::Raft { from, bytes });
    }

    fn learn_truth(&mut self, id: MdsId) {
        let Some(node) = self.mds.get(&id).and_then(|m| m.node.as_ref()) else { return };
        if self.shape.sites.is_some() && node.is_leader() {
            node.state().assert_invariants();
        }
        let mut news = node.view_since(self.truth.revision);
        if self.plant == Some(Plant::StaleCopyElected) {
            planted::lower_min_size(&mut news);
        }
        if news.revision > self.truth.revision {
            self.stats.elections += self.liveness.on_view(&self.truth, &news);
        }
        for config in news.pgs.values() {
            self.stats.epochs += 1;
            self.configs.insert((config.pg, config.epoch), config.clone());
        }
        self.judge_scrubs(&news);
        let with_former = |new: &PgConfig| (new.clone(), self.truth.pgs.get(&new.pg).map(|old| old.min_size));
        let changed: Vec<_> = news.pgs.values().map(with_former).collect();
        self.truth.apply(news);
        self.check_min_sizes(&changed);
        self.trace(|| "the view changes".to_owned());
    }

    pub fn mds_leader(&self) -> Option<MdsId> {
        let leaders = self.mds.values().filter_map(|m| m.node.as_ref()).filter(|node| node.is_leader());
        leaders.max_by_key(|node| node.term()).map(MetadataNode::id)
    }

    /// The state of each running node.
    pub(super) fn states(&self) -> impl Iterator<Item = &ClusterState> {
        self.mds.values().filter_map(|m| m.node.as_ref()).map(MetadataNode::state)
    }

    /// Volumes that exist, by the node that has applied most.
    pub(super) fn newest_state(&self) -> Option<&ClusterState> {
        self.states().max_by_key(|state| state.applied()).filter(|_| !self.is_metadata_old())
    }

    /// A snapshot must hold the whole state, including the jobs and barriers that faults have left unfinished.
    pub(super) fn check_state_encoding(&self) -> Result<(), Reason> {
        let Some(state) = self.newest_state() else { return Ok(()) };
        match ClusterState::decode(&state.encode()) {
            Ok(decoded) if decoded == *state => Ok(()),
            other => Err(Reason::Stores(format!("a metadata snapshot does not hold the state: {:?}", other.err()))),
        }
    }

    /// The sums that a leader keeps must equal those that are computed anew.
    pub(super) fn check_ledgers(&mut self) {
        let nodes = self.mds.values_mut().filter_map(|mds| mds.node.as_mut());
        nodes.filter(|node| node.is_leader()).for_each(MetadataNode::assert_ledger);
    }

    pub(super) fn volumes_alive(&self) -> Vec<VolumeInfo> {
        match self.newest_state().and_then(|state| state.query(&ControlRequest::VolumeList)) {
            Some(Ok(ControlReply::Volumes(volumes))) => volumes,
            _ => Vec::new(),
        }
    }
}
