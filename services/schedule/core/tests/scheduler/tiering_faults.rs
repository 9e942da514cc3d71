//! Three schedulers run one tiering schedule while gateways restart and fall silent, attachments change, replies are
//! lost and the clock jumps. `ASHLAR_SCHEDULE_SEEDS` sets the number of seeds.

use crate::faults::Rng;
use crate::tiering::IDLE;
use crate::world::{HOUR, START, World, of, step};
use ashlar_mds_core::state::ClusterState;
use ashlar_schedule_core::run;
use ashlar_types::control::{AttachMode, ControlRequest as R};
use ashlar_types::job::JobKind;
use ashlar_types::records::RecordsChange;
use ashlar_types::{JobId, PoolId};
use std::collections::BTreeMap;
use std::pin::Pin;

const VOLUMES: [&str; 5] = ["a", "b", "c", "d", "e"];
const MOVES_MAX: usize = 2;
const CHEAP_VOLUMES_MAX: usize = 3;

struct Simulation<'a> {
    world: &'a World,
    rng: Rng,
    /// The step and the real time of each request, which the gateways may have forgotten.
    uses: BTreeMap<String, Vec<(usize, u64)>>,
    /// The real time at which each volume last began to return to the fast pool.
    returns: BTreeMap<String, u64>,
    newest_job: JobId,
    moves: usize,
    /// Each jump of the clock can count for one interval. These are their real times.
    jumps: Vec<u64>,
}

impl Simulation<'_> {
    fn elapsed(&self) -> u64 {
        self.world.gateways.borrow().elapsed
    }

    fn disturb(&mut self, number: usize) {
        let (world, now, rng) = (self.world, self.elapsed(), &mut self.rng);
        let (volume, gateway) = (VOLUMES[rng.below(VOLUMES.len())], ["g", "h"][rng.below(2)]);
        match rng.below(60) {
            0..=19 => world.pass(rng.below(4000) as u64),
            20..=26 => world.work(),
            27..=33 => {
                world.attach(
                    volume,
                    gateway,
                    [AttachMode::Shared, AttachMode::Exclusive, AttachMode::Force][rng.below(3)],
                );
                if world.request_at(volume, gateway) {
                    self.uses.entry(volume.into()).or_default().push((number, now));
                }
            }
            34..=37 => drop(world.apply(R::Detach { name: of(volume), gateway: Some(gateway.into()) })),
            38 => drop(world.apply(R::MoveAttachment { name: of(volume), from: "g".into(), to: "h".into() })),
            39 => world.start_gateway(gateway),
            40..=43 => world.silence(gateway, rng.below(3) == 0),
            44 => world.loses_next_reply.set(true),
            45 => world.delays_next_request.set(true),
            46..=47 => world.delayed.take().into_iter().for_each(|request| drop(world.apply(request))),
            48 => {
                // A new leader has only what is stored.
                world.state.replace_with(|state| ClusterState::decode(&state.encode()).unwrap());
                ["g", "h"].into_iter().for_each(|gateway| world.silence(gateway, true));
            }
            49 if rng.below(4) == 0 => {
                world.now.set(START.max(world.now.get() + rng.below(100_000) as u64 - 10_000));
                self.jumps.push(now);
            }
            50 => drop(world.apply(R::SnapshotCreate {
                volume: of(volume),
                name: of(&format!("x{number}")),
                taken_at: 0,
                thin: false,
            })),
            _ => {}
        }
    }

    /// A scheduler cannot know of what has happened since `decided`, the step and time at which the oldest one began.
    fn check(&mut self, decided: (usize, u64)) {
        let (jobs, now) = (self.world.jobs(), self.elapsed());
        assert!(jobs.len() <= MOVES_MAX, "too many moves at once");
        let mut in_cheap: Vec<String> = self.world.cheap().split_whitespace().map(str::to_owned).collect();
        for job in jobs {
            let JobKind::Migrate(migration) = job.kind else { panic!("{job:?}") };
            let (name, is_leaving) = (job.volume_name.to_string(), migration.pool == PoolId(2));
            in_cheap.extend((is_leaving && !in_cheap.contains(&name)).then(|| name.clone()));
            if job.id <= self.newest_job {
                continue;
            }
            (self.newest_job, self.moves) = (job.id, self.moves + 1);
            let uses = self.uses.get(&name).map_or(&[][..], Vec::as_slice);
            if is_leaving {
                let known = uses.iter().rfind(|(step, _)| *step < decided.0).map_or(0, |(_, at)| *at);
                let has_waited = |since: u64| {
                    let jumps = self.jumps.iter().filter(|at| **at >= since).count() as u64;
                    now - since + jumps * (HOUR + 60) >= IDLE
                };
                assert!(has_waited(known), "{name} was not idle");
                assert!(self.returns.get(&name).is_none_or(|at| has_waited(*at)), "{name} flaps");
            } else {
                assert!(uses.last().is_some_and(|(_, at)| at + IDLE / 2 >= decided.1), "{name} is not in use");
                self.returns.insert(name, now);
            }
        }
        assert!(in_cheap.len() <= CHEAP_VOLUMES_MAX, "the cheap pool has no room for {in_cheap:?}");
    }

    fn heal(&self) {
        let world = self.world;
        world.loses_next_reply.set(false);
        world.delays_next_request.set(false);
        world.pool_sizes.borrow_mut().insert(PoolId(2), 100);
        ["g", "h"].into_iter().for_each(|gateway| world.silence(gateway, false));
        (0..200).for_each(|_| world.work());
        world.pass(world.stored().schedule.progress.next_at.saturating_sub(world.now.get()));
        assert_eq!((world.hours_pass(20).failed, world.cheap()), (0, VOLUMES.join(" ")));
        world.state.borrow().assert_invariants();
    }
}

/// Returns how many moves began under faults.
fn simulate(seed: u64, plant: fn(&mut RecordsChange)) -> usize {
    let mut world = World::tiered(&VOLUMES, MOVES_MAX as u32);
    world.plant = plant;
    world.pool_sizes.borrow_mut().insert(PoolId(2), CHEAP_VOLUMES_MAX as u64);
    let world = &world;
    let (uses, returns, jumps) = Default::default();
    let mut simulation = Simulation { world, rng: Rng(seed), uses, returns, newest_job: JobId(0), moves: 0, jumps };
    let start = |number| -> (Pin<Box<dyn Future<Output = _>>>, (usize, u64)) {
        (Box::pin(run(world, world.stored())), (number, world.gateways.borrow().elapsed))
    };
    let mut schedulers = [start(0), start(0), start(0)];
    // When the schedulers began whose requests are still on their way.
    let mut delayed: Option<(usize, u64)> = None;
    for number in 0..12_000 {
        let before = world.state.borrow().applied();
        // The third is slow, and so acts on old knowledge.
        let scheduler = &mut schedulers[[0, 0, 0, 0, 0, 0, 1, 1, 1, 2][simulation.rng.below(10)]];
        let (mut decided, delayed_before) = (scheduler.1, world.delayed.borrow().len());
        match simulation.rng.below(200) {
            0 => *scheduler = start(number),
            1..=10 => {
                simulation.disturb(number);
                decided = delayed.unwrap_or(decided);
            }
            _ if step(scheduler.0.as_mut()).is_ready() => *scheduler = start(number),
            _ => {}
        }
        match world.delayed.borrow().len() {
            0 => delayed = None,
            count if count > delayed_before => delayed = Some(delayed.map_or(decided, |old| old.min(decided))),
            _ => {}
        }
        if world.state.borrow().applied() != before {
            simulation.check(decided);
        }
    }
    simulation.heal();
    simulation.moves
}

#[test]
fn faults_move_no_volume_wrongly_and_exceed_no_limit() {
    let seeds = std::env::var("ASHLAR_SCHEDULE_SEEDS").map_or(12, |count| of(&count));
    let checked =
        |seed| std::panic::catch_unwind(|| simulate(seed, |_| {})).unwrap_or_else(|_| panic!("seed {seed} failed"));
    let moves: usize = (0..seeds).map(checked).sum();
    assert!(moves as u64 > 8 * seeds, "the faults left room for only {moves} moves");
}

#[test]
#[should_panic(expected = "was not idle")]
fn moving_the_wrong_volume_is_found() {
    for seed in 0..30 {
        simulate(seed, |change| {
            if let Some(R::VolumeMigrate { name, pool, .. }) = &mut change.command
                && pool.as_str() == "q"
            {
                *name = of("a");
            }
        });
    }
}
