//! The leader compares the metadata with the disks of the OSDs: it halts if a disk is newer (R14), records how far the
//! disks have got (R15), keeps a second process of an OSD out (R17), and changes nothing before a disk has agreed
//! (R18). What it has heard is in its memory only, so each leader asks anew.

use super::detector::Heard;
use super::{MetadataNode, NodeAction};
use crate::state::{Command, check_hardware};
use ashlar_types::control::{ControlError, ControlRequest, OsdHeartbeat};
use ashlar_types::hardware::Hardware;
use ashlar_types::history::{DiskEvidence, DiskMark, Halt, OsdProcess, Position, Rollback};
use ashlar_types::{BootId, Duration, OsdId, Tick};
use std::collections::{BTreeMap, BTreeSet};

/// The shortest interval between two commands that record marks.
const MARK_INTERVAL: Duration = Duration::from_millis(250);
/// A large cluster records less often, so that the log takes at most 200 marks a second.
const MARK_INTERVAL_PER_OSD: Duration = Duration::from_millis(5);
/// How long the first OSD of a cluster that starts waits for the others. Its disk may have been rolled back together
/// with the metadata.
const ROLL_CALL: Duration = Duration::from_millis(2000);
/// How long a new leader lets requests wait for an OSD before it refuses them.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_millis(3000);
/// A process that is heard this long after another has claimed its OSD is alive; the heartbeat was not merely late.
const OVERLAP_MAX: Duration = Duration::from_millis(2000);
/// A refused OSD asks again twice a second.
const REFUSAL_SHOWN: Duration = Duration::from_millis(5000);
/// Records of hosts and revocations. They stay available, since a hostile host could be what halts the service.
const TRUST_RECORDS: &str = "trust-";

#[derive(Default)]
pub(super) struct Witnesses {
    /// The term in which this node has proposed its era.
    era_term: u64,
    /// OSDs whose disks agree with the metadata.
    agreeing: BTreeSet<OsdId>,
    first_agreed_at: Option<Tick>,
    is_confirmed: bool,
    /// OSDs whose disks are newer than the metadata.
    newer: BTreeSet<OsdId>,
    /// An OSD that went on in another history while this one went on without it.
    split_osd: Option<OsdId>,
    /// This node is a group of one, and a leader has addressed it as a follower.
    pub(super) has_other_leader: bool,
    /// Processes that wait for the end of their predecessor, and since when.
    claims: BTreeMap<OsdId, (BootId, Tick)>,
    refused: BTreeMap<OsdId, (Rollback, Tick)>,
    marked_at: Tick,
}

fn refusal(why: impl ToString) -> ControlError {
    ControlError::Rollback(why.to_string())
}

impl MetadataNode {
    /// Why this node serves and decides nothing.
    pub fn halted_by(&self) -> Option<Halt> {
        self.split().or(self.own_rollback().map(Halt::Rollback))
    }

    fn split(&self) -> Option<Halt> {
        let of_nodes = self.split_nodes().map(|(one, other)| Halt::SplitNodes(one, other));
        of_nodes.or(self.witnesses.split_osd.map(Halt::SplitOsd))
    }

    /// Whether an OSD that has got to `seen` must end, since it may serve data that the other half of a split has replaced.
    /// It cannot while all OSDs are up here, and the OSDs of a half without a leader go on.
    fn must_end(&self, seen: Position) -> bool {
        self.split().is_some()
            && self.is_leader()
            && self.state.has_passed(seen)
            && self.state.osds_known().any(|osd| !osd.up)
    }

    fn own_rollback(&self) -> Option<Rollback> {
        if self.witnesses.has_other_leader && !self.witnesses.is_confirmed {
            return Some(Rollback::NodeOlder { node: self.config.id });
        }
        self.witnesses.newer.first().map(|osd| Rollback::MetadataOlder { osd: *osd })
    }

    /// Whether this node exchanges evidence with running OSDs, which takes a moment after each change.
    pub fn records_marks(&self) -> bool {
        let is_running =
            |osd| self.detector.was_heard_within(osd, self.config.osd_silence_max) && self.state.is_up(osd);
        self.is_leader() && self.witnesses.agreeing.iter().copied().any(is_running)
    }

    fn is_confirmed(&self) -> bool {
        self.witnesses.is_confirmed || self.state.witnesses().next().is_none()
    }

    fn is_confirmation_overdue(&self) -> bool {
        self.witnesses.agreeing.is_empty() && self.detector.ran() >= Tick(0) + CONFIRMATION_TIMEOUT
    }

    pub(super) fn rollbacks(&self) -> Vec<Rollback> {
        let unconfirmed = (!self.is_confirmed() && self.is_confirmation_overdue()).then_some(Rollback::Unconfirmed);
        let refused = self.witnesses.refused.values().filter(|(_, at)| self.detector.ran() < *at + REFUSAL_SHOWN);
        let blocked = self.osd_usage().filter(|(osd, _)| self.state.is_up(*osd)).filter_map(|(_, usage)| usage.blocked);
        (self.own_rollback().or(unconfirmed).into_iter())
            .chain(refused.map(|(rollback, _)| *rollback))
            .chain(blocked.map(|(pg, osd)| Rollback::CopyOlder { osd, pg }))
            .collect()
    }

    /// R14: a halted leader answers only what helps to find and end the cause.
    pub(super) fn check_not_halted(&self, request: &ControlRequest) -> Result<(), ControlError> {
        use ControlRequest as R;
        if let R::OpenAttachment { .. }
        | R::SessionGrant { .. }
        | R::BaseGrant { .. }
        | R::JobGrant { .. }
        | R::SnapshotGrant { .. }
        | R::ChangesGrant { .. } = request
        {
            // R18: a gateway that is told "not found" by outdated metadata would fail its guests' requests.
            return self.check_current();
        }
        let Some(halt) = self.halted_by() else { return Ok(()) };
        let is_allowed = match request {
            // The OSD then registers again, which `judge_start` refuses once a majority has confirmed this leader.
            R::OsdHeartbeat(heartbeat) if self.must_end(heartbeat.usage.mark.seen) => {
                return Err(ControlError::Invalid(halt.to_string()));
            }
            R::OsdStart { .. } | R::OsdHeartbeat(_) => true,
            // The status can list only rollbacks, whose advice is wrong for a split.
            R::ServiceStatus => matches!(halt, Halt::Rollback(_)),
            _ if matches!(halt, Halt::Rollback(Rollback::NodeOlder { .. })) => false,
            R::MdsList | R::MdsLead { .. } => true,
            R::RecordsOf { prefix, .. } => prefix.starts_with(TRUST_RECORDS),
            R::RecordsChange(change) => {
                let mut keys = change.put.iter().map(|(key, _)| key).chain(&change.delete);
                change.command.is_none() && keys.all(|key| key.as_str().starts_with(TRUST_RECORDS))
            }
            _ => false,
        };
        if is_allowed { Ok(()) } else { Err(refusal(halt)) }
    }

    /// R18. Daemons can still start, and an operator can take OSDs out that will never answer.
    pub(super) fn check_confirmed(&self, command: &Command) -> Result<(), ControlError> {
        use ControlRequest as R;
        let is_exempt = match command {
            Command::Request(R::RecordsChange(change)) => change.command.is_none(),
            // No OSD can register before this raise. The disks are compared afterwards, as at any start.
            Command::Request(R::LevelRaise { .. }) => self.needs_finish(),
            Command::Request(request) => matches!(
                request,
                R::OsdSet { .. } | R::OsdRemove { .. } | R::OsdStopping { .. } | R::RegisterGateway { .. }
            ),
            _ => false,
        };
        if is_exempt { Ok(()) } else { self.check_current() }
    }

    /// Whether a disk has agreed with this leader's state, and none has contradicted it.
    pub fn check_current(&self) -> Result<(), ControlError> {
        self.check_level()?;
        if let Some(halt) = self.halted_by() {
            return Err(refusal(halt));
        }
        if self.witnesses.is_confirmed {
            return Ok(());
        }
        // The marks may be in the part of the log that is not applied yet.
        self.check_up_to_date()?;
        match self.is_confirmed() {
            true => Ok(()),
            false if self.is_confirmation_overdue() => Err(refusal(Rollback::Unconfirmed)),
            false => Err(ControlError::Busy),
        }
    }

    /// Called as soon as this node leads and may log commands, so that the era precedes its other commands.
    pub(super) fn begin_era(&mut self) {
        let term = self.term();
        if self.is_leader()
            && self.witnesses.era_term != term
            && let Some(entropy) = self.rotation.entropy
        {
            // Derived with its own label, since the id is public and the keys of capabilities are not.
            let drawn = ashlar_wire::derive_key(&entropy, format!("era {term}").as_bytes());
            let command =
                Command::EraBegin { id: u64::from_le_bytes(*drawn.0.first_chunk().expect("a key has 32 bytes")) };
            if self.raft.propose(Vec::new(), command.encode()).is_ok() {
                self.witnesses.era_term = term;
            }
        }
    }

    /// The newest mark that the OSD's present process has reported to this leader.
    fn reported_mark(&self, osd: OsdId) -> Option<(BootId, DiskMark)> {
        let heard = self.detector.heard_of(osd).filter(|heard| self.state.is_present(osd, heard.boot))?;
        Some((heard.boot, heard.usage.as_ref()?.mark))
    }

    pub(super) fn record_marks(&mut self) {
        let (now, osds) = (self.detector.ran(), self.witnesses.agreeing.len() as u64);
        let interval = MARK_INTERVAL.max(Duration(MARK_INTERVAL_PER_OSD.0 * osds));
        if now < self.witnesses.marked_at + interval {
            return;
        }
        let reported = |osd: &OsdId| self.reported_mark(*osd).map(|(boot, mark)| (*osd, boot, mark));
        let marks = self.witnesses.agreeing.iter().filter_map(reported);
        let marks: Vec<_> = marks.filter(|(osd, _, mark)| *mark > self.state.mark_of(*osd)).collect();
        let has_marks = || self.state.witnesses().any(|osd| self.state.mark_of(osd) > DiskMark::default());
        if !marks.is_empty() || (self.state.has_unpublished_changes() && has_marks()) {
            self.witnesses.marked_at = now;
            self.propose_own(Command::MarksRecord { marks });
        }
    }

    /// A registered process agrees with the metadata. It has outlived the last leader or passed this one's roll call.
    pub(super) fn on_running_witness(&mut self, osd: OsdId) {
        self.witnesses.agreeing.insert(osd);
        self.witnesses.is_confirmed = true;
    }

    /// Called after a majority has confirmed this leader: one that was deposed is behind the disks too.
    pub(super) fn judge_heartbeat(&mut self, heartbeat: &OsdHeartbeat) -> Result<(), ControlError> {
        if self.state.has_passed(heartbeat.usage.mark.seen) {
            return Ok(());
        }
        // If only the metadata had been rolled back, no running OSD would agree with it.
        let has_gone_on = self.state.osds_known().any(|osd| osd.id == heartbeat.osd && !osd.up) && self.records_marks();
        if has_gone_on && !self.state.sites().witnesses.is_empty() {
            self.witnesses.split_osd.get_or_insert(heartbeat.osd);
        }
        Err(self.halt(heartbeat.osd))
    }

    fn halt(&mut self, osd: OsdId) -> ControlError {
        self.witnesses.newer.insert(osd);
        refusal(self.split().unwrap_or(Halt::Rollback(Rollback::MetadataOlder { osd })))
    }

    /// Called after a majority has confirmed this leader.
    pub(super) fn on_osd_start(
        &mut self,
        id: u64,
        (process, disk, hardware): (Box<OsdProcess>, &DiskEvidence, Option<Box<Hardware>>),
        deadline: Tick,
        actions: &mut Vec<NodeAction>,
    ) {
        let checked = hardware.as_deref().map_or(Ok(()), check_hardware);
        let command = match checked.and_then(|()| self.judge_start(&process, disk)) {
            Err(refusal) => return self.reply(id, Err(refusal), actions),
            Ok((mark, reached)) => Command::OsdStarted { process, mark, reached, hardware },
        };
        self.propose(id, command, deadline, actions);
    }

    /// Returns the mark of the disk, and the one that it must have reached to stay in sync.
    fn judge_start(&mut self, process: &OsdProcess, disk: &DiskEvidence) -> Result<(DiskMark, DiskMark), ControlError> {
        let osd = process.osd;
        if let Some(split) = self.split() {
            // `Invalid` ends the process. The next one serves nothing while it waits for its registration.
            let ends = self.state.is_present(osd, process.boot) && self.must_end(disk.mark.seen);
            return Err(if ends { ControlError::Invalid(split.to_string()) } else { refusal(split) });
        }
        if self.state.is_older_than(osd, disk) && !self.state.is_removed(osd) {
            let is_outvoted = self.witnesses.is_confirmed
                && self.state.osd_info(osd).is_none()
                && self.state.osds_known().all(|known| self.witnesses.agreeing.contains(&known.id));
            if is_outvoted || self.reported_mark(osd).is_some() {
                return Err(ControlError::Invalid(format!(
                    "this disk has changes that the running cluster lacks, so it may come from a copy of the cluster. \
                     Nothing was changed; check that {osd} is started on the right disk"
                )));
            }
            return Err(self.halt(osd));
        }
        self.state.check_registration(process)?;
        self.witnesses.newer.remove(&osd);
        self.call_roll(osd)?;
        if self.state.is_present(osd, process.boot) {
            return Ok((disk.mark, disk.mark));
        }
        let reached = self.state.mark_of(osd).max(self.reported_mark(osd).unwrap_or_default().1);
        // A damaged log still shows where it ended. R4 deals with such a disk.
        let mark = if disk.is_damaged && disk.mark.batch >= reached.batch { reached } else { disk.mark };
        self.check_predecessor(process, mark < reached)?;
        if let Some(rollback) = self.state.refusal_of_outdated(osd).filter(|_| mark < reached) {
            self.witnesses.refused.insert(osd, (rollback, self.detector.ran()));
            return Err(refusal(rollback));
        }
        self.witnesses.refused.remove(&osd);
        Ok((mark, reached))
    }

    /// Counts an OSD that starts with a disk that agrees, and lets it wait for the others.
    fn call_roll(&mut self, osd: OsdId) -> Result<(), ControlError> {
        let (now, witnesses) = (self.detector.ran(), &mut self.witnesses);
        witnesses.agreeing.insert(osd);
        let is_over = *witnesses.first_agreed_at.get_or_insert(now) + ROLL_CALL <= now;
        if !witnesses.is_confirmed && witnesses.newer.is_empty() {
            witnesses.is_confirmed = is_over || self.state.witnesses().all(|osd| witnesses.agreeing.contains(&osd));
        }
        match self.halted_by() {
            Some(halt) => Err(refusal(halt)),
            None if self.witnesses.is_confirmed => Ok(()),
            None => Err(ControlError::Busy),
        }
    }

    /// R17: a process waits until its predecessor is silent, and is refused if that goes on sending heartbeats.
    fn check_predecessor(&mut self, process: &OsdProcess, is_outdated: bool) -> Result<(), ControlError> {
        let (osd, now) = (process.osd, self.detector.ran());
        let Some(running) = self.state.osd_info(osd).filter(|info| info.up) else { return Ok(()) };
        let heard = self.detector.heard_of(osd).filter(|heard| heard.boot == running.boot);
        // The time for which the process has been silent beyond its period and its usual delays.
        let overdue =
            |heard: &Heard| now - (heard.at + self.detector.period_extension() + self.detector.slack_for(heard));
        let has_ended = heard.is_some_and(|heard| match is_outdated {
            true => overdue(heard) >= self.config.osd_silence_max,
            // An ordinary restart must be quick, and a current disk loses nothing by taking over.
            false => {
                heard.usage.is_none() || heard.suspected.is_some() || overdue(heard) > self.config.osd_suspect_grace
            }
        });
        if has_ended {
            return Ok(());
        }
        let claim = self.witnesses.claims.entry(osd).or_insert((process.boot, now));
        if claim.0 != process.boot {
            *claim = (process.boot, now);
        }
        if heard.is_none_or(|heard| heard.at < claim.1 + OVERLAP_MAX) {
            return Err(ControlError::Busy);
        }
        let copy = if is_outdated { "an older copy" } else { "a copy" };
        Err(ControlError::Invalid(format!(
            "{osd} is already running on {} at {}, and this disk is {copy} of its disk; nothing was changed. \
             To reuse the copy, see docs/guide/hosts.md",
            running.host, running.address
        )))
    }
}
