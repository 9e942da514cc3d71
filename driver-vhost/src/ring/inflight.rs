//! "Inflight I/O tracking": which requests are taken and not yet returned, in memory that the front end keeps for our successor.
//! The used ring can't tell, since requests complete in any order.
//!
//! F1: heads are marked in the order of the available ring, so the next entry to take is the used index plus the number of marks.
//! F2: a head is named in `last_batch_head` before it is returned, and unmarked before `used_idx` follows the ring's. So wherever a
//!     process dies, its successor finds each request either marked or returned.
//! The layout is the specification's for split queues, version 1, with batches of one.

use super::RING_SIZE_MAX;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Release};
use vm_memory::{AtomicAccess, Bytes, GuestMemoryError, GuestRegionMmap, MemoryRegionAddress};

const VERSION: u16 = 1;

// QueueRegionSplit.
const VERSION_AT: u64 = 8;
const DESC_NUM_AT: u64 = 10;
const LAST_BATCH_HEAD_AT: u64 = 12;
const USED_IDX_AT: u64 = 14;
const HEADER_BYTES: u64 = 16;
// DescStateSplit.
const INFLIGHT_AT: u64 = 0;
const COUNTER_AT: u64 = 8;
const ENTRY_BYTES: u64 = 16;
const QUEUE_ALIGN: u64 = 64;

/// The records of all queues of a device.
///
/// QEMU 10.0.13 asks for records of its `queue-size`, but lets the guest set up larger queues. So the records that were
/// asked for are followed by spare ones of the largest size. Regions of older gateways lack them, and are otherwise alike.
#[derive(Debug)]
pub struct InflightRegion {
    pub mapping: Arc<GuestRegionMmap>,
    pub queues: u16,
    pub queue_size: u16,
}

impl InflightRegion {
    pub fn bytes(queues: u16, queue_size: u16) -> u64 {
        u64::from(queues) * (HEADER_BYTES + u64::from(queue_size) * ENTRY_BYTES).next_multiple_of(QUEUE_ALIGN)
    }

    pub fn bytes_with_spares(queues: u16, queue_size: u16) -> u64 {
        InflightRegion::bytes(queues, queue_size) + InflightRegion::bytes(queues, RING_SIZE_MAX)
    }

    /// `None` if it has no room for such a queue.
    pub fn record(&self, queue: u16, size: u16) -> Option<Inflight> {
        let base = match size <= self.queue_size {
            true => InflightRegion::bytes(queue, self.queue_size),
            false => InflightRegion::bytes(self.queues, self.queue_size) + InflightRegion::bytes(queue, RING_SIZE_MAX),
        };
        let fits = queue < self.queues && size <= RING_SIZE_MAX && base + entry(size) <= self.mapping.size() as u64;
        fits.then(|| Inflight { mapping: self.mapping.clone(), base, size, counter: 0 })
    }
}

/// The record of one queue.
#[derive(Debug)]
pub struct Inflight {
    mapping: Arc<GuestRegionMmap>,
    base: u64,
    size: u16,
    /// Orders the marks.
    counter: u64,
}

impl Inflight {
    /// The heads that were taken and not returned, oldest first; `None` if the record is new. `used`: the index of the used ring.
    pub fn recover(&mut self, used: u16) -> Result<Option<Vec<u16>>, GuestMemoryError> {
        if self.load::<u16>(VERSION_AT)? == 0 {
            self.store(DESC_NUM_AT, self.size)?;
            self.store(USED_IDX_AT, used)?;
            self.store(VERSION_AT, VERSION)?;
            return Ok(None);
        }
        if self.load::<u16>(USED_IDX_AT)? != used {
            self.after_return(self.load(LAST_BATCH_HEAD_AT)?, used)?;
        }
        let mut marked: Vec<(u64, u16)> = Vec::new();
        for head in 0..self.size {
            if self.load::<u8>(entry(head) + INFLIGHT_AT)? != 0 {
                marked.push((self.load(entry(head) + COUNTER_AT)?, head));
            }
        }
        marked.sort_unstable();
        self.counter = marked.last().map_or(0, |(counter, _)| counter.wrapping_add(1));
        Ok(Some(marked.into_iter().map(|(_, head)| head).collect()))
    }

    pub fn mark(&mut self, head: u16) -> Result<(), GuestMemoryError> {
        self.store(entry(head) + COUNTER_AT, self.counter)?;
        self.counter = self.counter.wrapping_add(1);
        self.store(entry(head) + INFLIGHT_AT, 1u8)
    }

    pub fn before_return(&self, head: u16) -> Result<(), GuestMemoryError> {
        self.store(LAST_BATCH_HEAD_AT, head)
    }

    pub fn after_return(&self, head: u16, used: u16) -> Result<(), GuestMemoryError> {
        self.store(entry(head) + INFLIGHT_AT, 0u8)?;
        self.store(USED_IDX_AT, used)
    }

    fn load<T: AtomicAccess>(&self, at: u64) -> Result<T, GuestMemoryError> {
        self.mapping.load(MemoryRegionAddress(self.base + at), Acquire)
    }

    /// Not before any earlier store: F2.
    fn store<T: AtomicAccess>(&self, at: u64, value: T) -> Result<(), GuestMemoryError> {
        self.mapping.store(value, MemoryRegionAddress(self.base + at), Release)
    }
}

fn entry(head: u16) -> u64 {
    HEADER_BYTES + u64::from(head) * ENTRY_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use vm_memory::GuestAddress;

    fn region() -> InflightRegion {
        let bytes = InflightRegion::bytes(2, 8) as usize;
        let mapping = GuestRegionMmap::from_range(GuestAddress(0), bytes, None).expect("memory");
        InflightRegion { mapping: Arc::new(mapping), queues: 2, queue_size: 8 }
    }

    #[test]
    fn a_request_is_either_marked_or_returned_wherever_its_return_is_cut_off() {
        for steps in 0..=4 {
            let region = region();
            let mut record = region.record(1, 8).expect("room");
            let mut used = u16::MAX;
            assert_eq!(record.recover(used).expect("mapped"), None);
            [5, 2, 7].into_iter().try_for_each(|head| record.mark(head)).expect("mapped");
            for step in 0..steps {
                match step {
                    0 => record.before_return(2).expect("mapped"),
                    1 => used = 0,
                    2 => record.store(entry(2) + INFLIGHT_AT, 0u8).expect("mapped"),
                    _ => record.after_return(2, used).expect("mapped"),
                }
            }
            let mut left = if steps < 2 { vec![5, 2, 7] } else { vec![5, 7] };
            let mut successor = region.record(1, 8).expect("room");
            assert_eq!(successor.recover(used).expect("mapped"), Some(left.clone()), "after {steps} steps");
            successor.mark(0).expect("mapped");
            left.push(0);
            assert_eq!(region.record(1, 8).expect("room").recover(used).expect("mapped"), Some(left));
            assert_eq!(region.record(0, 8).expect("room").recover(0).expect("mapped"), None, "the other queue");
        }
    }

    #[test]
    fn there_is_no_record_for_a_queue_that_the_region_was_not_made_for() {
        assert!(region().record(2, 8).is_none());
        assert!(region().record(0, 16).is_none());
    }
}
