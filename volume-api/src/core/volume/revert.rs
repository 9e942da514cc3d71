//! Making a volume again what its newest snapshot is.

use super::{Status, keyring, visible};
use crate::core::{Caller, Draft, Fault, Snapshot, Volume, snapshot};
use ashlar_types::control::ControlRequest;

pub fn revert(draft: &mut Draft<'_>, caller: &Caller, id: &str, snapshot_id: &str) -> Result<(), Fault> {
    let volume = visible(draft.state(), caller, id)?;
    let snapshots = draft.state().of_parent::<Snapshot>(id);
    let newest = snapshots.max_by_key(|snapshot| (snapshot.created_at, &snapshot.id));
    let Some(newest) = newest.filter(|newest| newest.id == snapshot_id) else {
        return Err(Fault::bad_request(format!(
            "Specified snapshot_id {snapshot_id:.100} isn't the latest one of volume {id}."
        )));
    };
    let refusal = |code: u16, why: &str| {
        let what = format!("Can't revert volume {id} to its latest snapshot {snapshot_id}.");
        Err(Fault::new(code, format!("{what} {why}")))
    };
    if newest.size != volume.size {
        return refusal(400, "The volume size must be equal to the snapshot size.");
    }
    if volume.status != Status::Available {
        return refusal(409, "Volume's status must be 'available'.");
    }
    if newest.status != snapshot::Status::Available {
        return refusal(409, "Snapshot's status must be 'available'.");
    }
    draft.command(ControlRequest::VolumeRevert {
        volume: volume.cluster_name.clone(),
        snapshot: newest.cluster_name.clone(),
        force: false,
    });
    let encryption_key_id = keyring::key_of(draft.state(), volume, Some(&**newest));
    draft.put(&Volume { encryption_key_id, updated_at: Some(draft.now()), ..(**volume).clone() });
    Ok(())
}
