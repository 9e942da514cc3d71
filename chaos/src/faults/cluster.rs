//! A cluster of three racks, each with a metadata node and two hosts: whole hosts and racks fail, and Raft loses its leader meanwhile.
//! F1 holds so: in seeds whose first OSD returns wrong data, copies lie in different racks and only OSDs of its rack fail.

use super::Faults;
use crate::clock::{Instant, MS};
use crate::net::ProcId;
use crate::world::{DiskFault, World, racks};
use ashlar_types::layout::OsdChange;
use ashlar_types::{MdsId, OsdId};

impl Faults {
    pub(super) fn cluster(&mut self, world: &mut World) -> Instant {
        let corrupts = world.shape.racks.is_some_and(|racks| racks.has_corruption);
        let may_fail = |osd: &OsdId| !corrupts || racks::rack_of(*osd) == racks::rack_of(OsdId(1));
        let osds: Vec<OsdId> = world.osds.keys().copied().filter(may_fail).collect();
        let osd = *self.rng.choose(&osds).expect("a rack has OSDs");
        let span = self.rng.between(200, 4000) * MS;
        if let Some(out) = self.rng.choose(&world.osds_out()).copied() {
            world.set_osd(out, OsdChange::Out(false));
        }
        match self.rng.below(14) {
            0 | 1 => lose(world, &world.on_host_of(osd), span),
            // Until the faults end: its copies are made anew elsewhere.
            2 if world.osds.values().all(|o| o.process.is_up) => {
                lose(world, &world.on_host_of(osd), world.shape.load_time)
            }
            2 | 3 => lose(world, &world.in_rack_of(osd), span),
            4 | 5 => {
                let side = if self.rng.permille(500) { world.on_host_of(osd) } else { world.in_rack_of(osd) };
                let servers =
                    world.osds.keys().map(|o| ProcId::Osd(*o)).chain(world.mds.keys().map(|n| ProcId::Mds(*n)));
                let rest: Vec<ProcId> = servers.filter(|id| !side.contains(id)).collect();
                self.partition(world, &side, &rest, corrupts, span);
            }
            6 | 7 => self.upset_raft(world, span),
            8 => world.set_osd(osd, OsdChange::Out(true)),
            9..=11 if corrupts => drop(self.bad_disk(world)),
            _ if corrupts => drop(self.bit_rot(world)),
            9 => world.break_disk(osd, span),
            10 => world
                .arm_disk(osd, if self.rng.permille(500) { DiskFault::FailedWrite } else { DiskFault::FailedFlush }),
            11 => drop(self.power_loss(world)),
            _ => self.uniform(world),
        }
        self.rng.between(100, 2000) * MS
    }

    /// Both ways, one way, or of some pairs only.
    pub(super) fn partition(
        &mut self,
        world: &mut World,
        side: &[ProcId],
        rest: &[ProcId],
        is_clean: bool,
        span: Instant,
    ) {
        let kinds = [(1000, 1000), (1000, 0), (0, 1000), (500, 500)];
        let (outward, inward) = if is_clean { kinds[0] } else { *self.rng.choose(&kinds).expect("not empty") };
        world.trace(|| format!("{side:?} are cut off for {} ms: {outward}, {inward} of 1000 links", span / MS));
        for (inside, outside) in side.iter().flat_map(|a| rest.iter().map(move |b| (*a, *b))) {
            if self.rng.permille(outward) {
                world.cut(inside, outside, span);
            }
            if self.rng.permille(inward) {
                world.cut(outside, inside, span);
            }
        }
    }

    /// OSDs and clients still reach the leader that the other nodes replace.
    fn upset_raft(&mut self, world: &mut World, span: Instant) {
        let leader = ProcId::Mds(world.mds_leader().unwrap_or(MdsId(1)));
        match self.rng.below(4) {
            0 => lose(world, &[leader], span),
            1 => world.pause(leader, span),
            _ => {
                let others: Vec<ProcId> = world.mds.keys().map(|n| ProcId::Mds(*n)).filter(|n| *n != leader).collect();
                self.partition(world, &[leader], &others, false, span);
            }
        }
    }
}

/// The servers among them lose their power.
pub(crate) fn lose(world: &mut World, processes: &[ProcId], down: Instant) {
    for process in processes {
        match *process {
            ProcId::Osd(osd) => world.crash_osd_for(osd, true, down),
            ProcId::Mds(node) => {
                world.crash_mds(node);
                world.restart_mds_in(node, down);
            }
            _ => {}
        }
    }
}
