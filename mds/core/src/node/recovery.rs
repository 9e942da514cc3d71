//! Takes reports of faults into the log, ends faults that nobody reports any more, and times the jobs that move copies.
//! A gateway that is cut off from a host may be cut off from the leader on it. So any node that follows a leader takes a gateway's report, which Raft
//! forwards, and answers with the view that it has: never wrong, perhaps not the newest.

use super::MetadataNode;
use crate::state::{Command, FAULTS_MAX};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::recovery::{Fault, RecoveryStatus};
use ashlar_types::{Duration, JobId, OsdId, Revision, Tick};
use std::collections::{BTreeMap, BTreeSet};

/// An OSD that has missed two heartbeats may be dead or hung, which is the detector's business.
const HEARD_LATELY: Duration = Duration::from_millis(400);
/// A proposal may be lost.
const PROPOSE_AGAIN: Duration = Duration::from_millis(200);
/// A fault that lasts goes into the log this often, however many report it.
const RENEW_EVERY: Duration = Duration::from_millis(2000);
/// A fault is over when nobody has reported it for this long.
const OVER_AFTER: Duration = Duration::from_millis(6000);

type Report = (OsdId, Fault);

/// Forgotten whenever the leader changes, which only costs time.
#[derive(Debug, Default)]
pub(super) struct Recovery {
    /// Since the last tick.
    reported: BTreeSet<Report>,
    proposed: BTreeMap<Report, Tick>,
    /// The last renewal of each fault, and when the leader saw it.
    renewed: BTreeMap<Report, (Revision, Tick)>,
    /// When the leader first saw each job run, and how many copies had moved by then.
    started: BTreeMap<JobId, (Tick, u64)>,
}

impl MetadataNode {
    /// The answer, if this is a report that this node takes.
    pub(super) fn on_report(&mut self, request: &ControlRequest) -> Option<Result<ControlReply, ControlError>> {
        match request {
            ControlRequest::OsdsUnreachable { osds, revision } if self.leader.is_some() => {
                self.note_reports(osds, Fault::CutFromGateway);
                Some(Ok(ControlReply::View(Box::new(self.state.view_since(*revision)))))
            }
            ControlRequest::PeersFailing { from, slow, unreachable } if self.is_leader() => {
                self.note_reports(slow, Fault::Slow);
                self.note_reports(unreachable, Fault::CutFrom(*from));
                Some(Ok(ControlReply::Done { revision: self.state.view_revision() }))
            }
            _ => None,
        }
    }

    fn note_reports(&mut self, osds: &[OsdId], fault: Fault) {
        for osd in osds.iter().copied().take(FAULTS_MAX - self.recovery.reported.len()) {
            // A gateway has waited long already, and is helped by another primary either way.
            let counts = fault == Fault::CutFromGateway || self.detector.was_heard_within(osd, HEARD_LATELY);
            if counts && self.state.is_plausible((osd, fault)) {
                self.recovery.reported.insert((osd, fault));
            }
        }
    }

    pub(super) fn on_recovery_tick(&mut self, now: Tick) {
        let (recovery, known) = (&mut self.recovery, self.state.faults());
        let pause = |report: &Report| if known.contains_key(report) { RENEW_EVERY } else { PROPOSE_AGAIN };
        recovery.proposed.retain(|report, at| now < *at + pause(report));
        let reported = std::mem::take(&mut recovery.reported);
        let faults: Vec<Report> =
            reported.into_iter().filter(|report| !recovery.proposed.contains_key(report)).collect();
        recovery.proposed.extend(faults.iter().map(|report| (*report, now)));
        if !faults.is_empty() {
            self.propose_own(Command::FaultsReported { faults });
        }
        if self.is_leader() {
            self.end_faults();
            let (before, ran) = (std::mem::take(&mut self.recovery.started), self.detector.ran());
            let start = |(job, done)| (job, before.get(&job).copied().unwrap_or((ran, done)));
            self.recovery.started = self.state.running_move_jobs().map(start).collect();
        }
    }

    fn end_faults(&mut self) {
        let (now, known) = (self.detector.ran(), self.state.faults());
        self.recovery.renewed.retain(|report, (revision, _)| known.get(report) == Some(revision));
        let mut faults = Vec::new();
        for (report, revision) in known {
            let (_, at) = self.recovery.renewed.entry(*report).or_insert((*revision, now));
            if *at + OVER_AFTER <= now {
                *at = now;
                faults.push(*report);
            }
        }
        if !faults.is_empty() {
            self.propose_own(Command::FaultsOver { faults });
        }
    }

    pub(super) fn with_estimates(&self, mut status: RecoveryStatus) -> RecoveryStatus {
        for job in status.jobs.iter_mut().filter(|job| !job.paused) {
            let Some((at, done)) = self.recovery.started.get(&job.id) else { continue };
            let each = (self.detector.ran() - *at).as_micros().checked_div(job.done.saturating_sub(*done));
            job.seconds_left = each.map(|micros| micros.saturating_mul(job.left).div_ceil(1_000_000));
        }
        status
    }
}
