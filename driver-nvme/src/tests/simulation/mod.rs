//! Simulates the fence deterministically, with the real core in two gateways. Two hosts write rising stamps over three
//! paths each. They give up controllers whose commands are still on their way, while connections stall and gateways pause
//! or crash. In most runs, one host is also detached or excluded by a reservation.
//!
//! No stamp may land after a newer one or after its host was fenced, no command may fail, and all work must finish once
//! the faults end.

mod cluster;
mod gateway;
mod host;

use ashlar_memory_disk::Dice;
use cluster::Cluster;
use gateway::Gateway;
use host::Host;

const FAULTY_STEPS: u64 = 3000;
const QUIET_STEPS: u64 = 20_000;
const STEPS_PER_SECOND: u64 = 150;

/// Each breaks, from outside, one thing that the core relies on.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Plant {
    /// An abandoned controller still answers events, as if the core asked for no proof.
    NoProof,
    /// A host has another name on each path, as if its controllers could all be active.
    SeveralActive,
    NoBarrier,
    HostsReadBeforeOpen,
}

/// What the parts of one run share.
struct World {
    dice: Dice,
    plant: Option<Plant>,
    now: u64,
    cluster: Cluster,
}

impl World {
    fn chance(&mut self, one_in: u64) -> bool {
        self.dice.below(one_in) == 0
    }

    fn fault(&mut self, one_in: u64) -> bool {
        self.now < FAULTY_STEPS && self.chance(one_in)
    }

    /// Sometimes starts a stall, and returns whether one lasts.
    fn stalls(&mut self, until: &mut u64, one_in: u64) -> bool {
        if self.now >= *until && self.fault(one_in) {
            *until = self.now + self.dice.below(400);
        }
        self.now < *until
    }
}

fn run(seed: u64, plant: Option<Plant>) -> Result<(), String> {
    let mut world = World { dice: Dice(seed), plant, now: 0, cluster: Cluster::default() };
    let (mut gateways, mut hosts) = ([0, 1].map(Gateway::new), [0, 1].map(Host::new));
    let (fence_at, mut stamps) = (world.dice.below(FAULTY_STEPS), [0; 2]);
    for now in 0..FAULTY_STEPS + QUIET_STEPS {
        world.now = now;
        match seed % 3 {
            0 if now == fence_at => world.cluster.detach_second_host(),
            1 if now == fence_at => hosts[0].reserve(),
            _ => {}
        }
        if world.chance(10) {
            world.cluster.pass_barrier();
        }
        gateways.iter_mut().try_for_each(|gateway| gateway.step(&mut world))?;
        hosts.iter_mut().try_for_each(|host| host.step(&mut world, &mut gateways))?;
        let Cluster { blocks, is_second_host_fenced, .. } = world.cluster;
        if now < FAULTY_STEPS + 500 {
            stamps = blocks;
        } else if blocks[0] > stamps[0] + 5 && (blocks[1] > stamps[1] + 5 || is_second_host_fenced) {
            return Ok(());
        }
    }
    Err("the writes did not resume".into())
}

#[test]
fn no_command_of_a_fenced_host_controller_or_gateway_lands() {
    let rounds: u64 = std::env::var("ASHLAR_TEST_ROUNDS").map_or(1, |rounds| rounds.parse().unwrap());
    for seed in 0..500 * rounds {
        assert_eq!(run(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn planted_bugs_are_found() {
    for plant in [Plant::NoProof, Plant::SeveralActive, Plant::NoBarrier, Plant::HostsReadBeforeOpen] {
        let is_found = |seed| run(seed, Some(plant)).is_err_and(|failure| failure.contains("landed"));
        assert!((0..500).any(is_found), "{plant:?}");
    }
}
