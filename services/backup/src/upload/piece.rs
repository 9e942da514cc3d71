//! Reads one piece of a disk, and stores what the repository lacks of it.

use crate::manifest::Hash;
use crate::object::{self, ObjectRef};
use crate::page::Piece;
use crate::repository::{Cipher, PieceAt, Shelf, on_thread, unless_damaged};
use crate::{REQUEST_BYTES, Repository, RepositoryError, TransferError, is_zero, patch};
use ashlar_client::Disk;
use ashlar_types::BlockError;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use tokio::task::JoinSet;

/// What the uploads of one page's pieces share.
pub(super) struct PageUpload {
    pub disk: Disk,
    pub repository: Repository,
    pub cipher: Cipher,
    pub volume_id: String,
    pub page: usize,
    /// The lengths of the page's files. It includes those being written, since any failure ends the upload.
    pub stored: Mutex<BTreeMap<Hash, u64>>,
    /// Whether a file of the earlier backup is missing or damaged.
    pub has_found_damage: AtomicBool,
}

impl PageUpload {
    /// Whether all files of a piece of this length are there.
    pub fn has(&self, piece: &Piece, len: usize) -> bool {
        match piece {
            Piece::Whole(hash) => self.is_stored(*hash, self.cipher.stored_len(len)),
            piece => piece.objects().iter().all(|object| self.has_object(object)),
        }
    }

    fn has_object(&self, object: &ObjectRef) -> bool {
        self.is_stored(object.name, object.stored_len(&self.cipher))
    }

    fn is_stored(&self, name: Hash, len: usize) -> bool {
        self.stored.lock().unwrap_or_else(PoisonError::into_inner).get(&name) == Some(&(len as u64))
    }

    /// Returns whether the caller has to write the file.
    fn claim(&self, name: Hash, len: usize) -> bool {
        self.stored.lock().unwrap_or_else(PoisonError::into_inner).insert(name, len as u64) != Some(len as u64)
    }

    fn name(&self, content: &[u8]) -> Hash {
        self.repository.hash(&self.cipher, &self.volume_id, Shelf::Page(self.page), content)
    }

    /// Returns the piece, and the bytes that were written for it.
    pub async fn store(&self, offset: u64, len: usize, earlier: Piece) -> Result<(Piece, usize), TransferError> {
        self.has_found_damage.fetch_or(!self.has(&earlier, len), Ordering::Relaxed);
        let _room = self.repository.room().await;
        let Some(content) = self.read(offset, len).await? else { return Ok((Piece::Zeroes, 0)) };
        // A whole piece stays so until it changes, or an upgrade would store every volume a second time.
        let is_whole = matches!(earlier, Piece::Whole(hash) if hash == self.name(&content));
        Ok(if is_whole { self.store_whole(content).await? } else { self.store_sliced(content, earlier).await? })
    }

    async fn store_whole(&self, content: Vec<u8>) -> Result<(Piece, usize), RepositoryError> {
        let (hash, len) = (self.name(&content), content.len());
        if !self.claim(hash, self.cipher.stored_len(len)) {
            return Ok((Piece::Whole(hash), 0));
        }
        self.repository.put(&self.cipher, &self.volume_id, Shelf::Page(self.page), hash, content).await?;
        Ok((Piece::Whole(hash), len))
    }

    async fn store_sliced(&self, content: Vec<u8>, earlier: Piece) -> Result<(Piece, usize), RepositoryError> {
        let at = PieceAt { volume_id: &self.volume_id, page: self.page, len: content.len() };
        let (hashes, content) = on_thread(move || (object::hash_slices(&content), content)).await?;
        let digest = object::digest(&hashes);
        if matches!(earlier, Piece::Sliced { digest: before, .. } if before == digest) && self.has(&earlier, at.len) {
            return Ok((earlier, 0));
        }
        let listed = earlier.objects().iter().take_while(|object| self.has_object(object));
        let mut indexes = Vec::new();
        for index in join_all(Vec::from_iter(listed.map(|object| self.repository.index(at, *object)))).await {
            let Some(index) = unless_damaged(index)? else {
                self.has_found_damage.store(true, Ordering::Relaxed);
                // The new object may have the same name, and must then replace the damaged one.
                self.stored
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .remove(&earlier.objects()[indexes.len()].name);
                break;
            };
            indexes.push(index);
        }
        let patch = patch::plan(&indexes, &hashes);
        let (mut objects, mut stored_bytes) = (earlier.objects()[..patch.kept].to_vec(), 0);
        if !patch.slices.is_empty() {
            let spare = self.cipher.stored_len(0);
            let (index, frames) = on_thread(move || object::pack(&content, patch.slices, spare)).await?;
            let index = index.encode();
            let object = ObjectRef {
                name: self.name(&index),
                index_bytes: index.len() as u16,
                frame_bytes: frames.len() as u32,
            };
            if self.claim(object.name, object.stored_len(&self.cipher)) {
                stored_bytes = index.len() + frames.len();
                self.repository.put_object(&self.cipher, at, object.name, index, frames).await?;
            }
            objects.push(object);
        }
        Ok((Piece::Sliced { digest, objects }, stored_bytes))
    }

    /// `None` if the piece has nothing but zeroes.
    async fn read(&self, offset: u64, len: usize) -> Result<Option<Vec<u8>>, BlockError> {
        let (mut known, mut has_data) = (0, false);
        while known < len as u64 && !has_data {
            for extent in self.disk.extents(offset + known, len as u64 - known).await? {
                known += extent.len;
                has_data |= !extent.zero;
            }
        }
        if !has_data {
            return Ok(None);
        }
        // A rotating disk reads the requests that it has together in the order of their addresses.
        let mut reads = JoinSet::new();
        for at in (0..len).step_by(REQUEST_BYTES) {
            let (disk, offset, len) = (self.disk.clone(), offset + at as u64, REQUEST_BYTES.min(len - at));
            reads.spawn(async move { (at, disk.read(offset, len as u32).await) });
        }
        let mut content = Vec::with_capacity(self.cipher.stored_len(len));
        content.resize(len, 0);
        while let Some(read) = reads.join_next().await {
            let (at, part) = read.map_err(|_| BlockError::ShuttingDown)?;
            let part = part?;
            content[at..at + part.len()].copy_from_slice(&part);
        }
        Ok((!is_zero(&content)).then_some(content))
    }
}
