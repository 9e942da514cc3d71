//! Which PG splits into which, by linear hashing ([`crate::view::place_chunk`]): PG `n` takes half of the chunks of the PG whose index
//! is `n` without its highest bit. The protocol: docs/decisions/057-pg-splits.md.

use crate::view::ClusterView;
use crate::{ClusterId, Epoch, PgId, VolumeId};
use serde::{Deserialize, Serialize};

/// Layers that one [`crate::control::ControlRequest::LayerVolumes`] may name.
pub const LAYERS_ASKED_MAX: usize = 8192;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Split {
    pub parent: PgId,
    pub child: PgId,
    /// No configuration has this epoch: earlier ones are of the whole parent, later ones of the halves.
    pub epoch: Epoch,
}

/// How many PGs a pool grows to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PgTarget {
    /// A power of two, at least what the pool has.
    pub count: u32,
    /// Set by an operator; otherwise it follows the OSDs.
    pub is_fixed: bool,
}

/// The PG that this one is split from when its pool grows. PG 0 is its own parent.
pub fn parent_of(child: PgId) -> PgId {
    PgId { index: child.index.checked_ilog2().map_or(0, |bit| child.index - (1 << bit)), ..child }
}

/// The PG that holds this one's chunks while the pool has `pg_count` PGs.
pub fn ancestor_of(mut pg: PgId, pg_count: u32) -> PgId {
    while pg.index >= pg_count.max(1) {
        pg = parent_of(pg);
    }
    pg
}

/// What a volume's chunks are placed by, unless it has a [slice](crate::locality::Slice). Data on disks depends on it, so it never changes. The cluster is part of it only so that two
/// clusters don't place alike.
pub fn placement_key(cluster: ClusterId, volume: VolumeId) -> u64 {
    // splitmix64 (Steele, Lea, Flood 2014).
    let mut x = (volume.0 ^ cluster.0 as u64 ^ (cluster.0 >> 64) as u64).wrapping_add(0x9e37_79b9_7f4a_7c15);
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

/// The children of all splits that can shape a PG, oldest first: those of its ancestors up to its own birth, then its own.
pub fn lineage(pg: PgId) -> impl Iterator<Item = PgId> {
    (0..u32::BITS).map(move |bit| PgId { index: pg.index % (1 << bit) + (1 << bit), ..pg })
}

impl ClusterView {
    /// The splits of [`lineage`] that have happened.
    pub fn splits_of(&self, pg: PgId) -> impl Iterator<Item = Split> + '_ {
        let pg_count = self.pools.get(&pg.pool).map_or(0, |pool| pool.pg_count);
        let children = lineage(pg).take_while(move |child| child.index < pg_count);
        children.filter_map(|child| Some(Split { parent: parent_of(child), child, epoch: *self.splits.get(&child)? }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ChunkIndex;
    use crate::view::place_chunk;

    #[test]
    fn a_chunk_only_moves_from_parent_to_child_along_its_lineage() {
        for chunk in (0..300).map(ChunkIndex) {
            let at = |count| PgId { index: place_chunk(7, chunk, count), ..PgId::default() };
            for count in 1..100 {
                assert_eq!(ancestor_of(at(100), count), at(count));
                let child = PgId { index: count, ..PgId::default() };
                assert_eq!(lineage(at(100)).any(|pg| pg == child), parent_of(child) == at(count));
            }
        }
    }

    #[test]
    fn placement_keys_never_change() {
        assert_eq!(placement_key(ClusterId(6 << 64 | 3), VolumeId(5)), 0xe220_a839_7b1d_cdaf);
    }
}
