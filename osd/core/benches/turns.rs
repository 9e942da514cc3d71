//! The longest turns of a store with the directory of a 1.6 TiB and a 16 TiB disk, 70 % full, in 100 PGs.
//! The chunks are pushed without blocks, so the simulated disk holds little more than the directory.

#[path = "../tests/support/mod.rs"]
mod support;

use ashlar_osd_core::store::api::{StoreConfig, StoreOp};
use ashlar_types::split::Split;
use ashlar_types::view::{Fences, Floor};
use ashlar_types::{BlockIndex, ChunkId, Epoch, IdSet, LayerId, PgId, StackRevision, VolumeId};
use ashlar_wire::{BlockState, PushedBlock, PushedStripes};
use std::time::{Duration, Instant};
use support::volume::{PG, chunk};
use support::{MIB, Rig, config, formatted};

const PGS: u32 = 100;

struct Timed {
    rig: Rig,
    longest: Duration,
}

impl Timed {
    fn turn<T>(&mut self, work: impl FnOnce(&mut Rig) -> T) -> T {
        let start = Instant::now();
        let result = std::hint::black_box(work(&mut self.rig));
        self.longest = self.longest.max(start.elapsed());
        result
    }

    /// Completes up to `count` disk operations, each in a turn of its own.
    fn advance(&mut self, count: usize) {
        self.turn(Rig::poll);
        _ = (0..count).all(|_| self.turn(Rig::step));
        self.rig.stored.clear();
        assert_eq!(self.rig.failed, None);
    }

    fn checkpoint(&mut self) {
        self.rig.store.reclaim();
        self.advance(usize::MAX);
    }

    /// Raises a chunk's version, and discards the first `blocks` of its blocks.
    fn push(&mut self, pg: PgId, chunk: ChunkId, blocks: u16) {
        let from = self.rig.store.versions(pg, chunk).newest;
        let to = from.successor(Epoch(1)).expect("versions are left");
        let state = BlockState { stamp: to, crc: None };
        let blocks = (0..blocks).map(|block| PushedBlock { block: BlockIndex(block), state }).collect();
        let (stripes, ids, payload) = (PushedStripes::default(), Vec::new(), bytes::Bytes::new());
        self.turn(|rig| rig.submit(StoreOp::Push { pg, chunk, from, to, blocks, stripes, ids, payload }));
    }

    fn report(&mut self, what: &str) {
        println!("{:8.2} ms  {what}", std::mem::take(&mut self.longest).as_secs_f64() * 1e3);
    }
}

fn measure(gib: u64, volumes: u64) {
    let chunks = gib * 256 * 7 / 10 / u64::from(PGS);
    println!("{gib} GiB, {chunks} chunks in each PG, {volumes} volumes");
    let config = StoreConfig { index_cache_bytes: gib * MIB / 4, ..config(gib << 30, 128 * MIB, true) };
    let mut store = Timed { rig: Rig::mount(config.clone(), formatted(&config), 1), longest: Duration::ZERO };
    let pgs = || (0..PGS).map(|index| PgId { index, ..PG });
    let floor = Floor { stack_revision: StackRevision(2), ..Floor::default() };
    let floors = (1..=volumes).map(|volume| (VolumeId(volume), floor.clone())).collect();
    store.rig.submit(StoreOp::RaiseFloor { pg: PG, fences: Fences { floors, ..Fences::default() } });
    for pg in pgs() {
        (0..chunks).for_each(|nth| store.push(pg, chunk(1 + u64::from(pg.index), nth), u16::from(nth == 0)));
        store.checkpoint();
    }
    store.longest = Duration::ZERO;

    store.push(PG, chunk(1, 0), 2);
    store.checkpoint();
    store.report("a checkpoint after one change");

    for nth in 0..100_000 {
        let (pg, index) = (PgId { index: nth % PGS, ..PG }, store.rig.rng.below(chunks));
        store.push(pg, chunk(1 + u64::from(pg.index), index), 2);
        if nth % 32 == 0 {
            store.advance(4);
        }
    }
    store.checkpoint();
    store.report("checkpoints under random changes");

    store.turn(|rig| rig.store.recent_chunks(PG));
    store.report("the report of an activation");

    let split = Split { parent: PG, child: PgId { index: PGS, ..PG }, epoch: Epoch(2) };
    let moved = (0..chunks).step_by(2).map(|nth| chunk(1, nth)).collect();
    store.turn(|rig| rig.submit(StoreOp::Split { split, chunks: moved }));
    store.checkpoint();
    store.report("the split of a PG");

    let fences = Fences { retired: IdSet::range(LayerId(1), LayerId(PGS.into())), ..Fences::default() };
    store.turn(|rig| pgs().for_each(|pg| _ = rig.submit(StoreOp::RaiseFloor { pg, fences: fences.clone() })));
    store.checkpoint();
    store.report("deleting everything");
}

fn main() {
    measure(1638, 4000);
    measure(16_380, 40_000);
}
