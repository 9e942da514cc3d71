//! Locks in a bucket that refuses all uploads, where a sweep can announce itself only by deleting something.
//!
//! Each writer replaces the volume's spare lock, which is two empty objects: `spare.TOKEN` and `idle.TOKEN`. A sweep
//! chooses a spare before it reads the records. It deletes `idle.TOKEN` and then looks for `revoked.TOKEN`; a writer
//! creates `revoked.TOKEN` and then looks for `idle.TOKEN`. So at least one sees the other, whatever has become of the
//! writer's own lock.
//!
//! A bucket does not say which request has deleted an object, so several sweeps may hold one spare, and none may
//! release it. A writer waits until the server refuses all requests from before the revocation.

use super::{Kind, Lock, Locks};
use crate::random;
use crate::repository::RepositoryError;
use crate::repository::lease::FENCED_SECONDS;
use object_store::path::Path;
use std::collections::BTreeSet;

impl Locks {
    fn is_taken(&self, token: u64) -> bool {
        self.spares.contains(&token) && !self.idle.contains(&token)
    }

    fn is_usable(&self, token: u64) -> bool {
        self.spares.contains(&token) && !self.revoked.contains_key(&token)
    }

    /// Whether a sweep that holds this spare may still delete something.
    fn is_active(&self, token: u64) -> bool {
        self.is_taken(token) && self.revoked.get(&token).is_none_or(|since| self.now <= since + FENCED_SECONDS)
    }

    pub(super) fn any_spare(&self) -> Option<u64> {
        self.spares.iter().copied().filter(|token| self.is_usable(*token)).max_by_key(|token| self.is_taken(*token))
    }

    pub fn has_pending_revocation(&self) -> bool {
        self.revoked.keys().any(|token| self.is_active(*token))
    }
}

impl Lock {
    fn spare_path(&self, prefix: &str, token: u64) -> Path {
        self.path(&format!("{prefix}.{token:x}"))
    }

    /// Takes the spare, and returns a time before its revocation. Fails with `LockLost` if a writer has begun since
    /// the spare was chosen.
    pub(super) async fn confirm_spare(&self, token: u64) -> Result<u64, RepositoryError> {
        self.repository.delete(vec![self.spare_path("idle", token)]).await?;
        // Restores and version 0.2.0 take a writer's lock, but revoke nothing.
        let before = self.others().await?;
        let is_held = !before.has(Kind::Write) && self.repository.locks(&self.volume_id).await?.is_usable(token);
        if is_held { Ok(before.now) } else { Err(RepositoryError::LockLost) }
    }

    /// Replaces the spares in `locks`. Returns `false` if the writer must wait for a revocation, and try again.
    pub async fn replace_spares(&self, locks: &Locks) -> Result<bool, RepositoryError> {
        if self.repository.folder.is_some() {
            return Ok(true);
        }
        // The new one comes first, so that the bucket has a usable spare whenever it becomes full.
        let token = random();
        for prefix in ["idle", "spare"] {
            self.repository.touch(&self.spare_path(prefix, token)).await?;
        }
        self.revoke(locks.spares.iter().chain(locks.revoked.keys()).copied().collect(), locks).await
    }

    /// For a sweep that has freed all of the volume's data. A spare that has been taken stays.
    pub async fn remove_idle_spares(&self) -> Result<(), RepositoryError> {
        if self.repository.folder.is_some() || self.is_spare() {
            return Ok(());
        }
        let locks = self.others().await?;
        self.revoke(locks.idle.clone(), &locks).await.map(drop)
    }

    /// Revokes spares, and removes those under which nothing can be deleted any more. Returns whether that is all.
    async fn revoke(&self, tokens: BTreeSet<u64>, before: &Locks) -> Result<bool, RepositoryError> {
        for &token in &tokens {
            if !before.revoked.contains_key(&token) {
                self.repository.touch(&self.spare_path("revoked", token)).await?;
            }
        }
        let locks = self.others().await?;
        let ended = Vec::from_iter(tokens.iter().copied().filter(|token| !locks.is_active(*token)));
        if ended.iter().any(|token| locks.is_taken(*token)) {
            // The sweep had no room to mark what it has left.
            self.mark_garbage().await;
        }
        // In this order, an interruption leaves none that looks taken or usable.
        for prefix in ["spare", "idle", "revoked"] {
            self.repository.delete(ended.iter().map(|token| self.spare_path(prefix, *token)).collect()).await?;
        }
        Ok(ended.len() == tokens.len())
    }
}
