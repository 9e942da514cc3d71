//! Payload bytes that connections share, beyond what each has of its own.
//!
//! O1: who has waited longest is served once others have got as many bytes past it as it asks for. So a long request is not overtaken for
//!     ever by short ones.
//! O2: bytes are held by requests that are received, done or answered, never by one that waits for more: what a request
//!     takes, it takes at once. So whoever holds some gives them back, if client and device go on; see `pace` for clients that
//!     don't, `accounts` for devices.
//! O3: until then the shortest request goes first, by powers of two, and of equal ones the newest. A client is found to stall only once it has its bytes: in
//!     the order of arrival, a newcomer would wait for that to be found of each in the queue.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::sync::{Mutex, MutexGuard};
use std::task::{Poll, Waker};

#[derive(Debug)]
pub(super) struct Pool {
    bytes: usize,
    state: Mutex<State>,
}

/// Counts before the length (O3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// It waits with something else that others may wait for.
    First,
    Usual,
}

#[derive(Debug, Default)]
struct State {
    left: usize,
    /// Counts claims: larger is later.
    last_number: u64,
    waiting: BTreeMap<u64, Waiter>,
    /// The same in the order of O3.
    ranked: BTreeSet<(Rank, usize, Reverse<u64>)>,
    /// Given to others since the oldest waiter became that.
    overtaken_bytes: usize,
}

#[derive(Debug)]
struct Waiter {
    rank: Rank,
    bytes: usize,
    waker: Option<Waker>,
}

/// A place in the queue, and then the bytes; given up when dropped.
#[derive(Debug)]
pub(super) struct Claim<'a> {
    pool: &'a Pool,
    number: u64,
    bytes: usize,
}

impl Pool {
    pub fn new(bytes: usize) -> Pool {
        Pool { bytes, state: Mutex::new(State { left: bytes, ..State::default() }) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nobody panics with it")
    }

    /// What there is when nobody has any.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Waits until there are `bytes`, at most all of the pool's, and takes them.
    pub async fn acquire(&self, bytes: usize, rank: Rank) -> Claim<'_> {
        let claim = Claim { pool: self, number: self.state().claim(bytes, rank), bytes };
        poll_fn(|context| match self.state().waiting.get_mut(&claim.number) {
            Some(waiter) => {
                waiter.waker = Some(context.waker().clone());
                Poll::Pending
            }
            None => Poll::Ready(()),
        })
        .await;
        claim
    }

    pub fn give_back(&self, bytes: usize) {
        let mut state = self.state();
        state.left += bytes;
        state.serve();
    }

    /// Whether somebody waits.
    pub fn is_wanted(&self) -> bool {
        !self.state().waiting.is_empty()
    }

    #[cfg(test)]
    pub fn left(&self) -> usize {
        self.state().left
    }
}

impl State {
    fn claim(&mut self, bytes: usize, rank: Rank) -> u64 {
        self.last_number += 1;
        if self.waiting.is_empty() && bytes <= self.left {
            self.left -= bytes;
        } else {
            self.waiting.insert(self.last_number, Waiter { rank, bytes, waker: None });
            self.ranked.insert((rank, bytes.next_power_of_two(), Reverse(self.last_number)));
            self.serve();
        }
        self.last_number
    }

    fn serve(&mut self) {
        while let Some(number) = self.next().filter(|number| self.waiting[number].bytes <= self.left) {
            self.overtaken_bytes += self.waiting[&number].bytes;
            let Waiter { bytes, waker, .. } = self.remove(number).expect("it waits");
            self.left -= bytes;
            if let Some(waker) = waker {
                waker.wake();
            }
        }
    }

    fn next(&self) -> Option<u64> {
        let (oldest, waiter) = self.waiting.first_key_value()?;
        let (_, _, Reverse(shortest)) = self.ranked.first()?;
        Some(if self.overtaken_bytes >= waiter.bytes { *oldest } else { *shortest })
    }

    fn remove(&mut self, number: u64) -> Option<Waiter> {
        let waiter = self.waiting.remove(&number)?;
        self.ranked.remove(&(waiter.rank, waiter.bytes.next_power_of_two(), Reverse(number)));
        if self.waiting.first_key_value().is_none_or(|(oldest, _)| *oldest > number) {
            self.overtaken_bytes = 0;
        }
        Some(waiter)
    }
}

impl Claim<'_> {
    /// The bytes stay taken until they are given back.
    pub fn keep(self) {
        std::mem::forget(self);
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        let mut state = self.pool.state();
        if state.remove(self.number).is_none() {
            state.left += self.bytes;
        }
        state.serve();
    }
}
