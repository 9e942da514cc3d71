//! Records of backups: what another cluster, or this one after a loss, has to know to find the data where they were kept. Clients export and import them;
//! the repository has one beside the data of each backup.

use super::{Backup, Status};
use crate::core::secret::{self, Secret};
use crate::core::{Document, Draft, Fault, State, quota};
use ashlar_backup::Settings;
use ashlar_backup::manifest::{Format, Hash};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The largest volume that a cluster may have, in GiB.
const SIZE_MAX: u64 = 1 << 24;

/// The versions for each format of the data, without and with a key. Another cluster may be older or newer. Versions 3
/// and 4 are taken by the records of `ashlar backup create`.
const VERSIONS_WHOLE: [u32; 2] = [1, 2];
const VERSIONS_SLICED: [u32; 2] = [5, 6];

#[derive(Serialize, Deserialize)]
struct Exported {
    version: u32,
    /// Its fields stand beside the version: tools that know Cinder's records look for the `id` there, and change it.
    #[serde(flatten)]
    backup: Backup,
    /// Of an encrypted one. Sealed: who has the record has nothing without the master key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<Secret>,
    /// Of the cluster's volume. Only the record in the repository has them, and a restore reads them from there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    settings: Option<Settings>,
}

#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    #[error(transparent)]
    Form(#[from] serde_json::Error),
    #[error("version {0} is not supported")]
    Version(u32),
    #[error("it does not identify a backup")]
    Nameless,
    #[error("it must have a key if and only if the backup is encrypted")]
    Key,
    #[error("{0} GiB is not a valid volume size")]
    Size(u64),
}

/// One line of JSON. `key`: of an encrypted backup.
pub fn write(backup: &Backup, key: Option<&Secret>, settings: Option<Settings>) -> String {
    // The cluster's snapshot says nothing elsewhere, where another may have its number.
    let backup = Backup { base: None, ..backup.clone() };
    let versions = if backup.format == Format::Whole { VERSIONS_WHOLE } else { VERSIONS_SLICED };
    let version = versions[usize::from(key.is_some())];
    serde_json::to_string(&Exported { version, backup, key: key.cloned(), settings })
        .expect("our own structures have a JSON form")
}

/// The backup is whole, as far as the record says, and has a root.
fn read_with_key(record: &str) -> Result<(Backup, Option<Secret>), RecordError> {
    let exported: Exported = serde_json::from_str(record)?;
    if !VERSIONS_WHOLE.contains(&exported.version) && !VERSIONS_SLICED.contains(&exported.version) {
        return Err(RecordError::Version(exported.version));
    }
    if exported.key.is_some() != exported.backup.encryption_key_id.is_some() {
        return Err(RecordError::Key);
    }
    let backup = Backup { base: None, ..exported.backup };
    // Sums are made of it.
    if backup.size > SIZE_MAX {
        return Err(RecordError::Size(backup.size));
    }
    // Snapshots and folders are called by them, so they have to be written as we write them.
    let is_ours = |id: &str| id.parse::<Uuid>().is_ok_and(|uuid| uuid.to_string() == id);
    let is_named = is_ours(&backup.id) && is_ours(&backup.volume_id);
    match backup.root.as_deref().map(str::parse::<Hash>) {
        Some(Ok(_)) if is_named => Ok((backup, exported.key)),
        _ => Err(RecordError::Nameless),
    }
}

pub fn export(state: &State, backup: &Backup) -> Result<String, Fault> {
    match backup.status {
        Status::Available => Ok(write(backup, backup.key(state), None)),
        _ => Err(Fault::bad_request("Invalid backup: Backup status must be available to export it.")),
    }
}

/// Belongs to who takes it in.
pub fn import(draft: &mut Draft<'_>, project_id: &str, user_id: &str, record: &str) -> Result<Backup, Fault> {
    let (backup, key) = read_with_key(record)
        .map_err(|error| Fault::bad_request(format!("Invalid input: the backup record is not valid: {error}")))?;
    if is_known(draft.state(), &backup.id) {
        return Err(Fault::bad_request(format!("Invalid backup: {} already exists.", backup.id)));
    }
    if draft.state().get::<Secret>(&backup.id).is_some() {
        return Err(Fault::bad_request(format!("Invalid backup: a key with ID {} already exists.", backup.id)));
    }
    let backup = Backup {
        project_id: project_id.to_owned(),
        user_id: user_id.to_owned(),
        status: Status::Available,
        // What it was made after may not be here.
        parent_id: backup.parent_id.filter(|id| is_known(draft.state(), id)),
        encryption_key_id: key.is_some().then(|| backup.id.clone()),
        updated_at: Some(draft.now()),
        ..backup
    };
    key.map_or(Ok(()), |key| secret::take_key_in(draft, &key, &backup.holder()))?;
    quota::admit(draft, &backup.project_id, &backup.uses())?;
    draft.put(&backup);
    Ok(backup)
}

fn is_known(state: &State, id: &str) -> bool {
    state.get::<Backup>(id).is_some()
}
