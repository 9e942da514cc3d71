//! Submits a connection's requests to its device, with a slow start for reads. A read costs its client 28 bytes, but
//! fetching the data takes time and memory from all other clients. So a connection may start only a few reads until it
//! has shown that it consumes their replies.
//!
//! W1: a read starts if it fits into the window beside the started reads whose replies are not yet written, or if there
//!     are no such reads.
//! W2: only reads are deferred. A deferred write might run long after its client has abandoned the connection and
//!     written newer data over another. Deferred reads that overlap a write start before it, regardless of the window.
//! W3: the reader continues meanwhile, so a client may send all its requests before it reads a reply.
//! W4: a read that exceeds the whole window starts in window-sized slices, if its reply may have several chunks. The
//!     window doubles meanwhile, so this adds only a few device requests in a connection's life. Any other read is
//!     fetched whole, because after its reply header an error could be reported only by closing the connection.
//! W5: a cache request counts as a read, but its reply has no data and so does not grow the window.

use super::flight::{Finished, InFlight, Outcome};
use super::slices::Slices;
use crate::protocol::spec::{BLOCK_SIZE_PREFERRED, PAYLOAD_BYTES_MAX};
use crate::protocol::{Command, ReplyStyle, Request};
use ashlar_types::{BlockDevice, BlockError, BlockOp, BlockRequest, Completions};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

/// A generous bound on what the kernel buffers for a client that reads nothing (link.rs keeps the send queue short).
/// Only bytes written beyond this grow the window, byte for byte, so that it doubles with each round trip.
pub(super) const BUFFERED_BYTES: u64 = 1 << 20;

pub(super) struct Window {
    device: Arc<dyn BlockDevice>,
    flight: Arc<InFlight>,
    /// `flight`, as the trait object that the device takes.
    completions: Arc<dyn Completions>,
    style: ReplyStyle,
    initial_bytes: u64,
    /// Stays locked while a request is submitted to the device (W2), which never blocks.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The deferred reads, in order of arrival. Each has a slot, which bounds their number.
    deferred: VecDeque<DeferredRead>,
    started_bytes: u64,
    written_bytes: u64,
    is_closed: bool,
}

/// A read that has not started, or the remainder of a sliced read.
struct DeferredRead {
    slot: u32,
    offset: u64,
    len: u32,
    may_fragment: bool,
    /// Set once the first slice has started.
    slices: Option<Arc<Slices>>,
}

/// The bytes of the window that a batch of replies occupies.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WindowUsage {
    read_bytes: u64,
    cached_bytes: u64,
}

impl WindowUsage {
    pub fn of(batch: &[Finished]) -> WindowUsage {
        let mut usage = WindowUsage::default();
        for Finished { request, outcome, .. } in batch {
            match (outcome, request.command) {
                (Outcome::Slice(slice), _) => usage.read_bytes += u64::from(slice.len),
                (Outcome::Device(_), Command::Read { .. }) => usage.read_bytes += request.len,
                (Outcome::Device(_), Command::Cache) => usage.cached_bytes += request.len.min(PAYLOAD_BYTES_MAX.into()),
                _ => {}
            }
        }
        usage
    }
}

impl Window {
    pub fn new(device: Arc<dyn BlockDevice>, flight: Arc<InFlight>, style: ReplyStyle, initial_bytes: usize) -> Window {
        let (completions, initial_bytes) = (flight.clone(), initial_bytes as u64);
        Window { device, flight, completions, style, initial_bytes, state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panics while holding the lock")
    }

    /// Whether the request is a read that is fetched whole, however long it is (W4).
    pub fn is_whole_read(&self, request: &Request) -> bool {
        matches!(request.command, Command::Read { .. }) && !self.style.may_fragment(request)
    }

    pub fn submit(&self, slot: u32, request: &Request, mut op: BlockOp) {
        let mut state = self.state();
        match (request.command, &mut op) {
            (command, &mut BlockOp::Read { offset, len }) => {
                let may_fragment = command != Command::Cache && self.style.may_fragment(request);
                state.deferred.push_back(DeferredRead { slot, offset, len, may_fragment, slices: None });
                return self.start_deferred(&mut state);
            }
            (Command::Write | Command::Trim | Command::WriteZeroes { .. }, _) if !state.deferred.is_empty() => {
                let overlaps = |read: &DeferredRead| {
                    read.offset < request.offset + request.len && request.offset < read.offset + u64::from(read.len)
                };
                let (before, deferred): (VecDeque<DeferredRead>, _) = state.deferred.drain(..).partition(overlaps);
                state.deferred = deferred;
                before.iter().for_each(|read| self.start(&mut state, read, read.len));
            }
            (Command::BlockStatus { contexts, .. }, BlockOp::Layers { above, .. }) => {
                *above = contexts.oldest_snapshot(&self.style.contexts);
            }
            _ => {}
        }
        self.device.submit(BlockRequest { tag: slot.into(), op }, &self.completions);
    }

    pub fn on_written(&self, WindowUsage { read_bytes, cached_bytes }: WindowUsage) {
        let bytes = read_bytes + cached_bytes;
        if bytes > 0 {
            let mut state = self.state();
            state.started_bytes = state.started_bytes.checked_sub(bytes).expect("a read with a reply was started");
            state.written_bytes = state.written_bytes.saturating_add(read_bytes);
            self.start_deferred(&mut state);
        }
    }

    /// The number of reads that wait for the client to consume replies.
    pub fn deferred(&self) -> usize {
        self.state()
            .deferred
            .iter()
            .filter(|read| !read.slices.as_ref().is_some_and(|slices| slices.is_at_device()))
            .count()
    }

    /// Cancels all deferred reads, because the writer has ended.
    pub fn close(&self) {
        let mut state = self.state();
        state.is_closed = true;
        self.start_deferred(&mut state);
    }

    fn start_deferred(&self, state: &mut State) {
        let window = self.initial_bytes.saturating_add(state.written_bytes.saturating_sub(BUFFERED_BYTES));
        while let Some(mut read) = state.deferred.pop_front() {
            if state.is_closed || read.slices.as_ref().is_some_and(|slices| slices.has_failed()) {
                self.cancel(state, &read);
            } else if state.started_bytes + u64::from(read.len) <= window {
                self.start(state, &read, read.len);
            } else if state.started_bytes > 0 {
                return state.deferred.push_front(read);
            } else if let Some(len) = read.slice_len(window) {
                read.slices.get_or_insert_with(|| Arc::new(Slices::new(self.flight.clone(), read.slot)));
                self.start(state, &read, len);
                return state.deferred.push_front(DeferredRead {
                    offset: read.offset + u64::from(len),
                    len: read.len - len,
                    ..read
                });
            } else {
                self.start(state, &read, read.len);
            }
        }
    }

    /// Submits the first `len` bytes of a read to the device.
    fn start(&self, state: &mut State, read: &DeferredRead, len: u32) {
        state.started_bytes += u64::from(len);
        let op = BlockOp::Read { offset: read.offset, len };
        match &read.slices {
            None => self.device.submit(BlockRequest { tag: read.slot.into(), op }, &self.completions),
            Some(slices) => {
                slices.expect(read.offset, len);
                self.device.submit(BlockRequest { tag: read.offset, op }, &(slices.clone() as Arc<dyn Completions>));
            }
        }
    }

    /// Fails a read in order to free its slot. The client never sees this error: either the writer has ended, or an
    /// earlier error is reported (L2 in slices.rs).
    fn cancel(&self, state: &mut State, read: &DeferredRead) {
        state.started_bytes += u64::from(read.len);
        match &read.slices {
            None => self.completions.complete(read.slot.into(), Err(BlockError::ShuttingDown)),
            Some(slices) => {
                slices.expect(read.offset, read.len);
                slices.complete(read.offset, Err(BlockError::ShuttingDown));
            }
        }
    }
}

impl DeferredRead {
    /// The length of the next slice, if the read is to be sliced (W4). Slices end at block boundaries, so that no block
    /// is torn by a write or missed as a hole.
    fn slice_len(&self, window: u64) -> Option<u32> {
        let block = u64::from(BLOCK_SIZE_PREFERRED);
        let end = self.offset.saturating_add(window.max(block)) / block * block;
        u32::try_from(end - self.offset).ok().filter(|len| self.may_fragment && *len < self.len)
    }
}
