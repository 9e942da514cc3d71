//! A leader that is late, or that has many OSDs.

use super::*;
use ashlar_types::control::OsdHeartbeat;

const MS: u64 = 1000;

/// A leader without followers, whose disk takes no time.
struct Leader {
    node: MetadataNode,
    now: u64,
    probed: Vec<OsdId>,
    /// How many requests it was too busy for.
    busy: usize,
}

impl Leader {
    fn with_osds(count: u32) -> Leader {
        let config = NodeConfig::new(MdsId(1), BTreeMap::from([(MdsId(1), "host1:7400".to_owned())]), ClusterId(1), 7);
        let node = MetadataNode::restore(config.clone(), DurableState::bootstrap(&config)).expect("its own state");
        let mut leader = Leader { node, now: MS, probed: Vec::new(), busy: 0 };
        leader.give(NodeEvent::Timer);
        for osd in (1..=count).map(OsdId) {
            let (host, address) = (format!("h{}", osd.0 / 20), format!("a:{}", osd.0));
            leader.ask(ControlRequest::OsdCreate { host: host.clone() });
            leader.ask(ControlRequest::OsdRegister { osd, boot: BootId(1), address, host, capacity: 1 << 40 });
            leader.beat(osd.0);
        }
        leader
    }

    fn give(&mut self, event: NodeEvent) {
        let mut events = vec![event];
        while let Some(event) = events.pop() {
            let mut actions = Vec::new();
            self.node.step(Tick(self.now), event, &mut actions);
            for action in actions {
                match action {
                    NodeAction::Persist(persist) => events.push(NodeEvent::Persisted { token: persist.token }),
                    NodeAction::Reply { result: Err(ControlError::Busy), .. } => self.busy += 1,
                    NodeAction::Reply { result, .. } => assert!(result.is_ok(), "{result:?}"),
                    NodeAction::Probe(osd) => self.probed.push(osd),
                    _ => {}
                }
            }
        }
    }

    fn ask(&mut self, request: ControlRequest) {
        self.give(NodeEvent::Request { id: 1, request });
    }

    fn beat(&mut self, osd: u32) {
        let (suspects, usage, view, layers, perf) = Default::default();
        let (osd, boot) = (OsdId(osd), BootId(1));
        self.ask(ControlRequest::OsdHeartbeat(OsdHeartbeat { osd, boot, suspects, usage, view, layers, perf }));
    }

    /// These OSDs send a heartbeat in each tick meanwhile.
    fn pass(&mut self, ms: u64, heard: &[u32]) {
        for _ in 0..ms / 50 {
            self.now += 50 * MS;
            self.give(NodeEvent::Timer);
            heard.iter().for_each(|osd| self.beat(*osd));
        }
    }

    /// For how many milliseconds the third OSD can be silent.
    fn silence_borne(&mut self) -> u64 {
        let began = self.now;
        self.beat(3);
        while self.node.state().is_up(OsdId(3)) {
            assert!(self.now - began < 10_000 * MS, "the slack is bounded");
            self.pass(50, &[1, 2]);
        }
        let borne = (self.now - began) / MS;
        self.pass(500, &[1, 2, 3]);
        assert!(self.node.state().is_up(OsdId(3)));
        borne
    }
}

#[test]
fn a_leader_that_was_late_bears_a_longer_silence_for_a_while() {
    let mut leader = Leader::with_osds(3);
    assert_eq!((leader.silence_borne(), leader.node.heartbeat_period()), (1500, None));
    leader.now += 1000 * MS;
    assert!((2500..3500).contains(&leader.silence_borne()));
    assert!(leader.node.heartbeat_period().is_some(), "it asks for fewer heartbeats");
    leader.pass(30_000, &[1, 2, 3]);
    assert_eq!((leader.silence_borne(), leader.node.heartbeat_period()), (1500, None));
}

#[test]
fn time_in_which_the_leader_receives_nothing_is_no_silence() {
    let mut leader = Leader::with_osds(3);
    for waited in (50..30_000).step_by(50) {
        leader.give(NodeEvent::ReceivingLate { by: Duration::from_millis(waited) });
        leader.pass(50, &[]);
    }
    assert_eq!(leader.node.state().osds_up().count(), 3);
}

#[test]
fn an_osd_whose_heartbeat_is_queued_stays_up_and_hides_no_dead_one() {
    let mut leader = Leader::with_osds(3);
    for waited in (50..10_000).step_by(50) {
        leader.give(NodeEvent::HeartbeatsQueued { osds: vec![OsdId(2)], longest: Duration::from_millis(waited) });
        leader.pass(50, &[1]);
    }
    assert_eq!([1, 2, 3].map(|osd| leader.node.state().is_up(OsdId(osd))), [true, true, false]);
}

#[test]
fn a_large_cluster_sends_fewer_heartbeats_and_a_suspected_osd_is_asked_for_one() {
    let mut leader = Leader::with_osds(1200);
    leader.pass(50, &[]);
    assert_eq!(leader.node.heartbeat_period(), Some(Duration::from_millis(500)));
    assert_eq!(leader.node.osd_report_period(), Duration::from_millis(4504));
    (7..=8).for_each(|osd| leader.give(NodeEvent::OsdConnectionLost { osd: OsdId(osd), boot: BootId(1) }));
    assert_eq!(leader.probed, [OsdId(7), OsdId(8)]);
    leader.beat(7);
    leader.pass(350, &[]);
    let is_up = |osd| leader.node.state().is_up(OsdId(osd));
    assert_eq!((is_up(7), is_up(8), is_up(9)), (true, false, true));
}

#[test]
fn a_large_cluster_waits_longer_when_most_osds_are_silent_but_not_when_half_are() {
    let up_after = |ms, heard: u32| {
        let mut leader = Leader::with_osds(100);
        leader.pass(ms, &Vec::from_iter(1..=heard));
        leader.node.state().osds_up().count()
    };
    assert_eq!([up_after(1600, 50), up_after(6000, 30), up_after(7000, 30)], [50, 100, 30]);
}

#[test]
fn a_herd_of_snapshots_waits_for_the_osds_and_its_barriers_share_one_entry() {
    let mut leader = Leader::with_osds(3);
    let name = |number: u32| ashlar_types::Name::new(&format!("n{number}")).expect("a good name");
    let snapshot = |of| ControlRequest::SnapshotCreate { volume: name(of), name: name(0), taken_at: 0, thin: false };
    leader.ask(ControlRequest::pool_create(name(0), 1, None, None));
    for number in 0..600 {
        let (name, provision) = (name(number), Provision::Thin);
        leader.ask(ControlRequest::VolumeCreate { name, size: 512, pool: None, provision, wipe_freed: false });
        leader.ask(snapshot(number));
    }
    assert_eq!((leader.node.view_since(Revision(0)).barriers.len(), leader.busy), (512, 88));
    // Barriers that are stuck do not hold up other volumes for long.
    leader.pass(10_100, &[1, 2, 3]);
    leader.ask(snapshot(599));
    let (barriers, before) = (leader.node.view_since(Revision(0)).barriers, leader.node.applied());
    assert_eq!((barriers.len(), leader.busy), (513, 88));
    let barriers = Pass::group(barriers.into_iter().map(|barrier| (barrier.id, barrier.pgs)));
    leader.ask(ControlRequest::Passed(Box::new(PassReport { barriers, merges: Vec::new() })));
    assert_eq!((leader.node.view_since(Revision(0)).barriers.len(), leader.node.applied() - before), (0, 1));
}

#[test]
fn a_reader_answers_a_list_from_the_state_at_the_time_of_the_request() {
    let config = NodeConfig::new(MdsId(1), BTreeMap::from([(MdsId(1), "host1:7400".to_owned())]), ClusterId(1), 7);
    let mut node = MetadataNode::restore(config.clone(), DurableState::bootstrap(&config)).expect("its own state");
    let (mut reader, mut tasks, mut replies) = (node.start_reader(), Vec::new(), Vec::new());
    let name = |name: &str| ashlar_types::Name::new(name).expect("a good name");
    let create = |volume| ControlRequest::VolumeCreate {
        name: name(volume),
        size: 512,
        pool: None,
        provision: Provision::Thin,
        wipe_freed: false,
    };
    let (osd, boot) = (OsdId(1), BootId(1));
    let requests = [
        ControlRequest::OsdCreate { host: "h".into() },
        ControlRequest::OsdRegister { osd, boot, address: "a:1".into(), host: "h".into(), capacity: 1 },
        ControlRequest::pool_create(name("p"), 1, None, None),
        create("before"),
        ControlRequest::VolumeList,
        create("after"),
    ];
    let requests = (0..).zip(requests).map(|(id, request)| NodeEvent::Request { id, request });
    let mut events: Vec<NodeEvent> = requests.collect();
    events.reverse();
    events.push(NodeEvent::Timer);
    while let Some(event) = events.pop() {
        let mut actions = Vec::new();
        node.step(Tick(1), event, &mut actions);
        for action in actions {
            match action {
                NodeAction::Persist(persist) => events.push(NodeEvent::Persisted { token: persist.token }),
                NodeAction::Reader(task) => tasks.push(task),
                NodeAction::Reply { id, .. } => replies.push(id),
                _ => {}
            }
        }
    }
    assert_eq!(replies, [0, 1, 2, 3, 5], "the list has held nothing up");
    let answers: Vec<NodeEvent> = tasks.into_iter().filter_map(|task| reader.step(task)).collect();
    let [NodeEvent::Queried { id: 4, result }] = &answers[..] else { panic!("{answers:?}") };
    let Ok(ControlReply::Volumes(listed)) = &**result else { panic!("{result:?}") };
    assert_eq!(listed.iter().map(|volume| volume.name.as_str()).collect::<Vec<_>>(), ["before"]);
}
