//! Refusals, which must leave no trace.

use super::*;
use ControlRequest as R;

#[test]
fn requests_that_would_break_the_history_are_refused_on_both_sides() {
    let (v, point) = (|| name("v"), || PointId(1).snapshot());
    for mut side in [Side::primary(1), Side::replica()] {
        let delete = R::VolumeDelete { name: v(), with_snapshots: true };
        for request in [
            R::RecordsChange(Box::new(RecordsChange { command: Some(delete.clone()), ..RecordsChange::default() })),
            delete,
            R::VolumeToBin { name: v(), with_snapshots: true, retention: Some(60), at: 1 },
            R::VolumeWipe { name: v(), with_snapshots: true, at: 1 },
            R::VolumeShrink { name: v(), size: 512, gateway: "g".into() },
            R::ShrinkStart { name: v(), size: 512, force: true },
            R::Attach {
                name: v().into(),
                gateway: "shrink-v".into(),
                mode: ashlar_types::control::AttachMode::Exclusive,
                read_only: false,
                policy: Box::default(),
            },
            R::VolumeRename { name: v(), to: name("x") },
            R::VolumeSetMode { names: vec![v()], mode: DiskMode::IndependentNonpersistent },
        ] {
            side.refuses(request, "ashlar mirror disable g");
        }
        for request in [
            R::SnapshotDelete { volume: v(), name: point() },
            R::SnapshotRename { volume: v(), name: point(), to: name("x") },
            R::SnapshotGroupDelete { name: point() },
        ] {
            side.refuses(request, "is a point of mirror g");
        }
    }
}

#[test]
fn a_replica_is_reachable_only_through_its_points() {
    let mut side = Side::replica();
    side.run([begin(Some(1), 2)]);
    for request in [
        R::Attach {
            name: disk("v"),
            gateway: "g".into(),
            mode: AttachMode::Force,
            read_only: true,
            policy: Box::default(),
        },
        R::MoveAttachment { name: disk("v"), from: WORKER.into(), to: "g".into() },
        R::VolumeExtend { name: name("v"), size: 2 * SIZE },
        R::VolumeRevert { volume: name("v"), snapshot: PointId(1).snapshot(), force: true },
        R::OverwriteBegin { name: name("v"), gateway: WORKER.into() },
        R::SnapshotCreate { volume: name("v"), name: name("s"), taken_at: 1, thin: false },
        R::SnapshotGroupCreate { name: name("s"), volumes: vec![name("v")], taken_at: 1 },
    ] {
        side.refuses(request, "not the primary");
    }
    side.0.attach_disk(&PointId(1).disk(&name("v")).to_string(), "g").expect("a point can be read");
    side.refuses(change(A::Disable { delete_replica: false }), "is attached to g");
}

#[test]
fn an_operator_s_mistakes_are_refused() {
    let mut side = Side::primary(1);
    side.0.volume("x", SIZE).expect("created");
    for (volumes, reason) in [
        (&[][..], "1 to 64 volumes"),
        (&["x", "x"], "named twice"),
        (&["x", "y"], "does not exist"),
        (&["x", "v"], "already belongs"),
        (&["x"], "share a name"),
    ] {
        side.refuses(MirrorChange { id: MirrorId(10), ..change(enable(volumes)) }, reason);
    }
    for (action, reason) in [
        (A::Set { rpo_seconds: Some(4), keep: None, pool: None }, "RPO must be"),
        (A::Set { rpo_seconds: None, keep: Some(0), pool: None }, "can keep 1 to"),
        (A::Note { key: "k".into(), value: Some("x".repeat(20_000)) }, "at most"),
        (A::Take { point: PointId(1) }, "exists already"),
        (A::Hold { point: PointId(8), until: 1 }, "does not exist"),
        (A::Trouble { text: Some("a\nb".into()) }, "one line"),
        (A::Claim { until: 1 }, "only the replica"),
        (A::Resync(Resync::Full), "is the primary"),
        (A::DeleteReplica, "has not asked"),
        (promote(true), "already the primary"),
        (begin(Some(1), 2), "cannot receive"),
    ] {
        side.refuses(change(action), reason);
    }
    side.refuses(MirrorChange { expected: Some(Revision(1)), ..change(A::Sync) }, "mirror/");
}

#[test]
fn odd_values_from_a_peer_are_refused() {
    let mut side = Side::replica();
    let settings = Some(MirrorSettings { rpo_seconds: u64::MAX, ..settings() });
    for (action, reason) in [
        (begin_sized(Some(1), 2, &[SIZE]), "does not match"),
        (begin_sized(Some(1), 2, &[SIZE, 512]), "does not match"),
        (begin_sized(Some(1), 2, &[SIZE, SIZE + 1]), "multiple of"),
        (begin_sized(Some(1), 2, &[u64::MAX; 2]), "16 PiB"),
        (begin(None, 2), "does not continue"),
        (begin(Some(1), 1), "does not continue"),
        (begin(Some(1), 3), "does not continue"),
        (observe(Primary, 1, &[1; 2000]), "2000 points"),
        (A::Observe { view: side.mirror().peer_view.clone(), settings }, "RPO must be"),
        (commit(), "does not exist"),
    ] {
        side.refuses(change(action), reason);
    }
    side.run([begin(Some(1), 2)]);
    for (member, offset) in [(0, SIZE), (2, 1), (u32::MAX, 0)] {
        side.refuses(change(progress(member, offset)), "outside");
    }
    side.run([observe(Primary, u64::MAX, &[1, 1]), promote(true)]);
}

#[test]
fn a_taken_name_or_a_full_pool_keeps_a_transfer_from_starting() {
    let mut side = Side(Cluster::with_volume(1, 1));
    side.run([adopt(), observe(Primary, 1, &[1])]);
    side.refuses(change(begin(None, 1)), "the name is taken");
    side.refuses(change(promote(true)), "first copy is not complete");
    side.run([A::Disable { delete_replica: false }]);
    assert!(!side.backing().floor.closed);

    let mut side = Side::replica();
    side.0.ask(R::PoolSet { name: name("p"), over_commit: Some(OverCommit(100)) }).expect("set");
    side.refuses(change(begin_sized(Some(1), 2, &[1 << 40; 2])), "over-commit");
    side.0.volume("x", SIZE).expect("created");
    side.0.group(PointId(2).snapshot().as_str(), &["x"]).expect("taken");
    side.refuses(change(begin(Some(1), 2)), "rename or delete that snapshot");
}
