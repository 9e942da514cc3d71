//! Deleting backups, whole ones and what was begun and never became one: the record first, the manifest last. So whoever goes on after a death finds the
//! rest, and nobody finds a backup that lacks a part.

use super::lock::{Kind, Lock, Origin};
use super::{Repository, RepositoryError, Shelf, is_caused_by};
use crate::manifest::{Hash, Manifest};
use crate::page::Piece;
use crate::{BackupId, Task};
use ashlar_types::BoxFuture;
use object_store::path::Path;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use tokio_stream::StreamExt;

/// The lock is confirmed before each batch of so many deletions.
const BATCH: usize = 256;

/// The result of freeing the data that no backup needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Freed {
    pub bytes: u64,
    /// Some data was kept, because a running, damaged or newer backup may need it. A later removal frees it.
    pub is_deferred: bool,
    /// What is damaged, if that is why data was kept. Nothing frees that data until the damaged backup is deleted.
    pub damage: Option<String>,
    /// The bucket keeps the deleted objects as noncurrent versions, which only its lifecycle rules free.
    pub is_versioned: bool,
}

impl Freed {
    pub fn merge(&mut self, other: Freed) {
        self.bytes += other.bytes;
        self.is_deferred |= other.is_deferred;
        self.damage = self.damage.take().or(other.damage);
        self.is_versioned |= other.is_versioned;
    }

    /// Notes missing or damaged data and turns it into `None`, and passes on the other errors.
    fn unless_damaged<T>(&mut self, found: Result<T, RepositoryError>) -> Result<Option<T>, RepositoryError> {
        match found {
            Err(error) if error.is_damage() => {
                self.damage = Some(error.to_string());
                Ok(None)
            }
            found => found.map(Some),
        }
    }
}

/// What is left to be deleted of a backup that nobody finds any more.
#[derive(Debug)]
pub struct Removal {
    repository: Repository,
    volume_id: String,
    lock: Lock,
    others: Others,
    /// Where there may be what none of the others needs. They are swept from the end.
    shelves: Vec<Shelf>,
    /// The garbage marks that this removal settles.
    marks: Vec<Path>,
    freed: Freed,
}

impl Removal {
    async fn plan(&mut self, root: Option<Hash>, known: &BTreeMap<String, Hash>) -> Result<(), RepositoryError> {
        self.lock.fence_or_pin().await?;
        self.lock.break_predecessors(true).await?;
        let locks = self.lock.others().await?;
        let others = match locks.has(Kind::Write) {
            true => None,
            false => match self.repository.others(&self.volume_id, known).await {
                Err(error) if error.is_newer() => None,
                others => self.freed.unless_damaged(others)?,
            },
        };
        self.marks = locks.marks;
        let Some(others) = others else {
            self.freed.is_deferred = true;
            return Ok(());
        };
        // Garbage from earlier work can be on any page, and a full repository had no room to mark it.
        let root =
            root.filter(|_| self.marks.is_empty() && self.lock.origin == Origin::Created && !others.roots.is_empty());
        let pages = self.repository.doubtful(&self.volume_id, root, &others.manifests).await?;
        self.shelves = [Shelf::Manifests].into_iter().chain(pages.into_iter().map(Shelf::Page)).collect();
        self.others = others;
        Ok(())
    }

    /// Sweeps one directory. Returns whether there are more.
    pub fn step(&mut self) -> BoxFuture<'_, Result<bool, RepositoryError>> {
        Box::pin(async move {
            let Some(&shelf) = self.shelves.last() else { return Ok(false) };
            let kept = match shelf {
                Shelf::Manifests => Some(self.others.roots.clone()),
                Shelf::Page(at) => {
                    let needed = self.repository.on_page(&self.volume_id, at, &self.others.manifests).await;
                    self.freed.unless_damaged(needed)?
                }
            };
            match kept {
                Some(kept) => self.sweep(shelf, &kept).await?,
                None => self.freed.is_deferred = true,
            }
            self.shelves.pop();
            Ok(!self.shelves.is_empty())
        })
    }

    async fn sweep(&mut self, shelf: Shelf, kept: &BTreeSet<Hash>) -> Result<(), RepositoryError> {
        let (repository, volume_id) = (&self.repository.clone(), &self.volume_id.clone());
        let mut unused = Vec::from_iter(repository.shelf(volume_id, shelf).await?);
        unused.retain(|(hash, _)| !kept.contains(hash));
        for batch in unused.chunks(BATCH) {
            let paths = batch.iter().map(|(hash, _)| repository.path(volume_id, shelf, *hash)).collect();
            match self.lock.delete(paths).await {
                // A spare lock yields to a backup.
                Err(RepositoryError::LockLost) if self.lock.is_spare() => {
                    self.freed.is_deferred = true;
                    self.shelves.clear();
                    return Ok(());
                }
                deleted => deleted?,
            }
            self.freed.bytes += batch.iter().map(|(_, bytes)| bytes).sum::<u64>();
        }
        if shelf == Shelf::Manifests {
            repository.delete_unfinished(&repository.records(volume_id)).await?;
        }
        repository.delete_unfinished(&repository.shelf_path(volume_id, shelf)).await
    }

    /// Releases the lock. Call it after an error too: it leaves the remaining steps to the next removal.
    pub fn end(mut self) -> BoxFuture<'static, Result<Freed, RepositoryError>> {
        Box::pin(async move {
            self.freed.is_deferred |= !self.shelves.is_empty();
            if self.shelves.is_empty() {
                // A replaced worker may have taken its lock only after this removal began.
                self.lock.break_predecessors(false).await?;
            }
            if !self.freed.is_deferred
                && self.others.roots.is_empty()
                && let Err(error) = self.lock.remove_idle_spares().await
            {
                tracing::warn!(%error, "cannot delete the spare lock of a volume that has no backups left");
            }
            self.freed.is_versioned = self.lock.is_versioned;
            // A deferred removal replaces the marks with a newer one.
            let settles_marks = !self.freed.is_deferred || self.lock.mark_garbage().await;
            self.lock.release(!settles_marks).await?;
            if settles_marks {
                self.repository.delete(self.marks).await?;
            }
            Ok(self.freed)
        })
    }

    /// Runs the steps until they are done or the task is cancelled, and ends the removal.
    pub async fn run(mut self, task: &Task) -> Result<Freed, RepositoryError> {
        let mut more = Ok(true);
        while matches!(more, Ok(true)) && !task.is_cancelled() {
            more = self.step().await;
        }
        more.and(self.end().await)
    }
}

/// What the volume's other backups need.
#[derive(Debug, Default)]
struct Others {
    roots: BTreeSet<Hash>,
    manifests: Vec<Manifest>,
}

impl Repository {
    /// Deletes the record, unless the backup is locked. `root`: of a whole backup. `known`: the volume's other backups, with their roots; what has a record here is kept too.
    pub fn remove<'a>(
        &'a self,
        volume_id: &'a str,
        backup_id: &'a str,
        root: Option<Hash>,
        known: &'a BTreeMap<String, Hash>,
    ) -> BoxFuture<'a, Result<Removal, RepositoryError>> {
        Box::pin(async move {
            self.require_deletable(volume_id, backup_id).await?;
            self.removal(volume_id, backup_id, Some(self.records(volume_id).join(backup_id)), root, known).await
        })
    }

    /// Starts to free all of a volume's data that no record needs. Not for the volume API's directories, because an
    /// imported backup may have no record there.
    pub fn prune<'a>(&'a self, volume_id: &'a str) -> BoxFuture<'a, Result<Removal, RepositoryError>> {
        Box::pin(
            async move { self.removal(volume_id, &BackupId::random().to_string(), None, None, &BTreeMap::new()).await },
        )
    }

    /// Prunes a volume's directory, or defers that if a full repository has no lock for it.
    pub async fn prune_if_room(&self, volume_id: &str, task: &Task) -> Result<Freed, RepositoryError> {
        match self.prune(volume_id).await {
            Err(RepositoryError::NoRoomForLock) => Ok(Freed { is_deferred: true, ..Freed::default() }),
            removal => removal?.run(task).await,
        }
    }

    /// Prunes a volume's directory if earlier work has marked unused data in it.
    pub(crate) async fn reclaim(&self, volume_id: &str, task: &Task) -> Result<Freed, RepositoryError> {
        if !self.has_garbage(volume_id).await? {
            return Ok(Freed::default());
        }
        self.prune(volume_id).await?.run(task).await
    }

    async fn removal(
        &self,
        volume_id: &str,
        owner: &str,
        record: Option<Path>,
        root: Option<Hash>,
        known: &BTreeMap<String, Hash>,
    ) -> Result<Removal, RepositoryError> {
        // A process that cannot read the other records must not delete this one.
        self.cipher().await?;
        let mut removal = Removal {
            repository: self.clone(),
            volume_id: volume_id.to_owned(),
            lock: Lock::for_sweep(self, volume_id, owner, record.as_ref()).await?,
            others: Others::default(),
            shelves: Vec::new(),
            marks: Vec::new(),
            freed: Freed::default(),
        };
        let planned = async {
            if record.is_some() {
                // Whoever locks the backup from now on sees this deletion, and waits for it.
                self.require_deletable(volume_id, owner).await?;
            }
            self.delete(Vec::from_iter(record)).await?;
            removal.plan(root, known).await
        };
        match planned.await {
            Ok(()) => Ok(removal),
            Err(error) => removal.lock.release(true).await.and(Err(error)),
        }
    }

    async fn others(&self, volume_id: &str, known: &BTreeMap<String, Hash>) -> Result<Others, RepositoryError> {
        let ids = self.backups(volume_id).await?;
        let mut others = Others { roots: known.values().copied().collect(), manifests: Vec::new() };
        for id in ids.iter().filter(|id| !known.contains_key(*id)) {
            others.roots.extend(self.listed_record(volume_id, id).await?.map(|backup| backup.root));
        }
        for root in &others.roots {
            others.manifests.push(self.manifest(volume_id, *root).await?);
        }
        Ok(others)
    }

    /// Where the backup has something else than all others, or all pages that there are if it doesn't say.
    async fn doubtful(
        &self,
        volume_id: &str,
        root: Option<Hash>,
        others: &[Manifest],
    ) -> Result<Vec<usize>, RepositoryError> {
        if let Some(root) = root {
            match self.manifest(volume_id, root).await {
                Ok(own) => {
                    let is_shared = |at: usize, page| others.iter().any(|other| other.pages.get(at) == Some(page));
                    let own = own.pages.iter().enumerate().filter(|(_, page)| **page != Hash::ZEROES);
                    return Ok(own.filter(|(at, page)| !is_shared(*at, *page)).map(|(at, _)| at).collect());
                }
                Err(error) if error.is_damage() => {}
                Err(error) => return Err(error),
            }
        }
        let directories = self.list(&self.volume_path(volume_id)).await?.directories;
        Ok(directories.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// What these have on a page, and the pages themselves.
    async fn on_page(
        &self,
        volume_id: &str,
        at: usize,
        manifests: &[Manifest],
    ) -> Result<BTreeSet<Hash>, RepositoryError> {
        // Separate sets, because a short piece can have the same bytes as a page.
        let (mut pages, mut found) = (BTreeSet::new(), BTreeSet::new());
        for manifest in manifests {
            if manifest.pages.get(at).is_some_and(|page| *page != Hash::ZEROES && pages.insert(*page)) {
                found.extend(self.page(volume_id, manifest, at).await?.iter().flat_map(Piece::names));
            }
        }
        found.extend(pages);
        Ok(found)
    }

    /// What isn't there was deleted before.
    pub(super) async fn delete(&self, paths: Vec<Path>) -> Result<(), RepositoryError> {
        let store = self.store().await?;
        let mut deleted = store.delete_stream(Box::pin(tokio_stream::iter(paths.into_iter().map(Ok))));
        while let Some(deleted) = deleted.next().await {
            match deleted {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) if self.folder.is_none() && is_caused_by(&error, &[ErrorKind::PermissionDenied]) => {
                    return Err(RepositoryError::DeleteDenied);
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// In a folder, who dies while he writes leaves a file `NAME#NUMBER`, which nobody is shown.
    async fn delete_unfinished(&self, path: &Path) -> Result<(), RepositoryError> {
        let Some(folder) = self.folder.as_ref().map(|folder| folder.join(path.to_string())) else { return Ok(()) };
        let deleted = tokio::task::spawn_blocking(move || {
            // It went with the last thing that was in it.
            let Ok(entries) = std::fs::read_dir(&folder) else { return };
            for entry in entries.flatten().filter(|entry| is_unfinished(&entry.file_name().to_string_lossy())) {
                let path = entry.path();
                if let Err(error) = std::fs::remove_file(&path) {
                    tracing::warn!(path = %path.display(), %error, "cannot delete an unfinished file in the backup repository");
                }
            }
            // The folder, and that of the volume. Each stays where something is left.
            let _ = folder.ancestors().take(2).try_for_each(std::fs::remove_dir);
        });
        deleted.await.map_err(|source| object_store::Error::JoinError { source }.into())
    }
}

/// Other names with a `#`, such as an editor's `#notes#`, are not ours to delete.
fn is_unfinished(name: &str) -> bool {
    name.split_once('#').is_some_and(|(_, number)| number.parse::<u64>().is_ok())
}
