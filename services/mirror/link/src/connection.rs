//! An authenticated connection, which follows the peer's record while it is open.

use crate::frames::{Frames, RECEIVE_TIMEOUT, within};
use crate::links::{PeerBudget, Snapshot};
use crate::{Failure, LinkError, Peer};
use bytes::{Buf, Bytes};
use std::fmt;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::Instant;

const REQUEST_BYTES_MAX: usize = 64 << 10;
const REPLY_BYTES_MAX: usize = 128 << 20;

pub(crate) enum Side {
    Client,
    Server { _slot: OwnedSemaphorePermit },
}

/// Carries messages of up to 64 KiB from the client, and 128 MiB from the server. Drop it after a call has failed or was
/// cancelled, because part of a message may have been transferred.
pub struct Connection {
    frames: Frames,
    pairing: Pairing,
    budget: Arc<PeerBudget>,
    /// This side's limit as the other side knows it.
    announced: Option<u64>,
}

struct Pairing {
    /// The record at the time of the hello.
    peer: Peer,
    side: Side,
    latest: watch::Receiver<Arc<Snapshot>>,
}

impl Connection {
    pub(crate) fn new(
        frames: Frames,
        peer: Peer,
        side: Side,
        budget: Arc<PeerBudget>,
        latest: watch::Receiver<Arc<Snapshot>>,
    ) -> Connection {
        Connection { frames, budget, announced: peer.bandwidth, pairing: Pairing { peer, side, latest } }
    }

    /// Sends a message regardless of the bandwidth limit. Fails after 60 s without progress.
    pub async fn send(&mut self, message: &[u8]) -> Result<(), LinkError> {
        let Connection { frames, pairing, .. } = self;
        pairing.guard(async { frames.write(pairing.frame(message)?).await }).await
    }

    /// Sends a message within the lower of both sides' limits, which all connections of the peer share.
    pub async fn send_bulk(&mut self, message: &[u8]) -> Result<(), LinkError> {
        let Connection { frames, pairing, budget, .. } = self;
        let send = async {
            let mut rest = pairing.frame(message)?;
            while rest.has_remaining() {
                frames.read_announcements()?;
                let rate = pairing.bandwidth().into_iter().chain(frames.remote_bandwidth).min();
                let now = Instant::now();
                let (bytes, at) =
                    budget.pacer.lock().expect("booking does not panic").book(now, rate, rest.remaining());
                if at > now {
                    tokio::time::sleep_until(at).await;
                }
                frames.write((&mut rest).take(bytes)).await?;
            }
            Ok(())
        };
        pairing.guard(send).await
    }

    /// Receives the next message. Fails after 10 s without a byte.
    pub async fn receive(&mut self) -> Result<Bytes, LinkError> {
        let Connection { frames, pairing, announced, .. } = self;
        let max = if pairing.is_client() { REPLY_BYTES_MAX } else { REQUEST_BYTES_MAX };
        let receive = async {
            let (length, mut message) = (within(RECEIVE_TIMEOUT, frames.read_length(max)).await?, Vec::new());
            while message.len() < length {
                let bandwidth = pairing.bandwidth();
                if std::mem::replace(announced, bandwidth) != bandwidth {
                    frames.announce(bandwidth).await?;
                }
                frames.read_more(&mut message, length).await?;
            }
            Ok(message.into())
        };
        pairing.guard(receive).await
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").field("peer", &self.pairing.peer.name).finish_non_exhaustive()
    }
}

impl Pairing {
    fn is_client(&self) -> bool {
        matches!(self.side, Side::Client)
    }

    fn frame<'a>(&self, message: &'a [u8]) -> Result<impl Buf + use<'a>, Failure> {
        let max = if self.is_client() { REQUEST_BYTES_MAX } else { REPLY_BYTES_MAX };
        if message.len() > max { Err(Failure::TooLong(max)) } else { Ok(Frames::frame(message)) }
    }

    /// The peer's record, if it still permits this connection.
    fn current<'a>(&self, snapshot: &'a Snapshot) -> Option<&'a Peer> {
        let peer = snapshot.registry.peers.get(&self.peer.name)?;
        let has_moved = self.is_client() && peer.address != self.peer.address;
        (peer.identity() == self.peer.identity() && !has_moved).then_some(peer)
    }

    fn bandwidth(&self) -> Option<u64> {
        self.current(&self.latest.borrow()).unwrap_or(&self.peer).bandwidth
    }

    /// Runs `work` for as long as the record permits this connection.
    async fn guard<T>(&self, work: impl Future<Output = Result<T, Failure>>) -> Result<T, LinkError> {
        let mut latest = self.latest.clone();
        let result = tokio::select! {
            biased;
            _ = latest.wait_for(|snapshot| self.current(snapshot).is_none()) => Err(Failure::Unpaired),
            result = work => result,
        };
        result.map_err(|cause| LinkError::Lost { peer: self.peer.name.clone(), cause })
    }
}
