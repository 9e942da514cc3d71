//! The requests for read leases (R5) that an OSD is about to send: one message for each lessor, however many PGs are read.
//!
//! Left alone, each PG would renew its leases at a time of its own. So when one PG asks an OSD, the others that use a lease of that OSD ask in the same
//! message, and fall into step (docs/decisions/022-leases-name-their-pgs.md). To ask early is always safe: a lease counts from the time of asking.

use crate::lease::ASK_AGAIN;
use ashlar_types::{Epoch, OsdId, PgId, Tick};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(crate) struct Renewals {
    wanted: BTreeMap<OsdId, Vec<(PgId, Epoch)>>,
    /// By lessor.
    companies: BTreeMap<OsdId, Company>,
}

/// The PGs that have asked an OSD since they were last called to go along.
#[derive(Debug, Default)]
struct Company {
    pgs: BTreeSet<PgId>,
    called_at: Tick,
}

impl Renewals {
    pub(crate) fn ask(&mut self, lessor: OsdId, pg: PgId, epoch: Epoch) {
        self.wanted.entry(lessor).or_default().push((pg, epoch));
    }

    #[inline]
    pub(crate) fn has_wanted(&self) -> bool {
        !self.wanted.is_empty()
    }

    /// The PGs that may ask an OSD now because another one does.
    pub(crate) fn call_company(&mut self, now: Tick) -> Vec<(PgId, OsdId)> {
        let mut called = Vec::new();
        for lessor in self.wanted.keys() {
            if let Some(company) = self.companies.get_mut(lessor).filter(|c| c.called_at + ASK_AGAIN <= now) {
                company.called_at = now;
                called.extend(std::mem::take(&mut company.pgs).into_iter().map(|pg| (pg, *lessor)));
            }
        }
        called
    }

    /// By lessor.
    pub(crate) fn take_wanted(&mut self) -> BTreeMap<OsdId, Vec<(PgId, Epoch)>> {
        for (lessor, pgs) in &self.wanted {
            self.companies.entry(*lessor).or_default().pgs.extend(pgs.iter().map(|(pg, _)| *pg));
        }
        std::mem::take(&mut self.wanted)
    }
}
