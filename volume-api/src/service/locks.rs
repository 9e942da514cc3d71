//! Snapshots that an operator has locked (docs/guide/locks.md).

use super::{ChangeError, Service, unreachable};
use crate::core::{Fault, Volume};
use ashlar_health::text::utc;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_wire_control::if_found;

impl Service {
    /// The cluster refuses only the last step of a deletion, after the volume has lost its connections and its mirror.
    pub async fn check_has_no_locks(&self, volume: &Volume) -> Result<(), Fault> {
        if !volume.is_placed() {
            return Ok(());
        }
        let locks = if_found(ashlar_ops::locks::list(self.cluster(), Some(&volume.cluster_name)).await);
        let locks = locks.map_err(|error| unreachable(&error))?.unwrap_or_default();
        // The snapshot may be one that the tenant must not see, so it is not named.
        match locks.iter().map(|locked| locked.lock.until).max() {
            None => Ok(()),
            Some(until) => Err(Fault::bad_request(format!(
                "Invalid volume: Volume {} cannot be deleted, because an administrator has locked a snapshot of it \
                 until {}.",
                volume.id,
                utc(until)
            ))),
        }
    }

    /// Whether a lock is why the API cannot delete a snapshot that it took for its own work. That snapshot then stays as
    /// the operator's, so that the work does not wait for the lock's end.
    pub(super) async fn is_kept_by_lock(&self, deletion: &ControlRequest, error: &ChangeError) -> bool {
        let (volume, name) = match deletion {
            _ if !matches!(error, ChangeError::Refused(ControlError::WrongState(_))) => return false,
            ControlRequest::SnapshotDelete { volume, name } => (Some(volume), name),
            ControlRequest::SnapshotGroupDelete { name } => (None, name),
            _ => return false,
        };
        let locks = ashlar_ops::locks::list(self.cluster(), volume).await;
        locks.is_ok_and(|locks| locks.iter().any(|locked| locked.name == *name))
    }
}
