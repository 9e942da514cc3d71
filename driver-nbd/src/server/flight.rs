//! The requests of one connection that are under way: from the reader, through the device, to the writer.
//!
//! F1: a slot belongs to one request from `reserve` to the writer's release; its index is the request's tag.
//! F2: at most `requests_max` slots are taken, and `bytes <= bytes_max` unless a single request is longer than that.
//!     Who finds no room waits, and so reads no further: the client's own socket holds it back.
//! F3: a slot completes once, if it is read in slices with the last. Once the writer is gone, that frees it.
//! F4: `own <= OWN_BYTES`, whatever others have under way. All that goes beyond is taken from what connections share;
//!     who finds that empty waits until others give something back (O2), or until the request is one of its own.
//! F5: a read beyond `OWN_BYTES` whose reply must be in one piece is fetched whole before the client can show that it takes it. Until it has
//!     shown that, it needs trust for such a read, of which its export has little. One is enough: the window begins them in turn (W1).
//!
//! One lock per connection, held for a push or a swap; completions come from any thread and never wait for the client.

use super::accounts::Seat;
use super::pace::{Halts, Hold};
use super::pool::Rank;
use super::slices::Slice;
use crate::protocol::spec::{BLOCK_SIZE_PREFERRED, DESCRIPTORS_MAX, PAYLOAD_BYTES_MAX};
use crate::protocol::{Command, Failure, Request};
use ashlar_types::{BlockError, BlockReply, Completions, Extent, LayerExtent};
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::task::{Poll, Waker, ready};

/// How a request ended, or a slice of it.
#[derive(Debug)]
pub(super) enum Outcome {
    Device(Result<BlockReply, BlockError>),
    Refused(Failure),
    Slice(Slice),
}

impl Outcome {
    fn ends(&self, request: &Request) -> bool {
        match self {
            Outcome::Slice(slice) => request.ends_with(slice.offset, slice.len),
            Outcome::Device(_) | Outcome::Refused(_) => true,
        }
    }
}

/// A request that awaits its reply being written.
#[derive(Debug)]
pub(super) struct Finished {
    /// To be freed when it is written; none while further slices follow.
    slot: Option<u32>,
    pub request: Request,
    pub outcome: Outcome,
}

/// Payload bytes that a connection may have under way whatever the others have: a QD of 256 at 4 KiB.
pub(super) const OWN_BYTES: usize = 1 << 20;
/// Who has been served so much of the pool's is at work, and not hurried when others wait: a copy may halt for seconds at its other end, and
/// does not connect again.
const AT_WORK_BYTES: usize = 8 << 20;

#[derive(Debug)]
pub(super) struct Flight {
    requests_max: usize,
    bytes_max: usize,
    seat: Seat,
    state: Mutex<State>,
    /// One of the taken slots waits for its payload, and so is not at the device.
    is_receiving: AtomicBool,
    pub reader_halts: Halts,
    pub writer_halts: Halts,
}

#[derive(Debug, Default)]
struct State {
    slots: Vec<Slot>,
    free: Vec<u32>,
    /// Payload bytes of taken slots: the connection's own, and the pool's.
    own: usize,
    pooled: usize,
    /// Of the export's trust (F5), and the read that it was taken for: the next that was reserved.
    trusted: usize,
    trusted_slot: Option<u32>,
    takes_replies: bool,
    /// Of the pool's, in requests that have been answered.
    served_bytes: usize,
    /// Completed, in that order.
    ready: Vec<(u32, Outcome)>,
    reader_is_done: bool,
    writer_is_gone: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

#[derive(Clone, Copy, Debug)]
enum Slot {
    Free,
    Taken(Entry),
    Completed(Entry),
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    request: Request,
    counted: Counted,
}

/// Where the memory of a request is counted.
#[derive(Clone, Copy, Debug)]
enum Counted {
    Own(usize),
    Pooled(usize),
}

/// Bytes of an extent in a reply, at most, for each context.
const DESCRIPTOR_BYTES: usize = 16;

/// What a request may keep in memory: its payload, in whichever direction, or the extents of its range.
fn memory_bytes(request: &Request) -> usize {
    match request.command {
        Command::Read { .. } | Command::Write | Command::Cache => request.len.min(PAYLOAD_BYTES_MAX.into()) as usize,
        Command::BlockStatus { contexts, by_layers, .. } => {
            let of_device = if by_layers { size_of::<LayerExtent>() } else { size_of::<Extent>() };
            extents_max(request) * (of_device + contexts.count() * DESCRIPTOR_BYTES)
        }
        Command::Flush | Command::Trim | Command::WriteZeroes { .. } | Command::Resize => 0,
    }
}

/// How many extents of a device's answer are kept: a reply has no more, and a device rarely knows smaller ones than blocks.
fn extents_max(request: &Request) -> usize {
    match request.command {
        Command::BlockStatus { one: true, .. } => 1,
        _ => (request.len.div_ceil(BLOCK_SIZE_PREFERRED.into()) + 1).min(DESCRIPTORS_MAX as u64) as usize,
    }
}

impl Flight {
    pub fn new(requests_max: usize, bytes_max: usize, seat: Seat) -> Flight {
        Flight {
            requests_max: requests_max.max(1),
            bytes_max,
            seat,
            state: Mutex::default(),
            is_receiving: AtomicBool::new(false),
            reader_halts: Halts::default(),
            writer_halts: Halts::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nobody panics with it")
    }

    /// Takes a slot, as soon as there is room (F2, F4). Only the reader calls this.
    pub async fn reserve(&self, request: Request) -> Reserved<'_> {
        let bytes = memory_bytes(&request);
        let mut pooled = pin!(self.seat.take(bytes, self.rank(bytes)));
        poll_fn(|context| {
            let mut state = self.state();
            let counted = if !state.has_room(bytes, self) {
                Poll::Pending
            } else if state.own + bytes <= OWN_BYTES {
                Poll::Ready(Counted::Own(bytes))
            } else {
                // From here on there is room until this request takes it, as nobody else reserves: the pool gives nothing
                // to who can't use it at once (O2).
                pooled.as_mut().poll(context).map(Counted::Pooled)
            };
            match counted {
                Poll::Ready(counted) => {
                    let slot = state.take(Entry { request, counted });
                    Poll::Ready(Reserved {
                        flight: self,
                        slot,
                        is_pooled: matches!(counted, Counted::Pooled(_)),
                        is_kept: false,
                    })
                }
                Poll::Pending => {
                    state.reader = Some(context.waker().clone());
                    Poll::Pending
                }
            }
        })
        .await
    }

    /// Of the request that is reserved next (A3).
    fn rank(&self, bytes: usize) -> Rank {
        let has_trust = || {
            let state = self.state();
            state.trusted > 0 && state.trusted_slot.is_none()
        };
        if bytes > OWN_BYTES && has_trust() { Rank::First } else { Rank::Usual }
    }

    /// Before a read that can't be sliced is reserved (F5). Only the reader calls this.
    pub async fn gain_trust(&self, request: &Request) {
        let bytes = memory_bytes(request);
        if bytes <= OWN_BYTES {
            return;
        }
        let mut trust = pin!(self.seat.trust().acquire(bytes, Rank::Usual));
        poll_fn(|context| {
            let mut state = self.state();
            if !state.takes_replies && state.trusted == 0 {
                state.reader = Some(context.waker().clone());
                ready!(trust.as_mut().poll(context)).keep();
                state.trusted = bytes;
            }
            Poll::Ready(())
        })
        .await;
    }

    /// The client has taken more than the kernel's buffers do: it needs no trust from now on.
    pub fn on_replies_taken(&self) {
        let reader = {
            let mut state = self.state();
            state.takes_replies = true;
            state.give_trust_back(&self.seat);
            state.reader.take()
        };
        if let Some(reader) = reader {
            reader.wake();
        }
    }

    fn extents_max(&self, slot: u32) -> usize {
        match self.state().slots.get(slot as usize) {
            Some(Slot::Taken(entry)) => extents_max(&entry.request),
            _ => 0, // and `finish` will say what is wrong
        }
    }

    /// What stays taken while its replies are not.
    pub fn hold(&self) -> Hold {
        let state = self.state();
        let is_trust_wanted = state.trusted > 0 && self.seat.trust().is_wanted();
        match state.pooled {
            _ if is_trust_wanted => Hold::Wanted,
            0 => Hold::Own,
            _ => state.hold_of_pooled(&self.seat),
        }
    }

    pub fn set_receiving(&self, is_receiving: bool) {
        self.is_receiving.store(is_receiving, Ordering::Relaxed);
    }

    /// If not, and the connection is not at rest, it waits for a client. `held`: requests that its window holds back.
    pub fn waits_for_device(&self, held: usize) -> bool {
        let taken = self.state().slots.iter().filter(|slot| matches!(slot, Slot::Taken(_))).count();
        taken > held + usize::from(self.is_receiving.load(Ordering::Relaxed))
    }

    /// No more requests; the writer ends when it has answered all there are.
    pub fn reader_is_done(&self) {
        let writer = {
            let mut state = self.state();
            state.reader_is_done = true;
            state.writer.take()
        };
        if let Some(writer) = writer {
            writer.wake();
        }
    }

    /// Frees the slots of `batch`, whose replies are written, and fills it with what is ready; waits until something is.
    /// An empty batch: there will be nothing more. Only the writer calls this.
    pub async fn next_batch(&self, batch: &mut Vec<Finished>) {
        self.free(batch);
        poll_fn(|context| {
            let mut state = self.state();
            if state.ready.is_empty() {
                if state.reader_is_done && state.taken() == 0 {
                    return Poll::Ready(());
                }
                if !state.writer.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
                    state.writer = Some(context.waker().clone());
                }
                return Poll::Pending;
            }
            let State { slots, ready, .. } = &mut *state;
            for (slot, outcome) in ready.drain(..) {
                let (Slot::Taken(entry) | Slot::Completed(entry)) = slots[slot as usize] else { unreachable!("F3") };
                let slot = outcome.ends(&entry.request).then_some(slot);
                batch.push(Finished { slot, request: entry.request, outcome });
            }
            Poll::Ready(())
        })
        .await;
    }

    fn free(&self, batch: &mut Vec<Finished>) {
        if batch.is_empty() {
            return;
        }
        let reader = {
            let mut state = self.state();
            for slot in batch.iter().filter_map(|finished| finished.slot) {
                let before = state.pooled;
                state.release(slot, &self.seat);
                state.served_bytes = state.served_bytes.saturating_add(before - state.pooled);
            }
            state.reader.take()
        };
        batch.clear();
        if let Some(reader) = reader {
            reader.wake();
        }
    }

    /// Nobody writes replies any more, and those that were on their way are gone with the writer.
    pub fn writer_is_gone(&self) {
        let unwritten = {
            let mut state = self.state();
            state.writer_is_gone = true;
            for slot in 0..u32::try_from(state.slots.len()).expect("a connection has few slots") {
                if let Slot::Completed(_) = state.slots[slot as usize] {
                    state.release(slot, &self.seat);
                }
            }
            std::mem::take(&mut state.ready)
        };
        drop(unwritten);
    }

    /// The request has ended, or a slice of it; its reply may be written.
    pub fn finish(&self, slot: u32, outcome: Outcome) {
        let writer = {
            let mut state = self.state();
            let Some(Slot::Taken(entry)) = state.slots.get(slot as usize).copied() else {
                panic!("F3: a device completed request {slot}, which it does not have");
            };
            match (state.writer_is_gone, outcome.ends(&entry.request)) {
                (true, true) => return state.release(slot, &self.seat),
                (true, false) => return,
                (false, true) => state.slots[slot as usize] = Slot::Completed(entry),
                (false, false) => {}
            }
            state.ready.push((slot, outcome));
            state.writer.take()
        };
        if let Some(writer) = writer {
            writer.wake();
        }
    }
}

impl State {
    fn taken(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    fn hold_of_pooled(&self, seat: &Seat) -> Hold {
        if self.served_bytes < AT_WORK_BYTES && seat.is_wanted() { Hold::Wanted } else { Hold::Shared }
    }

    fn has_room(&self, bytes: usize, limits: &Flight) -> bool {
        let before = self.own + self.pooled;
        self.taken() < limits.requests_max && (before == 0 || before + bytes <= limits.bytes_max)
    }

    fn take(&mut self, entry: Entry) -> u32 {
        match entry.counted {
            Counted::Own(bytes) => self.own += bytes,
            Counted::Pooled(bytes) => self.pooled += bytes,
        }
        assert!(self.own <= OWN_BYTES, "F4");
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot::Free);
            u32::try_from(self.slots.len() - 1).expect("a connection has few slots")
        });
        assert!(matches!(self.slots[slot as usize], Slot::Free), "F1");
        self.slots[slot as usize] = Slot::Taken(entry);
        if self.trusted > 0 {
            self.trusted_slot.get_or_insert(slot);
        }
        slot
    }

    fn release(&mut self, slot: u32, seat: &Seat) {
        let slot_was = std::mem::replace(&mut self.slots[slot as usize], Slot::Free);
        let (Slot::Taken(entry) | Slot::Completed(entry)) = slot_was else { panic!("F1: slot {slot} is free") };
        match entry.counted {
            Counted::Own(bytes) => self.own -= bytes,
            Counted::Pooled(bytes) => {
                self.pooled -= bytes;
                seat.give_back(bytes);
            }
        }
        // It may have failed, so that there was nothing to take.
        if self.trusted_slot == Some(slot) {
            self.give_trust_back(seat);
        }
        self.free.push(slot);
    }

    fn give_trust_back(&mut self, seat: &Seat) {
        self.trusted_slot = None;
        seat.trust().give_back(std::mem::take(&mut self.trusted));
    }
}

/// A slot whose request isn't at the device yet. Dropped, it is free again: the payload never came, there will be no reply.
#[derive(Debug)]
pub(super) struct Reserved<'a> {
    flight: &'a Flight,
    slot: u32,
    is_pooled: bool,
    is_kept: bool,
}

impl Reserved<'_> {
    /// What stays taken while its payload does not come. The connection's other requests go on without that.
    pub fn hold(&self) -> Hold {
        if self.is_pooled { self.flight.state().hold_of_pooled(&self.flight.seat) } else { Hold::Own }
    }

    /// The slot, which completes (F3).
    pub fn keep(mut self) -> u32 {
        self.is_kept = true;
        self.slot
    }
}

impl Drop for Reserved<'_> {
    fn drop(&mut self) {
        if !self.is_kept {
            self.flight.state().release(self.slot, &self.flight.seat);
        }
    }
}

impl Drop for Flight {
    /// The last requests of a connection that broke off end with it.
    fn drop(&mut self) {
        let mut state = self.state();
        self.seat.give_back(state.pooled);
        state.give_trust_back(&self.seat);
    }
}

impl Completions for Flight {
    fn complete(&self, tag: u64, mut result: Result<BlockReply, BlockError>) {
        let slot = u32::try_from(tag).expect("F1: tags are slots");
        // "The server MAY return less data than requested": no more than was reserved.
        match &mut result {
            Ok(BlockReply::Extents(extents)) => {
                extents.truncate(self.extents_max(slot));
                extents.shrink_to_fit();
            }
            Ok(BlockReply::Layers(extents)) => {
                extents.truncate(self.extents_max(slot));
                extents.shrink_to_fit();
            }
            _ => {}
        }
        self.finish(slot, Outcome::Device(result));
    }
}

#[cfg(test)]
mod tests;
