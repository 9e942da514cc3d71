//! Deleting backups, whole ones and what was begun and never became one: the record first, the manifest last. So whoever goes on after a death finds the
//! rest, and nobody finds a backup that lacks a part.

use super::{Repository, RepositoryError, Shelf};
use crate::core::backup::manifest::{Hash, Manifest};
use object_store::path::Path;
use std::collections::{BTreeMap, BTreeSet};
use tokio_stream::StreamExt;

/// What is left to be deleted of a backup that nobody finds any more.
#[derive(Debug)]
pub struct Removal {
    volume_id: String,
    others: Others,
    /// Where there may be what none of the others needs.
    pages: Vec<usize>,
}

/// What the volume's other backups need.
#[derive(Debug, Default)]
struct Others {
    roots: BTreeSet<Hash>,
    manifests: Vec<Manifest>,
}

impl Repository {
    /// Deletes the record. `root`: of a whole backup. `known`: the volume's other backups, with their roots; what has a record here is kept too. `None`:
    /// there is nothing else to delete. Nobody else may be at work on backups of the volume until the removal is done, or is begun anew (B1).
    pub async fn remove(
        &self,
        volume_id: &str,
        backup_id: &str,
        root: Option<Hash>,
        known: &BTreeMap<String, Hash>,
    ) -> Result<Option<Removal>, RepositoryError> {
        self.delete(vec![Repository::records(volume_id).join(backup_id)]).await?;
        let Some(others) = unless_damaged(volume_id, self.others(volume_id, known).await)? else { return Ok(None) };
        if root.is_some_and(|root| others.roots.contains(&root)) {
            return Ok(None);
        }
        let pages = self.doubtful(volume_id, root, &others.manifests).await?;
        Ok(Some(Removal { volume_id: volume_id.to_owned(), others, pages }))
    }

    async fn others(&self, volume_id: &str, known: &BTreeMap<String, Hash>) -> Result<Others, RepositoryError> {
        let mut others = Others { roots: known.values().copied().collect(), manifests: Vec::new() };
        for id in self.backups(volume_id).await?.iter().filter(|id| !known.contains_key(*id)) {
            others.roots.insert(self.record(volume_id, id).await?.1);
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
        let found = self.store.list_with_delimiter(Some(&Path::from_iter([volume_id]))).await?;
        Ok(found.common_prefixes.iter().filter_map(|path| path.filename()?.parse().ok()).collect())
    }

    /// One more step of a removal: a page, or in the end the manifests. `false`: that was the last one.
    pub async fn go_on(&self, removal: &mut Removal) -> Result<bool, RepositoryError> {
        let volume_id = &removal.volume_id;
        let Some(at) = removal.pages.pop() else {
            self.sweep(volume_id, Shelf::Manifests, &removal.others.roots).await?;
            self.delete_unfinished(&Repository::records(volume_id)).await?;
            return Ok(false);
        };
        let kept = self.on_page(volume_id, at, &removal.others.manifests).await;
        if let Some(kept) = unless_damaged(volume_id, kept)? {
            self.sweep(volume_id, Shelf::Page(at), &kept).await?;
        }
        Ok(true)
    }

    /// What these have on a page, and the pages themselves.
    async fn on_page(
        &self,
        volume_id: &str,
        at: usize,
        manifests: &[Manifest],
    ) -> Result<BTreeSet<Hash>, RepositoryError> {
        let mut found = BTreeSet::new();
        for manifest in manifests {
            if manifest.pages.get(at).is_some_and(|page| *page != Hash::ZEROES && found.insert(*page)) {
                found.extend(self.page(volume_id, manifest, at).await?);
            }
        }
        Ok(found)
    }

    /// Deletes all other things on a shelf.
    async fn sweep(&self, volume_id: &str, shelf: Shelf, kept: &BTreeSet<Hash>) -> Result<(), RepositoryError> {
        let there = self.shelf(volume_id, shelf).await?.into_keys();
        let gone = there.filter(|hash| !kept.contains(hash));
        self.delete(gone.map(|hash| Repository::path(volume_id, shelf, hash)).collect()).await?;
        self.delete_unfinished(&shelf.path(volume_id)).await
    }

    /// What isn't there was deleted before.
    async fn delete(&self, paths: Vec<Path>) -> Result<(), RepositoryError> {
        let mut deleted = self.store.delete_stream(Box::pin(tokio_stream::iter(paths.into_iter().map(Ok))));
        while let Some(deleted) = deleted.next().await {
            match deleted {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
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
            for entry in entries.flatten().filter(|entry| entry.file_name().to_string_lossy().contains('#')) {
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

/// From a backup that doesn't say any more what it needs nothing is taken: what is left for it goes when it is deleted itself.
fn unless_damaged<T>(volume_id: &str, found: Result<T, RepositoryError>) -> Result<Option<T>, RepositoryError> {
    match found {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.is_damage() => {
            tracing::warn!(volume = volume_id, %error, "keeping the data of a deleted backup, because a damaged backup may refer to it");
            Ok(None)
        }
        Err(error) => Err(error),
    }
}
