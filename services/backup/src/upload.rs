//! Copies a snapshot into a repository, page by page. A repeated upload reads again, but stores only what is missing.

mod piece;

use crate::changes::{Changes, Stack};
use crate::manifest::{Format, Hash, Manifest, PAGE_HASHES, PIECE_BYTES, page_len, pages, piece_len, pieces};
use crate::page::{self, Piece};
use crate::repository::{Cipher, Shelf, unless_damaged};
use crate::{Phase, Repository, RepositoryError, Task, TransferError, Writer};
use ashlar_client::Disk;
use ashlar_types::BlockError;
use ashlar_types::control::SnapshotInfo;
use piece::PageUpload;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use tokio::task::JoinSet;

/// Decides which pieces are read, and what they are compared with.
#[derive(Debug)]
pub struct Plan {
    changes: Changes,
    /// Only what differs from this backup is stored.
    earlier: Option<Manifest>,
    /// Whether `earlier` has the unchanged pieces. Otherwise they are zeroes.
    is_incremental: bool,
    rewrites: bool,
}

impl Plan {
    /// Reads and stores all data. That replaces the files with the same contents, and so repairs them.
    pub fn rewriting(size: u64) -> Plan {
        Plan { changes: Changes::since_nothing(size), earlier: None, is_incremental: false, rewrites: true }
    }

    /// Reads all data, and stores what differs from the directory's newest backup. The hashes decide that, so it does
    /// not matter whose backup this is.
    pub async fn comparing(writer: &Writer, size: u64) -> Result<Plan, RepositoryError> {
        let (repository, volume_id) = writer.place();
        let earlier = match repository.intact(volume_id).await?.pop() {
            Some(newest) => unless_damaged(repository.manifest(volume_id, newest.root).await)?,
            None => None,
        };
        Ok(Plan { earlier, rewrites: false, ..Plan::rewriting(size) })
    }

    /// Reads the changes since the first usable base, or else all data. Each base comes with the root of its backup.
    pub async fn since(
        writer: &Writer,
        snapshot: &SnapshotInfo,
        bases: &[(&SnapshotInfo, Hash)],
    ) -> Result<Plan, RepositoryError> {
        let (repository, volume_id) = writer.place();
        let newer = Stack { size: snapshot.size, layers: &snapshot.layers };
        for (base, root) in bases {
            if let Some(changes) = Changes::between(Stack { size: base.size, layers: &base.layers }, newer)
                && let Some(earlier) = unless_damaged(repository.manifest(volume_id, *root).await)?
            {
                return Ok(Plan { changes, earlier: Some(earlier), is_incremental: true, rewrites: false });
            }
        }
        Plan::comparing(writer, snapshot.size).await
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Uploaded {
    pub root: Hash,
    /// The number of pieces that hold data.
    pub pieces: u64,
    pub read_bytes: u64,
    pub stored_bytes: u64,
    pub is_incremental: bool,
    /// Whether files of earlier backups may have been written again, on request or to repair them.
    pub has_rewritten: bool,
}

#[derive(Debug)]
pub struct Upload<'a> {
    repository: &'a Repository,
    cipher: &'a Cipher,
    volume_id: &'a str,
    disk: &'a Disk,
    task: &'a Task,
    plan: Plan,
    manifest: Manifest,
    sum: Uploaded,
}

impl<'a> Upload<'a> {
    /// Finds the changed pieces.
    pub async fn start(
        writer: &'a Writer,
        disk: &'a Disk,
        mut plan: Plan,
        task: &'a Task,
    ) -> Result<Upload<'a>, TransferError> {
        while let Some((offset, len)) = plan.changes.unknown() {
            let extents = match plan.changes.above() {
                Some(above) => disk.changes(offset, len, above).await?,
                None => disk.layers(offset, len, true).await?,
            };
            plan.changes.add(&extents);
        }
        let size = disk.size();
        let changed = (0..pieces(size)).filter(|piece| plan.changes.has_changed(*piece));
        task.begin(Phase::Copying, changed.map(|piece| piece_len(size, piece) as u64).sum());
        let (repository, volume_id) = writer.place();
        let Plan { is_incremental, rewrites: has_rewritten, .. } = plan;
        let sum =
            Uploaded { root: Hash::ZEROES, pieces: 0, read_bytes: 0, stored_bytes: 0, is_incremental, has_rewritten };
        let manifest = Manifest { format: Format::Sliced, size, pages: Vec::new() };
        Ok(Upload { repository, cipher: writer.cipher(), volume_id, disk, task, plan, manifest, sum })
    }

    /// Stores the next page. Returns how many pieces with data there are so far, or `None` if no page was left.
    pub async fn step(&mut self) -> Result<Option<u64>, TransferError> {
        let at = self.manifest.pages.len();
        if at == pages(self.manifest.size) {
            return Ok(None);
        }
        let page = self.page(at).await?;
        self.manifest.pages.push(page);
        Ok(Some(self.sum.pieces))
    }

    /// Stores the remaining pages and the manifest.
    pub async fn finish(mut self) -> Result<Uploaded, TransferError> {
        while self.step().await?.is_some() {}
        let content = self.manifest.encode();
        let root = self.repository.hash(self.cipher, self.volume_id, Shelf::Manifests, &content);
        self.repository.put(self.cipher, self.volume_id, Shelf::Manifests, root, content).await?;
        Ok(Uploaded { root, ..self.sum })
    }

    async fn page(&mut self, at: usize) -> Result<Hash, TransferError> {
        let numbers = (0..page_len(self.manifest.size, at)).map(|number| (at * PAGE_HASHES + number) as u64);
        if !self.plan.is_incremental && !numbers.clone().any(|number| self.plan.changes.has_changed(number)) {
            return Ok(Hash::ZEROES);
        }
        let (before, earlier) = match &self.plan.earlier {
            Some(earlier) if at < earlier.pages.len() => {
                let pieces = unless_damaged(self.repository.page(self.volume_id, earlier, at).await)?;
                self.sum.has_rewritten |= pieces.is_none();
                pieces.map(|pieces| (earlier.pages[at], pieces)).unzip()
            }
            _ => (None, None),
        };
        let mut earlier = earlier.into_iter().flatten();
        let sources = Vec::from_iter(numbers.map(|number| self.source(number, earlier.next())));
        if sources.iter().all(|source| matches!(source, Source::Unchanged(Piece::Zeroes))) {
            return Ok(Hash::ZEROES);
        }
        let pieces = self.store(at, sources).await?;
        let with_data = pieces.iter().filter(|piece| **piece != Piece::Zeroes).count();
        if with_data == 0 {
            return Ok(Hash::ZEROES);
        }
        self.sum.pieces += with_data as u64;
        let content = page::encode(&pieces);
        let hash = self.repository.hash(self.cipher, self.volume_id, Shelf::Page(at), &content);
        if before != Some(hash) {
            self.repository.put(self.cipher, self.volume_id, Shelf::Page(at), hash, content).await?;
        }
        Ok(hash)
    }

    fn source(&self, number: u64, earlier: Option<Piece>) -> Source {
        let is_as_long = |it: &Manifest| piece_len(it.size, number) == piece_len(self.manifest.size, number);
        let earlier = earlier.filter(|_| self.plan.earlier.as_ref().is_some_and(is_as_long));
        match (self.plan.changes.has_changed(number), self.plan.is_incremental, earlier) {
            (false, false, _) => Source::Unchanged(Piece::Zeroes),
            (false, true, Some(piece)) => Source::Unchanged(piece),
            (_, _, earlier) => Source::Changed(earlier.unwrap_or(Piece::Zeroes)),
        }
    }

    async fn store(&mut self, at: usize, sources: Vec<Source>) -> Result<Vec<Piece>, TransferError> {
        let stored = match self.plan.rewrites {
            true => BTreeMap::new(),
            false => self.repository.shelf(self.volume_id, Shelf::Page(at)).await?,
        };
        let upload = Arc::new(PageUpload {
            disk: self.disk.clone(),
            repository: self.repository.clone(),
            cipher: self.cipher.clone(),
            volume_id: self.volume_id.to_owned(),
            page: at,
            stored: Mutex::new(stored),
            has_found_damage: AtomicBool::new(false),
        });
        let (mut pieces, mut reads) = (vec![Piece::Zeroes; sources.len()], JoinSet::new());
        for (number, source) in sources.into_iter().enumerate() {
            let number_on_disk = (at * PAGE_HASHES + number) as u64;
            let (offset, len) = (number_on_disk * PIECE_BYTES as u64, piece_len(self.manifest.size, number_on_disk));
            match source {
                Source::Unchanged(piece) if upload.has(&piece, len) => pieces[number] = piece,
                // A piece that the repository has lost is read again too.
                Source::Unchanged(earlier) | Source::Changed(earlier) => {
                    let upload = upload.clone();
                    reads.spawn(async move { (number, len as u64, upload.store(offset, len, earlier).await) });
                }
            }
        }
        while let Some(read) = reads.join_next().await {
            let (number, len, result) = read.map_err(|_| BlockError::ShuttingDown)?;
            let (piece, stored_bytes) = result?;
            self.sum.read_bytes += if piece == Piece::Zeroes { 0 } else { len };
            self.sum.stored_bytes += stored_bytes as u64;
            self.task.advance(len);
            pieces[number] = piece;
        }
        self.sum.has_rewritten |= upload.has_found_damage.load(Ordering::Relaxed);
        Ok(pieces)
    }
}

/// What the earlier backup has in the place of a piece.
enum Source {
    Unchanged(Piece),
    Changed(Piece),
}
