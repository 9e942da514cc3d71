//! One split virtqueue (2.7) in a guest's memory, while it runs: takes requests, returns them, and keeps the record of those in between.
//!
//! Q1: a head is returned once for each time that it was made available, also across a reconnect (inflight.rs).
//! Q2: whatever the guest writes, the work and the memory for one request are bounded.

mod chain;
mod dirty;
mod inflight;

pub use chain::Chain;
pub use dirty::DirtyLog;
pub use inflight::{Inflight, InflightRegion};

use crate::protocol::Status;
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use virtio_queue::{Queue, QueueOwnedT, QueueT};
use vm_memory::{Bytes as _, GuestAddress, GuestMemoryError, GuestMemoryMmap};

/// QEMU's largest.
pub const RING_SIZE_MAX: u16 = 1024;
/// 2.7.7.
const AVAIL_F_NO_INTERRUPT: u16 = 1;

/// A queue that can't be served: there is no request to which the fault could be answered.
#[derive(Debug, thiserror::Error)]
pub enum RingError {
    #[error("descriptor {index} is outside of its table")]
    Index { index: u16 },
    #[error("the chain at {head} has a loop, or more than {RING_SIZE_MAX} descriptors")]
    Endless { head: u16 },
    #[error(
        "the chain at {head} has an indirect table that is nested, not the last, or not a whole number of descriptors"
    )]
    Indirect { head: u16 },
    #[error("the chain at {head} has a readable buffer after a writable one")]
    Order { head: u16 },
    #[error("the chain at {head} has no room for a status")]
    NoStatus { head: u16 },
    #[error("the chain at {head} was made available while it was in flight")]
    Twice { head: u16 },
    #[error("the queue is not inside the guest's memory")]
    Outside,
    #[error(transparent)]
    Memory(#[from] GuestMemoryError),
    #[error(transparent)]
    Queue(#[from] virtio_queue::Error),
}

/// Where a queue is, in the guest's addresses.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    pub size: u16,
    pub descriptors: GuestAddress,
    pub available: GuestAddress,
    pub used: GuestAddress,
    /// The next entry of the available ring, as far as the front end knows.
    pub base: u16,
    pub has_event_index: bool,
}

#[derive(Debug)]
pub struct Ring {
    queue: Queue,
    memory: Arc<GuestMemoryMmap>,
    inflight: Option<Inflight>,
    /// Heads that a predecessor took, oldest first.
    inherited: VecDeque<u16>,
    /// By head.
    is_taken: Vec<bool>,
    /// Something was returned since the guest was last interrupted.
    has_news: bool,
    /// Whether the guest was told not to kick.
    is_silenced: bool,
    log: Option<DirtyLog>,
    used_log_address: Option<GuestAddress>,
}

/// Returns the length of a used ring with its flags, index and `avail_event` (2.7.8).
pub fn used_ring_bytes(size: u16) -> u64 {
    6 + 8 * u64::from(size)
}

impl Ring {
    pub fn start(
        memory: Arc<GuestMemoryMmap>,
        layout: Layout,
        mut inflight: Option<Inflight>,
    ) -> Result<Ring, RingError> {
        let mut queue = Queue::new(RING_SIZE_MAX)?;
        queue.try_set_size(layout.size)?;
        queue.try_set_desc_table_address(layout.descriptors)?;
        queue.try_set_avail_ring_address(layout.available)?;
        queue.try_set_used_ring_address(layout.used)?;
        queue.set_event_idx(layout.has_event_index);
        queue.set_ready(true);
        if !queue.is_valid(&*memory) {
            return Err(RingError::Outside);
        }
        let used = queue.used_idx(&*memory, Ordering::Acquire)?.0;
        let inherited = inflight.as_mut().map(|record| record.recover(used)).transpose()?.flatten();
        queue.set_next_used(used);
        // F1. A front end whose back end has died can only guess the base.
        queue.set_next_avail(inherited.as_ref().map_or(layout.base, |heads| used.wrapping_add(heads.len() as u16)));
        let (inherited, is_taken) = (inherited.unwrap_or_default().into(), vec![false; layout.size.into()]);
        Ok(Ring {
            queue,
            memory,
            inflight,
            inherited,
            is_taken,
            has_news: false,
            is_silenced: false,
            log: None,
            used_log_address: None,
        })
    }

    /// Marks later writes in `log`. The used ring is marked as if it were at `used_address`, and not at all without one.
    pub fn set_log(&mut self, log: Option<DirtyLog>, used_address: Option<GuestAddress>) {
        (self.log, self.used_log_address) = (log, used_address);
    }

    /// Marks the whole ring, which is only a few pages.
    fn mark_used_ring(&self) {
        if let (Some(log), Some(address)) = (&self.log, self.used_log_address) {
            log.mark(address, used_ring_bytes(self.queue.size()));
        }
    }

    pub fn memory(&self) -> &GuestMemoryMmap {
        &self.memory
    }

    /// A front end that replaces a region removes it first: until the queue is mapped again, the old table stays.
    pub fn remap(&mut self, memory: &Arc<GuestMemoryMmap>) {
        if self.queue.is_valid(&**memory) {
            self.memory = memory.clone();
        }
    }

    /// The next entry of the available ring.
    pub fn base(&self) -> u16 {
        self.queue.next_avail()
    }

    pub fn has_inherited(&self) -> bool {
        !self.inherited.is_empty()
    }

    /// Whether a successor would find what is not returned.
    pub fn is_recorded(&self) -> bool {
        self.inflight.is_some()
    }

    /// Returns the next request. After `None`, the guest kicks for another one only if `wants_kick` was set.
    pub fn take(&mut self, wants_kick: bool) -> Result<Option<Chain>, RingError> {
        let head = match self.inherited.pop_front() {
            Some(head) => head,
            None => {
                let Some(head) = self.next_head(wants_kick)? else { return Ok(None) };
                match self.is_taken.get(usize::from(head)) {
                    None => return Err(RingError::Index { index: head }),
                    Some(true) => return Err(RingError::Twice { head }),
                    Some(false) => self.inflight.iter_mut().try_for_each(|record| record.mark(head))?,
                }
                head
            }
        };
        self.is_taken[usize::from(head)] = true;
        Chain::walk(&self.memory, self.queue.desc_table(), self.queue.size(), head).map(Some)
    }

    fn next_head(&mut self, wants_kick: bool) -> Result<Option<u16>, RingError> {
        let memory = &*self.memory;
        let mut chain = self.queue.iter(memory)?.next();
        if !wants_kick && !std::mem::replace(&mut self.is_silenced, true) {
            self.queue.disable_notification(memory)?;
            self.mark_used_ring();
        }
        if wants_kick && chain.is_none() {
            self.is_silenced = false;
            let has_more = self.queue.enable_notification(memory)?;
            self.mark_used_ring();
            // What came before the guest saw that it is to kick.
            if has_more {
                chain = self.queue.iter(memory)?.next();
            }
        }
        Ok(chain.map(|chain| chain.head_index()))
    }

    /// Copies as much data as fits into a request's buffers, and returns the number of bytes.
    pub fn fill(&self, chain: &Chain, pieces: &[Bytes]) -> Result<usize, GuestMemoryError> {
        let filled = chain.writable.fill(&self.memory, pieces);
        // A copy that failed may have written a part.
        if let Some(log) = &self.log {
            let written = chain.writable.span(0, pieces.iter().map(Bytes::len).sum());
            written.for_each(|(address, len)| log.mark(address, len as u64));
        }
        filled
    }

    /// `filled`: bytes of data that were written to its buffers.
    pub fn give_back(&mut self, chain: &Chain, status: Status, filled: u32) -> Result<(), RingError> {
        self.memory.write_obj(status as u8, chain.status)?;
        self.log.iter().for_each(|log| log.mark(chain.status, 1));
        self.inflight.iter().try_for_each(|record| record.before_return(chain.head))?;
        self.queue.add_used(&*self.memory, chain.head, filled + 1)?;
        self.mark_used_ring();
        self.inflight.iter().try_for_each(|record| record.after_return(chain.head, self.queue.next_used()))?;
        self.is_taken[usize::from(chain.head)] = false;
        self.has_news = true;
        Ok(())
    }

    /// Whether the guest wants to hear of what was returned since this was last asked (2.7.7.2).
    pub fn wants_interrupt(&mut self) -> Result<bool, RingError> {
        if !std::mem::take(&mut self.has_news) || !self.queue.needs_notification(&*self.memory)? {
            return Ok(false);
        }
        if self.queue.event_idx_enabled() {
            return Ok(true);
        }
        let flags: u16 = self.memory.load(GuestAddress(self.queue.avail_ring()), Ordering::Relaxed)?;
        Ok(u16::from_le(flags) & AVAIL_F_NO_INTERRUPT == 0)
    }
}
