//! Missing daemons and hosts, and the grouping of their symptoms.

use crate::fixture::{Cluster, symptoms};
use ashlar_health::findings::Whereabouts;
use ashlar_health::{Code, Probe, Severity};
use ashlar_types::daemon::GatewayInfo;
use ashlar_types::history::Rollback;
use ashlar_types::layout::Out;
use ashlar_types::monitoring::DaemonState;
use ashlar_types::recovery::Fault;
use ashlar_types::{BootId, OsdId};

#[test]
fn only_a_dead_osd_gets_the_command_to_start_it() {
    let mut cluster = Cluster::of_three();
    for (probe, code) in [(Probe::Hangs, Code::OsdHung), (Probe::Responds, Code::OsdCutOff)] {
        cluster.fail(3, probe);
        assert!(!format!("{:?}", cluster.only(code)).contains(" start "));
    }
    cluster.fail(3, Probe::Refused);
    assert_eq!(cluster.only(Code::OsdDown).command.unwrap(), "ashlar osd start 3");
    cluster.add_node(1, "a", true);
    assert_eq!(cluster.only(Code::OsdDown).command.unwrap(), "systemctl start ashlar-osd@3");
    cluster.daemon("osd.3").state = DaemonState::Stopped;
    assert_eq!(cluster.only(Code::OsdStopped).command.unwrap(), "ashlar events");
}

#[test]
fn a_failed_host_is_one_problem_also_under_a_leader_of_an_older_version() {
    for (probe, code) in [
        (Probe::Unreachable, Code::HostDown),
        (Probe::Refused, Code::HostDown),
        (Probe::Hangs, Code::HostDown),
        (Probe::Responds, Code::HostCutOff),
    ] {
        let mut cluster = Cluster::on(&["a", "b", "c", "c"]);
        (1..).zip(["a", "b", "c"]).for_each(|(id, host)| cluster.add_node(id, host, host != "c"));
        (3..=4).for_each(|osd| cluster.fail(osd, probe));
        cluster.0.recovery.faults = vec![(OsdId(3), Fault::CutFromGateway), (OsdId(1), Fault::CutFrom(OsdId(3)))];
        cluster.add_daemon("gateway.c", "c").silent_ms = Some(2000);
        let problem = cluster.only(code);
        assert_eq!((problem.subject.as_str(), problem.symptoms.len()), ("c", 4), "{problem:#?}");
        cluster.0.monitor = Default::default();
        assert_eq!(cluster.only(code), problem);
    }
}

#[test]
fn a_host_is_not_blamed_if_a_daemon_on_it_is_up_or_the_faults_differ() {
    let mut cluster = Cluster::on(&["a", "b", "c", "c"]);
    cluster.fail(3, Probe::Refused);
    cluster.fail(4, Probe::Hangs);
    assert_eq!(cluster.codes(), [Code::OsdHung, Code::OsdDown]);
    cluster.fail(4, Probe::Refused);
    cluster.add_daemon("gateway.c", "c");
    assert_eq!(cluster.codes(), [Code::OsdDown; 2]);
}

#[test]
fn a_port_that_ignores_connections_is_hung_only_if_its_neighbour_answers() {
    let mut cluster = Cluster::on(&["a", "b", "c", "c"]);
    cluster.fail(3, Probe::Unreachable);
    assert!(cluster.only(Code::OsdDown).what.contains("down, hung or cut off"));
    cluster.0.probes.insert("c:4".into(), Probe::Responds);
    cluster.only(Code::OsdHung);
}

#[test]
fn the_loopback_address_of_another_host_proves_nothing() {
    let mut cluster = Cluster::of_three();
    cluster.add_node(1, "a", true);
    let gateway = cluster.add_daemon("gateway.b", "b");
    (gateway.state, gateway.info.address) = (DaemonState::Silent, "127.0.0.1:10809".into());
    cluster.0.probes.insert("127.0.0.1:10809".into(), Probe::Responds);
    cluster.only(Code::GatewayDown);
}

#[test]
fn a_retired_gateway_is_a_problem_only_with_attachments() {
    let mut cluster = Cluster::of_three();
    let (name, host, nbd_address) = ("g".into(), String::new(), String::new());
    cluster.0.gateways.push(GatewayInfo { name, host, up: false, nbd_address, attachments: 0 });
    assert_eq!(cluster.codes(), []);
    cluster.add_daemon("gateway.g", "a").state = DaemonState::Stopped;
    assert_eq!(cluster.codes(), []);
    cluster.0.gateways[0].attachments = 1;
    assert_eq!(cluster.only(Code::GatewayDown).severity, Severity::Error);
}

#[test]
fn maintenance_is_no_problem_and_explains_its_own_osds_only() {
    let mut cluster = Cluster::on(&["a", "b", "c", "d"]);
    cluster.layout().operations.maintenance.insert("c".into(), 60);
    assert_eq!(cluster.codes(), []);
    (3..=4).for_each(|osd| cluster.fail(osd, Probe::Refused));
    assert_eq!(cluster.codes(), [Code::HostMaintenance, Code::OsdDown]);
    assert_eq!(cluster.problems()[0].what, "host c is in maintenance until 1970-01-01 00:01:00 UTC");
}

#[test]
fn an_osd_that_is_out_or_new_is_described_as_such() {
    let mut cluster = Cluster::on(&["a", "b", "c", "d"]);
    cluster.fail(4, Probe::Refused);
    cluster.layout().osds.entry(OsdId(4)).or_default().out = Some(Out::Silent);
    assert!(cluster.only(Code::OsdDown).means.starts_with("osd.4 was marked out"));
    cluster.layout().osds.entry(OsdId(4)).or_default().out = Some(Out::Asked);
    assert_eq!(cluster.only(Code::OsdDown).what, "osd.4 is empty and down");
    cluster.0.view.osds.get_mut(&OsdId(4)).unwrap().boot = BootId(0);
    cluster.only(Code::OsdNeverStarted);
}

#[test]
fn a_cut_between_two_hosts_is_one_problem() {
    let mut cluster = Cluster::on(&["a", "b", "c", "a"]);
    let cut = |a, b| (OsdId(a), Fault::CutFrom(OsdId(b)));
    cluster.0.recovery.faults = vec![(OsdId(1), Fault::Slow), cut(1, 3), cut(3, 1), cut(3, 4)];
    cluster.pg().in_sync.pop();
    assert_eq!(cluster.codes(), [Code::NetworkPartition, Code::OsdSlow]);
    let problems = cluster.problems();
    assert_eq!(problems[0].what, "OSDs on hosts a and c can't reach each other: osd.1, osd.3, osd.4");
    assert_eq!(symptoms(&problems[0]), [Code::PgDegraded]);
    assert!(problems[1].what_to_do.contains("osd drain 1"));
}

#[test]
fn a_refused_disk_comes_first_and_withholds_all_other_advice() {
    let mut cluster = Cluster::of_three();
    (2..=3).for_each(|osd| cluster.fail(osd, Probe::Refused));
    cluster.0.rollbacks = vec![Rollback::DiskRefused { osd: OsdId(3), pgs: 1 }];
    assert_eq!(cluster.codes(), [Code::StateOutdated, Code::OsdDown]);
    assert!(!format!("{:?}", cluster.problems()).contains("ashlar osd"));
}

#[test]
fn a_mounting_osd_is_starting_until_it_is_stuck_or_keeps_crashing() {
    use ashlar_types::monitoring::Startup;
    for (idle_seconds, failed_starts, code) in
        [(59, 2, Code::OsdStarting), (60, 0, Code::OsdHung), (0, 3, Code::OsdDown)]
    {
        let mut cluster = Cluster::of_three();
        cluster.fail(3, Probe::Hangs);
        let startup = Startup { seconds: 600, io_bytes: 1 << 30, idle_seconds, failed_starts };
        cluster.0.monitor.starting.insert(ashlar_types::OsdId(3), startup);
        assert_eq!(symptoms(&cluster.only(code)), [Code::PgDegraded]);
    }
}

#[test]
fn a_closed_port_does_not_prove_that_the_process_has_ended() {
    let mut cluster = Cluster::of_three();
    cluster.fail(3, Probe::Refused);
    assert_eq!(cluster.only(Code::OsdDown).what, "osd.3 is down: nothing listens at c:3 on host c");
    cluster.0.local_processes.insert(OsdId(3).into());
    cluster.only(Code::OsdCutOff);
    cluster.0.monitor.revoked_hosts.insert("c".into());
    assert!(cluster.only(Code::HostCutOff).what_to_do.contains("`ashlar host add c`"));
}

#[test]
fn an_osd_that_was_stopped_and_cannot_register_again_is_cut_off() {
    let mut cluster = Cluster::of_three();
    cluster.fail(3, Probe::Responds);
    cluster.daemon("osd.3").state = DaemonState::Stopped;
    cluster.only(Code::OsdCutOff);
}

#[test]
fn four_crashes_are_a_problem_until_the_daemon_has_run_for_a_while() {
    for id in ["osd.2", "mds.1", "gateway.g", "api.a"] {
        let mut cluster = Cluster::of_three();
        if id != "osd.2" {
            cluster.add_daemon(id, "a");
        }
        let (daemon, now) = (cluster.daemon(id).id.clone(), cluster.0.monitor.now);
        cluster.0.monitor.crashes.insert(daemon.clone(), vec![now; 3]);
        assert_eq!(cluster.codes(), []);
        cluster.0.monitor.crashes.insert(daemon, vec![now; 4]);
        cluster.0.monitor.now += 15 * 60 - 1;
        assert_eq!(cluster.only(Code::DaemonCrashing).subject, id);
        cluster.0.monitor.now += 1;
        assert_eq!(cluster.codes(), []);
    }
}

#[test]
fn a_cloned_host_is_one_problem_that_names_both_addresses() {
    let mut cluster = Cluster::of_three();
    let found = Whereabouts { machine: "m".into(), address: [10, 0, 0, 3].into(), twins: vec![[10, 0, 0, 4].into()] };
    cluster.0.findings.duplicates = ["gateway.c", "osd.3"].map(|daemon| (daemon.to_owned(), found.clone())).into();
    let problem = cluster.only(Code::DaemonDuplicated);
    assert_eq!(problem.what, "the machines at 10.0.0.3 and 10.0.0.4 both run gateway.c, osd.3");
    assert_eq!(problem.subject, "10.0.0.4");
}

#[test]
fn a_starved_daemon_is_named_with_its_host() {
    let mut cluster = Cluster::of_three();
    let (id, host) = (cluster.daemon("osd.2").id.clone(), cluster.daemon("osd.2").info.host.clone());
    cluster.0.summary.starved.insert(id, 140);
    let problem = cluster.only(Code::DaemonStarved);
    assert_eq!(problem.subject, host);
    assert!(problem.what.contains("osd.2") && problem.what.contains("140 ms"), "{}", problem.what);
}

#[test]
fn a_failed_start_is_an_error_although_the_daemon_was_stopped_cleanly() {
    for (id, code) in [("api.a", Code::ApiDown), ("gateway.g", Code::GatewayDown)] {
        let mut cluster = Cluster::of_three();
        cluster.add_daemon(id, "a").state = DaemonState::Stopped;
        assert_eq!(cluster.codes(), []);
        cluster.daemon(id).info.address = ashlar_types::monitoring::DaemonInfo::NOT_STARTED.into();
        let problem = cluster.only(code);
        assert!(problem.severity == Severity::Error && problem.what.contains("failed to start"), "{problem:?}");
    }
}

#[test]
fn a_missing_resource_is_a_problem_while_its_api_instance_runs() {
    let mut cluster = Cluster::of_three();
    cluster.add_daemon("api.a:8776", "a");
    let missing = [("backups fail".to_owned(), "cannot open /share".to_owned())];
    cluster.0.findings.missing_resources.insert("a:8776".into(), missing.into());
    assert!(cluster.only(Code::ApiDegraded).what.ends_with("cannot open /share"));
    cluster.daemon("api.a:8776").state = DaemonState::Stopped;
    assert_eq!(cluster.codes(), []);
}
