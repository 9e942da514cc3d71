//! A model of one cluster's OSDs: blocks in layers, and the fences of each PG. A block's contents are one number.

use ashlar_types::control::AttachGrant;
use ashlar_types::survey::{PgSurvey, Survey};
use ashlar_types::view::{Barrier, Fences, Merge, place_chunk};
use ashlar_types::{
    BLOCK_BYTES, BLOCKS_PER_CHUNK, ChunkId, ChunkIndex, ClusterId, Epoch, LayerId, OsdId, PgId, PoolId, Seq, Version,
};
use std::cmp::Ordering;
use std::collections::BTreeMap;

pub const BLOCK: u64 = BLOCK_BYTES as u64;
pub const CHUNK_BLOCKS: u64 = BLOCKS_PER_CHUNK as u64;

/// Stands for the source below a volume that is being imported. No OSD has it, and no real layer has its id.
pub const SOURCE: LayerId = LayerId(0);
pub const SOURCE_BLOCKS: [(u64, u64); 3] = [(1, 4), (7, 5), (CHUNK_BLOCKS - 1, 6)];

/// The layer and the value of each block that was written. A discard writes the value 0.
pub type Blocks = BTreeMap<u64, (LayerId, u64)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    Fenced,
    /// The client must fetch a new grant.
    StaleStack,
    /// The PG has yet to pass the barrier of this stack.
    Early,
    Full,
}

#[derive(Clone, Default)]
struct Pg {
    fences: Fences,
    layers: BTreeMap<LayerId, BTreeMap<u64, u64>>,
}

#[derive(Clone)]
pub struct Disks {
    pgs: BTreeMap<PgId, Pg>,
    /// In each pool.
    pg_count: u32,
}

impl Disks {
    pub fn new(pools: u32, pg_count: u32) -> Disks {
        let ids = (1..=pools).flat_map(|pool| (0..pg_count).map(move |index| PgId { pool: PoolId(pool), index }));
        Disks { pgs: ids.map(|id| (id, Pg::default())).collect(), pg_count }
    }

    fn pg_of(&self, grant: &AttachGrant, block: u64) -> PgId {
        PgId { pool: grant.pool, index: place_chunk(grant.placement_key, chunk_of(block), self.pg_count) }
    }

    fn pg_mut(&mut self, pg: PgId) -> &mut Pg {
        self.pgs.get_mut(&pg).expect("pools never change")
    }

    pub fn admit(&self, grant: &AttachGrant, block: u64) -> Result<(), Refusal> {
        let fences = &self.pgs[&self.pg_of(grant, block)].fences;
        if fences.fences(grant.volume, grant.attachment, grant.generation) {
            return Err(Refusal::Fenced);
        }
        match grant.stack_revision.0.cmp(&fences.floors.get(&grant.volume).map_or(1, |floor| floor.stack_revision.0)) {
            Ordering::Less => Err(Refusal::StaleStack),
            Ordering::Greater => Err(Refusal::Early),
            Ordering::Equal if fences.retired.contains(grant.layers[0]) => Err(Refusal::Fenced),
            Ordering::Equal => Ok(()),
        }
    }

    pub fn put(&mut self, grant: &AttachGrant, block: u64, value: u64) {
        assert!(block < grant.size / BLOCK, "a write lies inside its volume");
        let pg = self.pg_of(grant, block);
        self.pg_mut(pg).layers.entry(grant.layers[0]).or_default().insert(block, value);
    }

    /// Reads through a stack, whose top is first and in `pool`. A retired layer is empty, but a read cannot start at one.
    pub fn read(&self, pool: PoolId, stack: &[LayerId]) -> Option<Blocks> {
        if self.pgs.iter().any(|(id, pg)| id.pool == pool && pg.fences.retired.contains(stack[0])) {
            return None;
        }
        let mut blocks = Blocks::new();
        if stack.contains(&SOURCE) {
            blocks.extend(SOURCE_BLOCKS.map(|(block, value)| (block, (SOURCE, value))));
        }
        for id in stack.iter().rev() {
            for pg in self.pgs.values() {
                blocks.extend(pg.layers.get(id).into_iter().flatten().map(|(block, value)| (*block, (*id, *value))));
            }
        }
        Some(blocks)
    }

    pub fn pass(&mut self, barrier: &Barrier, pg: PgId) {
        let Barrier { volume, floor, gone, retire, .. } = barrier.clone();
        let Pg { fences, layers } = self.pg_mut(pg);
        fences.raise(&Fences { floors: [(volume, floor)].into(), gone, retired: retire });
        layers.retain(|id, _| !fences.retired.contains(*id));
    }

    pub fn merge(&mut self, merge: &Merge, pg: PgId) {
        let Pg { fences, layers } = self.pg_mut(pg);
        if !fences.retired.contains(merge.into)
            && let Some(mut blocks) = layers.remove(&merge.from)
        {
            blocks.extend(layers.remove(&merge.into).unwrap_or_default());
            layers.insert(merge.into, blocks);
        }
    }

    pub fn survey(&self, cluster: ClusterId) -> Survey {
        let mut survey = Survey { cluster, osd: OsdId(1), ..Survey::default() };
        for (id, pg) in &self.pgs {
            let mut copy = PgSurvey { promised: Epoch(1), fences: pg.fences.clone(), ..PgSurvey::default() };
            for (layer, blocks) in &pg.layers {
                let chunks = blocks.keys().map(|block| ChunkId { layer: *layer, index: chunk_of(*block) });
                copy.committed.extend(chunks.map(|chunk| (chunk, Version::new(Epoch(1), Seq(1)))));
            }
            survey.pgs.insert(*id, copy);
        }
        survey
    }
}

fn chunk_of(block: u64) -> ChunkIndex {
    ChunkIndex((block / CHUNK_BLOCKS) as u32)
}

pub fn bytes_of(value: u64) -> Vec<u8> {
    value.to_le_bytes().repeat(BLOCK as usize / 8)
}

/// A damaged block gets a value that no client writes.
pub fn value_of(block: &[u8]) -> u64 {
    let value = block.first_chunk().map(|bytes| u64::from_le_bytes(*bytes));
    value.filter(|value| bytes_of(*value) == block).unwrap_or(u64::MAX)
}
