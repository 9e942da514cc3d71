//! Locks that keep snapshots and backups from being deleted for a time (docs/guide/locks.md).

use crate::{Name, SnapshotId, StableId, VolumeId};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Ten years.
pub const LOCK_SECONDS_MAX: u64 = 3650 * 24 * 60 * 60;
/// The most snapshots in one request, which bounds the work of a log entry.
pub const LOCKED_AT_ONCE_MAX: usize = 256;

/// Ordered by strength.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LockMode {
    /// A security administrator can lift the lock.
    Governance,
    /// Nobody can lift or shorten it.
    Compliance,
}

impl fmt::Display for LockMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            LockMode::Governance => "governance",
            LockMode::Compliance => "compliance",
        })
    }
}

/// How to lock something, from the moment at which that is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockRule {
    pub mode: LockMode,
    pub seconds: u64,
}

impl LockRule {
    pub fn check(self) -> Result<LockRule, String> {
        match self.seconds {
            1..=LOCK_SECONDS_MAX => Ok(self),
            seconds => Err(format!("a lock must last from 1 second to 3650 days, not {seconds} seconds")),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    pub mode: LockMode,
    /// Seconds since 1970.
    pub until: u64,
}

/// The leader's two clocks at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockTime {
    /// Seconds that leaders have counted with their monotonic clocks. Only this one ends a snapshot's lock.
    pub running: u64,
    /// Seconds since 1970.
    pub unix: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LockedSnapshot {
    pub volume: StableId,
    pub volume_name: Name,
    pub id: SnapshotId,
    pub name: Name,
    pub taken_at: u64,
    /// Its end is an estimate: it moves back by the time for which the metadata service is down.
    pub lock: Lock,
}

impl LockedSnapshot {
    pub fn new(volume: (StableId, Name), snapshot: (SnapshotId, Name), taken_at: u64, lock: Lock) -> LockedSnapshot {
        LockedSnapshot { volume: volume.0, volume_name: volume.1, id: snapshot.0, name: snapshot.1, taken_at, lock }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockPage {
    pub snapshots: Vec<LockedSnapshot>,
    /// The `after` of the next page, or `None` on the last one.
    pub next: Option<VolumeId>,
}
