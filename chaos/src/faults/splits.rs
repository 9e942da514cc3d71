//! Faults around the split of a PG that clients use. Only a PG that is whole splits, so they wait until it is about to.

use super::{Act, Condition, Faults};
use crate::clock::{Instant, MS};
use crate::net::ProcId;
use crate::world::World;
use ashlar_types::OsdId;
use ashlar_types::view::PgConfig;

impl Faults {
    pub(super) fn splits(&mut self, world: &mut World) -> Instant {
        let config = world.hot_config(&mut self.rng).filter(|config| world.splits_next(config));
        let Some((primary, config)) = config.and_then(|config| Some((config.primary?, config))) else { return 10 * MS };
        for _ in 0..self.rng.between(1, 3) {
            self.around_split(world, &config, primary);
        }
        self.rng.between(250, 600) * MS
    }

    fn around_split(&mut self, world: &mut World, config: &PgConfig, primary: OsdId) {
        let osd = *self.rng.choose(&config.members).expect("a PG has members");
        let span = self.rng.between(250, 2000) * MS;
        // OSDs hear of a view within 40 ms.
        let (is_split, soon) = (Condition::EpochAfter(config.pg, config.epoch), self.rng.below(50 * MS));
        match self.rng.below(13) {
            0 | 1 => world.blind(ProcId::Osd(osd), span),
            2 => world.mute(ProcId::Osd(osd), self.rng.between(300, 900), span),
            3 => {
                let act = Act::Crash { osd, power: self.rng.permille(700), down: self.down_time() };
                self.when(world, is_split, soon, act);
            }
            4 => {
                for osd in config.members.iter().copied() {
                    let act = Act::Crash { osd, power: true, down: self.rng.between(5, 300) * MS };
                    self.when(world, is_split, soon, act);
                }
            }
            // Prepares and checkpoints are under way then.
            5 => world.slow_disk(osd, self.rng.between(10, 200), span),
            6 => drop(self.isolate(world, config, primary)),
            7 => self.when(world, is_split, soon, Act::PauseOsd { osd, span }),
            8 => drop(self.placement(world)),
            9 => self.crash_some_mds(world),
            kind => {
                let clients: Vec<u32> = world.clients.keys().copied().collect();
                let Some(client) = self.rng.choose(&clients).copied().map(ProcId::Client) else { return };
                world.blind(client, span);
                if kind > 10 {
                    // Its writes are done by the parent and repeated at the child (R10).
                    world.cut(ProcId::Osd(primary), client, span);
                }
            }
        }
    }
}
