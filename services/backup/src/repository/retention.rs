//! Locks backups against deletion. The record has the lock, which Ashlar's commands obey. A bucket also enforces it with
//! the retention of Object Lock (docs/decisions/044-incremental-backups.md).

use super::s3::Bucket;
use super::{Repository, RepositoryError, Shelf, Writer, unless_damaged};
use crate::manifest::{Hash, Manifest};
use crate::page::Piece;
use crate::{BackupError, BackupInfo, Task, Uploaded, now};
use ashlar_types::BoxFuture;
use ashlar_types::lock::{Lock, LockMode, LockRule};
use futures_util::future::try_join_all;
use object_store::path::Path;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// Data is retained for a quarter longer than its lock, and for at most this much. Until that is used up, the next
/// backups need no request for the objects that they share.
const SLACK_SECONDS_MAX: u64 = 30 * 24 * 60 * 60;
/// A server refuses a date that has passed when the request arrives.
const AHEAD_SECONDS_MIN: u64 = 60;
const REQUESTS_MAX: usize = 64;

/// The fields of a record that describe its lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Locked {
    pub lock: Option<Lock>,
    pub retained: Option<Lock>,
}

impl Locked {
    /// Leaves the other fields as they are, so it works for the records of all versions.
    pub(super) fn put_into(self, record: &str) -> Result<String, serde_json::Error> {
        let mut fields: Map<String, Value> = serde_json::from_str(record)?;
        for (name, value) in [("lock", self.lock), ("retained", self.retained)] {
            fields.remove(name);
            fields.extend(value.map(|value| (name.to_owned(), json!(value))));
        }
        serde_json::to_string(&fields)
    }
}

fn covers(one: Lock, other: Lock) -> bool {
    one.mode >= other.mode && one.until >= other.until
}

fn with_slack(lock: Lock, now: u64) -> Lock {
    Lock { until: lock.until.saturating_add((lock.until.saturating_sub(now) / 4).min(SLACK_SECONDS_MAX)), ..lock }
}

impl BackupInfo {
    fn active_lock(&self) -> Option<Lock> {
        self.lock.filter(|_| self.is_locked(now()))
    }
}

impl Writer {
    /// Retains the uploaded data, and makes [`Writer::commit`] lock the backup. `rule` is the result of
    /// [`Repository::lock_rule`].
    pub fn lock_backup<'a>(
        &'a mut self,
        uploaded: &'a Uploaded,
        rule: Option<LockRule>,
        task: &'a Task,
    ) -> BoxFuture<'a, Result<Locked, RepositoryError>> {
        Box::pin(async move {
            if let Some(LockRule { mode, seconds }) = rule {
                let ((repository, volume_id), lock) = (self.place(), Lock { mode, until: now() + seconds });
                // A file that was written again is a new version, which has no retention yet.
                let earlier = if uploaded.has_rewritten { Vec::new() } else { repository.intact(volume_id).await? };
                let retained = repository.retain_data(volume_id, uploaded.root, lock, &earlier, task).await?;
                self.locked = Locked { lock: Some(lock), retained };
            }
            Ok(self.locked)
        })
    }
}

impl Repository {
    /// Fails if the backup is locked, or if that cannot be told. A damaged record has no lock.
    pub fn require_deletable<'a>(
        &'a self,
        volume_id: &'a str,
        backup_id: &'a str,
    ) -> BoxFuture<'a, Result<(), RepositoryError>> {
        Box::pin(async move {
            let lock = unless_damaged(self.record(volume_id, backup_id).await)?.and_then(|it| it.active_lock());
            lock.map_or(Ok(()), |lock| Err(RepositoryError::Locked(lock)))
        })
    }

    /// Locks a backup, or extends or tightens its lock.
    pub fn lock_backup<'a>(
        &'a self,
        backup: &'a BackupInfo,
        lock: Lock,
        task: &'a Task,
    ) -> BoxFuture<'a, Result<BackupInfo, BackupError>> {
        Box::pin(self.change_lock(backup, task, move |present| match present {
            Some(present) if !covers(lock, present) => Err(RepositoryError::LockWeakened(present)),
            _ => Ok(Some(lock)),
        }))
    }

    /// Lifts a governance lock. In a bucket, the data keeps its retention, which other backups may need.
    pub fn unlock_backup<'a>(
        &'a self,
        backup: &'a BackupInfo,
        task: &'a Task,
    ) -> BoxFuture<'a, Result<BackupInfo, BackupError>> {
        Box::pin(self.change_lock(backup, task, |present| match present {
            Some(lock) if lock.mode == LockMode::Compliance => Err(RepositoryError::Locked(lock)),
            _ => Ok(None),
        }))
    }

    /// `decide` gets the lock that is in force, and returns the new one.
    async fn change_lock(
        &self,
        backup: &BackupInfo,
        task: &Task,
        decide: impl Fn(Option<Lock>) -> Result<Option<Lock>, RepositoryError>,
    ) -> Result<BackupInfo, BackupError> {
        let (volume_id, id) = (&backup.directory, backup.id.to_string());
        decide(backup.active_lock())?;
        // With the backup's own id, the writer would be taken for an earlier attempt to create or delete it.
        let mut writer = self.writer(volume_id, &format!("lock {id}")).await?;
        let change = async {
            writer.ready(task).await?;
            let present = self.record(volume_id, &id).await?;
            let (lock, mut retained) = (decide(present.active_lock())?, present.retained);
            if let Some(lock) = lock {
                self.prepare_lock(LockRule { mode: lock.mode, seconds: lock.until.saturating_sub(now()) }).await?;
                let earlier = [self.intact(volume_id).await?, vec![present.clone()]].concat();
                retained = self.retain_data(volume_id, present.root, lock, &earlier, task).await?;
            }
            // Retaining can take hours, in which another process may have locked or deleted the backup.
            let present = self.record(volume_id, &id).await?;
            decide(present.active_lock())?;
            self.rewrite_record(&present, Locked { lock, retained }).await?;
            // A deletion that has read the record before the change is listed by now, and ends first.
            writer.ready(task).await?;
            self.record(volume_id, &id).await
        };
        let changed = task.unless_cancelled(change).await;
        writer.end(false).await;
        changed
    }

    async fn rewrite_record(&self, backup: &BackupInfo, locked: Locked) -> Result<(), RepositoryError> {
        let path = self.record_path(backup);
        if let Some(bucket) = self.bucket.as_ref().filter(|_| locked.lock.is_none() && backup.is_locked(now())) {
            // So the bucket's policy decides who may lift a lock.
            bucket.set_retention(&path, None, true).await?;
        }
        if locked != (Locked { lock: backup.lock, retained: backup.retained }) {
            let record = locked.put_into(&self.text(&path).await?);
            let record = record.map_err(|_| RepositoryError::Damaged { path: path.to_string() })?;
            self.put_record(&self.cipher().await?, &path, &record).await?;
        }
        self.retain_file(&path, locked.lock).await
    }

    fn record_path(&self, backup: &BackupInfo) -> Path {
        self.records(&backup.directory).join(backup.id.to_string())
    }

    pub(super) async fn require_object_lock(&self) -> Result<(), RepositoryError> {
        match &self.bucket {
            Some(bucket) if !bucket.has_object_lock().await? => Err(RepositoryError::NoObjectLock),
            _ => Ok(()),
        }
    }

    /// Retains the identity, which shows that the bucket and the credentials can lock a backup.
    pub(super) async fn prepare_lock(&self, rule: LockRule) -> Result<(), RepositoryError> {
        self.require_object_lock().await?;
        self.retain_identity(Lock { mode: rule.mode, until: now() + rule.seconds }).await
    }

    async fn retain_identity(&self, retention: Lock) -> Result<(), RepositoryError> {
        if self.bucket.is_some() {
            for path in self.identity_files().await? {
                self.retain_file(&path, Some(retention)).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn retain_file(&self, path: &Path, retention: Option<Lock>) -> Result<(), RepositoryError> {
        let Some((bucket, retention)) = self.bucket.as_deref().zip(retention) else { return Ok(()) };
        retain(bucket, path, retention).await
    }

    /// Retains all files of a backup but its record, and returns the retention that each has at least. It skips those
    /// of the last of the `earlier` backups whose retention is enough.
    async fn retain_data(
        &self,
        volume_id: &str,
        root: Hash,
        lock: Lock,
        earlier: &[BackupInfo],
        task: &Task,
    ) -> Result<Option<Lock>, RepositoryError> {
        let Some(bucket) = self.bucket.as_deref() else { return Ok(None) };
        let (manifest, mut retention) = (self.manifest(volume_id, root).await?, with_slack(lock, now()));
        let covering = self.covering(bucket, lock, earlier).await?;
        retention.until = covering.as_ref().map_or(retention.until, |(_, until)| retention.until.min(*until));
        for (at, page) in manifest.pages.iter().enumerate() {
            let covering = covering.as_ref().map(|(manifest, _)| manifest).filter(|it| at < it.pages.len());
            if *page == Hash::ZEROES || covering.is_some_and(|covering| covering.pages[at] == *page) {
                continue;
            }
            let mut names =
                BTreeSet::from_iter(self.page(volume_id, &manifest, at).await?.iter().flat_map(Piece::names));
            if let Some(covering) = covering {
                for name in
                    unless_damaged(self.page(volume_id, covering, at).await)?.iter().flatten().flat_map(Piece::names)
                {
                    names.remove(&name);
                }
            }
            names.insert(*page);
            let paths = Vec::from_iter(names.into_iter().map(|name| self.path(volume_id, Shelf::Page(at), name)));
            for batch in paths.chunks(REQUESTS_MAX) {
                try_join_all(Vec::from_iter(batch.iter().map(|path| retain(bucket, path, retention)))).await?;
                // A schedule gives up a backup that reports nothing for long.
                task.advance(0);
            }
        }
        retain(bucket, &self.path(volume_id, Shelf::Manifests, root), retention).await?;
        self.retain_identity(retention).await?;
        Ok(Some(retention))
    }

    /// The manifest of the last backup whose data is retained for all of `lock`, and the end of that retention.
    async fn covering(
        &self,
        bucket: &Bucket,
        lock: Lock,
        earlier: &[BackupInfo],
    ) -> Result<Option<(Manifest, u64)>, RepositoryError> {
        let candidate = earlier.iter().rev().find_map(|backup| {
            Some((backup, backup.lock?, backup.retained.filter(|retained| covers(*retained, lock))?))
        });
        let Some((backup, own, retained)) = candidate else { return Ok(None) };
        // A record that was copied from another bucket has no retention, and nor has its data.
        let found = unless_damaged(bucket.retention(&self.record_path(backup)).await)?.flatten();
        if !found.is_some_and(|found| covers(found, own)) {
            return Ok(None);
        }
        Ok(unless_damaged(self.manifest(&backup.directory, backup.root).await)?.map(|it| (it, retained.until)))
    }
}

/// Gives an object at least this retention. One that several backups share gets the latest date and the strictest mode.
async fn retain(bucket: &Bucket, path: &Path, wanted: Lock) -> Result<(), RepositoryError> {
    let ahead = Lock { until: wanted.until.max(now() + AHEAD_SECONDS_MIN), ..wanted };
    let refusal = match bucket.set_retention(path, Some(ahead), false).await {
        Err(refusal @ RepositoryError::Refused { .. }) => refusal,
        result => return result,
    };
    let Some(present) = bucket.retention(path).await?.filter(|present| present.until > now()) else {
        return Err(refusal);
    };
    if covers(present, wanted) {
        return Ok(());
    }
    let both = Lock { mode: present.mode.max(wanted.mode), until: present.until.max(ahead.until) };
    bucket.set_retention(path, Some(both), both.mode != present.mode).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slack_is_a_quarter_of_the_lock_and_at_most_30_days() {
        const DAY: u64 = 24 * 60 * 60;
        let days = |days: u64| {
            with_slack(Lock { mode: LockMode::Governance, until: (7 + days) * DAY }, 7 * DAY).until / DAY - 7
        };
        assert_eq!([0, 28, 3650].map(days), [0, 35, 3680]);
    }
}
