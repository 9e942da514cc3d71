//! Snapshots that schedules take. The metadata service marks each with its run, so that a schedule recognises its own
//! without trusting names.

use crate::{LayerId, Name, SnapshotId, VolumeId};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The most volumes in one `ScheduledCreateEach`, which bounds the work of a log entry.
pub const SCHEDULED_VOLUMES_MAX: usize = 256;

/// Random, so that a new schedule never owns the snapshots of a deleted one with the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ScheduleId(pub u64);

impl fmt::Display for ScheduleId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The stored field names are short because every scheduled snapshot repeats them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RunId {
    #[serde(rename = "s")]
    pub schedule: ScheduleId,
    /// Seconds since 1970.
    #[serde(rename = "t")]
    pub started_at: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduledSnapshot {
    pub id: SnapshotId,
    pub name: Name,
    pub volume: VolumeId,
    pub volume_name: Name,
    pub run: RunId,
    pub taken_at: u64,
    pub size: u64,
    pub layer: LayerId,
    pub is_available: bool,
    pub is_in_group: bool,
    /// A clone, an attachment, a tenant or a lock depends on this snapshot, or on another of its group.
    pub is_in_use: bool,
}
