//! The cluster of the aim `cluster`: three racks, each with a metadata node, a host of two OSDs and a host of one.

use super::World;
use super::hybrid::Caches;
use crate::net::ProcId;
use crate::run::Reason;
use ashlar_types::control::ControlRequest;
use ashlar_types::layout::{FailureDomain, OsdChange};
use ashlar_types::rng::Rng;
use ashlar_types::{MdsId, OsdId};
use std::collections::BTreeSet;

pub const RACKS: u32 = 3;
pub const OSDS: u32 = 3 * RACKS;

#[derive(Clone, Copy, Debug)]
pub struct Racks {
    pub domain: FailureDomain,
    /// The hosts of one OSD are taken in under load, and the pool grows by itself.
    pub starts_small: bool,
    /// The first OSD's disk returns wrong data.
    pub has_corruption: bool,
}

impl Racks {
    pub(super) fn draw(rng: &mut Rng) -> Racks {
        let has_corruption = rng.permille(300);
        let domain = if has_corruption || rng.permille(500) { FailureDomain::Rack } else { FailureDomain::Host };
        Racks { domain, starts_small: has_corruption || rng.permille(500), has_corruption }
    }
}

pub fn rack_of(osd: OsdId) -> u32 {
    (osd.0 - 1) % RACKS + 1
}

fn is_alone(osd: OsdId) -> bool {
    osd.0 > 2 * RACKS
}

impl World {
    pub(super) fn host_of(&self, osd: OsdId) -> u32 {
        if self.shape.caches == Caches::Shared {
            return 1;
        }
        if self.shape.racks.is_none() || is_alone(osd) { osd.0 } else { rack_of(osd) }
    }

    pub fn on_host_of(&self, osd: OsdId) -> Vec<ProcId> {
        self.osds.keys().filter(|o| self.host_of(**o) == self.host_of(osd)).map(|o| ProcId::Osd(*o)).collect()
    }

    pub fn in_rack_of(&self, osd: OsdId) -> Vec<ProcId> {
        let osds = self.osds.keys().filter(|o| rack_of(**o) == rack_of(osd)).map(|o| ProcId::Osd(*o));
        osds.chain([ProcId::Mds(MdsId(rack_of(osd).into()))]).collect()
    }

    /// Before the pool is made.
    pub(super) fn push_racks(&mut self) {
        let Some(racks) = self.shape.racks else { return };
        for osd in self.osds.keys().copied() {
            let place = OsdChange::Place { rack: format!("rack-{}", rack_of(osd)), zone: String::new() };
            let out = (racks.starts_small && is_alone(osd)).then_some(OsdChange::Out(true));
            let changes = std::iter::once(place).chain(out);
            self.operator.script.extend(changes.map(|change| ControlRequest::OsdSet { osd, change }));
        }
    }

    pub(super) fn push_failure_domain(&mut self) {
        let Some(racks) = self.shape.racks else { return };
        let (name, failure_domain) = (super::operator::pool_name(), Some(racks.domain));
        let request = ControlRequest::PoolSetCopies { name, replicas: None, min_size: None, failure_domain };
        self.operator.script.push_back(request);
    }

    /// When nothing moves any more, each PG has all its copies, as far apart as the pool wants.
    pub(super) fn check_apart(&self) -> Result<(), Reason> {
        let Some(Racks { domain, .. }) = self.shape.racks else { return Ok(()) };
        let part = |osd: &OsdId| if domain == FailureDomain::Rack { rack_of(*osd) } else { self.host_of(*osd) };
        for config in self.truth.pgs.values() {
            let (parts, copies) =
                (config.members.iter().map(part).collect::<BTreeSet<_>>(), usize::from(self.shape.replicas));
            if parts.len() != copies || config.members.len() != copies {
                return Err(Reason::Stores(format!("{config:?} has not one copy in each of {copies} {domain}s")));
            }
        }
        Ok(())
    }
}
