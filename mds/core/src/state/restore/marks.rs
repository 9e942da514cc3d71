//! A restore begins a new history, which continues exactly the disks that were surveyed (R13).

use crate::state::rules::Rules;
use crate::state::{ClusterState, mix};
use ashlar_types::OsdId;
use ashlar_types::history::Era;
use ashlar_types::survey::Survey;
use std::collections::BTreeSet;

impl ClusterState {
    /// Takes the marks from the surveys. Returns the OSDs whose disks are older than the backup knew them.
    pub(super) fn restore_marks(&mut self, surveys: &[Survey]) -> BTreeSet<OsdId> {
        if surveys.iter().any(|survey| !survey.mark.seen.is_none()) {
            // The upgrade was finished after the backup.
            self.level_raise(Rules::HISTORY_LEVEL).expect("raising the level is never refused");
        }
        if !self.rules().has_history() {
            return BTreeSet::new();
        }
        let outdated = surveys.iter().filter(|s| s.mark < self.mark_of(s.osd) && !self.is_removed(s.osd));
        let outdated = outdated.map(|survey| survey.osd).collect();
        let since = self.touch_view();
        self.history.eras = vec![Era::BEFORE_RESTORE, Era { since, id: mix(since.0) }];
        self.history.marks.extend(surveys.iter().map(|survey| (survey.osd, survey.mark)));
        // A damaged disk may mount with more than its survey could read.
        self.history.surveyed = surveys.iter().filter(|s| !s.is_damaged).map(|survey| survey.osd).collect();
        outdated
    }
}
