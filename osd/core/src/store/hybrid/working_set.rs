//! Remembers which blocks of volumes have earned a copy, so that an overwrite earns one too. A write gets a new address,
//! and the old one is often in an index page that is not in memory, or in a lower layer. So this is a Bloom filter over
//! a block's place in its PG. A false positive costs one needless copy.

use ashlar_types::{BlockIndex, ChunkId, PgId};

/// A generation has 8 bits for each block.
const BLOCKS_PER_WORD: usize = 8;

#[derive(Debug, Default)]
pub(super) struct WorkingSet {
    /// The newer generation first. It replaces the older one when it has as many blocks as the cache.
    generations: [Vec<u64>; 2],
    added: usize,
}

/// A block's hash. It leaves the layer out, so that it outlasts a snapshot.
#[derive(Clone, Copy, Debug)]
pub(in crate::store) struct Place(u64);

impl Place {
    pub(in crate::store) fn of(pg: PgId, chunk: ChunkId, block: BlockIndex) -> Place {
        let parts = [pg.pool.0.into(), pg.index.into(), chunk.index.0.into(), block.0.into()];
        Place(parts.into_iter().fold(0, |hash, part: u64| {
            let mixed = (hash ^ part).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            (mixed ^ mixed >> 32).wrapping_mul(0xbf58_476d_1ce4_e5b9).rotate_left(31)
        }))
    }
}

impl WorkingSet {
    pub(super) fn new(slots: usize) -> WorkingSet {
        let words = slots.div_ceil(BLOCKS_PER_WORD).max(1);
        WorkingSet { generations: [vec![0; words], vec![0; words]], added: 0 }
    }

    fn word_and_bits(&self, Place(hash): Place) -> (usize, u64) {
        let bits = (0..4).fold(0, |bits, nth| bits | 1 << (hash >> (6 * nth) & 63));
        ((hash >> 24) as usize % self.generations[0].len(), bits)
    }

    pub(super) fn contains(&self, place: Place) -> bool {
        let (word, bits) = self.word_and_bits(place);
        self.generations.iter().any(|words| words[word] & bits == bits)
    }

    pub(super) fn insert(&mut self, place: Place) {
        if self.added == self.generations[0].len() * BLOCKS_PER_WORD {
            self.generations.swap(0, 1);
            self.generations[0].fill(0);
            self.added = 0;
        }
        let (word, bits) = self.word_and_bits(place);
        self.added += usize::from(self.generations[0][word] & bits != bits);
        self.generations[0][word] |= bits;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::ChunkIndex;

    fn place(block: u32) -> Place {
        let chunk = ChunkId { index: ChunkIndex(block / 1024), ..ChunkId::default() };
        Place::of(PgId::default(), chunk, BlockIndex((block % 1024) as u16))
    }

    #[test]
    fn it_keeps_as_many_blocks_as_the_cache_and_forgets_older_ones() {
        let mut set = WorkingSet::new(10_000);
        (0..45_000).for_each(|block| set.insert(place(block)));
        assert!((35_000..45_000).all(|block| set.contains(place(block))));
        let remembered = (0..10_000).filter(|block| set.contains(place(*block))).count();
        assert!(remembered < 700, "{remembered}");
    }
}
