//! The protocol state of one connection: first the handshake, then requests.
//!
//! S1: every event except `Incomplete` consumes input or needs one call from the shell, so a loop over `on_bytes` ends.
//! S2: the input that remains after `Incomplete` is shorter than the longest header or option of one message.
//! S3: a request is passed on only if it lies inside the device. The size is refreshed before a request is refused as
//!     out of range, so a device may grow while clients use it.

use super::handshake::{Handshake, Offer, OpenError, Tls, Violation};
use super::reply::ReplyStyle;
use super::request::{Command, Failure, Header, Request, Rights, check, past_the_end};
use super::spec::*;
use bytes::{Buf, BytesMut};

/// What the shell does next. In the handshake it also sends what was put into `out`.
#[derive(Debug, PartialEq, Eq)]
pub enum Event {
    /// More bytes are needed.
    Incomplete,
    /// An option was answered.
    Answered,
    /// The shell lists the exports and calls [`Session::on_exports`].
    List,
    /// The shell opens this export and calls [`Session::on_opened`].
    Open { name: String, with_snapshots: bool },
    /// TLS starts once `out` is sent. Any remaining input is outside the TLS session, and so is a
    /// [`Violation::PlainTextAfterStartTls`].
    StartTls,
    /// The shell looks up the device's current size and calls [`Session::on_size`].
    Size,
    /// A request for the device. A read never exceeds [`PAYLOAD_BYTES_MAX`].
    Request(Request),
    /// A write for the device. The connection's next `len` bytes, 1 to [`PAYLOAD_BYTES_MAX`], are its payload. The
    /// shell receives them and calls [`Session::on_payload`].
    Payload(Request),
    /// A request of length zero, which succeeds without reaching the device.
    Empty(Request),
    /// The shell replies with `failure`. Only the request's cookie and offset are valid.
    Refused { request: Request, failure: Failure },
    /// The client is done. The connection closes after the outstanding replies.
    Disconnect,
}

/// The state machine that parses one connection's input into [`Event`]s.
#[derive(Debug)]
pub struct Session {
    state: State,
    shutting_down: bool,
}

#[derive(Debug)]
enum State {
    Handshake(Handshake),
    Transmission(Transmission),
}

#[derive(Debug)]
struct Transmission {
    style: ReplyStyle,
    rights: Rights,
    size: u64,
    awaits: Awaits,
}

#[derive(Debug)]
enum Awaits {
    Header,
    /// The shell looks up the device's size for this request.
    Size(Request),
    /// The size was looked up.
    SizeRefreshed(Request),
    /// The shell receives a payload.
    Payload,
    /// The payload of a refused write is discarded before the reply is sent. A client need not expect a reply to a
    /// request that it is still sending, and libnbd closes the connection if it gets one.
    Skip {
        left: u64,
        request: Request,
        failure: Failure,
    },
}

impl Session {
    /// Puts the greeting into `out`.
    pub fn new(tls: Tls, out: &mut BytesMut) -> Session {
        Session { state: State::Handshake(Handshake::new(tls, out)), shutting_down: false }
    }

    /// Starts in the transmission phase, between requests, with the `style` that another session negotiated. Requests
    /// of any alignment are served.
    pub fn resume(style: ReplyStyle, offer: &Offer) -> Session {
        Session { state: State::transmitting(style, offer, BLOCK_SIZE_MIN), shutting_down: false }
    }

    /// Whether the remaining input starts at a request boundary, so that [`Session::resume`] could continue with it.
    pub fn is_between_requests(&self) -> bool {
        matches!(self.state, State::Transmission(Transmission { awaits: Awaits::Header, .. }))
    }

    /// Takes one message, or part of one, from the front of `input`. Replies to options go to `out`. After a
    /// `Violation` the connection is closed.
    pub fn on_bytes(&mut self, input: &mut BytesMut, out: &mut BytesMut) -> Result<Event, Violation> {
        match &mut self.state {
            State::Handshake(handshake) => handshake.on_bytes(self.shutting_down, input, out),
            State::Transmission(transmission) => transmission.on_bytes(self.shutting_down, input),
        }
    }

    /// The answer to [`Event::List`].
    pub fn on_exports<'a>(
        &mut self,
        exports: Result<impl Iterator<Item = (&'a str, &'a str)>, OpenError>,
        out: &mut BytesMut,
    ) {
        match &mut self.state {
            State::Handshake(handshake) => handshake.on_exports(exports, out),
            State::Transmission(_) => unreachable!("exports are listed in the handshake"),
        }
    }

    /// After [`Event::Open`], whether the client opens the export rather than only querying it.
    pub fn is_choosing(&self) -> bool {
        matches!(&self.state, State::Handshake(handshake) if handshake.is_choosing())
    }

    /// The answer to [`Event::Open`]. If it returns a reply style, the transmission phase has begun.
    pub fn on_opened(
        &mut self,
        opened: Result<&Offer, OpenError>,
        out: &mut BytesMut,
    ) -> Result<Option<ReplyStyle>, Violation> {
        let State::Handshake(handshake) = &mut self.state else {
            unreachable!("exports are opened in the handshake");
        };
        let offer = opened.as_ref().ok().copied();
        let obeys_block_size = handshake.obeys_block_size();
        let style = handshake.on_opened(opened, out)?;
        if let (Some(style), Some(offer)) = (&style, offer) {
            let alignment = if obeys_block_size { offer.block_size_min() } else { BLOCK_SIZE_MIN };
            self.state = State::transmitting(style.clone(), offer, alignment);
        }
        Ok(style)
    }

    /// Follows a device that has shrunk. A request beyond its end then asks whether it has grown again.
    pub fn limit_size(&mut self, size: u64) {
        if let State::Transmission(transmission) = &mut self.state {
            transmission.size = transmission.size.min(size);
        }
    }

    /// The answer to [`Event::Size`].
    pub fn on_size(&mut self, size: u64) {
        let State::Transmission(transmission) = &mut self.state else {
            unreachable!("sizes are asked for in the transmission phase");
        };
        match transmission.awaits {
            Awaits::Size(request) => {
                transmission.size = size;
                transmission.awaits = Awaits::SizeRefreshed(request);
            }
            _ => unreachable!("a size that was not asked for"),
        }
    }

    /// Records that the shell has received the payload of [`Event::Payload`]. The next byte starts a request.
    pub fn on_payload(&mut self) {
        match &mut self.state {
            State::Transmission(Transmission { awaits: awaits @ Awaits::Payload, .. }) => *awaits = Awaits::Header,
            _ => unreachable!("a payload that was not asked for"),
        }
    }

    /// From now on requests are refused with `NBD_ESHUTDOWN` and options with `NBD_REP_ERR_SHUTDOWN`.
    pub fn on_shutdown(&mut self) {
        self.shutting_down = true;
    }
}

impl State {
    fn transmitting(style: ReplyStyle, offer: &Offer, alignment: u32) -> State {
        let rights = Rights { may_write: !offer.device.read_only, may_resize: offer.is_resizable, alignment };
        State::Transmission(Transmission { style, rights, size: offer.device.size, awaits: Awaits::Header })
    }
}

impl Transmission {
    fn on_bytes(&mut self, shutting_down: bool, input: &mut BytesMut) -> Result<Event, Violation> {
        match std::mem::replace(&mut self.awaits, Awaits::Header) {
            Awaits::Header => self.on_header(shutting_down, input),
            Awaits::SizeRefreshed(request) => Ok(self.admit(request, true, input)),
            Awaits::Skip { left, request, failure } => Ok(self.skip(left, request, failure, input)),
            Awaits::Size(_) | Awaits::Payload => {
                unreachable!("the shell answers on_size or on_payload before it brings more bytes")
            }
        }
    }

    fn on_header(&mut self, shutting_down: bool, input: &mut BytesMut) -> Result<Event, Violation> {
        let Some((header, rest)) = Header::decode(input, self.style.headers)? else { return Ok(Event::Incomplete) };
        let Some((filter, rest)) = rest.split_at_checked(header.filter_bytes()) else { return Ok(Event::Incomplete) };
        let request = if shutting_down {
            Err(Failure::new(NBD_ESHUTDOWN, "the server is shutting down"))
        } else {
            let request = header.request(filter, &self.style);
            request.and_then(|request| check(&header, &request, self.rights).map(|()| request))
        };
        let unread = header.payload_bytes - filter.len() as u64;
        input.advance(input.len() - rest.len());
        match request {
            _ if header.kind == NBD_CMD_DISC => Ok(Event::Disconnect),
            _ if unread > SKIPPED_BYTES_MAX.into() => Err(Violation::PayloadTooLong(header.len)),
            Ok(request) => Ok(self.admit(request, false, input)),
            Err(failure) => Ok(self.skip(unread, header.refused(), failure, input)),
        }
    }

    /// Checks the request's range against the device's size (S3).
    fn admit(&mut self, request: Request, size_is_fresh: bool, input: &mut BytesMut) -> Event {
        if request.command == Command::Resize {
            return Event::Request(request);
        }
        let inside = request.offset.checked_add(request.len).is_some_and(|end| end <= self.size);
        if !inside && !size_is_fresh {
            self.awaits = Awaits::Size(request);
            return Event::Size;
        }
        if !inside {
            let unread = if request.command == Command::Write { request.len } else { 0 };
            let refused = Request { command: Command::Flush, len: 0, ..request };
            return self.skip(unread, refused, past_the_end(request.command), input);
        }
        match request.command {
            Command::Flush => Event::Request(request),
            // "the behavior [..] is unspecified although the server SHOULD NOT disconnect".
            _ if request.len == 0 => Event::Empty(request),
            Command::Write => {
                self.awaits = Awaits::Payload;
                Event::Payload(request)
            }
            _ => Event::Request(request),
        }
    }

    fn skip(&mut self, left: u64, request: Request, failure: Failure, input: &mut BytesMut) -> Event {
        let buffered = usize::try_from(left).unwrap_or(usize::MAX).min(input.len());
        input.advance(buffered);
        let left = left - buffered as u64;
        if left == 0 {
            return Event::Refused { request, failure };
        }
        self.awaits = Awaits::Skip { left, request, failure };
        Event::Incomplete
    }
}
