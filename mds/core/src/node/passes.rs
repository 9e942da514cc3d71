//! Each OSD reports the PGs that have passed a barrier or finished a merge. A log entry for each report would also be a
//! change of the view for each, which goes to every daemon. So the leader collects the reports in memory, until they are
//! complete or stop coming.
//! N5: these reports are answered before they are committed, and may be forgotten with the leadership: an OSD repeats
//! them while the view still waits for its PGs.

use super::MetadataNode;
use crate::state::Command;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::{Duration, PgId, Tick};
use std::collections::{BTreeMap, BTreeSet};

/// Without a new PG for this long, some OSD is late. The others' reports are then committed, so that they outlive this
/// leader and `status` names only the late one.
const BARRIER_QUIET: Duration = Duration::from_millis(200);
/// The same for merges, which take longer and which nobody waits for.
const MERGE_QUIET: Duration = Duration::from_millis(1000);
/// Steady progress is committed this often.
const HELD_MAX: Duration = Duration::from_millis(5000);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Barrier(u64),
    Merge(u64),
}

/// It holds only PGs that the state waits for, so it is no larger than the state.
#[derive(Default)]
pub(super) struct Passes(BTreeMap<Subject, Reports>);

struct Reports {
    pgs: BTreeSet<PgId>,
    first_at: Tick,
    last_at: Tick,
    /// Whether they are on their way into the log. Repetitions must not be proposed again meanwhile.
    is_proposed: bool,
}

impl MetadataNode {
    pub(super) fn on_passed(&mut self, subject: Subject, pgs: &[PgId]) -> Result<ControlReply, ControlError> {
        let awaited = match subject {
            Subject::Barrier(id) => self.state.barrier_waits_for(id),
            // R18
            Subject::Merge(id) => self.check_current().map(|()| self.state.merge_waits_for(id))?,
        };
        let (awaited, now) = (awaited.unwrap_or_default(), self.detector.ran());
        let mut has_news = false;
        // The awaited PGs are sorted.
        for pg in pgs.iter().filter(|pg| awaited.binary_search(pg).is_ok()) {
            let empty = || Reports { pgs: BTreeSet::new(), first_at: now, last_at: now, is_proposed: false };
            let reports = self.passes.0.entry(subject).or_insert_with(empty);
            if reports.pgs.insert(*pg) {
                (reports.last_at, reports.is_proposed, has_news) = (now, false, true);
            }
        }
        let has_all =
            |reports: &Reports| reports.pgs.len() >= awaited.len() && awaited.iter().all(|pg| reports.pgs.contains(pg));
        if has_news && has_all(&self.passes.0[&subject]) {
            self.propose_passed(subject);
        }
        Ok(ControlReply::Done { revision: self.state.view_revision() })
    }

    /// Called once a tick.
    pub(super) fn propose_partial_passes(&mut self) {
        let (now, mut due) = (self.detector.ran(), Vec::new());
        self.passes.0.retain(|subject, reports| {
            let quiet = if matches!(subject, Subject::Barrier(_)) { BARRIER_QUIET } else { MERGE_QUIET };
            let is_quiet = now - reports.last_at >= quiet;
            if !reports.is_proposed && (is_quiet || now - reports.first_at >= HELD_MAX) {
                due.push(*subject);
            }
            // A proposal may be lost, so it is forgotten in the end, and the OSDs' repetitions count again.
            !(reports.is_proposed && is_quiet)
        });
        due.into_iter().for_each(|subject| self.propose_passed(subject));
    }

    fn propose_passed(&mut self, subject: Subject) {
        let (now, reports) = (self.detector.ran(), self.passes.0.get_mut(&subject).expect("the caller has found it"));
        (reports.first_at, reports.last_at, reports.is_proposed) = (now, now, true);
        let pgs = reports.pgs.iter().copied().collect();
        self.propose_own(Command::Request(match subject {
            Subject::Barrier(barrier) => ControlRequest::BarrierPassed { barrier, pgs },
            Subject::Merge(merge) => ControlRequest::MergeDone { merge, pgs },
        }));
    }
}
