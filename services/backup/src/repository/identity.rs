//! Tells a repository from an empty mount point, an emptied bucket and another repository at the same place.
//!
//! A repository's identity is the name of an empty file, `repository.UUID`, and a cluster remembers it for each place
//! that it writes to. Two processes that initialize a repository at once give it two identities, and both are valid.
//! So this needs no conditional writes, which some S3 servers and file systems lack.

use super::{Repository, RepositoryError};
use crate::BackupError;
use crate::manifest::Hash;
use ashlar_types::records::{RecordKey, RecordsChange};
use ashlar_wire_control::{MetadataService, records};
use object_store::path::Path;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

const FILE_PREFIX: &str = "repository.";
const KEY_PREFIX: &str = "backup-repository/";

/// The cluster's record of one place. The field names are a stored format.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Remembered {
    place: String,
    /// `None` if the place is only known to have held a repository, as after an upgrade from a version without identities.
    identity: Option<Uuid>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Initialized {
    pub identity: Uuid,
    /// The place held no repository before.
    pub is_new: bool,
}

impl Repository {
    /// Must succeed before a backup is written. It initializes the repository only if the cluster has never used this
    /// place, and fails if the repository that it used is gone. `has_backups` says that the caller knows of earlier
    /// backups, which matters only while the cluster remembers no repository at all.
    pub async fn claim(&self, cluster: &dyn MetadataService, has_backups: bool) -> Result<(), BackupError> {
        let is_expected = match self.remembered(cluster).await? {
            Some(Remembered { identity: Some(identity), .. }) => return Ok(self.confirm(identity).await?),
            Some(_) => true,
            None => has_backups && records::list(cluster, KEY_PREFIX).await?.1.is_empty(),
        };
        if is_expected && !self.exists().await? {
            // The next caller may no longer know of the earlier backups.
            self.remember(cluster, None).await?;
            return Err(self.gone().into());
        }
        let identity = self.identify().await?;
        self.remember(cluster, Some(identity)).await
    }

    /// Fails if the repository that the cluster has used here is gone, and writes nothing. Returns whether the cluster
    /// remembers this place.
    pub async fn check(&self, cluster: &dyn MetadataService) -> Result<bool, BackupError> {
        let Some(remembered) = self.remembered(cluster).await? else { return Ok(false) };
        match remembered.identity {
            Some(identity) => self.confirm(identity).await?,
            None if self.exists().await? => {}
            None => return Err(self.gone().into()),
        }
        Ok(true)
    }

    /// Makes the cluster accept the repository that is here now, or a new one if there is none.
    pub async fn init(&self, cluster: &dyn MetadataService) -> Result<Initialized, BackupError> {
        let is_new = !self.exists().await?;
        let identity = self.identify().await?;
        self.remember(cluster, Some(identity)).await?;
        Ok(Initialized { identity, is_new })
    }

    /// Whether this place holds a repository. Those of 0.1.0 and 0.2.0 have no identity, and count if they hold a backup.
    pub async fn exists(&self) -> Result<bool, RepositoryError> {
        if self.identity().await?.is_some() {
            return Ok(true);
        }
        for volume in self.volumes().await? {
            if !self.backups(&volume).await?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn identity(&self) -> Result<Option<Uuid>, RepositoryError> {
        let files = self.list(&Path::ROOT).await?.files;
        Ok(files.iter().find_map(|file| parse_file_name(&file.name)))
    }

    /// Returns the identity, which it creates if there is none.
    pub async fn identify(&self) -> Result<Uuid, RepositoryError> {
        if let Some(identity) = self.identity().await? {
            return Ok(identity);
        }
        let identity = Uuid::new_v4();
        self.touch(&Path::from(file_name(identity))).await?;
        Ok(identity)
    }

    /// Reads the file instead of listing it, because the root has an entry for every volume.
    async fn confirm(&self, identity: Uuid) -> Result<(), RepositoryError> {
        match self.read(&Path::from(file_name(identity)), 0).await {
            // Only the name counts.
            Ok(_) | Err(RepositoryError::Damaged { .. }) => Ok(()),
            Err(RepositoryError::Missing { .. }) => match self.exists().await? {
                true => Err(RepositoryError::Replaced { place: self.place.clone() }),
                false => Err(self.gone()),
            },
            Err(error) => Err(error),
        }
    }

    /// The error for a place that should hold a repository and has none.
    pub fn gone(&self) -> RepositoryError {
        RepositoryError::Gone { place: self.place.clone() }
    }

    fn key(&self) -> String {
        format!("{KEY_PREFIX}{}", Hash::of(self.place.as_bytes()))
    }

    async fn remembered(&self, cluster: &dyn MetadataService) -> Result<Option<Remembered>, BackupError> {
        let record = records::get(cluster, &self.key()).await?;
        // Even an unreadable record proves that the place was used.
        Ok(record.map(|record| serde_json::from_slice(&record.value).unwrap_or_default()))
    }

    async fn remember(&self, cluster: &dyn MetadataService, identity: Option<Uuid>) -> Result<(), BackupError> {
        let value = serde_json::to_vec(&Remembered { place: self.place.clone(), identity }).expect("two strings");
        let put = vec![(RecordKey::new(&self.key()).expect("a word and a hash"), value)];
        let change = RecordsChange { put, ..RecordsChange::default() };
        records::change(cluster, change).await?;
        Ok(())
    }
}

fn file_name(identity: Uuid) -> String {
    format!("{FILE_PREFIX}{identity}")
}

fn parse_file_name(name: &str) -> Option<Uuid> {
    let identity: Uuid = name.strip_prefix(FILE_PREFIX)?.parse().ok()?;
    (file_name(identity) == name).then_some(identity)
}
