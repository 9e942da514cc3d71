//! U1 to U5: upgrades, in groups whose directories an earlier release has written.

use super::*;
use ashlar_types::Name;
use ashlar_types::capability::TlsScope;
use ashlar_types::history::{DiskEvidence, DiskMark, OsdProcess};
use ashlar_types::rng::Rng;
use std::collections::VecDeque;

const FINISH: ControlRequest = ControlRequest::LevelRaise { level: Level::NEWEST, force: false };
const FORCE: ControlRequest = ControlRequest::LevelRaise { level: Level::NEWEST, force: true };

type Answer = Result<ControlReply, ControlError>;

struct Machine {
    config: NodeConfig,
    disk: DurableState,
    running: Option<(MetadataNode, Reader)>,
    /// What its program tells the others that it supports.
    level: Level,
}

/// Messages, writes and the readers' work wait in one queue, so that a node can crash between any two of them.
struct Group {
    machines: BTreeMap<MdsId, Machine>,
    queue: VecDeque<(MdsId, NodeAction)>,
    now: Tick,
    answer: Option<Answer>,
}

fn process(osd: u32, boot: u64) -> Box<OsdProcess> {
    let (address, host) = (format!("h{osd}:1"), format!("h{osd}"));
    Box::new(OsdProcess { osd: OsdId(osd), boot: BootId(boot), address, host, capacity: 1 << 40 })
}

/// The log of a cluster with two OSDs that are up. From level 5, their disks are witnesses (R18).
fn history(level: Level) -> Vec<Command> {
    let has_marks = level >= Level(5);
    let mut log = Vec::from_iter(has_marks.then_some(Command::EraBegin { id: 9 }));
    for process in [process(1, 1), process(2, 1)] {
        log.push(Command::Request(ControlRequest::OsdCreate { host: process.host.clone() }));
        let (mark, reached) = (DiskMark::default(), DiskMark::default());
        log.push(match has_marks {
            true => Command::OsdStarted { process, mark, reached, hardware: None },
            false => Command::Request((*process).into()),
        });
    }
    log
}

impl Group {
    /// Stopped nodes with an empty snapshot at `level`, and a committed log that none of them has applied.
    fn stored(size: u64, level: Level, log: &[Command]) -> Group {
        let peers: BTreeMap<_, _> = (1..=size).map(|id| (MdsId(id), format!("host{id}:7400"))).collect();
        let machine = |id: &MdsId| {
            let config = NodeConfig::new(*id, peers.clone(), ClusterId(7), 7);
            let mut disk = DurableState::bootstrap(&config);
            disk.snapshot.data = ClusterState::at_level(ClusterId(7), level).encode().into();
            let entry = |(index, command): (u64, &Command)| LogEntry {
                index,
                term: 1,
                kind: EntryKind::Command,
                data: command.encode(),
            };
            disk.entries = (2..).zip(log).map(entry).collect();
            disk.hard_state.commit += log.len() as u64;
            (*id, Machine { config, disk, running: None, level: Level::NEWEST })
        };
        Group { machines: peers.keys().map(machine).collect(), queue: VecDeque::new(), now: Tick(1), answer: None }
    }

    fn at(size: u64, level: Level) -> Group {
        let mut group = Group::stored(size, level, &history(level));
        group.start_all();
        group
    }

    fn machine(&mut self, id: MdsId) -> &mut Machine {
        self.machines.get_mut(&id).expect("a member")
    }

    fn node(&mut self, id: MdsId) -> &mut MetadataNode {
        &mut self.machine(id).running.as_mut().expect("it runs").0
    }

    fn ids(&self) -> Vec<MdsId> {
        self.machines.keys().copied().collect()
    }

    fn leader(&self) -> Option<MdsId> {
        let nodes = self.machines.values().filter_map(|machine| machine.running.as_ref().map(|(node, _)| node));
        nodes.filter(|node| node.is_leader()).max_by_key(|node| node.term()).map(MetadataNode::id)
    }

    fn start(&mut self, id: MdsId) {
        let machine = self.machine(id);
        let mut node = MetadataNode::restore(machine.config.clone(), machine.disk.clone()).expect("readable");
        let reader = node.start_reader();
        machine.running = Some((node, reader));
        self.give(id, NodeEvent::Entropy(Secret([id.0 as u8; 32])));
    }

    /// Starts those that do not run, and leaves time for an election.
    fn start_all(&mut self) {
        for id in self.ids() {
            if self.machine(id).running.is_none() {
                self.start(id);
            }
        }
        self.pass(if self.machines.len() == 1 { 0 } else { 5000 });
    }

    fn crash(&mut self, id: MdsId) {
        self.machine(id).running = None;
        self.queue.retain(|(of, _)| *of != id);
    }

    fn give(&mut self, id: MdsId, event: NodeEvent) {
        let (now, mut actions) = (self.now, Vec::new());
        if let Some((node, _)) = &mut self.machine(id).running {
            node.step(now, event, &mut actions);
        }
        self.queue.extend(actions.into_iter().map(|action| (id, action)));
    }

    /// Carries out at most so many actions.
    fn work(&mut self, count: u64) {
        for _ in 0..count {
            let Some((id, action)) = self.queue.pop_front() else { return };
            match action {
                NodeAction::Persist(persist) => {
                    let token = persist.token;
                    self.machine(id).disk.apply(persist);
                    self.give(id, NodeEvent::Persisted { token });
                }
                NodeAction::Send { to, bytes } => {
                    let level = self.machine(id).level;
                    self.give(to, NodeEvent::PeerLevel { peer: id, level });
                    self.give(to, NodeEvent::RaftMessage { from: id, bytes });
                }
                NodeAction::Reader(task) => {
                    if let Some(event) = self.machine(id).running.as_mut().and_then(|(_, reader)| reader.step(task)) {
                        self.give(id, event);
                    }
                }
                NodeAction::Reply { result, .. } => self.answer = Some(result),
                NodeAction::Failed(error) => panic!("{id} failed: {error}"),
                _ => {}
            }
        }
    }

    fn pass(&mut self, ms: u64) {
        self.work(u64::MAX);
        for _ in 0..ms / 50 {
            self.now = self.now + Duration::from_millis(50);
            let unix_ms = 1_000_000 + self.now.0 / 1000;
            for id in self.ids() {
                self.give(id, NodeEvent::WallClock { unix: unix_ms / 1000 });
                self.give(id, NodeEvent::MonitorTimer { unix_ms });
            }
            self.work(u64::MAX);
        }
    }

    fn ask_node(&mut self, id: MdsId, request: ControlRequest) -> Answer {
        self.answer = None;
        self.give(id, NodeEvent::Request { id: 1, request });
        self.pass(0);
        self.answer.take().expect("answered")
    }

    fn ask(&mut self, request: ControlRequest) -> Answer {
        self.ask_node(self.leader().expect("one leads"), request)
    }

    fn refusal(&mut self, request: ControlRequest) -> String {
        self.ask(request).expect_err("refused").to_string()
    }

    /// Both OSDs start with this boot. The first waits for the second, and a new process for its predecessor's silence.
    fn start_osds(&mut self, boot: u64) {
        let start = |osd| ControlRequest::OsdStart {
            process: process(osd, boot),
            disk: Box::<DiskEvidence>::default(),
            hardware: None,
        };
        self.pass(50);
        let _ = self.ask(start(1));
        for osd in [2, 1] {
            self.ask(start(osd)).expect("registered");
        }
    }

    /// At level 7, with OSDs that have confirmed the metadata.
    fn serving() -> Group {
        let mut group = Group::at(1, Level::SEVEN);
        group.start_osds(1);
        group
    }

    fn tls(&mut self) -> TlsScope {
        self.node(MdsId(1)).view_since(Revision(0)).data_path.tls_scope()
    }

    /// U5: the node has a snapshot at `level`, and its log has none of the first `old` entries but the snapshot's own.
    fn assert_saved(&mut self, id: MdsId, level: Level, old: usize) {
        let DurableState { snapshot, entries, .. } = &self.machine(id).disk;
        assert_eq!(ClusterState::decode(&snapshot.data).expect("readable").level(), level, "{id}");
        assert!(entries.iter().all(|entry| entry.index > old as u64 + 1 || entry.index == snapshot.index), "{id}");
    }
}

#[test]
fn below_the_oldest_level_a_cluster_says_what_to_do_and_writes_nothing() {
    for level in [4, 5, 6].map(Level) {
        let mut group = Group::stored(3, level, &history(level));
        group.machines.values_mut().for_each(|machine| machine.config.snapshot_entries = 1);
        let before = group.machine(MdsId(1)).disk.clone();
        group.start_all();
        group.pass(10_000);
        for request in [ControlRequest::ServiceStatus, ControlRequest::MdsList, ControlRequest::LevelStatus] {
            group.ask(request).expect("answered");
        }
        let view = ControlRequest::ViewSince { revision: Revision(0) };
        let report = ControlRequest::OsdsUnreachable { osds: vec![OsdId(1)], revision: Revision(0) };
        for request in [
            view.clone(),
            report.clone(),
            ControlRequest::OsdStart { process: process(1, 2), disk: Box::default(), hardware: None },
            ControlRequest::pool_create(Name::new("p").expect("a name"), 1, None, None),
            ControlRequest::MdsRemove { node: MdsId(3) },
            ControlRequest::LevelRaise { level: Level::SEVEN, force: true },
        ] {
            assert_eq!(group.ask(request), Err(ControlError::needs_finish(level)));
        }
        let follower = group.ids().into_iter().find(|id| Some(*id) != group.leader()).expect("there are three");
        for request in [view, report] {
            assert!(matches!(group.ask_node(follower, request), Err(ControlError::NotLeader { leader: Some(_) })));
        }
        for Machine { disk, .. } in group.machines.values() {
            let (old, new) = disk.entries.split_at(before.entries.len());
            assert_eq!((&disk.snapshot, old), (&before.snapshot, &before.entries[..]));
            assert!(new.iter().all(|entry| entry.data.is_empty() && entry.kind == EntryKind::Command), "{new:?}");
        }
    }
}

#[test]
fn the_raise_needs_no_osd_and_is_followed_by_the_era_and_then_the_certificates() {
    for level in [4, 5, 6].map(Level) {
        let mut group = Group::at(1, level);
        group.node(MdsId(1)).config.has_certificates = Some(true);
        let raised_at = group.node(MdsId(1)).applied() + 1;
        assert_eq!(group.ask(FINISH), Ok(ControlReply::Done { revision: Revision(raised_at + 2) }));
        let view = group.node(MdsId(1)).view_since(Revision(0));
        assert_eq!(view.data_path.eras.last().map(|era| era.since), Some(Revision(raised_at + 1)));
        assert!(view.has_level(Level::NEWEST) && group.tls() == TlsScope::BetweenHosts);
        group.assert_saved(MdsId(1), Level::NEWEST, history(level).len());
    }
}

#[test]
fn silence_from_before_the_raise_counts_against_no_osd() {
    let mut group = Group::at(1, Level(6));
    group.pass(60_000);
    group.ask(FINISH).expect("raised");
    group.pass(1000);
    assert_eq!(group.node(MdsId(1)).state().osds_up().count(), 2);
    let create = ControlRequest::OsdCreate { host: "h3".into() };
    assert_eq!(group.ask(create.clone()), Err(ControlError::Busy), "R18: no disk has agreed yet");
    group.start_osds(2);
    group.ask(create).expect("the disks have agreed");
}

#[test]
fn a_restored_backup_of_an_old_level_is_raised_and_served() {
    for level in [4, 5, 6].map(Level) {
        let mut group = Group::stored(1, level, &history(level));
        let machine = group.machine(MdsId(1));
        let backup = machine.disk.newest_state(&machine.config).expect("readable");
        let (restored, _) = backup.restored(&[], 1_000).expect("no survey contradicts it");
        machine.disk = DurableState::restored(&machine.config, &restored);
        group.start_all();
        assert_eq!(group.ask(ControlRequest::PoolList), Err(ControlError::needs_finish(level)));
        group.ask(FINISH).expect("raised");
        group.assert_saved(MdsId(1), Level::NEWEST, 0);
        group.start_osds(2);
    }
}

#[test]
fn logs_of_different_lengths_are_raised_alike_also_on_a_node_that_was_down() {
    let log = history(Level(6));
    let mut group = Group::stored(3, Level(6), &log);
    for (missing, machine) in group.machines.values_mut().enumerate() {
        machine.disk.entries.truncate(log.len() - missing);
        machine.disk.hard_state.commit = 2;
    }
    group.start(MdsId(1));
    group.start(MdsId(2));
    group.pass(5000);
    assert!(group.refusal(FINISH).contains("mds.3 cannot be reached"));
    group.ask(FORCE).expect("forced");
    group.start_all();
    let state = group.node(MdsId(1)).state().encode();
    for id in group.ids() {
        assert_eq!(group.node(id).state().encode(), state, "{id}");
        assert_eq!(group.node(id).state().osds_known().count(), 2);
        group.assert_saved(id, Level::NEWEST, log.len());
    }
}

#[test]
fn a_raise_that_the_previous_release_has_logged_is_saved_when_it_is_replayed() {
    let mut log = history(Level(6));
    log.push(Command::Request(ControlRequest::LevelRaise { level: Level::SEVEN, force: false }));
    let mut group = Group::stored(1, Level(6), &log);
    group.start_all();
    group.assert_saved(MdsId(1), Level::SEVEN, log.len());
    group.ask(ControlRequest::PoolList).expect("served");
}

#[test]
fn crashes_around_a_raise_lose_neither_it_nor_its_snapshots() {
    for seed in 0..60 {
        let (mut rng, level) = (Rng::new(seed), Level(4 + seed as u32 % 4));
        // Without witnesses, so that the raise from level 7 waits for no OSD either.
        let log = history(Level(4));
        let mut group = Group::stored(3, level, &log);
        group.start_all();
        group.give(group.leader().expect("one leads"), NodeEvent::Request { id: 1, request: FORCE });
        for _ in 0..3 {
            group.work(rng.below(30));
            group.crash(MdsId(rng.between(1, 3)));
        }
        let was_acknowledged = matches!(group.answer, Some(Ok(_)));
        group.start_all();
        let leader = group.leader().expect("one leads");
        assert!(!was_acknowledged || group.node(leader).state().level() == Level::NEWEST, "seed {seed}");
        group.ask(FORCE).expect("raised, now or before");
        group.pass(500);
        group.ids().into_iter().for_each(|id| group.assert_saved(id, Level::NEWEST, log.len()));
    }
}

#[test]
fn below_the_oldest_level_a_node_does_not_talk_to_older_programs() {
    for old in [Level(6), Level::SEVEN] {
        let mut group = Group::stored(3, Level(6), &history(Level(6)));
        group.start(MdsId(1));
        let before = group.machine(MdsId(1)).disk.clone();
        let msg_type = MessageType::MsgHeartbeat.into();
        let bytes = Message { msg_type, from: 2, to: 1, term: 5, ..Message::default() }.encode_to_vec();
        let heartbeat = NodeEvent::RaftMessage { from: MdsId(2), bytes };
        group.give(MdsId(1), heartbeat.clone());
        group.give(MdsId(1), NodeEvent::PeerLevel { peer: MdsId(2), level: old });
        for _ in 0..100 {
            group.now = group.now + Duration::from_millis(50);
            group.give(MdsId(1), heartbeat.clone());
        }
        assert!(!group.queue.iter().any(|(_, action)| matches!(action, NodeAction::Send { to: MdsId(2), .. })));
        group.pass(0);
        assert_eq!(group.machine(MdsId(1)).disk, before);
        assert!(group.node(MdsId(1)).old_peers().eq([(MdsId(2), old)]));

        // The node was down during the raise to level 7. Only the previous release can be running that cluster.
        group.give(MdsId(1), NodeEvent::RaiseReported);
        group.give(MdsId(1), heartbeat);
        assert_eq!(group.node(MdsId(1)).leader(), (old == Level::SEVEN).then_some(MdsId(2)));
    }
}

#[test]
fn an_old_node_that_runs_holds_an_old_cluster_even_against_force() {
    let mut group = Group::stored(3, Level(6), &history(Level(6)));
    group.machine(MdsId(3)).level = Level::SEVEN;
    group.start_all();
    assert!(group.refusal(FORCE).contains("mds.3 must be restarted"));
    group.crash(MdsId(3));
    group.pass(6000);
    group.ask(FORCE).expect("it is stopped");
}

#[test]
fn a_request_of_a_higher_level_waits_for_the_raise() {
    let mut group = Group::serving();
    assert!(group.refusal(ControlRequest::DataTlsReset).contains("needs level 8"));
    for osd in [1, 2].map(OsdId) {
        group.give(MdsId(1), NodeEvent::OsdLevel { osd, boot: BootId(1), level: Level::NEWEST });
    }
    group.ask(FINISH).expect("all are new");
    group.assert_saved(MdsId(1), Level::NEWEST, history(Level::SEVEN).len());
    group.ask(ControlRequest::DataTlsReset).expect("known by now");
}

#[test]
fn an_old_daemon_holds_the_level_even_against_force() {
    let mut group = Group::serving();
    for osd in [1, 2].map(OsdId) {
        group.give(MdsId(1), NodeEvent::OsdLevel { osd, boot: BootId(1), level: Level::SEVEN });
    }
    assert!(group.refusal(FORCE).contains("osd.1, osd.2 must be restarted"));
}

#[test]
fn a_silent_daemon_holds_the_level_unless_forced() {
    let mut group = Group::serving();
    assert!(group.refusal(FINISH).contains("--force"));
    group.ask(FORCE).expect("forced");
    assert_eq!(group.node(MdsId(1)).state().level(), Level::NEWEST);
}

#[test]
fn the_raise_to_level_8_turns_tls_between_hosts_on_if_all_daemons_have_certificates() {
    for (has_certificates, scope) in
        [(Some(true), TlsScope::BetweenHosts), (Some(false), TlsScope::Off), (None, TlsScope::Off)]
    {
        let mut group = Group::serving();
        group.node(MdsId(1)).config.has_certificates = has_certificates;
        group.ask(ControlRequest::DataTlsSet { on: false }).expect("as it is");
        group.pass(100);
        assert_eq!(group.tls(), TlsScope::Off);
        group.ask(FORCE).expect("raised");
        assert_eq!(group.tls(), scope);
    }
}

#[test]
fn the_default_of_tls_follows_the_certificates_and_yields_to_the_operator() {
    let mut group = Group::serving();
    group.ask(FORCE).expect("raised");
    for (has_certificates, request, scope) in [
        (Some(true), ControlRequest::DataTlsReset, TlsScope::BetweenHosts),
        (None, ControlRequest::PoolList, TlsScope::BetweenHosts),
        (Some(false), ControlRequest::PoolList, TlsScope::Off),
        (Some(false), ControlRequest::DataTlsSet { on: false }, TlsScope::Off),
        (Some(true), ControlRequest::PoolList, TlsScope::Off),
        (Some(true), ControlRequest::DataTlsSet { on: true }, TlsScope::Everywhere),
        (Some(true), ControlRequest::DataTlsReset, TlsScope::BetweenHosts),
    ] {
        group.node(MdsId(1)).config.has_certificates = has_certificates;
        group.pass(2000);
        group.ask(request.clone()).expect("accepted");
        assert_eq!(group.tls(), scope, "{has_certificates:?}, {request:?}");
    }
}
