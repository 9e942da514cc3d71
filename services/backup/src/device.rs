//! A backup as a read-only disk. It fetches a page or a piece when that is first read, so opening costs the same at any size.

use crate::manifest::{Manifest, PAGE_HASHES, PIECE_BYTES, piece_len};
use crate::page::Piece;
use crate::repository::PieceAt;
use crate::{BackupInfo, Repository, RepositoryError};
use ashlar_types::{
    BlockDevice, BlockError, BlockOp, BlockReply, BlockRequest, Completions, DeviceInfo, Extent, LayerExtent, LayerId,
    LayerPlace,
};
use bytes::Bytes;
use quick_cache::sync::Cache;
use std::sync::Arc;

/// 256 MiB. A guest that boots reads a piece in many small requests.
const PIECES_CACHED: usize = 64;
const PAGES_CACHED: usize = 64;
const PIECE: u64 = PIECE_BYTES as u64;

#[derive(Clone, Debug)]
pub struct BackupDevice(Arc<Contents>);

#[derive(Debug)]
struct Contents {
    repository: Repository,
    backup: BackupInfo,
    manifest: Manifest,
    pages: Cache<usize, Arc<[Piece]>>,
    pieces: Cache<u64, Bytes>,
}

impl BackupDevice {
    /// Requests must be submitted within a tokio runtime.
    pub async fn open(repository: &Repository, backup: &BackupInfo) -> Result<BackupDevice, RepositoryError> {
        let manifest = repository.manifest(&backup.directory, backup.root).await?;
        let (pages, pieces) = (Cache::new(PAGES_CACHED), Cache::new(PIECES_CACHED));
        Ok(BackupDevice(Arc::new(Contents {
            repository: repository.clone(),
            backup: backup.clone(),
            manifest,
            pages,
            pieces,
        })))
    }
}

impl Contents {
    /// The page of a piece, and the piece's place in it.
    async fn page(&self, piece: u64) -> Result<(Arc<[Piece]>, usize), RepositoryError> {
        let (at, within) = (piece as usize / PAGE_HASHES, piece as usize % PAGE_HASHES);
        let fetch = async { self.repository.page(&self.backup.directory, &self.manifest, at).await.map(Arc::from) };
        Ok((self.pages.get_or_insert_async(&at, fetch).await?, within))
    }

    async fn read(&self, mut offset: u64, len: u32) -> Result<Vec<Bytes>, RepositoryError> {
        let (end, mut parts) = (offset + u64::from(len), Vec::new());
        while offset < end {
            let (number, start) = (offset / PIECE, (offset % PIECE) as usize);
            let (len, (page, within)) = ((end.min((number + 1) * PIECE) - offset) as usize, self.page(number).await?);
            let fetch = async {
                let (_room, page_number) = (self.repository.room().await, number as usize / PAGE_HASHES);
                let len = piece_len(self.manifest.size, number);
                self.repository
                    .piece(PieceAt { volume_id: &self.backup.directory, page: page_number, len }, &page[within])
                    .await
            };
            parts.push(match page[within] {
                Piece::Zeroes => vec![0; len].into(),
                _ => self.pieces.get_or_insert_async(&number, fetch).await?.slice(start..start + len),
            });
            offset += len as u64;
        }
        Ok(parts)
    }

    /// Describes the range up to the end of its first page.
    async fn extents(&self, mut offset: u64, len: u64) -> Result<Vec<Extent>, RepositoryError> {
        let ((page, within), end, mut extents) = (self.page(offset / PIECE).await?, offset + len, Vec::new());
        for run in page[within..].chunk_by(|a, b| (*a == Piece::Zeroes) == (*b == Piece::Zeroes)) {
            let (next, zero) = (end.min((offset / PIECE + run.len() as u64) * PIECE), run[0] == Piece::Zeroes);
            extents.push(Extent { len: next - offset, allocated: !zero, zero });
            offset = next;
            if offset == end {
                break;
            }
        }
        Ok(extents)
    }

    async fn perform(&self, op: BlockOp) -> Result<BlockReply, BlockError> {
        let result = match op {
            BlockOp::Read { offset, len } => self.read(offset, len).await.map(BlockReply::Data),
            BlockOp::Extents { offset, len } => self.extents(offset, len).await.map(BlockReply::Extents),
            // A backup has no layers, and its data counts as one.
            BlockOp::Layers { offset, len, .. } => self.extents(offset, len).await.map(|extents| {
                let layer = LayerPlace { id: LayerId(1), depth: 0 };
                let in_layer =
                    |it: Extent| LayerExtent { len: it.len, layer: (!it.zero).then_some(layer), has_data: !it.zero };
                BlockReply::Layers(extents.into_iter().map(in_layer).collect())
            }),
            BlockOp::Flush => Ok(BlockReply::Done),
            _ => return Err(BlockError::ReadOnly),
        };
        result.map_err(|error| BlockError::Medium { detail: error.to_string() })
    }
}

impl BlockDevice for BackupDevice {
    fn info(&self) -> DeviceInfo {
        let Contents { backup, manifest, .. } = &*self.0;
        DeviceInfo {
            size: manifest.size,
            sector_size: backup.sector_size,
            read_only: true,
            description: format!("backup {} of {}", backup.id, backup.volume),
        }
    }

    fn submit(&self, BlockRequest { tag, op }: BlockRequest, completions: &Arc<dyn Completions>) {
        let (contents, completions) = (self.0.clone(), completions.clone());
        tokio::spawn(async move { completions.complete(tag, contents.perform(op).await) });
    }
}
