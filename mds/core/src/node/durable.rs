//! What a metadata node keeps on its disk, and how it changes.
//! D1: the log goes on right after the snapshot, or begins before it (entries are kept for slow followers); no gaps.
//! The shell chooses where the parts lie (the daemon: RocksDB); [`DurableState::apply`] says what a [`Persist`] means.

use super::{Members, NodeConfig, NodeError};
use crate::state::{ClusterState, Command};
use ashlar_types::{ClusterId, MdsId};
use std::ops::Range;
use std::sync::Arc;

/// Raft's promise: the term it has seen, the vote it gave in it, and how far it knows the log to be committed (a hint).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    pub term: u64,
    /// 0: none.
    pub vote: u64,
    pub commit: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// [`Command::encode`](crate::state::Command::encode), or empty for the entry with which a leader begins its term.
    Command,
    /// A change of [`Members`]: Raft's `ConfChangeV2`.
    Members,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    pub index: u64,
    pub term: u64,
    pub kind: EntryKind,
    pub data: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotRecord {
    pub index: u64,
    pub term: u64,
    pub members: Members,
    /// [`ClusterState::encode`]. It is shared, because the Raft thread has no time to copy a large state.
    pub data: Arc<Vec<u8>>,
}

/// One change of the disk: atomic, and durable (synced) before [`NodeEvent::Persisted`](super::NodeEvent::Persisted).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Persist {
    pub token: u64,
    /// Replaces the one before.
    pub hard_state: HardState,
    /// Replaces the one before.
    pub snapshot: Option<SnapshotRecord>,
    /// Old entries at other indexes are removed...
    pub keep: Range<u64>,
    /// ...and these appended, from `keep.end` on unless nothing is kept.
    pub entries: Vec<LogEntry>,
}

/// All that a node has on its disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DurableState {
    pub hard_state: HardState,
    pub snapshot: SnapshotRecord,
    /// In order of their indexes.
    pub entries: Vec<LogEntry>,
}

impl DurableState {
    /// What every node of a new cluster begins with. Index 1 and term 1 are the same empty state at all of them.
    pub fn bootstrap(config: &NodeConfig) -> DurableState {
        DurableState {
            hard_state: HardState { term: 1, vote: 0, commit: 1 },
            snapshot: SnapshotRecord {
                index: 1,
                term: 1,
                members: Members::voting(&config.peers),
                data: ClusterState::new(config.cluster).encode().into(),
            },
            entries: Vec::new(),
        }
    }

    /// What a node begins with that joins a group: not even the first index. The leader sends it the state.
    pub fn joining(cluster: ClusterId) -> DurableState {
        let data = ClusterState::new(cluster).encode().into();
        let snapshot = SnapshotRecord { index: 0, term: 0, members: Members::default(), data };
        DurableState { hard_state: HardState::default(), snapshot, entries: Vec::new() }
    }

    /// A group of this node alone, with a state that was restored.
    pub fn restored(config: &NodeConfig, state: &ClusterState) -> DurableState {
        let alone = config
            .peers
            .iter()
            .filter(|(id, _)| **id == config.id)
            .map(|(id, address)| (*id, address.clone()))
            .collect();
        let index = state.applied();
        // The index is above any term of the group before, so no node of that can take the lead from this one.
        let snapshot =
            SnapshotRecord { index, term: index, members: Members::voting(&alone), data: state.encode().into() };
        DurableState { hard_state: HardState { term: index, vote: 0, commit: index }, snapshot, entries: Vec::new() }
    }

    /// The state after the whole log, committed or not: without a majority nobody can tell, and each entry is something that was asked for.
    pub fn newest_state(&self, config: &NodeConfig) -> Result<ClusterState, NodeError> {
        let mut state = self.check(config)?;
        let later = self.entries.iter().filter(|entry| entry.index > self.snapshot.index);
        for entry in later.filter(|entry| entry.kind == EntryKind::Command && !entry.data.is_empty()) {
            let command =
                Command::decode(&entry.data).map_err(|source| NodeError::LogEntry { index: entry.index, source })?;
            // A refusal is an answer, for which nobody waits.
            let _ = state.apply(entry.index, command);
        }
        Ok(state)
    }

    pub fn apply(&mut self, persist: Persist) {
        self.hard_state = persist.hard_state;
        if let Some(snapshot) = persist.snapshot {
            self.snapshot = snapshot;
        }
        self.entries.retain(|e| persist.keep.contains(&e.index));
        self.entries.extend(persist.entries);
    }

    /// Reads the snapshot and checks that all of it belongs together and to this configuration.
    pub(super) fn check(&self, config: &NodeConfig) -> Result<ClusterState, NodeError> {
        let index = self.snapshot.index;
        let state =
            ClusterState::decode(&self.snapshot.data).map_err(|source| NodeError::Snapshot { index, source })?;
        if state.cluster() != config.cluster {
            return Err(NodeError::Cluster { expected: config.cluster, found: state.cluster() });
        }
        self.check_strangers(config)?;
        let first = self.entries.first().map_or(index + 1, |e| e.index);
        if first > index + 1 {
            return Err(NodeError::Gap { expected: index + 1, found: first });
        }
        for (expected, entry) in (first..).zip(&self.entries) {
            if entry.index != expected {
                return Err(NodeError::Gap { expected, found: entry.index });
            }
        }
        let end = first + self.entries.len() as u64;
        if end < index + 1 {
            return Err(NodeError::Gap { expected: index, found: end });
        }
        Ok(state)
    }

    /// A group of one knows that nobody was ever added to it; so whoever names others means to add them, and they would begin a group of their own.
    fn check_strangers(&self, config: &NodeConfig) -> Result<(), NodeError> {
        let members = &self.snapshot.members;
        let is_stranger = |id: &MdsId| !members.contains(*id) && !members.was_removed(*id);
        let strangers: Vec<MdsId> = config.peers.keys().copied().filter(is_stranger).collect();
        let is_changed = self.entries.iter().any(|entry| entry.kind == EntryKind::Members);
        if strangers.is_empty() || is_changed || !members.ids().eq([config.id]) {
            return Ok(());
        }
        Err(NodeError::Strangers { id: config.id, strangers })
    }

    /// The hard state with its hint made to fit: the log may be longer or, after a snapshot, begin later than it says.
    pub(super) fn hard_state_within_log(&self) -> HardState {
        let last = self.entries.last().map_or(self.snapshot.index, |e| e.index);
        HardState { commit: self.hard_state.commit.clamp(self.snapshot.index, last), ..self.hard_state }
    }
}
