//! An OSD on a sparse file, whose host can run out of space before the store does (docs/internals/osd.md#a-full-host).

use super::Osd;
use ashlar_types::BLOCK_BYTES;

impl Osd {
    /// Limits new space credit to `bytes`, so that clients get ENOSPC before the host refuses a write. While `is_short`, free blocks are
    /// discarded without pauses, because only a discard returns their space to the host.
    pub fn set_host_limit(&mut self, bytes: u64, is_short: bool) {
        self.env.credit.set_host_limit(bytes / u64::from(BLOCK_BYTES));
        self.housekeeping.set_host_short(is_short, &mut self.env.store);
    }

    /// The bytes that this OSD may write whatever the limit becomes: granted credit, and the index pages that are due.
    pub fn committed_bytes(&self) -> u64 {
        (self.env.credit.outstanding() + self.env.store.pages_due()) * u64::from(BLOCK_BYTES)
    }
}
