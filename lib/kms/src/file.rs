//! Reads the file of master keys, and replaces it atomically.

mod text;

use crate::{KmsError, name};
use ashlar_types::capability::Secret;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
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
        text::parse(&bytes).map_err(|(line, cause)| KmsError::FileDamaged { path: self.path.clone(), line, cause })
    }

    /// Adds keys, then removes keys, and returns the new contents once the change is durable. It changes nothing if the
    /// file cannot be read, or if it has one of the added names with a different key.
    pub fn update(
        &self,
        add: &BTreeMap<String, Secret>,
        remove: &BTreeSet<String>,
    ) -> Result<BTreeMap<String, Secret>, KmsError> {
        if add.is_empty() && remove.is_empty() {
            return self.read();
        }
        // Replacing a link would leave removed keys in its target.
        let target =
            if self.path.is_symlink() { fs::canonicalize(&self.path) } else { std::path::absolute(&self.path) };
        let target = target.map_err(|source| self.error("read", source))?;
        let directory = lock_directory(&target).map_err(|source| self.error("lock", source))?;
        let before = self.read()?;
        let mut keys = before.clone();
        for (name, key) in add {
            name::check(name)?;
            if keys.insert(name.clone(), *key).is_some_and(|present| present != *key) {
                return Err(KmsError::Conflict { path: self.path.clone(), name: name.clone() });
            }
        }
        keys.retain(|name, _| !remove.contains(name));
        let text = (keys != before).then(|| text::format(&keys));
        persist(&directory, &target, text).map_err(|source| self.error("write", source))?;
        Ok(keys)
    }

    fn error(&self, action: &'static str, source: io::Error) -> KmsError {
        KmsError::File { action, path: self.path.clone(), source }
    }
}

/// Locks the directory, since the file itself is replaced. The lock ends when the result is dropped.
fn lock_directory(file: &Path) -> io::Result<File> {
    let directory = File::open(file.parent().unwrap_or(file))?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match flock(&directory, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::WOULDBLOCK) if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(5)),
            Err(Errno::WOULDBLOCK) => return Err(io::Error::other("another process holds the lock on its directory")),
            locked => return Ok(locked.map(|()| directory)?),
        }
    }
}

/// Replaces the file with `text`. Without `text` it still syncs the file, which a user or a killed process may have
/// written a moment ago.
fn persist(directory: &File, target: &Path, text: Option<String>) -> io::Result<()> {
    let temporary = target.with_file_name(format!(".{}.tmp", target.file_name().unwrap_or_default().display()));
    // A killed process may have left one, and a destroyed key must not survive in it.
    if temporary.symlink_metadata().is_ok() {
        fs::remove_file(&temporary)?;
    }
    let present = match File::open(target) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        opened => Some(opened?),
    };
    if let Some(text) = text {
        let owner = present.as_ref().unwrap_or(directory).metadata()?;
        let written = write_new(&temporary, &text, &owner).and_then(|()| fs::rename(&temporary, target));
        written.inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    } else if let Some(file) = present {
        file.sync_all()?;
    }
    directory.sync_all()
}

fn write_new(path: &Path, text: &str, owner: &fs::Metadata) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    // The umask may have cleared the owner's bits.
    file.set_permissions(Permissions::from_mode(0o600))?;
    // What root writes must stay readable for the daemons.
    if file.metadata()?.uid() == 0 {
        fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
    }
    file.write_all(text.as_bytes())?;
    file.sync_all()
}
