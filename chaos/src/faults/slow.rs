//! Processes that get a small share of a core, so that their work takes time and piles up.

use super::Faults;
use crate::aim::Aim;
use crate::clock::MS;
use crate::features::{Feature, Features};
use crate::net::ProcId;
use crate::world::{Throttle, World};
use ashlar_types::rng::Rng;

const STREAM: u64 = 0x73;
/// Seeds of other aims that have slow processes, of a thousand.
const SEEDS_PERMILLE: u64 = 150;

/// Draws from a copy, so that the other seeds keep their course.
pub(super) fn draw(rng: &Rng, aim: Aim, features: Features) -> Option<Rng> {
    let mut slow = rng.clone().fork(STREAM);
    (features.has(Feature::SlowNodes) || (!aim.is_alone() && slow.permille(SEEDS_PERMILLE))).then_some(slow)
}

impl Faults {
    /// Slows one process, all metadata nodes or all daemons, about once a second.
    pub(super) fn slow_down(&mut self, world: &mut World) {
        let Some(rng) = &mut self.slow else { return };
        if !rng.permille(2) {
            return;
        }
        let nodes = world.mds.keys().copied().map(ProcId::Mds);
        let daemons = nodes.clone().chain(world.osds.keys().copied().map(ProcId::Osd));
        let victims: Vec<ProcId> = match rng.below(4) {
            0 => nodes.collect(),
            1 => daemons.collect(),
            _ => {
                let all: Vec<ProcId> = daemons.chain(world.clients.keys().copied().map(ProcId::Client)).collect();
                vec![all[rng.index(all.len())]]
            }
        };
        let until = world.now + rng.between(300, 5000) * MS;
        for victim in victims {
            // A metadata node has far fewer events than a process on the data path.
            let cost = if matches!(victim, ProcId::Mds(_)) { rng.between(200, 5000) } else { rng.between(10, 500) };
            let slice = *rng.choose(&[MS, 20 * MS, 100 * MS, 400 * MS]).expect("not empty");
            world.throttle(victim, Throttle { cost, slice, until });
        }
    }
}
