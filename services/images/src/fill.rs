//! An image becomes what a disk holds.

use super::{Content, EXTENTS_BYTES, Piece, Source, SourceError, TransferError, WINDOW};
use ashlar_client::{Allowance, Disk};
use ashlar_types::BlockError;
use tokio::sync::mpsc;
use tokio::task::{JoinSet, spawn_blocking};

/// What the disk held before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Before {
    /// It was just made.
    Zeroes,
    /// What is the same already is not written again.
    Anything,
}

/// What a copy does when the pool has only the guests' margin left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AtMargin {
    Pause,
    /// For a caller that would keep others waiting.
    Fail,
}

impl Before {
    /// As the disk says.
    pub async fn of(disk: &Disk) -> Result<Before, BlockError> {
        let mut at = 0;
        while at < disk.size() {
            for extent in disk.extents(at, (disk.size() - at).min(EXTENTS_BYTES)).await? {
                if !extent.zero {
                    return Ok(Before::Anything);
                }
                at += extent.len;
            }
        }
        Ok(Before::Zeroes)
    }
}

/// Writes all of the image, and zeroes behind its end. `on_done` is told of bytes as they are done. Gives the bytes that were written. Given up
/// halfway, it leaves the disk with a part of the image. It refuses an image that does not fit.
pub async fn fill(
    disk: &Disk,
    source: Source,
    mut before: Before,
    at_margin: AtMargin,
    mut on_done: impl FnMut(u64),
) -> Result<u64, TransferError> {
    let (source, disk) = (check_room(disk, source).await?, &disk.sparing_guests());
    let behind = Piece { offset: source.size(), content: Content::Zero(disk.size().saturating_sub(source.size())) };
    let (sender, mut pieces) = mpsc::channel::<Piece>(WINDOW);
    let reader = spawn_blocking(move || {
        source.read_all(&mut |piece| sender.blocking_send(piece).is_ok())?;
        // Nobody takes it: why, is known there.
        let _ = sender.blocking_send(behind);
        Ok::<(), SourceError>(())
    });
    // Those that are left when this ends early are given up.
    let mut under_way: JoinSet<Result<(u64, u64), TransferError>> = JoinSet::new();
    let (mut is_read, mut written, mut reached) = (false, 0, 0);
    let mut finish = |(bytes, were_written)| {
        on_done(bytes);
        written += were_written;
    };
    while !is_read || !under_way.is_empty() {
        tokio::select! {
            piece = pieces.recv(), if !is_read && under_way.len() < WINDOW => {
                let Some(piece) = piece else {
                    is_read = true;
                    continue;
                };
                // A diff may go back over what it has written, and the later piece has to win.
                if piece.offset < reached {
                    while let Some(done) = under_way.join_next().await {
                        finish(done??);
                    }
                    before = Before::Anything;
                }
                reached = piece.offset + piece.length();
                under_way.spawn(put(disk.clone(), piece, before, at_margin));
            }
            Some(done) = under_way.join_next() => finish(done??),
        }
    }
    reader.await??;
    disk.flush().await.map_err(|source| TransferError::Volume { offset: 0, source })?;
    Ok(written)
}

/// Reads the image only if its allocation does not fit, because much of that may be zeroes.
async fn check_room(disk: &Disk, source: Source) -> Result<Source, TransferError> {
    let (allocated, source) = spawn_blocking(move || (source.allocated_bytes(), source)).await?;
    let Some(shortage) = disk.shortage(allocated?).await else { return Ok(source) };
    let limit = shortage.room.max(Allowance::UNCHECKED_BYTES);
    let (is_too_large, source) = spawn_blocking(move || (source.has_more_data_than(limit), source)).await?;
    if is_too_large? { Err(shortage.into()) } else { Ok(source) }
}

/// Gives the bytes that are done, and how many of them were written.
async fn put(disk: Disk, piece: Piece, before: Before, at_margin: AtMargin) -> Result<(u64, u64), TransferError> {
    let (offset, len) = (piece.offset, piece.length());
    loop {
        let written = match &piece.content {
            Content::Zero(_) if before == Before::Zeroes => Ok(0),
            Content::Zero(_) => disk.clear(offset, len).await,
            Content::Data(data) if before == Before::Zeroes => disk.write(offset, data.clone()).await.map(|()| len),
            Content::Data(data) => disk.replace(offset, data.clone()).await,
        };
        let pauses = at_margin == AtMargin::Pause && matches!(written, Err(BlockError::NoSpace));
        if !pauses || !disk.wait_for_room().await {
            return written.map(|written| (len, written)).map_err(|source| TransferError::Volume { offset, source });
        }
    }
}
