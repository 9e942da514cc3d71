//! The audit trail (docs/guide/audit.md). An entry is made by the very log entry that makes the change, so there is neither without the other.
//! No command changes or removes one. A full trail drops entries of those who have the most, and below level 8 its oldest.

mod describe;
mod retention;

pub use describe::AuditChange;
pub(in crate::state) use describe::restore_text;

use crate::state::{ClusterState, Command, Outcome};
use ashlar_types::Level;
use ashlar_types::audit::{AuditEntry, AuditPage};
use ashlar_types::control::{ControlError, ControlReply};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The trail is part of every snapshot. About 100,000 entries.
const TRAIL_BYTES_MAX: u64 = 20 << 20;
/// A full trail drops this much at once, because choosing the entries reads all of them.
const BATCH_BYTES: u64 = 1 << 20;
/// Of an entry beside its texts.
const ENTRY_BYTES: u64 = 80;
const PAGE_ENTRIES: usize = 1000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Trail {
    entries: VecDeque<AuditEntry>,
    bytes: u64,
}

fn size(entry: &AuditEntry) -> u64 {
    ENTRY_BYTES + (entry.by.len() + entry.what.len()) as u64
}

impl Trail {
    /// The state machine has no clock. This is the leader's time at the last change that somebody asked for.
    pub(in crate::state) fn newest_time(&self) -> u64 {
        self.entries.back().map_or(0, |entry| entry.at)
    }

    fn append(&mut self, level: Level, at: u64, by: String, what: String, refused: bool) {
        let entry = AuditEntry::after(self.entries.back(), at, by, what, refused);
        self.bytes += size(&entry);
        if level >= Level::EIGHT && self.bytes > TRAIL_BYTES_MAX {
            self.bytes -= retention::make_room(&mut self.entries, self.bytes - TRAIL_BYTES_MAX + BATCH_BYTES);
        }
        while self.bytes > TRAIL_BYTES_MAX
            && let Some(oldest) = self.entries.pop_front()
        {
            self.bytes -= size(&oldest);
        }
        self.entries.push_back(entry);
    }
}

impl ClusterState {
    pub(in crate::state) fn audited(&mut self, at: u64, by: String, what: String, command: Command) -> Outcome {
        self.access.asked_at = Some(at);
        let outcome = self.execute(command);
        self.access.asked_at = None;
        match outcome {
            // A race that was lost: the caller decides again, and that is recorded.
            Err(ControlError::Conflict(_) | ControlError::Busy | ControlError::WrongEpoch { .. }) => {}
            // Fencing is done, and only not in force everywhere yet.
            Ok(_) | Err(ControlError::Fencing { .. }) => self.note(at, by, what),
            Err(_) => self.access.trail.append(self.level(), at, by, what, true),
        }
        outcome
    }

    /// Records a change that was made.
    pub(crate) fn note(&mut self, at: u64, by: String, what: String) {
        self.access.trail.append(self.level(), at, by, what, false);
    }

    pub(in crate::state) fn audit_list(&self, after: u64) -> Outcome {
        let all = &self.access.trail.entries;
        let entries =
            all.range(all.partition_point(|entry| entry.number <= after)..).take(PAGE_ENTRIES).cloned().collect();
        Ok(ControlReply::Audit(AuditPage { entries, newest: all.back().map_or(0, |entry| entry.number) }))
    }
}
