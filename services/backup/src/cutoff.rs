//! Keeps snapshots from before a metadata restore from serving as bases. The lost history may have merged or dropped
//! their layers, so they may no longer equal their backups.

use ashlar_types::SnapshotId;
use ashlar_types::control::{ControlRequest, SnapshotInfo};
use ashlar_types::records::{RecordKey, RecordsChange};
use ashlar_wire_control::{ControlClientError, MetadataService, records};
use serde::{Deserialize, Serialize};

const KEY: &str = "metadata-restore/base-cutoff";

/// Stored as a record by `ashlar mds restore`. The default trusts every snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BaseCutoff {
    /// The newest listed snapshot. Unlike the time, it does not depend on the clocks of hosts.
    newest: Option<SnapshotId>,
    /// Seconds since 1970. Covers the snapshots that were not listed, such as those in the bin.
    restored_at: u64,
}

impl BaseCutoff {
    pub fn new(snapshots: &[SnapshotInfo], restored_at: u64) -> BaseCutoff {
        BaseCutoff { newest: snapshots.iter().map(|snapshot| snapshot.id).max(), restored_at }
    }

    pub fn store(&self) -> ControlRequest {
        let put = vec![(RecordKey::new(KEY).expect("a valid key"), serde_json::to_vec(self).expect("two numbers"))];
        ControlRequest::RecordsChange(Box::new(RecordsChange { put, ..RecordsChange::default() }))
    }

    /// An unreadable record trusts no snapshot.
    pub async fn load(service: &dyn MetadataService) -> Result<BaseCutoff, ControlClientError> {
        let Some(record) = records::get(service, KEY).await? else { return Ok(BaseCutoff::default()) };
        Ok(serde_json::from_slice(&record.value).unwrap_or(BaseCutoff { newest: None, restored_at: u64::MAX }))
    }

    pub fn trusts(&self, base: &SnapshotInfo) -> bool {
        Some(base.id) > self.newest && base.taken_at >= self.restored_at
    }
}
