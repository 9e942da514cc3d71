//! Shared drives and caches.

use crate::fixture::{Cluster, symptoms};
use ashlar_health::{Code, Probe, Severity};
use ashlar_types::OsdId;
use ashlar_types::control::{CacheReport, CacheStats};
use ashlar_types::hardware::{Drives, Hardware};
use ashlar_types::monitoring::DaemonState;

/// Each host has one SSD, which the `cached` OSDs use.
fn hybrid(hosts: &[&str], cached: &[u32]) -> Cluster {
    let mut cluster = Cluster::on(hosts);
    let hardware = Hardware::new(None, None, ["ssd".into()]);
    let osds: Vec<_> = cached.iter().map(|osd| (OsdId(*osd), hosts[*osd as usize - 1], &hardware)).collect();
    cluster.layout().drives = Drives::new(&osds);
    cluster.0.monitor.hardware = cached.iter().map(|osd| (OsdId(*osd), hardware.clone())).collect();
    cluster
}

#[test]
fn a_cache_in_front_of_several_copies_is_reported_with_what_it_takes_with_it() {
    assert_eq!(hybrid(&["a", "b", "c"], &[1, 2, 3]).codes(), []);
    assert_eq!(hybrid(&["a"; 4], &[3, 4]).codes(), []);
    for (cached, effect, spare) in [(&[1, 2][..], "block writes to 1", 1), (&[1, 2, 3], "destroy the data of 1", 0)] {
        let problem = hybrid(&["a"; 3], cached).only(Code::DriveShared);
        assert!(problem.what.starts_with("cache drive ssd on host a") && problem.means.contains(effect), "{problem:?}");
        assert_eq!((problem.pools[0].failures_to_spare, problem.pools[0].failures_to_spare_for_writes), (spare, 0));
    }
}

#[test]
fn a_drive_is_blamed_only_if_all_its_osds_fail_on_a_running_host() {
    let mut cluster = hybrid(&["a", "b", "c", "c"], &[3, 4]);
    cluster.fail(3, Probe::Refused);
    cluster.only(Code::OsdDown);
    cluster.fail(4, Probe::Refused);
    let problem = cluster.only(Code::DriveDown);
    assert_eq!(problem.subject, "osd.3,osd.4");
    assert_eq!(symptoms(&problem), [Code::OsdDown, Code::OsdDown, Code::PgDegraded]);
    (3..=4).for_each(|osd| cluster.fail(osd, Probe::Unreachable));
    cluster.only(Code::HostDown);
    cluster.add_daemon("gateway.c", "c");
    (3..=4).for_each(|osd| cluster.fail(osd, Probe::Hangs));
    cluster.only(Code::DriveDown);
    cluster.fail(4, Probe::Refused);
    cluster.daemon("osd.4").state = DaemonState::Stopped;
    assert_eq!(cluster.codes(), [Code::OsdHung, Code::OsdStopped]);
}

#[test]
fn a_worn_or_failing_cache_is_one_problem_for_all_its_osds() {
    let mut cluster = hybrid(&["a", "b", "c", "c"], &[3, 4]);
    for (damaged, passed, wear, expected) in [
        (0, true, 89, None),
        (0, true, 90, Some((Code::CacheWorn, Severity::Warning))),
        (0, true, 100, Some((Code::CacheWorn, Severity::Error))),
        (1, true, 0, Some((Code::CacheFailing, Severity::Warning))),
        (50, true, 0, Some((Code::CacheFailing, Severity::Error))),
        (0, false, 0, Some((Code::CacheFailing, Severity::Error))),
    ] {
        let mut stats = CacheStats::default();
        stats.damaged_blocks = damaged;
        let report = CacheReport::new(stats, Some(passed), Some(wear));
        cluster.0.monitor.caches = [(OsdId(3), report), (OsdId(4), report)].into();
        let found: Vec<_> = cluster.problems().iter().map(|problem| (problem.code, problem.severity)).collect();
        assert_eq!(found, expected.as_slice());
    }
}

#[test]
fn the_errors_of_a_failing_cache_are_not_blamed_on_the_disk() {
    let mut cluster = hybrid(&["a", "b", "c", "c"], &[3, 4]);
    cluster.0.monitor.media.entry(OsdId(3)).or_default().counts.io_errors = 1;
    cluster.only(Code::DiskMediaErrors);
    cluster.0.monitor.caches.insert(OsdId(4), CacheReport::new(CacheStats::default(), Some(false), None));
    let problem = cluster.only(Code::CacheFailing);
    assert_eq!(symptoms(&problem), [Code::DiskMediaErrors]);
    assert!(problem.what_to_do.contains("`ashlar health clear osd.3`"), "{problem:?}");
    assert!(!format!("{problem:?}").contains("osd drain"), "{problem:?}");

    cluster.0.monitor.media.entry(OsdId(3)).or_default().smart_passed = Some(false);
    assert_eq!(cluster.codes(), [Code::DiskSmartFailed, Code::CacheFailing]);
    cluster.0.monitor.media.entry(OsdId(3)).or_default().smart_passed = None;

    cluster.0.monitor.caches.clear();
    (3..=4).for_each(|osd| cluster.fail(osd, Probe::Refused));
    assert!(symptoms(&cluster.only(Code::DriveDown)).contains(&Code::DiskMediaErrors));
}
