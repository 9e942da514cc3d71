//! Reads requests from the socket and submits them to the device. Reading pauses while the connection has too much in
//! flight (F2 in flight.rs).

use super::Shared;
use super::export::Export;
use super::flight::{InFlight, OWN_BYTES, Outcome, Reserved};
use super::link::LinkReader;
use super::pace::{MemoryUse, StallTimer, Stalled, WaitMarker};
use super::registry::Place;
use super::window::Window;
use crate::protocol::spec::{EXTENDED_REQUEST_BYTES, PAYLOAD_BYTES_MAX};
use crate::protocol::{Command, Event, Request, Session, Violation};
use ashlar_types::{BlockOp, BlockReply, WakeGate};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::future::{Future, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use tokio::io::AsyncReadExt;

/// The read-ahead limit. Reading ahead receives many small requests with one system call.
const READ_AHEAD_BYTES: usize = 64 << 10;
/// After a payload of this size, the next header is read without read-ahead. The next payload is probably as large, and
/// is then received into its final buffer without a copy.
const LARGE_PAYLOAD_BYTES: u64 = 32 << 10;
/// The reader yields to other connections after this many requests without waiting for the socket. Otherwise reader and
/// writer could wake each other for milliseconds when requests complete at once, as flushes and refusals do.
const TURN_REQUESTS: usize = 64;
/// This many bytes of read-ahead count as one request, so that skipping a refused payload also uses up the turn.
const TURN_BYTES_PER_REQUEST: usize = 8 << 10;

/// Why a connection stopped being read.
#[derive(Debug, thiserror::Error)]
pub(super) enum StopReason {
    #[error("the client closed the connection")]
    Closed,
    #[error("the client disconnected")]
    Disconnected,
    #[error("the connection ended in the middle of a message")]
    Truncated,
    #[error(transparent)]
    Violation(#[from] Violation),
    #[error(transparent)]
    Socket(#[from] io::Error),
    #[error("the client was too slow to send a request or to read its replies")]
    Stalled,
    #[error("the server shut down")]
    Shutdown,
    #[error("the client was idle for too long")]
    IdleTimeout,
    #[error("the client's access to the export was revoked, or it was asked to reconnect")]
    Revoked,
    #[error("the server was handed over")]
    Parked,
    #[error("the client delayed a handover for too long")]
    HandoverTimeout,
}

impl From<Stalled> for StopReason {
    fn from(Stalled: Stalled) -> StopReason {
        StopReason::Stalled
    }
}

pub(super) struct Reader<'a> {
    pub socket: LinkReader,
    pub session: Session,
    /// Bytes that were received but not yet parsed.
    pub input: BytesMut,
    /// The export's name, from [`Export::name`].
    pub name: &'a str,
    pub export: Arc<dyn Export>,
    pub flight: &'a Arc<InFlight>,
    pub window: &'a Arc<Window>,
    pub place: &'a Place,
    /// Whether the client has sent a request.
    pub is_used: bool,
    /// How many of the [`TURN_REQUESTS`] this turn has used.
    pub turn_used: usize,
    pub shared: &'a Shared,
}

impl<'a> Reader<'a> {
    /// Reads requests until the client leaves, a handover stops the reader between two requests, or the server shuts
    /// down. A shutdown takes effect at once, or after a period in which requests are refused with `NBD_ESHUTDOWN`.
    pub async fn read_requests(&mut self) -> StopReason {
        let shared = self.shared;
        let mut shutdown = pin!(WakeGate::around(async {
            // This fails only if the sender is dropped, and `shared` owns the sender.
            let _ = shared.shutdown.subscribe().wait_for(|shutdown| *shutdown).await;
        }));
        let mut linger = pin!(async { tokio::time::sleep(shared.limits.shutdown_linger).await });
        let mut parking = pin!(WakeGate::around(shared.parking(Some(self.name))));
        let mut shutting_down = false;
        let mut read_ahead = READ_AHEAD_BYTES;
        loop {
            match self.on_input(&mut read_ahead).await {
                Ok(()) => {}
                Err(ended) => return ended,
            }
            let may_park = self.session.is_between_requests();
            let woken = {
                let is_idle = may_park && self.input.is_empty();
                let mut read = pin!(async {
                    let read = fill(&mut self.socket, &mut self.input, read_ahead);
                    if is_idle {
                        return Ok(read.await?);
                    }
                    // A partial header can be handed over as it is, so a handover need not know about this wait.
                    let unobserved = WaitMarker::default();
                    let marker = if may_park { &unobserved } else { &self.flight.reader_wait };
                    Ok(StallTimer::new(&shared.limits, marker).watch(read, || MemoryUse::Own).await??)
                });
                poll_fn(|context| {
                    let shutdown: Pin<&mut dyn Future<Output = ()>> =
                        if shutting_down { linger.as_mut() } else { shutdown.as_mut() };
                    // Shutdown is checked first, because a busy client may never let the socket run empty.
                    if shutdown.poll(context).is_ready() {
                        return Poll::Ready(WakeReason::Shutdown);
                    }
                    if let Poll::Ready(result) = read.as_mut().poll(context) {
                        return Poll::Ready(WakeReason::Read(result));
                    }
                    self.turn_used = 0;
                    if may_park && parking.as_mut().poll(context).is_ready() {
                        return Poll::Ready(WakeReason::Parking);
                    }
                    Poll::Pending
                })
                .await
            };
            match woken {
                WakeReason::Read(Ok(0)) if self.input.is_empty() => return StopReason::Closed,
                WakeReason::Read(Ok(0)) => return StopReason::Truncated,
                WakeReason::Read(Ok(count)) => self.turn_used += count / TURN_BYTES_PER_REQUEST,
                WakeReason::Read(Err(ended)) => return ended,
                WakeReason::Parking => return StopReason::Parked,
                WakeReason::Shutdown if shutting_down || !shared.limits.refuses_at_shutdown => {
                    return StopReason::Shutdown;
                }
                WakeReason::Shutdown => {
                    shutting_down = true;
                    self.session.on_shutdown();
                }
            }
        }
    }

    /// Submits all complete requests in the input buffer to the device.
    async fn on_input(&mut self, read_ahead: &mut usize) -> Result<(), StopReason> {
        let mut no_output = BytesMut::new();
        self.session.limit_size(self.export.size());
        loop {
            if self.turn_used >= TURN_REQUESTS {
                self.turn_used = 0;
                tokio::task::yield_now().await;
            }
            self.turn_used += 1;
            if self.shared.is_parking(self.name) && self.session.is_between_requests() {
                return Err(StopReason::Parked);
            }
            match self.session.on_bytes(&mut self.input, &mut no_output)? {
                Event::Incomplete => return Ok(()),
                Event::Size => {
                    self.export.learn_size().await;
                    self.session.on_size(self.export.size());
                }
                Event::Request(request) => {
                    *read_ahead = READ_AHEAD_BYTES;
                    self.on_request(request).await;
                }
                Event::Payload(request) => {
                    *read_ahead =
                        if request.len >= LARGE_PAYLOAD_BYTES { EXTENDED_REQUEST_BYTES } else { READ_AHEAD_BYTES };
                    if request.len > OWN_BYTES as u64 {
                        self.receive_prefix().await?;
                    }
                    let reserved = self.reserve(request).await;
                    let data = self.receive(request.len as usize, &reserved).await?;
                    self.session.on_payload();
                    self.window.submit(reserved.keep(), &request, BlockOp::Write { offset: request.offset, data });
                }
                Event::Empty(request) => {
                    let reserved = self.reserve(request).await;
                    self.flight.finish(reserved.keep(), Outcome::Device(Ok(BlockReply::Done)));
                }
                Event::Refused { request, failure } => {
                    let reserved = self.reserve(request).await;
                    self.flight.finish(reserved.keep(), Outcome::Refused(failure));
                }
                Event::Disconnect => return Err(StopReason::Disconnected),
                event @ (Event::Answered | Event::List | Event::Open { .. } | Event::StartTls) => {
                    unreachable!("{event:?} belongs to the handshake")
                }
            }
        }
    }

    async fn on_request(&mut self, request: Request) {
        let is_idle = request.command == Command::Cache && !self.export.caches_reads();
        let (flight, is_whole_read) = (self.flight, self.window.is_whole_read(&request));
        let reserving = async {
            if is_whole_read {
                flight.acquire_trust(&request).await;
            }
            flight.reserve(if is_idle { Request { len: 0, ..request } } else { request }).await
        };
        let reserved = self.wait_for_room(reserving).await;
        let outcome = match request.command {
            _ if is_idle => Ok(()),
            // Reading pauses during the resize, so that later requests see the new size.
            Command::Resize => self.export.resize(request.offset).await,
            _ => return self.window.submit(reserved.keep(), &request, operation(&request)),
        };
        let outcome = outcome.map_or_else(Outcome::Refused, |()| Outcome::Device(Ok(BlockReply::Done)));
        self.flight.finish(reserved.keep(), outcome);
    }

    /// Releases the export, and returns the socket with the unparsed input.
    pub fn into_input(self) -> (LinkReader, BytesMut) {
        (self.socket, self.input)
    }

    async fn reserve(&mut self, request: Request) -> Reserved<'a> {
        let flight = self.flight;
        self.wait_for_room(flight.reserve(request)).await
    }

    async fn wait_for_room(&mut self, reserving: impl Future<Output = Reserved<'a>>) -> Reserved<'a> {
        if !std::mem::replace(&mut self.is_used, true) {
            self.place.on_used();
        }
        let mut reserving = pin!(reserving);
        // There is usually room, so poll once before paying for a timer.
        if let Poll::Ready(reserved) = poll_fn(|context| Poll::Ready(reserving.as_mut().poll(context))).await {
            return reserved;
        }
        match tokio::time::timeout(self.shared.limits.stall_time, &mut reserving).await {
            Ok(reserved) => reserved,
            Err(_) => {
                // The socket has not been read for so long that the client may have disconnected unnoticed.
                self.place.leave();
                let reserved = reserving.await;
                self.place.keep();
                reserved
            }
        }
    }

    /// Receives the start of a large payload before memory is reserved for it, so that a header alone cannot tie up
    /// shared memory. These bytes have to be copied, so they are limited to the usual read-ahead.
    async fn receive_prefix(&mut self) -> Result<(), StopReason> {
        let mut timer = StallTimer::new(&self.shared.limits, &self.flight.reader_wait);
        while self.input.len() < READ_AHEAD_BYTES {
            let missing = READ_AHEAD_BYTES - self.input.len();
            if timer.watch(fill(&mut self.socket, &mut self.input, missing), || MemoryUse::Own).await?? == 0 {
                return Err(StopReason::Truncated);
            }
        }
        Ok(())
    }

    /// Receives a write's payload into the buffer that goes to the device. Only the read-ahead is copied.
    async fn receive(&mut self, len: usize, reserved: &Reserved<'_>) -> Result<Bytes, StopReason> {
        let mut payload = BytesMut::with_capacity(len);
        let buffered = len.min(self.input.len());
        payload.extend_from_slice(&self.input[..buffered]);
        self.input.advance(buffered);
        let mut timer = StallTimer::new(&self.shared.limits, &self.flight.reader_wait);
        let flight = self.flight;
        flight.set_receiving(true);
        while payload.len() < len {
            let missing = len - payload.len();
            let mut room = (&mut payload).limit(missing);
            let received = self.socket.read_buf(&mut room);
            match timer.watch(received, || reserved.memory_use()).await?? {
                0 => return Err(StopReason::Truncated),
                count => timer.on_bytes(count),
            }
        }
        flight.set_receiving(false);
        Ok(payload.freeze())
    }
}

enum WakeReason {
    Read(Result<usize, StopReason>),
    Parking,
    Shutdown,
}

/// Appends up to `len` bytes from the socket to `input`.
async fn fill(socket: &mut LinkReader, input: &mut BytesMut, len: usize) -> io::Result<usize> {
    if !input.try_reclaim(len) {
        // Growing the buffer would also copy its unused capacity, and so fault in all of its pages for a client that
        // has sent only a few bytes.
        let mut larger = BytesMut::with_capacity(input.len() + len + EXTENDED_REQUEST_BYTES);
        larger.extend_from_slice(input);
        *input = larger;
    }
    match socket.read_buf(&mut input.limit(len)).await {
        // TLS ended without `close_notify`. NBD's own framing shows whether a message was truncated.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
        read => read,
    }
}

fn operation(request: &Request) -> BlockOp {
    let Request { offset, len, .. } = *request;
    match request.command {
        // If the range of a cache request exceeds the largest payload, only its start is cached.
        Command::Read { .. } | Command::Cache => {
            BlockOp::Read { offset, len: len.min(PAYLOAD_BYTES_MAX.into()) as u32 }
        }
        Command::Flush => BlockOp::Flush,
        Command::Trim => BlockOp::Discard { offset, len },
        Command::WriteZeroes { keep_allocated } => BlockOp::WriteZeroes { offset, len, keep_allocated },
        Command::BlockStatus { by_layers: false, .. } => BlockOp::Extents { offset, len },
        // QEMU repeatedly requests one extent of the whole remaining range, which must not be scanned each time.
        Command::BlockStatus { one: true, .. } => {
            BlockOp::Layers { offset, len: len.min(1 << 32), with_base: true, above: None }
        }
        Command::BlockStatus { .. } => BlockOp::Layers { offset, len, with_base: true, above: None },
        Command::Write | Command::Resize => unreachable!("{request:?} is not for the device as it is"),
    }
}
