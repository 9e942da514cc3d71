//! Adds up the data buffers of all subsystems. Nobody waits here: above the limit, each subsystem slows its own queues
//! down, and it looks again at its next event or within a second.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Shares are rounded down to this, so that small requests write nothing that other threads read.
const STEP_BYTES: usize = 1 << 20;

pub(super) struct Memory {
    bytes_max: usize,
    bytes: AtomicUsize,
}

/// One subsystem's part, which is returned when it is dropped.
pub(super) struct Share {
    memory: Arc<Memory>,
    bytes: usize,
}

impl Memory {
    pub fn new(bytes_max: usize) -> Arc<Memory> {
        Arc::new(Memory { bytes_max, bytes: AtomicUsize::new(0) })
    }

    pub fn share(self: &Arc<Self>) -> Share {
        Share { memory: self.clone(), bytes: 0 }
    }
}

impl Share {
    pub fn set(&mut self, bytes: usize) {
        let bytes = bytes / STEP_BYTES * STEP_BYTES;
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes != before {
            // The addition wraps, so this also subtracts.
            self.memory.bytes.fetch_add(bytes.wrapping_sub(before), Relaxed);
        }
    }

    /// Whether all shares together have reached the limit.
    pub fn is_short(&self) -> bool {
        self.memory.bytes.load(Relaxed) >= self.memory.bytes_max
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_short_until_a_share_shrinks_or_ends() {
        let memory = Memory::new(4 * STEP_BYTES);
        let (mut first, mut second) = (memory.share(), memory.share());
        first.set(3 * STEP_BYTES);
        for (bytes, is_short) in [(STEP_BYTES, true), (STEP_BYTES - 1, false), (2 * STEP_BYTES, true)] {
            second.set(bytes);
            assert_eq!([first.is_short(), second.is_short()], [is_short; 2]);
        }
        drop(first);
        assert!(!second.is_short());
    }
}
