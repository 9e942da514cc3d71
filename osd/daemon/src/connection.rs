//! One connection: its incoming stream, its outgoing queue and its shutdown.
//!
//! - C1: at most one receive and one send are in flight.
//! - C2: the shell bounds the outgoing queue, using `queued_bytes`.
//! - C3: even a dead connection is kept until its operations have completed.

use crate::ring::{Descriptor, MAX_PIECES, Op};
use crate::tls::Tls;
use ashlar_osd_core::ConnId;
use ashlar_trust::Identity;
use ashlar_types::{ClusterId, OsdId, Tick};
use ashlar_wire::{Backlog, Channel, Decoder, Encoder, FrameError, Message};
use bytes::{Buf, Bytes, BytesMut};
use rustix::io::Errno;
use rustix::net::{AddressFamily, SendAncillaryBuffer, SendFlags, sendmsg};
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, IoSlice};
use std::os::fd::OwnedFd;
use std::time::Duration;

/// The send buffer of a Unix socket. With the default size, a 1 MiB payload wakes both sides about six times. The
/// system may grant less.
const SAME_HOST_BUFFER_BYTES: usize = 1 << 20;
/// The first byte of a TLS connection (RFC 8446, 5.1).
pub(crate) const TLS_HANDSHAKE: u8 = 22;
/// Until a hello is accepted, only short frames are allowed, so that an unauthorized client cannot tie up memory.
const UNWELCOMED_BYTES_MAX: usize = 16 << 10;
/// The peer's name in the log for a Unix socket, which has no peer address.
const SAME_HOST: &str = "a local process";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// A client or another OSD opened it.
    Inbound,
    /// This OSD opened it to another one.
    Link(OsdId),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Waits for the peer's first message, and is closed if none arrives by `until`.
    Greeting {
        until: Tick,
    },
    Open,
    /// Sends the queued messages and then closes, by `until` at the latest.
    Closing {
        until: Tick,
    },
    /// Shut down; waits for its operations.
    Dead,
}

/// An error that ends a connection's incoming stream.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StreamError {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("TLS: {0}")]
    Tls(#[from] io::Error),
    #[error("the peer's hello does not match the role in the certificate of {0}")]
    Role(Box<Identity>),
    #[error("frames with and without a channel on one connection")]
    Mixed,
    #[error("a long frame before any hello was welcomed")]
    Unwelcomed,
}

#[derive(Debug)]
pub(crate) struct Connection {
    pub role: Role,
    /// The peer's name, for the log.
    pub peer: String,
    /// Whether its hello is a client's.
    pub is_client: bool,
    /// Whether its frames name channels, as the first one decides.
    pub is_shared: bool,
    /// The core's name for each open channel.
    pub channels: BTreeMap<Channel, ConnId>,
    /// While no session is known to be welcome: the time at which the connection is closed.
    welcome_by: Option<Tick>,
    /// Whether the core has ever welcomed a hello on it.
    pub was_welcomed: bool,
    /// Too many of its messages wait for admission, so what it has received may not all be decoded.
    pub has_undelivered: bool,
    socket: Descriptor,
    tls: Option<Box<Tls>>,
    decoder: Decoder,
    backlog: Backlog,
    encoder: Encoder,
    /// Pieces taken from the encoder and not yet passed to the kernel.
    waiting: VecDeque<Bytes>,
    waiting_bytes: usize,
    sending_bytes: usize,
    is_receiving: bool,
    /// The last receive took all that there was.
    is_drained: bool,
    is_sending: bool,
    state: State,
}

impl Connection {
    pub(crate) fn new(
        role: Role,
        socket: Descriptor,
        tls: Option<Box<Tls>>,
        cluster: ClusterId,
        greet_until: Tick,
    ) -> Connection {
        prepare_socket(&socket);
        let peer = match rustix::net::getpeername(&socket) {
            Ok(address) => {
                let address = address.and_then(|a| std::net::SocketAddr::try_from(a).ok());
                address.map_or(SAME_HOST.into(), |a| a.to_string())
            }
            Err(_) => "?".into(),
        };
        let (decoder, is_inbound) = (Decoder::greeting_first(cluster), role == Role::Inbound);
        Connection {
            role,
            peer,
            is_client: false,
            is_shared: false,
            channels: BTreeMap::new(),
            welcome_by: is_inbound.then_some(greet_until),
            was_welcomed: false,
            has_undelivered: false,
            socket,
            tls,
            decoder: if is_inbound { decoder.with_channels() } else { decoder },
            backlog: Backlog::default(),
            encoder: Encoder::new(cluster),
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            sending_bytes: 0,
            is_receiving: false,
            is_drained: false,
            is_sending: false,
            state: State::Greeting { until: greet_until },
        }
    }

    /// Whether the core still receives this connection's messages, and may send on it.
    pub(crate) fn is_usable(&self) -> bool {
        matches!(self.state, State::Greeting { .. } | State::Open)
    }

    /// Whether the first message has arrived, so that the core knows the connection.
    pub(crate) fn is_greeted(&self) -> bool {
        !matches!(self.state, State::Greeting { .. })
    }

    /// Whether it can be forgotten (C3).
    pub(crate) fn is_over(&self) -> bool {
        self.state == State::Dead && !self.is_receiving && !self.is_sending
    }

    /// When the connection times out, if it has a deadline.
    pub(crate) fn deadline(&self) -> Option<Tick> {
        match self.state {
            State::Greeting { until } | State::Closing { until } => Some(until),
            State::Open => self.welcome_by,
            State::Dead => None,
        }
    }

    pub(crate) fn queued_bytes(&self) -> usize {
        self.backlog.bytes() + self.encoder.len() + self.waiting_bytes + self.sending_bytes
    }

    /// The part of [`Connection::queued_bytes`] that counts against one session.
    pub(crate) fn queued_bytes_of(&self, channel: Channel) -> usize {
        if self.is_shared { self.backlog.bytes_of(channel) } else { self.queued_bytes() }
    }

    pub(crate) fn on_welcomed(&mut self) {
        (self.welcome_by, self.was_welcomed) = (None, true);
    }

    /// Sets the deadline for the next welcome. Returns false if there is one already.
    pub(crate) fn expect_welcome(&mut self, until: Tick) -> bool {
        let is_new = self.welcome_by.is_none();
        self.welcome_by.get_or_insert(until);
        is_new
    }

    pub(crate) fn push(&mut self, channel: Channel, message: Message) {
        self.backlog.send(channel, message, &mut self.encoder, self.waiting_bytes + self.sending_bytes);
    }

    pub(crate) fn use_compact_frames(&mut self) {
        self.encoder.use_compact_frames();
    }

    /// Drops the messages of a channel that are not encoded yet.
    pub(crate) fn discard(&mut self, channel: Channel) {
        self.backlog.discard(channel);
    }

    /// The channel of the message that [`Connection::next`] returned last.
    pub(crate) fn channel(&self) -> Channel {
        self.decoder.channel()
    }

    /// The next message of what was received.
    pub(crate) fn next(&mut self) -> Result<Option<Message>, StreamError> {
        let mut message = self.decoder.next()?;
        if let Some(tls) = &mut self.tls {
            while message.is_none() && tls.open(self.decoder.buffer())? {
                message = self.decoder.next()?;
            }
            if message.as_ref().is_some_and(|message| !tls.allows(message)) {
                return Err(StreamError::Role(Box::new(tls.peer.clone())));
            }
        }
        let has_channel = self.channel() != Channel::NONE;
        if message.is_none() {
            if self.is_shared && !self.was_welcomed && self.decoder.pending_bytes() > UNWELCOMED_BYTES_MAX {
                return Err(StreamError::Unwelcomed);
            }
            // The side that opened the connection knows whether it leads to the other site.
            if self.decoder.has_compact_frames() {
                self.use_compact_frames();
            }
        } else if !self.is_greeted() {
            (self.state, self.is_shared) = (State::Open, has_channel);
        } else if has_channel != self.is_shared {
            return Err(StreamError::Mixed);
        }
        Ok(message)
    }

    /// The socket, unless the connection has TLS.
    pub(crate) fn plain_socket(&self) -> Option<&OwnedFd> {
        self.tls.is_none().then_some(&self.socket)
    }

    /// If a plain connection begins with a TLS handshake, this ends it without a shutdown, and returns its socket with
    /// what was received.
    pub(crate) fn give_up_for_tls(&mut self) -> Option<(OwnedFd, Vec<u8>)> {
        if self.is_greeted() || self.tls.is_some() || self.decoder.buffer().first() != Some(&TLS_HANDSHAKE) {
            return None;
        }
        let socket = self.socket.try_clone().ok()?;
        self.state = State::Dead;
        Some((socket, self.decoder.buffer().to_vec()))
    }

    /// A receive to start, unless one runs.
    pub(crate) fn receive(&mut self) -> Option<Op> {
        if self.is_receiving || !self.is_usable() {
            return None;
        }
        self.is_receiving = true;
        let buffer = match &mut self.tls {
            None => self.decoder.take_buffer(),
            Some(tls) => tls.take_buffer(),
        };
        Some(Op::Receive { socket: self.socket.clone(), buffer, is_drained: self.is_drained })
    }

    pub(crate) fn on_received(&mut self, buffer: BytesMut) {
        assert!(self.is_receiving, "exactly one receive was in flight");
        self.is_receiving = false;
        self.is_drained = buffer.len() < buffer.capacity();
        match &mut self.tls {
            None => self.decoder.put_buffer(buffer),
            Some(tls) => tls.put_buffer(buffer),
        }
    }

    /// Sends as much as the socket accepts without blocking, because a direct system call costs less than a completion.
    /// Returns the bytes sent, and an operation for any remainder. No other send starts while that is in flight.
    ///
    /// # Errors
    /// Returns the system's error, after which the connection must be closed.
    pub(crate) fn send(&mut self) -> io::Result<(usize, Option<Op>)> {
        let mut sent = 0;
        while let Some(mut pieces) = self.next_pieces()? {
            match send_now(&self.socket, &pieces) {
                Ok(bytes) if bytes == self.sending_bytes => {
                    sent += bytes;
                    self.on_sent();
                }
                Ok(bytes) => {
                    sent += bytes;
                    self.sending_bytes -= bytes;
                    advance(&mut pieces, bytes);
                    return Ok((sent, Some(Op::Send { socket: self.socket.clone(), pieces })));
                }
                Err(error) => {
                    self.on_sent();
                    return Err(error);
                }
            }
        }
        Ok((sent, None))
    }

    fn next_pieces(&mut self) -> io::Result<Option<Vec<Bytes>>> {
        if self.is_sending || self.state == State::Dead {
            return Ok(None);
        }
        self.backlog.refill(&mut self.encoder, self.waiting_bytes);
        self.waiting_bytes += self.encoder.len();
        self.encoder.take(&mut self.waiting);
        if self.waiting.is_empty() {
            return Ok(None);
        }
        if let Some(tls) = &mut self.tls {
            let (plain_bytes, records) = tls.seal(&mut self.waiting)?;
            self.waiting_bytes -= plain_bytes;
            (self.sending_bytes, self.is_sending) = (records.len(), true);
            return Ok(Some(vec![records]));
        }
        let count = self.waiting.len().min(MAX_PIECES);
        let pieces: Vec<Bytes> = self.waiting.drain(..count).collect();
        self.sending_bytes = pieces.iter().map(Bytes::len).sum();
        self.waiting_bytes -= self.sending_bytes;
        self.is_sending = true;
        Ok(Some(pieces))
    }

    pub(crate) fn on_sent(&mut self) {
        assert!(self.is_sending, "exactly one send was in flight");
        self.is_sending = false;
        self.sending_bytes = 0;
    }

    /// Ends it once everything queued is sent.
    pub(crate) fn close_when_sent(&mut self, until: Tick) {
        if self.state != State::Dead {
            self.state = State::Closing { until };
        }
    }

    /// Whether a closing connection has sent all of its messages.
    pub(crate) fn is_ready_to_close(&self) -> bool {
        matches!(self.state, State::Closing { .. }) && self.queued_bytes() == 0
    }

    /// Shuts the connection down at once. Its operations in the kernel complete soon afterwards.
    pub(crate) fn kill(&mut self) {
        self.state = State::Dead;
        self.backlog = Backlog::default();
        self.waiting.clear();
        self.waiting_bytes = 0;
        self.encoder.take(&mut Vec::new());
        // This fails if the peer has already closed the connection, which is harmless.
        let _ = rustix::net::shutdown(&self.socket, rustix::net::Shutdown::Both);
    }
}

/// How many bytes the socket took without waiting.
fn send_now(socket: &Descriptor, pieces: &[Bytes]) -> io::Result<usize> {
    let slices: Vec<IoSlice<'_>> = pieces.iter().map(|piece| IoSlice::new(piece)).collect();
    let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
    loop {
        match sendmsg(socket, &slices, &mut SendAncillaryBuffer::default(), flags) {
            Ok(bytes) => return Ok(bytes),
            Err(Errno::INTR) => {}
            Err(Errno::AGAIN) => return Ok(0),
            Err(error) => return Err(error.into()),
        }
    }
}

/// Drops the first `bytes` of the pieces.
fn advance(pieces: &mut Vec<Bytes>, mut bytes: usize) {
    let whole = pieces
        .iter()
        .take_while(|piece| {
            let is_over = piece.len() <= bytes;
            bytes -= if is_over { piece.len() } else { 0 };
            is_over
        })
        .count();
    pieces.drain(..whole);
    if let Some(first) = pieces.first_mut() {
        first.advance(bytes);
    }
}

/// Makes TCP send small messages at once and detect dead hosts. A Unix socket needs only a larger buffer.
fn prepare_socket(socket: &Descriptor) {
    use rustix::net::sockopt;
    let results = match sockopt::socket_domain(socket) {
        Ok(AddressFamily::UNIX) => vec![sockopt::set_socket_send_buffer_size(socket, SAME_HOST_BUFFER_BYTES)],
        _ => vec![
            sockopt::set_tcp_nodelay(socket, true),
            sockopt::set_socket_keepalive(socket, true),
            sockopt::set_tcp_keepidle(socket, Duration::from_secs(20)),
            sockopt::set_tcp_keepintvl(socket, Duration::from_secs(5)),
        ],
    };
    for error in results.into_iter().filter_map(Result::err) {
        tracing::debug!(%error, "cannot set a socket option");
    }
}
