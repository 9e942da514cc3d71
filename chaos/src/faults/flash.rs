//! Faults of hybrid OSDs. Damage to the write buffer is left to the aims `bit-rot` and `bad-disk`: together with a lost
//! cache at another OSD, it would break F1.

use super::Faults;
use crate::clock::{Instant, MS};
use crate::world::World;

impl Faults {
    pub(super) fn flash(&mut self, world: &mut World) -> Instant {
        let osd = self.any_osd(world);
        match self.rng.below(10) {
            0..3 if world.is_at_work() => {
                let down = self.rng.between(400, 800) * MS;
                world.lose_cache(osd, down);
                return 2 * down;
            }
            0..5 => world.rot_copies(&mut self.rng),
            5 => world.break_disk(osd, self.rng.between(100, 1000) * MS),
            6 | 7 => return self.power_loss(world),
            _ => self.maybe_crash(world, 1000),
        }
        self.rng.between(100, 1200) * MS
    }
}
