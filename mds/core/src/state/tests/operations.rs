//! Settings and host maintenance.

use super::*;
use ControlRequest as R;
use ashlar_types::operations::SettingChange;

fn enter(host: u32) -> R {
    R::MaintenanceEnter { host: format!("host{host}"), seconds: 100, at: 1000 }
}

fn stop(cluster: &mut Cluster, osd: u32) {
    cluster.command(Command::OsdDown { osd: OsdId(osd), boot: BootId(10 + u64::from(osd)) }).expect("down");
}

fn led_by(cluster: &Cluster, osd: u32) -> usize {
    cluster.state.placement.pgs().values().filter(|pg| pg.value.primary == Some(OsdId(osd))).count()
}

#[test]
fn primaries_leave_a_host_in_maintenance_and_return_afterwards() {
    let mut cluster = Cluster::with_pool(3, 3);
    let before = led_by(&cluster, 1);
    assert!(before > 0);
    cluster.ask(enter(1)).expect("two replicas stay");
    assert_eq!((led_by(&cluster, 1), cluster.state.out_of_place().count()), (0, 0));
    assert!(cluster.state.placement.pgs().values().all(|pg| pg.value.in_sync.len() == 3));
    cluster.ask(R::MaintenanceExit { host: "host1".into() }).expect("ended");
    cluster.command(Command::Rebalance { pgs: cluster.state.out_of_place().collect() }).expect("moved");
    assert_eq!(led_by(&cluster, 1), before);
}

#[test]
fn maintenance_is_refused_if_a_pg_could_not_take_writes() {
    assert!(refusal(Cluster::with_pool(3, 1).ask(enter(1))).contains("needs more replicas"));
    let mut cluster = Cluster::with_pool(3, 3);
    cluster.ask(enter(1)).expect("two replicas stay");
    assert!(refusal(cluster.ask(enter(2))).contains("end the maintenance of host1 first"));
    stop(&mut cluster, 2);
    assert!(refusal(cluster.ask(enter(1))).contains("1 of the 2 in-sync OSDs"));
    stop(&mut cluster, 1);
    cluster.ask(enter(1)).expect("the host is already stopped");
}

#[test]
fn an_osd_is_not_marked_out_until_the_maintenance_expires() {
    let mut cluster = Cluster::with_pool(4, 3);
    cluster.ask(enter(1)).expect("two replicas stay");
    stop(&mut cluster, 1);
    for (now, has_expired) in [(1099, false), (1100, true)] {
        assert_eq!(cluster.state.is_behind_clock(now), has_expired);
        cluster.command(Command::ClockReached { now }).expect("applied");
        cluster.command(Command::OsdSilent { osd: OsdId(1), boot: BootId(11) }).expect("applied");
        assert_eq!(cluster.state.place(OsdId(1)).out.is_some(), has_expired);
    }
}

#[test]
fn scrub_windows_follow_the_clock_and_reach_watchers() {
    let mut cluster = Cluster::new();
    cluster.ask(R::SettingSet { change: SettingChange::ScrubWindow("01:00-05:00".parse().ok()) }).expect("set");
    cluster.ask(R::SettingSet { change: SettingChange::DeepScrubWindow("02:00-03:00".parse().ok()) }).expect("set");
    for (hour, allowed) in [(0, [false, false]), (1, [true, false]), (2, [true, true])] {
        let seen = cluster.state.view_revision();
        cluster.command(Command::ClockReached { now: hour * 3600 }).expect("applied");
        let operations = cluster.state.view_since(seen).layout.expect("changed").operations;
        assert_eq!([false, true].map(|deep| operations.allows_scrub(deep)), allowed);
    }
}

#[test]
fn durations_beyond_the_limits_are_refused() {
    let mut cluster = Cluster::new();
    assert!(
        refusal(cluster.ask(R::SettingSet { change: SettingChange::OsdOutAfter(Some(u64::MAX)) })).contains("year")
    );
    for seconds in [0, u64::MAX] {
        assert!(refusal(cluster.ask(R::MaintenanceEnter { host: "h".into(), seconds, at: 0 })).contains("7 days"));
    }
}

#[test]
fn golden_bytes_of_operations() {
    use SettingChange::*;
    let window = "22:00-04:00".parse().ok();
    let changes = [OsdOutAfter(Some(5)), BinWindow(window), ScrubWindow(window), DeepScrubWindow(None)];
    let requests = changes.map(|change| R::SettingSet { change }).into_iter();
    let requests = requests.chain([enter(1), R::MaintenanceExit { host: "host2".into() }]);
    let (mut cluster, mut encoded) = (Cluster::at_level_5(), Vec::new());
    for command in requests.map(Command::Request).chain([Command::ClockReached { now: 1001 }]) {
        let bytes = command.encode();
        assert_eq!(Command::decode(&bytes), Ok(command.clone()));
        encoded.push(hex(&bytes));
        cluster.command(command).expect("applied");
    }
    encoded.push(hex(&cluster.state.encode()));
    assert_eq!(ClusterState::decode(&cluster.state.encode()), Ok(cluster.state));
    let golden = include_str!("../../../golden/operations-level-5.hex");
    assert!(golden.lines().eq(&encoded), "these are not the golden bytes:\n{}", encoded.join("\n"));
}
