//! Three schedulers that all believe they have the duty, with crashes, lost replies, late requests, jumping clocks and
//! an operator. `ASHLAR_SCHEDULE_SEEDS` sets the number of seeds.

use crate::world::{HOUR, START, World, complete, of, policy, step};
use ashlar_mds_core::state::ClusterState;
use ashlar_schedule_core::{reads, run};
use ashlar_schedule_types::{Action, ScheduleId};
use ashlar_types::control::{ControlRequest as R, ScheduledSnapshot};
use ashlar_types::records::RecordsChange;
use ashlar_types::{DiskName, SnapshotId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;

const KEEP: usize = 2;
const VOLUMES: [&str; 3] = ["a", "b", "c"];

pub struct Rng(pub u64);

impl Rng {
    pub fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % bound
    }
}

struct Simulation<'a> {
    world: &'a World,
    rng: Rng,
    schedule: ScheduleId,
    action: Action,
    /// The snapshots that the operator has taken or cloned.
    pinned: BTreeSet<SnapshotId>,
    /// The snapshot of each volume and hour.
    slots: BTreeMap<(VolumeId, u64), SnapshotId>,
    /// The newest good copies of each volume, which only newer ones may replace.
    newest: BTreeMap<VolumeId, Vec<SnapshotId>>,
}

impl Simulation<'_> {
    fn scheduled(&self) -> Vec<ScheduledSnapshot> {
        complete(reads::snapshots(self.world, self.schedule, None)).unwrap()
    }

    fn copies(&self, volume: VolumeId) -> Vec<ScheduledSnapshot> {
        let all = match self.action {
            Action::Snapshot => self.scheduled(),
            Action::Backup => self.world.backups.borrow().values().cloned().collect(),
            Action::Migration => unreachable!("tiering_faults.rs tests that"),
        };
        all.into_iter().filter(|copy| copy.volume == volume && copy.is_available).collect()
    }

    fn disturb(&mut self, number: usize) {
        let (world, rng) = (self.world, &mut self.rng);
        let volume = world.volumes().remove(rng.below(VOLUMES.len()));
        let snapshots = world.snapshots(Some(volume.name.as_str()));
        let snapshot = snapshots.get(rng.below(snapshots.len() + 1));
        let fresh = of(&format!("x{number}"));
        match (rng.below(24), snapshot) {
            (0..=3, _) => world.now.set(world.now.get() + rng.below(5000) as u64),
            (4, _) => world.now.set(START.max(world.now.get() - rng.below(8000) as u64)),
            (5, _) => world.loses_next_reply.set(true),
            (6, _) => world.delays_next_request.set(true),
            (7, _) => world.delayed.take().into_iter().for_each(|request| drop(world.apply(request))),
            (8, _) => world.unreadable.set((rng.below(3) == 0).then_some(volume.id)),
            (9, _) => world.stuck.set((rng.below(4) == 0).then_some(volume.id)),
            // A new leader has only what is stored.
            (10, _) => drop(world.state.replace_with(|state| ClusterState::decode(&state.encode()).unwrap())),
            (11, _) => drop(world.apply(R::VolumeRename { name: volume.name, to: fresh })),
            (12, _) => drop(world.apply(R::VolumeExtend { name: volume.name, size: volume.size + 4096 })),
            (13, _) => drop(world.apply(world.stored().replace(&world.stored().schedule))),
            (14, Some(snapshot)) => {
                drop(world.apply(R::VolumeRevert {
                    volume: volume.name,
                    snapshot: snapshot.name.clone(),
                    force: false,
                }));
            }
            (15, Some(snapshot)) => {
                let source = DiskName { volume: volume.name, snapshot: Some(snapshot.name.clone()) };
                let cloned = world.apply(R::VolumeClone { source, names: vec![fresh], pool: None });
                self.pinned.extend(cloned.map(|_| snapshot.id));
            }
            (16, _) => {
                // The name that a run would use now.
                let name = world.stored().schedule.run_name(world.now.get());
                if world
                    .apply(R::SnapshotCreate { volume: volume.name.clone(), name, taken_at: START, thin: false })
                    .is_ok()
                {
                    self.pinned.extend(world.snapshots(Some(volume.name.as_str())).last().map(|taken| taken.id));
                }
            }
            _ => world.write(volume.name.as_str()),
        }
    }

    fn check(&mut self) {
        let present: BTreeSet<_> = self.world.snapshots(None).iter().map(|snapshot| snapshot.id).collect();
        assert!(self.pinned.is_subset(&present), "a snapshot that was foreign or in use has been deleted");
        for snapshot in self.scheduled() {
            let slot = (snapshot.volume, (snapshot.run.started_at - START) / HOUR);
            assert_eq!(*self.slots.entry(slot).or_insert(snapshot.id), snapshot.id, "{slot:?} ran twice");
        }
        for volume in (1..=VOLUMES.len() as u64).map(VolumeId) {
            let now: Vec<_> = self.copies(volume).iter().rev().take(KEEP).map(|copy| copy.id).collect();
            let before = self.newest.insert(volume, now.clone()).unwrap_or_default();
            let is_newer = now.iter().zip(&before).all(|(now, before)| now >= before);
            assert!(now.len() >= before.len() && is_newer, "a good copy of {volume} expired too early");
        }
    }

    /// One undisturbed run must leave a current copy of each volume. A few more leave no surplus.
    fn heal(&mut self) {
        let world = self.world;
        let _ = (
            world.stuck.take(),
            world.unreadable.take(),
            world.loses_next_reply.take(),
            world.delays_next_request.take(),
        );
        for round in 0..=KEEP {
            assert_eq!(world.run_at(10_000 + round as u64, &[]).unwrap().failures, []);
            self.check();
            for volume in &world.volumes()[..VOLUMES.len()] {
                let copies = self.copies(volume.id);
                let newest = world.snapshots(None).into_iter().find(|s| s.id == copies.last().unwrap().id).unwrap();
                assert_eq!(
                    (newest.size, world.contents(&newest.layers)),
                    (volume.size, world.contents(&volume.layers))
                );
                assert!(round < KEEP || copies.iter().filter(|copy| !copy.is_in_use).count() == KEEP);
                world.write(volume.name.as_str());
            }
        }
        world.state.borrow().assert_invariants();
    }
}

/// Returns how many snapshots were taken under faults.
fn simulate(seed: u64, plant: fn(&mut RecordsChange)) -> usize {
    let mut world = World::new(1, &VOLUMES);
    world.plant = plant;
    world.is_full.set(seed & 4 != 0);
    let world = &world;
    let action = if seed & 1 == 0 { Action::Snapshot } else { Action::Backup };
    let schedule = world.create("s", world.list((seed & 2 == 0).then_some("g"), &VOLUMES), policy(action, KEEP as u32));
    let (pinned, slots, newest) = Default::default();
    let mut simulation = Simulation { world, rng: Rng(seed), schedule, action, pinned, slots, newest };
    let start = || -> Pin<Box<dyn Future<Output = _>>> { Box::pin(run(world, world.stored())) };
    let mut schedulers = [start(), start(), start()];
    let version = || (world.state.borrow().applied(), world.backups.borrow().len());
    for number in 0..2000 {
        let before = version();
        // The third is slow, and so acts on old knowledge.
        let scheduler = &mut schedulers[[0, 0, 0, 0, 0, 0, 1, 1, 1, 2][simulation.rng.below(10)]];
        match simulation.rng.below(100) {
            0 => *scheduler = start(),
            1..=10 => simulation.disturb(number),
            _ if step(scheduler.as_mut()).is_ready() => *scheduler = start(),
            _ => {}
        }
        if version() != before {
            simulation.check();
        }
    }
    let taken = simulation.slots.len();
    simulation.heal();
    taken
}

#[test]
fn faults_neither_repeat_a_run_nor_cost_a_copy() {
    let seeds = std::env::var("ASHLAR_SCHEDULE_SEEDS").map_or(60, |count| of(&count));
    let checked =
        |seed| std::panic::catch_unwind(|| simulate(seed, |_| {})).unwrap_or_else(|_| panic!("seed {seed} failed"));
    let taken: usize = (0..seeds).map(checked).sum();
    assert!(taken as u64 > 15 * seeds, "the faults left room for only {taken} snapshots");
}

#[test]
#[should_panic(expected = "ran twice")]
fn unconditional_changes_are_found() {
    for seed in 0..60 {
        simulate(seed, |change| change.conditions.clear());
    }
}

#[test]
#[should_panic(expected = "expired too early")]
fn deleting_the_wrong_snapshot_is_found() {
    simulate(0, |change| {
        if let Some(R::ScheduledExpire { snapshots, .. }) = &mut change.command {
            snapshots.extend(snapshots.clone().into_iter().map(|(volume, id)| (volume, SnapshotId(id.0 + 3))));
        }
    });
}
