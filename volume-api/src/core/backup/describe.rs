//! What a restore gives a volume besides its data: name, metadata, image metadata and the bootable flag.

use super::Backup;
use crate::core::volume::Boot;
use crate::core::{Fault, Volume};
use ashlar_types::records::RecordsChange;
use serde::Serialize;

/// The start of the name of a volume that a restore creates when the request gives no name.
pub const PLACEHOLDER_NAME: &str = "restore_backup_";

/// The metadata key by which Cinder records that a volume holds a backup of another volume.
const SOURCE_KEY: &str = "src_backup_id";

/// Room for the fields that later changes add to a record. A task whose last change is too large could never end.
const RECORD_BYTES_SPARE: usize = 8 << 10;

fn fits(document: &impl Serialize) -> bool {
    serde_json::to_vec(document).is_ok_and(|record| record.len() + RECORD_BYTES_SPARE <= RecordsChange::VALUE_BYTES_MAX)
}

/// Refuses a new backup whose record would be too large.
pub(super) fn check_size(backup: &Backup) -> Result<(), Fault> {
    if fits(backup) {
        return Ok(());
    }
    let kib = (RecordsChange::VALUE_BYTES_MAX - RECORD_BYTES_SPARE) >> 10;
    Err(Fault::bad_request(format!(
        "Invalid backup: its metadata, with the volume's metadata and image metadata, exceeds {kib} KiB. Remove some of it."
    )))
}

/// Returns `volume` as it is described once it holds `backup`. `is_new` says that the volume was created for this restore.
/// As in Cinder, the volume keeps whatever the backup has nothing for, and a name that a user gave it.
pub fn described(backup: &Backup, volume: &Volume, is_new: bool) -> Volume {
    let mut next = volume.clone();
    let has_name = volume.name.as_deref().is_some_and(|name| !name.is_empty() && !name.starts_with(PLACEHOLDER_NAME));
    if !has_name && backup.volume_name.as_deref().is_some_and(|name| !name.is_empty()) {
        next.name.clone_from(&backup.volume_name);
        next.description = backup.volume_description.clone().or(next.description);
    }
    if backup.boot != Boot::default() {
        next.is_bootable = backup.boot.is_bootable;
    }
    if !backup.boot.image_metadata.is_empty() {
        next.image_metadata.clone_from(&backup.boot.image_metadata);
    }
    // A new volume got the backup's metadata when it was created, together with that of the request.
    if !is_new && !backup.volume_metadata.is_empty() {
        next.metadata.clone_from(&backup.volume_metadata);
    }
    if backup.volume_id != volume.id || next.metadata.contains_key(SOURCE_KEY) {
        next.metadata.insert(SOURCE_KEY.to_owned(), backup.id.clone());
    }
    if !fits(&next) {
        // The backup's own two maps fit into one record, but not beside what the volume had.
        next.metadata.clone_from(&backup.volume_metadata);
        next.image_metadata.clone_from(&backup.boot.image_metadata);
    }
    next
}
