//! Where backups are kept: a folder, which may be a mounted NFS export, or a bucket. `VOLUME/backups/ID` is the record of a backup and names its
//! manifest, `VOLUME/manifests/HASH`; `VOLUME/N/HASH` are the N-th page of a disk and its pieces. So what two backups have at the same place of a disk is
//! kept once, and which of it still is needed can be told page by page, however large a disk is.
//! P1: what is written names only what is there; what is deleted is named by nothing any more. So a backup with a record is whole.

mod catalog;
mod cipher;
mod directory;
mod fence;
mod history;
mod identity;
mod key_file;
mod lease;
mod listing;
mod lock;
mod patrol;
mod pieces;
mod policy;
mod remove;
mod retention;
mod root;
mod s3;
mod verify;
mod writer;

pub use catalog::{Catalog, Unreadable};
pub use identity::Initialized;
pub use key_file::KeyError;
pub use patrol::{Denied, Patrol};
pub use remove::{Freed, Removal};
pub use retention::Locked;
pub use s3::{S3Error, S3Options};
pub use verify::{Checked, Wrong};
pub use writer::Writer;

pub(crate) use cipher::Cipher;
pub(crate) use pieces::PieceAt;

use crate::manifest::{Hash, Manifest, ManifestError, PIECE_BYTES, page_len};
use crate::page::{self, Piece};
use crate::record::RecordError;
use ashlar_types::control::VolumeInfo;
use ashlar_types::lock::{Lock, LockMode, LockRule};
use ashlar_types::{BoxFuture, Name};
use bytes::Bytes;
use directory::Directory;
use key_file::Encryption;
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt, PutPayload};
use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{OnceCell, Semaphore, SemaphorePermit};
use url::Url;

/// Pieces that a process has in memory at a time. With their stored form, they take about 64 MiB.
const PIECES_MAX: usize = 8;
/// What is larger nobody here has written, and it isn't taken into memory. The manifest of a disk of 16 PiB has 128 MiB.
const MANIFEST_BYTES_MAX: usize = 129 << 20;
/// How many broken symbolic links in a row are followed.
const LINKS_MAX: usize = 4;

#[derive(Debug, thiserror::Error)]
pub enum RepositoryError {
    #[error("the backup repository is full")]
    Full,
    #[error("this process was stalled, and its lock in the backup repository has expired; try again")]
    LockLost,
    #[error(
        "the backup repository has no room for a lock, so no data was freed; add space or raise the quota, and run \
         `ashlar backup prune`"
    )]
    NoRoomForLock,
    #[error(
        "a deletion has stopped while the backup repository was full, and could damage a new backup if it resumes; let \
         it finish, or make sure that its process ({pid} on its host) has ended and delete {path}"
    )]
    Pinned { path: String, pid: u64 },
    #[error(
        "this host's clock is several minutes ahead of the S3 server's, so data cannot be freed safely; correct the \
         clocks, and run `ashlar backup prune`"
    )]
    ClockAhead,
    #[error(
        "the bucket denies the deletion of objects, which locks and expiry need; allow s3:DeleteObject, and protect the \
         backups with versioning or Object Lock"
    )]
    DeleteDenied,
    #[error(
        "{place} no longer holds the cluster's backup repository; mount or restore it, or run `ashlar backup init` for \
         it to start a new one"
    )]
    Gone { place: String },
    #[error(
        "{place} holds another backup repository than the one that the cluster has used there; mount or restore the \
         right one, or run `ashlar backup init` for it to accept this one"
    )]
    Replaced { place: String },
    #[error(
        "volume {volume} is encrypted, and {place} is not; use an encrypted repository (`ashlar backup init --encrypt`), \
         or accept a plain backup with --allow-plain or the API's setting backup_allow_plain"
    )]
    Plain { volume: Name, place: String },
    #[error(
        "the backup has a {} lock until {}{}",
        .0.mode,
        date(.0.until),
        if .0.mode == LockMode::Compliance { ", which cannot be lifted" } else { "; `ashlar backup unlock` lifts it" }
    )]
    Locked(Lock),
    #[error("the backup has a {} lock until {}, which can only be extended or tightened", .0.mode, date(.0.until))]
    LockWeakened(Lock),
    #[error(
        "the repository's policy is a {} lock of {} seconds, and the requested lock is only longer or only stricter; \
         request one that is at least as long and as strict",
        .0.mode,
        .0.seconds
    )]
    AgainstPolicy(LockRule),
    #[error("the repository's lock policy is damaged or of a newer release; set it again with `ashlar backup policy`")]
    Policy,
    #[error("the bucket has no Object Lock, so it cannot lock backups; enable it, or use a bucket that has it")]
    NoObjectLock,
    #[error("the bucket refuses a request that needs the permission {permission}: {code}: {message}")]
    Refused { permission: &'static str, code: String, message: String },
    #[error("only a bucket with versioning can be opened as of an earlier time")]
    NoHistory,
    #[error("a repository that is opened as of an earlier time cannot be changed")]
    ReadOnly,
    #[error("{path} is missing")]
    Missing { path: String },
    #[error("{path} is damaged: the hash of its content does not match its name")]
    Damaged { path: String },
    #[error("{path} is damaged or was tampered with: it fails authentication with the repository's key")]
    Unauthentic { path: String },
    #[error("{path} is not a valid backup record: {source}")]
    Record { path: String, source: RecordError },
    #[error("{path} was written by a newer release of Ashlar, in version {version}; use that release for this backup")]
    Newer { path: String, version: u32 },
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error("backup repository error: {0}")]
    Store(#[source] object_store::Error),
}

impl RepositoryError {
    /// What is kept isn't what it was; it isn't that nobody can tell now.
    pub fn is_damage(&self) -> bool {
        use RepositoryError as E;
        matches!(
            self,
            E::Missing { .. } | E::Damaged { .. } | E::Unauthentic { .. } | E::Record { .. } | E::Manifest(_)
        )
    }

    /// The record may be intact, so the backup must neither be deleted nor lose its data.
    pub fn is_newer(&self) -> bool {
        matches!(self, RepositoryError::Newer { .. })
    }

    /// The repository is missing, is another one, or cannot be decrypted. Nothing was changed in it.
    pub fn is_inaccessible(&self) -> bool {
        matches!(self, RepositoryError::Gone { .. } | RepositoryError::Replaced { .. } | RepositoryError::Key(_))
    }

    /// For users, whom paths and addresses don't concern.
    pub fn in_short(&self) -> &'static str {
        match self {
            RepositoryError::Full | RepositoryError::NoRoomForLock => "the backup repository is full",
            RepositoryError::Gone { .. }
            | RepositoryError::Replaced { .. }
            | RepositoryError::Key(KeyError::NoRepository { .. }) => {
                "the backup repository is missing or has been replaced"
            }
            RepositoryError::Key(_) => "the backup repository's passphrase or key is missing or wrong",
            RepositoryError::Plain { .. } => "the volume is encrypted, and the backup repository is not",
            RepositoryError::Missing { .. } => "some of the backup's data is missing",
            RepositoryError::Damaged { .. }
            | RepositoryError::Unauthentic { .. }
            | RepositoryError::Record { .. }
            | RepositoryError::Manifest(_) => "some of the backup's data is damaged",
            RepositoryError::Newer { .. } => "the backup was written by a newer release",
            RepositoryError::DeleteDenied => "the backup repository denies the deletion of objects",
            RepositoryError::LockLost => "the lock in the backup repository has expired",
            RepositoryError::Pinned { .. } => "an unfinished deletion has locked the backup repository",
            RepositoryError::ClockAhead => "the clocks of the service and the backup repository differ",
            RepositoryError::Locked(_) | RepositoryError::LockWeakened(_) => "the backup is locked",
            RepositoryError::AgainstPolicy(_) | RepositoryError::Policy | RepositoryError::NoObjectLock => {
                "the backup repository cannot apply its lock policy"
            }
            RepositoryError::Refused { .. }
            | RepositoryError::NoHistory
            | RepositoryError::ReadOnly
            | RepositoryError::Store(_) => "the backup repository returned an error",
        }
    }
}

impl From<object_store::Error> for RepositoryError {
    fn from(error: object_store::Error) -> RepositoryError {
        match error {
            object_store::Error::NotFound { path, .. } => RepositoryError::Missing { path },
            error if is_caused_by(&error, &[io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded]) => {
                RepositoryError::Full
            }
            error => RepositoryError::Store(error),
        }
    }
}

/// Formats seconds since 1970 like 2027-01-31T08:00:00Z.
fn date(unix: u64) -> jiff::Timestamp {
    i64::try_from(unix).ok().and_then(|at| jiff::Timestamp::from_second(at).ok()).unwrap_or(jiff::Timestamp::MAX)
}

fn is_caused_by(error: &(dyn Error + 'static), kinds: &[io::ErrorKind]) -> bool {
    let mut next = Some(error);
    while let Some(error) = next {
        if error.downcast_ref::<io::Error>().is_some_and(|error| kinds.contains(&error.kind())) {
            return true;
        }
        next = error.source();
    }
    false
}

/// Runs file I/O that `object_store` has no call for.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, RepositoryError> {
    on_thread(work).await?.map_err(file_error)
}

pub(crate) async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, RepositoryError> {
    Ok(tokio::task::spawn_blocking(work).await.map_err(|source| object_store::Error::JoinError { source })?)
}

fn file_error(error: io::Error) -> RepositoryError {
    object_store::Error::Generic { store: "LocalFileSystem", source: error.into() }.into()
}

/// Canonicalizes as much of an absolute path as exists, and follows links whose targets do not.
fn resolve(path: &std::path::Path, links_left: usize) -> PathBuf {
    if let Ok(found) = path.canonicalize() {
        return found;
    }
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return path.to_owned() };
    let parent = resolve(parent, links_left);
    match parent.join(name).read_link() {
        Ok(target) if links_left > 0 => resolve(&parent.join(target), links_left - 1),
        _ => parent.join(name),
    }
}

/// Where in a volume's folder something is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shelf {
    Manifests,
    Page(usize),
}

#[derive(Clone, Debug)]
pub struct Repository {
    /// Empty until the directory of [`Repository::awaited_folder`] has appeared.
    store: Arc<OnceCell<Arc<dyn ObjectStore>>>,
    /// Of a repository in files.
    folder: Option<PathBuf>,
    bucket: Option<Arc<s3::Bucket>>,
    /// See [`Repository::as_of`].
    as_of: Option<u64>,
    /// The absolute path with its links unresolved, or the bucket's URL and server. It holds no secret.
    place: String,
    room: Arc<Semaphore>,
    /// Set if there is a passphrase.
    encryption: Option<Arc<Encryption>>,
    /// Whether it takes backups of encrypted volumes even without a passphrase.
    allows_plain: bool,
    /// Derived from the location, so that each repository keeps its own base snapshots.
    pub(crate) tag: u32,
}

impl Repository {
    /// `path`: a folder that is there. What it has answered for is on stable storage.
    pub fn folder(path: &std::path::Path) -> Result<Repository, RepositoryError> {
        let store = Directory::open(path)?;
        let folder = Some(std::fs::canonicalize(path).map_err(file_error)?);
        let place: PathBuf = std::path::absolute(path).map_err(file_error)?.components().collect();
        Ok(Repository { folder, ..Repository::over(&store.to_string(), place.display().to_string(), Arc::new(store)) })
    }

    /// Like [`Repository::folder`], for a daemon that may start before a share is mounted. Every operation fails
    /// until the directory exists, and none creates it.
    pub fn awaited_folder(path: &std::path::Path) -> Result<Repository, RepositoryError> {
        if let Ok(repository) = Repository::folder(path) {
            return Ok(repository);
        }
        let place: PathBuf = std::path::absolute(path).map_err(file_error)?.components().collect();
        let folder = resolve(&place, LINKS_MAX);
        // The tag must be the one that `folder` derives, or the base snapshots of earlier backups would not be found.
        let root = Url::from_file_path(&folder).map(String::from).unwrap_or_default();
        let repository = Repository::at(&format!("LocalFileSystem({root})"), place.display().to_string(), None);
        Ok(Repository { folder: Some(folder), ..repository })
    }

    /// For everything but the reads that honour [`Repository::as_of`].
    async fn store(&self) -> Result<Arc<dyn ObjectStore>, RepositoryError> {
        if self.as_of.is_some() { Err(RepositoryError::ReadOnly) } else { self.open_store().await }
    }

    fn open_store(&self) -> BoxFuture<'_, Result<Arc<dyn ObjectStore>, RepositoryError>> {
        Box::pin(async move {
            if let Some(store) = self.store.get() {
                return Ok(store.clone());
            }
            self.require_folder().await?;
            let folder = self.folder.clone().ok_or_else(|| self.gone())?;
            let opened = on_thread(move || Directory::open(&folder)).await??;
            let store: Arc<dyn ObjectStore> = Arc::new(opened);
            // If another task was faster, its store is just as good.
            let _ = self.store.set(store.clone());
            Ok(store)
        })
    }

    /// A write creates missing directories, which would put a repository into the mount point of an absent share.
    async fn require_folder(&self) -> Result<(), RepositoryError> {
        let Some(folder) = self.folder.clone() else { return Ok(()) };
        if blocking(move || folder.try_exists()).await? { Ok(()) } else { Err(self.gone()) }
    }

    /// Anything that keeps objects by their paths.
    fn over(location: &str, place: String, store: Arc<dyn ObjectStore>) -> Repository {
        Repository::at(location, place, Some(store))
    }

    fn at(location: &str, place: String, store: Option<Arc<dyn ObjectStore>>) -> Repository {
        let store = Arc::new(OnceCell::new_with(store));
        let tag = Hash::of(location.as_bytes()).short() as u32;
        let room = Arc::new(Semaphore::new(PIECES_MAX));
        Repository {
            store,
            tag,
            folder: None,
            bucket: None,
            as_of: None,
            place,
            room,
            encryption: None,
            allows_plain: false,
        }
    }

    /// Makes [`Repository::admit`] accept every volume if `allow` is true.
    #[must_use]
    pub fn allowing_plain(self, allow: bool) -> Repository {
        Repository { allows_plain: self.allows_plain || allow, ..self }
    }

    /// Fails if a backup would store an encrypted volume's data in plain text, and nobody has asked for that.
    pub fn admit(&self, volume: &VolumeInfo) -> Result<(), RepositoryError> {
        if volume.properties.encrypted && !self.is_encrypted() && !self.allows_plain {
            return Err(RepositoryError::Plain { volume: volume.name.clone(), place: self.place.clone() });
        }
        Ok(())
    }

    /// The path of a repository that is not in a bucket.
    pub fn directory(&self) -> Option<&std::path::Path> {
        self.folder.as_deref()
    }

    /// The path, or the bucket's URL and server, without any secret.
    pub fn place(&self) -> &str {
        &self.place
    }

    /// For one piece, as long as it is held.
    pub async fn room(&self) -> SemaphorePermit<'_> {
        self.room.acquire().await.expect("it is never closed")
    }

    fn shelf_path(&self, volume_id: &str, shelf: Shelf) -> Path {
        match shelf {
            Shelf::Manifests => self.volume_path(volume_id).join("manifests"),
            Shelf::Page(at) => self.volume_path(volume_id).join(at.to_string()),
        }
    }

    fn path(&self, volume_id: &str, shelf: Shelf, hash: Hash) -> Path {
        self.shelf_path(volume_id, shelf).join(hash.to_string())
    }

    /// The name that the content has on this shelf.
    pub(crate) fn hash(&self, cipher: &Cipher, volume_id: &str, shelf: Shelf, content: &[u8]) -> Hash {
        cipher.hash(&self.shelf_path(volume_id, shelf), content)
    }

    /// `hash` must be the result of [`Repository::hash`].
    pub(crate) async fn put(
        &self,
        cipher: &Cipher,
        volume_id: &str,
        shelf: Shelf,
        hash: Hash,
        content: Vec<u8>,
    ) -> Result<(), RepositoryError> {
        let path = self.path(volume_id, shelf, hash);
        self.store().await?.put(&path, PutPayload::from(cipher.seal(&path, content).await?)).await?;
        Ok(())
    }

    /// Writes an empty file, and returns whether the store keeps deleted and overwritten versions of it.
    async fn touch(&self, path: &Path) -> Result<bool, RepositoryError> {
        let written = self.store().await?.put(path, PutPayload::new()).await?;
        Ok(written.version.is_some_and(|version| version != "null"))
    }

    pub fn get<'a>(
        &'a self,
        volume_id: &'a str,
        shelf: Shelf,
        hash: Hash,
    ) -> BoxFuture<'a, Result<Bytes, RepositoryError>> {
        Box::pin(async move {
            let (cipher, path) = (&self.cipher().await?, &self.path(volume_id, shelf, hash));
            let bytes_max = if shelf == Shelf::Manifests { MANIFEST_BYTES_MAX } else { PIECE_BYTES };
            let read = |version| async move {
                let stored = self.read_version(path, version, cipher.stored_len(bytes_max)).await?;
                let content = cipher.open(path, stored).await?;
                match self.hash(cipher, volume_id, shelf, &content) == hash {
                    true => Ok(content),
                    false => Err(RepositoryError::Damaged { path: path.to_string() }),
                }
            };
            self.first_intact(path, read).await
        })
    }

    async fn read(&self, path: &Path, bytes_max: usize) -> Result<Bytes, RepositoryError> {
        self.read_version(path, self.version(path).await?, bytes_max).await
    }

    async fn read_version(
        &self,
        path: &Path,
        version: Option<String>,
        bytes_max: usize,
    ) -> Result<Bytes, RepositoryError> {
        match self.open_store().await?.get_opts(path, GetOptions::new().with_version(version)).await {
            Ok(found) if found.meta.size > bytes_max as u64 => Err(RepositoryError::Damaged { path: path.to_string() }),
            Ok(found) => Ok(found.bytes().await?),
            // Told as we call it, not by its place in somebody's file system.
            Err(object_store::Error::NotFound { .. }) => Err(RepositoryError::Missing { path: path.to_string() }),
            Err(error) => Err(error.into()),
        }
    }

    /// What a shelf has, with its length in bytes.
    pub async fn shelf(&self, volume_id: &str, shelf: Shelf) -> Result<BTreeMap<Hash, u64>, RepositoryError> {
        let files = self.list(&self.shelf_path(volume_id, shelf)).await?.files;
        Ok(files.iter().filter_map(|file| Some((file.name.parse::<Hash>().ok()?, file.bytes))).collect())
    }

    pub async fn manifest(&self, volume_id: &str, root: Hash) -> Result<Manifest, RepositoryError> {
        Ok(Manifest::decode(root, &self.get(volume_id, Shelf::Manifests, root).await?)?)
    }

    /// The pieces of one page of a manifest, in the order of the disk.
    pub async fn page(&self, volume_id: &str, manifest: &Manifest, at: usize) -> Result<Vec<Piece>, RepositoryError> {
        let count = page_len(manifest.size, at);
        match manifest.pages[at] {
            Hash::ZEROES => Ok(vec![Piece::Zeroes; count]),
            hash => Ok(page::decode(manifest.format, hash, &self.get(volume_id, Shelf::Page(at), hash).await?, count)?),
        }
    }
}

/// Turns missing or damaged data into `None`, and passes on the errors that say nothing about the data.
pub(crate) fn unless_damaged<T>(found: Result<T, RepositoryError>) -> Result<Option<T>, RepositoryError> {
    match found {
        Err(error) if error.is_damage() => Ok(None),
        found => found.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_awaited_directory_has_the_same_tag_and_place_as_when_it_is_there() {
        let root = tempfile::tempdir().expect("a directory");
        let (directory, link) = (root.path().join("a share/ashlar"), root.path().join("link"));
        std::os::unix::fs::symlink("a share/ashlar", &link).expect("linked");
        let awaited = [&directory, &link].map(|path| (path, Repository::awaited_folder(path).expect("absolute")));
        std::fs::create_dir_all(&directory).expect("created");
        for (path, awaited) in awaited {
            let found = Repository::folder(path).expect("it exists");
            assert_eq!((awaited.tag, awaited.place, awaited.folder), (found.tag, found.place, found.folder));
        }
    }
}
