//! Copies a snapshot into a repository, page by page. A repeated upload reads again, but stores only what is missing.

use crate::changes::{Changes, Stack};
use crate::manifest::{Hash, Manifest, PAGE_HASHES, PIECE_BYTES, encode_page, page_len, pages, piece_len, pieces};
use crate::repository::{Cipher, Shelf, unless_damaged};
use crate::{Phase, REQUEST_BYTES, Repository, RepositoryError, Task, TransferError, Writer, is_zero};
use ashlar_client::Disk;
use ashlar_types::BlockError;
use ashlar_types::control::SnapshotInfo;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::task::JoinSet;

/// Decides which pieces are read.
#[derive(Debug)]
pub struct Plan {
    changes: Changes,
    /// The backup that has the unchanged pieces. Without one, they are zeroes.
    earlier: Option<Manifest>,
    rewrites: bool,
}

impl Plan {
    /// Reads all data. With `rewrites`, it also replaces the stored pieces, which repairs damaged ones.
    pub fn full(size: u64, rewrites: bool) -> Plan {
        Plan { changes: Changes::since_nothing(size), earlier: None, rewrites }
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
                return Ok(Plan { changes, earlier: Some(earlier), rewrites: false });
            }
        }
        Ok(Plan::full(snapshot.size, false))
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
        let is_incremental = plan.earlier.is_some();
        let sum = Uploaded { root: Hash::ZEROES, pieces: 0, read_bytes: 0, stored_bytes: 0, is_incremental };
        let manifest = Manifest { size, pages: Vec::new() };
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
        let known = self.known(at).await?;
        if known.iter().all(|piece| *piece == Some(Hash::ZEROES)) {
            return Ok(Hash::ZEROES);
        }
        let is_same = !known.contains(&None);
        let pieces = self.read(at, known).await?;
        let with_data = pieces.iter().filter(|piece| **piece != Hash::ZEROES).count();
        if with_data == 0 {
            return Ok(Hash::ZEROES);
        }
        self.sum.pieces += with_data as u64;
        let content = encode_page(&pieces);
        let hash = self.repository.hash(self.cipher, self.volume_id, Shelf::Page(at), &content);
        let before = self.plan.earlier.as_ref().and_then(|earlier| earlier.pages.get(at));
        if !is_same || before != Some(&hash) {
            self.repository.put(self.cipher, self.volume_id, Shelf::Page(at), hash, content).await?;
        }
        Ok(hash)
    }

    /// The hashes of a page's unchanged pieces, and `None` for each that must be read.
    async fn known(&self, at: usize) -> Result<Vec<Option<Hash>>, RepositoryError> {
        let count = page_len(self.manifest.size, at);
        let before = match &self.plan.earlier {
            None => vec![Hash::ZEROES; count],
            Some(earlier) if at >= earlier.pages.len() => Vec::new(),
            Some(earlier) => {
                unless_damaged(self.repository.page(self.volume_id, earlier, at).await)?.unwrap_or_default()
            }
        };
        let has_changed = |number: usize| self.plan.changes.has_changed((at * PAGE_HASHES + number) as u64);
        Ok((0..count).map(|number| before.get(number).copied().filter(|_| !has_changed(number))).collect())
    }

    async fn read(&mut self, at: usize, mut known: Vec<Option<Hash>>) -> Result<Vec<Hash>, TransferError> {
        let stored = match self.plan.rewrites {
            true => BTreeMap::new(),
            false => self.repository.shelf(self.volume_id, Shelf::Page(at)).await?,
        };
        let stored = Arc::new(Mutex::new(stored));
        let mut reads = JoinSet::new();
        for (number, known) in known.iter().enumerate().filter(|(_, known)| **known != Some(Hash::ZEROES)) {
            let number_on_disk = at * PAGE_HASHES + number;
            let piece = Piece {
                disk: self.disk.clone(),
                repository: self.repository.clone(),
                cipher: self.cipher.clone(),
                volume_id: self.volume_id.to_owned(),
                page: at,
                offset: (number_on_disk * PIECE_BYTES) as u64,
                len: piece_len(self.manifest.size, number_on_disk as u64),
                stored: stored.clone(),
            };
            // A piece that the repository has lost is read again too.
            if known.is_none_or(|known| !piece.is_stored(known)) {
                reads.spawn(async move { (number, piece.len as u64, piece.store().await) });
            }
        }
        while let Some(read) = reads.join_next().await {
            let (number, len, result) = read.map_err(|_| BlockError::ShuttingDown)?;
            let (hash, is_new) = result?;
            known[number] = Some(hash);
            self.sum.read_bytes += if hash == Hash::ZEROES { 0 } else { len };
            self.sum.stored_bytes += if is_new { len } else { 0 };
            self.task.advance(len);
        }
        Ok(known.into_iter().flatten().collect())
    }
}

struct Piece {
    disk: Disk,
    repository: Repository,
    cipher: Cipher,
    volume_id: String,
    page: usize,
    offset: u64,
    len: usize,
    /// The lengths of the page's objects. It includes those being written, since any failure ends the upload.
    stored: Arc<Mutex<BTreeMap<Hash, u64>>>,
}

impl Piece {
    fn stored_len(&self) -> usize {
        self.cipher.stored_len(self.len)
    }

    fn is_stored(&self, hash: Hash) -> bool {
        self.stored.lock().unwrap_or_else(PoisonError::into_inner).get(&hash) == Some(&(self.stored_len() as u64))
    }

    /// Returns the hash, and whether the piece had to be written.
    async fn store(&self) -> Result<(Hash, bool), TransferError> {
        let _room = self.repository.room().await;
        let Some(content) = self.read().await? else { return Ok((Hash::ZEROES, false)) };
        let (shelf, len) = (Shelf::Page(self.page), self.stored_len() as u64);
        let hash = self.repository.hash(&self.cipher, &self.volume_id, shelf, &content);
        let is_new = self.stored.lock().unwrap_or_else(PoisonError::into_inner).insert(hash, len) != Some(len);
        if is_new {
            self.repository.put(&self.cipher, &self.volume_id, shelf, hash, content).await?;
        }
        Ok((hash, is_new))
    }

    /// `None`: it has nothing but zeroes.
    async fn read(&self) -> Result<Option<Vec<u8>>, BlockError> {
        let (mut known, mut has_data) = (0, false);
        while known < self.len as u64 && !has_data {
            for extent in self.disk.extents(self.offset + known, self.len as u64 - known).await? {
                known += extent.len;
                has_data |= !extent.zero;
            }
        }
        if !has_data {
            return Ok(None);
        }
        // A rotating disk reads the requests that it has together in the order of their addresses.
        let mut reads = JoinSet::new();
        for at in (0..self.len).step_by(REQUEST_BYTES) {
            let (disk, offset, len) = (self.disk.clone(), self.offset + at as u64, REQUEST_BYTES.min(self.len - at));
            reads.spawn(async move { (at, disk.read(offset, len as u32).await) });
        }
        let mut content = Vec::with_capacity(self.stored_len());
        content.resize(self.len, 0);
        while let Some(read) = reads.join_next().await {
            let (at, part) = read.map_err(|_| BlockError::ShuttingDown)?;
            let part = part?;
            content[at..at + part.len()].copy_from_slice(&part);
        }
        Ok((!is_zero(&content)).then_some(content))
    }
}
