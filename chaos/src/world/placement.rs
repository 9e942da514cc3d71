//! Members of PGs that come and go: what the operator says of OSDs, and what must be so when nothing moves any more.

use super::World;
use crate::aim::Aim;
use crate::run::Reason;
use ashlar_mds_core::node::NodeConfig;
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_types::layout::OsdChange;
use ashlar_types::{Duration, OsdId};

impl World {
    /// Minutes of a cluster pass in seconds of these seeds.
    pub(super) fn hurry_placement(&self, config: &mut NodeConfig) {
        if self.loses_osds() {
            config.osd_out_after = Duration::from_millis(1500);
        }
        if let Some(pgs) = self.shape.fixed_pgs() {
            config.first_pgs_max = pgs as usize;
        }
        if self.changes_placement() {
            config.balance_after = Duration::from_millis(300);
        }
    }

    fn loses_osds(&self) -> bool {
        matches!(self.aim(), Some(Aim::Placement | Aim::Splits | Aim::Cluster | Aim::LostShards))
            || self.shape.sites.is_some_and(|sites| sites.loses_osds)
    }

    fn changes_placement(&self) -> bool {
        self.shape.features.has(crate::features::Feature::Locality)
            || self.loses_osds()
            || self.shape.growth.is_some()
            || self.shape.sites.is_some()
    }

    /// The OSDs that are to hold nothing.
    pub fn osds_out(&self) -> Vec<OsdId> {
        let places = self.truth.layout.iter().flat_map(|layout| &layout.osds);
        places.filter(|(_, place)| place.takes_nothing()).map(|(osd, _)| *osd).collect()
    }

    pub fn set_osd(&mut self, osd: OsdId, change: OsdChange) {
        if self.is_operator_idle() {
            self.trace(|| format!("{osd}: {change:?}"));
            self.ask_as_operator(ControlRequest::OsdSet { osd, change });
        }
    }

    /// All OSDs are to hold something again.
    pub(super) fn take_all_in(&mut self) {
        for osd in self
            .osds_out()
            .into_iter()
            .filter(|osd| self.osds.contains_key(osd) && !self.is_lost(*osd))
            .collect::<Vec<_>>()
        {
            self.ask_as_operator(ControlRequest::OsdSet { osd, change: OsdChange::Out(false) });
        }
    }

    /// What still moves, or will.
    pub(super) fn unplaced(&self) -> Option<String> {
        if !self.changes_placement() {
            return None;
        }
        if let Some((pg, turnover)) = self.truth.turnovers.iter().find(|(_, turnover)| !turnover.leaving.is_empty()) {
            return Some(format!("{pg}: {turnover:?}"));
        }
        match self.newest_state()?.query(&ControlRequest::MovePlan { suppose: vec![] }) {
            Some(Ok(ControlReply::MovePlan(plan))) if plan.moves.is_empty() && plan.grown.is_empty() => None,
            other => Some(format!("not all is where it is to be: {other:?}")),
        }
    }

    /// An OSD keeps nothing of a PG of which it is no member.
    pub(super) fn check_left(&self) -> Result<(), Reason> {
        for config in self.truth.pgs.values() {
            for (osd, process) in self.osds.iter().filter(|(osd, _)| !config.is_member(**osd)) {
                let kept = process
                    .machine
                    .as_ref()
                    .map(|machine| machine.store().chunks(config.pg, None, usize::MAX))
                    .unwrap_or_default();
                if !kept.is_empty() {
                    let text = format!("{osd} has {} chunks of {config:?}, which it has left", kept.len());
                    return Err(Reason::Stores(text));
                }
            }
        }
        Ok(())
    }
}
