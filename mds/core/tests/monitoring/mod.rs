//! Reports, the registry of daemons and events, in a group of three nodes.

use super::*;
use ControlRequest as R;
use ashlar_types::VolumeId;
use ashlar_types::control::Provision;
use ashlar_types::monitoring::DaemonState::{Silent, Stopped, Up};
use ashlar_types::monitoring::*;

/// A group whose daemons report once a second.
struct Monitored {
    group: Group,
    /// The wall clock at tick 0.
    epoch_ms: u64,
}

/// `Monitored::pass` adds the time to `unix_ms`.
fn report(id: &str, boot: u64) -> DaemonReport {
    let info = DaemonInfo { host: "host".into(), ..DaemonInfo::default() };
    DaemonReport::new(id.parse().unwrap(), BootId(boot), info, 0)
}

impl Monitored {
    fn new() -> Monitored {
        let group = Group::new(3, 1, |config| config.snapshot_entries = 5);
        let mut cluster = Monitored { group, epoch_ms: 1_800_000_000_000 };
        cluster.ask(create_osd());
        cluster.pass(1, &[]);
        cluster
    }

    fn ask(&mut self, request: R) -> ControlReply {
        self.group.request(request).unwrap()
    }

    fn pass(&mut self, seconds: u64, reports: &[DaemonReport]) {
        for _ in 0..seconds {
            let leader = self.group.wait_for_leader();
            let unix_ms = self.epoch_ms + self.group.now.0 / 1000;
            for report in reports {
                let report = DaemonReport { unix_ms: unix_ms + report.unix_ms, ..report.clone() };
                self.group.send_request(leader, R::DaemonReport(Box::new(report)));
            }
            for node in (1..=3).map(MdsId) {
                self.group.step(node, NodeEvent::WallClock { unix: unix_ms / 1000 });
                self.group.step(node, NodeEvent::MonitorTimer { unix_ms });
            }
            for _ in 0..10 {
                for osd in reports.iter().filter(|report| report.id.kind == DaemonKind::Osd) {
                    self.group.send_request(leader, heartbeat(1, osd.boot.0, vec![]));
                }
                self.group.run(Duration::from_millis(100));
            }
        }
    }

    fn restart_all(&mut self) {
        (1..=3).for_each(|node| self.group.crash(MdsId(node)));
        (1..=3).for_each(|node| self.group.start(MdsId(node)));
    }

    fn status(&mut self) -> MonitorStatus {
        let ControlReply::Monitor(status) = self.ask(R::MonitorStatus) else { panic!("wrong reply") };
        *status
    }

    fn daemon(&mut self, id: &str) -> Option<DaemonStatus> {
        self.status().daemons.into_iter().find(|daemon| daemon.id.to_string() == id)
    }

    fn state(&mut self, id: &str) -> Option<DaemonState> {
        self.daemon(id).map(|daemon| daemon.state)
    }

    fn events(&mut self, subject: &str) -> Vec<String> {
        let request = R::EventList { cursor: EventCursor::NEWEST, limit: 1000 };
        let ControlReply::Events(page) = self.ask(request) else { panic!("wrong reply") };
        page.events.into_iter().filter(|event| event.subject == subject).map(|event| event.kind).collect()
    }
}

#[test]
fn a_new_leader_notices_a_vanished_daemon_and_an_operator_can_forget_it() {
    let mut cluster = Monitored::new();
    let forget = R::DaemonForget { daemon: "api.a".parse().unwrap() };
    cluster.pass(2, &[report("api.a", 1)]);
    assert!(matches!(cluster.group.request(forget.clone()), Err(ControlError::WrongState(_))));
    cluster.restart_all();
    cluster.pass(7, &[]);
    assert_eq!(cluster.state("api.a"), Some(Up));
    cluster.pass(5, &[]);
    assert_eq!(cluster.daemon("api.a").map(|it| (it.state, it.info.host)), Some((Silent, "host".into())));
    cluster.pass(1, &[report("api.a", 2)]);
    cluster.pass(1, &[report("api.a", 3)]);
    cluster.pass(7, &[]);
    cluster.ask(forget);
    cluster.pass(2, &[]);
    assert_eq!(cluster.state("api.a"), None);
    assert_eq!(cluster.events("api.a"), ["api_up", "api_down", "api_up", "api_restarted", "api_down"]);
}

#[test]
fn the_last_fragmentation_of_a_known_osd_is_kept() {
    use ashlar_types::OsdId;
    use ashlar_types::control::{Fragmentation, OsdReport};
    let mut cluster = Monitored::new();
    let mut fragmentation = Fragmentation::default();
    for extents in [7, 3] {
        fragmentation.data_extents = extents;
        cluster.ask(R::OsdReport(Box::new(OsdReport::new(OsdId(1), fragmentation))));
    }
    let unknown = cluster.group.request(R::OsdReport(Box::new(OsdReport::new(OsdId(999), fragmentation))));
    assert!(matches!(unknown, Err(ControlError::NotFound { .. })), "{unknown:?}");
    cluster.pass(7, &[]);
    assert_eq!(Vec::from_iter(cluster.status().fragmentation), [(OsdId(1), fragmentation)]);
}

#[test]
fn a_report_supplies_missing_drives_and_the_statistics_of_a_cache() {
    use ashlar_types::OsdId;
    use ashlar_types::control::{CacheReport, OsdReport};
    let mut cluster = Monitored::new();
    let mut report = Box::new(OsdReport::new(OsdId(1), Default::default()));
    report.hardware.cache = ["bad\nid".into()].into();
    assert!(matches!(cluster.group.request(R::OsdReport(report.clone())), Err(ControlError::Invalid(_))));
    report.hardware.cache = ["ssd".into()].into();
    for cache in [Some(CacheReport::new(Default::default(), Some(true), Some(3))), None] {
        report.cache = cache;
        cluster.ask(R::OsdReport(report.clone()));
        assert_eq!(cluster.status().caches.get(&OsdId(1)).copied(), cache);
    }
    cluster.pass(1, &[]);
    cluster.restart_all();
    cluster.pass(7, &[]);
    assert_eq!(cluster.status().hardware[&OsdId(1)], report.hardware);
}

#[test]
fn a_path_report_is_shown_until_it_is_no_longer_repeated() {
    let mut cluster = Monitored::new();
    let of = |from: &str| {
        let drops_large_packets = vec![ashlar_types::OsdId(2)];
        PathReport { from: from.parse().unwrap(), drops_large_packets, slow: vec![], stuck: vec![] }
    };
    cluster.ask(R::PathReport(Box::new(of("osd.1"))));
    let unknown = cluster.group.request(R::PathReport(Box::new(of("gateway.unknown"))));
    assert!(matches!(unknown, Err(ControlError::NotFound { .. })), "{unknown:?}");
    cluster.pass(2, &[]);
    assert_eq!(cluster.status().paths, [of("osd.1")]);
    cluster.pass(5, &[]);
    assert!(cluster.status().paths.is_empty());
}

#[test]
fn the_leader_records_the_new_address_of_a_follower() {
    let mut cluster = Monitored::new();
    let leader = cluster.group.wait_for_leader();
    let follower = MdsId(leader.0 % 3 + 1);
    let mut moved = report(&follower.to_string(), 1);
    moved.info.address = "moved:7400".into();
    cluster.group.crash(follower);
    cluster.group.machines.get_mut(&follower).unwrap().config.peers.insert(follower, moved.info.address.clone());
    cluster.group.start(follower);
    cluster.pass(2, &[moved]);
    let ControlReply::MdsNodes(nodes) = cluster.ask(R::MdsList) else { panic!("wrong reply") };
    assert_eq!(nodes.iter().filter(|node| node.votes).count(), 3);
    let at_new_address = nodes.iter().filter(|node| node.address == "moved:7400").map(|node| node.id);
    assert_eq!(at_new_address.collect::<Vec<_>>(), [follower]);
}

#[test]
fn all_nodes_agree_on_a_new_address_despite_lost_messages_and_crashes() {
    for seed in 0..8 {
        let mut cluster = Monitored::new();
        let group = &mut cluster.group;
        let follower = MdsId(group.wait_for_leader().0 % 3 + 1);
        let mut moved = report(&follower.to_string(), 1);
        moved.info.address = "moved:7400".into();
        (group.dice, group.loss) = (support::Dice(seed), 10);
        group.crash(follower);
        group.machines.get_mut(&follower).unwrap().config.peers.insert(follower, moved.info.address.clone());
        group.start(follower);
        for _ in 0..4 {
            // The crash comes before, during or after the change of the member list.
            group.run(Duration::from_millis(300));
            let leader = group.wait_for_leader();
            group.send_request(leader, R::DaemonReport(Box::new(moved.clone())));
            let (delay, victim) = (group.dice.roll(150), MdsId(1 + group.dice.roll(3)));
            group.run(Duration::from_millis(delay));
            group.crash(victim);
            group.run(Duration::from_millis(500));
            group.start(victim);
            group.request(create_osd()).expect("decided");
        }
        group.loss = 0;
        cluster.pass(4, &[moved]);
        cluster.restart_all();
        assert!(osd_count(&mut cluster.group) >= 5, "seed {seed}");
        cluster.group.run(Duration::from_millis(2000));
        for machine in cluster.group.machines.values() {
            let members = machine.node.as_ref().expect("started").members();
            assert_eq!(members.voters().count(), 3, "seed {seed}");
            for node in (1..=3).map(MdsId) {
                let expected = if node == follower { "moved:7400".to_owned() } else { support::address(node) };
                assert_eq!(members.address(node), Some(expected.as_str()), "seed {seed}");
            }
        }
    }
}

#[test]
fn a_clean_stop_outlasts_a_late_report_and_the_leader_and_expires_after_a_day() {
    let mut cluster = Monitored::new();
    cluster.pass(1, &[DaemonReport { is_stopping: true, ..report("api.a", 1) }]);
    cluster.pass(1, &[report("api.a", 1)]);
    cluster.restart_all();
    cluster.pass(12, &[]);
    assert_eq!(cluster.state("api.a"), Some(Stopped));
    cluster.epoch_ms += 86_400_000;
    cluster.pass(1, &[]);
    assert_eq!((cluster.state("api.a"), cluster.events("api.a")), (None, vec!["api_stopped".into()]));
}

#[test]
fn twins_that_report_in_turn_do_not_keep_crashing() {
    let mut cluster = Monitored::new();
    cluster.pass(10, &[report("api.a", 1), report("api.a", 2)]);
    let crashes: usize = cluster.status().crashes.values().map(Vec::len).sum();
    assert_eq!(crashes, 1, "only the twin's first report looks like a restart");
}

#[test]
fn crashes_are_counted_once_outlast_the_leader_and_expire() {
    let mut cluster = Monitored::new();
    let after = |cluster: &mut Monitored, report: DaemonReport| {
        let id = report.id.clone();
        cluster.pass(2, &[report]);
        cluster.status().crashes.get(&id).map_or(0, Vec::len)
    };
    let clean = |id, boot| DaemonReport { follows_clean_stop: true, ..report(id, boot) };
    assert_eq!(after(&mut cluster, report("api.a", 1)), 0);
    assert_eq!(after(&mut cluster, report("api.a", 2)), 1);
    assert_eq!(after(&mut cluster, DaemonReport { is_stopping: true, ..report("api.a", 2) }), 1);
    assert_eq!(after(&mut cluster, report("api.a", 3)), 1, "a clean restart");
    assert_eq!(after(&mut cluster, clean("api.a", 4)), 1, "a restart in place");
    assert_eq!(after(&mut cluster, report("mds.1", 1)), 0);

    cluster.restart_all();
    cluster.pass(1, &[]);
    assert_eq!(after(&mut cluster, report("api.a", 5)), 1, "no leader may have been there for its last report");
    assert_eq!(after(&mut cluster, report("mds.1", 2)), 1, "a metadata node knows how it has ended");
    assert_eq!(after(&mut cluster, clean("mds.1", 3)), 1);
    assert_eq!(after(&mut cluster, report("api.a", 6)), 2);

    cluster.epoch_ms += CRASHES_KEPT_SECONDS * 1000;
    cluster.pass(2, &[]);
    assert!(cluster.status().crashes.is_empty());
}

#[test]
fn media_errors_are_counted_once_across_restarts_and_stay_cleared() {
    let mut cluster = Monitored::new();
    let counted = |cluster: &mut Monitored, boot, repaired_blocks| {
        let media = MediaCounts { repaired_blocks, ..MediaCounts::default() };
        cluster.pass(3, &[DaemonReport { media, ..report("osd.1", boot) }]);
        cluster.status().media.get(&OsdId(1)).map(|errors| errors.counts.total())
    };
    cluster.ask(register(1, 1));
    assert_eq!(counted(&mut cluster, 1, 5), Some(5));
    cluster.restart_all();
    assert_eq!(counted(&mut cluster, 1, 7), Some(7));
    cluster.ask(register(1, 2));
    assert_eq!(counted(&mut cluster, 2, 4), Some(11));
    assert_eq!(counted(&mut cluster, 1, 7), Some(11), "a late report of the old process");
    cluster.ask(R::MediaErrorsClear { osd: OsdId(1) });
    assert_eq!(counted(&mut cluster, 2, 4), None);
    assert_eq!(counted(&mut cluster, 2, 6), Some(2));
    assert_eq!(cluster.events("osd.1").iter().filter(|kind| *kind == "media_errors").count(), 3);
}

#[test]
fn media_errors_can_be_cleared_as_soon_as_they_show() {
    let mut cluster = Monitored::new();
    cluster.ask(register(1, 1));
    cluster.pass(2, &[report("osd.1", 1)]);
    let media = MediaCounts { repaired_blocks: 1, ..MediaCounts::default() };
    let report = DaemonReport { media, ..report("osd.1", 1) };
    cluster.ask(R::DaemonReport(Box::new(report.clone())));
    assert_eq!(cluster.status().media.len(), 1);
    cluster.ask(R::MediaErrorsClear { osd: OsdId(1) });
    cluster.pass(3, &[report]);
    assert!(cluster.status().media.is_empty());
}

#[test]
fn delayed_reports_are_not_clock_skew() {
    let mut cluster = Monitored::new();
    cluster.pass(3, &[DaemonReport { unix_ms: 60_000, ..report("api.ahead", 1) }, report("api.late", 1)]);
    for _ in 0..10 {
        cluster.ask(R::DaemonReport(Box::new(report("api.late", 1))));
    }
    let offsets = ["api.ahead", "api.late"].map(|id| cluster.daemon(id).unwrap().clock_offset_ms);
    assert_eq!(offsets, [Some(60_000), Some(0)]);
}

#[test]
fn a_steady_cluster_logs_only_hourly_samples_and_a_stop_is_told_from_a_crash() {
    let (mut cluster, osd) = (Monitored::new(), [report("osd.1", 1)]);
    cluster.ask(register(1, 1));
    cluster.ask(R::pool_create(name("default"), 1, None, None));
    cluster.pass(3, &osd);
    let applied = |cluster: &Monitored| cluster.group.machines[&MdsId(1)].node.as_ref().unwrap().applied();
    let before = applied(&cluster);
    cluster.pass(10, &osd);
    cluster.epoch_ms += 3_600_000;
    cluster.pass(2, &osd);
    assert_eq!(applied(&cluster), before + 1);
    let samples: Vec<_> = cluster.status().samples.into_iter().flat_map(|it| it.pools.into_values()).collect();
    assert_eq!(samples, [Capacity { used: 3, total: 10 }; 2]);

    let provision = Provision::Thin;
    cluster.ask(R::VolumeCreate { name: name("v"), size: 1 << 20, pool: None, provision, wipe_freed: false });
    assert_eq!(cluster.status().pools.pop_first().unwrap().1, PoolVolumes { count: 1, names: vec![name("v")] });

    cluster.pass(4, &[]);
    cluster.pass(2, &osd);
    cluster.ask(R::OsdStopping { osd: OsdId(1), boot: BootId(1) });
    cluster.pass(1, &[]);
    assert_eq!(cluster.events("osd.1"), ["osd_up", "osd_down", "osd_up", "osd_stopped"]);
    assert_eq!(cluster.events("default"), ["pool_ok", "pool_unavailable", "pool_ok", "pool_unavailable"]);
}

#[test]
fn a_mute_expires_by_the_leaders_clock() {
    let mut cluster = Monitored::new();
    let mute = |reason| R::HealthMute { code: "X".into(), subject: None, reason, error: false, seconds: 3, at: 0 };
    assert!(matches!(cluster.group.request(mute("a\nb".into())), Err(ControlError::Invalid(_))));
    cluster.ask(mute("known".into()));
    cluster.pass(1, &[]);
    assert_eq!(cluster.status().mutes.len(), 1);
    cluster.pass(3, &[]);
    assert_eq!(cluster.status().mutes, []);
    assert_eq!(cluster.events("X"), ["check_muted", "check_unmuted"]);
}

#[test]
fn load_lists_the_busiest_volumes_until_the_report_is_old() {
    let mut cluster = Monitored::new();
    let volume = |ops| {
        let io = IoLoad { read: OpLoad { ops, ..OpLoad::default() }, ..IoLoad::default() };
        VolumeLoad { volume: VolumeId(ops), name: format!("v{ops}"), io, osds: vec![] }
    };
    let load = Load { window_ms: 1000, total: IoLoad::default(), volumes: [1, 3, 2].map(volume).into() };
    let (nbd_address, nbd_socket) = Default::default();
    cluster.ask(R::RegisterGateway { gateway: "g".into(), boot: BootId(1), nbd_address, nbd_socket });
    cluster.pass(1, &[DaemonReport { load: Some(load), ..report("gateway.g", 1) }]);
    let listed = |cluster: &mut Monitored, volume| {
        let ControlReply::Load(loads) = cluster.ask(R::LoadStatus { volumes_max: 2, volume }) else { panic!() };
        loads.into_iter().flat_map(|daemon| daemon.load.volumes).map(|volume| volume.name).collect::<Vec<_>>()
    };
    assert_eq!(listed(&mut cluster, None), ["v3", "v2"]);
    assert_eq!(listed(&mut cluster, Some(VolumeId(1))), ["v1"]);
    cluster.pass(3, &[]);
    assert!(listed(&mut cluster, None).is_empty());
}

#[test]
fn bad_reports_are_refused_and_api_instances_are_bounded() {
    let mut cluster = Monitored::new();
    let load = Some(Load { volumes: vec![VolumeLoad::default(); LOAD_VOLUMES_MAX + 1], ..Load::default() });
    let bad = ["mds.9", "osd.1", "gateway.g", "api.\x1b"].map(|id| report(id, 1));
    for report in bad.into_iter().chain([DaemonReport { load, ..report("api.a", 1) }]) {
        assert!(cluster.group.request(R::DaemonReport(Box::new(report.clone()))).is_err(), "{}", report.id);
    }
    cluster.pass(1, &(0..1030).map(|number| report(&format!("api.{number}"), 1)).collect::<Vec<_>>());
    cluster.pass(3, &[]);
    let daemons = cluster.status().daemons;
    assert_eq!(daemons.len(), 3 + 1024);
    assert!(daemons.iter().all(|daemon| daemon.since.is_some()), "several log entries store them all");
}

#[test]
fn a_mirror_has_events_for_roles_conflicts_and_lasting_outages() {
    use ashlar_types::mirror::{MirrorAction as A, *};
    let (mut cluster, osd) = (Monitored::new(), [report("osd.1", 1)]);
    cluster.ask(register(1, 1));
    cluster.ask(R::pool_create(name("default"), 1, None, None));
    let provision = Provision::Thin;
    cluster.ask(R::VolumeCreate { name: name("db"), size: 1 << 20, pool: None, provision, wipe_freed: false });
    let change = |cluster: &mut Monitored, action| {
        cluster.ask(MirrorChange { id: MirrorId(1), name: name("db"), expected: None, at: 0, action }.into());
        cluster.pass(2, &osd);
    };
    let settings = MirrorSettings { rpo_seconds: 5, keep: 1, pool: None, notes: Default::default() };
    change(&mut cluster, A::Enable { peer: name("west"), volumes: vec![name("db")], settings });

    let contact = |contact| R::MirrorContact { peer: name("west"), contact: Box::new(contact) };
    for outage_seconds in [3, 20, 3] {
        let (at, revision) = (cluster.status().now * 1000, Default::default());
        cluster.ask(contact(MirrorContact::Reached { at, current_at: at, revision, behind: vec![] }));
        cluster.ask(contact(MirrorContact::Failed { trouble: "connection refused".into() }));
        cluster.pass(outage_seconds, &osd);
    }
    assert_eq!(cluster.events("west"), ["mirror_peer_reachable", "mirror_peer_unreachable", "mirror_peer_reachable"]);

    let role = MirrorRole::Primary;
    let peer = PeerState { role, term: 2, points: vec![], is_resyncing: false, incoming_bytes: None, trouble: None };
    let observe = A::Observe { view: PeerView::Known(peer), settings: None };
    let demote = A::Demote { point: PointId(1), hand_over: false, force: false };
    for action in [observe.clone(), demote, observe, A::Resync(Resync::Full), A::Disable { delete_replica: false }] {
        change(&mut cluster, action);
    }
    let kinds = "primary split_brain split_brain_ended demoted replica diverged divergence_ended disabled";
    assert_eq!(cluster.events("db").join(" ").replace("mirror_", ""), kinds);
}

#[test]
fn a_gateway_has_no_activity_once_its_report_is_old_or_the_leader_is_new() {
    let mut cluster = Monitored::new();
    let report = ActivityReport { gateway: "g".into(), watched_seconds: 9, idle_seconds: [(VolumeId(1), 3)].into() };
    let send = R::ActivityReport(Box::new(report.clone()));
    assert!(matches!(cluster.group.request(send.clone()), Err(ControlError::NotFound { .. })));
    let (nbd_address, nbd_socket) = Default::default();
    cluster.ask(R::RegisterGateway { gateway: "g".into(), boot: BootId(1), nbd_address, nbd_socket });
    let known = |cluster: &mut Monitored, seconds| {
        cluster.pass(seconds, &[]);
        let ControlReply::Activity(status) = cluster.ask(R::ActivityStatus) else { panic!("wrong reply") };
        status.gateways["g"].clone()
    };
    cluster.ask(send.clone());
    assert_eq!(known(&mut cluster, 2), Some(report));
    assert_eq!(known(&mut cluster, 5), None);
    cluster.ask(send);
    cluster.restart_all();
    assert_eq!(known(&mut cluster, 1), None);
}

#[test]
fn a_failed_start_does_not_expire_and_does_not_displace_a_running_daemon() {
    let mut cluster = Monitored::new();
    let failed = |boot| {
        let mut failed = report("api.a", boot);
        (failed.is_stopping, failed.info.address) = (true, DaemonInfo::NOT_STARTED.into());
        failed
    };
    cluster.pass(2, &[report("api.a", 1), failed(2)]);
    assert_eq!(cluster.state("api.a"), Some(Up));
    cluster.pass(1, &[DaemonReport { is_stopping: true, ..report("api.a", 1) }]);
    cluster.pass(2, &[failed(3)]);
    assert!(cluster.status().crashes.is_empty());
    cluster.restart_all();
    cluster.epoch_ms += 86_400_000;
    cluster.pass(12, &[]);
    assert!(cluster.status().daemons.iter().any(|daemon| daemon.info.has_failed_start()));
}
