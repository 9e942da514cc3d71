//! What a disk holds, in order and without gaps: read ahead, and handed out as pieces.

use super::{Content, EXTENTS_BYTES, PIECE_BYTES, Piece, TransferError, WINDOW};
use ashlar_client::Disk;
use ashlar_types::BlockError;
use bytes::Bytes;
use std::collections::VecDeque;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// All of a disk. `on_done` is told of bytes as they are handed out. Gives the bytes that are not surely zero.
pub async fn drain(disk: &Disk, pieces: mpsc::Sender<Piece>, on_done: impl FnMut(u64)) -> Result<u64, TransferError> {
    let (mut at, size, mut data_bytes) = (0, disk.size(), 0);
    let mut drain = Drain::new(disk.clone(), pieces, on_done);
    while at < size {
        let extents = disk.extents(at, (size - at).min(EXTENTS_BYTES)).await;
        for extent in extents.map_err(|source| TransferError::Volume { offset: at, source })? {
            if extent.zero {
                drain.zero(at, extent.len).await?;
            } else {
                drain.data(at, extent.len).await?;
                data_bytes += extent.len;
            }
            at += extent.len;
        }
    }
    drain.finish().await?;
    Ok(data_bytes)
}

/// The next pieces, in the order of the disk.
enum Next {
    Zero { offset: u64, len: u64 },
    Read { offset: u64, data: JoinHandle<Result<Bytes, BlockError>> },
}

/// Ranges of a disk in the order in which they are asked for, with reads under way.
pub struct Drain<F> {
    disk: Disk,
    under_way: VecDeque<Next>,
    pieces: mpsc::Sender<Piece>,
    on_done: F,
}

impl<F: FnMut(u64)> Drain<F> {
    pub fn new(disk: Disk, pieces: mpsc::Sender<Piece>, on_done: F) -> Drain<F> {
        Drain { disk, under_way: VecDeque::new(), pieces, on_done }
    }

    /// A range that is known to be zero.
    pub async fn zero(&mut self, offset: u64, len: u64) -> Result<(), TransferError> {
        self.push(Next::Zero { offset, len }).await
    }

    /// A range that is read.
    pub async fn data(&mut self, offset: u64, len: u64) -> Result<(), TransferError> {
        let (mut at, end) = (offset, offset + len);
        while at < end {
            let len = u32::try_from((end - at).min(u64::from(PIECE_BYTES))).expect("a piece");
            let (from, offset) = (self.disk.clone(), at);
            let data = tokio::spawn(async move { from.read(offset, len).await });
            self.push(Next::Read { offset, data }).await?;
            at += u64::from(len);
        }
        Ok(())
    }

    /// Returns when everything is handed out.
    pub async fn finish(mut self) -> Result<(), TransferError> {
        while let Some(next) = self.under_way.pop_front() {
            self.hand_out(next).await?;
        }
        Ok(())
    }

    async fn push(&mut self, next: Next) -> Result<(), TransferError> {
        self.under_way.push_back(next);
        if self.under_way.len() > WINDOW
            && let Some(first) = self.under_way.pop_front()
        {
            self.hand_out(first).await?;
        }
        Ok(())
    }

    async fn hand_out(&mut self, next: Next) -> Result<(), TransferError> {
        let piece = match next {
            Next::Zero { offset, len } => Piece { offset, content: Content::Zero(len) },
            Next::Read { offset, data } => {
                let data = data.await?.map_err(|source| TransferError::Volume { offset, source })?;
                Piece { offset, content: Content::Data(data) }
            }
        };
        let len = piece.length();
        self.pieces.send(piece).await.map_err(|_| TransferError::Unwanted)?;
        (self.on_done)(len);
        Ok(())
    }
}

impl<F> std::fmt::Debug for Drain<F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Drain").field("disk", &self.disk).finish_non_exhaustive()
    }
}
