//! Descriptor chains (2.7.5): the buffers of one request. Each descriptor is read once, so a guest that changes it later changes nothing.
//!
//! `virtio_queue::DescriptorChain` can't begin at a head that a predecessor took, and ends a faulty chain as it does a whole one.

use super::{RING_SIZE_MAX, RingError};
use bytes::Bytes;
use smallvec::SmallVec;
use virtio_queue::desc::split::Descriptor;
use vm_memory::{Bytes as _, GuestAddress, GuestMemoryError, GuestMemoryMmap};

const DESCRIPTOR_BYTES: u32 = 16;
/// A chain is no longer than its queue (2.7.5.3.1); but Linux goes by `seg_max` in indirect tables, however short the queue is.
const CHAIN_MAX: usize = RING_SIZE_MAX as usize;

#[derive(Debug)]
pub struct Chain {
    pub head: u16,
    pub readable: Buffers,
    /// Without the status.
    pub writable: Buffers,
    /// The last byte that the device may write.
    pub status: GuestAddress,
    /// How many were read.
    pub descriptors: usize,
}

/// Ranges of the guest's addresses, as one run of bytes. Whether there is memory behind them shows when they are used.
#[derive(Debug, Default)]
pub struct Buffers {
    /// None is empty, or reaches beyond the last address. A small request has one for its data, and one for its header or status.
    parts: SmallVec<(u64, u32), 2>,
}

impl Chain {
    pub fn walk(memory: &GuestMemoryMmap, mut table: u64, size: u16, head: u16) -> Result<Chain, RingError> {
        let (mut readable, mut writable) = (Buffers::default(), Buffers::default());
        let (mut index, mut entries, mut is_indirect) = (head, u32::from(size), false);
        for descriptors in 1..=CHAIN_MAX + 1 {
            if u32::from(index) >= entries {
                return Err(RingError::Index { index });
            }
            // The table's end is an address: the queue has checked its own, and an indirect one is checked below.
            let at = table + u64::from(index) * u64::from(DESCRIPTOR_BYTES);
            let descriptor: Descriptor = memory.read_obj(GuestAddress(at))?;
            let (address, len) = (descriptor.addr().0, descriptor.len());
            address.checked_add(len.into()).ok_or(GuestMemoryError::GuestAddressOverflow)?;
            if descriptor.refers_to_indirect_table() {
                if is_indirect || descriptor.has_next() || !len.is_multiple_of(DESCRIPTOR_BYTES) {
                    return Err(RingError::Indirect { head });
                }
                (table, index, entries, is_indirect) = (address, 0, len / DESCRIPTOR_BYTES, true);
                continue;
            }
            match descriptor.is_write_only() {
                _ if len == 0 => {}
                true => writable.parts.push((address, len)),
                false if writable.is_empty() => readable.parts.push((address, len)),
                false => return Err(RingError::Order { head }),
            }
            if !descriptor.has_next() {
                let status = writable.split_last_byte().ok_or(RingError::NoStatus { head })?;
                return Ok(Chain { head, readable, writable, status, descriptors });
            }
            index = descriptor.next();
        }
        Err(RingError::Endless { head })
    }
}

impl Buffers {
    pub fn len(&self) -> u64 {
        self.parts.iter().map(|(_, len)| u64::from(*len)).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    fn split_last_byte(&mut self) -> Option<GuestAddress> {
        let (address, len) = self.parts.pop()?;
        if len > 1 {
            self.parts.push((address, len - 1));
        }
        Some(GuestAddress(address + u64::from(len - 1)))
    }

    /// What they have of `len` bytes that begin `skip` bytes into them.
    pub(super) fn span(&self, mut skip: usize, mut len: usize) -> impl Iterator<Item = (GuestAddress, usize)> {
        self.parts.iter().filter_map(move |&(address, part)| {
            let skipped = skip.min(part as usize);
            let taken = len.min(part as usize - skipped);
            (skip, len) = (skip - skipped, len - taken);
            (taken > 0).then_some((GuestAddress(address + skipped as u64), taken))
        })
    }

    /// Their first bytes, as many as there are.
    pub fn read_into(&self, memory: &GuestMemoryMmap, into: &mut [u8]) -> Result<(), GuestMemoryError> {
        let mut at = 0;
        for (address, len) in self.span(0, into.len()) {
            memory.read_slice(&mut into[at..at + len], address)?;
            at += len;
        }
        Ok(())
    }

    /// A copy, since checksums are computed of it while the guest may go on changing its pages.
    pub fn copy(&self, memory: &GuestMemoryMmap, skip: usize, len: usize) -> Result<Bytes, GuestMemoryError> {
        let mut data = Vec::with_capacity(len);
        for (address, len) in self.span(skip, len) {
            memory.write_all_volatile_to(address, &mut data, len)?;
        }
        Ok(data.into())
    }

    /// Fills them from their beginning with as much as fits; says how many bytes that were.
    pub fn fill(&self, memory: &GuestMemoryMmap, pieces: &[Bytes]) -> Result<usize, GuestMemoryError> {
        let mut filled = 0;
        for piece in pieces {
            let mut at = 0;
            for (address, len) in self.span(filled, piece.len()) {
                memory.write_slice(&piece[at..at + len], address)?;
                at += len;
            }
            filled += at;
        }
        Ok(filled)
    }
}
