//! A request of a few bytes asks for an answer of megabytes. So large reads count as queued from when the core gets them, and wait in front of it while
//! too much is queued; to the core that is a slow network.
//!
//! A1: a connection that has nothing queued or asked for is always served. So clients that don't read can slow the large reads of others, but not stop them.
//! A2: behind a read that waits nothing is taken from its connection: the order of its messages is kept.

use ashlar_types::{Duration, OpNumber, Tick};
use ashlar_wire::{IoKind, Message, OverReply, OverRequest};
use std::collections::BTreeMap;

/// Smaller reads cost nothing here: how many of them are under way is bounded by what one receive brings.
const LARGE_BYTES: u32 = 64 << 10;
/// Bytes asked for and queued, of all connections, from which on large reads wait.
const BYTES_MAX: usize = 128 << 20;
/// A read that is unanswered for so long waits for something else than the disk, or is never answered.
const COUNTED_FOR: Duration = Duration::from_millis(1000);

/// Connections go by their numbers.
#[derive(Debug, Default)]
pub(super) struct Admission {
    /// Large reads that the core has: their bytes, and until when they count.
    asked: BTreeMap<(u64, OpNumber), (usize, Tick)>,
    asked_bytes: usize,
    waiting: BTreeMap<u64, Message>,
    sweep_at: Tick,
}

/// Bytes that wait to be sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Queued {
    pub own: usize,
    pub all: usize,
}

impl Admission {
    /// Gives the message back unless it has to wait.
    pub(super) fn offer(&mut self, key: u64, message: Message, queued: Queued, now: Tick) -> Option<Message> {
        let (Message::IoRequest(request) | Message::OverRequest(OverRequest { request, .. })) = &message else {
            return Some(message);
        };
        if request.kind != IoKind::Read || request.len < LARGE_BYTES {
            return Some(message);
        }
        if self.sweep_at <= now {
            self.sweep_at = now + COUNTED_FOR;
            self.asked.retain(|_, (_, until)| now < *until);
            self.asked_bytes = self.asked.values().map(|(bytes, _)| bytes).sum();
        }
        let has_asked = || self.asked.range((key, OpNumber(0))..=(key, OpNumber(u64::MAX))).next().is_some();
        if self.asked_bytes + queued.all >= BYTES_MAX && (queued.own > 0 || has_asked()) {
            self.waiting.insert(key, message);
            return None;
        }
        // No answer is longer than a chunk, whatever is asked for.
        let bytes = request.len.min(ashlar_types::CHUNK_BYTES) as usize;
        let repeated = self.asked.insert((key, request.op.number), (bytes, now + COUNTED_FOR));
        self.asked_bytes = self.asked_bytes + bytes - repeated.map_or(0, |(bytes, _)| bytes);
        Some(message)
    }

    /// The message counts as queued from now on.
    pub(super) fn on_sending(&mut self, key: u64, message: &Message) {
        if let Message::IoReply(reply) | Message::OverReply(OverReply { reply, .. }) = message
            && let Some((bytes, _)) = self.asked.remove(&(key, reply.op.number))
        {
            self.asked_bytes -= bytes;
        }
    }

    pub(super) fn has_waiting(&self, key: u64) -> bool {
        self.waiting.contains_key(&key)
    }

    /// The read that waits at this connection, to be offered again or dropped.
    pub(super) fn take(&mut self, key: u64) -> Option<Message> {
        self.waiting.remove(&key)
    }

    /// The connections that have a read waiting.
    pub(super) fn waiting(&self) -> Vec<u64> {
        self.waiting.keys().copied().collect()
    }

    /// When a read that waits may go on although nothing has happened.
    pub(super) fn next(&self) -> Option<Tick> {
        (!self.waiting.is_empty()).then_some(self.sweep_at)
    }
}
