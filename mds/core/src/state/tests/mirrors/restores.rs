//! Mirrors in a metadata backup that is older than the disks.

use super::*;
use ashlar_types::survey::{PgSurvey, Survey};
use ashlar_types::view::{Fences, Floor};
use ashlar_types::{ChunkId, ChunkIndex, Seq, Version};

impl Side {
    /// `since` enters what has happened on the disks to the volume `v`.
    fn restore(&mut self, since: impl FnOnce(&mut PgSurvey, &Backing)) {
        let mut copy = PgSurvey::default();
        since(&mut copy, self.backing());
        let pgs = [(self.0.pg(0).pg, copy)].into();
        let survey = Survey { cluster: ClusterId(7), osd: OsdId(1), pgs, ..Survey::default() };
        self.0.state = self.0.state.clone().restored(&[survey], 1_800_000_000).expect("restored").0;
        self.0.register(1, 99).expect("started");
    }

    /// A replica that is restored to a backup from before the actions, and whose snapshots are then deleted.
    fn restored_without_snapshots<const N: usize>(actions: [A; N]) -> Side {
        let mut side = Side::replica();
        let backup = side.0.state.clone();
        side.run(actions);
        let mut fences = Fences::default();
        side.0.state.view_since(Revision(0)).barriers.iter().for_each(|barrier| fences.raise(&barrier.fences()));
        side.0.state = backup;
        side.restore(|copy, _| copy.fences = fences);
        for kept in side.mirror().kept.clone() {
            for volume in ["v", "w"] {
                side.0
                    .ask(ControlRequest::SnapshotDelete { volume: name(volume), name: kept.clone() })
                    .expect("deleted");
            }
        }
        assert!(side.points().is_empty() && side.volume().snapshots.is_empty());
        side
    }
}

fn write_to_top(copy: &mut PgSurvey, backing: &Backing) {
    copy.committed.insert(ChunkId { layer: backing.top, index: ChunkIndex(0) }, Version::new(Epoch(1), Seq(1)));
}

#[test]
fn an_intact_primary_keeps_its_points_and_counts_as_written() {
    let mut side = Side::primary(1);
    side.restore(write_to_top);
    side.run([demote(false)]);
    assert_eq!(side.points(), [1, 50]);
}

#[test]
fn a_primary_that_went_back_does_not_overwrite_its_replica() {
    let mut side = Side::primary(1);
    let floor = Floor { stack_revision: StackRevision(9), ..Floor::default() };
    side.restore(|copy, backing| copy.fences.floors.extend([(backing.id, floor)]));
    side.run([observe(Replica, 1, &[1])]);
    let mirror = side.mirror();
    assert_eq!((mirror.state(), mirror.current_at, mirror.kept.len()), (MirrorState::Diverged, None, 1));
}

#[test]
fn writes_to_a_replica_that_was_promoted_after_the_backup_are_kept() {
    let mut side = Side::replica();
    let (top, next_id) = (side.backing().top, side.0.state.next.snapshot);
    side.restore(write_to_top);
    let kept = &side.volume().snapshots[&side.mirror().kept[0]];
    assert!(kept.layer == top && kept.id.0 > next_id + 1000, "X1: {kept:?}");
    assert!(side.points() == [1] && !side.0.layers().contains(&top.0));
}

#[test]
fn a_partial_transfer_is_discarded_even_if_another_member_is_gone() {
    for is_gone in [false, true] {
        let mut side = Side::replica();
        side.run([begin(Some(1), 2)]);
        let (staged, other) = (side.backing().top, side.0.show("w").expect("it exists").id);
        side.restore(|copy, _| copy.fences.floors.extend([(other, Floor { closed: is_gone, ..Floor::default() })]));
        assert!(side.backing().retiring.contains(&staged) && side.volume().attachments.is_empty());
        assert_eq!(side.0.state.mirror(ID).is_none(), is_gone);
    }
}

#[test]
fn no_intact_layer_is_merged_into_one_that_the_disks_have_retired() {
    let mut side = Side::primary(4);
    side.run([observe(Replica, 1, &[3])]);
    let mut layers = side.0.layers();
    let retired = LayerId(layers.remove(3));
    side.restore(|copy, _| copy.fences.retired.insert(retired, retired));
    assert_eq!(side.0.layers(), layers);
    assert!(side.0.pairs().iter().all(|(_, into)| *into != retired.0));
}

#[test]
fn a_restored_replica_keeps_its_volumes_when_its_mirror_ends() {
    let mut side = Side::restored_without_snapshots([promote(true)]);
    let (layers, disable) = (side.0.layers(), A::Disable { delete_replica: false });
    side.refuses(change(promote(true)), "mirror disable g --force");
    side.run([observe(Ended, 1, &[])]);
    side.refuses(change(A::DeleteReplica), "may have data");

    side.run([disable]);
    assert!(side.0.layers() == layers && !side.backing().floor.closed);
}

#[test]
fn a_full_copy_keeps_a_restored_replica_s_data_and_waits_for_a_resync_if_it_was_promoted() {
    let mut promoted = Side::restored_without_snapshots([promote(true)]);
    promoted.run([observe(Primary, 1, &[3])]);
    promoted.refuses(change(begin(None, 3)), "diverged");
    promoted.run([A::Resync(Resync::Difference)]);
    let mut plain = Side::restored_without_snapshots([begin(Some(1), 2), commit()]);
    plain.run([observe(Primary, 1, &[3])]);
    for mut side in [promoted, plain] {
        let top = side.backing().top;
        side.run([begin(None, 3), commit()]);
        assert_eq!(side.volume().snapshots[&side.mirror().kept[0]].layer, top);
    }
}
