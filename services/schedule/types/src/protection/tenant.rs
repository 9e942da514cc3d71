//! The backups that tenants make through the volume API, which keeps its own records of them.

use ashlar_types::records::{Record, RecordKey};
use serde::{Deserialize, Serialize};

/// A backup that the volume API offers for restores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantBackup {
    pub key: RecordKey,
    /// The volume's id in the API.
    pub volume_id: String,
    /// The hash of its manifest.
    pub root: Option<String>,
    /// Seconds since 1970.
    pub data_at: u64,
}

impl TenantBackup {
    pub const PREFIX: &str = "backup/";

    pub fn from_record(record: &Record) -> Option<TenantBackup> {
        #[derive(Deserialize)]
        struct Fields {
            volume_id: String,
            status: String,
            root: Option<String>,
            /// Microseconds.
            data_at: u64,
        }
        let Fields { volume_id, status, root, data_at } = serde_json::from_slice(&record.value).ok()?;
        let backup = TenantBackup { key: record.key.clone(), volume_id, root, data_at: data_at / 1_000_000 };
        matches!(status.as_str(), "available" | "restoring").then_some(backup)
    }
}

/// The repository lacks some of a volume's [`TenantBackup`]s. The field names are a stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantLoss {
    pub count: usize,
    /// The newest that is missing.
    pub missing_at: u64,
    /// The newest that is left.
    pub found_at: Option<u64>,
    pub is_accepted: bool,
}
