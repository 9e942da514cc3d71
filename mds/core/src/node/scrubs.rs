//! The leader starts the scrubs that are due by its clock.

use super::MetadataNode;
use crate::state::Command;
use ashlar_types::PgId;
use ashlar_types::scrub::ScrubTarget;
use std::collections::BTreeMap;

/// Each look goes through all PGs, so large clusters are looked at less often.
const PGS_PER_SECOND: usize = 4096;
/// Without this pause, a scheduled scrub that an operator cancels would start again at once.
const POSTPONED_SECONDS: u64 = 12 * 60 * 60;

#[derive(Debug, Default)]
pub(super) struct Scrubs {
    last_look: u64,
    /// When the scrubs of these PGs were cancelled.
    cancelled: BTreeMap<PgId, u64>,
}

impl MetadataNode {
    pub(super) fn schedule_scrubs(&mut self, now: u64) {
        let is_early = now.abs_diff(self.scrubs.last_look) <= (self.state.pg_total() / PGS_PER_SECOND) as u64;
        if is_early || self.check_up_to_date().is_err() {
            return;
        }
        self.scrubs.last_look = now;
        self.scrubs.cancelled.retain(|_, at| now.abs_diff(*at) < POSTPONED_SECONDS);
        let pgs = self.state.scrubs_due(now, |pg| self.scrubs.cancelled.contains_key(&pg));
        if !pgs.is_empty() || self.state.pools_without_scrub_schedule(now).next().is_some() {
            self.propose_own(Command::ScrubsSchedule { now, pgs });
        }
    }

    pub(super) fn postpone_scrubs(&mut self, target: &ScrubTarget) {
        if let (Some(now), Ok(pgs)) = (self.wall.unix, self.state.pgs_to_scrub(target)) {
            self.scrubs.cancelled.extend(pgs.into_iter().map(|pg| (pg, now)));
        }
    }
}
