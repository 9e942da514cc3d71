//! Each OSD reports the PGs that have passed a barrier or finished a merge. A log entry for each report would also be a
//! change of the view for each, which goes to every daemon. So the leader collects the reports in memory, until they are
//! complete or stop coming.
//! N5: these reports are answered before they are committed, and may be forgotten with the leadership: an OSD repeats
//! them while the view still waits for its PGs.

use super::MetadataNode;
use crate::state::{ClusterState, Command};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest, Pass, PassReport, control_delay};
use ashlar_types::{Duration, PgId, Tick};
use std::collections::{BTreeMap, VecDeque};

/// Without a new PG for this long, some OSD is late. The others' reports are then committed, so that they outlive this
/// leader and `status` names only the late one.
const BARRIER_QUIET: Duration = Duration::from_millis(200);
/// The same for merges, which take longer and which nobody waits for.
const MERGE_QUIET: Duration = Duration::from_millis(1000);
/// Steady progress is committed this often.
const HELD_MAX: Duration = Duration::from_millis(5000);
/// A large cluster adds this many control delays. Scattered PGs make every view large, which slows the remaining OSDs.
const HELD_DELAYS: u64 = 50;
/// Bounds the PGs that one log entry names, and with them the time that it takes to apply.
const PGS_PER_ENTRY_MAX: usize = 1 << 16;
/// While this many recent barriers are pending, requests that would start more are asked to wait.
const YOUNG_BARRIERS_MAX: usize = 512;
/// An older barrier waits for a PG that is down, and must not hold up the volumes of other PGs.
const YOUNG_FOR: Duration = Duration::from_millis(10_000);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Barrier(u64),
    Merge(u64),
}

#[derive(Default)]
pub(super) struct Passes {
    /// It holds only PGs that the state waits for, so it is no larger than the state.
    reports: BTreeMap<Subject, Reports>,
    /// The id of the next barrier at each recent tick at which it had changed.
    started: VecDeque<(Tick, u64)>,
    /// The barriers below this id are old.
    first_young: u64,
}

struct Reports {
    /// A bit for each PG index.
    passed: Vec<u64>,
    count: usize,
    first_at: Tick,
    last_at: Tick,
    /// Whether they are on their way into the log. Repetitions must not be proposed again meanwhile.
    is_proposed: bool,
}

impl Reports {
    fn has(&self, pg: &PgId) -> bool {
        self.passed.get(pg.index as usize / 64).is_some_and(|word| word >> (pg.index % 64) & 1 == 1)
    }

    /// Returns whether the PG is new.
    fn add(&mut self, pg: &PgId) -> bool {
        if self.has(pg) {
            return false;
        }
        let word = pg.index as usize / 64;
        self.passed.resize(self.passed.len().max(word + 1), 0);
        self.passed[word] |= 1 << (pg.index % 64);
        self.count += 1;
        true
    }
}

impl MetadataNode {
    /// R24: all that a report completes goes into one log entry.
    pub(super) fn on_pass_report(&mut self, report: &PassReport) -> Result<ControlReply, ControlError> {
        // R18
        let current = if report.merges.is_empty() { Ok(()) } else { self.check_current() };
        let merges = report.merges.iter().filter(|_| current.is_ok()).map(|pass| (pass, true));
        let mut complete = Vec::new();
        for (pass, is_merge) in report.barriers.iter().map(|pass| (pass, false)).chain(merges) {
            let pgs = pass.pgs();
            let subjects = pass.ids.iter().map(|id| if is_merge { Subject::Merge(*id) } else { Subject::Barrier(*id) });
            complete.extend(subjects.filter(|subject| self.collect(*subject, &pgs)));
        }
        self.propose_passed(&complete);
        current.map(|()| ControlReply::Done { revision: self.state.view_revision() })
    }

    /// Returns whether these PGs were the last that were missing.
    fn collect(&mut self, subject: Subject, pgs: &[PgId]) -> bool {
        let (awaited, now) = (awaited(&self.state, subject), self.detector.ran());
        // The awaited PGs are sorted, and usually all of a pool.
        let is_awaited = |pg: &&PgId| awaited.get(pg.index as usize) == Some(*pg) || awaited.binary_search(pg).is_ok();
        let mut pgs = pgs.iter().filter(is_awaited).peekable();
        if pgs.peek().is_none() {
            return false;
        }
        let empty = || Reports { passed: Vec::new(), count: 0, first_at: now, last_at: now, is_proposed: false };
        let reports = self.passes.reports.entry(subject).or_insert_with(empty);
        if pgs.filter(|pg| reports.add(pg)).count() == 0 {
            return false;
        }
        (reports.last_at, reports.is_proposed) = (now, false);
        reports.count >= awaited.len() && awaited.iter().all(|pg| reports.has(pg))
    }

    /// Called once a tick.
    pub(super) fn propose_partial_passes(&mut self) {
        let (now, mut due) = (self.detector.ran(), Vec::new());
        self.age_barriers(now);
        let delay = control_delay(self.state.osd_count());
        self.passes.reports.retain(|subject, reports| {
            let quiet = if matches!(subject, Subject::Barrier(_)) { BARRIER_QUIET } else { MERGE_QUIET };
            let is_quiet = now - reports.last_at >= quiet + delay;
            if !reports.is_proposed
                && (is_quiet || now - reports.first_at >= HELD_MAX + Duration(HELD_DELAYS * delay.0))
            {
                due.push(*subject);
            }
            // A proposal may be lost, so it is forgotten in the end, and the OSDs' repetitions count again.
            !(reports.is_proposed && is_quiet)
        });
        self.propose_passed(&due);
    }

    fn propose_passed(&mut self, subjects: &[Subject]) {
        let now = self.detector.ran();
        let (mut barriers, mut merges, mut named) = (Vec::new(), Vec::new(), 0);
        for (at, subject) in subjects.iter().enumerate() {
            let reports = self.passes.reports.get_mut(subject).expect("the caller has found it");
            (reports.first_at, reports.last_at, reports.is_proposed) = (now, now, true);
            let pgs: Vec<PgId> = awaited(&self.state, *subject).iter().copied().filter(|pg| reports.has(pg)).collect();
            named += pgs.len();
            match *subject {
                _ if pgs.is_empty() => {}
                Subject::Barrier(id) => barriers.push((id, pgs)),
                Subject::Merge(id) => merges.push((id, pgs)),
            }
            if named > 0 && (named >= PGS_PER_ENTRY_MAX || at + 1 == subjects.len()) {
                let [barriers, merges] = [&mut barriers, &mut merges].map(|passed| Pass::group(passed.drain(..)));
                self.propose_own(Command::Request(ControlRequest::Passed(Box::new(PassReport { barriers, merges }))));
                named = 0;
            }
        }
    }

    fn age_barriers(&mut self, now: Tick) {
        let (passes, (_, next)) = (&mut self.passes, self.state.barriers_from(u64::MAX));
        if passes.started.back().map_or(passes.first_young, |(_, known)| *known) < next {
            passes.started.push_back((now, next));
        }
        while let Some((_, first_young)) = passes.started.front().filter(|(at, _)| now - *at >= YOUNG_FOR).copied() {
            passes.first_young = first_young;
            passes.started.pop_front();
        }
    }

    /// Paces a herd of snapshots and deletions by the speed at which the OSDs pass their barriers. Attachments are not
    /// paced, because a guest waits for them.
    pub(super) fn has_room_for_barriers(&self, request: &ControlRequest) -> bool {
        use ControlRequest as R;
        match request {
            R::RecordsChange(change) => change.command.iter().all(|inner| self.has_room_for_barriers(inner)),
            R::SnapshotCreate { .. }
            | R::SnapshotDelete { .. }
            | R::SnapshotGroupCreate { .. }
            | R::ScheduledCreate { .. }
            | R::ScheduledCreateEach { .. }
            | R::ScheduledExpire { .. }
            | R::VolumeDelete { .. } => self.state.barriers_from(self.passes.first_young).0 < YOUNG_BARRIERS_MAX,
            _ => true,
        }
    }
}

fn awaited(state: &ClusterState, subject: Subject) -> &[PgId] {
    match subject {
        Subject::Barrier(id) => state.barrier_waits_for(id),
        Subject::Merge(id) => state.merge_waits_for(id),
    }
    .unwrap_or_default()
}
