//! Slow start: the way from a connection to its device. Asking for data costs a client 28 bytes, and everybody else the time and the memory
//! to fetch it; so a connection has few reads begun until it has shown that it takes their replies.
//!
//! W1: a read is begun if those that are begun and whose replies are not written leave room for it in the window, or there are none.
//! W2: only reads are held back. A write that waited for the client might be done long after that has given the connection up and
//!     written something newer over another. Reads of what it changes are begun before it, whatever the window says.
//! W3: the reader goes on meanwhile, so a client that sends all its requests before it reads a reply is not stuck.

use crate::protocol::{Command, Request};
use ashlar_types::{BlockDevice, BlockError, BlockOp, BlockRequest, Completions};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

/// What the kernel's buffers take of a client that reads nothing, with room to spare (link.rs keeps ours short). Only what is written
/// beyond this widens the window, byte for byte: it doubles with each round trip.
const BUFFERED_BYTES: u64 = 1 << 20;

pub(super) struct Window {
    device: Arc<dyn BlockDevice>,
    /// The connection's flight, as the device knows it.
    completions: Arc<dyn Completions>,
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

#[derive(Clone, Copy)]
struct Held {
    slot: u32,
    offset: u64,
    len: u32,
}

/// The data that the client is sent for it.
pub(super) fn reply_bytes(request: &Request) -> u64 {
    if matches!(request.command, Command::Read { .. }) { request.len } else { 0 }
}

impl Window {
    pub fn new(device: Arc<dyn BlockDevice>, completions: Arc<dyn Completions>, first_bytes: usize) -> Window {
        Window { device, completions, first_bytes: first_bytes as u64, state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nobody panics with it")
    }

    pub fn submit(&self, slot: u32, request: &Request, op: BlockOp) {
        let mut state = self.state();
        match (request.command, &op) {
            (Command::Read { .. }, &BlockOp::Read { offset, len }) => {
                state.held.push_back(Held { slot, offset, len });
                return self.go_on(&mut state);
            }
            (Command::Write | Command::Trim | Command::WriteZeroes { .. }, _) if !state.held.is_empty() => {
                let overlaps = |read: &Held| {
                    read.offset < request.offset + request.len && request.offset < read.offset + u64::from(read.len)
                };
                let (before, held): (VecDeque<Held>, _) = state.held.drain(..).partition(overlaps);
                state.held = held;
                before.into_iter().for_each(|read| self.begin(&mut state, read));
            }
            _ => {}
        }
        self.device.submit(BlockRequest { tag: slot.into(), op }, &self.completions);
    }

    /// Replies to reads of so many bytes are written.
    pub fn on_written(&self, bytes: u64) {
        if bytes > 0 {
            let mut state = self.state();
            state.begun_bytes = state.begun_bytes.checked_sub(bytes).expect("W1: what is answered was begun");
            state.written_bytes = state.written_bytes.saturating_add(bytes);
            self.go_on(&mut state);
        }
    }

    /// Reads that wait for the client.
    pub fn held(&self) -> usize {
        self.state().held.len()
    }

    /// Nobody writes replies any more. What is held is never read.
    pub fn close(&self) {
        let mut state = self.state();
        state.is_closed = true;
        self.go_on(&mut state);
    }

    fn go_on(&self, state: &mut State) {
        let window = self.first_bytes.saturating_add(state.written_bytes.saturating_sub(BUFFERED_BYTES));
        while let Some(&read) = state.held.front() {
            if state.is_closed {
                // Nobody hears it; it frees the slot.
                self.completions.complete(read.slot.into(), Err(BlockError::ShuttingDown));
            } else if state.begun_bytes == 0 || state.begun_bytes + u64::from(read.len) <= window {
                self.begin(state, read);
            } else {
                return;
            }
            state.held.pop_front();
        }
    }

    fn begin(&self, state: &mut State, Held { slot, offset, len }: Held) {
        state.begun_bytes += u64::from(len);
        self.device.submit(BlockRequest { tag: slot.into(), op: BlockOp::Read { offset, len } }, &self.completions);
    }
}
