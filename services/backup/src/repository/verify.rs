//! Reads all that backups consist of, without a cluster, and says what is missing or damaged. What several of them need is read once.

use super::{Repository, RepositoryError};
use crate::BackupInfo;
use crate::manifest::{Hash, Manifest, PAGE_HASHES, PIECE_BYTES, piece_len};
use std::collections::{BTreeMap, BTreeSet};
use tokio::task::JoinSet;

/// Something that is not as it was written.
#[derive(Debug)]
pub struct Wrong {
    pub reason: RepositoryError,
    /// The ids of those that can't be restored without it.
    pub backups: Vec<String>,
    /// Where on the disk it begins, in bytes. `None`: it is about all of it.
    pub offset: Option<u64>,
}

#[derive(Debug)]
pub enum Checked {
    /// Bytes of a piece, once for each backup that has it.
    Right(u64),
    Wrong(Wrong),
}

/// A backup and what it says of itself.
type Opened<'a> = (&'a BackupInfo, Manifest);

impl Repository {
    /// Of the backups of one volume.
    pub async fn verify(&self, volume_id: &str, backups: &[BackupInfo], mut tell: impl FnMut(Checked)) {
        let mut opened: Vec<Opened<'_>> = Vec::with_capacity(backups.len());
        for backup in backups {
            match self.manifest(volume_id, backup.root).await {
                Ok(manifest) => opened.push((backup, manifest)),
                Err(reason) => {
                    tell(Checked::Wrong(Wrong { reason, backups: vec![backup.id.to_string()], offset: None }));
                }
            }
        }
        let pages = opened.iter().map(|(_, manifest)| manifest.pages.len()).max().unwrap_or(0);
        for at in 0..pages {
            self.verify_page(volume_id, at, &opened, &mut tell).await;
        }
    }

    async fn verify_page(&self, volume_id: &str, at: usize, opened: &[Opened<'_>], tell: &mut impl FnMut(Checked)) {
        let offset = |piece: usize| ((at * PAGE_HASHES + piece) * PIECE_BYTES) as u64;
        let mut pages: BTreeMap<Hash, Vec<&Opened<'_>>> = BTreeMap::new();
        for one in opened {
            if let Some(page) = one.1.pages.get(at).filter(|page| **page != Hash::ZEROES) {
                pages.entry(*page).or_default().push(one);
            }
        }
        // By hash and length: where on the disk it is first, and who has it.
        let mut pieces: BTreeMap<(Hash, usize), (u64, Vec<String>)> = BTreeMap::new();
        for sharers in pages.into_values() {
            let backups: Vec<String> = sharers.iter().map(|(backup, _)| backup.id.to_string()).collect();
            let manifest = &sharers[0].1;
            match self.page(volume_id, manifest, at).await {
                Ok(hashes) => {
                    for (number, hash) in hashes.into_iter().enumerate().filter(|(_, hash)| *hash != Hash::ZEROES) {
                        let len = piece_len(manifest.size, (at * PAGE_HASHES + number) as u64);
                        let piece = pieces.entry((hash, len)).or_insert_with(|| (offset(number), Vec::new()));
                        piece.1.extend(backups.iter().cloned());
                    }
                }
                Err(reason) => tell(Checked::Wrong(Wrong { reason, backups, offset: Some(offset(0)) })),
            }
        }
        let mut reads = JoinSet::new();
        for ((hash, len), (offset, backups)) in pieces {
            let (repository, volume_id) = (self.clone(), volume_id.to_owned());
            reads.spawn(async move {
                let _room = repository.room().await;
                match repository.piece(&volume_id, at, hash, len).await {
                    Ok(_) => Checked::Right(len as u64 * backups.len() as u64),
                    Err(reason) => {
                        // One may have it at several places.
                        let backups = BTreeSet::from_iter(backups).into_iter().collect();
                        Checked::Wrong(Wrong { reason, backups, offset: Some(offset) })
                    }
                }
            });
        }
        while let Some(read) = reads.join_next().await {
            tell(read.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic())));
        }
    }
}
