//! `ashlar snapshot lock` and `unlock`, and the locks that other commands show.

use crate::args::{SnapshotArg, SnapshotLockArgs, confirm_lock};
use crate::commands::time::utc;
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_types::control::{ControlRequest, SnapshotInfo};
use ashlar_types::lock::{Lock, LockRule};
use ashlar_types::{DiskName, Name, SnapshotId};
use ashlar_wire_control::if_found;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

pub type Locks = BTreeMap<SnapshotId, Lock>;

pub async fn lock(control: &Control, args: SnapshotLockArgs) -> Result<Output, CliError> {
    let rule = LockRule { mode: args.mode.into(), seconds: args.seconds };
    rule.check().map_err(|what| CliError::Usage { what })?;
    confirm_lock(rule.mode, args.accept_irreversible)?;
    let locked = ashlar_ops::locks::lock(control, args.names, rule).await?;
    let lines =
        locked.iter().map(|it| format!("snapshot {}@{} is locked {}", it.volume_name, it.name, describe(it.lock)));
    let text = lines.collect::<Vec<_>>().join("\n");
    let json = locked.into_iter().map(|it| LockJson { volume: it.volume_name, name: it.name, lock: Some(it.lock) });
    Ok(Output::new(text, json.collect::<Vec<_>>()))
}

pub async fn unlock(control: &Control, snapshot: &SnapshotArg) -> Result<Output, CliError> {
    let (volume, name) = snapshot.resolve()?;
    let snapshot = DiskName { volume: volume.clone(), snapshot: Some(name.clone()) };
    let text = format!("snapshot {snapshot} is unlocked");
    control.ask(ControlRequest::SnapshotUnlock { snapshot }).await?;
    Ok(Output::new(text, LockJson { volume, name, lock: None }))
}

/// Includes at least the locks of these snapshots.
pub async fn of(control: &Control, snapshots: &[SnapshotInfo]) -> Result<Locks, CliError> {
    let mut volumes: BTreeSet<_> = snapshots.iter().map(|snapshot| Some(&snapshot.volume_name)).collect();
    // A gateway may ask only for one volume at a time.
    if volumes.len() > 1 && !control.is_gateway() {
        volumes = [None].into();
    }
    let mut locks = Locks::new();
    for volume in volumes {
        let locked = if_found(ashlar_ops::locks::list(control, volume).await)?.unwrap_or_default();
        locks.extend(locked.into_iter().map(|it| (it.id, it.lock)));
    }
    Ok(locks)
}

/// Follows the word "locked".
pub fn describe(lock: Lock) -> String {
    format!("until {} ({})", utc(lock.until), lock.mode)
}

#[derive(Serialize)]
struct LockJson {
    volume: Name,
    name: Name,
    lock: Option<Lock>,
}
