//! Writes a backup to a disk. Each piece is written only after its hash is verified, and zero blocks become holes.

use crate::manifest::{Manifest, PAGE_HASHES, PIECE_BYTES, piece_len};
use crate::page::Piece;
use crate::repository::PieceAt;
use crate::{BLOCK_BYTES, REQUEST_BYTES, Repository, Task, TransferError, is_zero};
use ashlar_client::Disk;
use ashlar_types::BlockError;
use bytes::Bytes;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// Requests in flight for each piece. A fragmented piece needs up to 1,024.
const REQUESTS_MAX: usize = 8;
/// Pieces in progress. While these wait for room in the pool, no others are read in vain.
const PIECES_MAX: usize = 8;

#[derive(Clone, Debug)]
pub struct Target {
    /// At least as large as the backup. The rest is zeroed.
    pub disk: Disk,
    /// The disk is new, so holes need no discards, and no block needs to be compared.
    pub is_empty: bool,
}

/// Returns the bytes of the backup's data, once the disk has them durably. Pauses while the pool is full.
pub async fn download(
    repository: &Repository,
    volume_id: &str,
    manifest: &Manifest,
    target: &Target,
    task: &Task,
) -> Result<u64, TransferError> {
    let (target, mut written) = (Target { disk: target.disk.sparing_guests(), ..*target }, 0);
    let turns = Arc::new(Semaphore::new(PIECES_MAX));
    for at in 0..manifest.pages.len() {
        let mut number = at * PAGE_HASHES;
        let mut writes = JoinSet::<Result<_, TransferError>>::new();
        // Adjacent zero pieces take one discard.
        for run in repository.page(volume_id, manifest, at).await?.chunk_by(|a, b| [a, b] == [&Piece::Zeroes; 2]) {
            let (piece, offset) = (run[0].clone(), (number * PIECE_BYTES) as u64);
            let len: usize = (number..number + run.len()).map(|number| piece_len(manifest.size, number as u64)).sum();
            let (repository, volume_id, target) = (repository.clone(), volume_id.to_owned(), target.clone());
            let turns = turns.clone();
            writes.spawn(async move {
                if piece == Piece::Zeroes {
                    target.zero(offset, len as u64).await?;
                    return Ok((0, 0));
                }
                let (_turn, at) = (turns.acquire().await, PieceAt { volume_id: &volume_id, page: at, len });
                loop {
                    let room = repository.room().await;
                    let result = target.write(offset, repository.piece(at, &piece).await?).await;
                    // All backups of this process share the repository's memory, so a paused restore must hold none.
                    drop(room);
                    if !matches!(result, Err(BlockError::NoSpace)) || !target.disk.wait_for_room().await {
                        return Ok((len as u64, result?));
                    }
                }
            });
            number += run.len();
        }
        while let Some(result) = writes.join_next().await {
            let (read, data) = result.map_err(|_| BlockError::ShuttingDown)??;
            task.advance(read);
            written += data;
        }
    }
    target.zero(manifest.size, target.disk.size().saturating_sub(manifest.size)).await?;
    target.disk.flush().await?;
    Ok(written)
}

/// Whether the backup has more than `limit` bytes that are not zeroes. Reads it until that is known.
pub(crate) async fn has_more_data_than(
    repository: &Repository,
    volume_id: &str,
    manifest: &Manifest,
    limit: u64,
) -> Result<bool, TransferError> {
    let mut total = 0;
    for at in 0..manifest.pages.len() {
        for (number, piece) in (at * PAGE_HASHES..).zip(repository.page(volume_id, manifest, at).await?) {
            if piece != Piece::Zeroes {
                let at = PieceAt { volume_id, page: at, len: piece_len(manifest.size, number as u64) };
                let content = repository.piece(at, &piece).await?;
                total +=
                    content.chunks(BLOCK_BYTES).filter(|block| !is_zero(block)).map(<[u8]>::len).sum::<usize>() as u64;
            }
            if total > limit {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

impl Target {
    async fn zero(&self, offset: u64, len: u64) -> Result<(), BlockError> {
        if self.is_empty || len == 0 {
            return Ok(());
        }
        match self.disk.clear(offset, len).await {
            // A restore must also replace blocks that are lost, or whose contents are unknown.
            Err(BlockError::Medium { .. } | BlockError::OutcomeUnknown) => self.disk.zero(offset, len).await,
            cleared => cleared.map(drop),
        }
    }

    async fn put(&self, offset: u64, data: Bytes) -> Result<(), BlockError> {
        if self.is_empty {
            self.disk.write(offset, data).await
        } else {
            self.disk.replace(offset, data).await.map(drop)
        }
    }

    async fn write(&self, mut offset: u64, mut content: Bytes) -> Result<u64, BlockError> {
        let (mut requests, mut written) = (JoinSet::new(), 0);
        loop {
            while !content.is_empty() && requests.len() < REQUESTS_MAX {
                let (run, is_hole) = split_run(&mut content);
                let (target, len) = (self.clone(), run.len() as u64);
                requests.spawn(async move {
                    if is_hole { target.zero(offset, len).await } else { target.put(offset, run).await }
                });
                offset += len;
                written += if is_hole { 0 } else { len };
            }
            let Some(result) = requests.join_next().await else { return Ok(written) };
            result.map_err(|_| BlockError::ShuttingDown)??;
        }
    }
}

/// Splits off one request's worth of blocks that are all data or all zero, and returns whether they are zero.
fn split_run(content: &mut Bytes) -> (Bytes, bool) {
    let blocks = content.chunks(BLOCK_BYTES).take(REQUEST_BYTES / BLOCK_BYTES);
    let is_hole = blocks.clone().next().is_some_and(is_zero);
    let len = blocks.take_while(|block| is_zero(block) == is_hole).map(<[u8]>::len).sum();
    (content.split_to(len), is_hole)
}
