//! Reads the replies of the transmission phase. Nothing is allocated from a length that the server chose before that
//! length was checked, and a read succeeds only if its chunks cover it exactly.

use super::{ClientError, Pending, violation};
use crate::protocol::spec::*;
use std::io;
use std::sync::PoisonError;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::oneshot;

/// The specification allows 2^20 descriptors in one chunk.
const STATUS_BYTES_MAX: u32 = 4 + (8 << 20);
const ERROR_BYTES_MAX: u32 = 6 + STRING_BYTES_MAX as u32 + 8;

/// A request that waits for its reply.
#[derive(Debug)]
pub(super) struct Waiting {
    pub offset: u64,
    /// The data of a read, or the descriptors of a block status.
    pub data: Vec<u8>,
    /// `None` for a read.
    pub context: Option<u32>,
    /// The starts and ends of the chunks of a read that have arrived.
    pub chunks: Vec<(usize, usize)>,
    pub error: Option<u32>,
    pub done: oneshot::Sender<Result<Vec<u8>, ClientError>>,
}

/// Runs until the connection fails.
pub(super) async fn receive(mut stream: impl AsyncRead + Unpin, pending: &Pending) -> Result<(), ClientError> {
    let pending = || pending.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        let (magic, word, cookie) = (stream.read_u32().await?, stream.read_u32().await?, stream.read_u64().await?);
        let mut waiting = pending().remove(&cookie).ok_or_else(|| violation("it answers no request"))?;
        match magic {
            NBD_SIMPLE_REPLY_MAGIC if word != 0 => waiting.error = Some(word),
            NBD_SIMPLE_REPLY_MAGIC if waiting.context.is_none() => {
                stream.read_exact(&mut waiting.data).await?;
                waiting.chunks.push((0, waiting.data.len()));
            }
            NBD_STRUCTURED_REPLY_MAGIC => {
                waiting.read_chunk(&mut stream, word as u16).await?;
                if (word >> 16) as u16 & NBD_REPLY_FLAG_DONE == 0 {
                    pending().insert(cookie, waiting);
                    continue;
                }
            }
            _ => return Err(violation("its reply is malformed")),
        }
        waiting.finish()?;
    }
}

impl Waiting {
    async fn read_chunk(&mut self, stream: &mut (impl AsyncRead + Unpin), kind: u16) -> Result<(), ClientError> {
        let len = stream.read_u32().await?;
        match (kind, self.context) {
            (NBD_REPLY_TYPE_NONE, _) if len == 0 => {}
            (NBD_REPLY_TYPE_OFFSET_DATA, None) if len > 8 => {
                let (start, end) = self.add_chunk(stream.read_u64().await?, len - 8)?;
                stream.read_exact(&mut self.data[start..end]).await?;
            }
            (NBD_REPLY_TYPE_OFFSET_HOLE, None) if len == 12 => {
                self.add_chunk(stream.read_u64().await?, stream.read_u32().await?)?;
            }
            (NBD_REPLY_TYPE_BLOCK_STATUS, Some(context)) if (12..=STATUS_BYTES_MAX).contains(&len) && len % 8 == 4 => {
                if stream.read_u32().await? != context || !self.data.is_empty() {
                    return Err(violation("it sends a block status that was not requested"));
                }
                self.data = vec![0; len as usize - 4];
                stream.read_exact(&mut self.data).await?;
            }
            (error, _) if error >> 15 == 1 && (6..=ERROR_BYTES_MAX).contains(&len) => {
                self.error = Some(stream.read_u32().await?);
                stream.read_exact(&mut vec![0; len as usize - 4]).await?;
            }
            _ => return Err(violation("a chunk of its reply is malformed")),
        }
        Ok(())
    }

    fn add_chunk(&mut self, offset: u64, len: u32) -> Result<(usize, usize), ClientError> {
        let start = offset.checked_sub(self.offset).and_then(|start| usize::try_from(start).ok());
        let chunk = start.and_then(|start| Some((start, start.checked_add(len as usize)?)));
        let fits = |(start, end): &(usize, usize)| {
            start < end && *end <= self.data.len() && self.chunks.len() < self.data.len()
        };
        let chunk = chunk.filter(fits).ok_or_else(|| violation("it sends data that was not requested"))?;
        self.chunks.push(chunk);
        Ok(chunk)
    }

    fn finish(mut self) -> Result<(), ClientError> {
        self.chunks.sort_unstable();
        let covered = self.chunks.iter().try_fold(0, |at, (start, end)| (*start == at).then_some(*end));
        let is_whole = if self.context.is_some() { !self.data.is_empty() } else { covered == Some(self.data.len()) };
        let result = match self.error {
            Some(code) => Err(ClientError::Failed(io::Error::from_raw_os_error(code as i32).to_string())),
            None if is_whole => Ok(self.data),
            None => return Err(violation("its reply lacks a part of the request, or has one twice")),
        };
        // The caller may have given up.
        let _ = self.done.send(result);
        Ok(())
    }
}
