//! Volumes that keep to a few PGs, so that those can follow their gateway (docs/internals/locality.md).

use crate::{CHUNK_BYTES, ChunkIndex, PoolId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The longest delay of a pool's rule, in seconds.
pub const DELAY_MAX: u64 = 24 * 60 * 60;

/// The pools whose PGs follow their volumes' gateways, each with the seconds that a volume must have stayed on a host
/// before a copy moves there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalPools(pub BTreeMap<PoolId, u64>);

/// The upper 43 bits of a slice's key. Other keys are hashes, of which one in 2^43 begins like that.
const MARK: u64 = 0x6c6f_6361_6c21_0000 >> MARK_SHIFT;
const MARK_SHIFT: u32 = 21;
const REACH_SHIFT: u32 = 16;

/// Consecutive PGs that hold the first chunks of a volume. Data on disks depends on this encoding, so it never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Slice {
    /// The first PG in a pool of 65,536, plus half of the width, so that the lowest bit that is set gives the width.
    middle: u16,
    /// The first 2^reach chunks lie in the slice, and the others all over the pool.
    reach: u8,
}

impl Slice {
    pub const WIDTH_MIN: u32 = 2;
    pub const WIDTH_MAX: u32 = 1 << 15;

    /// `width` and `chunks` are powers of two. `first` is rounded down to a multiple of the width.
    pub fn new(first: u16, width: u32, chunks: u32) -> Slice {
        assert!(width.is_power_of_two() && (Slice::WIDTH_MIN..=Slice::WIDTH_MAX).contains(&width));
        assert!(chunks.is_power_of_two());
        Slice { middle: (first & !(width as u16 - 1)) | (width / 2) as u16, reach: chunks.ilog2() as u8 }
    }

    #[inline]
    pub fn of_key(key: u64) -> Option<Slice> {
        (key >> MARK_SHIFT == MARK && key as u16 != 0)
            .then_some(Slice { middle: key as u16, reach: (key >> REACH_SHIFT) as u8 & 31 })
    }

    /// The volume's placement key.
    pub fn key(self) -> u64 {
        MARK << MARK_SHIFT | u64::from(self.reach) << REACH_SHIFT | u64::from(self.middle)
    }

    pub fn width(self) -> u32 {
        2 << self.middle.trailing_zeros()
    }

    /// Whether all chunks of a volume of this size lie in the slice.
    pub fn holds(self, bytes: u64) -> bool {
        bytes <= u64::from(CHUNK_BYTES) << self.reach
    }

    fn first(self) -> u32 {
        u32::from(self.middle) - self.width() / 2
    }

    /// Confines a chunk's hash to the slice. Splits work as for any hash, and move a slice as a whole.
    #[inline]
    pub(crate) fn confine(self, chunk: ChunkIndex, hash: u32) -> u32 {
        if chunk.0 >> self.reach == 0 { self.first() | (hash & (self.width() - 1)) } else { hash }
    }

    /// The indexes of its PGs. A pool that is smaller than the slice gives some of them twice.
    pub fn pgs(self, pg_count: u32) -> impl Iterator<Item = u32> {
        (self.first()..self.first() + self.width()).map(move |hash| crate::view::pg_of_hash(hash, pg_count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::place_chunk;
    use std::collections::BTreeSet;

    #[test]
    fn keys_and_placements_never_change() {
        let slice = Slice::new(0x1237, 4, 1 << 10);
        assert_eq!(slice.key(), 0x6c6f_6361_6c2a_1236);
        assert_eq!(Slice::of_key(slice.key()), Some(slice));
        assert_eq!(Slice::of_key(slice.key() ^ 1 << MARK_SHIFT), None);
        let pgs: Vec<u32> = (0..8).map(|chunk| place_chunk(slice.key(), ChunkIndex(chunk), 64)).collect();
        assert_eq!(pgs, [52, 53, 54, 53, 52, 54, 52, 55]);
    }

    #[test]
    fn chunks_fill_the_slice_at_every_pool_size_and_then_the_pool() {
        let slice = Slice::new(0xbeef, 4, 256);
        let used = |chunks: std::ops::Range<u32>, count| -> BTreeSet<u32> {
            chunks.map(|chunk| place_chunk(slice.key(), ChunkIndex(chunk), count)).collect()
        };
        for count in 1..600 {
            assert_eq!(used(0..256, count), slice.pgs(count).collect(), "{count} PGs");
        }
        assert_eq!(used(256..2048, 64).len(), 64);
    }
}
