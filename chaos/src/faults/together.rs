//! The aim `together`: each episode belongs to one of the seed's features, and the episodes overlap.

use super::{Act, Faults};
use crate::clock::{Instant, MS};
use crate::features::Feature;
use crate::world::World;

impl Faults {
    pub(super) fn together(&mut self, world: &mut World) -> Instant {
        let features = world.shape.features;
        let drawn: Vec<Feature> =
            Feature::ALL.into_iter().filter(|it| features.has(*it) && *it != Feature::Outages).collect();
        let span = match self.rng.choose(&drawn).copied() {
            Some(Feature::Sites) => self.sites(world) / 2,
            Some(Feature::Keys | Feature::Migrations) => self.moving_snapshots(world),
            Some(Feature::Tiering) => {
                world.change_tier(&mut self.rng);
                self.maybe_crash(world, 150);
                400 * MS
            }
            Some(Feature::Mirrors) => {
                for step in 0..4 {
                    let draw = self.rng.next_u64();
                    self.plan(world.now + step * 250 * MS, Act::StepMirror { draw });
                }
                self.maybe_crash(world, 250);
                300 * MS
            }
            Some(Feature::Takeovers) => self.moves(world),
            Some(Feature::ClonesOfClones) => {
                (0..6).for_each(|step| self.plan(world.now + step * 300 * MS, Act::DeepenClones));
                self.clones(world)
            }
            Some(Feature::DiskModes) => self.disk_modes(world),
            Some(Feature::Thick) => {
                let draw = self.rng.next_u64();
                self.plan(world.now, Act::MakeEager { draw });
                self.snapshots(world)
            }
            Some(Feature::Resizing) => {
                self.resize(world);
                300 * MS
            }
            Some(Feature::Bin) => {
                world.put_in_bin(&mut self.rng);
                self.maybe_crash(world, 250);
                600 * MS
            }
            Some(Feature::Undo) => {
                world.make_mistake(&mut self.rng);
                self.maybe_crash(world, 250);
                600 * MS
            }
            Some(Feature::Locality) => {
                for millis in [0, 100, 1500] {
                    let draw = self.rng.next_u64();
                    self.plan(world.now + millis * MS, Act::MoveGateways { draw });
                }
                self.uniform(world);
                600 * MS
            }
            Some(Feature::Locks) => {
                for step in 0..4 {
                    let draw = self.rng.next_u64();
                    self.plan(world.now + step * 150 * MS, Act::Lock { draw });
                }
                let draw = self.rng.next_u64();
                self.plan(world.now + 700 * MS, Act::DeleteSnapshot { draw });
                self.snapshots(world)
            }
            Some(Feature::MinSize) => self.min_sizes(world),
            Some(Feature::Imports) => {
                world.stop_source(&mut self.rng);
                self.clones(world)
            }
            Some(Feature::NearlyFull) => {
                world.fill_pool();
                300 * MS
            }
            Some(
                Feature::Coding
                | Feature::Caches
                | Feature::Splits
                | Feature::SlowNodes
                | Feature::Restores
                | Feature::Outages
                | Feature::Raise,
            )
            | None => {
                self.uniform(world);
                self.rng.between(20, 800) * MS
            }
        };
        span / 2
    }

    /// The redundancy changes, and members fail while the copies are made or soon after.
    fn min_sizes(&mut self, world: &mut World) -> Instant {
        for millis in [0, self.rng.between(100, 1500)] {
            let draw = self.rng.next_u64();
            self.plan(world.now + millis * MS, Act::ChangeRedundancy { draw });
        }
        let Some(mut config) = world.hot_config(&mut self.rng) else { return 50 * MS };
        let Some(primary) = config.primary else { return 50 * MS };
        // An erasure-coded PG keeps at least `k` members, with which it reads and recovers.
        config.members.retain(|member| *member != primary);
        config
            .members
            .truncate((config.members.len() + 1).saturating_sub(world.truth.data_shards(config.pg.pool).into()));
        config.members.retain(|_| self.rng.permille(800));
        self.below_min_size(world, &config, primary)
    }
}
