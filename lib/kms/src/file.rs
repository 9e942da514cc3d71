//! Reads the file of master keys, and replaces it atomically.

mod text;

use crate::{KmsError, name};
use ashlar_system::account::{Account, is_root};
use ashlar_system::atomic_file::{self, Flush, Options, directory_of};
use ashlar_types::capability::Secret;
use rustix::fs::{FlockOperation, OFlags, flock};
use rustix::io::Errno;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Enough for a rotation every day for a century.
const BYTES_MAX: u64 = 4 << 20;
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// A file of master keys. Its methods block, and read the file anew each time.
#[derive(Clone, Debug)]
pub struct KeyFile {
    path: PathBuf,
}

impl KeyFile {
    pub fn at(path: PathBuf) -> KeyFile {
        KeyFile { path }
    }

    /// The file `master-keys` in the same directory.
    pub fn beside(credentials_file: &Path) -> KeyFile {
        KeyFile::at(credentials_file.with_file_name("master-keys"))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the keys by name. A missing file has none.
    pub fn read(&self) -> Result<BTreeMap<String, Secret>, KmsError> {
        let failed = |source| self.error("read", source);
        let metadata = match fs::metadata(&self.path) {
            // A link to nowhere is an error, because the keys may be on a file system that is not mounted.
            Err(error) if error.kind() == io::ErrorKind::NotFound && !self.path.is_symlink() => {
                return Ok(BTreeMap::new());
            }
            metadata => metadata.map_err(failed)?,
        };
        if !metadata.is_file() || metadata.len() > BYTES_MAX {
            return Err(failed(io::Error::other("it is not a regular file of at most 4 MiB")));
        }
        if metadata.mode() & 0o077 != 0 {
            return Err(KmsError::FileExposed { path: self.path.clone(), mode: metadata.mode() & 0o777 });
        }
        let bytes = fs::read(&self.path).map_err(failed)?;
        self.parse(&bytes)
    }

    /// Reads a backup, which may come through a pipe, or be on a file system without modes.
    pub(crate) fn read_copy(&self) -> Result<BTreeMap<String, Secret>, KmsError> {
        let mut bytes = Vec::new();
        let read = File::open(&self.path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes));
        if read.map_err(|source| self.error("read", source))? as u64 > BYTES_MAX {
            return Err(self.error("read", io::Error::other("it is larger than 4 MiB")));
        }
        self.parse(&bytes)
    }

    fn parse(&self, bytes: &[u8]) -> Result<BTreeMap<String, Secret>, KmsError> {
        text::parse(bytes).map_err(|(line, cause)| KmsError::FileDamaged { path: self.path.clone(), line, cause })
    }

    /// Adds keys, then removes keys, and returns the new contents once the change is durable. It changes nothing if the
    /// file cannot be read, or if it has one of the added names with a different key.
    pub fn update(
        &self,
        add: &BTreeMap<String, Secret>,
        remove: &BTreeSet<String>,
    ) -> Result<BTreeMap<String, Secret>, KmsError> {
        let (keys, is_changed) = self.apply(add, remove)?;
        if add.is_empty() && remove.is_empty() {
            return Ok(keys);
        }
        let failed = |source| self.error("write", source);
        // Replacing a link would leave removed keys in its target.
        let target =
            if self.path.is_symlink() { fs::canonicalize(&self.path) } else { std::path::absolute(&self.path) };
        let target = target.map_err(failed)?;
        // A destroyed key must not survive in what a killed process has left, under today's names or that of 0.4.0.
        let leftover = sibling(&target, "tmp");
        ignore_missing(atomic_file::remove_leftovers(directory_of(&target))).map_err(failed)?;
        // Without a change the directory may be read-only.
        if !is_changed && !leftover.exists() {
            return sync(&target).map(|()| keys).map_err(failed);
        }
        let _lock = lock(&target).map_err(|source| self.error("lock", source))?;
        let (keys, is_changed) = self.apply(add, remove)?;
        ignore_missing(fs::remove_file(&leftover)).map_err(failed)?;
        if is_changed {
            let owner = owner_for(&target).map_err(failed)?;
            let options = Options { mode: 0o600, ignores_umask: true, owner, flush: Flush::File };
            atomic_file::replace(&target, text::format(&keys).as_bytes(), options).map_err(failed)?;
        }
        sync(&target).map(|()| keys).map_err(failed)
    }

    /// Returns the keys after an update, and whether they differ from those in the file.
    fn apply(
        &self,
        add: &BTreeMap<String, Secret>,
        remove: &BTreeSet<String>,
    ) -> Result<(BTreeMap<String, Secret>, bool), KmsError> {
        let before = self.read()?;
        let mut keys = before.clone();
        for (name, key) in add {
            name::check(name)?;
            if keys.insert(name.clone(), *key).is_some_and(|present| present != *key) {
                return Err(KmsError::Conflict { path: self.path.clone(), name: name.clone() });
            }
        }
        keys.retain(|name, _| !remove.contains(name));
        let is_changed = keys != before;
        Ok((keys, is_changed))
    }

    fn error(&self, action: &'static str, source: io::Error) -> KmsError {
        KmsError::File { action, path: self.path.clone(), source }
    }
}

fn sibling(target: &Path, extension: &str) -> PathBuf {
    target.with_file_name(format!(".{}.{extension}", target.file_name().unwrap_or_default().display()))
}

/// The lock ends when the result is dropped. It is on a file of its own, because the key file is replaced, and because
/// commands hold the lock on a configuration directory for a long time.
fn lock(target: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).mode(0o600).custom_flags(OFlags::NOFOLLOW.bits() as i32);
    let file = options.open(sibling(target, "lock"))?;
    file.set_permissions(Permissions::from_mode(0o600))?;
    owner_for(target)?.map(|owner| owner.take(&file)).transpose()?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::WOULDBLOCK) if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(5)),
            Err(Errno::WOULDBLOCK) => return Err(io::Error::other("another process has held its lock for 10 s")),
            locked => return Ok(locked.map(|()| file)?),
        }
    }
}

/// What root creates gets the owner of the key file, or else of its directory, so that the daemons can still open it.
fn owner_for(target: &Path) -> io::Result<Option<Account>> {
    let model = fs::metadata(target).or_else(|_| fs::metadata(directory_of(target)))?;
    Ok(is_root().then(|| Account { uid: model.uid(), gid: model.gid() }))
}

/// Even an unchanged file needs this, since a user or a killed process may have written it a moment ago.
fn sync(target: &Path) -> io::Result<()> {
    let sync = |path| ignore_missing(File::open(path).and_then(|file| file.sync_all()));
    sync(target).and_then(|()| sync(directory_of(target)))
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
