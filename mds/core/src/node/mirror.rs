//! Raft's view of the log: what is durable and what is on its way to the disk, in memory. The log is kept short by
//! snapshots, so this is bounded: by a number of entries, and by their size together with that of the state.

use super::durable::{DurableState, EntryKind, HardState, LogEntry, SnapshotRecord};
use super::members::{self, Members};
use ashlar_types::MdsId;
use raft::eraftpb::{Entry, EntryType, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};
use std::collections::VecDeque;
use std::ops::Range;

/// A snapshot up to this size is due by the number of entries alone.
const SMALL_SNAPSHOT_BYTES: usize = 1 << 20;
/// Entries are few or small, as a rule. Where they are not, a snapshot comes earlier, and fewer are kept before it.
const LOG_BYTES_MAX: usize = 64 << 20;

#[derive(Debug)]
pub(super) struct LogMirror {
    /// As it was at the start; Raft asks for it once.
    initial: HardState,
    snapshot: SnapshotRecord,
    /// Neighbouring indexes; they end at or after the snapshot.
    entries: VecDeque<Entry>,
    /// Of the entry before the first kept one, which Raft compares with a follower's.
    before_first: (u64, u64),
    /// Bytes that came to the log since the snapshot.
    grown: usize,
}

fn bytes<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> usize {
    entries.into_iter().map(|entry| entry.data.len()).sum()
}

impl LogMirror {
    pub(super) fn new(durable: DurableState, initial: HardState) -> LogMirror {
        // Where entries before the snapshot are kept, the term before the first of them is not known any more: so the first
        // of them only serves as the term before the second.
        let mut entries: VecDeque<Entry> = durable.entries.into_iter().map(to_raft).collect();
        let snapshot_at = (durable.snapshot.index, durable.snapshot.term);
        let before_first = match entries.front() {
            Some(first) if first.index <= snapshot_at.0 => {
                let first = entries.pop_front().expect("it was just seen");
                (first.index, first.term)
            }
            _ => snapshot_at,
        };
        let grown = bytes(entries.iter().filter(|entry| entry.index > snapshot_at.0));
        LogMirror { initial, snapshot: durable.snapshot, entries, before_first, grown }
    }

    /// Takes new entries in; they replace those from their first index on. Gives the range of old entries that stay.
    pub(super) fn append(&mut self, entries: &[Entry]) -> Range<u64> {
        let first = self.first();
        if let Some(new) = entries.first() {
            assert!(new.index >= first && new.index <= self.last() + 1, "D1: the log has no gaps");
            self.entries.truncate(usize::try_from(new.index - first).expect("the log fits memory"));
        }
        let kept = self.on_disk_from()..self.last() + 1;
        self.entries.extend(entries.iter().cloned());
        self.grown += bytes(entries);
        kept
    }

    /// A snapshot from the leader replaces everything.
    pub(super) fn install(&mut self, snapshot: SnapshotRecord) {
        self.entries.clear();
        self.before_first = (snapshot.index, snapshot.term);
        self.snapshot = snapshot;
        self.grown = 0;
    }

    /// A snapshot of our own: entries more than `kept` before it are dropped. Gives the range of old entries that stay.
    pub(super) fn compact(&mut self, snapshot: SnapshotRecord, kept: u64) -> Range<u64> {
        let mut size = bytes(&self.entries);
        let is_dropped =
            |e: &Entry, size| e.index + kept <= snapshot.index || e.index <= snapshot.index && size > LOG_BYTES_MAX;
        while self.entries.front().is_some_and(|e| is_dropped(e, size)) {
            let dropped = self.entries.pop_front().expect("it was just seen");
            size -= dropped.data.len();
            self.before_first = (dropped.index, dropped.term);
        }
        self.grown = bytes(self.entries.iter().filter(|entry| entry.index > snapshot.index));
        self.snapshot = snapshot;
        self.on_disk_from()..self.last() + 1
    }

    /// Whether a snapshot is due, of a state that has applied `index`: after so many entries. If it is large, only when the log has grown by a quarter
    /// of it, so that all snapshots together write no more than a few times what the log does.
    pub(super) fn is_snapshot_due(&self, index: u64, entries: u64) -> bool {
        let quarter = self.snapshot.data.len().saturating_sub(SMALL_SNAPSHOT_BYTES) / 4;
        let has_entries = index >= self.snapshot.index + entries;
        let is_long = index > self.snapshot.index && self.grown >= quarter + LOG_BYTES_MAX;
        has_entries && self.grown >= quarter || is_long
    }

    pub(super) fn snapshot_index(&self) -> u64 {
        self.snapshot.index
    }

    pub(super) fn members(&self) -> &Members {
        &self.snapshot.members
    }

    fn first(&self) -> u64 {
        self.before_first.0 + 1
    }

    fn last(&self) -> u64 {
        self.before_first.0 + self.entries.len() as u64
    }

    /// One entry more stays on the disk than in memory: it tells the term before the first (see `new`).
    fn on_disk_from(&self) -> u64 {
        self.before_first.0
    }
}

impl Storage for LogMirror {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let hard =
            raft::eraftpb::HardState { term: self.initial.term, vote: self.initial.vote, commit: self.initial.commit };
        Ok(RaftState::new(hard, self.snapshot.members.conf_state()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low < self.first() {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        assert!(high <= self.last() + 1, "Raft asks for entries that it has");
        let range = (low - self.first()) as usize..(high - self.first()) as usize;
        let mut found: Vec<Entry> = self.entries.range(range).cloned().collect();
        raft::util::limit_size(&mut found, max_size.into());
        Ok(found)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.before_first.0 {
            return Ok(self.before_first.1);
        }
        if index == self.snapshot.index {
            return Ok(self.snapshot.term);
        }
        if index < self.before_first.0 {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        let entry = self.entries.get((index - self.first()) as usize);
        entry.map(|e| e.term).ok_or(raft::Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.first())
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        if self.snapshot.index < request_index || !self.snapshot.members.contains(MdsId(to)) {
            return Err(raft::Error::Store(StorageError::SnapshotTemporarilyUnavailable));
        }
        let SnapshotRecord { members, data, .. } = &self.snapshot;
        let mut snapshot = Snapshot { data: members::pack(members, data), ..Snapshot::default() };
        let metadata = snapshot.mut_metadata();
        metadata.index = self.snapshot.index;
        metadata.term = self.snapshot.term;
        *metadata.mut_conf_state() = members.conf_state();
        Ok(snapshot)
    }
}

fn to_raft(entry: LogEntry) -> Entry {
    let entry_type = match entry.kind {
        EntryKind::Command => EntryType::EntryNormal,
        EntryKind::Members => EntryType::EntryConfChangeV2,
    };
    let entry_type = entry_type.into();
    Entry { entry_type, index: entry.index, term: entry.term, data: entry.data, ..Entry::default() }
}

pub(super) fn from_raft(entry: Entry) -> LogEntry {
    let kind = match entry.entry_type() {
        EntryType::EntryNormal => EntryKind::Command,
        EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => EntryKind::Members,
    };
    LogEntry { index: entry.index, term: entry.term, kind, data: entry.data }
}
