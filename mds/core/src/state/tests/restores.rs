//! Which copies count after a restore. Whole clusters are restored in cli/tests/process/restore.rs.

use super::*;
use ashlar_types::split::parent_of;
use ashlar_types::survey::{PgSurvey, Survey};
use ashlar_types::view::place_chunk;
use ashlar_types::{ChunkId, ChunkIndex, Seq, Version};

/// Of the volume's first chunk at one OSD: the epoch promised, and the epochs of the committed write and of a prepared one.
type Held = (u32, Option<u32>, Option<u32>);

/// The backup has three OSDs, all in sync at epoch 1. Gives who is in sync afterwards.
fn restore(osds: &[Held]) -> (Vec<u32>, Vec<Finding>) {
    let cluster = Cluster::with_volume(3, 3);
    let volume = cluster.show("v").expect("there");
    let chunk = ChunkId { layer: volume.layers[0], index: ChunkIndex(0) };
    let pg =
        cluster.state.view_since(Revision(0)).pg_of(volume.pool, volume.placement_key, chunk.index).expect("a pool");
    let write = |epoch: &u32| (chunk, Version::new(Epoch(*epoch), Seq(1)));
    let survey = |(osd, (promised, committed, prepared)): (u32, &Held)| {
        let (committed, prepared) = (committed.iter().map(write).collect(), prepared.iter().map(write).collect());
        let copy = PgSurvey { promised: Epoch(*promised), committed, prepared, ..PgSurvey::default() };
        let survey = Survey {
            cluster: ClusterId(7),
            osd: OsdId(osd),
            is_damaged: false,
            pgs: [(pg, copy)].into(),
            mark: Default::default(),
        };
        decode_survey(&encode_survey(&survey)).expect("its own bytes")
    };
    let surveys: Vec<Survey> = (1..).zip(osds).map(survey).collect();
    let (state, findings) = cluster.state.restored(&surveys, 1_800_000_000).expect("restored");
    let config = &state.placement.pgs()[&pg].value;
    assert!(osds.iter().all(|(promised, ..)| config.epoch.0 > *promised), "X1");
    let mut in_sync: Vec<u32> = config.in_sync.iter().map(|osd| osd.0).collect();
    in_sync.sort_unstable();
    (in_sync, findings)
}

#[test]
fn a_disk_that_went_back_within_one_epoch_does_not_stay_in_sync() {
    let outcome = restore(&[(1, None, None), (1, Some(1), None), (1, Some(1), None)]);
    assert_eq!(outcome, (vec![2, 3], vec![Finding::Outdated(OsdId(1))]));
}

#[test]
fn a_restore_purges_nothing_from_the_bin_at_once_and_skips_ids() {
    let mut cluster = Cluster::with_volume(1, 1);
    let request = ControlRequest::VolumeToBin { name: name("v"), with_snapshots: false, retention: Some(60), at: 1000 };
    cluster.ask(request).expect("deleted");
    cluster.state = cluster.state.restored(&[], 5000).expect("restored").0;
    for (now, is_kept) in [(5059, true), (5060, false)] {
        cluster.command(Command::BinExpire { volumes: vec![VolumeId(1)], now }).expect("never refused");
        assert_eq!(cluster.state.is_in_bin(VolumeId(1)), is_kept);
    }
    let created = cluster.ask(ControlRequest::OsdCreate { host: "h".into() });
    assert!(matches!(created, Ok(ControlReply::OsdCreated { osd: OsdId(102), .. })), "{created:?}");
}

#[test]
fn the_backup_counts_where_no_epoch_has_passed() {
    assert_eq!(restore(&[(1, Some(1), None), (1, None, Some(1)), (1, None, Some(1))]), (vec![1, 2, 3], vec![]));
}

#[test]
fn a_member_that_was_catching_up_is_not_in_sync() {
    assert_eq!(restore(&[(5, Some(1), None), (5, Some(4), None), (5, Some(1), Some(4))]), (vec![2, 3], vec![]));
}

#[test]
fn an_acknowledged_write_counts_before_its_commit_is_on_any_disk() {
    assert_eq!(restore(&[(5, Some(1), None), (5, Some(1), Some(5)), (5, Some(1), Some(5))]), (vec![2, 3], vec![]));
}

#[test]
fn copies_are_found_on_osds_that_the_backup_does_not_know() {
    let left = (9, None, None);
    assert_eq!(restore(&[left, left, left, (8, Some(1), None), (8, Some(1), None)]), (vec![4, 5], vec![]));
}

#[test]
fn an_osd_without_a_survey_is_reported_and_not_in_sync() {
    assert_eq!(restore(&[(1, Some(1), None); 2]), (vec![1, 2], vec![Finding::Unread(OsdId(3))]));
}

/// osd.1 has split the pool's first PG at epoch 15, which the backup doesn't know; the other two, at `promised`, have yet to. Each half has a
/// chunk.
fn restore_amid_a_split(promised: &[u32]) -> (ClusterState, [PgId; 2]) {
    let cluster = Cluster::with_volume(3, 3);
    let volume = cluster.show("v").expect("there");
    let child = PgId { pool: volume.pool, index: cluster.state.pg_count(volume.pool) };
    let halves = [parent_of(child), child];
    let write = |pg: &PgId| {
        let is_in = |index: &ChunkIndex| place_chunk(volume.placement_key, *index, child.index + 1) == pg.index;
        let index = (0..10_000).map(ChunkIndex).find(is_in).expect("chunks are spread");
        (ChunkId { layer: volume.layers[0], index }, Version::new(Epoch(1), Seq(1)))
    };
    let copy = |promised, of: &[PgId]| PgSurvey {
        promised: Epoch(promised),
        committed: of.iter().map(write).collect(),
        ..PgSurvey::default()
    };
    let survey =
        |osd, pgs| Survey { cluster: ClusterId(7), osd: OsdId(osd), is_damaged: false, pgs, mark: Default::default() };
    let mut surveys = vec![survey(1, halves.map(|pg| (pg, copy(15, &[pg]))).into())];
    surveys.extend((2..).zip(promised).map(|(osd, epoch)| survey(osd, [(halves[0], copy(*epoch, &halves))].into())));
    (cluster.state.restored(&surveys, 1_800_000_000).expect("restored").0, halves)
}

#[test]
fn whole_copies_that_have_yet_to_split_stay_in_sync_in_both_halves() {
    let (state, halves) = restore_amid_a_split(&[14, 14]);
    assert_eq!(halves.map(|pg| state.placement.pgs()[&pg].value.in_sync.len()), [3, 3]);
}

#[test]
fn a_split_is_made_again_beyond_what_a_disk_without_a_survey_may_have_promised() {
    let (state, [_, child]) = restore_amid_a_split(&[]);
    let split = state.view_since(Revision(0)).splits_of(child).next().expect("made again");
    assert!(split.epoch > Epoch(14), "{split:?}");
}

#[test]
fn a_survey_of_an_older_program_is_refused_with_the_way_out() {
    let mut bytes = encode_survey(&Survey::default());
    bytes[2] = 1;
    assert!(decode_survey(&bytes).expect_err("it says nothing of positions").to_string().contains("create it again"));
}

/// Restores a backup in which OSD 3 is down or not, after OSDs 1 and 2 have merged the lower layer of a chunk without
/// it. All have promised `later` epochs more than the backup knows. Returns who is in sync, and who is rebuilt.
fn restore_after_degraded_merge(is_down: bool, later: u32) -> (Vec<OsdId>, Vec<OsdId>, Vec<Finding>) {
    let mut cluster = Cluster::with_volume(3, 3);
    cluster.snapshot("v", "s").expect("taken");
    cluster.pass_barriers();
    if is_down {
        let boot = cluster.state.osd_info(OsdId(3)).expect("it is there").boot;
        cluster.ask(ControlRequest::OsdStopping { osd: OsdId(3), boot }).expect("never refused");
    }
    let volume = cluster.show("v").expect("there");
    let [upper, lower] = [0, 1].map(|depth| ChunkId { layer: volume.layers[depth], index: ChunkIndex(0) });
    let view = cluster.state.view_since(Revision(0));
    let pg = view.pg_of(volume.pool, volume.placement_key, upper.index).expect("a pool");
    let promised = Epoch(view.pgs[&pg].epoch.0 + later);
    let survey = |osd: u32| {
        let chunk =
            if osd == 3 { (lower, Version::new(Epoch(1), Seq(1))) } else { (upper, Version::new(promised, Seq(2))) };
        let copy = PgSurvey { promised, committed: [chunk].into(), ..PgSurvey::default() };
        Survey {
            cluster: ClusterId(7),
            osd: OsdId(osd),
            is_damaged: false,
            pgs: [(pg, copy)].into(),
            mark: Default::default(),
        }
    };
    let (state, findings) = cluster.state.restored(&[1, 2, 3].map(survey), 1_800_000_000).expect("restored");
    let view = state.view_since(Revision(0));
    let mut in_sync = view.pgs[&pg].in_sync.clone();
    in_sync.sort_unstable();
    (in_sync, view.turnovers.get(&pg).into_iter().flat_map(|t| t.since.keys().copied()).collect(), findings)
}

#[test]
fn a_member_that_missed_a_merge_is_rebuilt_and_the_others_lack_nothing() {
    for (is_down, later) in [(true, 0), (false, 1)] {
        assert_eq!(restore_after_degraded_merge(is_down, later), (vec![OsdId(1), OsdId(2)], vec![OsdId(3)], vec![]));
    }
}
