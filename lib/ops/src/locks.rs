//! Lists and sets the locks of snapshots (docs/guide/locks.md).

use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::lock::{LockPage, LockRule, LockTime, LockedSnapshot};
use ashlar_types::{DiskName, Name};
use ashlar_wire_control::{ControlClientError, MetadataService};

/// The locked snapshots of one volume, or of all.
pub async fn list(
    service: &dyn MetadataService,
    volume: Option<&Name>,
) -> Result<Vec<LockedSnapshot>, ControlClientError> {
    let (mut all, mut after) = (Vec::new(), None);
    loop {
        let request = ControlRequest::LockList { volume: volume.cloned(), after };
        let LockPage { snapshots, next } = service.call(request).await?;
        all.extend(snapshots);
        after = next;
        if after.is_none() {
            return Ok(all);
        }
    }
}

/// Locks all of these snapshots or none, or extends their locks.
pub async fn lock(
    service: &dyn MetadataService,
    snapshots: Vec<DiskName>,
    rule: LockRule,
) -> Result<Vec<LockedSnapshot>, ControlClientError> {
    let is_base = |disk: &&DiskName| disk.snapshot.as_ref().is_some_and(|it| it.as_str().starts_with("backup-base-"));
    if let Some(base) = snapshots.iter().find(is_base) {
        let why = "the volume's next backup deletes it; lock the backup, or a snapshot of your own";
        return Err(ControlError::Invalid(format!("cannot lock snapshot {base}: {why}")).into());
    }
    let request = ControlRequest::SnapshotLock { snapshots, rule, at: LockTime::default() };
    Ok(service.call::<LockPage>(request).await?.snapshots)
}
