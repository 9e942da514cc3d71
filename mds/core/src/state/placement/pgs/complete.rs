//! R26 (docs/internals/replication.md#complete-copies): members that are out of sync and have every acknowledged write,
//! because their PG has been below `min_size` since they left. One of them is elected when no in-sync member is up.

use crate::state::{ClusterState, Outcome};
use ashlar_types::control::{CopyOffer, OfferedCopy};
use ashlar_types::view::PgConfig;
use ashlar_types::{Epoch, OsdId, PgId, PoolId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Only PGs that have such a member.
pub(in crate::state) type CompleteCopies = BTreeMap<PgId, BTreeMap<OsdId, CompleteCopy>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct CompleteCopy {
    /// The first epoch without the member. If it has promised this one, it has begun a join.
    left_at: Epoch,
    has_missed_barrier: bool,
    /// The member has undecided writes that a missed barrier may have shut out, and only the others could tell which.
    pub(super) is_ambiguous: bool,
}

impl ClusterState {
    /// The members of the PG that are out of sync and have every acknowledged write.
    pub fn complete_members(&self, pg: PgId) -> impl Iterator<Item = OsdId> + '_ {
        self.placement.complete.get(&pg).into_iter().flat_map(|copies| copies.keys().copied())
    }

    /// The complete member that is best placed to take over.
    pub(in crate::state) fn best_complete_copy(&self, pg: PgId) -> Option<(OsdId, CompleteCopy)> {
        let copies = self.placement.complete.get(&pg)?.iter().map(|(osd, copy)| (*osd, *copy));
        copies.min_by_key(|(osd, copy)| (copy.is_ambiguous, !self.is_up(*osd)))
    }

    /// Whether this member is elected once it offers its copy, as far as the state can tell.
    pub fn is_electable(&self, pg: PgId, osd: OsdId) -> bool {
        let Some(copy) = self.placement.complete.get(&pg).and_then(|copies| copies.get(&osd)) else { return false };
        // Without a volume, no barrier could tell the member which layers were deleted.
        let can_catch_up = || self.backings().values().any(|backing| backing.pool == pg.pool);
        self.is_up(osd)
            && !self.placement.pgs[&pg].value.in_sync.iter().any(|member| self.is_up(*member))
            && !self.awaits_complete_site(pg.pool, osd, |_| false)
            && !copy.is_ambiguous
            && (!copy.has_missed_barrier || can_catch_up())
    }

    /// The members that have every acknowledged write if the PG goes on with `in_sync`, and are not in that list.
    pub(super) fn complete_beside(&self, pg: PgId, in_sync: &[OsdId], min_size: u8) -> BTreeSet<OsdId> {
        let is_writable = in_sync.len() >= usize::from(min_size);
        let has_primary = in_sync.iter().any(|osd| self.is_up(*osd));
        if !self.rules().tracks_complete_members() || self.coding(pg).is_some() || (is_writable && has_primary) {
            return BTreeSet::new();
        }
        // A member that leaves while it is up may be damaged or outdated.
        let down =
            self.placement.pgs[&pg].value.in_sync.iter().copied().filter(|osd| !self.is_up(*osd) && !is_writable);
        self.complete_members(pg).chain(down).filter(|osd| !in_sync.contains(osd)).collect()
    }

    /// Records the complete members of the PG's next configuration.
    pub(super) fn note_complete(&mut self, next: &PgConfig, members: &BTreeSet<OsdId>) {
        let before = self.placement.complete.remove(&next.pg).unwrap_or_default();
        let new = CompleteCopy { left_at: next.epoch, has_missed_barrier: false, is_ambiguous: false };
        let copies: BTreeMap<_, _> = members.iter().map(|osd| (*osd, *before.get(osd).unwrap_or(&new))).collect();
        if !copies.is_empty() {
            self.placement.complete.insert(next.pg, copies);
        }
    }

    pub(in crate::state) fn note_barrier_passed(&mut self, pgs: &[PgId]) {
        for pg in pgs {
            let copies = self.placement.complete.get_mut(pg).into_iter().flat_map(BTreeMap::values_mut);
            copies.for_each(|copy| copy.has_missed_barrier = true);
        }
    }

    pub(in crate::state) fn has_complete_members(&self, pool: PoolId) -> bool {
        self.placement.complete.range(PgId { pool, index: 0 }..).next().is_some_and(|(pg, _)| pg.pool == pool)
    }

    pub(in crate::state) fn copy_offer(&mut self, offer: &CopyOffer) -> Outcome {
        let osd = offer.osd;
        if !self.is_present(osd, offer.boot) || !self.is_up(osd) {
            return self.unchanged();
        }
        let (mut elected, mut behind) = (BTreeSet::new(), BTreeSet::new());
        for offered in &offer.copies {
            let pg = offered.pg;
            let config = self.config_at(pg, offered.epoch).ok().filter(|config| config.primary.is_none());
            let Some(is_in_sync) = config.map(|config| config.is_in_sync(osd)) else { continue };
            if is_in_sync {
                self.give_up_complete_site(pg, osd);
            } else if let Some(copy) = self.examine(osd, offered).filter(|_| self.is_electable(pg, osd)) {
                self.elect(pg, osd);
                elected.insert(pg);
                behind.extend(copy.has_missed_barrier.then_some(pg.pool));
            }
        }
        // A report of the former primary may still be on its way, and must not count for the new one.
        let pending =
            self.volumes.barriers().values().filter(|barrier| barrier.pgs.iter().any(|pg| elected.contains(pg)));
        for volume in pending.map(|barrier| barrier.volume).collect::<Vec<_>>() {
            self.raise_floor(volume, |_| {});
        }
        self.repeat_barriers(&behind);
        self.unchanged()
    }

    /// Corrects the record of a complete member by what that has found on its disk.
    fn examine(&mut self, osd: OsdId, offered: &OfferedCopy) -> Option<CompleteCopy> {
        let copies = self.placement.complete.get_mut(&offered.pg)?;
        let copy = copies.get_mut(&osd)?;
        if offered.promised < copy.left_at {
            copy.is_ambiguous = copy.has_missed_barrier && offered.has_undecided;
            return Some(*copy);
        }
        copies.remove(&osd);
        if copies.is_empty() {
            self.placement.complete.remove(&offered.pg);
        }
        None
    }

    pub(in crate::state) fn assert_complete(&self) {
        for (pg, copies) in &self.placement.complete {
            let config = &self.placement.pgs.get(pg).expect("R26: a PG with complete members exists").value;
            let is_writable = config.primary.is_some() && config.in_sync.len() >= usize::from(config.min_size);
            assert!(
                !copies.is_empty() && !is_writable,
                "R26: {pg} has acknowledged no write without its complete members"
            );
            assert!(copies.keys().all(|osd| config.joining().any(|other| other == *osd)), "R26: {pg} keeps them");
        }
    }
}
