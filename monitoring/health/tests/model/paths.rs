//! Wrong MTUs, slow links and stuck requests.

use crate::fixture::{Cluster, PG, symptoms};
use ashlar_health::{Code, Probe, Severity};
use ashlar_types::OsdId;
use ashlar_types::monitoring::{Bottleneck, PathReport, Stall, StuckVolume};
use ashlar_types::recovery::Fault;

fn report(from: &str) -> PathReport {
    PathReport { from: from.parse().unwrap(), drops_large_packets: vec![], slow: vec![], stuck: vec![] }
}

#[test]
fn a_wrong_mtu_is_the_cause_of_its_partition() {
    let mut cluster = Cluster::of_three();
    // A gateway's name may look like an OSD's id.
    cluster.add_daemon("gateway.1", "d");
    cluster.0.recovery.faults = vec![(OsdId(3), Fault::CutFromGateway)];
    cluster.only(Code::NetworkPartition);
    cluster.0.monitor.paths = vec![PathReport { drops_large_packets: vec![OsdId(3)], ..report("gateway.1") }];
    let problem = cluster.only(Code::NetworkMtuMismatch);
    assert_eq!((problem.subject.as_str(), symptoms(&problem)), ("c,d", vec![Code::NetworkPartition]));
    assert!(problem.what.ends_with("(osd.3, gateway.1)"), "{}", problem.what);
}

#[test]
fn a_slow_link_and_a_slow_disk_are_told_apart() {
    let mut cluster = Cluster::on(&["a", "b", "c", "c"]);
    cluster.0.recovery.faults = vec![(OsdId(3), Fault::Slow)];
    let mut found = |from: &str, bottleneck, code| {
        cluster.0.monitor.paths = vec![PathReport { slow: vec![(OsdId(3), bottleneck)], ..report(from) }];
        let problem = cluster.only(code);
        let text = format!("{} {}", problem.what, problem.what_to_do);
        (text.contains("network"), text.contains("disk"))
    };
    assert_eq!(found("osd.1", Bottleneck::Link, Code::OsdSlowLink), (true, false));
    assert_eq!(found("osd.1", Bottleneck::Disk, Code::OsdSlow), (false, true));
    assert_eq!(found("osd.4", Bottleneck::Link, Code::OsdSlow), (true, true), "no link is between them");
}

#[test]
fn stuck_requests_are_named_with_volume_gateway_and_osd_and_filed_under_an_outage() {
    let mut cluster = Cluster::of_three();
    let stall = Stall { seconds: 20, pg: Some(PG), osd: Some(OsdId(1)) };
    let stuck = vec![StuckVolume { name: "db".into(), stall, waits_for_parent: false, is_background: false }];
    cluster.0.monitor.paths = vec![PathReport { stuck, ..report("gateway.g") }];
    let problem = cluster.only(Code::RequestsStuck);
    assert_eq!((problem.severity, problem.subject.as_str()), (Severity::Error, "db"));
    assert_eq!(
        problem.what,
        "requests of volume db on gateway g are stuck: the oldest has waited 20 seconds for osd.1 on host a (pg.1.0)"
    );
    (2..=3).for_each(|osd| cluster.fail(osd, Probe::Refused));
    assert!(!cluster.codes().contains(&Code::RequestsStuck));
    assert!(cluster.problems().iter().any(|problem| symptoms(problem).contains(&Code::RequestsStuck)));
}

#[test]
fn a_copy_that_hangs_on_a_parent_is_a_warning_that_names_the_parents_osd() {
    let mut cluster = Cluster::of_three();
    let stall = Stall { seconds: 20, pg: Some(PG), osd: Some(OsdId(1)) };
    let stuck = vec![StuckVolume { name: "db@s".into(), stall, waits_for_parent: true, is_background: true }];
    cluster.0.monitor.paths = vec![PathReport { stuck, ..report("api.a:8776") }];
    let problem = cluster.only(Code::RequestsStuck);
    assert_eq!(problem.severity, Severity::Warning);
    assert_eq!(
        problem.what,
        "requests of volume db@s on API instance a:8776 are stuck: the oldest has waited 20 seconds for the clone's \
         parent, which waits for osd.1 on host a (pg.1.0)"
    );
}
