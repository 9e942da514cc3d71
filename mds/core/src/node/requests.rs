//! Requests on their way to an answer. See N2 in mod.rs.

use super::ledger::Listed;
use super::{MetadataNode, NodeAction, ReaderTask, is_bulk_read};
use crate::state::{Command, check_monitoring_texts};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest, Handling, OsdHeartbeat, ServiceStatus};
use ashlar_types::operations::Settings;
use ashlar_types::scrub::ScrubReport;
use ashlar_types::{MdsId, Tick};
use raft::eraftpb::EntryType;
use raft::{GetEntriesContext, ReadState};
use std::collections::{BTreeMap, VecDeque};

/// Requests that wait at the same time. More are refused with [`ControlError::Busy`].
const REQUESTS_MAX: usize = 4096;

struct Write {
    term: u64,
    id: u64,
    deadline: Tick,
}

struct Read {
    id: u64,
    request: ControlRequest,
    by: String,
    deadline: Tick,
}

#[derive(Default)]
pub(super) struct Requests {
    /// By the index of their entry.
    writes: BTreeMap<u64, Write>,
    /// Not yet asked about: the leader has to commit an entry of its term first.
    new_reads: Vec<Read>,
    /// A majority is asked whether this node still leads; by the context of the question.
    asked_reads: BTreeMap<u64, Vec<Read>>,
    /// May be answered once this index is applied.
    confirmed_reads: VecDeque<(u64, Vec<Read>)>,
    last_context: u64,
    /// Who made the request that is being handled.
    pub(super) caller: String,
}

impl Requests {
    fn len(&self) -> usize {
        let asked: usize = self.asked_reads.values().map(Vec::len).sum();
        let confirmed: usize = self.confirmed_reads.iter().map(|(_, reads)| reads.len()).sum();
        self.writes.len() + self.new_reads.len() + asked + confirmed
    }

    pub(super) fn expire(&mut self, now: Tick, actions: &mut Vec<NodeAction>) {
        let mut undecided = |id| actions.push(NodeAction::Reply { id, result: Err(ControlError::Undecided) });
        self.writes.retain(|_, w| keep(w.deadline > now, w.id, &mut undecided));
        let confirmed = self.confirmed_reads.iter_mut().map(|(_, reads)| reads);
        for reads in self.asked_reads.values_mut().chain(confirmed).chain([&mut self.new_reads]) {
            reads.retain(|r| keep(r.deadline > now, r.id, &mut undecided));
        }
    }

    /// The entry at `index` gets no reply of its own.
    pub(super) fn forget_write(&mut self, index: u64) {
        self.writes.remove(&index);
    }

    fn take_reads(&mut self) -> Vec<Read> {
        let mut reads = std::mem::take(&mut self.new_reads);
        reads.extend(std::mem::take(&mut self.asked_reads).into_values().flatten());
        reads.extend(std::mem::take(&mut self.confirmed_reads).into_iter().flat_map(|(_, reads)| reads));
        reads
    }
}

/// About the nodes of the metadata service themselves.
fn is_of_group(request: &ControlRequest) -> bool {
    use ControlRequest as R;
    matches!(request, R::MdsList | R::MdsAdd { .. } | R::MdsRemove { .. } | R::MdsLead { .. })
}

fn keep(wanted: bool, id: u64, otherwise: &mut impl FnMut(u64)) -> bool {
    if !wanted {
        otherwise(id);
    }
    wanted
}

impl MetadataNode {
    pub(super) fn on_request(
        &mut self,
        now: Tick,
        id: u64,
        request: ControlRequest,
        by: String,
        actions: &mut Vec<NodeAction>,
    ) {
        self.requests.caller = by;
        if let Err(refusal) = self.check_served(&request).and_then(|()| self.check_not_halted(&request)) {
            return self.reply(id, Err(refusal), actions);
        }
        if let Some(result) = self.on_report(&request) {
            return self.reply(id, result, actions);
        }
        if !self.is_leader() {
            return self.reply(id, Err(self.not_leader()), actions);
        }
        let request = match request {
            ControlRequest::OsdHeartbeat(heartbeat) if self.state.has_passed(heartbeat.usage.mark.seen) => {
                let result = self.on_heartbeat(heartbeat);
                return self.reply(id, result, actions);
            }
            ControlRequest::DaemonReport(report) => {
                let result = self.on_daemon_report(now, *report);
                return self.reply(id, result, actions);
            }
            ControlRequest::IdleReport(report) => {
                let probe = Box::new(self.on_idle_report(*report));
                return self.reply(id, Ok(ControlReply::IdleProbe(probe)), actions);
            }
            other => other,
        };
        self.survey_expendable();
        if let Some(result) = self.answer_from_memory(now, &request) {
            return self.reply(id, result, actions);
        }
        if is_of_group(&request) {
            return self.on_group_request(id, &request, now + self.config.request_timeout, actions);
        }
        if let ControlRequest::RecordsChange(change) = &request
            && let Err(error) = self.state.check_records_change(change)
        {
            return self.reply(id, Err(error), actions);
        }
        if let Err(error) = check_monitoring_texts(&request).and_then(|()| self.check_space(&request)) {
            return self.reply(id, Err(error), actions);
        }
        if let Err(error) = self.check_room_for_copies(&request).and_then(|()| self.check_worker_has_room(&request)) {
            return self.reply(id, Err(error), actions);
        }
        if let Err(error) = self.clear_pool(&request) {
            return self.reply(id, Err(error), actions);
        }
        if self.requests.len() >= REQUESTS_MAX || !self.has_room_for_barriers(&request) {
            return self.reply(id, Err(ControlError::Busy), actions);
        }
        let request = self.stamped(now, request);
        let deadline = now + self.config.request_timeout;
        match request {
            ControlRequest::JobTake { gateway, boot, shrinks_only } => {
                return self.on_job_take(id, (gateway, boot), shrinks_only, deadline, actions);
            }
            ControlRequest::RegisterGateway { ref gateway, .. } | ControlRequest::GatewayRemove { ref gateway } => {
                self.forget_gateway_process(gateway);
            }
            ControlRequest::PoolCreate { spec, code: None } => {
                let mut plan = self.state.plan_pool(*spec);
                if let Ok(Command::PoolPlaced { members, .. }) = &mut plan {
                    members.truncate(self.config.first_pgs_max);
                }
                return self.propose_pool(id, plan, deadline, actions);
            }
            ControlRequest::PoolCreate { spec, code: Some(code) } => {
                return self.propose_pool(id, self.state.plan_coded_pool(*spec, code), deadline, actions);
            }
            ControlRequest::MdsBackup => self.backup_read = Some(self.state.present_coverage()),
            ControlRequest::MdsBackupDone { .. } => {
                if let Some(coverage) = self.backup_read.take() {
                    self.propose_own(Command::BackupCovers(coverage));
                }
            }
            ControlRequest::MediaErrorsClear { .. } => self.store_reports(now),
            ControlRequest::ScrubCancel { ref target } => self.postpone_scrubs(target),
            ControlRequest::LevelRaise { level, .. } => {
                return self.propose_raise(id, level, request, deadline, actions);
            }
            ControlRequest::KeysRotate => return self.on_keys_rotate(id, deadline, actions),
            ControlRequest::BinPurgeExpired { volume, secure } => {
                return self.on_purge_expired(id, volume, secure, deadline, actions);
            }
            ControlRequest::JobProgress { session, .. } | ControlRequest::JobGrant { session, .. } => {
                self.on_worker_heard(session);
            }
            _ => {}
        }
        // Like a read, the evidence of a disk is compared only with a state that is known to be the newest.
        let has_evidence = matches!(request, ControlRequest::OsdStart { .. } | ControlRequest::OsdHeartbeat(_));
        if has_evidence || request.properties().handling == Handling::Read || self.state.query(&request).is_some() {
            let by = std::mem::take(&mut self.requests.caller);
            self.requests.new_reads.push(Read { id, request, by, deadline });
        } else {
            self.propose(id, Command::Request(request), deadline, actions);
        }
    }

    /// `None`: the request goes on.
    fn answer_from_memory(
        &mut self,
        now: Tick,
        request: &ControlRequest,
    ) -> Option<Result<ControlReply, ControlError>> {
        use ControlRequest as R;
        Some(match request {
            R::ServiceStatus => Ok(ControlReply::Status(self.status())),
            R::PerfStatus => Ok(ControlReply::Perf(self.detector.perf().collect())),
            R::SettingList => self.check_up_to_date().map(|()| ControlReply::Settings(self.settings_in_force())),
            // Gateways poll this for the pools alone.
            R::SpaceUse { volume: None } => self.space_use(Listed::None).map(ControlReply::Space),
            R::SpaceUse { volume: Some(name) } => self.space_use(Listed::One(name)).map(ControlReply::Space),
            R::SpaceUseOfAll => self.space_use(Listed::All).map(ControlReply::Space),
            R::Passed(report) => self.on_pass_report(report),
            R::Summary => self.summary(),
            R::SnapshotKeep { volume, .. } if self.lacks_room_for_undo(volume) => {
                Ok(ControlReply::Done { revision: self.state.view_revision() })
            }
            R::StarvationReport { from, delay_ms } => self.on_starvation_report(from, *delay_ms),
            R::GatewayHeartbeat { gateway, host, level } => self.on_gateway_heartbeat(now, gateway, host, *level),
            R::ClientsReport { gateway, report } => self.on_clients_report(now, gateway, report),
            R::ClientsOf { gateway } => Ok(ControlReply::Clients(self.clients_of(now, gateway))),
            R::OsdStarting { osd, boot, io_bytes } => self.on_osd_starting(*osd, *boot, *io_bytes),
            R::OsdReport(report) => self.on_osd_report(report),
            R::PathReport(report) => self.on_path_report(report),
            R::ActivityReport(report) => self.on_activity_report(report),
            R::ActivityStatus => self.activity_status(),
            R::GatewayList => self.gateways(now).map(ControlReply::Gateways),
            R::MonitorStatus => self.monitor_status(now),
            R::LoadStatus { volumes_max, volume } => Ok(ControlReply::Load(self.load_status(*volumes_max, *volume))),
            R::DaemonForget { daemon } => Err(self.on_daemon_forget(daemon).err()?),
            R::DutyTake { duty, holder, seconds } => {
                let revision = self.state.view_revision();
                self.duties.take(now, duty, holder, *seconds).map(|()| ControlReply::Done { revision })
            }
            R::LevelStatus => self.check_up_to_date().map(|()| ControlReply::Levels(self.levels(now))),
            R::LevelRaise { level, .. } if *level <= self.state.level() => {
                Ok(ControlReply::Done { revision: self.state.view_revision() })
            }
            R::LevelRaise { level, force } => Err(self.check_raise(now, *level, *force).err()?),
            _ => return None,
        })
    }

    fn propose_pool(
        &mut self,
        id: u64,
        plan: Result<Command, ControlError>,
        deadline: Tick,
        actions: &mut Vec<NodeAction>,
    ) {
        match plan {
            Ok(command) => self.propose(id, command, deadline, actions),
            // The caller may count on what a former leader, or a follower with a faster disk, has applied and this node has not.
            Err(_) if self.check_up_to_date().is_err() || self.disk.applied < self.raft.raft.raft_log.committed => {
                self.reply(id, Err(ControlError::Busy), actions)
            }
            Err(refusal) => self.reply(id, Err(refusal), actions),
        }
    }

    /// U1: a command as the log has it at the cluster's level.
    pub(super) fn log_entry(&self, command: Command, by: &str) -> Result<Vec<u8>, ControlError> {
        let level = match &command {
            Command::Request(ControlRequest::LevelRaise { level, .. }) => *level,
            _ => self.state.level(),
        };
        let needed = command.level();
        if needed > level {
            return Err(ControlError::WrongState(format!(
                "this needs {needed}, and the cluster is at {level}; upgrade all daemons, then run `ashlar upgrade \
                 finish`"
            )));
        }
        let seed = self.seed_for(&command);
        let mut command = command.audited(self.wall.unix.unwrap_or(0), by);
        if let Some(seed) = seed {
            command = Command::Seeded { seed, command: Box::new(command) };
        }
        Ok(command.encode())
    }

    /// A new random number for a command that may create volumes. The seed of the era would not do for a virtual
    /// machine that is rolled back with its memory, because the era then goes on.
    fn seed_for(&self, command: &Command) -> Option<u64> {
        use ControlRequest as R;
        let request = match command {
            Command::Request(R::RecordsChange(change)) => change.command.as_ref()?,
            Command::Request(request) => request,
            _ => return None,
        };
        let may_create = matches!(
            request,
            R::VolumeCreate { .. } | R::VolumeClone { .. } | R::Encrypt(_) | R::MirrorChange(_) | R::SourceImport(_)
        );
        let entropy = self.rotation.entropy.filter(|_| may_create)?;
        let label = format!("volumes {} {}", self.term(), self.raft.raft.raft_log.last_index());
        ashlar_wire::derive_key(&entropy, label.as_bytes()).0.first_chunk().copied().map(u64::from_le_bytes)
    }

    /// Times that the leader later compares with its clock are taken from that clock.
    fn stamped(&mut self, now: Tick, mut request: ControlRequest) -> ControlRequest {
        use ControlRequest as R;
        if let R::RecordsChange(change) = &mut request {
            change.command = change.command.take().map(|command| self.stamped(now, command));
            return request;
        }
        if let (
            R::VolumeToBin { at, .. }
            | R::VolumeWipe { at, .. }
            | R::BinWipe { at, .. }
            | R::MaintenanceEnter { at, .. }
            | R::HealthMute { at, .. }
            | R::ScrubDone { report: ScrubReport { ended_at: at, .. }, .. }
            | R::MdsBackupDone { at },
            Some(unix),
        ) = (&mut request, self.wall.unix)
        {
            *at = unix;
        }
        if let R::SnapshotLock { at, .. } = &mut request {
            *at = self.lock_time(now);
        }
        // The bin counts from this time.
        if let (R::MirrorChange(change), Some(unix)) = (&mut request, self.wall.unix)
            && change.action.may_delete_volumes()
        {
            change.at = unix.saturating_mul(1000);
        }
        request
    }

    pub(super) fn propose(&mut self, id: u64, command: Command, deadline: Tick, actions: &mut Vec<NodeAction>) {
        let data = match self.check_confirmed(&command).and_then(|()| self.log_entry(command, &self.requests.caller)) {
            Ok(data) => data,
            Err(refusal) => return self.reply(id, Err(refusal), actions),
        };
        if self.raft.propose(Vec::new(), data).is_err() {
            // Dropped before it entered the log: leadership is on its way to another node.
            return self.reply(id, Err(self.not_leader()), actions);
        }
        self.await_entry(id, deadline, actions);
    }

    /// What was proposed last is answered when it is applied.
    pub(super) fn await_entry(&mut self, id: u64, deadline: Tick, actions: &mut Vec<NodeAction>) {
        let index = self.raft.raft.raft_log.last_index();
        let write = Write { term: self.raft.raft.term, id, deadline };
        if let Some(replaced) = self.requests.writes.insert(index, write) {
            // Its entry was overwritten by another leader's before this node led again: it never takes effect.
            self.reply(replaced.id, Err(self.not_leader()), actions);
        }
    }

    /// What the leader finds by itself; nobody waits for the answer.
    pub(super) fn propose_own(&mut self, command: Command) {
        if self.halted_by().is_some() || self.needs_finish() {
            return;
        }
        // What the cluster's level does not know is left undone.
        let Ok(data) = self.log_entry(command, &self.config.id.to_string()) else { return };
        // Dropped where leadership is being lost; the next leader detects by itself.
        let _ = self.raft.propose(Vec::new(), data);
    }

    /// What only a leader knows. It may have lost the lead without having heard of it; the answer is for people.
    fn status(&mut self) -> ServiceStatus {
        self.update_ledger();
        let (volumes_in_bin, bin_bytes) = self.state.bin_usage();
        let address = self.config.peers.get(&self.config.id).cloned().unwrap_or_default();
        ServiceStatus {
            leader: self.config.id,
            address,
            usage: self.osd_usage().collect(),
            volumes_kept: self.ledger.kept(),
            volumes_in_bin,
            bin_bytes,
            rollbacks: self.rollbacks(),
        }
    }

    fn settings_in_force(&self) -> Settings {
        let set = self.state.settings();
        Settings {
            osd_out_after: set.osd_out_after.or(Some(self.config.osd_out_after.as_micros() / 1_000_000)),
            bin_window: set.bin_window.or(Some(self.config.bin_window)),
            scrub_window: Some(set.window_of_scrub(false)),
            deep_scrub_window: Some(set.window_of_scrub(true)),
            recovery_rate_min: set.recovery_rate_min.or(Some(0)),
        }
    }

    fn on_heartbeat(&mut self, heartbeat: OsdHeartbeat) -> Result<ControlReply, ControlError> {
        let (osd, boot) = (heartbeat.osd, heartbeat.boot);
        if !self.state.is_present(osd, boot) {
            return Err(ControlError::Invalid(format!("{osd} is not registered as {boot}; register first")));
        }
        self.on_running_witness(osd);
        if let Some(command) = self.detector.on_heartbeat(&self.state, heartbeat, &self.config) {
            self.propose_own(command);
        }
        Ok(ControlReply::Done { revision: self.state.view_revision() })
    }

    /// The entry at `index` is committed and, unless it carried no command, applied.
    pub(super) fn on_applied(
        &mut self,
        index: u64,
        term: u64,
        result: Option<Result<ControlReply, ControlError>>,
        actions: &mut Vec<NodeAction>,
    ) {
        let Some(write) = self.requests.writes.remove(&index) else {
            return;
        };
        match result {
            Some(result) if write.term == term => self.reply(write.id, result, actions),
            // Another leader's entry took this place, so the request never takes effect.
            _ => self.reply(write.id, Err(self.not_leader()), actions),
        }
    }

    /// Asks a majority whether this node leads, for all reads that wait for it, in one question.
    pub(super) fn submit_reads(&mut self) {
        if self.requests.new_reads.is_empty() || !self.is_leader() || !self.raft.raft.commit_to_current_term() {
            return;
        }
        self.requests.last_context += 1;
        let context = self.requests.last_context;
        let reads = std::mem::take(&mut self.requests.new_reads);
        self.requests.asked_reads.insert(context, reads);
        // Unique among all nodes and their lives: nobody takes a late answer for one to another question.
        let mut bytes = context.to_le_bytes().to_vec();
        bytes.extend_from_slice(&self.raft.raft.term.to_le_bytes());
        bytes.extend_from_slice(&self.config.id.0.to_le_bytes());
        self.raft.read_index(bytes);
    }

    pub(super) fn on_read_states(&mut self, states: Vec<ReadState>, actions: &mut Vec<NodeAction>) {
        for state in states {
            let context = state.request_ctx.first_chunk().map(|c| u64::from_le_bytes(*c));
            if let Some(reads) = context.and_then(|c| self.requests.asked_reads.remove(&c)) {
                self.requests.confirmed_reads.push_back((state.index, reads));
            }
        }
        self.answer_reads(actions);
    }

    /// Answers the confirmed reads whose index is applied.
    pub(super) fn answer_reads(&mut self, actions: &mut Vec<NodeAction>) {
        while self.requests.confirmed_reads.front().is_some_and(|(index, _)| *index <= self.disk.applied) {
            let (_, reads) = self.requests.confirmed_reads.pop_front().expect("it was just seen");
            for read in reads {
                if self.has_reader && is_bulk_read(&read.request) {
                    actions
                        .push(NodeAction::Reader(ReaderTask::Query { id: read.id, request: Box::new(read.request) }));
                    continue;
                }
                match self.state.query(&read.request) {
                    Some(Ok(ControlReply::Jobs(jobs))) => {
                        let jobs = self.with_held_jobs(self.with_silent_workers(jobs));
                        self.reply(read.id, Ok(ControlReply::Jobs(jobs)), actions);
                    }
                    Some(Ok(ControlReply::Recovery(status))) => {
                        self.reply(read.id, Ok(ControlReply::Recovery(self.with_estimates(status))), actions);
                    }
                    Some(Ok(ControlReply::Mirrors(mut list))) => {
                        self.remove_idle_mirrors(&mut list);
                        self.reply(read.id, Ok(ControlReply::Mirrors(list)), actions);
                    }
                    Some(result) => self.reply(read.id, result, actions),
                    None => self.on_confirmed_request(read, actions),
                }
            }
        }
    }

    /// Continues with a request that waited as a read and is none.
    fn on_confirmed_request(&mut self, Read { id, request, by, deadline }: Read, actions: &mut Vec<NodeAction>) {
        self.requests.caller = by;
        match request {
            ControlRequest::OsdStart { process, disk, hardware } => {
                self.on_osd_start(id, (process, &disk, hardware), deadline, actions)
            }
            ControlRequest::OsdHeartbeat(heartbeat) => {
                let result = self.judge_heartbeat(&heartbeat).and_then(|()| self.on_heartbeat(heartbeat));
                self.reply(id, result, actions);
            }
            // What could be answered when it came needs a change of state by now.
            request => self.propose(id, Command::Request(request), deadline, actions),
        }
    }

    /// Raft says that the leader or this node's role changed.
    pub(super) fn on_leadership(&mut self, actions: &mut Vec<NodeAction>) {
        let leader = Some(self.raft.raft.leader_id).filter(|id| *id != 0).map(MdsId);
        if leader != self.leader {
            self.leader = leader;
            actions.push(NodeAction::LeaderChanged { leader });
            // N3: nothing that was heard or not heard before counts.
            self.detector = super::Detector::default();
            self.ledger = super::ledger::Ledger::default();
            (self.room, self.backup_read) = Default::default();
            self.state.stop_listing_changed_volumes();
            self.group.on_leader_change();
            self.deferred_merges = super::deferred_merges::DeferredMerges::default();
            self.merge_reviews = super::merge_review::MergeReviews::default();
            self.passes = super::passes::Passes::default();
            self.recovery = super::recovery::Recovery::default();
            self.balance = super::balance::Balance::default();
            self.starting = super::starting::Starting::default();
            self.site_watch = super::sites::SiteWatch::default();
            self.locality = super::locality::Locality::default();
            self.witnesses = super::witnesses::Witnesses::default();
            self.monitor.on_leader_change();
        }
        if !self.is_leader() {
            // Reads can be asked again elsewhere. Writes may still take effect: they wait for their entry or their deadline.
            for read in self.requests.take_reads() {
                self.reply(read.id, Err(self.not_leader()), actions);
            }
        }
    }

    /// Whether it leads and has applied all that earlier leaders committed: only then may a request be judged by its state.
    pub fn check_up_to_date(&self) -> Result<(), ControlError> {
        if !self.is_leader() {
            return Err(self.not_leader());
        }
        let raft = &self.raft.raft;
        if raft.raft_log.match_term(self.disk.applied, raft.term) { Ok(()) } else { Err(ControlError::Busy) }
    }

    /// The requests that are in the log and not yet in [`MetadataNode::state`]. `None` if they cannot be read.
    pub fn unapplied_requests(&self) -> Option<Vec<ControlRequest>> {
        let log = &self.raft.raft.raft_log;
        let entries = log.entries(self.disk.applied + 1, None::<u64>, GetEntriesContext::empty(false)).ok()?;
        let mut requests = Vec::new();
        for entry in entries.iter().filter(|it| it.entry_type() == EntryType::EntryNormal && !it.data.is_empty()) {
            let mut command = Command::decode(&entry.data).ok()?;
            while let Command::Audited { command: inner, .. } | Command::Seeded { command: inner, .. } = command {
                command = *inner;
            }
            if let Command::Request(request) = command {
                requests.push(request);
            }
        }
        Some(requests)
    }

    pub(super) fn not_leader(&self) -> ControlError {
        ControlError::NotLeader { leader: self.leader_address() }
    }

    pub(super) fn reply(&self, id: u64, result: Result<ControlReply, ControlError>, actions: &mut Vec<NodeAction>) {
        actions.push(NodeAction::Reply { id, result });
    }
}
