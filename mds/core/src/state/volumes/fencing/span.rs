//! The PGs that a volume's barriers and merges involve. Those of a small volume go only to the PGs that have
//! or had its chunks (R25 in docs/internals/replication.md#shared-barriers).
//! N1: every chunk that a volume has ever had lies within its reach, which never falls.
//! N2: no grant names a size whose PGs may lack the volume's floor.

use crate::state::ClusterState;
use crate::state::volumes::backing::Backing;
use crate::state::volumes::volume::Description;
use ashlar_types::split::parent_of;
use ashlar_types::view::{Floor, place_chunk};
use ashlar_types::{CHUNK_BYTES, ChunkIndex, IdSet, LayerId, PgId, VolumeId};
use serde::{Deserialize, Serialize};
use std::iter::successors;

/// A larger volume has chunks in much of any pool, and listing their PGs would cost more than it saves.
const SMALL_CHUNKS_MAX: u32 = 512;
/// The reach of a volume that involves all PGs of its pool.
const WHOLE_POOL: u32 = u32::MAX;
/// The number of living layers whose gaps one deletion scans.
const LAYERS_PER_SCAN: usize = 32;

/// Chunks are counted from the start of the volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Span {
    /// Barriers and merges involve the PGs of these chunks.
    #[serde(rename = "r")]
    reach: u32,
    /// The PGs of these chunks hold the floor of the last barrier that has passed.
    #[serde(rename = "c")]
    covered: u32,
    /// The number of PGs that the pool had when the volume was created.
    #[serde(rename = "p")]
    first_pg_count: u32,
}

impl Span {
    /// The span of a new volume, or `None` if it involves all PGs.
    pub(in crate::state) fn new(size: u64, first_pg_count: u32) -> Option<Span> {
        let reach = chunks_of(size);
        (reach != WHOLE_POOL).then_some(Span { reach, covered: reach, first_pg_count })
    }
}

fn chunks_of(size: u64) -> u32 {
    let chunks = u32::try_from(size.div_ceil(CHUNK_BYTES.into()));
    chunks.ok().filter(|chunks| *chunks <= SMALL_CHUNKS_MAX).unwrap_or(WHOLE_POOL)
}

impl Backing {
    /// N1. A closing barrier goes to all PGs, because splits have copied the floor beyond the reach.
    pub(super) fn extend_span(&mut self, size: u64) {
        let needed = if self.floor.closed { WHOLE_POOL } else { chunks_of(size) };
        if let Some(span) = &mut self.span {
            span.reach = span.reach.max(needed);
        }
    }

    /// Records that all PGs within the reach hold the floor.
    pub(super) fn cover_span(&mut self) {
        self.span = self.span.filter(|span| span.reach != WHOLE_POOL).map(|span| Span { covered: span.reach, ..span });
    }

    /// N2: whether the floor is still on its way to the PGs that an extension has added.
    pub(super) fn is_widening(&self, size: u64) -> bool {
        self.span.is_some_and(|span| span.covered < chunks_of(size))
    }
}

impl ClusterState {
    /// The PGs that a barrier or a merge of the volume involves, in order.
    pub(in crate::state) fn pgs_of_volume(&self, backing: &Backing) -> Vec<PgId> {
        self.pgs_of_chunks(backing, backing.span.map_or(WHOLE_POOL, |span| span.reach))
    }

    fn pgs_of_chunks(&self, backing: &Backing, chunks: u32) -> Vec<PgId> {
        let (pool, pg_count) = (backing.pool, self.pg_count(backing.pool));
        let pg = |index| PgId { pool, index };
        let Some(span) = backing.span.filter(|_| chunks != WHOLE_POOL) else {
            return (0..pg_count).map(pg).collect();
        };
        let place = |chunk| pg(place_chunk(backing.placement_key, ChunkIndex(chunk), pg_count));
        // An OSD that has missed a split leaves the chunks of dead layers in the parent, which must retire them too.
        let with_ancestors =
            |pg| successors(Some(pg), |pg: &PgId| (pg.index >= span.first_pg_count).then(|| parent_of(*pg)));
        let mut pgs: Vec<PgId> = (0..chunks).map(place).flat_map(with_ancestors).collect();
        pgs.sort_unstable();
        pgs.dedup();
        pgs
    }

    /// Sends the floor of a volume that has grown to the PGs that it has gained.
    pub(in crate::state) fn follow_size(&mut self, id: VolumeId) {
        let backing = self.backing(id);
        let Some(span @ Span { reach, covered, .. }) = backing.span else { return };
        let (needed, is_pending) = (chunks_of(self.describe(backing).size), backing.barrier.is_some());
        let count = |chunks| self.pgs_of_chunks(backing, chunks).len();
        let gains_pgs = |before| needed > before && count(needed) > count(before);
        let is_covered = backing.floor == Floor::default() || !gains_pgs(covered);
        if !is_covered && (!is_pending || gains_pgs(reach)) {
            return self.raise_floor(id, |_| {});
        }
        let covered = if is_covered { covered.max(needed) } else { covered };
        self.backing_mut(id).span =
            (covered != WHOLE_POOL).then_some(Span { reach: reach.max(needed), covered, ..span });
    }

    /// After a restore, a volume may have chunks that the backup does not know, so all PGs take part from then on.
    pub(in crate::state) fn widen_all_spans(&mut self) {
        let small: Vec<VolumeId> = self.backings().values().filter(|v| v.span.is_some()).map(|v| v.id).collect();
        for id in small {
            let backing = self.backing_mut(id);
            backing.span = backing.span.map(|span| Span { reach: WHOLE_POOL, ..span });
            let pgs = self.pgs_of_volume(self.backing(id));
            if let Some(barrier) = self.backing(id).barrier.and_then(|barrier| self.volumes.barriers.get_mut(&barrier))
            {
                barrier.pgs.clone_from(&pgs);
            }
            for merge in self.volumes.merges.pending.values_mut().filter(|merge| merge.volume == id) {
                merge.pgs.clone_from(&pgs);
            }
        }
    }

    /// Adds the dead ids among the next few layers to those that a barrier retires. A PG hears only of the small volumes
    /// that it serves, so without this its ranges would stay apart after the layers between them are gone.
    pub(super) fn add_dead_layers(&mut self, volume: VolumeId, retire: &mut IdSet<LayerId>) {
        if !self.rules().has_spans() {
            return;
        }
        let pool = self.backing(volume).pool;
        let window: Vec<_> =
            self.volumes.layers.range(LayerId(self.volumes.scanned_layer + 1)..).take(LAYERS_PER_SCAN).collect();
        let last = window.get(LAYERS_PER_SCAN - 1).map(|(id, _)| id.0);
        let layers = window.iter().map(|(id, layer)| (id.0, self.backing(layer.volume).pool == pool));
        let (mut first, mut foreign) = (self.volumes.scanned_layer + 1, 0);
        for (id, ends_gap) in layers.chain([(last.map_or(self.next.layer, |last| last + 1), true)]) {
            if !ends_gap {
                foreign += 1;
                continue;
            }
            // A gap that holds only living layers of other pools would add a range for nothing.
            if id - first > foreign {
                retire.insert(LayerId(first), LayerId(id - 1));
            }
            (first, foreign) = (id + 1, 0);
        }
        self.volumes.scanned_layer = last.unwrap_or(0);
    }

    pub(in crate::state) fn assert_span(&self, backing: &Backing, Description { name, size, .. }: &Description) {
        let Some(Span { reach, covered, .. }) = backing.span else { return };
        assert!(self.rules().has_spans(), "U1: {name} has a span only where the rules allow one");
        assert!(chunks_of(*size) <= reach && covered <= reach, "N1: {name} lies within its reach");
        assert!(!backing.is_widening(*size) || backing.barrier.is_some(), "N2: the floor of {name} follows its size");
    }
}
