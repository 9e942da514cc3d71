//! Feature bits (5.2.3, 6) and the configuration space (5.2.4).

use super::SECTOR_BYTES;
use ashlar_types::{BLOCK_BYTES, SectorSize};

const SIZE_MAX: u64 = 1 << 1;
const SEG_MAX: u64 = 1 << 2;
const RO: u64 = 1 << 5;
const BLK_SIZE: u64 = 1 << 6;
const FLUSH: u64 = 1 << 9;
const TOPOLOGY: u64 = 1 << 10;
const CONFIG_WCE: u64 = 1 << 11;
const MQ: u64 = 1 << 12;
const DISCARD: u64 = 1 << 13;
const WRITE_ZEROES: u64 = 1 << 14;
const RING_INDIRECT_DESC: u64 = 1 << 28;
pub const RING_EVENT_IDX: u64 = 1 << 29;
const VERSION_1: u64 = 1 << 32;

/// Of every disk.
const FEATURES: u64 = SIZE_MAX
    | SEG_MAX
    | BLK_SIZE
    | FLUSH
    | TOPOLOGY
    | CONFIG_WCE
    | MQ
    | DISCARD
    | WRITE_ZEROES
    | RING_INDIRECT_DESC
    | RING_EVENT_IDX
    | VERSION_1;

/// QEMU asks for a queue for each virtual processor, and doesn't start if there are fewer. vhost-user numbers them with a byte.
pub const QUEUES_MAX: u16 = 256;

/// With the header and the status they fit into QEMU's default queue of 128, also without indirect descriptors.
const SEGMENTS_MAX: u32 = 126;
const SEGMENT_BYTES_MAX: u32 = 256 << 10;
/// Of a read or a write. Only this is enforced: firmware sends what the two above allow in one segment.
pub const DATA_BYTES_MAX: u32 = 32 << 20;
const _: () = assert!(SEGMENTS_MAX * SEGMENT_BYTES_MAX <= DATA_BYTES_MAX);
pub const DISCARD_SECTORS_MAX: u32 = 1 << 21;
/// Zeroes that keep their space cost what a write does.
pub const ZEROES_SECTORS_MAX: u32 = DATA_BYTES_MAX / SECTOR_BYTES as u32;

const WRITEBACK_AT: usize = 32;
/// "Virtio device config space": the most that a front end may ask for. Fields of features that are not offered read as zero.
const SPACE_BYTES: usize = 256;

/// The disk as the guest is told of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Config {
    /// Bytes.
    pub size: u64,
    /// The logical block size. Positions in requests are in units of 512 bytes all the same.
    pub sector_size: SectorSize,
    pub read_only: bool,
    /// Whether the guest takes the disk for one with a volatile cache, and so sends flushes. A completed write is durable either way.
    pub writeback: bool,
}

impl Config {
    pub fn features(&self) -> u64 {
        if self.read_only { FEATURES | RO } else { FEATURES }
    }

    /// `None` if that is not inside the space.
    pub fn read(&self, offset: usize, len: usize) -> Option<Vec<u8>> {
        let block_sectors = BLOCK_BYTES / SECTOR_BYTES as u32;
        let logical_blocks = BLOCK_BYTES / self.sector_size.bytes();
        let mut space = [0; SPACE_BYTES];
        let mut put = |at: usize, bytes: &[u8]| space[at..at + bytes.len()].copy_from_slice(bytes);
        put(0, &(self.size / SECTOR_BYTES).to_le_bytes()); // capacity
        put(8, &SEGMENT_BYTES_MAX.to_le_bytes()); // size_max
        put(12, &SEGMENTS_MAX.to_le_bytes()); // seg_max
        put(20, &self.sector_size.bytes().to_le_bytes()); // blk_size
        put(24, &[logical_blocks.ilog2() as u8]); // physical_block_exp
        put(26, &(logical_blocks as u16).to_le_bytes()); // min_io_size
        put(WRITEBACK_AT, &[self.writeback.into()]);
        put(34, &QUEUES_MAX.to_le_bytes()); // num_queues
        put(36, &DISCARD_SECTORS_MAX.to_le_bytes()); // max_discard_sectors
        put(40, &1u32.to_le_bytes()); // max_discard_seg
        put(44, &block_sectors.to_le_bytes()); // discard_sector_alignment
        put(48, &ZEROES_SECTORS_MAX.to_le_bytes()); // max_write_zeroes_sectors
        put(52, &1u32.to_le_bytes()); // max_write_zeroes_seg
        put(56, &[1]); // write_zeroes_may_unmap
        space.get(offset..offset.checked_add(len)?).map(<[u8]>::to_vec)
    }

    /// Says whether that could be written: `writeback` is the only field that can.
    pub fn write(&mut self, offset: usize, bytes: &[u8]) -> bool {
        let (WRITEBACK_AT, [writeback]) = (offset, bytes) else { return false };
        self.writeback = *writeback != 0;
        true
    }
}
