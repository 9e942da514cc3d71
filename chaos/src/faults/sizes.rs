//! Volumes grow and shrink, and whoever has to do with it fails.

use super::{Act, Faults};
use crate::aim::Aim;
use crate::clock::MS;
use crate::net::ProcId;
use crate::world::World;
use ashlar_types::rng::Rng;

/// How often a volume is resized, in thousandths of ticks: each seed its own.
pub(super) fn draw_permille(rng: &mut Rng, aim: Aim) -> u64 {
    match aim {
        // Full disks have no room for what was not promised, and what non-persistent volumes fall back to keeps its size.
        Aim::FullDisk | Aim::DiskModes => 0,
        // Its episodes resize volumes, if it has drawn that feature.
        Aim::Together => 0,
        Aim::TakeOver if rng.permille(500) => rng.between(3, 12),
        _ if rng.permille(200) => rng.between(1, 5),
        _ => 0,
    }
}

impl Faults {
    pub(super) fn resize(&mut self, world: &mut World) {
        world.resize_a_volume(&mut self.sizes);
        let mut gateways = world.clients.iter().filter(|(_, c)| c.is_running() && c.snapshot.is_none());
        let nth = self.sizes.index(gateways.clone().count().max(1));
        let Some(gateway) = gateways.nth(nth).map(|(id, _)| *id) else { return };
        let (id, span) = (ProcId::Client(gateway), self.sizes.between(20, 1500) * MS);
        match self.sizes.below(12) {
            0 => {
                world.crash_client(gateway);
                world.restart_client_in(gateway, span);
            }
            1 => world.pause(id, span),
            // What it asks, or is told, is lost.
            2 | 3 => world.mute(id, self.sizes.between(300, 1000), span),
            4 => self.cut_from_mds(world, id, span),
            5 => world.net.hold(id, world.now + span / 8),
            // F1: these aims damage as many shards or replicas as such a pool can spare.
            6 if (world.shape.code.is_some() || world.shape.replicas == 2)
                && matches!(self.aim, Aim::BadDisk | Aim::BitRot | Aim::DamagedTail) => {}
            6 => {
                let at = world.now + self.sizes.below(100 * MS);
                let osds: Vec<_> = world.osds.keys().copied().collect();
                let osd = *self.sizes.choose(&osds).expect("a cluster has OSDs");
                self.plan(at, Act::Crash { osd, power: false, down: span });
            }
            7 => {
                let mut rng = self.sizes.clone();
                world.give_a_job_up(&mut rng);
            }
            _ => {}
        }
    }
}
