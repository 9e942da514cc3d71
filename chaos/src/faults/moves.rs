//! Volumes move between gateways, some times in a row, while whoever has them is dead, stands still, is cut off, or has much on its way.

use super::{Act, Faults};
use crate::aim::Aim;
use crate::clock::{Instant, MS};
use crate::net::ProcId;
use crate::world::World;
use ashlar_types::rng::Rng;

/// How often a volume moves beside what a seed aims at, in thousandths of ticks: each seed its own.
pub(super) fn draw_permille(rng: &mut Rng, aim: Aim) -> u64 {
    match aim {
        Aim::Moves => 0,
        Aim::DiskModes if rng.permille(500) => rng.between(2, 8),
        _ if rng.permille(150) => rng.between(1, 4),
        _ => 0,
    }
}

impl Faults {
    pub(super) fn move_some_volume(&mut self, world: &mut World) {
        let volume = u32::try_from(self.moves.below(u64::from(world.volume_count()))).expect("few");
        world.move_volume(volume, &mut self.moves);
    }

    pub(super) fn moves(&mut self, world: &mut World) -> Instant {
        let volume = u32::try_from(self.rng.below(u64::from(world.shape.volumes))).expect("few");
        let holds = |c: &crate::world::ClientProcess| c.volume == volume && c.snapshot.is_none() && c.is_running();
        let holders: Vec<u32> = world.clients.iter().filter(|(_, c)| holds(c)).map(|(id, _)| *id).collect();
        let span = self.rng.between(50, 2000) * MS;
        for holder in holders {
            if self.rng.permille(200) {
                world.crash_client(holder);
                world.restart_client_in(holder, self.rng.between(5, 800) * MS);
            } else {
                self.hinder(world, ProcId::Client(holder), span);
            }
        }
        let mut at = world.now;
        for _ in 0..self.rng.between(1, 4) {
            let pause = if self.rng.permille(500) { 20 * MS } else { 400 * MS };
            at += self.rng.below(pause);
            let draw = self.rng.next_u64();
            self.plan(at, Act::Move { volume, draw });
        }
        self.maybe_crash(world, 200);
        at - world.now + self.rng.between(100, 1500) * MS
    }
}
