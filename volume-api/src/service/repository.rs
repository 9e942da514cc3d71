//! Where backups are kept: a folder, which may be a mounted NFS export, or a bucket. `VOLUME/backups/ID` is the record of a backup and names its
//! manifest, `VOLUME/manifests/HASH`; `VOLUME/N/HASH` are the N-th page of a disk and its pieces. So what two backups have at the same place of a disk is
//! kept once, and which of it still is needed can be told page by page, however large a disk is.
//! P1: what is written names only what is there; what is deleted is named by nothing any more. So a backup with a record is whole.

mod remove;
mod s3;
mod verify;

pub use s3::{S3Error, S3Options};
pub use verify::{Checked, Wrong};

use crate::core::backup::Backup;
use crate::core::backup::manifest::{Hash, Manifest, ManifestError, PIECE_BYTES, decode_page, page_len};
use crate::core::backup::record::{self, RecordError};
use crate::core::secret::Secret;
use bytes::Bytes;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, PutPayload};
use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Pieces that a process has in memory at a time: 32 MiB of them.
const PIECES_MAX: usize = 8;
/// What is larger nobody here has written, and it isn't taken into memory. The manifest of a disk of 16 PiB has 128 MiB.
const MANIFEST_BYTES_MAX: usize = 129 << 20;

#[derive(Debug, thiserror::Error)]
pub enum RepositoryError {
    #[error("the backup repository is full")]
    Full,
    #[error("{path} is missing")]
    Missing { path: String },
    #[error("{path} is damaged: the hash of its content does not match its name")]
    Damaged { path: String },
    #[error("{path} is not a valid backup record: {source}")]
    Record { path: String, source: RecordError },
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    #[error("backup repository error: {0}")]
    Store(#[source] object_store::Error),
}

impl RepositoryError {
    /// What is kept isn't what it was; it isn't that nobody can tell now.
    pub fn is_damage(&self) -> bool {
        !matches!(self, RepositoryError::Full | RepositoryError::Store(_))
    }

    /// For users, whom paths and addresses don't concern.
    pub fn in_short(&self) -> &'static str {
        match self {
            RepositoryError::Full => "the backup repository is full",
            RepositoryError::Missing { .. } => "some of the backup's data is missing",
            RepositoryError::Damaged { .. } | RepositoryError::Record { .. } | RepositoryError::Manifest(_) => {
                "some of the backup's data is damaged"
            }
            RepositoryError::Store(_) => "the backup repository returned an error",
        }
    }
}

impl From<object_store::Error> for RepositoryError {
    fn from(error: object_store::Error) -> RepositoryError {
        match error {
            object_store::Error::NotFound { path, .. } => RepositoryError::Missing { path },
            error if is_full(&error) => RepositoryError::Full,
            error => RepositoryError::Store(error),
        }
    }
}

fn is_full(error: &(dyn Error + 'static)) -> bool {
    let mut next = Some(error);
    while let Some(error) = next {
        let kind = error.downcast_ref::<io::Error>().map(io::Error::kind);
        if matches!(kind, Some(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)) {
            return true;
        }
        next = error.source();
    }
    false
}

/// Where in a volume's folder something is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shelf {
    Manifests,
    Page(usize),
}

impl Shelf {
    fn path(self, volume_id: &str) -> Path {
        match self {
            Shelf::Manifests => Path::from_iter([volume_id, "manifests"]),
            Shelf::Page(at) => Path::from_iter([volume_id, &at.to_string()]),
        }
    }
}

#[derive(Clone, Debug)]
pub struct Repository {
    store: Arc<dyn ObjectStore>,
    /// Of a repository in files.
    folder: Option<PathBuf>,
    room: Arc<Semaphore>,
}

impl Repository {
    /// `path`: a folder that is there. What it has answered for is on stable storage.
    pub fn folder(path: &std::path::Path) -> Result<Repository, RepositoryError> {
        let store = LocalFileSystem::new_with_prefix(path)?.with_fsync(true).with_automatic_cleanup(true);
        Ok(Repository { folder: Some(path.to_owned()), ..Repository::over(Arc::new(store)) })
    }

    /// Anything that keeps objects by their paths.
    pub fn over(store: Arc<dyn ObjectStore>) -> Repository {
        Repository { store, folder: None, room: Arc::new(Semaphore::new(PIECES_MAX)) }
    }

    /// For one piece, as long as it is held.
    pub async fn room(&self) -> SemaphorePermit<'_> {
        self.room.acquire().await.expect("it is never closed")
    }

    fn path(volume_id: &str, shelf: Shelf, hash: Hash) -> Path {
        shelf.path(volume_id).join(hash.to_string())
    }

    /// `hash`: of the content.
    pub async fn put(
        &self,
        volume_id: &str,
        shelf: Shelf,
        hash: Hash,
        content: Vec<u8>,
    ) -> Result<(), RepositoryError> {
        self.store.put(&Repository::path(volume_id, shelf, hash), PutPayload::from(content)).await?;
        Ok(())
    }

    pub async fn get(&self, volume_id: &str, shelf: Shelf, hash: Hash) -> Result<Bytes, RepositoryError> {
        let path = Repository::path(volume_id, shelf, hash);
        let bytes_max = if shelf == Shelf::Manifests { MANIFEST_BYTES_MAX } else { PIECE_BYTES };
        let content = self.read(&path, bytes_max).await?;
        match Hash::of(&content) == hash {
            true => Ok(content),
            false => Err(RepositoryError::Damaged { path: path.to_string() }),
        }
    }

    async fn read(&self, path: &Path, bytes_max: usize) -> Result<Bytes, RepositoryError> {
        match self.store.get(path).await {
            Ok(found) if found.meta.size > bytes_max as u64 => Err(RepositoryError::Damaged { path: path.to_string() }),
            Ok(found) => Ok(found.bytes().await?),
            // Told as we call it, not by its place in somebody's file system.
            Err(object_store::Error::NotFound { .. }) => Err(RepositoryError::Missing { path: path.to_string() }),
            Err(error) => Err(error.into()),
        }
    }

    /// What a shelf has, with its length in bytes.
    pub async fn shelf(&self, volume_id: &str, shelf: Shelf) -> Result<BTreeMap<Hash, u64>, RepositoryError> {
        let found = self.store.list_with_delimiter(Some(&shelf.path(volume_id))).await?;
        let entry = |object: ObjectMeta| Some((object.location.filename()?.parse().ok()?, object.size));
        Ok(found.objects.into_iter().filter_map(entry).collect())
    }

    pub async fn manifest(&self, volume_id: &str, root: Hash) -> Result<Manifest, RepositoryError> {
        Ok(Manifest::decode(root, &self.get(volume_id, Shelf::Manifests, root).await?)?)
    }

    /// The pieces of one page of a manifest, in the order of the disk.
    pub async fn page(&self, volume_id: &str, manifest: &Manifest, at: usize) -> Result<Vec<Hash>, RepositoryError> {
        let count = page_len(manifest.size, at);
        match manifest.pages[at] {
            Hash::ZEROES => Ok(vec![Hash::ZEROES; count]),
            hash => Ok(decode_page(hash, &self.get(volume_id, Shelf::Page(at), hash).await?, count)?),
        }
    }
}

/// Records: a line with the hash of the rest, and the record as clients export it.
impl Repository {
    fn records(volume_id: &str) -> Path {
        Path::from_iter([volume_id, "backups"])
    }

    /// The last thing that is written of a backup (P1). `key`: of an encrypted one.
    pub async fn put_record(&self, backup: &Backup, key: Option<&Secret>) -> Result<(), RepositoryError> {
        let record = record::write(backup, key);
        let content = format!("{}\n{record}\n", Hash::of(record.as_bytes()));
        let path = Repository::records(&backup.volume_id).join(backup.id.as_str());
        self.store.put(&path, PutPayload::from(content.into_bytes())).await?;
        Ok(())
    }

    /// With the root.
    pub async fn record(&self, volume_id: &str, backup_id: &str) -> Result<(Backup, Hash), RepositoryError> {
        let path = Repository::records(volume_id).join(backup_id);
        let content = self.read(&path, PIECE_BYTES).await?;
        let text = std::str::from_utf8(&content).ok().and_then(|text| text.trim_end().split_once('\n'));
        match text {
            Some((hash, record)) if hash.parse() == Ok(Hash::of(record.as_bytes())) => {
                record::read(record).map_err(|source| RepositoryError::Record { path: path.to_string(), source })
            }
            _ => Err(RepositoryError::Damaged { path: path.to_string() }),
        }
    }

    /// The ids of a volume's backups that have a record.
    pub async fn backups(&self, volume_id: &str) -> Result<Vec<String>, RepositoryError> {
        let found = self.store.list_with_delimiter(Some(&Repository::records(volume_id))).await?;
        Ok(found.objects.iter().filter_map(|object| object.location.filename().map(str::to_owned)).collect())
    }

    /// The ids of those of which anything is kept.
    pub async fn volumes(&self) -> Result<Vec<String>, RepositoryError> {
        let found = self.store.list_with_delimiter(None).await?;
        let ids = found.common_prefixes.iter().filter_map(|path| path.filename().map(str::to_owned));
        Ok(ids.filter(|id| id.parse::<uuid::Uuid>().is_ok()).collect())
    }
}
