//! As many members of an erasure-coded PG go down as it can spare, and then the disk of one more is lost. Afterwards those who join, and their primaries, fail.

use super::{Act, Faults};
use crate::clock::{Instant, MS};
use crate::world::World;

impl Faults {
    pub(super) fn lost_shards(&mut self, world: &mut World) -> Instant {
        let Some(config) = world.hot_config(&mut self.rng) else { return 50 * MS };
        if world.has_lost_a_disk() {
            self.maybe_crash(world, 500);
            return self.rng.between(100, 1500) * MS;
        }
        if world.stats.answered < 50 {
            return 50 * MS;
        }
        let mut members = config.members;
        let spare = world.shape.code.map_or(0, |code| code.shards() - code.data());
        // Else they fail together, and nothing is written in between.
        let are_apart = self.rng.permille(750);
        let mut at = world.now;
        let mut away = Vec::new();
        for _ in 0..spare {
            away.push((at, members.swap_remove(self.rng.below(members.len() as u64) as usize)));
            at += if are_apart { self.rng.between(600, 2500) * MS } else { 0 };
        }
        for (since, osd) in away {
            let down = at - since + self.rng.between(1500, 3000) * MS;
            let power = self.rng.permille(500);
            self.plan(since, Act::Crash { osd, power, down });
        }
        let osd = *self.rng.choose(&members).expect("k are left");
        let span = self.rng.between(500, 4000) * MS;
        self.plan(at, Act::LoseDisk { osd, span });
        at - world.now + span
    }
}
