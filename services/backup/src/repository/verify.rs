//! Reads all that backups consist of, without a cluster, and says what is missing or damaged. What several of them need is read once.

use super::{PieceAt, Repository, RepositoryError};
use crate::BackupInfo;
use crate::manifest::{Hash, Manifest, PAGE_HASHES, PIECE_BYTES, piece_len};
use crate::object::ObjectRef;
use crate::page::Piece;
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

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum File {
    Whole(Hash),
    Object(ObjectRef),
}

/// Who needs a file.
struct Need {
    /// Where on the disk it is needed first.
    offset: u64,
    backups: BTreeSet<String>,
    /// The bytes of the pieces whose oldest file it is, so that each piece counts once.
    bytes: u64,
}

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
        // By file and length of the piece.
        let mut files: BTreeMap<(File, usize), Need> = BTreeMap::new();
        for sharers in pages.into_values() {
            let backups: Vec<String> = sharers.iter().map(|(backup, _)| backup.id.to_string()).collect();
            let manifest = &sharers[0].1;
            let pieces = match self.page(volume_id, manifest, at).await {
                Ok(pieces) => pieces,
                Err(reason) => {
                    tell(Checked::Wrong(Wrong { reason, backups, offset: Some(offset(0)) }));
                    continue;
                }
            };
            for (number, piece) in pieces.iter().enumerate() {
                let len = piece_len(manifest.size, (at * PAGE_HASHES + number) as u64);
                let whole = if let Piece::Whole(hash) = piece { Some(File::Whole(*hash)) } else { None };
                for (age, file) in
                    whole.into_iter().chain(piece.objects().iter().copied().map(File::Object)).enumerate()
                {
                    let first = || Need { offset: offset(number), backups: BTreeSet::new(), bytes: 0 };
                    let need = files.entry((file, len)).or_insert_with(first);
                    need.backups.extend(backups.iter().cloned());
                    need.bytes += if age == 0 { (len * backups.len()) as u64 } else { 0 };
                }
            }
        }
        let mut reads = JoinSet::new();
        for ((file, len), Need { offset, backups, bytes }) in files {
            let (repository, volume_id) = (self.clone(), volume_id.to_owned());
            reads.spawn(async move {
                let (_room, at) = (repository.room().await, PieceAt { volume_id: &volume_id, page: at, len });
                let read = match file {
                    File::Whole(hash) => repository.piece(at, &Piece::Whole(hash)).await.map(drop),
                    File::Object(object) => repository.object(at, object).await.map(drop),
                };
                match read {
                    Ok(()) => Checked::Right(bytes),
                    Err(reason) => {
                        Checked::Wrong(Wrong { reason, backups: Vec::from_iter(backups), offset: Some(offset) })
                    }
                }
            });
        }
        while let Some(read) = reads.join_next().await {
            tell(read.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic())));
        }
    }
}
