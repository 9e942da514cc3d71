//! Finds the backups in a repository. A plain record's file has two lines: the hash of the record, and the record.
//! An encrypted one holds only the sealed record.

use super::{Cipher, Repository, RepositoryError, Shelf, unless_damaged};
use crate::manifest::{Hash, PIECE_BYTES};
use crate::record::{BackupId, BackupInfo, RecordError};
use ashlar_types::BoxFuture;
use object_store::ObjectStoreExt;
use object_store::path::Path;
use tokio::task::JoinSet;

/// Records that are read at a time, because each takes a round trip to a bucket.
const READS_MAX: usize = 16;

#[derive(Debug, Default)]
pub struct Catalog {
    /// Oldest first.
    pub backups: Vec<BackupInfo>,
    pub unreadable: Vec<Unreadable>,
}

#[derive(Debug)]
pub struct Unreadable {
    pub directory: String,
    /// `None` if the directory cannot be listed.
    pub id: Option<String>,
    pub reason: RepositoryError,
}

impl Repository {
    pub(super) fn records(&self, volume_id: &str) -> Path {
        self.volume_path(volume_id).join("backups")
    }

    pub(super) async fn put_record(&self, cipher: &Cipher, path: &Path, record: &str) -> Result<(), RepositoryError> {
        let file = match cipher {
            Cipher::Plain => format!("{}\n{record}\n", Hash::of(record.as_bytes())).into_bytes(),
            Cipher::Keyed(_) => cipher.seal(path, record.into()).await?,
        };
        self.store().await?.put(path, file.into()).await?;
        Ok(())
    }

    pub(crate) async fn delete_record(&self, volume_id: &str, backup_id: &str) -> Result<(), RepositoryError> {
        self.delete(vec![self.records(volume_id).join(backup_id)]).await
    }

    /// Reads what [`Repository::put_record`] has written.
    pub(super) async fn text(&self, path: &Path) -> Result<String, RepositoryError> {
        let cipher = self.cipher().await?;
        let content = cipher.open(path, self.read(path, PIECE_BYTES).await?).await?;
        let record = std::str::from_utf8(&content).ok().and_then(|text| match cipher {
            Cipher::Plain => {
                let (hash, record) = text.trim_end().split_once('\n')?;
                (hash.parse() == Ok(Hash::of(record.as_bytes()))).then_some(record)
            }
            Cipher::Keyed(_) => Some(text),
        });
        record.map(str::to_owned).ok_or_else(|| RepositoryError::Damaged { path: path.to_string() })
    }

    pub fn record<'a>(
        &'a self,
        volume_id: &'a str,
        backup_id: &'a str,
    ) -> BoxFuture<'a, Result<BackupInfo, RepositoryError>> {
        Box::pin(async move {
            let path = self.records(volume_id).join(backup_id);
            BackupInfo::decode(volume_id, backup_id, &self.text(&path).await?).map_err(|source| match source {
                RecordError::Version(version) => RepositoryError::Newer { path: path.to_string(), version },
                source => RepositoryError::Record { path: path.to_string(), source },
            })
        })
    }

    /// Reads a record that was listed. `None` if it has been deleted since, which a broken link has not.
    pub(super) async fn listed_record(
        &self,
        volume_id: &str,
        backup_id: &str,
    ) -> Result<Option<BackupInfo>, RepositoryError> {
        let record = self.record(volume_id, backup_id).await;
        let is_deleted = matches!(record, Err(RepositoryError::Missing { .. }))
            && !self.backups(volume_id).await?.iter().any(|id| id == backup_id);
        if is_deleted { Ok(None) } else { record.map(Some) }
    }

    /// The ids of a volume's backups that have a record. Any file that is named like one counts, however damaged it is.
    pub fn backups<'a>(&'a self, volume_id: &'a str) -> BoxFuture<'a, Result<Vec<String>, RepositoryError>> {
        Box::pin(async move {
            let listing = self.list(&self.records(volume_id)).await?;
            // In a bucket, a directory cannot have taken the place of a record.
            let directories = listing.directories.into_iter().filter(|_| self.folder.is_some());
            let names = listing.files.into_iter().map(|file| file.name).chain(directories);
            Ok(names.filter(|name| name.contains('-') && name.parse::<BackupId>().is_ok()).collect())
        })
    }

    /// The hashes of a volume's manifests, without the empty files and broken links.
    pub async fn roots(&self, volume_id: &str) -> Result<Vec<Hash>, RepositoryError> {
        let manifests = self.shelf(volume_id, Shelf::Manifests).await?;
        Ok(manifests.into_iter().filter(|(_, bytes)| *bytes > 0).map(|(root, _)| root).collect())
    }

    /// Reads the records whose ids start with `prefix`.
    pub fn catalog<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<Catalog, RepositoryError>> {
        Box::pin(async move { Ok(self.catalog_of(self.volumes().await?, prefix).await) })
    }

    /// The record of the backup with this id, or else of the newest with the same contents, as for a backup that was
    /// imported under another id. `None` if no such record is intact.
    pub async fn describing(
        &self,
        volume_id: &str,
        backup_id: &str,
        root: Hash,
    ) -> Result<Option<BackupInfo>, RepositoryError> {
        Ok(match unless_damaged(self.record(volume_id, backup_id).await)? {
            Some(own) => Some(own),
            None => self.intact(volume_id).await?.into_iter().rfind(|backup| backup.root == root),
        })
    }

    /// One volume's backups, oldest first, without those whose records are damaged or of a newer version.
    pub(crate) async fn intact(&self, volume_id: &str) -> Result<Vec<BackupInfo>, RepositoryError> {
        let catalog = self.catalog_of(vec![volume_id.to_owned()], "").await;
        let failure =
            catalog.unreadable.into_iter().find(|entry| !entry.reason.is_damage() && !entry.reason.is_newer());
        failure.map_or(Ok(catalog.backups), |entry| Err(entry.reason))
    }

    /// Like [`Repository::catalog`], for these directories only.
    pub fn catalog_of<'a>(&'a self, directories: Vec<String>, prefix: &'a str) -> BoxFuture<'a, Catalog> {
        Box::pin(async move {
            let (mut catalog, mut files) = (Catalog::default(), Vec::new());
            for directory in directories {
                match self.backups(&directory).await {
                    Ok(ids) => files
                        .extend(ids.into_iter().filter(|id| id.starts_with(prefix)).map(|id| (directory.clone(), id))),
                    Err(reason) => catalog.unreadable.push(Unreadable { directory, id: None, reason }),
                }
            }
            for batch in files.chunks(READS_MAX) {
                let mut reads = JoinSet::new();
                for (directory, id) in batch.iter().cloned() {
                    let repository = self.clone();
                    reads.spawn(async move {
                        repository.listed_record(&directory, &id).await.map_err(|reason| Unreadable {
                            directory,
                            id: Some(id),
                            reason,
                        })
                    });
                }
                for read in reads.join_all().await {
                    match read {
                        Ok(backup) => catalog.backups.extend(backup),
                        Err(entry) => catalog.unreadable.push(entry),
                    }
                }
            }
            let snapshot = |backup: &BackupInfo| backup.snapshot.as_ref().map(|snapshot| snapshot.id);
            catalog.backups.sort_by_key(|backup| (backup.data_at, snapshot(backup), backup.created_at, backup.id));
            catalog.unreadable.sort_by_key(|entry| (entry.directory.clone(), entry.id.clone()));
            catalog
        })
    }
}
