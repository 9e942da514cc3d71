//! Snapshots while not everybody hears of them: a gateway that goes on by the old stack beside one that has the new one, primaries that fail
//! between a member's knowing of the new stack and another's.

use super::{Act, Condition, Faults};
use crate::clock::{Instant, MS};
use crate::net::ProcId;
use crate::world::World;
use ashlar_types::OsdId;

impl Faults {
    pub(super) fn snapshots(&mut self, world: &mut World) -> Instant {
        let volume = u32::try_from(self.rng.below(u64::from(world.volume_count()))).expect("few");
        if world.shape.interrupts_barriers && self.rng.permille(500) {
            return self.interrupted_barrier(world, volume);
        }
        if self.rng.permille(300) {
            return self.merges_without_a_member(world, volume);
        }
        let clients: Vec<u32> =
            world.clients.iter().filter(|(_, c)| c.volume == volume && c.is_running()).map(|(id, _)| *id).collect();
        let span = self.rng.between(50, 2000) * MS;
        for client in clients {
            let id = ProcId::Client(client);
            match self.rng.below(6) {
                0 | 1 => world.blind(id, span),
                2 => {
                    world.blind(id, span);
                    self.cut_from_mds(world, id, span);
                }
                3 => world.pause(id, self.rng.between(1, 60) * MS),
                4 => world.net.hold(id, world.now + self.rng.between(1, 100) * MS),
                _ => {}
            }
        }
        let osds: Vec<OsdId> = world.osds.keys().copied().collect();
        for osd in &osds {
            if self.rng.permille(150) {
                world.blind(ProcId::Osd(*osd), self.rng.between(5, 800) * MS);
            }
        }
        if self.rng.permille(500) {
            world.slow_reads(span);
        }
        world.snapshot(volume);
        if self.rng.permille(400) {
            let osd = *self.rng.choose(&osds).expect("a cluster has OSDs");
            let (power, down) = (self.rng.permille(500), self.down_time());
            let at = world.now + self.rng.below(40 * MS);
            self.plan(at, Act::Crash { osd, power, down });
        }
        self.rng.between(200, 2000) * MS
    }

    /// The metadata service fails when only some OSDs have a barrier, or have reported it. An OSD may fail while they relay it.
    fn interrupted_barrier(&mut self, world: &mut World, volume: u32) -> Instant {
        let osds: Vec<OsdId> = world.osds.keys().copied().collect();
        let down = self.rng.between(800, 2500) * MS;
        for osd in &osds {
            match self.rng.below(5) {
                0 | 1 => world.blind(ProcId::Osd(*osd), self.rng.between(100 * MS, 2 * down)),
                2 => world.mute(ProcId::Osd(*osd), 1000, 100 * MS),
                _ => {}
            }
        }
        if world.volume_count() > 1 && self.rng.permille(500) {
            self.snapshot_group(world);
        } else {
            world.snapshot(volume);
        }
        let at = world.now + self.rng.between(10, 100) * MS;
        self.plan(at, Act::CrashAllMds { down });
        let osd = *self.rng.choose(&osds).expect("a cluster has OSDs");
        let (at, span) = (at + self.rng.between(900, 1400) * MS, self.down_time());
        match self.rng.below(6) {
            0 => self.plan(at, Act::Crash { osd, power: true, down: span }),
            1 => self.plan(at, Act::PauseOsd { osd, span }),
            2 => self.plan(at, Act::SlowDisk { osd, factor: 1000, span }),
            _ => {}
        }
        down + 1500 * MS
    }

    /// Snapshots come and go while a member is down, and while it catches up on a slow disk.
    fn merges_without_a_member(&mut self, world: &mut World, volume: u32) -> Instant {
        let pgs: Vec<_> = world.truth.pgs.values().collect();
        let config = self.rng.choose(&pgs).expect("a pool has PGs");
        let (pg, osd) = (config.pg, *self.rng.choose(&config.members).expect("a PG has members"));
        let down = self.rng.between(400, 1500) * MS;
        world.snapshot(volume);
        world.crash_osd_for(osd, self.rng.permille(300), down);
        for _ in 0..3 {
            let at = world.now + self.rng.below(down);
            self.plan(at, Act::Snapshot { volume });
        }
        let (at, draw) = (world.now + self.rng.below(down), self.rng.next_u64());
        self.plan(at, Act::DeleteSnapshot { draw });
        let (factor, span) = (self.rng.between(50, 1500), 1500 * MS);
        self.when(world, Condition::Joining(pg, osd), 0, Act::SlowDisk { osd, factor, span });
        for _ in 0..3 {
            let (delay, draw) = (self.rng.below(400 * MS), self.rng.next_u64());
            self.when(world, Condition::Joining(pg, osd), delay, Act::DeleteSnapshot { draw });
        }
        down + span
    }

    /// Two volumes at one moment, of which some gateways and OSDs hear late: so one of them may still be written by its old stack where the
    /// other has its new one everywhere.
    pub(super) fn snapshot_group(&mut self, world: &mut World) {
        let count = u64::from(world.volume_count());
        if count < 2 {
            return;
        }
        let (one, distance) = (self.groups.below(count), self.groups.between(1, count - 1));
        let volumes = [one, (one + distance) % count].map(|volume| u32::try_from(volume).expect("few"));
        let blinded: Vec<ProcId> = world
            .clients
            .iter()
            .filter(|(_, c)| c.is_running() && volumes.contains(&c.volume))
            .map(|(id, _)| ProcId::Client(*id))
            .chain(world.osds.keys().map(|osd| ProcId::Osd(*osd)))
            .filter(|_| self.groups.permille(300))
            .collect();
        for id in blinded {
            world.blind(id, self.groups.between(5, 400) * MS);
        }
        world.snapshot_group(&volumes);
    }
}
