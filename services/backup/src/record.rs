//! The record that describes a backup: one line of JSON. Versions 1, 2, 5 and 6 are the volume API's exported records.
//! Versions 4 to 6 differ from the others only in the [`Format`] of the data.

use crate::Settings;
use crate::manifest::{Format, Hash, PIECE_BYTES};
use ashlar_types::control::SnapshotInfo;
use ashlar_types::encryption::Erasure;
use ashlar_types::history::Position;
use ashlar_types::lock::Lock;
use ashlar_types::qos::Qos;
use ashlar_types::tagged::is_default;
use ashlar_types::{ClusterId, Name, SectorSize, SnapshotId, StableId, VolumeIdentity};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use uuid::Uuid;

const VERSION_WHOLE: u32 = 3;
const VERSION_SLICED: u32 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct BackupId(Uuid);

impl BackupId {
    pub fn random() -> BackupId {
        BackupId(Uuid::new_v4())
    }

    /// The same seed always gives the same id.
    pub fn derived(seed: &str) -> BackupId {
        BackupId(uuid::Builder::from_custom_bytes(Hash::of(seed.as_bytes()).short().to_be_bytes()).into_uuid())
    }
}

impl fmt::Display for BackupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for BackupId {
    type Err = uuid::Error;
    fn from_str(text: &str) -> Result<BackupId, uuid::Error> {
        text.parse().map(BackupId)
    }
}

/// The field names are the stored format of versions 3 and 4.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupInfo {
    pub id: BackupId,
    /// The volume's directory in the repository.
    #[serde(skip)]
    pub directory: String,
    #[serde(skip)]
    pub format: Format,
    /// The volume's name at the time of the backup.
    pub volume: String,
    /// Bytes. The volume API rounds them up to whole GiB; the manifest has the exact size.
    pub size: u64,
    pub root: Hash,
    /// The number of pieces that hold data.
    pub pieces: u64,
    /// When the volume had these contents, in seconds since 1970.
    pub data_at: u64,
    pub created_at: u64,
    pub snapshot: Option<SourceSnapshot>,
    pub pool: Option<Name>,
    pub labels: BTreeMap<String, String>,
    pub wipe_freed: bool,
    /// The records of 0.2.0 lack this field and the next two.
    #[serde(default, skip_serializing_if = "is_default")]
    pub qos: Box<Qos>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub sector_size: SectorSize,
    /// Whether the cluster encrypted the volume. The backup has the decrypted data, and needs no key of the cluster.
    #[serde(default, skip_serializing_if = "is_default")]
    pub volume_encrypted: bool,
    pub schedule: Option<String>,
    pub group: Option<String>,
    pub description: Option<String>,
    pub project: Option<String>,
    /// The name that a tenant gave the volume.
    pub display_name: Option<String>,
    /// Set if the data is encrypted with a key of the volume API.
    pub encryption_key_id: Option<String>,
    /// `None` in the records of 0.2.0, and in those of the volume API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provenance: Option<Provenance>,
    /// Set in the copy of a record that keeps the data for an instant restore to the volume of this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pinned_for: Option<Name>,
    /// The cluster of that volume, which alone can tell whether it still reads the data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pinned_by: Option<String>,
    /// It stays in the record after it has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock: Option<Lock>,
    /// In a bucket, the retention that all files of its data have at least.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retained: Option<Lock>,
}

/// Tells whose backup this is. Its directory does not: a site that is rolled back or copied reuses volume ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provenance {
    /// `None` in a backup that was made below level 6.
    pub identity: Option<VolumeIdentity>,
    /// The point in the metadata's history at which the backup was made.
    pub position: Position,
    /// The volume's backups that have no provenance.
    pub adopted: Option<Span>,
}

/// A series of backups: the first and the last of their snapshots' ids and times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    pub snapshots: (SnapshotId, SnapshotId),
    pub times: (u64, u64),
}

/// Identifies the snapshot that was read. Its id alone could be reused by a cluster that was restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceSnapshot {
    pub id: SnapshotId,
    pub name: Name,
    /// Whether the snapshot was meant to stay as the next backup's base.
    pub is_kept: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    #[error(transparent)]
    Form(#[from] serde_json::Error),
    #[error("version {0} is not supported; read it with the newer release of Ashlar that wrote it")]
    Version(u32),
    #[error("it describes another backup, {0}")]
    Misplaced(BackupId),
}

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    version: u32,
    #[serde(flatten)]
    fields: T,
}

#[derive(Deserialize)]
struct ApiRecord {
    id: BackupId,
    volume_id: Uuid,
    project_id: String,
    name: Option<String>,
    volume_name: Option<String>,
    /// GiB.
    size: u32,
    root: Hash,
    #[serde(default)]
    object_count: u64,
    encryption_key_id: Option<String>,
    /// Microseconds.
    data_at: u64,
    created_at: u64,
    #[serde(default)]
    settings: Settings,
    lock: Option<Lock>,
    retained: Option<Lock>,
}

impl From<ApiRecord> for BackupInfo {
    fn from(record: ApiRecord) -> BackupInfo {
        BackupInfo {
            id: record.id,
            directory: record.volume_id.to_string(),
            format: Format::Whole,
            volume: format!("volume-{}", record.volume_id),
            size: u64::from(record.size) << 30,
            root: record.root,
            pieces: record.object_count,
            data_at: record.data_at / 1_000_000,
            created_at: record.created_at / 1_000_000,
            snapshot: None,
            pool: None,
            labels: record.settings.labels,
            wipe_freed: record.settings.wipe_freed,
            qos: record.settings.qos,
            sector_size: record.settings.sector_size,
            volume_encrypted: record.settings.encrypted,
            schedule: None,
            group: None,
            description: record.name,
            project: Some(record.project_id),
            display_name: record.volume_name,
            encryption_key_id: record.encryption_key_id,
            provenance: None,
            pinned_for: None,
            pinned_by: None,
            lock: record.lock,
            retained: record.retained,
        }
    }
}

impl BackupInfo {
    pub fn encode(&self) -> String {
        let version = if self.format == Format::Whole { VERSION_WHOLE } else { VERSION_SLICED };
        serde_json::to_string(&Versioned { version, fields: self }).expect("all keys are strings")
    }

    pub fn decode(directory: &str, file: &str, record: &str) -> Result<BackupInfo, RecordError> {
        let Versioned { version, fields } = serde_json::from_str(record)?;
        let backup: BackupInfo = match version {
            1 | 2 | 5 | 6 => serde_json::from_value::<ApiRecord>(fields)?.into(),
            VERSION_WHOLE | VERSION_SLICED => serde_json::from_value(fields)?,
            other => return Err(RecordError::Version(other)),
        };
        if matches!(version, VERSION_WHOLE | VERSION_SLICED) && backup.id.to_string() != file {
            return Err(RecordError::Misplaced(backup.id));
        }
        let format = if version < VERSION_SLICED { Format::Whole } else { Format::Sliced };
        Ok(BackupInfo { directory: directory.to_owned(), format, ..backup })
    }

    /// `now` is in seconds since 1970.
    pub fn is_locked(&self, now: u64) -> bool {
        self.lock.is_some_and(|lock| now < lock.until)
    }

    /// The size of the pieces that hold data, including those shared with other backups.
    pub fn data_bytes(&self) -> u64 {
        self.pieces.saturating_mul(PIECE_BYTES as u64).min(self.size)
    }

    /// The id of the cluster that made the backup. The volume API does not record it.
    pub fn cluster(&self) -> Option<ClusterId> {
        parse_directory(&self.directory)
    }

    /// The identity of the volume, if the backup has recorded it.
    pub fn volume_identity(&self) -> Option<VolumeIdentity> {
        self.provenance?.identity
    }

    /// Whether this is a backup of the volume whose keys the cluster has given up. The volume API records only a name.
    pub fn is_of(&self, cluster: ClusterId, erased: &Erasure) -> bool {
        match self.volume_identity().zip(erased.identity) {
            Some((own, other)) => own == other,
            None if is_api_directory(&self.directory) => self.volume == erased.name.as_str(),
            None => self.directory == directory(cluster, erased.stable_id()),
        }
    }

    pub(crate) fn was_read_from(&self, snapshot: &SnapshotInfo) -> bool {
        self.snapshot.as_ref().is_some_and(|source| source.id == snapshot.id && source.name == snapshot.name)
            && (self.data_at, self.size) == (snapshot.taken_at, snapshot.size)
    }
}

/// Whether this can be the name of a volume's directory.
pub fn is_directory(name: &str) -> bool {
    is_api_directory(name) || parse_directory(name).is_some()
}

/// Whether the backups in this directory belong to the volume API.
pub fn is_api_directory(directory: &str) -> bool {
    directory.parse::<Uuid>().is_ok()
}

/// The directory of an operator's backups of a volume. It is not a UUID, unlike those of the volume API.
pub fn directory(cluster: ClusterId, volume: StableId) -> String {
    format!("{cluster}-{}", volume.0)
}

pub(crate) fn parse_directory(name: &str) -> Option<ClusterId> {
    let (cluster, volume) = name.split_once('-')?;
    let cluster = cluster.parse().ok()?;
    (directory(cluster, StableId(volume.parse().ok()?)) == name).then_some(cluster)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "0a000000-0000-4000-8000-000000000000";
    const GOLDEN: &str = include_str!("../tests/record-3.json");

    #[test]
    fn version_3_keeps_its_format() {
        assert_eq!(BackupInfo::decode("d", ID, GOLDEN).unwrap().encode(), GOLDEN.trim_end());
    }

    #[test]
    fn a_provenance_is_one_more_field_of_version_3() {
        let provenance = r#"{"identity":"00000000000000ff","position":{"revision":9,"era":18446744073709551615},"adopted":{"snapshots":[1,2],"times":[3,4]}}"#;
        let record = format!(r#"{},"provenance":{provenance}}}"#, GOLDEN.trim_end().trim_end_matches('}'));
        let backup = BackupInfo::decode("d", ID, &record).unwrap();
        assert_eq!((backup.volume_identity(), backup.encode()), (Some(VolumeIdentity(255)), record));
    }

    #[test]
    fn a_newer_or_renamed_record_is_refused() {
        assert!(matches!(BackupInfo::decode("d", "copy", GOLDEN), Err(RecordError::Misplaced(_))));
        assert!(matches!(BackupInfo::decode("d", ID, r#"{"version":7}"#), Err(RecordError::Version(7))));
    }

    #[test]
    fn foreign_directories_are_not_taken_for_volumes() {
        let own = directory(ClusterId(7), StableId(100));
        assert_eq!((parse_directory(&own), is_api_directory(&own)), (Some(ClusterId(7)), false));
        assert_eq!(["2026-12", "lost+found", ID].map(parse_directory), [None; 3]);
    }
}
