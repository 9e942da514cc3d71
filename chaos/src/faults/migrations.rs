//! Volumes migrate while whoever has them is dead, stands still, is cut off, or doesn't get the answers to what he has just written.

use super::{Act, Faults};
use crate::clock::{Instant, MS};
use crate::net::ProcId;
use crate::world::World;
use ashlar_types::OsdId;

/// How often a volume migrates where there are two pools, beside what a seed aims at, in thousandths of ticks.
const BESIDE_PERMILLE: u64 = 3;

impl Faults {
    pub(super) fn migrate_now_and_then(&mut self, world: &mut World) {
        if world.shape.has_other_pool && self.migrations.permille(BESIDE_PERMILLE) {
            let volume = u32::try_from(self.migrations.below(u64::from(world.volume_count()))).expect("few");
            world.migrate(volume, &mut self.migrations);
        }
    }

    pub(super) fn moving_snapshots(&mut self, world: &mut World) -> Instant {
        match world.snapshots_ever() == 0 || self.rng.permille(400) {
            true => self.snapshots(world) / 4,
            false => self.migrations(world),
        }
    }

    pub(super) fn migrations(&mut self, world: &mut World) -> Instant {
        if self.rng.permille(120) {
            return self.clones(world);
        }
        let volume = u32::try_from(self.rng.below(u64::from(world.volume_count()))).expect("few");
        let holds = |c: &crate::world::ClientProcess| c.volume == volume && c.snapshot.is_none() && c.is_running();
        let holders: Vec<u32> = world.clients.iter().filter(|(_, c)| holds(c)).map(|(id, _)| *id).collect();
        let osds: Vec<OsdId> = world.osds.keys().copied().collect();
        for holder in holders {
            let (id, span) = (ProcId::Client(holder), self.rng.between(50, 2000) * MS);
            match self.rng.below(10) {
                0 => {
                    world.crash_client(holder);
                    world.restart_client_in(holder, span);
                }
                1 => world.blind(id, span),
                // What it writes is done, and it doesn't hear of that.
                2..=4 => osds.iter().for_each(|osd| world.cut(ProcId::Osd(*osd), id, span)),
                5..=7 => self.hinder(world, id, span),
                _ => {}
            }
        }
        let (at, draw) = (world.now + self.rng.below(60 * MS), self.rng.next_u64());
        self.plan(at, Act::Migrate { volume, draw });
        if self.rng.permille(250) {
            let (osd, power, down) = (self.any_osd(world), self.rng.permille(500), self.down_time());
            let at = at + self.rng.below(20 * MS);
            self.plan(at, Act::Crash { osd, power, down });
        }
        match self.rng.below(12) {
            0 => self.plan(at + 2 * MS, Act::TakeOver { volume }),
            1 => self.plan(at + 2 * MS, Act::Move { volume, draw }),
            2 | 3 => self.plan(at + draw % (200 * MS), Act::GiveUp { draw }),
            4 => self.hinder_a_worker(world),
            5 => self.uniform(world),
            _ => {}
        }
        self.rng.between(200, 1800) * MS
    }
}
