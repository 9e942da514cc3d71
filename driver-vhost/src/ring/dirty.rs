//! "Migration": the bitmap in which the front end finds the guest pages that the device has written.
//!
//! D1: a page is marked after it is written. The front end clears a mark before it copies the page, so an earlier mark could be lost.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use vm_memory::{GuestAddress, GuestRegionMmap, MmapRegion, VolatileMemory};

/// `VHOST_LOG_PAGE`, which does not depend on the page size of the host or the guest.
const PAGE_BYTES: u64 = 4096;

/// One bit for each page, from guest address 0.
#[derive(Clone, Debug)]
pub struct DirtyLog {
    pub mapping: Arc<GuestRegionMmap>,
}

impl DirtyLog {
    /// Returns the first guest address that has no bit.
    pub fn end(&self) -> u64 {
        (self.mapping.size() as u64).saturating_mul(8 * PAGE_BYTES)
    }

    /// Marks the pages of a range. The part beyond the log is skipped, because a guest can name buffers outside of its memory.
    pub fn mark(&self, GuestAddress(start): GuestAddress, len: u64) {
        let end = start.saturating_add(len).min(self.end());
        if start >= end {
            return;
        }
        let (first, last) = (start / PAGE_BYTES, (end - 1) / PAGE_BYTES);
        let bitmap: &MmapRegion = &self.mapping;
        for index in first / 8..=last / 8 {
            let (lowest, highest) = (first.saturating_sub(index * 8), (last - index * 8).min(7));
            let byte: &AtomicU8 = bitmap.get_atomic_ref(index as usize).expect("the range ends inside the log");
            byte.fetch_or((u8::MAX << lowest) & (u8::MAX >> (7 - highest)), Ordering::Release);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vm_memory::{Bytes, MemoryRegionAddress};

    #[test]
    fn a_range_marks_exactly_the_pages_that_it_touches_inside_the_log() {
        for (start, len, expected) in [
            (5, 0, [0u8, 0, 0]),
            (0, PAGE_BYTES, [1, 0, 0]),
            (8 * PAGE_BYTES - 1, 2, [0x80, 1, 0]),
            (6 * PAGE_BYTES, 12 * PAGE_BYTES + 1, [0xc0, 0xff, 7]),
            (23 * PAGE_BYTES, u64::MAX, [0, 0, 0x80]),
            (24 * PAGE_BYTES, 1, [0, 0, 0]),
        ] {
            let mapping = Arc::new(GuestRegionMmap::from_range(GuestAddress(0), 3, None).expect("memory"));
            let log = DirtyLog { mapping };
            log.mark(GuestAddress(start), len);
            let bitmap: [u8; 3] = log.mapping.read_obj(MemoryRegionAddress(0)).expect("mapped");
            assert_eq!(bitmap, expected, "{len} bytes at {start}");
        }
    }
}
