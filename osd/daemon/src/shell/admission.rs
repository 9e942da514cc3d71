//! Admission control for large reads, where a request of a few bytes causes a reply of megabytes. A reply counts as
//! queued from when the core gets the request, and requests are held back while too much is queued. To the core, that
//! looks like a slow network.
//!
//! A1: a session with nothing queued or in flight is served unless its own connection is full. So clients that do not
//! read their replies can slow the large reads of others, but cannot stop them.
//! A2: a session's large reads keep their order, and no request is reordered with a `Stack` message. Its other requests
//! may overtake the reads.
//! A3: a waiting read blocks no other session until [`WAITING_BYTES_MAX`] are waiting on its connection.

use ashlar_osd_core::ConnId;
use ashlar_types::{CHUNK_BYTES, Duration, OpNumber, Tick};
use ashlar_wire::{IoKind, IoRequest, Message, OverReply, OverRequest, queued_bytes};
use std::collections::{BTreeMap, VecDeque};

/// Smaller reads are not counted, because the size of one receive bounds how many are in flight.
const LARGE_BYTES: u32 = 64 << 10;
/// With this many bytes in flight and queued on all connections, each session gets one large read at a time.
const BYTES_MAX: usize = 128 << 20;
/// The same threshold for one connection.
const CONNECTION_BYTES_BUSY: usize = 64 << 20;
/// With this many bytes in flight and queued on one connection, all its large reads wait.
const CONNECTION_BYTES_MAX: usize = 96 << 20;
/// Replaces [`CONNECTION_BYTES_MAX`] while all connections together have twice [`BYTES_MAX`].
const CONNECTION_BYTES_OVERLOADED: usize = CHUNK_BYTES as usize;
/// A shared connection is not read from while its waiting messages have more bytes.
const WAITING_BYTES_MAX: usize = 32 << 20;
/// A read stops counting after this time, because it is not waiting for the disk, and may never get a reply.
const COUNTED_FOR: Duration = Duration::from_millis(1000);

/// Connections are identified by the shell's keys, and sessions by the core's [`ConnId`].
#[derive(Debug, Default)]
pub(super) struct Admission {
    in_flight: InFlight,
    waiting: BTreeMap<u64, Waiting>,
}

/// Bytes that wait to be sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Queued {
    pub session: usize,
    pub connection: usize,
    pub all: usize,
}

/// The large reads that the core is serving.
#[derive(Debug, Default)]
struct InFlight {
    reads: BTreeMap<(ConnId, OpNumber), Read>,
    bytes: usize,
    bytes_by_connection: BTreeMap<u64, usize>,
    sweep_at: Tick,
}

#[derive(Clone, Copy, Debug)]
struct Read {
    key: u64,
    bytes: usize,
    counted_until: Tick,
}

/// Why a read has to wait.
enum Full {
    Session,
    Connection,
}

/// The messages that wait on one connection.
#[derive(Debug, Default)]
struct Waiting {
    sessions: BTreeMap<ConnId, Held>,
    /// The same sessions, in the order in which they are tried.
    turns: VecDeque<ConnId>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Held {
    messages: VecDeque<Message>,
    /// How many of them are not large reads (A2).
    others: usize,
}

fn large_read(message: &Message) -> Option<&IoRequest> {
    let (Message::IoRequest(request) | Message::OverRequest(OverRequest { request, .. })) = message else {
        return None;
    };
    (request.kind == IoKind::Read && request.len >= LARGE_BYTES).then_some(request)
}

impl Admission {
    /// Returns the message if it is admitted, and queues it otherwise.
    #[inline]
    pub(super) fn offer(
        &mut self,
        (key, session): (u64, ConnId),
        message: Message,
        queued: impl FnOnce() -> Queued,
        now: Tick,
    ) -> Option<Message> {
        let held = self.waiting.get(&key).and_then(|waiting| waiting.sessions.get(&session));
        let is_request = matches!(
            message,
            Message::IoRequest(_) | Message::OverRequest(_) | Message::LayersRequest(_) | Message::StagedWrite(_)
        );
        let must_wait = match large_read(&message) {
            Some(read) => held.is_some() || self.in_flight.admit((key, session), read, queued(), now).is_err(),
            None => held.is_some_and(|held| held.others > 0 || !is_request),
        };
        if !must_wait {
            return Some(message);
        }
        self.waiting.entry(key).or_default().push(session, message);
        None
    }

    /// Returns this connection's next waiting message that can be admitted.
    pub(super) fn take(&mut self, key: u64, queued: impl Fn(ConnId) -> Queued, now: Tick) -> Option<(ConnId, Message)> {
        let waiting = self.waiting.get_mut(&key)?;
        for _ in 0..waiting.turns.len() {
            let session = waiting.turns[0];
            let first = large_read(&waiting.sessions[&session].messages[0]);
            match first.map_or(Ok(()), |read| self.in_flight.admit((key, session), read, queued(session), now)) {
                Ok(()) => {
                    let message = waiting.pop();
                    if waiting.turns.is_empty() {
                        self.waiting.remove(&key);
                    }
                    return Some((session, message));
                }
                Err(Full::Session) => waiting.turns.rotate_left(1),
                Err(Full::Connection) => break,
            }
        }
        None
    }

    /// Stops counting a read as in flight, because its reply now counts as queued.
    pub(super) fn on_sending(&mut self, session: ConnId, message: &Message) {
        if let Message::IoReply(reply) | Message::OverReply(OverReply { reply, .. }) = message
            && let Some(read) = self.in_flight.reads.remove(&(session, reply.op.number))
        {
            self.in_flight.subtract(read);
        }
    }

    /// Whether the shell must stop reading from the connection (A3).
    #[inline]
    pub(super) fn is_full(&self, key: u64, is_shared: bool) -> bool {
        self.waiting.get(&key).is_some_and(|waiting| !is_shared || waiting.bytes > WAITING_BYTES_MAX)
    }

    pub(super) fn forget_connection(&mut self, key: u64) {
        self.waiting.remove(&key);
    }

    pub(super) fn forget_session(&mut self, key: u64, session: ConnId) {
        let Some(waiting) = self.waiting.get_mut(&key) else { return };
        if let Some(held) = waiting.sessions.remove(&session) {
            waiting.bytes -= held.messages.iter().map(queued_bytes).sum::<usize>();
            waiting.turns.retain(|other| *other != session);
        }
        if waiting.turns.is_empty() {
            self.waiting.remove(&key);
        }
    }

    /// The connections that have a read waiting.
    pub(super) fn waiting(&self) -> Vec<u64> {
        self.waiting.keys().copied().collect()
    }

    /// Returns the time at which a waiting read may be admitted without any other event.
    pub(super) fn next(&self) -> Option<Tick> {
        (!self.waiting.is_empty()).then_some(self.in_flight.sweep_at)
    }
}

impl InFlight {
    /// Counts the read if there is room for its reply (A1).
    fn admit(
        &mut self,
        (key, session): (u64, ConnId),
        read: &IoRequest,
        queued: Queued,
        now: Tick,
    ) -> Result<(), Full> {
        if self.sweep_at <= now {
            self.sweep_at = now + COUNTED_FOR;
            let expired: Vec<Read> = self.reads.values().copied().filter(|read| read.counted_until <= now).collect();
            self.reads.retain(|_, read| now < read.counted_until);
            expired.into_iter().for_each(|read| self.subtract(read));
        }
        let all = self.bytes + queued.all;
        let own = self.bytes_by_connection.get(&key).unwrap_or(&0) + queued.connection;
        if own >= if all >= 2 * BYTES_MAX { CONNECTION_BYTES_OVERLOADED } else { CONNECTION_BYTES_MAX } {
            return Err(Full::Connection);
        }
        let is_reading = || self.reads.range((session, OpNumber(0))..=(session, OpNumber(u64::MAX))).next().is_some();
        if (all >= BYTES_MAX || own >= CONNECTION_BYTES_BUSY) && (queued.session > 0 || is_reading()) {
            return Err(Full::Session);
        }
        // No reply is longer than a chunk, whatever length was requested.
        let bytes = read.len.min(CHUNK_BYTES) as usize;
        self.bytes += bytes;
        *self.bytes_by_connection.entry(key).or_default() += bytes;
        let counted = Read { key, bytes, counted_until: now + COUNTED_FOR };
        if let Some(repeated) = self.reads.insert((session, read.op.number), counted) {
            self.subtract(repeated);
        }
        Ok(())
    }

    fn subtract(&mut self, read: Read) {
        self.bytes -= read.bytes;
        let own = self.bytes_by_connection.get_mut(&read.key).expect("the read was counted");
        *own -= read.bytes;
        if *own == 0 {
            self.bytes_by_connection.remove(&read.key);
        }
    }
}

impl Waiting {
    fn push(&mut self, session: ConnId, message: Message) {
        let held = self.sessions.entry(session).or_insert_with(|| {
            self.turns.push_back(session);
            Held::default()
        });
        self.bytes += queued_bytes(&message);
        held.others += usize::from(large_read(&message).is_none());
        held.messages.push_back(message);
    }

    /// Takes the first message of the first session, which keeps its turn until its next large read.
    fn pop(&mut self) -> Message {
        let session = self.turns[0];
        let held = self.sessions.get_mut(&session).expect("`turns` lists the sessions");
        let message = held.messages.pop_front().expect("sessions without messages are removed");
        self.bytes -= queued_bytes(&message);
        held.others -= usize::from(large_read(&message).is_none());
        match held.messages.front().map(|next| large_read(next).is_some()) {
            Some(true) => self.turns.rotate_left(1),
            Some(false) => {}
            None => {
                self.sessions.remove(&session);
                self.turns.pop_front();
            }
        }
        message
    }
}
