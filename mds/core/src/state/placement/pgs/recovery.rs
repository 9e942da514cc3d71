//! What recovery keeps in the state, and the faults among it: OSDs that are up but slow, or cut off from some of those who need them.
//! A fault only decides which in-sync member is the primary, so a wrong report costs an activation and never a copy.
//! The exception is a cut between two sites, which takes the losing site out of sync (R22).
//! Jobs: move_job.rs. OSDs that are lost for good: abandon.rs. Why: docs/decisions/058-partial-partitions.md.

use crate::state::placement::moves::move_job::MoveRecord;
use crate::state::{ClusterState, Outcome};
use ashlar_types::control::ControlReply;
use ashlar_types::recovery::{Fault, RecoveryStatus};
use ashlar_types::{JobId, OsdId, PgId, Revision};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Further ones are ignored: primaries then go on without the members that they can't reach.
pub(crate) const FAULTS_MAX: usize = 16_384;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Recovery {
    /// With the command that reported each last.
    faults: BTreeMap<(OsdId, Fault), Revision>,
    pub(in crate::state) jobs: BTreeMap<JobId, MoveRecord>,
    /// Of PGs with one in-sync member: the one that left last, and so has the newest of the other copies.
    pub(in crate::state) runners_up: BTreeMap<PgId, OsdId>,
}

/// What speaks against a member as the primary, the weightiest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::state) struct Handicap {
    is_cut_from_gateway: bool,
    members_cut_off: usize,
    is_in_maintenance: bool,
    is_slow: bool,
}

impl ClusterState {
    pub(in crate::state) fn faults_reported(&mut self, faults: &[(OsdId, Fault)]) -> Outcome {
        // Also those known already: the restart of a fitter member may have made one a primary since.
        let mut faulty = BTreeSet::new();
        for report in faults {
            let is_plausible = self.is_plausible(*report);
            let known = &mut self.placement.recovery.faults;
            if is_plausible && (known.len() < FAULTS_MAX || known.contains_key(report)) {
                known.insert(*report, Revision(self.applied));
                faulty.insert(report.0);
            }
        }
        self.pgs_on_faults(&faulty);
        let cut = faults.iter().filter(|fault| self.is_between_sites(**fault)).map(|(osd, _)| *osd).collect();
        self.pgs_on_site_cut(&cut);
        self.unchanged()
    }

    /// Primaries go back later, with [`crate::state::Command::Rebalance`]; at once only where the present one is worse off.
    pub(in crate::state) fn faults_over(&mut self, faults: &[(OsdId, Fault)]) -> Outcome {
        for fault in faults {
            self.placement.recovery.faults.remove(fault);
        }
        self.pgs_on_faults(&faults.iter().map(|(osd, _)| *osd).collect());
        self.unchanged()
    }

    /// An OSD that is down is no primary anyway, and nobody is expected to reach it.
    pub(crate) fn is_plausible(&self, (osd, fault): (OsdId, Fault)) -> bool {
        self.is_up(osd) && !matches!(fault, Fault::CutFrom(peer) if peer == osd || !self.is_up(peer))
    }

    pub(in crate::state) fn forget_faults_of(&mut self, down: OsdId) {
        self.placement.recovery.faults.retain(|(osd, fault), _| *osd != down && *fault != Fault::CutFrom(down));
    }

    pub(crate) fn faults(&self) -> &BTreeMap<(OsdId, Fault), Revision> {
        &self.placement.recovery.faults
    }

    /// A connection needs both directions, so it doesn't matter which end has noticed.
    pub(super) fn are_cut_off(&self, a: OsdId, b: OsdId) -> bool {
        [(a, Fault::CutFrom(b)), (b, Fault::CutFrom(a))].iter().any(|fault| self.faults().contains_key(fault))
    }

    pub(super) fn handicap(&self, osd: OsdId, members: &[OsdId]) -> Handicap {
        let has = |osd, fault| self.faults().contains_key(&(osd, fault));
        Handicap {
            is_cut_from_gateway: has(osd, Fault::CutFromGateway),
            members_cut_off: members.iter().filter(|peer| self.are_cut_off(osd, **peer)).count(),
            is_in_maintenance: self.is_in_maintenance(osd),
            is_slow: has(osd, Fault::Slow),
        }
    }

    /// Those of the candidates against which the least speaks.
    pub(super) fn fittest(&self, mut candidates: Vec<OsdId>, members: &[OsdId]) -> Vec<OsdId> {
        let least = candidates.iter().map(|osd| self.handicap(*osd, members)).min();
        candidates.retain(|osd| Some(self.handicap(*osd, members)) == least);
        candidates
    }

    pub(in crate::state) fn recovery_status(&self) -> Outcome {
        let status = RecoveryStatus { faults: self.faults().keys().copied().collect(), jobs: self.move_jobs() };
        Ok(ControlReply::Recovery(status))
    }
}
