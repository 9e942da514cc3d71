//! Which copies count after a restore. Whole clusters are restored in cli/tests/process/restore.rs.

use super::*;
use ashlar_types::survey::{PgSurvey, Survey};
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
        let survey = Survey { cluster: ClusterId(7), osd: OsdId(osd), is_damaged: false, pgs: [(pg, copy)].into() };
        decode_survey(&encode_survey(&survey)).expect("its own bytes")
    };
    let surveys: Vec<Survey> = (1..).zip(osds).map(survey).collect();
    let (state, findings) = cluster.state.restored(&surveys, 1_800_000_000).expect("restored");
    let config = &state.pgs[&pg].value;
    assert!(osds.iter().all(|(promised, ..)| config.epoch.0 > *promised), "X1");
    let mut in_sync: Vec<u32> = config.in_sync.iter().map(|osd| osd.0).collect();
    in_sync.sort_unstable();
    (in_sync, findings)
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
