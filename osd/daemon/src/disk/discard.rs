//! Discards on a block device (TRIM, UNMAP, Deallocate).
//!
//! JUSTIFICATION for unsafe code here: only an ioctl discards before Linux 6.12, and rustix has no safe wrapper for it. Punching a hole,
//! which is safe, makes a block device write zeroes instead.
#![allow(unsafe_code)]

use super::Disk;
use rustix::ioctl::{Opcode, Setter, ioctl, opcode};
use std::io;

/// `_IO(0x12, 119)` in linux/fs.h.
const BLKDISCARD: Opcode = opcode::none(0x12, 119);

impl Disk {
    /// Discards a range, counted from the start of the block device, and waits for it. The range may read as anything afterwards.
    /// A device without discards answers EOPNOTSUPP, and nothing is written to it.
    pub(crate) fn discard_blocks(&self, at: u64, len: u64) -> io::Result<()> {
        assert!(self.is_block_device, "the ioctl means something else for other files");
        // SAFETY: on a block device, BLKDISCARD reads two u64 (offset and length) through its argument and writes no memory.
        // JUSTIFICATION: see the header.
        let discard = || unsafe { ioctl(&*self.file, Setter::<BLKDISCARD, [u64; 2]>::new([at, len])) };
        Ok(rustix::io::retry_on_intr(discard)?)
    }
}
