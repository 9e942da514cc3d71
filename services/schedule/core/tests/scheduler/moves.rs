//! Snapshot and backup schedules whose volume migrates.

use crate::runs::counts;
use crate::world::{HOUR, START, World, complete, of, policy, step};
use ashlar_schedule_core::run;
use ashlar_schedule_types::Action;
use ashlar_types::control::ControlRequest as R;
use std::pin::pin;

/// Volume `a` has one copy, and has begun to move.
fn moving(action: Action) -> World {
    let world = World::new(1, &["a"]);
    world.ok(R::pool_create(of("q"), 1, None, None));
    world.create("s", world.list(None, &["a"]), policy(action, 2));
    world.run_at(0, &["a"]);
    world.ok(R::VolumeMigrate { name: of("a"), pool: of("q"), provision: None, rate: None });
    world
}

fn cut_over(world: &World) {
    let has_moved = || world.volume("a").pool_name.as_str() == "q";
    assert!((0..10).any(|_| has_moved() || (world.work(), has_moved()).1));
}

#[test]
fn an_unchanged_volume_gets_no_copy_at_the_end_of_its_move() {
    for action in [Action::Snapshot, Action::Backup] {
        let world = moving(action);
        cut_over(&world);
        assert!(world.volume("a").origin.is_some());
        assert_eq!(counts(world.run_at(1, &[])), [0, 1, 0, 0]);
    }
}

#[test]
fn a_paused_move_does_not_hold_up_a_run() {
    let world = moving(Action::Snapshot);
    cut_over(&world);
    world.ok(R::JobSet { job: world.jobs()[0].id, rate: None, paused: true });
    assert_eq!(counts(world.run_at(1, &["a"])), [1, 0, 0, 0]);
}

#[test]
fn a_cutover_at_any_step_of_a_run_fails_nothing() {
    for action in [Action::Snapshot, Action::Backup] {
        for steps in 0.. {
            let world = moving(action);
            world.now.set(START + HOUR);
            world.ok(R::VolumeExtend { name: of("a"), size: 2 << 20 });
            let mut scheduler = pin!(run(&world, world.stored()));
            if (0..steps).any(|_| step(scheduler.as_mut()).is_ready()) {
                break;
            }
            cut_over(&world);
            let outcome = complete(scheduler).unwrap().unwrap();
            assert_eq!((outcome.created, &outcome.failures[..]), (1, &[][..]), "{action:?} after {steps} steps");
        }
    }
}
