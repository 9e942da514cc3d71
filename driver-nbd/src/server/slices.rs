//! A read that is longer than its connection's window, on its way back from the device in several slices.
//!
//! L1: the writer gets the slices in the order of their offsets. So the chunk that ends with the request is the final one, and the
//!     slot completes when the device has nothing of it any more (A1).
//! L2: after a slice that failed, all have its error. The last one tells it: an error chunk may follow data chunks, and nothing
//!     may follow `NBD_REPLY_FLAG_DONE` ("Structured reply chunk message").

use super::flight::{InFlight, Outcome};
use ashlar_types::{BlockError, BlockReply, Completions};
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

#[derive(Debug)]
pub(super) struct Slice {
    pub offset: u64,
    pub len: u32,
    pub data: Result<Vec<Bytes>, BlockError>,
}

/// The tag of a slice is its offset.
pub(super) struct Slices {
    flight: Arc<InFlight>,
    slot: u32,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// In order. Two at most: one that the window had room for, and the rest if a write needs it begun (W2).
    begun: VecDeque<Begun>,
    error: Option<BlockError>,
}

struct Begun {
    offset: u64,
    len: u32,
    answer: Option<Result<Vec<Bytes>, BlockError>>,
}

impl Slices {
    pub fn new(flight: Arc<InFlight>, slot: u32) -> Slices {
        Slices { flight, slot, state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nobody panics with it")
    }

    /// The next slice, which is to be completed once.
    pub fn expect(&self, offset: u64, len: u32) {
        self.state().begun.push_back(Begun { offset, len, answer: None });
    }

    pub fn is_at_device(&self) -> bool {
        !self.state().begun.is_empty()
    }

    pub fn has_failed(&self) -> bool {
        self.state().error.is_some()
    }
}

impl Completions for Slices {
    fn complete(&self, tag: u64, result: Result<BlockReply, BlockError>) {
        let answer = result.map(|reply| match reply {
            BlockReply::Data(data) => data,
            reply => panic!("a device answered a read with {reply:?}"),
        });
        // Held until the flight has them (L1).
        let mut state = self.state();
        let begun = state.begun.iter_mut().find(|begun| begun.offset == tag);
        begun.expect("a device completes what it was given").answer = Some(answer);
        while let Some(answer) = state.begun.front_mut().and_then(|first| first.answer.take()) {
            let Begun { offset, len, .. } = state.begun.pop_front().expect("it had the answer");
            let data = state.error.clone().map_or(answer, Err);
            state.error = data.as_ref().err().cloned();
            self.flight.finish(self.slot, Outcome::Slice(Slice { offset, len, data }));
        }
    }
}
