//! Links that drop large packets or are slow, beside what a seed aims at.

use super::Faults;
use crate::aim::Aim;
use crate::clock::MS;
use crate::net::{Impairment, ProcId};
use crate::world::World;
use ashlar_types::rng::Rng;

const STREAM: u64 = 0x3f;
/// Seeds that have such links, of a thousand.
const SEEDS_PERMILLE: u64 = 80;

/// Draws from a copy, so that the other seeds keep their course.
pub(super) fn draw(rng: &Rng, aim: Aim) -> Option<Rng> {
    let mut links = rng.clone().fork(STREAM);
    (!aim.is_alone() && links.permille(SEEDS_PERMILLE)).then_some(links)
}

impl Faults {
    /// Impairs a link about every two seconds.
    pub(super) fn impair_links(&mut self, world: &mut World) {
        let Some(rng) = &mut self.links else { return };
        if !rng.permille(1) {
            return;
        }
        let osds: Vec<ProcId> = world.osds.keys().copied().map(ProcId::Osd).collect();
        let all: Vec<ProcId> = world.clients.keys().copied().map(ProcId::Client).chain(osds.iter().copied()).collect();
        let (osd, other) = (osds[rng.index(osds.len())], all[rng.index(all.len())]);
        let (from, to) = if rng.permille(500) { (osd, other) } else { (other, osd) };
        // The second size lets single blocks and the first probe through.
        let impairment = match rng.below(4) {
            0 => Impairment::DropsAbove { bytes: 1500 },
            1 => Impairment::DropsAbove { bytes: 8000 },
            _ => Impairment::Slow { bytes_per_second: rng.between(50, 2000) * 1000 },
        };
        // An OSD gives a silent link up after 5 s.
        world.impair(from, to, impairment, rng.between(200, 9000) * MS);
    }
}
