//! What protects each volume, and what it has lost (docs/guide/protection.md).
//!
//! The metadata shows only the present, and a repository is too slow to read for each question. So
//! every volume that has been protected has an [`Entry`] with what covered it and what is known of its backups. Health
//! checks read only the [`Summary`].

mod assessment;
mod entry;
mod tenant;

pub use assessment::{Assessed, Assessment, Coverage, Facts, Standing};
pub use entry::{Cover, ENTRY_PREFIX, Entry, Gone, LockedBackup, StoredEntry, Verified};
pub use tenant::{TenantBackup, TenantLoss};

use crate::Failure;
use ashlar_types::Name;
use ashlar_types::records::Record;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The counts are of volumes. A cluster that protects none stores no summary.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    /// Covered by a mirror, or by a schedule that is not paused.
    pub covered: u64,
    pub with_backup: u64,
    pub with_verified_backup: u64,
    pub with_mirror_point: u64,
    pub lost: u64,
    /// Those of `lost` that are due for a warning.
    pub reported: u64,
    /// The first of `reported`. Each subject is a volume's name.
    pub losses: Vec<Failure>,
    /// The schedules that select nothing or the wrong volume, each with its first flaw.
    pub ineffective: BTreeMap<Name, Failure>,
}

impl Summary {
    /// It lies among the schedules, so that health checks get it without another request or permission.
    pub const KEY: &str = "schedule/protection";

    pub fn from_record(record: &Record) -> Option<Summary> {
        (record.key.as_str() == Summary::KEY).then(|| serde_json::from_slice(&record.value).unwrap_or_default())
    }
}
