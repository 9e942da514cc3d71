//! Protects the data of a new backup from deletions until its record is written, and that of a restore.

use super::lock::{HEARTBEAT, Kind, Lock, Locks};
use super::{Cipher, Locked, Repository, RepositoryError, Shelf};
use crate::manifest::Hash;
use crate::page::Piece;
use crate::{BackupError, BackupId, Phase, Task};
use ashlar_types::BoxFuture;
use object_store::path::Path;
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(500);

type IsBusy = fn(&Lock, &Locks) -> Result<bool, RepositoryError>;

#[derive(Debug)]
pub struct Writer {
    lock: Lock,
    /// Fixed for the whole backup, even if another repository is mounted here meanwhile.
    cipher: Cipher,
    record: Path,
    is_ready: bool,
    /// Set by [`Writer::lock_backup`].
    pub(super) locked: Locked,
}

impl Repository {
    /// Keeps new deletions from freeing any of the volume's data. Any number of writers may run at a time.
    pub fn writer<'a>(
        &'a self,
        volume_id: &'a str,
        backup_id: &'a str,
    ) -> BoxFuture<'a, Result<Writer, RepositoryError>> {
        Box::pin(async move {
            let cipher = self.cipher().await?;
            let lock = Lock::announce(self, volume_id, Kind::Write, backup_id).await?;
            Ok(Writer {
                lock,
                cipher,
                record: self.records(volume_id).join(backup_id),
                is_ready: false,
                locked: Locked::default(),
            })
        })
    }

    /// Whether all pieces of a manifest exist. It reads none of them.
    pub(super) async fn is_complete(&self, volume_id: &str, root: Hash) -> Result<bool, RepositoryError> {
        let manifest = self.manifest(volume_id, root).await?;
        for at in (0..manifest.pages.len()).filter(|at| manifest.pages[*at] != Hash::ZEROES) {
            let stored = self.shelf(volume_id, Shelf::Page(at)).await?;
            let pieces = self.page(volume_id, &manifest, at).await?;
            if !pieces.iter().flat_map(Piece::names).all(|name| stored.get(&name).is_some_and(|bytes| *bytes > 0)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Runs `work` while deletions free none of the volume's data. If no lock can be created, `work` runs without one,
    /// because a read-only or full repository must still be restorable.
    pub async fn protecting<T>(
        &self,
        volume_id: &str,
        task: &Task,
        work: impl Future<Output = Result<T, BackupError>>,
    ) -> Result<T, BackupError> {
        if self.as_of.is_some() {
            return work.await;
        }
        let lock = async { Ok::<_, BackupError>(self.writer(volume_id, &BackupId::random().to_string()).await) };
        let mut writer = match task.unless_cancelled(lock).await? {
            Ok(writer) => writer,
            Err(error) => {
                tracing::warn!(%error, "cannot lock the backup repository; reading it without a lock");
                return work.await;
            }
        };
        // A reader reuses nothing that a stalled deletion may still delete, and one with a spare lock stops by itself.
        let waited = writer.wait_while(task, |_, locks| Ok(locks.has_running_sweep()));
        let result = match task.unless_cancelled(waited).await {
            Err(BackupError::Cancelled) => Err(BackupError::Cancelled),
            // An append-only repository refuses the removal of stale locks.
            Ok(_) | Err(_) => work.await,
        };
        writer.end(false).await;
        result
    }
}

impl Writer {
    /// Waits for the deletions that are already running. It must succeed before the writer is used.
    pub fn ready<'a>(&'a mut self, task: &'a Task) -> BoxFuture<'a, Result<(), RepositoryError>> {
        Box::pin(async move {
            let is_busy: IsBusy = |lock, locks| {
                lock.refuse_stalled_pin(locks)?;
                Ok(locks.has(Kind::Sweep) || locks.has_pending_revocation())
            };
            loop {
                let locks = self.wait_while(task, is_busy).await?;
                if self.lock.replace_spares(&locks).await? {
                    self.is_ready = true;
                    return Ok(());
                }
            }
        })
    }

    async fn wait_while(&mut self, task: &Task, is_busy: IsBusy) -> Result<Locks, RepositoryError> {
        let mut renewed_at = Instant::now();
        loop {
            let locks = self.lock.others().await?;
            if !is_busy(&self.lock, &locks)? {
                return Ok(locks);
            }
            task.begin(Phase::WaitingForLock, 0);
            tokio::time::sleep(POLL).await;
            // Without a lock of its own, this writer could not tell when the deletion's has expired.
            if !self.lock.is_held().await? {
                self.lock.announce_again().await?;
            } else if renewed_at.elapsed() >= HEARTBEAT {
                // Nor could it without heartbeats, so their failure must end the wait.
                self.lock.renew().await?;
                renewed_at = Instant::now();
            }
        }
    }

    pub(crate) fn place(&self) -> (&Repository, &str) {
        assert!(self.is_ready, "a deletion may still be running");
        (&self.lock.repository, &self.lock.volume_id)
    }

    pub(crate) fn cipher(&self) -> &Cipher {
        &self.cipher
    }

    /// Identifies this attempt among [`Repository::writers`].
    pub(crate) fn token(&self) -> u64 {
        self.lock.token()
    }

    /// Publishes the backup (P1). Fails with `LockLost` if the lock had expired and some of the data may be gone.
    pub fn commit<'a>(&'a mut self, root: Hash, record: &'a str) -> BoxFuture<'a, Result<(), RepositoryError>> {
        Box::pin(async move {
            self.secure(root).await?;
            let locked = self.locked.lock.map(|_| self.locked.put_into(record).expect("a record is a JSON object"));
            self.lock.repository.put_record(&self.cipher, &self.record, locked.as_deref().unwrap_or(record)).await?;
            // The process may have stalled just before it wrote the record.
            let secured = self.secure(root).await;
            if matches!(secured, Err(RepositoryError::LockLost)) {
                self.lock.repository.delete(vec![self.record.clone()]).await?;
            }
            secured?;
            self.lock.repository.retain_file(&self.record, self.locked.lock).await?;
            self.lock.break_predecessors(true).await
        })
    }

    async fn secure(&mut self, root: Hash) -> Result<(), RepositoryError> {
        match self.lock.confirm().await {
            Err(RepositoryError::LockLost) => {}
            result => return result.map(drop),
        }
        let is_complete = async {
            self.lock.announce_again().await?;
            self.ready(&Task::default()).await?;
            let (repository, volume_id) = self.place();
            repository.is_complete(volume_id, root).await
        };
        // Data that cannot be checked counts as gone. A record that stayed would pass for a complete backup.
        let is_complete = is_complete.await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot check the data of a backup whose lock has expired");
            false
        });
        if is_complete { Ok(()) } else { Err(RepositoryError::LockLost) }
    }

    /// Releases the lock. A retry can reuse the data of a failed backup until the next removal frees it.
    pub async fn end(self, has_failed: bool) {
        if let Err(error) = self.lock.release(has_failed).await {
            tracing::warn!(%error, "cannot release a lock in the backup repository; it will expire");
        }
    }
}
