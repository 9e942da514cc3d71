//! A store that is driven without a model, so that it can have a large or aged index. All its data blocks share one buffer.

use super::model::{contents, crc_of};
use super::{MIB, Rig, config, formatted};
use ashlar_osd_core::store::api::{ReadKind, StoreConfig, StoreOp};
use ashlar_osd_core::store::{RewriteLimits, RewriteStep, StoreStats};
use ashlar_sim_disk::SimDisk;
use ashlar_types::rng::Rng;
use ashlar_types::view::Fences;
use ashlar_types::{
    AttachmentId, BlockIndex, BlockRange, ChunkId, ChunkIndex, Epoch, Generation, IdSet, LayerId, OpId, OpNumber, PgId,
    PoolId, SessionId, VolumeId,
};
use ashlar_wire::{Change, WriteMeta};
use bytes::Bytes;

pub const PG: PgId = PgId { pool: PoolId(1), index: 0 };
pub const LOG_BYTES: u64 = 4 * MIB;

pub fn chunk(layer: u64, index: u64) -> ChunkId {
    ChunkId { layer: LayerId(layer), index: ChunkIndex(index as u32) }
}

pub struct Volume {
    pub rig: Rig,
    /// The store runs until it is idle after this many operations, which therefore share a log batch.
    pub depth: u64,
    payload: Bytes,
    operations: u64,
}

impl Volume {
    pub fn new(capacity: u64) -> Volume {
        let config = config(capacity, LOG_BYTES, true);
        Volume::on(formatted(&config), config)
    }
}

impl Volume {
    pub fn on(disk: SimDisk, config: StoreConfig) -> Volume {
        Volume { rig: Rig::mount(config, disk, 1), depth: 128, payload: contents(&[1; 256]), operations: 0 }
    }

    fn change(&mut self, chunk: ChunkId, change: Change, payload: Bytes) {
        let prev = self.rig.store.versions(PG, chunk).newest;
        let newest = if let Change::Merge { at, .. } = change { prev.max(at) } else { prev };
        let version = newest.successor(Epoch(1)).expect("not used up");
        self.operations += 1;
        let number = OpNumber(self.operations);
        let write = WriteMeta {
            chunk,
            version,
            prev,
            op: OpId { session: SessionId(1), number },
            lowest_unanswered: number,
            volume: VolumeId(1),
            attachment: AttachmentId(1),
            generation: Generation(1),
            change,
        };
        self.rig.submit(StoreOp::Prepare { pg: PG, write, payload });
        self.rig.store.commit(PG, &[(chunk, version)]);
        if self.operations.is_multiple_of(self.depth) {
            self.run();
        }
    }

    pub fn run(&mut self) {
        self.rig.run();
        self.rig.stored.clear();
        assert_eq!(self.rig.failed, None);
    }

    /// Writes up to 256 blocks from this block of a layer on, within one chunk.
    pub fn write(&mut self, layer: u64, block: u64, count: u16) {
        while self.rig.store.space().free < u64::from(count) + 2 {
            assert!(self.rig.store.reclaim(), "the disk is full");
            self.run();
        }
        let range = BlockRange::new(BlockIndex((block % 1024) as u16), count).expect("within a chunk");
        let change = Change::Write { range, crcs: std::iter::repeat_n(crc_of(1), count.into()).collect() };
        self.change(chunk(layer, block / 1024), change, self.payload.slice(..usize::from(count) * 4096));
    }

    /// Writes one block in each MiB, which gives the layer the index of a full one.
    pub fn write_sparsely(&mut self, layer: u64, mib: u64) {
        (0..mib).for_each(|at| self.write(layer, at * 256, 2));
        self.settle();
    }

    /// Writes each block of the first MiBs of a layer once, in random order.
    pub fn age(&mut self, layer: u64, mib: u64) {
        let (mut blocks, mut rng): (Vec<u64>, _) = ((0..mib * 256).collect(), Rng::new(mib));
        while !blocks.is_empty() {
            let block = blocks.swap_remove(rng.below(blocks.len() as u64) as usize);
            self.write(layer, block, 1);
        }
        self.settle();
    }

    /// Merges all chunks of a layer into the one above it.
    pub fn merge(&mut self, from: u64, into: u64) {
        for (below, versions) in self.rig.store.chunks(PG, None, usize::MAX) {
            if below.layer == LayerId(from) {
                let change = Change::Merge { from: below.layer, at: versions.committed };
                self.change(ChunkId { layer: LayerId(into), ..below }, change, Bytes::new());
            }
        }
        self.settle();
    }

    pub fn retire(&mut self, layer: u64) {
        let fences = Fences { retired: IdSet::range(LayerId(layer), LayerId(layer)), ..Fences::default() };
        self.rig.submit(StoreOp::RaiseFloor { pg: PG, fences });
    }

    /// Writes all changes to the index, and frees what they replaced.
    pub fn settle(&mut self) {
        self.run();
        for _ in 0..100 {
            if !self.rig.store.reclaim() {
                return;
            }
            self.run();
        }
        panic!("space keeps coming back");
    }

    /// Rewrites until nothing is left to do, or nothing helps.
    pub fn rewrite(&mut self) {
        for _ in 0..10_000 {
            let limits = RewriteLimits { blocks: self.rig.store.space().free / 2, extents_max: 8, yields: false };
            if !self.rig.store.wants_rewrite(8) || self.rig.store.rewrite(limits) == RewriteStep::Fruitless {
                return;
            }
            self.run();
        }
        panic!("the rewrite never ends");
    }

    /// Reads the first MiBs of a layer, checks them, and returns the number of device reads.
    pub fn read_all(&mut self, layer: u64, mib: u64) -> u64 {
        let before = self.stats().device_reads;
        for at in 0..mib {
            let range = BlockRange::new(BlockIndex((at % 4 * 256) as u16), 256).expect("a quarter");
            let outcome = self.rig.read(PG, chunk(layer, at / 4), range, ReadKind::Data);
            assert!(outcome.bad.is_empty() && outcome.data.concat() == self.payload, "MiB {at}");
        }
        self.stats().device_reads - before
    }

    pub fn stats(&self) -> StoreStats {
        self.rig.store.stats()
    }

    /// After a power failure.
    pub fn crashed(mut self) -> Volume {
        self.rig.disk.crash(&mut Rng::new(7));
        Volume { rig: self.rig.restarted(2), ..self }
    }

    pub fn has_scanned_index(&self) -> bool {
        self.rig.mounted.as_ref().expect("it is mounted").has_scanned_index
    }
}
