//! Schedules at the two sites of a mirror. The tests copy the notes, as the mirroring protocol would.

use crate::runs::counts;
use crate::world::{World, complete, of, policy, pool};
use ashlar_schedule_core::exchange;
use ashlar_schedule_types::{Action, State, Target};
use ashlar_types::mirror::{MirrorAction as A, MirrorChange, MirrorId, MirrorSettings, PointId};
use serde_json::{Value, json};
use std::collections::BTreeMap;

fn mirror(world: &World, action: A) {
    world.ok(MirrorChange { id: MirrorId(1), name: of("m"), expected: None, at: 0, action }.into());
}

pub fn enable(world: &World, peer: &str, notes: BTreeMap<String, String>) {
    let settings = MirrorSettings { rpo_seconds: 30, keep: 1, pool: None, notes };
    mirror(world, A::Enable { peer: of(peer), volumes: vec![of("a"), of("b")], settings });
}

pub fn demote(world: &World) {
    mirror(world, A::Demote { point: PointId(1), hand_over: false, force: false });
}

pub fn notes(world: &World) -> BTreeMap<String, String> {
    world.state.borrow().mirror(MirrorId(1)).unwrap().settings.notes.clone()
}

/// Returns the number of problems.
pub fn settle(world: &World) -> usize {
    let cluster = world.state.borrow().cluster();
    complete(exchange(world, cluster)).unwrap();
    let applied = world.state.borrow().applied();
    let report = complete(exchange(world, cluster)).unwrap();
    assert_eq!(world.state.borrow().applied(), applied, "a round without news writes nothing");
    report.problems.len()
}

/// East's schedule covers `b` of the mirror, and `other`, which is an unrelated volume at each site.
fn after_failover() -> (World, World) {
    let (east, west) = (World::new(1, &["a", "b", "other"]), World::new(2, &["other", "b", "a"]));
    east.create("s", east.list(None, &["b", "other"]), policy(Action::Snapshot, 2));
    east.create("t", Target::Metadata { directory: "/secret".into() }, policy(Action::Backup, 2));
    enable(&east, "west", BTreeMap::new());
    settle(&east);
    enable(&west, "east", notes(&east));
    settle(&west);
    (east, west)
}

#[test]
fn a_schedule_runs_at_the_site_that_is_the_primary() {
    let (east, west) = after_failover();
    assert_eq!((west.schedules().len(), west.stored().schedule.name.as_str()), (1, "s.east"));
    assert_eq!(notes(&west), notes(&east), "a received schedule is not sent back");
    demote(&east);
    assert_eq!(counts(east.run_at(0, &[])), [1, 0, 1, 0]);
    assert_eq!(counts(west.run_at(0, &[])), [1, 0, 0, 0]);
    assert_eq!(west.hours("b"), [0]);

    demote(&west);
    settle(&west);
    mirror(&east, A::Promote { force: true, point: None });
    assert_eq!(counts(east.run_at(9, &[])), [1, 1, 0, 0]);
    assert_eq!((west.run_at(9, &[]), west.stored().schedule.state(west.now.get())), (None, State::Standby));

    east.ok(east.stored().delete());
    settle(&east);
    assert!(notes(&east).is_empty());
    mirror(&west, A::Disable { delete_replica: false });
    settle(&west);
    assert_eq!(west.schedules(), []);
}

#[test]
fn a_received_schedule_outlives_its_lost_site_and_travels_to_the_next() {
    let (_, west) = after_failover();
    west.edit(&west.stored(), |policy| policy.keep.last = 5);
    settle(&west);
    mirror(&west, A::Disable { delete_replica: false });
    settle(&west);
    assert_eq!((counts(west.run_at(0, &[])), west.stored().schedule.carried_from()), ([1, 0, 0, 0], None));

    enable(&west, "east", BTreeMap::new());
    settle(&west);
    let rebuilt = World::new(3, &["a", "b"]);
    enable(&rebuilt, "west", notes(&west));
    settle(&rebuilt);
    assert_eq!(rebuilt.stored().schedule.policy.keep.last, 5);
}

#[test]
fn a_note_cannot_reach_other_volumes_snapshots_or_paths() {
    let world = World::new(1, &["a", "b", "other"]);
    let id = world.create("z", pool(), policy(Action::Snapshot, 9));
    world.run_at(0, &[]);
    let entry = |name: &str, keep| -> Value {
        let (policy, target) = (policy(Action::Snapshot, keep), json!({"metadata": {"directory": "/x"}}));
        json!({"id": id.0 - 1, "name": name, "policy": policy, "members": [0, 2, 99], "target": target})
    };
    let entries = json!([entry(&"n".repeat(255), 1), entry("invalid", 0)]).to_string();
    enable(&world, "west", [("schedules/x".into(), entries), ("schedules/y".into(), "[{".into())].into());
    assert_eq!((settle(&world), world.schedules().len()), (2, 2));
    assert_eq!(counts(world.run_at(1, &["a", "other"])), [1, 0, 0, 0]);
    assert_eq!((world.hours("a"), world.hours("other")), (vec![0, 1], vec![0]));
}

#[test]
fn a_peer_cannot_change_the_schedule_of_a_volume_that_it_no_longer_shares() {
    let (east, west) = after_failover();
    mirror(&west, A::Disable { delete_replica: false });
    settle(&west);
    let before = west.stored().schedule;
    east.edit(&east.stored(), |policy| (policy.keep.last, policy.paused) = (1, true));
    settle(&east);
    let settings = MirrorSettings { rpo_seconds: 30, keep: 1, pool: None, notes: notes(&east) };
    mirror(&west, A::Enable { peer: of("east"), volumes: vec![of("a"), of("other")], settings });
    settle(&west);
    assert_eq!(west.stored().schedule.policy, before.policy);
    assert_eq!(counts(west.run_at(0, &[])), [2, 0, 0, 0]);
}

#[test]
fn a_local_pause_outlasts_an_edit_of_the_original() {
    let (east, west) = after_failover();
    let send = |last, paused| {
        east.edit(&east.stored(), |policy| (policy.keep.last, policy.paused) = (last, paused));
        settle(&east);
        notes(&east).into_iter().for_each(|(key, value)| mirror(&west, A::Note { key, value: Some(value) }));
        settle(&west);
        let policy = west.stored().schedule.policy;
        (policy.keep.last, policy.paused)
    };
    assert_eq!([send(3, true), send(3, false)], [(3, true), (3, false)]);
    west.edit(&west.stored(), |policy| policy.paused = true);
    assert_eq!(send(4, false), (4, true));
}
