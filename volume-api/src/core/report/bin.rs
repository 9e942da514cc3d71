//! The records of volumes that an operator has put in the bin. They are kept as another kind of document, which no listing or quota includes.

use super::{Full, check_room};
use crate::core::group::{self, Group};
use crate::core::group_snapshot::GroupSnapshot;
use crate::core::volume::{self, Status};
use crate::core::{Document, Draft, Snapshot, Volume, snapshot};
use serde::{Deserialize, Serialize};

/// A volume or snapshot in the bin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Binned<T>(pub T);

impl Document for Binned<Volume> {
    const KIND: &'static str = "binned-volume";
    const NAME: &'static str = Volume::NAME;
    fn id(&self) -> &str {
        &self.0.id
    }
}

impl Document for Binned<Snapshot> {
    const KIND: &'static str = "binned-snapshot";
    const NAME: &'static str = Snapshot::NAME;
    fn id(&self) -> &str {
        &self.0.id
    }
    fn parent(&self) -> Option<&str> {
        Some(&self.0.volume_id)
    }
}

/// Hides a volume and its snapshots, and keeps its encryption key. Their tasks end without them, so no transitional status may remain.
pub(super) fn set_aside(draft: &mut Draft<'_>, id: &str) -> Result<(), Full> {
    let state = draft.state();
    for snapshot in state.of_parent::<Snapshot>(id) {
        check_room(draft)?;
        let status = match snapshot.status {
            snapshot::Status::Error => snapshot::Status::Error,
            _ => snapshot::Status::Available,
        };
        draft.put(&Binned(Snapshot { status, ..(**snapshot).clone() }));
        snapshot::forget(draft, snapshot);
    }
    let Some(volume) = state.get::<Volume>(id) else { return Ok(()) };
    let status = match volume.status {
        Status::Error | Status::Creating | Status::Downloading => Status::Error,
        Status::ErrorRestoring | Status::RestoringBackup => Status::ErrorRestoring,
        _ => Status::Available,
    };
    let migration_status = volume.migration_status.clone().filter(|_| !volume.is_migrating());
    draft.put(&Binned(Volume {
        status,
        migration_status,
        former_type_id: None,
        replication_id: None,
        ..(**volume).clone()
    }));
    volume::forget(draft, &Volume { encryption_key_id: None, ..(**volume).clone() });
    Ok(())
}

/// Takes a volume out of the bin, for the caller to put. Its group may have been deleted or replicated meanwhile.
pub(super) fn take_volume(draft: &mut Draft<'_>, id: &str) -> Option<Volume> {
    let state = draft.state();
    let mut volume = state.get::<Binned<Volume>>(id)?.0.clone();
    draft.delete::<Binned<Volume>>(id);
    let is_closed = |group: &Group| group.status == group::Status::Deleting || group.replication_id.is_some();
    volume.group_id.take_if(|id| state.get::<Group>(id).is_none_or(|group| is_closed(group)));
    Some(volume)
}

/// Takes a snapshot out of the bin, for the caller to put. Its group snapshot may have been deleted meanwhile.
pub(super) fn take_snapshot(draft: &mut Draft<'_>, binned: &Binned<Snapshot>) -> Snapshot {
    let mut snapshot = binned.0.clone();
    draft.delete::<Binned<Snapshot>>(&snapshot.id);
    snapshot.group_snapshot_id.take_if(|id| draft.state().get::<GroupSnapshot>(id).is_none());
    snapshot
}
