//! A large snapshot of the state is a file beside the database, which then holds only a reference to it. The reader's
//! thread writes the file, so that the Raft thread does not wait for it (docs/internals/formats.md).
//! M3: a file is durable before the database refers to it, and is removed only after the database refers to a later one.

use super::StoreError;
use super::format::{Damage, Key};
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

/// A smaller snapshot takes the Raft thread only a few milliseconds.
const FILE_BYTES_MIN: usize = 4 << 20;
const PREFIX: &str = "snapshot-";
/// Begins a reference. An encoded state begins with other bytes.
const MAGIC: &[u8; 8] = b"\0infile\0";
/// The file is flushed in parts of this size, so that a flush of the log never waits for all of it.
const FLUSH_BYTES: usize = 4 << 20;

#[derive(Clone, Debug)]
pub(crate) struct SnapshotFiles {
    directory: PathBuf,
    staged: Arc<Mutex<Option<Staged>>>,
}

#[derive(Clone, Debug)]
struct Staged {
    index: u64,
    reference: Vec<u8>,
}

fn reference_to(data: &[u8]) -> Vec<u8> {
    [&MAGIC[..], &(data.len() as u64).to_le_bytes(), &crc32c::crc32c(data).to_le_bytes()].concat()
}

/// The index of the snapshot, if the path is that of one.
pub(super) fn index_of(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.strip_prefix(PREFIX)?.parse().ok()
}

impl SnapshotFiles {
    pub(super) fn new(directory: &Path) -> SnapshotFiles {
        SnapshotFiles { directory: directory.to_owned(), staged: Arc::default() }
    }

    fn path(&self, index: u64) -> PathBuf {
        self.directory.join(format!("{PREFIX}{index}"))
    }

    /// Writes the file of a large snapshot. After a failure the snapshot goes into the database, as a small one does.
    pub(crate) fn stage(&self, index: u64, data: &[u8]) {
        if data.len() < FILE_BYTES_MIN {
            return;
        }
        match self.write(index, data) {
            Ok(()) => {
                let staged = Staged { index, reference: reference_to(data) };
                *self.staged.lock().unwrap_or_else(PoisonError::into_inner) = Some(staged);
            }
            Err(error) => tracing::warn!(%error, path = %self.path(index).display(), "cannot write a snapshot file"),
        }
    }

    fn write(&self, index: u64, data: &[u8]) -> io::Result<()> {
        // M3: an existing file may be the one that the database refers to.
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(self.path(index))?;
        let written =
            data.chunks(FLUSH_BYTES).try_for_each(|part| file.write_all(part).and_then(|()| file.sync_data()));
        let written = written.and_then(|()| File::open(&self.directory)?.sync_all());
        // A full file system needs the space back.
        written.inspect_err(|_| drop(std::fs::remove_file(self.path(index))))
    }

    /// What the database is to hold in place of the state at this index, if that has a file.
    pub(super) fn reference(&self, index: u64) -> Option<Vec<u8>> {
        let staged = self.staged.lock().unwrap_or_else(PoisonError::into_inner).clone();
        staged.filter(|staged| staged.index == index).map(|staged| staged.reference)
    }

    /// The state that `stored` refers to, or `None` if it is the state itself.
    pub(super) fn read(&self, index: u64, stored: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        if !stored.starts_with(MAGIC) {
            return Ok(None);
        }
        let (path, key) = (self.path(index), Key::Snapshot);
        match std::fs::read(&path) {
            Ok(data) if reference_to(&data) == stored => Ok(Some(data)),
            Ok(_) => Err(StoreError::Damaged { path, source: Damage::SnapshotFile }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(StoreError::Damaged { path, source: Damage::Missing { key } })
            }
            Err(source) => Err(StoreError::Folder { path, source }),
        }
    }

    /// A file that cannot be removed costs only space, and is tried again with the next snapshot.
    pub(super) fn remove(&self, is_unused: impl Fn(u64) -> bool) {
        for path in std::fs::read_dir(&self.directory).into_iter().flatten().flatten().map(|entry| entry.path()) {
            if index_of(&path).is_some_and(&is_unused) {
                let _ = std::fs::remove_file(path);
            }
        }
    }
}
