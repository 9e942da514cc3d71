//! The requests that are at the device, of all queues of a worker, and the way by which their completions come back.
//!
//! B1: a worker has at most [`REQUESTS_MAX`] of them, and less than [`BYTES_ENOUGH`] plus one request's data. What else the guest
//!     has made available waits in its own memory.

use crate::ring::Chain;
use ashlar_types::{BlockError, BlockReply, Completions};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Waker;

const REQUESTS_MAX: usize = 1024;
const BYTES_ENOUGH: usize = 32 << 20;

pub type Completion = (u64, Result<BlockReply, BlockError>);

#[derive(Debug)]
pub struct Pending {
    pub queue: usize,
    pub chain: Chain,
    /// Of its data.
    pub bytes: usize,
}

#[derive(Debug, Default)]
pub struct Flight {
    /// By tag.
    slots: Vec<Option<Pending>>,
    free: Vec<usize>,
    bytes: usize,
}

impl Flight {
    pub fn is_empty(&self) -> bool {
        self.slots.len() == self.free.len()
    }

    pub fn has_room(&self) -> bool {
        self.slots.len() - self.free.len() < REQUESTS_MAX && self.bytes < BYTES_ENOUGH
    }

    pub fn has_any_of(&self, queue: usize) -> bool {
        self.slots.iter().flatten().any(|pending| pending.queue == queue)
    }

    /// Gives its tag.
    pub fn insert(&mut self, pending: Pending) -> u64 {
        assert!(self.has_room(), "B1");
        self.bytes += pending.bytes;
        let tag = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.slots[tag] = Some(pending);
        tag as u64
    }

    pub fn remove(&mut self, tag: u64) -> Pending {
        let pending = self.slots[tag as usize].take().expect("a device completes each request once");
        self.free.push(tag as usize);
        self.bytes -= pending.bytes;
        pending
    }
}

/// Bounded by B1.
#[derive(Debug, Default)]
pub struct Inbox {
    state: Mutex<(Vec<Completion>, Option<Waker>)>,
}

impl Inbox {
    fn state(&self) -> MutexGuard<'_, (Vec<Completion>, Option<Waker>)> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The task is running: it needn't be woken before it has collected.
    pub fn attend(&self) {
        self.state().1 = None;
    }

    /// Exchanges what has come for an empty list; the next completion wakes the task.
    pub fn collect(&self, empty: &mut Vec<Completion>, waker: &Waker) {
        let (completions, waiting) = &mut *self.state();
        std::mem::swap(completions, empty);
        *waiting = Some(waker.clone());
    }

    pub fn wake(&self) {
        let waker = self.state().1.take();
        waker.into_iter().for_each(Waker::wake);
    }
}

impl Completions for Inbox {
    fn complete(&self, tag: u64, result: Result<BlockReply, BlockError>) {
        let waker = {
            let (completions, waiting) = &mut *self.state();
            completions.push((tag, result));
            waiting.take()
        };
        waker.into_iter().for_each(Waker::wake);
    }
}
