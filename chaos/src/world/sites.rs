//! The cluster of the aim `sites`: two sites with a metadata node each, a witness, and a pool that is stretched under load.

use super::operator::pool_name;
use super::{Shape, World};
use crate::clock::{MS, SECOND};
use crate::net::ProcId;
use crate::net::sites::{Distances, Site, WITNESS};
use crate::run::Reason;
use ashlar_mds_core::node::NodeEvent;
use ashlar_types::control::ControlRequest;
use ashlar_types::layout::OsdChange;
use ashlar_types::monitoring::{DaemonInfo, DaemonReport};
use ashlar_types::rng::Rng;
use ashlar_types::sites::SiteChange;
use ashlar_types::{BootId, MdsId};

#[derive(Clone, Copy, Debug, Default)]
pub struct SiteShape {
    pub copies: u8,
    pub distances: Distances,
    /// Whether OSDs are drained and marked out. Otherwise the pool is unstretched and stretched again.
    pub loses_osds: bool,
    /// Whether site B is preferred at first, which is not the site of the first gateway.
    pub begins_in_b: bool,
    pub has_clones: bool,
    /// A volume has at most four chunks, so further PGs would only spend time on empty activations and barriers.
    pub pgs: Option<u32>,
}

impl Shape {
    pub(super) fn draw_sites(&mut self, rng: &mut Rng) {
        let between_sites = *rng.choose(&[MS, MS, 5 * MS]).expect("not empty");
        let distances = Distances { between_sites, to_witness: rng.between(1, 25) * MS };
        self.reader = (self.sharers > 1 && rng.one_in(2)).then_some(2);
        let (copies, loses_osds) = (1 + u8::from(rng.one_in(2)), rng.one_in(3));
        let (begins_in_b, has_clones) = (rng.one_in(2), rng.one_in(8));
        let sites = SiteShape { copies, distances, loses_osds, begins_in_b, has_clones, pgs: Some(4) };
        self.set_sites(sites, u32::from(rng.one_in(2)));
        // Losing a site and getting it back takes about that long.
        self.load_time += 6 * SECOND;
    }

    /// A pool that is to grow begins with the usual number of PGs.
    pub(super) fn fixed_pgs(&self) -> Option<u32> {
        self.sites?.pgs.filter(|_| self.growth.is_none())
    }

    pub fn has_stretched_clones(&self) -> bool {
        self.sites.is_some_and(|sites| sites.has_clones)
    }

    /// Each site has `spare` more OSDs than copies.
    pub(super) fn set_sites(&mut self, sites: SiteShape, spare: u32) {
        (self.mds_nodes, self.replicas, self.sites) = (3, 2 * sites.copies, Some(sites));
        self.osds = u32::from(self.replicas) + 2 * spare;
    }
}

impl World {
    pub fn in_site(&self, site: Site) -> Vec<ProcId> {
        self.processes().into_iter().filter(|process| Site::of(*process) == Some(site)).collect()
    }

    pub fn change_sites(&mut self, change: SiteChange) {
        self.trace(|| format!("{change:?}"));
        self.ask_as_operator(ControlRequest::SiteChange(Box::new(change)));
    }

    pub fn stretch_again(&mut self) {
        self.change_sites(SiteChange::Unstretch { pool: pool_name(), zone: None, replicas: None });
        self.change_sites(self.stretch());
    }

    fn stretch(&self) -> SiteChange {
        let zones = self.shape.sites.filter(|sites| sites.begins_in_b).map(|_| [Site::B, Site::A].map(Site::zone));
        SiteChange::Stretch { pool: pool_name(), zones, copies: self.shape.sites.map(|sites| sites.copies) }
    }

    /// Follows the creation of the pool.
    pub(super) fn push_sites(&mut self) {
        if self.shape.sites.is_none() {
            return;
        }
        for osd in self.osds.keys().copied() {
            let zone = Site::of(ProcId::Osd(osd)).expect("an OSD is in a site").zone();
            let change = OsdChange::Place { rack: String::new(), zone };
            self.operator.script.push_back(ControlRequest::OsdSet { osd, change });
        }
        let changes = [SiteChange::Witness { node: WITNESS, is_witness: true }, self.stretch()];
        self.operator.script.extend(changes.map(|change| ControlRequest::SiteChange(Box::new(change))));
    }

    /// The leader learns the sites of the metadata nodes from their reports.
    pub(super) fn report_mds_hosts(&mut self, to: MdsId) {
        let record = || self.newest_state()?.monitoring().daemons().get(&WITNESS.into());
        if self.shape.sites.is_none() || record().is_some_and(|record| !record.info.host.is_empty()) {
            return;
        }
        let unix_ms = self.now / MS;
        for node in (1..=self.shape.mds_nodes).map(MdsId) {
            let host = if node == WITNESS { "witness".to_owned() } else { format!("host-{}", 2 - node.0 % 2) };
            let report = DaemonReport::new(node.into(), BootId(1), DaemonInfo { host, ..Default::default() }, unix_ms);
            self.step_mds(
                to,
                NodeEvent::Request { id: u64::MAX, request: ControlRequest::DaemonReport(Box::new(report)) },
            );
        }
        self.step_mds(to, NodeEvent::MonitorTimer { unix_ms });
    }

    /// R20, once nothing moves any more.
    pub(super) fn check_stretched(&self) -> Result<(), Reason> {
        let Some(SiteShape { copies, .. }) = self.shape.sites else { return Ok(()) };
        for config in self.truth.pgs.values().filter(|config| self.truth.stretch(config.pg.pool).is_some()) {
            let count = |site| config.in_sync.iter().filter(|osd| Site::of(ProcId::Osd(**osd)) == Some(site)).count();
            if Site::DATA.map(count) != [usize::from(copies); 2] {
                return Err(Reason::Stores(format!("R20: {config:?} does not have {copies} copies in each site")));
            }
        }
        Ok(())
    }
}
