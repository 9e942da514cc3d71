//! Channels let many sessions share one connection. To both cores, each channel is a connection of its own
//! (docs/internals/protocol.md#shared-connections).

use crate::frame::{Encoder, FRAME_ALIGN};
use crate::message::{Message, OverReply, OverRequest};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The most sessions that one connection carries.
pub const CHANNELS_MAX: usize = 16_384;

/// A shared connection encodes this many bytes ahead of its socket. Encoded frames cannot be reordered or dropped.
const ENCODED_BYTES_MAX: usize = 512 << 10;

/// A session's number on a connection. The client chooses it, and never reuses it on that connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Channel(pub u64);

impl Channel {
    /// The channel of every frame on a connection that is not shared.
    pub const NONE: Channel = Channel(0);
}

/// The messages that wait for a shared connection's socket. Each channel keeps its order, and channels share the bytes
/// equally (start-time fair queueing), so a small request does not wait for another session's bulk transfer.
#[derive(Debug, Default)]
pub struct Backlog {
    queues: BTreeMap<Channel, Queue>,
    /// Each queue, by the virtual start time of its first message.
    order: BTreeSet<(u64, Channel)>,
    /// The virtual time, in bytes.
    now: u64,
    bytes: usize,
}

#[derive(Debug)]
struct Queue {
    messages: VecDeque<Message>,
    bytes: usize,
    start: u64,
}

impl Backlog {
    /// Encodes the message at once if the socket keeps up. `unsent` counts the bytes that have left the encoder and are
    /// not written yet.
    #[inline]
    pub fn send(&mut self, channel: Channel, message: Message, encoder: &mut Encoder, unsent: usize) {
        if channel == Channel::NONE || (self.bytes == 0 && encoder.len() + unsent < ENCODED_BYTES_MAX) {
            encoder.push_on(channel, &message);
        } else {
            self.push(channel, message);
        }
    }

    fn push(&mut self, channel: Channel, message: Message) {
        let queue = self.queues.entry(channel).or_insert_with(|| {
            // It starts after the queues that are due now, which a stream of new queues could otherwise starve.
            let start = self.now + FRAME_ALIGN as u64;
            self.order.insert((start, channel));
            Queue { messages: VecDeque::new(), bytes: 0, start }
        });
        let bytes = queued_bytes(&message);
        queue.bytes += bytes;
        self.bytes += bytes;
        queue.messages.push_back(message);
    }

    /// Encodes the next messages, if the socket has made room for them.
    #[inline]
    pub fn refill(&mut self, encoder: &mut Encoder, unsent: usize) {
        while self.bytes > 0 && encoder.len() + unsent < ENCODED_BYTES_MAX {
            let (channel, message) = self.pop();
            encoder.push_on(channel, &message);
        }
    }

    fn pop(&mut self) -> (Channel, Message) {
        let (start, channel) = self.order.pop_first().expect("waiting bytes belong to a queue");
        let queue = self.queues.get_mut(&channel).expect("`order` lists the queues");
        let message = queue.messages.pop_front().expect("empty queues are removed");
        let bytes = queued_bytes(&message);
        self.now = start;
        self.bytes -= bytes;
        queue.bytes -= bytes;
        queue.start += bytes as u64;
        if queue.messages.is_empty() {
            self.queues.remove(&channel);
        } else {
            self.order.insert((queue.start, channel));
        }
        (channel, message)
    }

    /// Drops a channel's messages.
    pub fn discard(&mut self, channel: Channel) {
        if let Some(queue) = self.queues.remove(&channel) {
            self.order.remove(&(queue.start, channel));
            self.bytes -= queue.bytes;
        }
    }

    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub fn bytes_of(&self, channel: Channel) -> usize {
        self.queues.get(&channel).map_or(0, |queue| queue.bytes)
    }
}

/// The approximate size of a message between a client and an OSD.
pub fn queued_bytes(message: &Message) -> usize {
    let variable = match message {
        Message::IoRequest(request) | Message::OverRequest(OverRequest { request, .. }) => request.payload.len(),
        Message::IoReply(reply) | Message::OverReply(OverReply { reply, .. }) => {
            reply.payload.len() + size_of_val(&reply.blocks[..])
        }
        Message::StagedWrite(staged) => staged.request.payload.len(),
        Message::LayersReply(reply) => size_of_val(&reply.runs[..]),
        Message::Stack(stack) => size_of_val(&stack.layers[..]),
        Message::SignedStack(signed) => size_of_val(&signed.stack.layers[..]),
        _ => 0,
    };
    FRAME_ALIGN + variable
}
