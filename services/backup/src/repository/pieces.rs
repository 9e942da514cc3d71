//! Reads and writes the files that hold a piece. In an encrypted repository, an object's index and its frames are sealed
//! separately, so that a backup can read the index alone.

use super::{Cipher, Repository, RepositoryError, Shelf, on_thread};
use crate::manifest::{Hash, ManifestError, PIECE_BYTES};
use crate::object::{self, Index, ObjectRef, SLICE_BYTES};
use crate::page::Piece;
use bytes::Bytes;
use futures_util::future::try_join_all;
use object_store::{GetOptions, PutPayload};

impl ObjectRef {
    pub(crate) fn stored_len(&self, cipher: &Cipher) -> usize {
        cipher.stored_len(self.index_bytes.into()) + cipher.stored_len(self.frame_bytes as usize)
    }
}

/// Where a piece is, and how long.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PieceAt<'a> {
    pub volume_id: &'a str,
    pub page: usize,
    pub len: usize,
}

impl Repository {
    /// Returns the contents, after it has checked all hashes and lengths.
    pub(crate) async fn piece(&self, at: PieceAt<'_>, piece: &Piece) -> Result<Bytes, RepositoryError> {
        let (digest, objects) = match piece {
            Piece::Zeroes => return Ok(vec![0; at.len].into()),
            Piece::Whole(hash) => {
                let content = self.get(at.volume_id, Shelf::Page(at.page), *hash).await?;
                return if content.len() == at.len { Ok(content) } else { Err(ManifestError::Page(*hash).into()) };
            }
            Piece::Sliced { digest, objects } => (digest, objects),
        };
        let unpacked = try_join_all(objects.iter().map(|object| self.object(at, *object))).await?;
        let mut hashes = vec![Hash::ZEROES; at.len.div_ceil(SLICE_BYTES)];
        unpacked.iter().for_each(|(index, _)| index.overlay(&mut hashes));
        if object::digest(&hashes) != *digest {
            return Err(ManifestError::Page(*digest).into());
        }
        Ok(object::assemble(&unpacked, at.len))
    }

    pub(crate) async fn object(&self, at: PieceAt<'_>, object: ObjectRef) -> Result<(Index, Bytes), RepositoryError> {
        let path = self.path(at.volume_id, Shelf::Page(at.page), object.name);
        self.first_intact(&path, |version| self.object_version(at, object, version)).await
    }

    async fn object_version(
        &self,
        at: PieceAt<'_>,
        object: ObjectRef,
        version: Option<String>,
    ) -> Result<(Index, Bytes), RepositoryError> {
        let (cipher, path) = (self.cipher().await?, self.path(at.volume_id, Shelf::Page(at.page), object.name));
        // A file of another length fails the checks below, which also tell whether it was tampered with.
        let mut frames = self.read_version(&path, version, object.stored_len(&cipher).max(PIECE_BYTES)).await?;
        // A copy leaves `frames` as the buffer's only owner, so that they are decrypted in place.
        let index =
            Bytes::copy_from_slice(&frames.split_to(cipher.stored_len(object.index_bytes.into()).min(frames.len())));
        let index = self.open_index(&cipher, at, object, index).await?;
        let (frames, len) = (cipher.open(&path, frames).await?, at.len);
        let unpacked = on_thread(move || index.unpack(frames, len).map(|data| (index, data))).await?;
        unpacked.ok_or_else(|| RepositoryError::Damaged { path: path.to_string() })
    }

    /// Reads only the index of an object that is listed with the right length.
    pub(crate) async fn index(&self, at: PieceAt<'_>, object: ObjectRef) -> Result<Index, RepositoryError> {
        let (cipher, path) = (self.cipher().await?, self.path(at.volume_id, Shelf::Page(at.page), object.name));
        let options = GetOptions::new().with_range(Some(0..cipher.stored_len(object.index_bytes.into()) as u64));
        let stored = self.store().await?.get_opts(&path, options).await?.bytes().await?;
        self.open_index(&cipher, at, object, stored).await
    }

    async fn open_index(
        &self,
        cipher: &Cipher,
        at: PieceAt<'_>,
        object: ObjectRef,
        stored: Bytes,
    ) -> Result<Index, RepositoryError> {
        let shelf = Shelf::Page(at.page);
        let path = self.path(at.volume_id, shelf, object.name);
        let bytes = cipher.open(&path, stored).await?;
        let index =
            Index::decode(&bytes, at.len).filter(|_| self.hash(cipher, at.volume_id, shelf, &bytes) == object.name);
        index.ok_or_else(|| RepositoryError::Damaged { path: path.to_string() })
    }

    pub(crate) async fn put_object(
        &self,
        cipher: &Cipher,
        at: PieceAt<'_>,
        name: Hash,
        index: Vec<u8>,
        frames: Vec<u8>,
    ) -> Result<(), RepositoryError> {
        let path = self.path(at.volume_id, Shelf::Page(at.page), name);
        let parts = [cipher.seal(&path, index).await?, cipher.seal(&path, frames).await?];
        let payload = PutPayload::from_iter(parts.map(Bytes::from));
        self.store().await?.put_opts(&path, payload, Default::default()).await?;
        Ok(())
    }
}
