//! The records of volumes in the bin. They are kept as another kind of document, which no listing or quota includes.

use super::{Full, check_room};
use crate::core::group::{self, Group};
use crate::core::group_snapshot::GroupSnapshot;
use crate::core::volume::{self, Status};
use crate::core::volume_type::{self, VolumeType};
use crate::core::{Document, Draft, Snapshot, Volume, snapshot};
use ashlar_types::Revision;
use ashlar_types::owner::{Event, Report};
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

/// The type of an encrypted volume in the bin, under the volume's id. It says how the volume is encrypted, so the type
/// itself may be changed or deleted meanwhile.
impl Document for Binned<VolumeType> {
    const KIND: &'static str = "binned-type";
    const NAME: &'static str = VolumeType::NAME;
    fn id(&self) -> &str {
        &self.0.id
    }
}

/// For a transaction whose command puts the volume in the bin.
pub(in crate::core) fn put_in_bin(draft: &mut Draft<'_>, volume: &Volume) {
    if let Some(of) = volume_type::of_volume(draft.state(), volume).filter(|of| of.encryption.is_some()) {
        draft.put(&Binned(VolumeType { id: volume.id.clone(), ..VolumeType::clone(of) }));
    }
    // The records of many snapshots take several transactions. The cluster writes no report for the API's own command.
    if set_aside(draft, &volume.id).is_err() {
        draft.put(&Report { id: volume.id.clone(), revision: Revision(0), event: Event::VolumeInBin });
    }
}

/// Gives a restored volume a type that fits its data: its own, else a private copy if it is encrypted, else the default.
pub(super) fn restore_type(draft: &mut Draft<'_>, mut volume: Volume) -> Volume {
    let state = draft.state();
    let kept = state.get::<Binned<VolumeType>>(&volume.id).map(|kept| &kept.0);
    let fits = |of: &VolumeType| match kept {
        Some(kept) => of.encryption == kept.encryption,
        None => of.encryption.is_some() == volume.encryption_key_id.is_some(),
    };
    if volume.volume_type_id.is_none() || volume_type::of_volume(state, &volume).is_some_and(|of| fits(of)) {
        return volume;
    }
    if let Some(kept) = kept {
        let (name, projects) = (format!("restored-{}", volume.id), [volume.project_id.clone()].into());
        draft.put(&VolumeType { name, is_public: false, projects, qos_specs_id: None, ..kept.clone() });
    }
    let is_plain = |id: &&str| state.get::<VolumeType>(id).is_some_and(|of| of.encryption.is_none());
    let id = kept.map(|kept| kept.id.as_str()).or(Some(volume_type::DEFAULT_ID).filter(is_plain));
    volume.volume_type_id = id.map(str::to_owned);
    volume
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
    if state.get::<Binned<VolumeType>>(id).is_some() {
        draft.delete::<Binned<VolumeType>>(id);
    }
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
