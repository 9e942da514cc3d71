//! Clocks, certificates, backups and mutes.

use crate::fixture::{Cluster, DAY, NOW, PG, POOL, symptoms};
use ashlar_health::{Code, Probe, evaluate};
use ashlar_types::monitoring::{CertificateInfo, DaemonState, Mute};
use ashlar_types::scrub::{PgScrub, ScrubReport};

#[test]
fn the_clock_that_disagrees_with_most_hosts_is_wrong_even_on_the_leader() {
    let mut cluster = Cluster::of_three();
    cluster.daemon("osd.2").clock_offset_ms = Some(5000);
    assert_eq!(cluster.codes(), []);
    cluster.daemon("osd.2").clock_offset_ms = Some(60_000);
    assert_eq!(cluster.only(Code::ClockSkew).what, "the clock of host b is 60 seconds ahead of the others");
    cluster.daemon("osd.3").clock_offset_ms = Some(60_000);
    assert_eq!(cluster.only(Code::ClockSkew).what, "the clock of host a is 60 seconds behind the others");
}

fn with_certificate(lifetime: u64, not_after: u64) -> Cluster {
    let mut cluster = Cluster::of_three();
    let certificate = CertificateInfo { what: "cluster".into(), not_before: not_after - lifetime - DAY, not_after };
    cluster.daemon("osd.3").info.certificates.push(certificate);
    cluster
}

#[test]
fn a_certificate_is_reported_only_once_its_renewal_is_overdue() {
    assert_eq!(with_certificate(90 * DAY, NOW + 15 * DAY).codes(), []);
    assert_eq!(with_certificate(600, NOW + 300).codes(), []);
    with_certificate(600, NOW + 100).only(Code::CertificateExpiring);
    assert!(with_certificate(90 * DAY, NOW + 13 * DAY).only(Code::CertificateExpiring).what.contains("in 13 days"));
}

#[test]
fn an_expired_certificate_explains_a_daemon_that_seems_cut_off() {
    let mut cluster = with_certificate(90 * DAY, NOW - 1);
    cluster.fail(3, Probe::Responds);
    assert_eq!(symptoms(&cluster.only(Code::CertificateExpiring)), [Code::OsdCutOff, Code::PgDegraded]);
}

#[test]
fn an_expired_certificate_explains_a_closed_port_unless_the_host_has_renewed_it() {
    for state in [DaemonState::Silent, DaemonState::Stopped] {
        let mut cluster = with_certificate(90 * DAY, NOW - 1);
        cluster.fail(3, Probe::Refused);
        cluster.daemon("osd.3").state = state;
        let problem = cluster.only(Code::CertificateExpiring);
        assert_eq!(symptoms(&problem), [Code::OsdCutOff, Code::PgDegraded]);
        assert_eq!(problem.command.as_deref(), Some("ashlar host add c"));

        let valid = CertificateInfo { what: "cluster".into(), not_before: NOW - DAY, not_after: NOW + 90 * DAY };
        cluster.add_daemon("mds.1", "c").info.certificates.push(valid);
        cluster.only(if state == DaemonState::Stopped { Code::OsdStopped } else { Code::OsdDown });
    }
}

#[test]
fn a_new_cluster_has_eight_days_for_its_first_backup() {
    let with = |recording_days: Option<u64>, backup_days: Option<u64>| {
        let mut cluster = Cluster::of_three();
        cluster.0.monitor.recording_since = recording_days.map(|days| NOW - days * DAY);
        cluster.0.monitor.last_backup = backup_days.map(|days| NOW - days * DAY);
        cluster.codes()
    };
    assert_eq!([with(None, None), with(Some(8), None), with(Some(99), Some(8))].concat(), []);
    assert_eq!([with(Some(9), None), with(Some(99), Some(9))].concat(), [Code::MetadataBackupStale; 2]);
}

#[test]
fn a_scrub_is_overdue_only_for_time_since_its_schedule_began() {
    let with = |schedule_days: Option<u64>, shallow_days: u64, deep_days: u64| {
        let report = |days: u64| {
            let (ended_at, deep) = (NOW - days * DAY, days == deep_days);
            let (chunks, mismatches, bad_blocks, repaired_blocks) = (0, 0, 0, 0);
            Some(ScrubReport { number: 1, deep, ended_at, copies: 3, chunks, mismatches, bad_blocks, repaired_blocks })
        };
        let mut cluster = Cluster::of_three();
        cluster.0.monitor.scrubs_since.extend(schedule_days.map(|days| (POOL, NOW - days * DAY)));
        cluster
            .0
            .view
            .scrubs
            .insert(PG, PgScrub { wish: None, last: report(shallow_days), last_deep: report(deep_days) });
        cluster
    };
    for healthy in [with(None, 99, 99), with(Some(7), 99, 99), with(Some(99), 7, 21)] {
        assert_eq!(healthy.codes(), []);
    }
    assert!(with(Some(99), 8, 9).only(Code::ScrubOverdue).what.contains("no scrub of pg.1.0 for more than 7 days"));
    assert!(with(Some(99), 1, 22).only(Code::ScrubOverdue).what.contains("no deep scrub"));
    let mut never = with(Some(8), 0, 0);
    never.0.view.scrubs.clear();
    assert_eq!(never.only(Code::ScrubOverdue).subject, "default");
    assert_eq!(never.only(Code::ScrubOverdue).command.unwrap(), "ashlar scrub --pg pg.1.0");
    never.0.view.pools.values_mut().for_each(|pool| pool.pg_count = 2);
    assert_eq!(never.only(Code::ScrubOverdue).command.unwrap(), "ashlar scrub --pool default");
}

#[test]
fn a_mute_covers_its_subject_and_severity_until_it_expires() {
    let mut cluster = Cluster::of_three();
    let mute = Mute { code: "OSD_DOWN".into(), subject: Some("osd.3".into()), until: NOW + 1, ..Mute::default() };
    cluster.0.monitor.mutes.push(mute);
    cluster.fail(3, Probe::Refused);
    let report = evaluate(&cluster.0);
    assert!(report.healthy && report.muted.len() == 1, "{report:#?}");
    cluster.fail(2, Probe::Refused);
    assert_eq!(cluster.codes(), [Code::OsdDown; 2]);
    cluster.0.monitor.mutes[0].error = true;
    assert_eq!(cluster.only(Code::OsdDown).subject, "osd.2");
    cluster.0.monitor.now += 1;
    assert_eq!(cluster.codes(), [Code::OsdDown; 2]);
}
