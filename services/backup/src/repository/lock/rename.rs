//! Locks in a file system that has no room for a new file.
//!
//! A sweep renames a file into its lock: the record that it deletes, a garbage mark or a stale lock. A lock that leaves
//! unused data behind is renamed into a garbage mark. So wherever there is data to free, there is a file to rename.

use super::Lock;
use crate::repository::{Repository, RepositoryError, blocking};
use object_store::path::Path;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_NOW, utimensat};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;

impl Lock {
    /// Returns whether a file has become this lock. That never happens in a bucket.
    pub(super) async fn take_by_rename(&self, record: Option<&Path>) -> Result<bool, RepositoryError> {
        let repository = &self.repository;
        let directory = repository.volume_path(&self.volume_id);
        let Some(now) = repository.refresh(&directory).await? else { return Ok(false) };
        let locks = repository.locks(&self.volume_id).await?;
        let mut sources = Vec::from_iter(record.cloned());
        sources.extend(locks.marks);
        for (holder, files) in &locks.holders {
            if repository.is_stale(holder, files, now) {
                sources.push(self.path(&holder.file("lock")));
            }
        }
        for source in sources {
            if repository.rename(&source, &self.path(&self.holder.file("lock"))).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Repository {
    /// Sets a modification time to the repository's clock, and returns that time. `None` if the file is gone, if even
    /// this needs room, and in a bucket.
    pub(super) async fn refresh(&self, path: &Path) -> Result<Option<u64>, RepositoryError> {
        let Some(path) = self.folder.as_ref().map(|root| root.join(path.as_ref())) else { return Ok(None) };
        let found = blocking(move || if_possible(set_time(&path).and_then(|()| fs::metadata(&path)))).await?;
        Ok(found.map(|found| u64::try_from(found.mtime()).unwrap_or(0)))
    }

    /// Renames a regular file durably, and returns whether that was possible. The file gets the current time first, so
    /// that it never appears as an expired lock.
    pub(super) async fn rename(&self, from: &Path, to: &Path) -> Result<bool, RepositoryError> {
        let Some(root) = &self.folder else { return Ok(false) };
        let (from, to) = (root.join(from.as_ref()), root.join(to.as_ref()));
        blocking(move || {
            let parent = from.parent().expect("it is in the repository");
            let Some(directory) = if_possible(File::open(parent))? else { return Ok(false) };
            let is_file = if_possible(fs::symlink_metadata(&from))?.is_some_and(|found| found.is_file());
            if !is_file || if_possible(set_time(&from).and_then(|()| fs::rename(&from, &to)))?.is_none() {
                return Ok(false);
            }
            // P1: a record must not return after a power failure, when its data is gone.
            directory.sync_all().map(|()| true)
        })
        .await
    }
}

/// With `UTIME_NOW`, an NFS server uses its own clock.
fn set_time(path: &std::path::Path) -> io::Result<()> {
    let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
    Ok(utimensat(CWD, path, &Timestamps { last_access: now, last_modification: now }, AtFlags::empty())?)
}

pub(super) fn if_possible<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    use ErrorKind::{CrossesDevices, NotFound, QuotaExceeded, StorageFull};
    match result {
        Err(error) if matches!(error.kind(), NotFound | StorageFull | QuotaExceeded | CrossesDevices) => Ok(None),
        result => result.map(Some),
    }
}
