//! Reverts, overwrites and new members.

use super::*;
use ControlRequest as R;
use ashlar_types::mirror::Member;

fn revert_to(point: u64) -> R {
    R::VolumeRevert { volume: name("v"), snapshot: PointId(point).snapshot(), force: false }
}

fn add(volume: &str) -> A {
    A::Add { volume: name(volume), point: PointId(7) }
}

fn follow(volumes: &[&str]) -> A {
    let member = |it: &&str| Member { name: name(it), volume: None, labels: [].into(), settings: Default::default() };
    A::Follow { members: volumes.iter().map(|it| (member(it), SIZE)).collect(), pool: None }
}

fn begin_with_x() -> A {
    let point = Point { id: PointId(2), taken_at: 2000, sizes: vec![SIZE; 3] };
    let new = NewPoint { base: Some(PointId(1)), point, pool: None, labels: vec![[].into(); 3] };
    A::Begin { new, worker: WORKER.into() }
}

impl Side {
    fn members(&self) -> Vec<&str> {
        self.mirror().members.iter().map(|member| member.name.as_str()).collect()
    }

    fn snapshots_of(&self, volume: &str) -> Option<usize> {
        self.0.state.volume(&name(volume)).ok().map(|volume| volume.snapshots.len())
    }
}

#[test]
fn a_reverted_primary_keeps_its_size_and_needs_a_point() {
    let mut side = Side::primary(1);
    side.0.ask(R::VolumeExtend { name: name("v"), size: 2 * SIZE }).expect("extended");
    side.run([A::Take { point: PointId(2) }]);
    side.0.pass_barriers();
    assert!(side.0.state.writable_mirrors().is_empty());
    side.0.ask(revert_to(1)).expect("reverted");
    assert_eq!(side.volume().size, 2 * SIZE);
    assert!(side.0.state.writable_mirrors().contains(&ID) && side.0.state.unsent_layers(ID).is_none());
    side.run([demote(false)]);
    assert_eq!(side.points(), [1, 2, 50]);
}

#[test]
fn below_level_7_a_primary_is_not_reverted() {
    let mut side = Side::primary(1);
    side.0.lower_level(Level(6));
    side.refuses(revert_to(1), "ashlar mirror disable g");
}

#[test]
fn no_point_is_taken_while_a_member_is_overwritten() {
    let (mut side, begin) = (Side::primary(1), R::OverwriteBegin { name: name("w"), gateway: "restore".into() });
    side.0.ask(begin.clone()).expect_err("it is not attached");
    let (gateway, policy) = ("restore".into(), Box::default());
    side.0
        .ask(R::Attach { name: disk("w"), gateway, mode: AttachMode::Exclusive, read_only: false, policy })
        .expect("free");
    side.0.ask(begin).expect("noted");
    side.0.ask(R::MoveAttachment { name: disk("w"), from: "restore".into(), to: "again".into() }).expect("moved");
    for action in [A::Take { point: PointId(2) }, demote(true)] {
        side.refuses(change(action), "unfinished restore or import (again)");
    }
    side.0.ask(R::Detach { name: disk("w"), gateway: None }).expect("detached");
    side.run([A::Take { point: PointId(2) }]);
}

#[test]
fn a_new_member_is_in_the_points_from_then_on() {
    let mut side = Side::primary(1);
    side.0.volume("x", SIZE).expect("created");
    side.refuses(change(add("x")), "must be mirroring");
    side.run([observe(Replica, 1, &[1])]);
    side.refuses(change(add("w")), "already belongs");
    side.run([add("x"), add("x")]);
    assert_eq!((side.members(), side.points(), side.snapshots_of("x")), (vec!["v", "w", "x"], vec![1, 7], Some(1)));
    let impostor = R::SnapshotCreate { volume: name("x"), name: PointId(1).snapshot(), taken_at: 1, thin: false };
    side.refuses(impostor, "is a point");
    side.run([A::Disable { delete_replica: false }]);
    assert_eq!(side.snapshots_of("x"), Some(0));
}

#[test]
fn a_failover_before_the_new_member_has_arrived_leaves_it_out() {
    for last in [promote(true), A::Disable { delete_replica: false }] {
        let mut side = Side::replica();
        side.run([follow(&["v", "w", "x"]), begin_with_x(), last]);
        assert_eq!((side.snapshots_of("x"), side.0.state.bin_usage().0), (None, 1));
    }
}

#[test]
fn a_member_that_leaves_after_it_has_arrived_keeps_its_data() {
    let back = [observe(Primary, 2, &[1, 3]), A::Resync(Resync::Difference), follow(&["v", "w"])];
    for steps in [&[A::Promote { force: true, point: Some(PointId(1)) }][..], &back] {
        let mut side = Side::replica();
        side.run([follow(&["v", "w", "x"]), begin_with_x(), commit()]);
        let state = |side: &Side| side.0.state.stack(side.0.state.backing(side.0.show("x").expect("it exists").id).top);
        let before = state(&side);
        steps.iter().for_each(|step| side.run([step.clone()]));
        assert_eq!((side.members(), side.points(), state(&side)), (vec!["v", "w"], vec![1], before));
    }
}

#[test]
fn odd_members_from_a_peer_are_refused() {
    let mut side = Side::replica();
    side.0.volume("x", SIZE).expect("created");
    for (volumes, reason) in [
        (&["v", "w", "x"][..], "the name is taken"),
        (&["v", "w", "y", "y"], "do not match"),
        (&["v", "y"], "do not match"),
        (&[], "do not match"),
    ] {
        side.refuses(change(follow(volumes)), reason);
    }
}

#[test]
fn golden_bytes_of_the_new_requests() {
    let requests = [
        change(add("x")).into(),
        change(follow(&["v"])).into(),
        R::OverwriteBegin { name: name("v"), gateway: "g".into() },
    ];
    let commands = requests.map(Command::Request);
    let encoded = commands.each_ref().map(|command| hex(&command.encode()));
    let golden = include_str!("../../../../golden/mirrors-level-7.hex");
    assert!(golden.lines().eq(&encoded), "log entries are not the golden ones:\n{}", encoded.join("\n"));
    assert!(commands.iter().all(|command| command.level() == Level::SEVEN));
}
