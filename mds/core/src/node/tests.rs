//! Tests that look inside; groups of nodes from outside are in tests/group.rs.

use super::*;
use crate::state::Command;
use ashlar_types::ClusterId;
use ashlar_types::control::{AttachMode, Pass, PassReport, Provision};
use ashlar_types::job::JobState;
use raft::eraftpb::MessageType;
use std::collections::BTreeMap;

mod levels;
mod overload;
mod primaries;

fn config() -> NodeConfig {
    let peers: BTreeMap<_, _> = (1..=3).map(|id| (MdsId(id), format!("host{id}:7400"))).collect();
    NodeConfig::new(MdsId(1), peers, ClusterId(1), 7)
}

fn node() -> MetadataNode {
    let config = config();
    let durable = DurableState::bootstrap(&config);
    MetadataNode::restore(config, durable).expect("its own state")
}

/// raft 0.7.0 lacks #557; without the guard `next_idx` is 2 here.
#[test]
fn a_late_rejection_does_not_move_next_below_matched() {
    let mut node = node();
    let mut actions = Vec::new();
    node.raft.raft.become_candidate();
    node.raft.raft.become_leader();
    node.step(Tick(1), NodeEvent::Timer, &mut actions);
    let progress = node.raft.raft.mut_prs().get_mut(2).expect("a peer");
    progress.become_probe();
    (progress.matched, progress.next_idx) = (5, 6);
    let rejection = Message {
        msg_type: MessageType::MsgAppendResponse.into(),
        from: 2,
        to: 1,
        term: node.raft.raft.term,
        index: 5,
        reject: true,
        reject_hint: 1,
        ..Message::default()
    };
    let bytes = rejection.encode_to_vec();
    node.step(Tick(2), NodeEvent::RaftMessage { from: MdsId(2), bytes }, &mut actions);
    let progress = node.raft.raft.prs().get(2).expect("a peer");
    assert!(progress.next_idx > progress.matched, "{progress:?}");
}

#[test]
fn messages_for_others_and_garbage_are_dropped() {
    let mut node = node();
    let mut actions = Vec::new();
    node.step(Tick(1), NodeEvent::Timer, &mut actions);
    actions.clear();
    let vote = |from, to| {
        let kind = MessageType::MsgRequestVote.into();
        let message = Message { msg_type: kind, from, to, term: 9, index: 99, log_term: 9, ..Message::default() };
        message.encode_to_vec()
    };
    let garbage = vec![0xff; 40];
    for (from, bytes) in [(MdsId(2), vote(3, 1)), (MdsId(2), vote(2, 3)), (MdsId(2), garbage)] {
        node.step(Tick(2), NodeEvent::RaftMessage { from, bytes }, &mut actions);
    }
    assert_eq!(actions, []);
    node.step(Tick(3), NodeEvent::RaftMessage { from: MdsId(2), bytes: vote(2, 1) }, &mut actions);
    assert!(matches!(&actions[..], [NodeAction::Persist(p)] if p.hard_state.vote == 2), "N1: {actions:?}");
    let NodeAction::Persist(persist) = actions.remove(0) else { panic!("seen above") };
    node.step(Tick(4), NodeEvent::Persisted { token: persist.token }, &mut actions);
    assert!(matches!(&actions[..], [NodeAction::Send { to: MdsId(2), .. }]), "N1: {actions:?}");
}

#[test]
fn a_snapshot_that_is_not_readable_is_not_taken() {
    let mut node = node();
    let mut actions = Vec::new();
    node.step(Tick(1), NodeEvent::Timer, &mut actions);
    let mut message =
        Message { msg_type: MessageType::MsgSnapshot.into(), from: 2, to: 1, term: 3, ..Message::default() };
    let snapshot = message.mut_snapshot();
    let packed = |cluster| members::pack(&Members::voting(&config().peers), &ClusterState::new(cluster).encode());
    snapshot.data = packed(ClusterId(2));
    let metadata = snapshot.mut_metadata();
    (metadata.index, metadata.term) = (50, 2);
    metadata.mut_conf_state().voters = vec![1, 2, 3];
    let state = node.state().clone();
    let bytes = message.encode_to_vec();
    node.step(Tick(2), NodeEvent::RaftMessage { from: MdsId(2), bytes }, &mut actions);
    message.mut_snapshot().data = vec![1, 2, 3];
    let bytes = message.encode_to_vec();
    node.step(Tick(3), NodeEvent::RaftMessage { from: MdsId(2), bytes }, &mut actions);
    assert_eq!(*node.state(), state);
    message.mut_snapshot().data = packed(ClusterId(1));
    let bytes = message.encode_to_vec();
    node.step(Tick(4), NodeEvent::RaftMessage { from: MdsId(2), bytes }, &mut actions);
    let installed =
        |a: &NodeAction| matches!(a, NodeAction::Persist(p) if p.snapshot.as_ref().is_some_and(|s| s.index == 50));
    assert!(actions.iter().any(installed), "{actions:?}");
}

#[test]
fn a_state_that_does_not_fit_is_refused() {
    let good = DurableState::bootstrap(&config());
    let restore = |change: &dyn Fn(&mut NodeConfig, &mut DurableState)| {
        let (mut config, mut durable) = (config(), good.clone());
        change(&mut config, &mut durable);
        MetadataNode::restore(config, durable).map(|_| ()).expect_err("refused")
    };
    let entry = |index| LogEntry { index, term: 1, kind: EntryKind::Command, data: vec![] };
    let alone = Members::voting(&BTreeMap::from([(MdsId(1), "host1:7400".to_owned())]));
    assert!(matches!(restore(&|c, _| c.cluster = ClusterId(9)), NodeError::Cluster { .. }));
    let strangers = restore(&|_, d| d.snapshot.members = alone.clone());
    assert!(matches!(strangers, NodeError::Strangers { strangers, .. } if strangers == [MdsId(2), MdsId(3)]));
    assert!(matches!(
        restore(&|_, d| std::sync::Arc::make_mut(&mut d.snapshot.data)[9] ^= 1),
        NodeError::Snapshot { .. }
    ));
    assert!(matches!(restore(&|_, d| d.entries = vec![entry(3)]), NodeError::Gap { expected: 2, found: 3 }));
    assert!(matches!(restore(&|_, d| d.entries = vec![entry(2), entry(4)]), NodeError::Gap { expected: 3, .. }));
    assert!(matches!(restore(&|c, _| c.id = MdsId(4)), NodeError::Config(_)));
    assert!(matches!(restore(&|c, _| c.tick = ashlar_types::Duration::ZERO), NodeError::Config(_)));
}

#[test]
fn an_entry_that_is_not_readable_stops_the_node() {
    let peers = BTreeMap::from([(MdsId(1), "host:7400".to_owned())]);
    let config = NodeConfig::new(MdsId(1), peers, ClusterId(1), 7);
    let mut durable = DurableState::bootstrap(&config);
    durable.entries = vec![LogEntry { index: 2, term: 1, kind: EntryKind::Command, data: b"nonsense!".to_vec() }];
    durable.hard_state.commit = 2;
    let mut node = MetadataNode::restore(config, durable).expect("the log is read as it is applied");
    let mut actions = Vec::new();
    node.step(Tick(1), NodeEvent::Timer, &mut actions);
    assert!(matches!(actions.last(), Some(NodeAction::Failed(NodeError::LogEntry { index: 2, .. }))), "{actions:?}");
    actions.clear();
    node.step(Tick(9_000_000), NodeEvent::Timer, &mut actions);
    assert_eq!(actions, []);
}

#[test]
fn nobody_else_leads_a_group_of_one() {
    let (mut node, mut give) = alone_with_a_bin("00:00-24:00");
    let term = node.term();
    for kind in [MessageType::MsgRequestVote, MessageType::MsgHeartbeat, MessageType::MsgAppend] {
        let message = Message { msg_type: kind.into(), from: 2, to: 1, term: term + 5, ..Message::default() };
        give(&mut node, NodeEvent::RaftMessage { from: MdsId(2), bytes: message.encode_to_vec() });
    }
    assert!(node.is_leader() && node.term() == term, "whoever says so has begun another group");
}

#[test]
fn too_many_requests_are_told_to_come_later() {
    let (mut node, _) = alone_with_a_bin("00:00-24:00");
    let mut actions = Vec::new();
    // Nothing is persisted from here on, so every request stays undecided.
    for id in 0..5000 {
        let request = ControlRequest::OsdCreate { host: "h".into() };
        node.step(Tick(100_000), NodeEvent::Request { id, request }, &mut actions);
    }
    let busy = |a: &&NodeAction| matches!(a, NodeAction::Reply { result: Err(ControlError::Busy), .. });
    assert_eq!(actions.iter().filter(busy).count(), 5000 - 4096);
    actions.clear();
    node.step(Tick(5_100_001), NodeEvent::Timer, &mut actions);
    let undecided = |a: &&NodeAction| matches!(a, NodeAction::Reply { result: Err(ControlError::Undecided), .. });
    assert_eq!(actions.iter().filter(undecided).count(), 4096);
}

#[test]
fn keys_age_while_the_service_runs_and_by_no_clock() {
    let (mut node, mut give) = alone_with_a_bin("00:00-24:00");
    node.config.key_period = ashlar_types::Duration::from_millis(1000);
    let mut run = |node: &mut MetadataNode, event, millis| {
        give(node, event);
        (0..millis).for_each(|_| give(node, NodeEvent::Timer));
        node.state().keys().cloned().expect("it has keys")
    };
    let first = run(&mut node, NodeEvent::Entropy(Secret([7; 32])), 100);
    for unix in [1_000 + 3_600, 0, 4_000_000_000] {
        assert_eq!(run(&mut node, NodeEvent::WallClock { unix }, 100), first);
    }
    let second = run(&mut node, NodeEvent::Timer, 1000);
    assert_eq!(second, first.rotated(second.next));
    assert!(![first.previous, first.current, first.next].contains(&second.next));
    let last = node.raft.raft.raft_log.last_index();
    node.step(Tick(7 * 24 * 3_600_000_000), NodeEvent::Timer, &mut Vec::new());
    assert_eq!(node.raft.raft.raft_log.last_index(), last, "a week in which it stood still doesn't count");
}

/// A group of one whose disk writes at once, with a volume in the bin from 1,000 s on, for 100 s by its own clock.
fn alone_with_a_bin(window: &str) -> (MetadataNode, impl FnMut(&mut MetadataNode, NodeEvent)) {
    let peers = BTreeMap::from([(MdsId(1), "host1:7400".to_owned())]);
    let config = NodeConfig {
        bin_window: window.parse().expect("a window"),
        ..NodeConfig::new(MdsId(1), peers, ClusterId(1), 7)
    };
    let durable = DurableState::bootstrap(&config);
    let mut node = MetadataNode::restore(config, durable).expect("its own state");
    let mut now = 0;
    let mut give = move |node: &mut MetadataNode, event| {
        let mut events = vec![event];
        while let Some(event) = events.pop() {
            now += 1000;
            let mut actions = Vec::new();
            node.step(Tick(now), event, &mut actions);
            for action in actions {
                match action {
                    NodeAction::Persist(persist) => events.push(NodeEvent::Persisted { token: persist.token }),
                    NodeAction::Reply { result, .. } => assert!(result.is_ok(), "{result:?}"),
                    _ => {}
                }
            }
        }
    };
    give(&mut node, NodeEvent::Timer);
    give(&mut node, NodeEvent::WallClock { unix: 1_000 });
    let name = || ashlar_types::Name::new("v").expect("a good name");
    let (osd, boot) = (OsdId(1), BootId(1));
    let requests = [
        ControlRequest::OsdCreate { host: "h".into() },
        ControlRequest::OsdRegister { osd, boot, address: "a:1".into(), host: "h".into(), capacity: 1 },
        ControlRequest::pool_create(name(), 1, None, None),
        ControlRequest::VolumeCreate {
            name: name(),
            size: 512,
            pool: None,
            provision: Provision::Thin,
            wipe_freed: false,
        },
        // Whose clock is far behind.
        ControlRequest::VolumeToBin { name: name(), with_snapshots: false, retention: Some(100), at: 5 },
    ];
    for (id, request) in (0..).zip(requests) {
        give(&mut node, NodeEvent::Request { id, request });
    }
    (node, give)
}

#[test]
fn what_has_expired_by_the_leaders_clock_is_purged() {
    let (mut node, mut give) = alone_with_a_bin("00:00-24:00");
    give(&mut node, NodeEvent::WallClock { unix: 1_099 });
    assert_eq!(node.state().bin_usage(), (1, 512), "it was put in at 1,000 s, whoever said what");
    give(&mut node, NodeEvent::WallClock { unix: 1_101 });
    assert_eq!(node.state().bin_usage().0, 1, "looked just before");
    give(&mut node, NodeEvent::WallClock { unix: 1_104 });
    assert_eq!(node.state().bin_usage().0, 0);
}

#[test]
fn a_step_of_the_clock_leaves_a_volume_its_time_in_the_bin() {
    const YEAR: u64 = 365 * 24 * 3600;
    // The times that the clock shows, and when the volume then expires.
    let cases: [(&[u64], u64); 3] =
        [(&[YEAR], YEAR + 100), (&[1_040, YEAR], YEAR + 60), (&[1_040, YEAR, 1_050], 1_110)];
    for (times, expiry) in cases {
        let (mut node, mut give) = alone_with_a_bin("00:00-24:00");
        let secure_purge = ControlRequest::BinPurgeExpired { volume: ashlar_types::VolumeId(1), secure: true };
        for unix in times.iter().copied().chain([expiry - 5]) {
            give(&mut node, NodeEvent::WallClock { unix });
            give(&mut node, NodeEvent::Request { id: 100, request: secure_purge.clone() });
            assert_eq!(node.state().bin_usage().0, 1, "at {unix} of {times:?}");
        }
        assert_eq!(ClusterState::decode(&node.state().encode()).as_ref(), Ok(node.state()));
        give(&mut node, NodeEvent::WallClock { unix: expiry });
        assert_eq!(node.state().bin_usage().0, 0, "{times:?}");
    }
}

#[test]
fn a_lock_ends_by_the_time_that_the_leader_has_run_and_by_no_wall_clock() {
    use ashlar_types::lock::{LockMode, LockRule, LockTime};
    let (mut node, mut give) = alone_with_a_bin("00:00-24:00");
    let snapshot: ashlar_types::DiskName = "v@s".parse().expect("a name");
    let (volume, name) = (snapshot.volume.clone(), snapshot.snapshot.clone().expect("a snapshot"));
    let (rule, at) = (LockRule { mode: LockMode::Compliance, seconds: 1 }, LockTime { running: 1 << 40, unix: 0 });
    for request in [
        ControlRequest::BinRestore { volume: ashlar_types::VolumeId(1), name: None },
        ControlRequest::SnapshotCreate { volume, name, taken_at: 0, thin: false },
        ControlRequest::SnapshotLock { snapshots: vec![snapshot], rule, at },
    ] {
        give(&mut node, NodeEvent::Request { id: 9, request });
    }
    assert_eq!(node.state().lock_time(), LockTime { running: 0, unix: 1_000 }, "the caller's time counts for nothing");
    let is_locked = |node: &MetadataNode| {
        let list = node.state().query(&ControlRequest::LockList { volume: None, after: None });
        matches!(list, Some(Ok(ControlReply::Locks(page))) if !page.snapshots.is_empty())
    };
    // Each event takes a millisecond.
    (1..900).for_each(|step| give(&mut node, NodeEvent::WallClock { unix: step * 3_000 }));
    assert!(is_locked(&node));
    (0..1_500).for_each(|_| give(&mut node, NodeEvent::Timer));
    assert!(!is_locked(&node));
}

#[test]
fn what_has_expired_waits_for_the_window() {
    let (mut node, mut give) = alone_with_a_bin("01:00-02:00");
    for (unix, left) in [(3_599, 1), (7_200, 1), (86_400 + 3_599, 1), (86_400 + 3_600, 0)] {
        give(&mut node, NodeEvent::WallClock { unix });
        assert_eq!(node.state().bin_usage().0, left, "at {unix}");
    }
}

#[test]
fn what_is_purged_as_expired_is_so_by_the_leaders_clock() {
    for secure in [false, true] {
        let (mut node, mut give) = alone_with_a_bin("01:00-02:00");
        let request = ControlRequest::BinPurgeExpired { volume: ashlar_types::VolumeId(1), secure };
        let ask = |id| NodeEvent::Request { id, request: request.clone() };
        give(&mut node, NodeEvent::WallClock { unix: 1_099 });
        give(&mut node, ask(100));
        assert_eq!(node.state().bin_usage().0, 1, "it is kept for a second more");
        give(&mut node, NodeEvent::WallClock { unix: 1_100 });
        give(&mut node, ask(101));
        assert_eq!(node.state().bin_usage().0, 0, "whether or not the window is open");
        let Some(Ok(ControlReply::Wipes(wipes))) = node.state().query(&ControlRequest::WipeList) else {
            panic!("a read")
        };
        assert_eq!(
            wipes.iter().map(|wipe| wipe.asked_at).collect::<Vec<_>>(),
            if secure { vec![1_100] } else { vec![] }
        );
        give(&mut node, ask(102));
    }
}

#[test]
fn a_job_whose_worker_is_silent_is_told_as_waiting() {
    let (mut node, mut give) = alone_with_a_bin("00:00-24:00");
    let name = || ashlar_types::Name::new("e").expect("a good name");
    let create = ControlRequest::VolumeCreate {
        name: name(),
        size: 512,
        pool: None,
        provision: Provision::Thin,
        wipe_freed: false,
    };
    let set = ControlRequest::VolumeSet { name: name(), provision: Provision::Eager };
    give(&mut node, NodeEvent::Request { id: 200, request: create });
    // What OSDs have told is no matter here: the state alone makes it eager.
    node.propose_own(Command::Request(set));
    give(&mut node, NodeEvent::Timer);
    let take = ControlRequest::JobTake { gateway: "g".into(), boot: BootId(5), shrinks_only: false };
    give(&mut node, NodeEvent::Request { id: 201, request: take });
    let jobs = |node: &MetadataNode| match node.state().query(&ControlRequest::JobList) {
        Some(Ok(ControlReply::Jobs(jobs))) => node.with_silent_workers(jobs),
        other => panic!("{other:?}"),
    };
    let told = jobs(&node).remove(0);
    assert_eq!((told.state, told.gateway.as_deref()), (JobState::Running, Some("g")));
    // So long that a tick is due each time, and only ticks count.
    let patience = node.config.worker_silence_max.as_micros() / node.config.tick.as_micros();
    for _ in 0..=patience {
        node.next_tick = Some(Tick(0));
        give(&mut node, NodeEvent::Timer);
    }
    let told = jobs(&node).remove(0);
    assert_eq!((told.state, told.gateway, told.paused), (JobState::Waiting, None, false));
    assert!(told.waits_for.is_some());
}

#[test]
fn what_all_have_passed_is_one_entry_and_one_change_of_the_view() {
    let (mut node, mut give) = alone_with_a_bin("00:00-24:00");
    let name = |name: &str| ashlar_types::Name::new(name).expect("a good name");
    let create = ControlRequest::VolumeCreate {
        name: name("e"),
        size: 1 << 30,
        pool: None,
        provision: Provision::Thin,
        wipe_freed: false,
    };
    let snapshot =
        |s: &str| ControlRequest::SnapshotCreate { volume: name("e"), name: name(s), taken_at: 0, thin: false };
    give(&mut node, NodeEvent::Request { id: 300, request: create });
    give(&mut node, NodeEvent::Request { id: 301, request: snapshot("s1") });
    let barrier = |node: &MetadataNode| node.view_since(Revision(0)).barriers.into_iter().last().expect("it waits");
    let tell = |barrier: u64, pgs: &[ashlar_types::PgId]| {
        let report = PassReport { barriers: Pass::group([(barrier, pgs.to_vec())]), merges: Vec::new() };
        NodeEvent::Request { id: 302, request: ControlRequest::Passed(Box::new(report)) }
    };
    let first = barrier(&node);
    let (some, rest) = first.pgs.split_at(first.pgs.len() / 2);
    let before = (node.disk.applied, node.state().view_revision());
    give(&mut node, tell(first.id, some));
    give(&mut node, tell(first.id, some));
    assert_eq!((node.disk.applied, node.state().view_revision()), before, "it is kept in memory");
    give(&mut node, tell(first.id, rest));
    assert_eq!(node.disk.applied, before.0 + 1);
    assert_eq!(node.state().barrier_waits_for(first.id), None);
    give(&mut node, tell(first.id, rest));
    assert_eq!(node.disk.applied, before.0 + 1, "of a barrier that was passed nothing is written");

    give(&mut node, NodeEvent::Request { id: 303, request: snapshot("s2") });
    let second = barrier(&node);
    give(&mut node, tell(second.id, &second.pgs[1..]));
    // Each event takes a millisecond.
    (0..250).for_each(|_| give(&mut node, NodeEvent::Timer));
    assert_eq!(node.state().barrier_waits_for(second.id), Some(&second.pgs[..1]), "it is told of who is late");
    give(&mut node, tell(second.id, &second.pgs[..1]));
    assert_eq!(node.state().barrier_waits_for(second.id), None);
}

#[test]
fn a_shrink_is_offered_to_the_gateway_with_the_volume_and_fails_when_that_is_silent() {
    let (mut node, mut give) = alone_with_a_bin("00:00-24:00");
    let name = || ashlar_types::Name::new("s").expect("a good name");
    let (gateway, mode, read_only) = ("g".to_owned(), AttachMode::Exclusive, false);
    let requests = [
        ControlRequest::VolumeCreate {
            name: name(),
            size: 1 << 20,
            pool: None,
            provision: Provision::Thin,
            wipe_freed: false,
        },
        ControlRequest::Attach { name: name().into(), gateway, mode, read_only, policy: Box::default() },
        ControlRequest::ShrinkStart { name: name(), size: 512, force: false },
    ];
    for (id, request) in (200..).zip(requests) {
        give(&mut node, NodeEvent::Request { id, request });
    }
    let job = |node: &MetadataNode| match node.state().query(&ControlRequest::JobList) {
        Some(Ok(ControlReply::Jobs(mut jobs))) => jobs.remove(0),
        other => panic!("{other:?}"),
    };
    let take = |gateway: &str| ControlRequest::JobTake { gateway: gateway.into(), boot: BootId(5), shrinks_only: true };
    give(&mut node, NodeEvent::Request { id: 210, request: take("h") });
    assert_eq!(job(&node).gateway, None);
    give(&mut node, NodeEvent::Request { id: 211, request: take("g") });
    assert_eq!((job(&node).gateway.as_deref(), job(&node).state), (Some("g"), JobState::Running));
    let session = node.state().shrinks().next().expect("it is under way").1;
    let patience = node.config.worker_silence_max.as_micros() / node.config.tick.as_micros();
    let mut rest = |node: &mut MetadataNode, ticks: u64| {
        for _ in 0..ticks {
            node.next_tick = Some(Tick(0));
            give(node, NodeEvent::Timer);
        }
    };
    rest(&mut node, patience - 1);
    node.on_worker_heard(session);
    rest(&mut node, patience - 1);
    assert_eq!(job(&node).state, JobState::Running, "it was heard of in between");
    rest(&mut node, 2);
    let told = job(&node);
    assert_eq!((told.state, told.gateway), (JobState::Failed, None));
    assert!(told.trouble.is_some_and(|why| why.contains("not responded for 10 s")));
}

#[test]
fn an_osd_that_has_not_heard_of_a_volume_that_wipes_has_all_its_free_space_to_wipe() {
    let (mut node, mut give) = alone_with_a_bin("00:00-24:00");
    let name = || ashlar_types::Name::new("w").expect("a good name");
    let create = ControlRequest::VolumeCreate {
        name: name(),
        size: 512,
        pool: None,
        provision: Provision::Thin,
        wipe_freed: false,
    };
    give(&mut node, NodeEvent::Request { id: 200, request: create });
    let beat = |view| {
        let usage = Box::new(OsdUsage { total: 100, used: 30, ..OsdUsage::default() });
        let (osd, boot, suspects, layers) = (OsdId(1), BootId(1), vec![], vec![]);
        let perf = ashlar_types::perf::PerfReport::new();
        let heartbeat = ashlar_types::control::OsdHeartbeat { osd, boot, suspects, usage, view, layers, perf };
        NodeEvent::Request { id: 201, request: ControlRequest::OsdHeartbeat(heartbeat) }
    };
    let unwiped = |node: &MetadataNode| node.osd_usage().map(|(_, usage)| usage.unwiped).collect::<Vec<_>>();
    let before = node.state().view_revision();
    give(&mut node, beat(before));
    assert_eq!(unwiped(&node), [0], "there is no such volume");
    let set = ControlRequest::VolumeSetWipeFreed { names: vec![name()], on: true };
    give(&mut node, NodeEvent::Request { id: 202, request: set });
    assert_eq!(unwiped(&node), [70]);
    give(&mut node, beat(before));
    assert_eq!(unwiped(&node), [70]);
    let now = node.state().view_revision();
    give(&mut node, beat(now));
    assert_eq!(unwiped(&node), [0], "it knows, and says so");
}
