//! Redundancy, damage, and work that waits.

use crate::fixture::{Cluster, NOW, PG, POOL, name, symptoms};
use ashlar_health::pgs::summarize;
use ashlar_health::{Code, PoolState, Probe, Severity};
use ashlar_types::erasure::Coding;
use ashlar_types::layout::FailureDomain;
use ashlar_types::monitoring::{MediaCounts, MediaErrors};
use ashlar_types::scrub::{PgScrub, ScrubReport};
use ashlar_types::view::Barrier;
use ashlar_types::wipe::{WipeInfo, WipePart, WipeReport, WipeState};
use ashlar_types::{OsdId, VolumeId, WipeId};

#[test]
fn moving_data_is_no_problem_but_a_copy_that_catches_up_is() {
    let mut cluster = Cluster::on(&["a", "b", "c", "d"]);
    cluster.pg().members.push(OsdId(4));
    assert_eq!((cluster.codes(), summarize(&cluster.0.view).active), (vec![], 1));
    cluster.pg().in_sync.pop();
    assert!(cluster.only(Code::PgDegraded).what_to_do.starts_with("wait for recovery"));
}

#[test]
fn the_same_failure_is_a_warning_with_three_copies_and_an_error_with_two_plus_one_shards() {
    let mut cluster = Cluster::of_three();
    cluster.fail(3, Probe::Refused);
    let outlook = |cluster: &Cluster| {
        let problem = cluster.only(Code::OsdDown);
        (problem.severity, problem.pools[0].failures_to_spare, problem.pools[0].failures_to_spare_for_writes)
    };
    assert_eq!(outlook(&cluster), (Severity::Warning, 1, 0));
    let coding = Coding { code: "2+1".parse().unwrap(), positions: [].into(), is_salvaged: false };
    cluster.0.view.codings.insert(PG, coding);
    assert_eq!(outlook(&cluster), (Severity::Error, 0, 0));
    cluster.fail(2, Probe::Refused);
    cluster.pg().in_sync.push(OsdId(2));
    assert!(cluster.problems()[0].symptoms[0].what_to_do.starts_with("bring back osd.2;"), "osd.3 is outdated");
}

#[test]
fn blocked_placement_groups_make_their_causes_errors() {
    let mut cluster = Cluster::of_three();
    cluster.fail(3, Probe::Refused);
    for (osd, code, state) in
        [(2, Code::PgReadOnly, PoolState::ReadOnly), (1, Code::PgUnavailable, PoolState::Unavailable)]
    {
        cluster.fail(osd, Probe::Refused);
        let first = &cluster.problems()[0];
        assert_eq!((first.severity, symptoms(first), first.pools[0].state), (Severity::Error, vec![code], state));
    }
}

#[test]
fn the_last_member_in_sync_is_asked_about_with_a_command_that_removes_nothing() {
    let mut cluster = Cluster::of_three();
    (1..=3).for_each(|osd| cluster.fail(osd, Probe::Refused));
    let advice = |cluster: &Cluster| cluster.problems()[0].symptoms[0].what_to_do.clone();
    cluster.pg().in_sync = vec![OsdId(3)];
    let text = advice(&cluster);
    assert!(text.contains("if osd.3 is lost, `ashlar osd remove 3` changes") && !text.contains("--force"), "{text}");
    cluster.pg().in_sync = vec![OsdId(2), OsdId(3)];
    assert_eq!(advice(&cluster), "bring back osd.1, osd.2, osd.3");
}

#[test]
fn a_domain_that_cannot_be_met_is_a_problem_but_not_on_one_machine() {
    assert_eq!(Cluster::on(&["a"; 3]).codes(), []);
    let mut cluster = Cluster::of_three();
    cluster.layout().domains.insert(POOL, FailureDomain::Rack);
    assert!(cluster.only(Code::PoolTooFewDomains).what_to_do.contains("`ashlar osd place 1 --rack rack-1`"));
}

#[test]
fn what_a_scrub_could_not_repair_is_reported_with_its_pg() {
    let after = |mismatches, repaired_blocks| {
        let mut cluster = Cluster::of_three();
        let (number, ended_at, copies, chunks, bad_blocks) = (1, 0, 3, 1, 2);
        let last =
            Some(ScrubReport { number, deep: true, ended_at, copies, chunks, mismatches, bad_blocks, repaired_blocks });
        cluster.0.view.scrubs.insert(PG, PgScrub { wish: None, last, last_deep: last });
        cluster
    };
    assert_eq!(after(0, 2).codes(), []);
    assert_eq!(after(1, 2).only(Code::DataInconsistent).command.unwrap(), "ashlar scrub --deep --pg pg.1.0 --wait");
    assert_eq!(after(0, 1).only(Code::DataDamaged).what, "1 damaged blocks are left in pg.1.0");
}

#[test]
fn repaired_blocks_count_against_their_disk() {
    let with = |repaired_blocks, passed| {
        let (mut cluster, counts) = (Cluster::of_three(), MediaCounts { repaired_blocks, ..MediaCounts::default() });
        cluster
            .0
            .monitor
            .media
            .insert(OsdId(2), MediaErrors { counts, last_error_at: None, smart_passed: Some(passed) });
        cluster
    };
    assert_eq!(with(0, true).codes(), []);
    assert_eq!(with(1, true).only(Code::DiskMediaErrors).severity, Severity::Warning);
    assert_eq!(with(2974, true).only(Code::DiskMediaErrors).severity, Severity::Error);
    assert_eq!(symptoms(&with(1, false).only(Code::DiskSmartFailed)), [Code::DiskMediaErrors]);
}

#[test]
fn a_wipe_is_reported_if_it_waits_for_a_down_osd_or_could_not_be_verified() {
    let mut cluster = Cluster::of_three();
    cluster.fail(3, Probe::Refused);
    let report = WipeReport { ended_at: NOW, overwritten: 8192, found_zero: 0, unverified: 8192, damaged_pages: 0 };
    let part = |osd, up, report| WipePart { osd: OsdId(osd), up, report, given_up: false };
    cluster.0.wipes.push(WipeInfo {
        id: WipeId(3),
        volume: VolumeId(4),
        volume_name: name("v"),
        pool_name: name("default"),
        size: 8192,
        asked_at: NOW,
        state: WipeState::Wiping,
        clones: 0,
        parts: vec![part(1, true, Some(report)), part(2, true, None), part(3, false, None)],
    });
    let problems = cluster.problems();
    assert_eq!(problems[0].symptoms[1].what, "wipe.3 (volume v) is waiting for osd.3 (down)");
    assert_eq!(problems[1].what, "wipe.3 (volume v) could not be fully verified on osd.1");
}

#[test]
fn a_merge_is_a_problem_only_when_it_has_stalled() {
    let mut cluster = Cluster::of_three();
    let layer = ashlar_types::LayerId;
    cluster.0.view.merges.push(ashlar_types::view::Merge::new(1, VolumeId(4), layer(1), layer(2), vec![PG]));
    assert!(cluster.codes().is_empty());
    cluster.0.view.merges[0].is_stalled = true;
    assert_eq!(cluster.only(Code::MergeStalled).subject, VolumeId(4).to_string());
    cluster.fail(3, Probe::Refused);
    assert_eq!(cluster.codes(), [Code::OsdDown], "it is a symptom then");
}

#[test]
fn a_report_does_not_grow_with_the_number_of_barriers() {
    let mut cluster = Cluster::of_three();
    for id in 0..1000 {
        let (floor, gone, retire) = Default::default();
        cluster.0.view.barriers.push(Barrier { id, volume: VolumeId(id), floor, gone, retire, pgs: vec![PG] });
    }
    assert_eq!(cluster.codes(), [Code::BarrierPending; 10]);
    assert!(cluster.problems()[9].what.ends_with("and 990 more like it"));
    (1..=3).for_each(|osd| cluster.fail(osd, Probe::Refused));
    assert_eq!(cluster.codes(), [Code::OsdDown; 3]);
}
