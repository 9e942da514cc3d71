//! Requests: socket to device. Stops reading while the connection has too much under way (F2).

use super::Shared;
use super::export::Export;
use super::flight::{Flight, OWN_BYTES, Outcome, Reserved};
use super::link::Inlet;
use super::pace::{Halts, Hold, Pace, Stalled};
use super::registry::Place;
use super::window::Window;
use crate::protocol::spec::{EXTENDED_REQUEST_BYTES, PAYLOAD_BYTES_MAX};
use crate::protocol::{Command, Event, Request, Session, Violation};
use ashlar_types::{BlockDevice, BlockOp, BlockReply, WakeGate};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::future::{Future, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use tokio::io::AsyncReadExt;

/// Read ahead at most: many small requests with one call.
const READ_AHEAD_BYTES: usize = 64 << 10;
/// After a payload as long as this the next request's head is read alone, so that its payload, likely as long, is received
/// where it belongs rather than copied there.
const LARGE_PAYLOAD_BYTES: u64 = 32 << 10;
/// Other connections get their turn after so many requests for which the socket was not waited for. The runtime alone would let reader and writer
/// wake each other for milliseconds where requests are answered at once, as flushes and refusals are.
const TURN_REQUESTS: usize = 64;
/// So many bytes that are read ahead count as a request, since a refused payload has none.
const TURN_BYTES_PER_REQUEST: usize = 8 << 10;

/// Why a connection stopped being read.
#[derive(Debug, thiserror::Error)]
pub(super) enum Ended {
    #[error("the client closed the connection")]
    Closed,
    #[error("the client disconnected")]
    Disconnected,
    #[error("the connection ended in the middle of a message")]
    CutOff,
    #[error(transparent)]
    Violation(#[from] Violation),
    #[error(transparent)]
    Socket(#[from] io::Error),
    #[error("the client was too slow to send a request or to read its replies")]
    Stalled,
    #[error("the server shut down")]
    Shutdown,
    #[error("the client was idle for too long")]
    Silent,
    #[error("the client's access to the export was revoked")]
    Revoked,
    #[error("the server was handed over")]
    Parked,
    #[error("the client delayed a handover for too long")]
    HeldUp,
}

impl From<Stalled> for Ended {
    fn from(Stalled: Stalled) -> Ended {
        Ended::Stalled
    }
}

pub(super) struct Reader<'a> {
    pub socket: Inlet,
    pub session: Session,
    /// Received and not yet understood.
    pub input: BytesMut,
    /// [`Export::name`]
    pub name: &'a str,
    pub export: Arc<dyn Export>,
    pub device: Arc<dyn BlockDevice>,
    pub flight: &'a Arc<Flight>,
    pub window: &'a Arc<Window>,
    pub place: &'a Place,
    /// Whether it has made a request.
    pub is_used: bool,
    /// Of [`TURN_REQUESTS`].
    pub turn_used: usize,
    pub shared: &'a Shared,
}

impl<'a> Reader<'a> {
    /// Ends when the client does, between two requests at a hand-over, or when the server shuts down: at once, or after a
    /// while during which requests are refused with `NBD_ESHUTDOWN`.
    pub async fn read_requests(&mut self) -> Ended {
        let shared = self.shared;
        let mut shutdown = pin!(WakeGate::around(async {
            // It fails only without the sender, which is in `shared`.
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
                    // Half a header is handed over as it is, so nobody need know of it.
                    let untold = Halts::default();
                    let halts = if may_park { &untold } else { &self.flight.reader_halts };
                    Ok(Pace::new(&shared.limits, halts).keep(read, || Hold::Own).await??)
                });
                poll_fn(|context| {
                    let shutdown: Pin<&mut dyn Future<Output = ()>> =
                        if shutting_down { linger.as_mut() } else { shutdown.as_mut() };
                    // A client may never let the socket run empty.
                    if shutdown.poll(context).is_ready() {
                        return Poll::Ready(Woken::Shutdown);
                    }
                    if let Poll::Ready(result) = read.as_mut().poll(context) {
                        return Poll::Ready(Woken::Read(result));
                    }
                    self.turn_used = 0;
                    if may_park && parking.as_mut().poll(context).is_ready() {
                        return Poll::Ready(Woken::Parking);
                    }
                    Poll::Pending
                })
                .await
            };
            match woken {
                Woken::Read(Ok(0)) if self.input.is_empty() => return Ended::Closed,
                Woken::Read(Ok(0)) => return Ended::CutOff,
                Woken::Read(Ok(count)) => self.turn_used += count / TURN_BYTES_PER_REQUEST,
                Woken::Read(Err(ended)) => return ended,
                Woken::Parking => return Ended::Parked,
                Woken::Shutdown if shutting_down || !shared.limits.refuses_at_shutdown => return Ended::Shutdown,
                Woken::Shutdown => {
                    shutting_down = true;
                    self.session.on_shutdown();
                }
            }
        }
    }

    /// Hands all requests that are wholly here to the device.
    async fn on_input(&mut self, read_ahead: &mut usize) -> Result<(), Ended> {
        let mut nothing = BytesMut::new();
        loop {
            if self.turn_used >= TURN_REQUESTS {
                self.turn_used = 0;
                tokio::task::yield_now().await;
            }
            self.turn_used += 1;
            if self.shared.is_parking(self.name) && self.session.is_between_requests() {
                return Err(Ended::Parked);
            }
            match self.session.on_bytes(&mut self.input, &mut nothing)? {
                Event::Incomplete => return Ok(()),
                Event::Size => {
                    self.export.learn_size().await;
                    self.session.on_size(self.device.info().size);
                }
                Event::Request(request) => {
                    *read_ahead = READ_AHEAD_BYTES;
                    self.on_request(request).await;
                }
                Event::Payload(request) => {
                    *read_ahead =
                        if request.len >= LARGE_PAYLOAD_BYTES { EXTENDED_REQUEST_BYTES } else { READ_AHEAD_BYTES };
                    if request.len > OWN_BYTES as u64 {
                        self.receive_beginning().await?;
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
                Event::Disconnect => return Err(Ended::Disconnected),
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
                flight.gain_trust(&request).await;
            }
            flight.reserve(if is_idle { Request { len: 0, ..request } } else { request }).await
        };
        let reserved = self.wait_for_room(reserving).await;
        let outcome = match request.command {
            _ if is_idle => Ok(()),
            // Nothing more is read meanwhile, so that requests behind it find the new size.
            Command::Resize => self.export.resize(request.offset).await,
            _ => return self.window.submit(reserved.keep(), &request, operation(&request)),
        };
        let outcome = outcome.map_or_else(Outcome::Refused, |()| Outcome::Device(Ok(BlockReply::Done)));
        self.flight.finish(reserved.keep(), outcome);
    }

    /// Gives the export up.
    pub fn into_input(self) -> (Inlet, BytesMut) {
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
        // There is usually room, which then costs no timer.
        if let Poll::Ready(reserved) = poll_fn(|context| Poll::Ready(reserving.as_mut().poll(context))).await {
            return reserved;
        }
        match tokio::time::timeout(self.shared.limits.stall_time, &mut reserving).await {
            Ok(reserved) => reserved,
            Err(_) => {
                // Nothing was read for so long that the client may have gone unseen.
                self.place.leave();
                let reserved = reserving.await;
                self.place.keep();
                reserved
            }
        }
    }

    /// Of a long payload, before anything is taken for it: a header alone keeps nothing from anybody. No more than is read ahead anyway,
    /// since it has to be copied.
    async fn receive_beginning(&mut self) -> Result<(), Ended> {
        let mut pace = Pace::new(&self.shared.limits, &self.flight.reader_halts);
        while self.input.len() < READ_AHEAD_BYTES {
            let missing = READ_AHEAD_BYTES - self.input.len();
            if pace.keep(fill(&mut self.socket, &mut self.input, missing), || Hold::Own).await?? == 0 {
                return Err(Ended::CutOff);
            }
        }
        Ok(())
    }

    /// A write's payload, straight into the buffer that goes to the device; only what was read ahead is copied.
    async fn receive(&mut self, len: usize, reserved: &Reserved<'_>) -> Result<Bytes, Ended> {
        let mut payload = BytesMut::with_capacity(len);
        let here = len.min(self.input.len());
        payload.extend_from_slice(&self.input[..here]);
        self.input.advance(here);
        let mut pace = Pace::new(&self.shared.limits, &self.flight.reader_halts);
        let flight = self.flight;
        flight.set_receiving(true);
        while payload.len() < len {
            let missing = len - payload.len();
            let mut room = (&mut payload).limit(missing);
            let received = self.socket.read_buf(&mut room);
            match pace.keep(received, || reserved.hold()).await?? {
                0 => return Err(Ended::CutOff),
                count => pace.on_bytes(count),
            }
        }
        flight.set_receiving(false);
        Ok(payload.freeze())
    }
}

enum Woken {
    Read(Result<usize, Ended>),
    Parking,
    Shutdown,
}

/// Reads up to `len` bytes more.
async fn fill(socket: &mut Inlet, input: &mut BytesMut, len: usize) -> io::Result<usize> {
    if !input.try_reclaim(len) {
        // Growing would copy the unused room as well, and so give a client that has sent a few bytes all its pages.
        let mut larger = BytesMut::with_capacity(input.len() + len + EXTENDED_REQUEST_BYTES);
        larger.extend_from_slice(input);
        *input = larger;
    }
    match socket.read_buf(&mut input.limit(len)).await {
        // TLS that ends without a word. NBD's own framing tells whether something was cut off.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
        read => read,
    }
}

fn operation(request: &Request) -> BlockOp {
    let Request { offset, len, .. } = *request;
    match request.command {
        // Of a longer range to be cached, the beginning is.
        Command::Read { .. } | Command::Cache => {
            BlockOp::Read { offset, len: len.min(PAYLOAD_BYTES_MAX.into()) as u32 }
        }
        Command::Flush => BlockOp::Flush,
        Command::Trim => BlockOp::Discard { offset, len },
        Command::WriteZeroes { keep_allocated } => BlockOp::WriteZeroes { offset, len, keep_allocated },
        Command::BlockStatus { by_layers: false, .. } => BlockOp::Extents { offset, len },
        // QEMU asks for one extent of all the rest, again and again: that must not be a survey each time.
        Command::BlockStatus { one: true, .. } => BlockOp::Layers { offset, len: len.min(1 << 32), with_base: true },
        Command::BlockStatus { .. } => BlockOp::Layers { offset, len, with_base: true },
        Command::Write | Command::Resize => unreachable!("{request:?} is not for the device as it is"),
    }
}
