//! Scrubs: what is requested, how far it has got, and what was found last. The primary of a PG sees the request in the
//! view, and carries it out.
//! C1: a wish has a higher number than any report of its PG; a report of its number or a higher one takes it away.
//! C2: a cursor belongs to the present wish of its PG, and is resumed only by members that it covers.

use crate::state::{ClusterState, Outcome, Revised, changed, invalid, not_found};
use ashlar_types::control::{ControlError, ControlReply};
use ashlar_types::scrub::{PgScrub, ScrubCursor, ScrubReport, ScrubTarget, ScrubWish};
use ashlar_types::view::PgConfig;
use ashlar_types::{Epoch, OsdId, PgId, Revision};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Scrubs {
    last_number: u64,
    pub(in crate::state) pgs: BTreeMap<PgId, Revised<PgScrub>>,
}

impl Scrubs {
    pub(in crate::state) fn since(&self, revision: Revision) -> BTreeMap<PgId, PgScrub> {
        changed(&self.pgs, revision, PgScrub::clone)
    }
}

impl ClusterState {
    pub(in crate::state) fn scrub_start(&mut self, target: &ScrubTarget, deep: bool) -> Outcome {
        let pgs = self.pgs_to_scrub(target)?;
        if pgs.is_empty() {
            return Ok(ControlReply::Scrub { number: self.placement.scrubs.last_number, pgs });
        }
        self.placement.scrubs.last_number += 1;
        let number = self.placement.scrubs.last_number;
        for pg in &pgs {
            let before = self.scrub_of(*pg);
            // Who wished for a deep one before still gets it.
            let deep = deep || before.wish.is_some_and(|wish| wish.deep);
            self.set_scrub(*pg, PgScrub { wish: Some(ScrubWish { number, deep }), ..before });
        }
        Ok(ControlReply::Scrub { number, pgs })
    }

    pub(in crate::state) fn scrub_cancel(&mut self, target: &ScrubTarget) -> Outcome {
        let mut pgs = self.pgs_to_scrub(target)?;
        pgs.retain(|pg| self.placement.scrubs.pgs.get(pg).is_some_and(|s| s.value.wish.is_some()));
        for pg in &pgs {
            let before = self.placement.scrubs.pgs[pg].value;
            self.set_scrub(*pg, PgScrub { wish: None, ..before });
        }
        Ok(ControlReply::Scrub { number: self.placement.scrubs.last_number, pgs })
    }

    /// Only the present epoch counts: in an older one other members were compared, and its primary may not know that it was replaced.
    fn check_scrubber(&self, pg: PgId, epoch: Epoch, from: OsdId) -> Result<&PgConfig, ControlError> {
        let config = &self.placement.pgs.get(&pg).ok_or_else(|| not_found("placement group", pg))?.value;
        if config.epoch != epoch {
            return Err(ControlError::WrongEpoch { pg, request: epoch, current: config.epoch });
        }
        if config.primary != Some(from) {
            return Err(invalid(format!("{from} is not the primary of {pg} at {epoch}")));
        }
        Ok(config)
    }

    pub(in crate::state) fn scrub_progress(
        &mut self,
        pg: PgId,
        epoch: Epoch,
        from: OsdId,
        cursor: Option<Box<ScrubCursor>>,
    ) -> Outcome {
        let config = self.check_scrubber(pg, epoch, from)?;
        let Some(cursor) = cursor else {
            self.placement.scrub_cursors.remove(&pg);
            return self.done();
        };
        if cursor.members != config.in_sync {
            return Err(invalid(format!("the scrub cursor of {pg} must name its in-sync members")));
        }
        // The cursor stands still while a member is away, so that its copy is not skipped when it returns.
        let awaits_member = |old: &ScrubCursor| config.joining().any(|member| old.members.contains(&member));
        let is_kept = self.scrub_cursor(pg).is_some_and(|old| old.after >= cursor.after || awaits_member(old));
        if is_kept || !self.is_of_wish(pg, &cursor) {
            return self.unchanged();
        }
        self.placement.scrub_cursors.insert(pg, *cursor);
        self.done()
    }

    /// C2
    pub(in crate::state) fn scrub_cursor(&self, pg: PgId) -> Option<&ScrubCursor> {
        let in_sync = &self.placement.pgs.get(&pg)?.value.in_sync;
        self.placement
            .scrub_cursors
            .get(&pg)
            .filter(|cursor| in_sync.iter().all(|member| cursor.members.contains(member)))
    }

    fn is_of_wish(&self, pg: PgId, cursor: &ScrubCursor) -> bool {
        self.scrub_of(pg).wish == Some(ScrubWish { number: cursor.report.number, deep: cursor.report.deep })
    }

    pub(in crate::state) fn scrub_of(&self, pg: PgId) -> PgScrub {
        self.placement.scrubs.pgs.get(&pg).map(|scrub| scrub.value).unwrap_or_default()
    }

    pub(in crate::state) fn scrub_done(&mut self, pg: PgId, epoch: Epoch, from: OsdId, report: ScrubReport) -> Outcome {
        let config = self.check_scrubber(pg, epoch, from)?;
        if report.number == 0 || report.number > self.placement.scrubs.last_number {
            return Err(invalid(format!("scrub {} was not requested", report.number)));
        }
        let before = self.scrub_of(pg);
        if report.number <= before.done() {
            return self.unchanged();
        }
        if before.wish.is_some_and(|wish| wish.number == report.number && wish.deep && !report.deep) {
            return Err(invalid(format!("scrub {} of {pg} must be a deep scrub", report.number)));
        }
        // Fewer than `k` members find their own shards good, whatever is lost.
        if report.deep && report.unrepaired_blocks() == 0 && config.in_sync.len() >= self.in_sync_min(pg.pool) {
            self.set_salvaged(pg, false);
        }
        let wish = before.wish.filter(|wish| wish.number > report.number);
        let last_deep = if report.deep { Some(report) } else { before.last_deep };
        self.set_scrub(pg, PgScrub { wish, last: Some(report), last_deep });
        self.done()
    }

    /// Damage that is left may be in either half, so both report it until their next scrub. The other counts stay with the parent.
    pub(in crate::state) fn inherit_scrub(&mut self, parent: PgId, child: PgId) {
        let Some(PgScrub { wish, last, last_deep }) = self.placement.scrubs.pgs.get(&parent).map(|s| s.value) else {
            return;
        };
        let half =
            |r: ScrubReport| ScrubReport { chunks: 0, bad_blocks: r.unrepaired_blocks(), repaired_blocks: 0, ..r };
        self.set_scrub(child, PgScrub { wish, last: last.map(half), last_deep: last_deep.map(half) });
        if let Some(cursor) = self.placement.scrub_cursors.get(&parent).cloned() {
            self.placement.scrub_cursors.insert(child, ScrubCursor { report: half(cursor.report), ..cursor });
        }
    }

    fn set_scrub(&mut self, pg: PgId, value: PgScrub) {
        if self.scrub_of(pg).wish != value.wish {
            self.placement.scrub_cursors.remove(&pg);
        }
        let modified = self.touch_view();
        self.placement.scrubs.pgs.insert(pg, Revised { modified, value });
    }

    pub(crate) fn pgs_to_scrub(&self, target: &ScrubTarget) -> Result<Vec<PgId>, ControlError> {
        let configs = self.placement.pgs.values().map(|pg| &pg.value);
        Ok(match target {
            ScrubTarget::All => self.placement.pgs.keys().copied().collect(),
            ScrubTarget::Pool(name) => {
                let mut pools = self.placement.pools.values().map(|pool| &pool.value.info);
                let pool = pools.find(|pool| pool.name == *name).ok_or_else(|| not_found("pool", name))?.id;
                configs.map(|config| config.pg).filter(|pg| pg.pool == pool).collect()
            }
            ScrubTarget::Osd(osd) if !self.placement.osds.contains_key(osd) => return Err(not_found("OSD", osd)),
            ScrubTarget::Osd(osd) => configs.filter(|c| c.is_member(*osd)).map(|c| c.pg).collect(),
            ScrubTarget::Pgs(pgs) => {
                let wanted: BTreeSet<PgId> = pgs.iter().copied().collect();
                match wanted.iter().find(|pg| !self.placement.pgs.contains_key(pg)) {
                    Some(unknown) => return Err(not_found("placement group", unknown)),
                    None => wanted.into_iter().collect(),
                }
            }
        })
    }

    pub(in crate::state) fn assert_scrubs(&self) {
        assert!(self.placement.scrub_cursors.iter().all(|(pg, cursor)| self.is_of_wish(*pg, cursor)), "C2");
        for (pg, scrub) in &self.placement.scrubs.pgs {
            let PgScrub { wish, last, last_deep } = scrub.value;
            assert!(self.placement.pgs.contains_key(pg), "C1: what is scrubbed exists");
            assert!(scrub.modified <= self.view_revision, "the scrub of {pg} is in the view");
            let numbers = wish.map(|w| w.number).into_iter().chain(last.map(|r| r.number));
            assert!(numbers.max().unwrap_or(0) <= self.placement.scrubs.last_number, "C1: numbers rise");
            assert!(wish.is_none_or(|w| w.number > scrub.value.done()), "C1: a fulfilled wish is gone");
            assert!(last_deep.is_none_or(|r| r.deep && r.number <= scrub.value.done()), "C1: the last is the last");
        }
    }
}
