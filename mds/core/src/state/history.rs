//! The metadata's evidence against rollbacks: its own eras (R14), and how far each OSD's disk has got (R15).

use super::{ClusterState, Outcome, invalid, not_found, unavailable};
use ashlar_types::control::ControlError;
use ashlar_types::hardware::Hardware;
use ashlar_types::history::{DiskEvidence, DiskMark, Era, OsdProcess, Position, Rollback};
use ashlar_types::layout::Out;
use ashlar_types::view::PgConfig;
use ashlar_types::{BootId, OsdId, PgId, Revision};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct History {
    /// All eras since the last restore: a disk may return after any number of elections.
    pub(super) eras: Vec<Era>,
    pub(super) marks: BTreeMap<OsdId, DiskMark>,
    /// OSDs whose mark is still the one that the last restore took from their survey.
    pub(super) surveyed: BTreeSet<OsdId>,
    /// The index of the last command that recorded marks.
    marked_at: u64,
}

impl History {
    pub(super) fn eras_since(&self, revision: Revision) -> Vec<Era> {
        self.eras[self.eras.partition_point(|era| era.since <= revision).saturating_sub(1)..].to_vec()
    }

    fn is_before_restore(&self, position: Position) -> bool {
        matches!(self.eras[..], [Era::BEFORE_RESTORE, first, ..] if position.revision < first.since)
    }
}

impl ClusterState {
    pub(super) fn era_begin(&mut self, id: u64) -> Outcome {
        let since = self.touch_view();
        self.history.eras.push(Era { since, id });
        self.seed_from_era();
        self.renew_unsettled_points(id);
        self.done()
    }

    pub(super) fn marks_record(&mut self, marks: &[(OsdId, BootId, DiskMark)]) -> Outcome {
        for &(osd, boot, mark) in marks {
            if self.is_present(osd, boot) && mark > self.mark_of(osd) {
                self.history.marks.insert(osd, mark);
                self.history.surveyed.remove(&osd);
            }
        }
        self.history.marked_at = self.applied;
        self.done()
    }

    /// Whether a command was applied that no view covers, so that no disk would notice its loss. Recording marks
    /// does not count: a new view raises the marks again.
    pub(crate) fn has_unpublished_changes(&self) -> bool {
        self.applied > self.view_revision.0.max(self.history.marked_at)
    }

    /// How far the OSD's disk is known to have got.
    pub fn mark_of(&self, osd: OsdId) -> DiskMark {
        self.history.marks.get(&osd).copied().unwrap_or_default()
    }

    /// The OSDs whose disks could show that this state is outdated, except those that an operator has given up.
    pub(crate) fn witnesses(&self) -> impl Iterator<Item = OsdId> {
        self.history.marks.keys().copied().filter(|osd| matches!(self.place(*osd).out, None | Some(Out::Silent)))
    }

    /// This state's point in the history. It is the default before the first era.
    pub fn position(&self) -> Position {
        self.history.eras.last().map(|era| Position { revision: self.view_revision, era: era.id }).unwrap_or_default()
    }

    /// Whether the history of this state has passed through the position.
    pub fn has_passed(&self, position: Position) -> bool {
        position.is_in(&self.history.eras, self.view_revision)
    }

    pub(crate) fn is_before_restore(&self, position: Position) -> bool {
        self.history.is_before_restore(position)
    }

    /// R14: whether the disk has seen something that this state lacks.
    pub(crate) fn is_older_than(&self, osd: OsdId, disk: &DiskEvidence) -> bool {
        let seen = disk.mark.seen;
        let is_survey_outdated = self.history.surveyed.contains(&osd)
            && self.history.is_before_restore(seen)
            && disk.mark > self.mark_of(osd);
        !self.has_passed(seen)
            || is_survey_outdated
            || disk.highest_layer.0 >= self.next.layer
            || disk.highest_session.0 >= self.next.session
            || disk
                .promises
                .iter()
                .any(|(pg, epoch)| self.placement.pgs().get(pg).is_some_and(|known| known.value.epoch < *epoch))
    }

    fn needs(&self, config: &PgConfig, osd: OsdId) -> bool {
        config.is_in_sync(osd) && config.in_sync.len() <= self.in_sync_min(config.pg.pool)
    }

    /// R15: the refusal of an outdated disk of this OSD, unless the other members can catch it up.
    pub(crate) fn refusal_of_outdated(&self, osd: OsdId) -> Option<Rollback> {
        let pgs = self.placement.pgs().of_member(osd).filter(|config| self.needs(config, osd)).count();
        (pgs > 0).then(|| Rollback::DiskRefused { osd, pgs: u32::try_from(pgs).unwrap_or(u32::MAX) })
    }

    /// Registers a process. If its disk went back, the OSD leaves every in-sync set in the same step (R15).
    /// `reached` is the highest mark that the leader knew of, which the log may not have yet.
    pub(super) fn osd_started(
        &mut self,
        process: OsdProcess,
        mark: DiskMark,
        reached: DiskMark,
        hardware: Option<Box<Hardware>>,
    ) -> Outcome {
        self.check_registration(&process)?;
        let osd = process.osd;
        // A process that repeats its request presents the mark that it started with.
        if !self.is_present(osd, process.boot) && mark < reached.max(self.mark_of(osd)) {
            if let Some(refusal) = self.refusal_of_outdated(osd) {
                return Err(ControlError::Rollback(refusal.to_string()));
            }
            // A restore may have given up writes that this disk has, and catching up never takes writes back (R8).
            let is_rebuilt = self.history.is_before_restore(mark.seen);
            for pg in self.placement.pgs().of_member(osd).map(|config| config.pg).collect::<Vec<_>>() {
                self.take_out_of_sync(pg, osd, is_rebuilt);
            }
            self.history.marks.insert(osd, mark);
            self.history.surveyed.remove(&osd);
        }
        // R18: the disk is a witness from now on, even in a copy of the metadata from before its first mark.
        self.history.marks.entry(osd).or_default();
        if let Some(hardware) = hardware {
            self.set_hardware(osd, *hardware, self.boot_of(osd) == BootId(0));
        }
        self.osd_register(process)
    }

    pub(super) fn osd_resync(&mut self, osd: OsdId, only: Option<PgId>) -> Outcome {
        if !self.placement.osds().contains_key(&osd) || self.is_removed(osd) {
            return Err(not_found("OSD", osd));
        }
        let configs: Vec<_> =
            self.placement.pgs().of_member(osd).filter(|c| only.is_none_or(|pg| pg == c.pg)).collect();
        if let Some(pg) = only.filter(|_| configs.is_empty()) {
            return Err(invalid(format!("{osd} is not a member of {pg}")));
        }
        let sources = |config: &PgConfig| config.in_sync.iter().filter(|m| **m != osd && self.is_up(**m)).count();
        if let Some(config) = configs.iter().find(|config| sources(config) < self.in_sync_min(config.pg.pool)) {
            return Err(unavailable(format!(
                "too few other members of {} are up and in sync to rebuild the copy of {osd}; nothing was changed",
                config.pg
            )));
        }
        for pg in configs.iter().map(|config| config.pg).collect::<Vec<_>>() {
            self.take_out_of_sync(pg, osd, true);
        }
        self.done()
    }

    pub(super) fn assert_history(&self) {
        let History { eras, marks, .. } = &self.history;
        assert!(eras.is_sorted_by(|a, b| a.since < b.since), "R14: eras are in order");
        assert!(eras.last().is_none_or(|era| era.since <= self.view_revision), "R14: the view is of the last era");
        assert!(marks.values().all(|mark| self.has_passed(mark.seen)), "R15: marks are of this history");
    }
}
