//! Raft's Ready cycle: what it wants written, sent and applied.
//! N1: messages of a follower or candidate wait in the [`DiskQueue`] until what they promise is durable. A leader's go out
//! at once: its own disk counts as one vote like any other (Raft thesis, 10.2.1).

use super::durable::{HardState, LogEntry, Persist, SnapshotRecord};
use super::group::Origin;
use super::{MetadataNode, NodeAction, NodeError, ReaderTask, mirror};
use crate::state::{ClusterState, Command};
use ashlar_types::MdsId;
use ashlar_types::control::{ControlError, ControlReply};
use raft::eraftpb::{Entry, EntryType, Message};
use raft_prost::Message as _;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

/// A Ready of Raft, or a snapshot of our own, on its way to the disk.
struct InFlight {
    /// `None` where the Ready has nothing to write and only waits for those before it.
    token: Option<u64>,
    /// Raft's number of the Ready.
    number: Option<u64>,
    messages: Vec<Message>,
}

pub(super) struct DiskQueue {
    queue: VecDeque<InFlight>,
    last_token: u64,
    /// The newest; part of every [`Persist`]. A change of `commit` alone is not worth a write.
    hard_state: HardState,
    /// Up to this index the state contains the log.
    pub(super) applied: u64,
    /// For how many ticks a follower has not answered a snapshot.
    pub(super) snapshot_waits: BTreeMap<MdsId, u32>,
    /// Whether the reader is encoding a snapshot.
    is_encoding: bool,
    /// The last applied entry that raised the level (U5).
    raised_at: u64,
}

impl DiskQueue {
    pub(super) fn new(applied: u64, hard_state: HardState) -> DiskQueue {
        let (queue, snapshot_waits) = Default::default();
        DiskQueue { queue, last_token: 0, hard_state, applied, snapshot_waits, is_encoding: false, raised_at: 0 }
    }

    fn next_token(&mut self) -> u64 {
        self.last_token += 1;
        self.last_token
    }
}

impl MetadataNode {
    pub(super) fn on_persisted(&mut self, token: u64, actions: &mut Vec<NodeAction>) {
        assert!(token <= self.disk.last_token, "N1: only what was asked for becomes durable");
        self.finish_durable(token, actions);
    }

    /// Everything of the queue up to `token` is durable, and what has nothing to write right behind it.
    fn finish_durable(&mut self, token: u64, actions: &mut Vec<NodeAction>) {
        while self.disk.queue.front().is_some_and(|f| f.token.is_none_or(|t| t <= token)) {
            let done = self.disk.queue.pop_front().expect("it was just seen");
            if let Some(number) = done.number {
                self.raft.on_persist_ready(number);
            }
            self.send(done.messages, actions);
        }
        self.group.on_saved(token);
        self.tell_applied();
    }

    pub(super) fn process_ready(&mut self, actions: &mut Vec<NodeAction>) {
        let view_before = self.state.view_revision();
        self.submit_reads();
        while !self.failed && self.raft.has_ready() {
            self.process_one(actions);
            self.submit_reads();
        }
        if !self.failed {
            self.take_snapshot_if_due(actions);
        }
        let revision = self.state.view_revision();
        if revision != view_before {
            actions.push(NodeAction::ViewChanged { revision });
        }
    }

    fn process_one(&mut self, actions: &mut Vec<NodeAction>) {
        let mut ready = self.raft.ready();
        let leader_changed = ready.ss().is_some();
        if let Some(hard) = ready.hs() {
            self.disk.hard_state = HardState { term: hard.term, vote: hard.vote, commit: hard.commit };
        }
        let messages = ready.take_messages();
        let waiting = ready.take_persisted_messages();
        let entries = ready.take_entries();
        let committed = ready.take_committed_entries();
        let reads = ready.take_read_states();
        let must_write = ready.must_sync();
        let number = ready.number();

        let snapshot = ready.snapshot();
        let installed = if snapshot.is_empty() { None } else { Some(self.read_snapshot(snapshot)) };
        let installed = match installed.transpose() {
            Ok(installed) => installed,
            Err(source) => {
                let index = snapshot.get_metadata().index;
                return self.fail(NodeError::Snapshot { index, source }, actions);
            }
        };
        if let Some(snapshot) = &installed {
            self.install(snapshot, actions);
        }
        let mut keep = self.raft.mut_store().append(&entries);
        if installed.is_some() {
            keep = 0..0;
        }
        self.raft.advance_append_async(ready);

        self.send(messages, actions);
        let has_members = installed.is_some();
        let token = must_write.then(|| self.persist(installed, keep, entries, actions));
        if let Some(token) = token.filter(|_| has_members) {
            self.group.on_saving(token);
        }
        self.disk.queue.push_back(InFlight { token, number: Some(number), messages: waiting });
        self.finish_durable(0, actions);
        if leader_changed {
            self.on_leadership(actions);
        }
        self.apply(committed, actions);
        if !self.needs_finish() {
            self.begin_era();
        }
        self.tell_applied();
        self.on_read_states(reads, actions);
    }

    fn persist(
        &mut self,
        snapshot: Option<SnapshotRecord>,
        keep: Range<u64>,
        entries: Vec<Entry>,
        actions: &mut Vec<NodeAction>,
    ) -> u64 {
        let token = self.disk.next_token();
        let hard_state = self.disk.hard_state;
        let entries: Vec<LogEntry> = entries.into_iter().map(mirror::from_raft).collect();
        actions.push(NodeAction::Persist(Persist { token, hard_state, snapshot, keep, entries }));
        token
    }

    pub(super) fn send(&self, messages: Vec<Message>, actions: &mut Vec<NodeAction>) {
        let origin = Origin { position: self.state.position(), address: &self.config.peers[&self.config.id] };
        // U4
        for mut message in messages.into_iter().filter(|message| !self.is_too_old(MdsId(message.to))) {
            self.stamp_heartbeat(&mut message);
            origin.attach_to(&mut message);
            let to = MdsId(message.to);
            actions.push(NodeAction::Send { to, bytes: message.encode_to_vec() });
        }
    }

    fn apply(&mut self, entries: Vec<Entry>, actions: &mut Vec<NodeAction>) {
        for entry in entries {
            assert!(entry.index > self.disk.applied, "entries are applied once, in order");
            match self.apply_one(&entry, actions) {
                Ok(result) => self.on_applied(entry.index, entry.term, result, actions),
                Err(error) => return self.fail(error, actions),
            }
            self.disk.applied = entry.index;
        }
        self.answer_reads(actions);
    }

    /// `None`: it carries nothing.
    fn apply_one(
        &mut self,
        entry: &Entry,
        actions: &mut Vec<NodeAction>,
    ) -> Result<Option<Result<ControlReply, ControlError>>, NodeError> {
        if entry.entry_type() != EntryType::EntryNormal {
            return self.apply_change(entry).map(|reply| Some(Ok(reply)));
        }
        if entry.data.is_empty() {
            return Ok(None);
        }
        let unreadable = |source| NodeError::LogEntry { index: entry.index, source };
        let command = Command::decode(&entry.data).map_err(unreadable)?;
        if self.has_reader {
            actions
                .push(NodeAction::Reader(ReaderTask::Apply { index: entry.index, command: Box::new(command.clone()) }));
        }
        let level = self.state.level();
        let result = self.state.apply(entry.index, command);
        if self.state.level() > level {
            self.disk.raised_at = entry.index;
        }
        Ok(Some(result))
    }

    /// Raft takes an index as applied only once it is durable here as well.
    fn tell_applied(&mut self) {
        let log = &self.raft.raft.raft_log;
        let durable = self.disk.applied.min(log.persisted).min(log.committed);
        if durable > log.applied {
            self.raft.advance_apply_to(durable);
        }
    }

    fn install(&mut self, snapshot: &SnapshotRecord, actions: &mut Vec<NodeAction>) {
        self.raft.mut_store().install(snapshot.clone());
        match ClusterState::decode(&snapshot.data) {
            Ok(state) => {
                if self.has_reader {
                    actions.push(NodeAction::Reader(ReaderTask::Replace(Box::new(state.clone()))));
                }
                (self.state, self.ledger) = (state, Default::default());
                self.disk.applied = snapshot.index;
                self.set_members(snapshot.members.clone(), snapshot.index);
            }
            Err(source) => self.fail(NodeError::Snapshot { index: snapshot.index, source }, actions),
        }
    }

    fn take_snapshot_if_due(&mut self, actions: &mut Vec<NodeAction>) {
        let index = self.raft.raft.raft_log.applied;
        let log = self.raft.store();
        // G5. The node encodes this snapshot itself, since the next step of the change waits for it.
        let has_new_members = log.members() != self.members();
        let is_due = has_new_members
            || self.has_unsaved_raise(index)
            || log.is_snapshot_due(index, self.config.snapshot_entries);
        // U3
        if index != self.disk.applied || !is_due || self.needs_finish() {
            return;
        }
        if has_new_members || !self.has_reader {
            self.save_snapshot(index, self.state.encode_checked(), actions);
        } else if !std::mem::replace(&mut self.disk.is_encoding, true) {
            actions.push(NodeAction::Reader(ReaderTask::Snapshot { index }));
        }
    }

    /// Whether a snapshot at `index` would be the first to contain the last raise (U5).
    fn has_unsaved_raise(&self, index: u64) -> bool {
        (self.raft.store().snapshot_index() + 1..=index).contains(&self.disk.raised_at)
    }

    pub(super) fn on_snapshot_encoded(&mut self, index: u64, data: Vec<u8>, actions: &mut Vec<NodeAction>) {
        self.disk.is_encoding = false;
        // A newer snapshot may have been taken or installed meanwhile, or be due for a change of members.
        let log = self.raft.store();
        let is_installing = self.raft.raft.raft_log.unstable.snapshot.is_some();
        if index > log.snapshot_index() && !is_installing && !self.group.has_changed_after(index) {
            self.save_snapshot(index, data, actions);
        }
    }

    fn save_snapshot(&mut self, index: u64, data: Vec<u8>, actions: &mut Vec<NodeAction>) {
        let term = raft::Storage::term(self.raft.store(), index).expect("an applied entry is in the log");
        let snapshot = SnapshotRecord { index, term, members: self.members().clone(), data: data.into() };
        // U5: a follower that lacks the raise gets this snapshot, and not the entries of the lower level.
        let kept = if self.has_unsaved_raise(index) { 0 } else { self.config.log_entries_kept };
        let keep = self.raft.mut_store().compact(snapshot.clone(), kept);
        let token = self.persist(Some(snapshot), keep, Vec::new(), actions);
        self.disk.queue.push_back(InFlight { token: Some(token), number: None, messages: Vec::new() });
        self.group.on_saving(token);
    }

    pub(super) fn fail(&mut self, error: NodeError, actions: &mut Vec<NodeAction>) {
        self.failed = true;
        actions.push(NodeAction::Failed(error));
    }
}
