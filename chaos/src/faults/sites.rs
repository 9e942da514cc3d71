//! Two sites and a witness: each of them is lost, and each link between them is cut in one direction or both. Episodes
//! overlap, so the witness also fails before and after a site.

use super::Faults;
use super::cluster::lose;
use crate::clock::{Instant, MS};
use crate::net::ProcId;
use crate::net::sites::Site;
use crate::world::World;
use ashlar_types::layout::OsdChange;
use ashlar_types::sites::SiteChange;

impl Faults {
    pub(super) fn sites(&mut self, world: &mut World) -> Instant {
        if world.shape.has_stretched_clones() && !self.rng.one_in(4) {
            return self.clones(world);
        }
        if world.is_all_in_sync() && world.shape.sharers > 1 && self.rng.one_in(5) {
            return self.late_reads(world);
        }
        let [site, other] = if self.rng.one_in(2) { Site::DATA } else { [Site::B, Site::A] };
        let [here, there, witness] = [site, other, Site::Witness].map(|site| world.in_site(site));
        let osds =
            |all: &[ProcId]| -> Vec<ProcId> { all.iter().copied().filter(|id| matches!(id, ProcId::Osd(_))).collect() };
        let span = self.rng.between(300, 5000) * MS;
        let loses_osds = world.shape.sites.is_some_and(|sites| sites.loses_osds);
        if let Some(out) = self.rng.choose(&world.osds_out()).copied() {
            world.set_osd(out, OsdChange::Out(false));
        }
        match self.rng.below(17) {
            0..=2 => lose(world, &here, span),
            3 | 4 => self.partition(world, &here, &there, true, span),
            5 => self.partition(world, &here, &there, false, span),
            6 => self.partition(world, &here, &[there, witness].concat(), false, span),
            // The leader still hears both sites.
            7 | 8 => self.partition(world, &osds(&here), &osds(&there), false, span),
            9 => self.partition(world, &here, &witness, false, span),
            10 => lose(world, &witness, span),
            // Forwarded writes do not arrive.
            11 => self.partition(world, &osds(&here)[..1], &osds(&here)[1..], false, span),
            12 if loses_osds => world.set_osd(self.any_osd(world), OsdChange::Out(true)),
            12 => world.stretch_again(),
            13 => world.change_sites(SiteChange::Prefer { zone: site.zone() }),
            // The copies of staged writes, or their receipts, do not arrive.
            14 => {
                let gateways: Vec<_> = here.iter().copied().filter(|id| matches!(id, ProcId::Client(_))).collect();
                self.partition(world, &gateways, &osds(&here)[..1], false, span);
            }
            _ => self.uniform(world),
        }
        self.rng.between(100 * MS, span + 1500 * MS)
    }

    /// The link is cut, and the gateways without the leader sleep through the failover. Otherwise all their requests
    /// would be stuck before the winner has written anything.
    fn late_reads(&mut self, world: &mut World) -> Instant {
        let [a, b] = Site::DATA.map(|site| world.in_site(site));
        let span = self.rng.between(3000, 5000) * MS;
        self.partition(world, &a, &b, true, span);
        let losing = if world.mds_leader().is_some_and(|node| a.contains(&ProcId::Mds(node))) { b } else { a };
        for gateway in losing.into_iter().filter(|id| matches!(id, ProcId::Client(_))) {
            world.pause(gateway, span - 300 * MS);
        }
        span
    }
}
