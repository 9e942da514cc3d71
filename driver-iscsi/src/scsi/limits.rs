//! How much one command may ask for: what the Block Limits page tells, and what commands are held to.

use ashlar_types::{BLOCK_BYTES, CHUNK_BYTES};

/// The most that one command reads or writes, in bytes.
pub const TRANSFER_BYTES_MAX: u32 = 32 << 20;

/// COMPARE AND WRITE is atomic within a physical block, and more logical blocks than one may lie in two.
pub(super) const COMPARE_BLOCKS_MAX: u8 = 1;
/// Of an UNMAP, all its ranges together, and of a WRITE SAME: half a gigabyte, so that one command ends soon. A WRITE SAME without a number of blocks would
/// mean the rest of the disk; WSNZ says that there is no such thing.
pub(super) const UNMAP_BYTES_MAX: u32 = 512 << 20;
pub(super) const UNMAP_RANGES_MAX: u32 = 256;
/// Length and alignment of an atomic write. The store keeps a write within a chunk whole; no range that fits these limits lies in two.
pub(super) const ATOMIC_BYTES: u32 = 128 << 10;

/// Hosts are warned when no more than this part of the space behind the disk is left, and again only if more than the other was left meanwhile.
pub(super) const SCARCE_PERCENT: u8 = 20;
pub(super) const PLENTY_PERCENT: u8 = 25;
/// Where the Logical Block Provisioning mode page says so.
pub(super) const THRESHOLD_AT: u8 = 16;

const _: () = assert!(CHUNK_BYTES.is_multiple_of(ATOMIC_BYTES));

/// The Block Limits page behind its header (SBC-4, 6.6.4), for logical blocks of `block_bytes`.
pub(super) fn page(block_bytes: u32) -> Vec<u8> {
    let blocks = |bytes: u32| bytes / block_bytes;
    let mut page = vec![0; 60];
    page[0] = 1; // WSNZ
    page[1] = COMPARE_BLOCKS_MAX;
    page[2..4].copy_from_slice(&(blocks(BLOCK_BYTES) as u16).to_be_bytes());
    let long = [
        (4, blocks(TRANSFER_BYTES_MAX)),
        (8, blocks(CHUNK_BYTES)), // OPTIMAL TRANSFER LENGTH
        (16, blocks(UNMAP_BYTES_MAX)),
        (20, UNMAP_RANGES_MAX),
        (24, blocks(BLOCK_BYTES)),     // OPTIMAL UNMAP GRANULARITY
        (28, 1 << 31),                 // UGAVALID: aligned at block 0
        (36, blocks(UNMAP_BYTES_MAX)), // MAXIMUM WRITE SAME LENGTH
        (40, blocks(ATOMIC_BYTES)),    // MAXIMUM ATOMIC TRANSFER LENGTH
        (44, blocks(ATOMIC_BYTES)),    // ATOMIC ALIGNMENT
        (48, blocks(ATOMIC_BYTES)),    // ATOMIC TRANSFER LENGTH GRANULARITY
    ];
    for (at, value) in long {
        page[at..at + 4].copy_from_slice(&u32::to_be_bytes(value));
    }
    page
}
