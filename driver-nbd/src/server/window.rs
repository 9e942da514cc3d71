//! Slow start: the way from a connection to its device. Asking for data costs a client 28 bytes, and everybody else the time and the memory
//! to fetch it; so a connection has few reads begun until it has shown that it takes their replies.
//!
//! W1: a read is begun if those that are begun and whose replies are not written leave room for it in the window, or there are none.
//! W2: only reads are held back. A write that waited for the client might be done long after that has given the connection up and
//!     written something newer over another. Reads of what it changes are begun before it, whatever the window says.
//! W3: the reader goes on meanwhile, so a client that sends all its requests before it reads a reply is not stuck.
//! W4: a read that is longer than the whole window is begun a window's length at a time, if its reply may have several chunks. The window
//!     doubles meanwhile, so the device sees a few requests more in a connection's life. Any other is fetched whole: after the head of its reply
//!     an error could be told only by closing the connection.
//! W5: a range to be cached is a read like these, but its reply has no data, and so widens nothing.

use super::flight::{Finished, Flight, Outcome};
use super::slices::Slices;
use crate::protocol::spec::{BLOCK_SIZE_PREFERRED, PAYLOAD_BYTES_MAX};
use crate::protocol::{Command, ReplyStyle, Request};
use ashlar_types::{BlockDevice, BlockError, BlockOp, BlockRequest, Completions};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

/// What the kernel's buffers take of a client that reads nothing, with room to spare (link.rs keeps ours short). Only what is written
/// beyond this widens the window, byte for byte: it doubles with each round trip.
pub(super) const BUFFERED_BYTES: u64 = 1 << 20;

pub(super) struct Window {
    device: Arc<dyn BlockDevice>,
    flight: Arc<Flight>,
    /// The same, as the device knows it.
    completions: Arc<dyn Completions>,
    style: ReplyStyle,
    first_bytes: u64,
    /// Held while the device is given a request (W2), which never blocks.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// In order of arrival. They have slots, so there are no more than those.
    held: VecDeque<Held>,
    begun_bytes: u64,
    written_bytes: u64,
    is_closed: bool,
}

/// A read, or what is not yet begun of it.
struct Held {
    slot: u32,
    offset: u64,
    len: u32,
    may_fragment: bool,
    /// If some of it is begun.
    slices: Option<Arc<Slices>>,
}

/// How much of the window some replies have.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Answered {
    read_bytes: u64,
    cached_bytes: u64,
}

impl Answered {
    pub fn of(batch: &[Finished]) -> Answered {
        let mut answered = Answered::default();
        for Finished { request, outcome, .. } in batch {
            match (outcome, request.command) {
                (Outcome::Slice(slice), _) => answered.read_bytes += u64::from(slice.len),
                (Outcome::Device(_), Command::Read { .. }) => answered.read_bytes += request.len,
                (Outcome::Device(_), Command::Cache) => {
                    answered.cached_bytes += request.len.min(PAYLOAD_BYTES_MAX.into())
                }
                _ => {}
            }
        }
        answered
    }
}

impl Window {
    pub fn new(device: Arc<dyn BlockDevice>, flight: Arc<Flight>, style: ReplyStyle, first_bytes: usize) -> Window {
        let (completions, first_bytes) = (flight.clone(), first_bytes as u64);
        Window { device, flight, completions, style, first_bytes, state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nobody panics with it")
    }

    /// Whether it is fetched at once, however long it is (W4).
    pub fn is_whole_read(&self, request: &Request) -> bool {
        matches!(request.command, Command::Read { .. }) && !self.style.may_fragment(request)
    }

    pub fn submit(&self, slot: u32, request: &Request, op: BlockOp) {
        let mut state = self.state();
        match (request.command, &op) {
            (command, &BlockOp::Read { offset, len }) => {
                let may_fragment = command != Command::Cache && self.style.may_fragment(request);
                state.held.push_back(Held { slot, offset, len, may_fragment, slices: None });
                return self.go_on(&mut state);
            }
            (Command::Write | Command::Trim | Command::WriteZeroes { .. }, _) if !state.held.is_empty() => {
                let overlaps = |read: &Held| {
                    read.offset < request.offset + request.len && request.offset < read.offset + u64::from(read.len)
                };
                let (before, held): (VecDeque<Held>, _) = state.held.drain(..).partition(overlaps);
                state.held = held;
                before.iter().for_each(|read| self.begin(&mut state, read, read.len));
            }
            (Command::BlockStatus { contexts, .. }, _) => {
                if let Some(above) = contexts.oldest_snapshot(&self.style.contexts) {
                    return self.device.submit_changes(above, BlockRequest { tag: slot.into(), op }, &self.completions);
                }
            }
            _ => {}
        }
        self.device.submit(BlockRequest { tag: slot.into(), op }, &self.completions);
    }

    pub fn on_written(&self, Answered { read_bytes, cached_bytes }: Answered) {
        let bytes = read_bytes + cached_bytes;
        if bytes > 0 {
            let mut state = self.state();
            state.begun_bytes = state.begun_bytes.checked_sub(bytes).expect("W1: what is answered was begun");
            state.written_bytes = state.written_bytes.saturating_add(read_bytes);
            self.go_on(&mut state);
        }
    }

    /// Reads that wait for the client.
    pub fn held(&self) -> usize {
        self.state()
            .held
            .iter()
            .filter(|read| !read.slices.as_ref().is_some_and(|slices| slices.is_at_device()))
            .count()
    }

    /// Nobody writes replies any more. What is held is never read.
    pub fn close(&self) {
        let mut state = self.state();
        state.is_closed = true;
        self.go_on(&mut state);
    }

    fn go_on(&self, state: &mut State) {
        let window = self.first_bytes.saturating_add(state.written_bytes.saturating_sub(BUFFERED_BYTES));
        while let Some(mut read) = state.held.pop_front() {
            if state.is_closed || read.slices.as_ref().is_some_and(|slices| slices.has_failed()) {
                self.give_up(state, &read);
            } else if state.begun_bytes + u64::from(read.len) <= window {
                self.begin(state, &read, read.len);
            } else if state.begun_bytes > 0 {
                return state.held.push_front(read);
            } else if let Some(len) = read.slice_len(window) {
                read.slices.get_or_insert_with(|| Arc::new(Slices::new(self.flight.clone(), read.slot)));
                self.begin(state, &read, len);
                return state.held.push_front(Held {
                    offset: read.offset + u64::from(len),
                    len: read.len - len,
                    ..read
                });
            } else {
                self.begin(state, &read, read.len);
            }
        }
    }

    /// The first `len` bytes of it.
    fn begin(&self, state: &mut State, read: &Held, len: u32) {
        state.begun_bytes += u64::from(len);
        let op = BlockOp::Read { offset: read.offset, len };
        match &read.slices {
            None => self.device.submit(BlockRequest { tag: read.slot.into(), op }, &self.completions),
            Some(slices) => {
                slices.expect(read.offset, len);
                self.device.submit(BlockRequest { tag: read.offset, op }, &(slices.clone() as Arc<dyn Completions>));
            }
        }
    }

    /// Frees its slot. Nobody hears this error: there is no writer, or an earlier one is told (L2).
    fn give_up(&self, state: &mut State, read: &Held) {
        state.begun_bytes += u64::from(read.len);
        match &read.slices {
            None => self.completions.complete(read.slot.into(), Err(BlockError::ShuttingDown)),
            Some(slices) => {
                slices.expect(read.offset, read.len);
                slices.complete(read.offset, Err(BlockError::ShuttingDown));
            }
        }
    }
}

impl Held {
    /// Where to cut it, if at all (W4): between two blocks, so that none is torn by a write or lost as a hole.
    fn slice_len(&self, window: u64) -> Option<u32> {
        let block = u64::from(BLOCK_SIZE_PREFERRED);
        let end = self.offset.saturating_add(window.max(block)) / block * block;
        u32::try_from(end - self.offset).ok().filter(|len| self.may_fragment && *len < self.len)
    }
}
