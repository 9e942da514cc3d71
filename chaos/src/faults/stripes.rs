//! One blow after the other, each at a step of its own by which a stripe is made (world/steps.rs).

use super::Faults;
use crate::clock::{Instant, MS};
use crate::world::World;
use crate::world::steps::{Ambush, Blow, Step};

impl Faults {
    pub(super) fn stripes(&mut self, world: &mut World) -> Instant {
        if !world.is_all_in_sync() || (world.has_ambush() && self.rng.permille(950)) {
            return 20 * MS;
        }
        let step = *self.rng.choose(&Step::ALL).expect("there are some");
        let blow = *self.rng.choose(&Blow::ALL).expect("there are some");
        let down = if blow == Blow::MemberLoss { self.rng.between(1500, 2500) } else { self.rng.between(5, 300) } * MS;
        if step.needs_joiner() {
            let osd = self.any_osd(world);
            world.crash_osd_for(osd, false, self.rng.between(300, 900) * MS);
        }
        world.lay_ambush(Ambush { step, blow, down });
        self.rng.between(200, 600) * MS
    }
}
