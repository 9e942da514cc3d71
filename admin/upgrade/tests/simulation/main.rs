//! Rolling upgrades of a simulated cluster. tests/installation/upgrade_hosts.py upgrades real ones.

mod faults;
mod run;
mod world;

use ashlar_types::OsdId;
use ashlar_types::layout::FailureDomain;
use ashlar_types::monitoring::DaemonKind::{self, Api, Gateway, Mds, Osd};
use ashlar_upgrade::core::{Listener, Order};
use ashlar_upgrade::{UpgradeState, commands};
use run::{Run, finish};
use world::{Dice, NEW, OLD, Shape, World};

const THREE_HOSTS: Shape = Shape {
    racks: 3,
    hosts_per_rack: 1,
    osds_per_host: 2,
    nodes: 3,
    hypervisors: 0,
    domain: FailureDomain::Host,
    replicas: 3,
    min_size: 2,
    pgs: 32,
    is_rebuild: false,
};
const LARGE: Shape = Shape {
    racks: 10,
    hosts_per_rack: 5,
    osds_per_host: 24,
    nodes: 5,
    domain: FailureDomain::Rack,
    pgs: 2048,
    ..THREE_HOSTS
};

fn cluster(shape: Shape) -> Run {
    Run::new(World::new(shape, Dice(7)), 1)
}

fn started(shape: Shape) -> Run {
    let run = cluster(shape);
    run.start().expect("started");
    run
}

fn restarted(run: &Run, kind: DaemonKind) -> usize {
    run.restarts.iter().filter(|(own, _)| *own == kind).map(|(_, count)| count).sum()
}

#[test]
fn servers_come_before_clients_and_the_leader_is_the_last_node() {
    let mut run = started(THREE_HOSTS);
    let leader = run.world().leader;
    run.until(300, |run| restarted(run, Mds) == 2);
    assert!(run.world().nodes().all(|node| node.is_outdated == (node.id.mds() == Some(leader))));
    run.until(300, |run| run.waits_for() == format!("{leader} to hand over the lead"));
    run.until_completed(1000);
    assert_eq!(run.restarts, [[(Mds, 1); 3], [(Osd, 2); 3], [(Api, 1); 3], [(Gateway, 1); 3]].concat());
    let upgrade = run.upgrade().expect("a record");
    assert_eq!((upgrade.total, upgrade.remaining, upgrade.skipped.len()), (15, 0, 0));
    assert!(run.start().expect_err("nothing to do").to_string().contains("already run"));
}

#[test]
fn a_cluster_of_1200_osds_is_restarted_by_racks_with_few_questions_and_writes() {
    let mut run = started(LARGE);
    let first_revision = run.world().revision;
    run.until(3000, |run| run.upgrade().is_some_and(|it| it.step.is_some_and(|step| step.units.len() == 5)));
    assert_eq!(run.world().maintenance().len(), 5);
    let seconds = run.until_completed(6000);
    let world = run.world();
    let writes = world.revision - first_revision;
    println!("{seconds} s, {} what-ifs, {writes} writes", world.what_ifs);
    assert_eq!(restarted(&run, Osd), 1200);
    assert!(world.what_ifs <= 50 && writes <= 800, "{} what-ifs, {writes} writes", world.what_ifs);
}

#[test]
fn a_lead_that_returns_to_its_site_is_handed_over_only_once() {
    let mut run = started(THREE_HOSTS);
    let preferred = run.world().leader;
    for _ in 0..300 {
        run.second();
        let mut world = run.world();
        if world.leader != preferred && world.nodes().all(|node| world.runs(node)) {
            world.lead(preferred);
            drop(world);
            // A new leader has forgotten who holds the duty.
            run.kill_coordinator();
        }
    }
    assert_eq!(restarted(&run, Mds), 3);
}

#[test]
fn a_second_upgrade_is_refused_while_one_runs_or_is_paused() {
    let run = started(THREE_HOSTS);
    assert!(run.start().expect_err("running").to_string().contains("is running"));
    finish(commands::pause(&run.service)).expect("paused");
    assert!(run.start().expect_err("paused").to_string().contains("ashlar upgrade resume"));
    finish(commands::cancel(&run.service)).expect("cancelled");
    assert!(finish(commands::resume(&run.service)).is_err());
    run.start().expect("started again");
}

#[test]
fn a_missing_package_an_old_agent_and_a_newer_daemon_are_named_at_the_start() {
    let refusal = |prepare: fn(&mut World)| {
        let mut world = World::new(THREE_HOSTS, Dice(7));
        prepare(&mut world);
        let run = Run::new(world, 1);
        let refusal = run.start().expect_err("refused").to_string();
        assert_eq!(run.upgrade(), None);
        refusal
    };
    assert!(refusal(|world| world.hosts[1].installed = OLD).contains("1.10.0 is not installed on host-1"));
    assert!(refusal(|world| world.hosts[2].has_agent = false).contains("the agent on host-2 is stopped"));
    let newer = refusal(|world| (world.daemons[0].version, world.daemons[0].reported) = ("1.11.0", "1.11.0"));
    assert!(newer.contains("osd.1 runs 1.11.0, which is newer"), "{newer}");
}

#[test]
fn nothing_restarts_during_a_pause_or_after_a_cancellation() {
    for is_cancelled in [false, true] {
        let mut run = started(THREE_HOSTS);
        run.until(500, |run| !run.world().maintenance().is_empty());
        match is_cancelled {
            true => finish(commands::cancel(&run.service)).expect("cancelled"),
            false => finish(commands::pause(&run.service)).expect("paused"),
        };
        let before = run.restarts.len();
        run.seconds(300);
        assert_eq!(run.restarts.len(), before);
        assert!(run.world().maintenance().is_empty());
        match is_cancelled {
            true => run.start().expect("started"),
            false => finish(commands::resume(&run.service)).expect("resumed"),
        };
        run.until_completed(1000);
    }
}

#[test]
fn a_version_that_does_not_start_stops_the_upgrade_at_its_first_host() {
    let mut run = started(Shape { replicas: 3, min_size: 1, ..THREE_HOSTS });
    run.until(500, |run| restarted(run, Osd) > 0);
    run.world().daemons[0].down_until = u64::MAX;
    run.seconds(2000);
    assert_eq!((run.waits_for().as_str(), restarted(&run, Osd)), ("osd.1 on host-0 to come back", 2));
    assert!(run.world().maintenance().is_empty(), "its data must be rebuilt");
}

#[test]
fn an_osd_that_is_down_holds_up_only_what_needs_it() {
    let mut run = started(THREE_HOSTS);
    run.world().daemons[0].down_until = u64::MAX;
    run.seconds(1000);
    assert!(run.waits_for().starts_with("osd.1 on host-0, without which restarting"), "{}", run.waits_for());
    assert_eq!(run.world().blocked_pgs(), 0);

    let mut run = started(Shape { racks: 4, replicas: 4, ..THREE_HOSTS });
    run.world().daemons[0].down_until = u64::MAX;
    run.until_completed(2000);
    assert_eq!(run.upgrade().expect("a record").skipped, ["osd.1"]);
}

#[test]
fn the_next_host_waits_for_the_catch_up_although_what_if_would_allow_it() {
    let mut run = started(Shape { racks: 4, replicas: 4, ..THREE_HOSTS });
    run.until(500, |run| restarted(run, Osd) > 0);
    for _ in 0..400 {
        run.world().view.pgs.values_mut().for_each(|pg| pg.in_sync.retain(|osd| *osd != OsdId(1)));
        run.world().catch_up_is_held = true;
        run.second();
    }
    assert!(run.waits_for().contains("to catch up in"), "{}", run.waits_for());
    assert_eq!(restarted(&run, Osd), 2);
    run.world().catch_up_is_held = false;
    run.until_completed(1000);
}

#[test]
fn the_osds_of_a_single_host_restart_one_by_one() {
    let mut run = started(Shape { racks: 1, osds_per_host: 3, nodes: 1, domain: FailureDomain::Osd, ..THREE_HOSTS });
    run.until_completed(1000);
    assert_eq!(run.restarts, [(Mds, 1), (Osd, 1), (Osd, 1), (Osd, 1), (Api, 1), (Gateway, 1)]);
}

#[test]
fn a_pool_with_one_replica_needs_the_operators_consent() {
    let mut run = started(Shape { replicas: 1, min_size: 1, ..THREE_HOSTS });
    run.seconds(500);
    let wait = run.upgrade().and_then(|upgrade| upgrade.waiting).expect("a wait");
    assert!(wait.needs_operator && wait.what.contains("pool default") && wait.advice.contains("--allow-downtime"));
    assert_eq!(restarted(&run, Osd), 0);
    finish(commands::cancel(&run.service)).expect("cancelled");
    run.allows_downtime = true;
    run.start().expect("started");
    run.until_completed(2000);
}

#[test]
fn a_host_without_an_agent_comes_last_and_gets_the_command_to_run() {
    let mut run = started(Shape { hypervisors: 1, ..THREE_HOSTS });
    run.follows_advice = false;
    run.seconds(1000);
    let upgrade = run.upgrade().expect("a record");
    assert_eq!((upgrade.state, upgrade.remaining), (UpgradeState::Running, 1));
    let advice =
        "unless an agent runs on host-3, install version 1.10.0 there and run `systemctl reload ashlar-gateway`";
    assert_eq!(upgrade.waiting.expect("a wait").advice, advice);
    run.follows_advice = true;
    run.until_completed(200);
}

#[test]
fn an_agent_obeys_only_an_order_that_it_has_seen_arrive() {
    let order = |issued_at| Some(Order { version: NEW.into(), units: ["ashlar-mds".into()].into(), issued_at });
    let mut listener = Listener::default();
    assert_eq!(listener.on_read(0, 0, order(1)), None, "it was there at the start");
    assert_eq!(listener.on_read(2, 2, order(2)), order(2));
    assert_eq!(listener.on_read(4, 4, order(2)), None, "it was obeyed");
    assert_eq!(listener.on_read(6, 60, order(3)), None, "the reply was late");
    assert_eq!(listener.on_read(62, 62, order(3)), None);
    assert_eq!(listener.on_read(64, 64, order(4)), order(4));
}
