//! Points that do not fit into the replica's pool.

use super::*;

fn discard() -> A {
    A::Discard { worker: WORKER.into(), traffic: Traffic { data_bytes: 9, ..Traffic::default() } }
}

#[test]
fn a_discarded_transfer_frees_its_layers_and_starts_again_from_the_beginning() {
    let mut side = Side::replica();
    side.run([begin(Some(1), 2), progress(1, 4096)]);
    let staged = side.backing().top;
    side.run([discard()]);
    assert!(side.backing().retiring.contains(&staged) && side.volume().attachments.is_empty());
    assert_eq!((side.points(), side.mirror().incoming.as_ref().map(|it| it.staged_bytes())), (vec![1], Some(0)));
    for late in [progress(1, 8192), commit(), discard()] {
        side.refuses(change(late), "does not exist");
    }
    side.run([begin(Some(1), 2)]);
    assert!(side.mirror().incoming.as_ref().is_some_and(|it| it.cursor == Cursor::default() && !it.is_discarded));
    side.run([commit()]);
    assert_eq!(side.points(), [1, 2]);
}

#[test]
fn a_resync_that_does_not_fit_lets_the_operator_free_the_diverged_writes() {
    let mut side = Side::primary(2);
    let diverged = side.volume().snapshots[&PointId(2).snapshot()].layer;
    side.run([
        demote(false),
        observe(Primary, 2, &[1, 3]),
        A::Resync(Resync::Difference),
        begin(Some(1), 3),
        discard(),
    ]);
    let kept = side.mirror().kept[0].clone();
    assert_eq!((side.points(), side.volume().snapshots[&kept].layer), (vec![1], diverged));
    side.0.ask(ControlRequest::SnapshotDelete { volume: name("v"), name: kept }).expect("an ordinary snapshot");
    assert!(side.backing().retiring.contains(&diverged));
    side.run([begin(Some(1), 3), commit()]);
    assert_eq!((side.points(), side.mirror().state()), (vec![1, 3], MirrorState::Mirroring));
}

#[test]
fn a_source_skips_only_an_undelivered_point_that_has_a_successor_and_no_reader() {
    let skip = |id| A::Skip { point: PointId(id) };
    let mut side = Side::primary(4);
    side.run([observe(Replica, 1, &[1]), A::Hold { point: PointId(2), until: NOW + 1 }]);
    for (id, reason) in [(1, "still needs"), (2, "being read"), (4, "still needs"), (5, "does not exist")] {
        side.refuses(change(skip(id)), reason);
    }
    side.run([skip(3)]);
    assert_eq!((side.points(), side.volume().snapshots.len()), (vec![1, 2, 4], 3));
}
