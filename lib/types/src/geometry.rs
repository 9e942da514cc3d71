//! Blocks, chunks and how a byte range of a chunk falls onto its blocks.

use serde::{Deserialize, Serialize};

/// The unit of checksums, of sharing and of allocation, in bytes.
pub const BLOCK_BYTES: u32 = 4096;
/// The unit of placement and of versions, in bytes.
pub const CHUNK_BYTES: u32 = 4 << 20;
/// Layers of one stack: what a top layer does not have is looked for in each layer below it.
pub const STACK_LAYERS_MAX: usize = 1024;
pub const BLOCKS_PER_CHUNK: u32 = CHUNK_BYTES / BLOCK_BYTES;
/// The smallest unit that a guest may write, in bytes.
pub const SECTOR_BYTES: u32 = 512;

/// A block of a chunk, `0..BLOCKS_PER_CHUNK`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct BlockIndex(pub u16);

/// A run of neighbouring blocks of one chunk; never empty, never past the chunk's end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BlockRange {
    first: u16,
    count: u16,
}

impl BlockRange {
    /// `None` unless `1 <= count` and the run ends within the chunk.
    #[inline]
    pub fn new(first: BlockIndex, count: u16) -> Option<BlockRange> {
        let end = u32::from(first.0) + u32::from(count);
        (count > 0 && end <= BLOCKS_PER_CHUNK).then_some(BlockRange { first: first.0, count })
    }

    /// The blocks that hold the bytes `offset..offset + len` of a chunk; `None` where that is empty or past its end.
    #[inline]
    pub fn covering(offset: u32, len: u32) -> Option<BlockRange> {
        let end = offset.checked_add(len)?;
        if len == 0 || end > CHUNK_BYTES {
            return None;
        }
        let first = offset / BLOCK_BYTES;
        let last = (end - 1) / BLOCK_BYTES;
        BlockRange::new(BlockIndex(u16::try_from(first).ok()?), u16::try_from(last - first + 1).ok()?)
    }

    /// All blocks of a chunk.
    pub const WHOLE: BlockRange = BlockRange { first: 0, count: BLOCKS_PER_CHUNK as u16 };

    #[inline]
    pub fn first(self) -> BlockIndex {
        BlockIndex(self.first)
    }

    #[inline]
    pub fn count(self) -> u16 {
        self.count
    }

    /// One past the last block's index.
    #[inline]
    pub fn end(self) -> u16 {
        self.first + self.count
    }

    #[inline]
    pub fn bytes(self) -> u32 {
        u32::from(self.count) * BLOCK_BYTES
    }

    /// The offset of its first byte in the chunk.
    #[inline]
    pub fn byte_offset(self) -> u32 {
        u32::from(self.first) * BLOCK_BYTES
    }

    #[inline]
    pub fn overlaps(self, other: BlockRange) -> bool {
        self.first < other.end() && other.first < self.end()
    }

    #[inline]
    pub fn contains(self, block: BlockIndex) -> bool {
        self.first <= block.0 && block.0 < self.end()
    }

    #[inline]
    pub fn iter(self) -> impl Iterator<Item = BlockIndex> {
        (self.first..self.end()).map(BlockIndex)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_blocks_are_covered_whole() {
        let range = BlockRange::covering(4095, 2).expect("inside the chunk");
        assert_eq!((range.first().0, range.count()), (0, 2));
        assert!(BlockRange::covering(CHUNK_BYTES - 1, 2).is_none());
        assert!(BlockRange::covering(0, 0).is_none());
    }
}
