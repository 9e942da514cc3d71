//! A client that only reads. The crate `nbd` has one too, but it blocks, takes one request at a time, and lacks TLS and
//! block status, without which an import would read all holes.

mod handshake;
mod replies;

use crate::protocol::spec::*;
use ashlar_types::Extent;
use bytes::Bytes;
use handshake::Terms;
use replies::Waiting;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::sync::{mpsc, oneshot, watch};

/// Servers may demand aligned requests, and none needs more than this.
const ALIGNMENT: u64 = 4096;
/// The range of one block status.
const STATUS_BYTES_MAX: u64 = 1 << 30;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    #[error("{0}")]
    Connection(String),
    #[error("the server breaks the NBD protocol: {0}")]
    Violation(&'static str),
    #[error("the server refuses the export: {0}")]
    Refused(String),
    /// The connection is still usable.
    #[error("the server has failed a request: {0}")]
    Failed(String),
}

impl From<io::Error> for ClientError {
    fn from(error: io::Error) -> ClientError {
        ClientError::Connection(match error.kind() {
            io::ErrorKind::UnexpectedEof => "the server has closed the connection".to_owned(),
            _ => error.to_string(),
        })
    }
}

fn violation(what: &'static str) -> ClientError {
    ClientError::Violation(what)
}

pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for T {}

type Pending = Mutex<BTreeMap<u64, Waiting>>;

/// One connection, with any number of requests at a time. It has no timeouts, and ends when it is dropped.
#[derive(Debug)]
pub struct Client {
    terms: Terms,
    last_cookie: AtomicU64,
    requests: mpsc::UnboundedSender<(u64, Vec<u8>, Waiting)>,
    failure: watch::Receiver<Option<ClientError>>,
}

impl Client {
    pub async fn open(
        stream: impl Stream,
        export: &str,
        tls: Option<(Arc<ClientConfig>, ServerName<'static>)>,
    ) -> Result<Client, ClientError> {
        let (stream, terms) = handshake::negotiate(Box::new(stream), export, tls).await?;
        let ((requests, mut queue), (failed, failure)) = (mpsc::unbounded_channel(), watch::channel(None));
        let client = Client { terms, last_cookie: AtomicU64::new(0), requests, failure };
        tokio::spawn(async move {
            let ((reader, mut writer), pending) = (tokio::io::split(stream), Pending::default());
            let send = async {
                while let Some((cookie, request, waiting)) = queue.recv().await {
                    pending.lock().unwrap_or_else(PoisonError::into_inner).insert(cookie, waiting);
                    writer.write_all(&request).await?;
                    writer.flush().await?;
                }
                writer.write_all(&encode(NBD_CMD_DISC, 0, 0, 0)).await?;
                Ok(writer.shutdown().await?)
            };
            let result = tokio::select! {
                // A request is registered before any reply is read, so that the fuzz target is deterministic.
                biased;
                result = send => result,
                result = replies::receive(BufReader::new(reader), &pending) => result,
            };
            failed.send_replace(result.err());
        });
        Ok(client)
    }

    pub fn size(&self) -> u64 {
        self.terms.size
    }

    pub fn is_read_only(&self) -> bool {
        self.terms.flags & NBD_FLAG_READ_ONLY != 0
    }

    /// Resolves once the connection has failed.
    pub async fn failure(&self) -> ClientError {
        let mut failure = self.failure.clone();
        let found = failure.wait_for(Option::is_some).await.ok().and_then(|found| found.clone());
        found.unwrap_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof).into())
    }

    /// The aligned range around one that lies within the export.
    fn around(&self, offset: u64, len: u64) -> (u64, u32) {
        let (start, end) = (offset - offset % ALIGNMENT, (offset + len).next_multiple_of(ALIGNMENT).min(self.size()));
        (start, (end - start) as u32)
    }

    /// The range must lie within the export, and have 1 byte to 16 MiB.
    pub async fn read(&self, offset: u64, len: u32) -> Result<Bytes, ClientError> {
        let (start, aligned) = self.around(offset, len.into());
        let data = Bytes::from(self.request(NBD_CMD_READ, start, aligned, None).await?);
        Ok(data.slice((offset - start) as usize..).slice(..len as usize))
    }

    /// Describes the beginning of a range within the export: at least one byte, and at most the range.
    pub async fn extents(&self, offset: u64, len: u64) -> Result<Vec<Extent>, ClientError> {
        let Some(context) = self.terms.allocation else {
            return Ok(vec![Extent { len, allocated: true, zero: false }]);
        };
        let (mut at, aligned) = self.around(offset, len.min(STATUS_BYTES_MAX));
        let (descriptors, mut extents) =
            (self.request(NBD_CMD_BLOCK_STATUS, at, aligned, Some(context)).await?, Vec::new());
        for descriptor in descriptors.as_chunks().0.iter().map(|bytes| u64::from_be_bytes(*bytes)) {
            // A hole need not read as zeroes.
            let (start, zero) = (at.max(offset), descriptor as u32 & NBD_STATE_ZERO != 0);
            at = (at + (descriptor >> 32)).min(offset + len);
            match extents.last_mut() {
                _ if at <= start => {}
                Some(Extent { len, zero: last, .. }) if *last == zero => *len += at - start,
                _ => extents.push(Extent { len: at - start, allocated: !zero, zero }),
            }
        }
        if extents.is_empty() {
            // The reply has ended before an unaligned offset. Calling it data is always right.
            extents.push(Extent { len: len.min(ALIGNMENT - offset % ALIGNMENT), allocated: true, zero: false });
        }
        Ok(extents)
    }

    async fn request(&self, command: u16, offset: u64, len: u32, context: Option<u32>) -> Result<Vec<u8>, ClientError> {
        let (cookie, (done, result)) = (self.last_cookie.fetch_add(1, Ordering::Relaxed), oneshot::channel());
        let data = vec![0; if context.is_none() { len as usize } else { 0 }];
        let waiting = Waiting { offset, data, context, chunks: Vec::new(), error: None, done };
        // If the connection has failed, `waiting` is dropped here or by its task.
        let _ = self.requests.send((cookie, encode(command, cookie, offset, len), waiting));
        match result.await {
            Ok(result) => result,
            Err(_) => Err(self.failure().await),
        }
    }
}

fn encode(command: u16, cookie: u64, offset: u64, len: u32) -> Vec<u8> {
    let head = [NBD_REQUEST_MAGIC.to_be_bytes(), u32::from(command).to_be_bytes()].concat();
    [&head[..], &cookie.to_be_bytes(), &offset.to_be_bytes(), &len.to_be_bytes()].concat()
}
