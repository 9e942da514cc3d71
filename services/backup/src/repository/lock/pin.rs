//! Locks in a file system that has no room for a fence.
//!
//! Nothing could stop such a sweep after a stall, so it pins its lock: it gives the file a name that does not expire.
//! The rename fails if the lock has been broken, and a process that is about to break it misses the new name.

use super::rename::if_possible;
use super::{Holder, Lock, Locks, Origin, PINNED};
use crate::repository::fence::delete_below;
use crate::repository::{RepositoryError, blocking};
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

/// Dropping it lets the lock expire again, because a daemon outlives a deletion that it abandons.
#[derive(Debug)]
pub(super) struct PinnedFile {
    pinned: PathBuf,
    expiring: PathBuf,
}

impl PinnedFile {
    /// The paths are relative to the volume's directory. The lock stays pinned even if the caller is dropped.
    pub async fn delete(self: Arc<Self>, files: Vec<PathBuf>) -> Result<(), RepositoryError> {
        blocking(move || self.delete_now(&files)).await
    }

    fn delete_now(&self, files: &[PathBuf]) -> std::io::Result<()> {
        delete_below(self.pinned.parent().expect("it is in the repository"), files)
    }
}

impl Drop for PinnedFile {
    fn drop(&mut self) {
        if let Err(error) = if_possible(fs::rename(&self.pinned, &self.expiring)) {
            tracing::warn!(path = %self.pinned.display(), %error, "cannot unpin a lock in the backup repository");
        }
    }
}

impl Lock {
    /// A sweep calls this before it looks for writers, because a listing can miss a file that is being renamed.
    pub async fn fence_or_pin(&mut self) -> Result<(), RepositoryError> {
        let Some(root) = self.repository.folder.clone() else { return Ok(()) };
        // Where an empty file has not fitted, a directory does not.
        if self.origin == Origin::Created {
            match self.confirm_fenced().await {
                Err(RepositoryError::Full) => {}
                fenced => return fenced.map(drop),
            }
        }
        let holder = Holder { owner: PINNED, ..self.holder };
        let [expiring, pinned] = [self.holder, holder].map(|each| root.join(self.path(&each.file("lock")).as_ref()));
        let pin = move || if_possible(fs::rename(&expiring, &pinned).map(|()| PinnedFile { pinned, expiring }));
        let Some(file) = blocking(pin).await? else {
            return self.confirm().await.and(Err(RepositoryError::NoRoomForLock));
        };
        (self.holder, self.pinned) = (holder, Some(Arc::new(file)));
        self.start_heartbeat();
        Ok(())
    }

    /// Fails if a pinned lock has lost its heartbeat, because a wait for it might never end.
    pub fn refuse_stalled_pin(&self, locks: &Locks) -> Result<(), RepositoryError> {
        let stalled = locks.holders.iter().find(|(holder, files)| holder.owner == PINNED && files.is_silent(locks.now));
        let Some((holder, _)) = stalled else { return Ok(()) };
        let path = format!("{}/{}", self.repository.place, self.path(&holder.file("lock")));
        Err(RepositoryError::Pinned { path, pid: holder.pid })
    }
}
