//! Points, handovers and resyncs.

use super::*;

#[test]
fn a_source_deletes_only_points_before_the_delivered_one_that_nobody_holds() {
    let mut side = Side::primary(5);
    side.run([observe(Replica, 1, &[77]), observe(Primary, 2, &[5])]);
    assert_eq!(side.points(), [1, 2, 3, 4, 5]);
    side.run([A::Hold { point: PointId(1), until: NOW + 1 }, observe(Replica, 1, &[4])]);
    assert_eq!((side.points(), side.volume().snapshots.len()), (vec![1, 3, 4, 5], 4));
}

#[test]
fn current_at_follows_a_replica_that_went_back() {
    let mut side = Side::primary(2);
    side.run([observe(Replica, 1, &[1, 2])]);
    let revision = side.mirror().revision;
    let confirm = contact(MirrorContact::Reached { at: 9000, current_at: 8000, revision, behind: Vec::new() });
    side.0.ask(confirm.clone()).expect("recorded");
    for (point, current_at) in [(2, Some(8000)), (1, Some(1000)), (77, None)] {
        side.run([observe(Replica, 1, &[point])]);
        side.0.ask(confirm.clone()).expect("a late copy is ignored");
        assert_eq!(side.mirror().current_at, current_at);
    }
}

#[test]
fn a_new_leader_renews_the_ids_of_only_the_points_that_can_still_change() {
    let mut source = Side::primary(1);
    source.run([A::Take { point: PointId(2) }]);
    source.0.command(Command::EraBegin { id: 7 }).expect("never refused");
    assert!(matches!(source.points()[..], [1, new] if new != 2));

    // Point 2 leaves this side's history, and comes back from the peer.
    let mut promoted = Side::primary(2);
    promoted.run([demote(false), A::Promote { force: true, point: Some(PointId(1)) }]);
    promoted.run([demote(false), observe(Primary, 3, &[1, 2])]);
    promoted.run([begin(Some(1), 2), commit(), promote(true)]);
    promoted.0.command(Command::EraBegin { id: 7 }).expect("never refused");
    assert_eq!(promoted.points(), [1, 2]);
}

#[test]
fn a_demotion_fences_the_writer_and_takes_the_final_point() {
    let mut side = Side::primary(1);
    side.0.attach("g", AttachMode::Exclusive).expect("attached");
    let grant = side.0.open("g", 1).expect("opened");
    side.refuses(change(demote(false)), "attached to g");
    side.run([demote(true)]);
    assert!(side.points() == [1, 50] && side.backing().floor.fences(grant.attachment, grant.generation));
}

#[test]
fn a_planned_promotion_needs_the_final_point_and_uses_a_handover_once() {
    let (mut side, handover) = (Side::replica(), observe(Demoted { hand_over: true }, 1, &[1, 2]));
    side.run([handover.clone(), begin(Some(1), 2)]);
    side.refuses(change(promote(false)), "writes could be lost");
    side.run([commit(), promote(false), demote(false), handover]);
    side.refuses(change(promote(false)), "writes could be lost");
    side.refuses(change(A::Resync(Resync::Difference)), "west is not the primary");
}

#[test]
fn a_partial_transfer_that_cannot_finish_is_discarded() {
    for action in [observe(Primary, 2, &[1]), promote(true), A::Disable { delete_replica: false }] {
        let mut side = Side::replica();
        side.run([begin_sized(Some(1), 2, &[2 * SIZE; 2])]);
        let staged = side.backing().top;
        side.run([action]);
        assert!(side.backing().retiring.contains(&staged) && side.volume().size == SIZE);
        side.refuses(change(commit()), "does not exist");
    }
}

#[test]
fn diverged_points_need_a_resync_and_stay_as_snapshots() {
    let mut side = Side::primary(2);
    let diverged = side.volume().snapshots[&PointId(2).snapshot()].layer;
    side.run([demote(false), observe(Ended, 2, &[1, 3])]);
    side.refuses(change(A::DeleteReplica), "data that the primary lacks");
    side.run([observe(Primary, 2, &[1, 3])]);
    side.refuses(change(begin(Some(1), 3)), "diverged");
    side.run([A::Resync(Resync::Difference), begin(Some(1), 3), commit(), observe(Ended, 2, &[3])]);
    assert_eq!((side.points(), side.volume().snapshots[&side.mirror().kept[0]].layer), (vec![1, 3], diverged));
    side.refuses(change(A::DeleteReplica), "other snapshots");
}

#[test]
fn deleted_replicas_go_to_the_bin_although_their_pool_keeps_nothing() {
    let mut complete = Side::replica();
    complete.run([observe(Ended, 1, &[1]), A::DeleteReplica]);
    let mut unfinished = Side(Cluster::with_pool(1, 1));
    unfinished.run([adopt(), observe(Primary, 1, &[1]), begin(None, 1), observe(Primary, 1, &[7])]);
    unfinished.run([A::Disable { delete_replica: false }]);
    for Side(cluster) in [complete, unfinished] {
        assert!(cluster.show("v").is_err() && cluster.state.bin_usage() == (2, 2 * SIZE));
    }
}

#[test]
fn a_transfer_is_never_staged_in_a_layer_that_was_a_primary_s_top() {
    let mut side = Side::replica();
    side.run([promote(true)]);
    let top = side.backing().top;
    side.run([demote(false), observe(Primary, 3, &[1, 2]), begin(Some(1), 2)]);
    assert_ne!(side.backing().top, top);
}

#[test]
fn unmerged_layers_slow_down_periodic_points_but_no_handover() {
    let at = |at, action| MirrorChange { at, ..change(action) };
    let take = |id| A::Take { point: PointId(id) };
    let (mut source, mut replica) = (Side::primary(1), Side::replica());
    // Of 131 points, two are kept and 129 wait for their merges.
    for id in 2..=131 {
        source.run([take(id), observe(Replica, 1, &[id])]);
        replica.run([observe(Primary, 1, &[id - 1, id]), begin(Some(id - 1), id), commit()]);
    }
    source.refuses(at(NOW + 999, take(132)), "slowed down");
    source.0.ask(at(NOW + 1000, take(132)).into()).expect("a second has passed");
    source.run([observe(Replica, 1, &[132])]);
    source.refuses(change(take(133)), "slowed down");
    source.0.attach("g", AttachMode::Exclusive).expect("attached");
    source.run([A::Sync, take(133), demote(true)]);

    replica.run([observe(Primary, 1, &[131, 132])]);
    replica.refuses(at(131_999, begin(Some(131), 132)), "slowed down");
    replica.run([observe(Demoted { hand_over: true }, 1, &[131, 132])]);
    replica.0.ask(at(131_999, begin(Some(131), 132)).into()).expect("the final point does not wait");
}
