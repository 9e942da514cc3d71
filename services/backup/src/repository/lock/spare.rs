//! Locks in a bucket that refuses all uploads, where a sweep can announce itself only by deleting something.
//!
//! Each writer replaces the volume's spare lock, which is two empty objects: `spare.TOKEN` and `idle.TOKEN`. A sweep
//! chooses a spare before it reads the records, and takes it by deleting `idle.TOKEN`. It deletes data only while that
//! spare exists and no writer has a lock.
//!
//! A bucket does not say which request has deleted an object, so several sweeps may hold one spare, and none may
//! release it. A writer removes it when its own lock, at which they all stop, is older than any request can be.

use super::{EXPIRY_SECONDS, Kind, Lock, Locks};
use crate::repository::RepositoryError;
use crate::{BackupId, random};
use object_store::path::Path;

impl Locks {
    fn taken_spare(&self) -> Option<u64> {
        self.spares.difference(&self.idle).next().copied()
    }

    pub(super) fn any_spare(&self) -> Option<u64> {
        self.taken_spare().or(self.spares.first().copied())
    }

    /// Whether a sweep that holds a spare may still have a request in flight.
    pub fn has_active_spare(&self) -> bool {
        self.taken_spare().is_some() && self.own_age <= EXPIRY_SECONDS
    }
}

impl Lock {
    fn spare_path(&self, prefix: &str, token: u64) -> Path {
        self.path(&format!("{prefix}.{token:x}"))
    }

    /// Takes the spare. Fails with `LockLost` if a writer has begun since the spare was chosen.
    pub(super) async fn confirm_spare(&self, token: u64) -> Result<(), RepositoryError> {
        self.repository.delete(vec![self.spare_path("idle", token)]).await?;
        // The order matters: a writer has its lock until it has removed the spare.
        let is_held = !self.others().await?.has(Kind::Write)
            && self.repository.locks(&self.volume_id).await?.spares.contains(&token);
        if is_held { Ok(()) } else { Err(RepositoryError::LockLost) }
    }

    /// For a writer that has found no active spare in `locks`.
    pub async fn replace_spares(&self, locks: &Locks) -> Result<(), RepositoryError> {
        if self.repository.folder.is_some() {
            return Ok(());
        }
        let token = random();
        for prefix in ["idle", "spare"] {
            self.repository.touch(&self.spare_path(prefix, token)).await?;
        }
        if locks.taken_spare().is_some() {
            // The sweep had no room to mark what it has left.
            self.mark_garbage().await;
        }
        self.remove_spares(Vec::from_iter(locks.spares.iter().copied())).await
    }

    /// For a sweep that has freed all of the volume's data. A spare that has been taken stays.
    pub async fn remove_idle_spares(&self) -> Result<(), RepositoryError> {
        if self.repository.folder.is_some() || self.is_spare() {
            return Ok(());
        }
        // Only a writer's lock stops a sweep that takes a spare just now.
        let owner = BackupId::random().to_string();
        let writer = Lock::announce(&self.repository, &self.volume_id, Kind::Write, &owner).await?;
        let removed = async { self.remove_spares(Vec::from_iter(writer.others().await?.idle)).await }.await;
        removed.and(writer.release(false).await)
    }

    async fn remove_spares(&self, tokens: Vec<u64>) -> Result<(), RepositoryError> {
        // In this order, an interruption leaves none that looks taken.
        for prefix in ["spare", "idle"] {
            self.repository.delete(tokens.iter().map(|token| self.spare_path(prefix, *token)).collect()).await?;
        }
        Ok(())
    }
}
