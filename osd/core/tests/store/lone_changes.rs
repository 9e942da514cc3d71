//! Writes of single blocks all over an index that is larger than the memory for it: index pages are written for two of them and not for each, the
//! checkpoints carry what waits, and nothing is lost, leaked or forgotten by it.

use crate::support::model::{Model, Op, check, contents};
use crate::support::workload::Workload;
use crate::support::{MIB, Rig, config, formatted, formatted_as_released};
use ashlar_osd_core::store::StoreStats;
use ashlar_osd_core::store::api::{ReadKind, StoreConfig, StoreError, StoreOp};
use ashlar_osd_core::store::fsck::fsck;
use ashlar_osd_core::store::inspect::{InspectWhat, Inspection, inspect};
use ashlar_sim_disk::SimDisk;
use ashlar_types::wipe::FreedWipes;
use ashlar_types::{BlockIndex, BlockRange, ChunkId, ChunkIndex, IdSet, LayerId, PgId, PoolId, Version};
use std::collections::BTreeSet;

const PG: PgId = PgId { pool: PoolId(1), index: 0 };
const CHUNKS: u32 = 64;
const PAGES: u64 = CHUNKS as u64 * 4;
/// Beside them.
const SPARE: u32 = CHUNKS;

fn chunk(index: u32) -> ChunkId {
    ChunkId { layer: LayerId(1), index: ChunkIndex(index) }
}

struct Scattered {
    rig: Rig,
    model: Model,
    workload: Workload,
    tag: u64,
}

impl Scattered {
    /// One block in each quarter of each chunk, and an index four times as large as the memory for it.
    fn new(capacity: u64) -> Scattered {
        Scattered::on(capacity, formatted)
    }

    fn on(capacity: u64, formatted: fn(&StoreConfig) -> SimDisk) -> Scattered {
        let mut config = config(capacity, 2 * MIB, true);
        config.index_cache_bytes = PAGES / 4 * 4096;
        let disk = formatted(&config);
        let mut scattered =
            Scattered { rig: Rig::mount(config, disk, 1), model: Model::default(), workload: Workload::new(1), tag: 1 };
        for block in 0..4 {
            scattered.write((0..CHUNKS).map(|index| (chunk(index), block * 256 + 7)));
        }
        scattered.rig.store.reclaim();
        scattered.rig.run();
        scattered.checkpoint();
        assert_eq!(scattered.stats().lone_changes, 0);
        scattered
    }

    /// Blocks that are prepared together and then committed.
    fn write(&mut self, blocks: impl Iterator<Item = (ChunkId, u16)>) {
        let mut written = BTreeSet::new();
        for (chunk, block) in blocks {
            let range = BlockRange::new(BlockIndex(block), 1).expect("inside");
            let op = self.workload.prepare_of(&self.model, PG, chunk, range, vec![self.tag]);
            self.tag += 1;
            self.model.apply(&op);
            self.rig.submit(op.op);
            written.insert(chunk);
        }
        self.rig.run();
        let commit = written.into_iter().map(|chunk| (chunk, self.rig.store.versions(PG, chunk).newest)).collect();
        let op = StoreOp::Resolve { pg: PG, commit, rollback: vec![], rolled_back: vec![] };
        self.model.apply(&Op { op: op.clone(), tags: vec![] });
        self.rig.submit(op);
        self.rig.run();
    }

    fn write_at_random(&mut self, rounds: u32) {
        for _ in 0..rounds {
            let mut random = || (self.workload.rng.below(CHUNKS.into()) as u32, self.workload.rng.below(1024) as u16);
            let blocks: Vec<_> = (0..16).map(|_| random()).map(|(index, block)| (chunk(index), block)).collect();
            self.write(blocks.into_iter());
        }
    }

    /// Two changes in one page are worth one.
    fn checkpoint(&mut self) {
        self.write([(chunk(SPARE), 1), (chunk(SPARE), 2)].into_iter());
        let before = self.stats().checkpoints;
        self.rig.store.tidy();
        self.rig.run();
        assert!(self.stats().checkpoints > before);
    }

    fn stats(&self) -> StoreStats {
        self.rig.store.stats()
    }

    fn check(&mut self) {
        check(&mut self.rig, &self.model, &|_, _, _, _| false).expect("as the model says");
        self.rig.store.assert_invariants();
        let report = fsck(&mut |at, len| self.rig.disk.read_now(at, len), true);
        assert!(report.is_clean(), "{report}");
    }

    fn inspect(&mut self, what: InspectWhat) -> Inspection {
        inspect(&mut |at, len| self.rig.disk.read_now(at, len), what)
    }

    fn change_pages(&mut self) -> Vec<u64> {
        let checkpoint = self.inspect(InspectWhat::Checkpoint);
        let places = checkpoint.items.iter().filter_map(|item| item.title.strip_prefix("change page at block "));
        places.map(|place| place.parse().expect("a number")).collect()
    }

    fn restart(self, seed: u64) -> Scattered {
        Scattered { rig: self.rig.restarted(seed), ..self }
    }
}

#[test]
fn an_index_page_is_written_for_two_scattered_blocks_and_not_for_each() {
    let mut scattered = Scattered::new(64 * MIB);
    scattered.write_at_random(20);
    let (before, mut writes) = (scattered.stats(), 0);
    for _ in 0..60 {
        scattered.write_at_random(1);
        let stats = scattered.stats();
        let memory = stats.memory_cache_bytes + stats.memory_lone_bytes + stats.memory_delta_bytes;
        assert!(
            memory <= scattered.rig.config.index_cache_bytes * 11 / 10,
            "they share what is for the index: {stats:?}"
        );
        scattered.checkpoint();
        writes += 18;
    }
    let stats = scattered.stats();
    assert!(stats.checkpoints >= before.checkpoints + 60, "so few writes meet in a page between two checkpoints");
    let pages = stats.index_pages_written - before.index_pages_written;
    assert!(pages * 100 < writes * 60, "{pages} index pages for {writes} blocks");
    assert!(stats.lone_changes > PAGES / 4, "{stats:?}");
    scattered.check();
    let lone = stats.lone_changes;
    scattered = scattered.restart(2);
    assert_eq!(scattered.stats().lone_changes, lone, "they are there again");
    scattered.check();
    scattered.write_at_random(20);
    scattered.check();
}

#[test]
fn change_pages_that_have_not_changed_stay_where_they_are() {
    let mut scattered = Scattered::new(64 * MIB);
    scattered.write((0..CHUNKS).flat_map(|index| [1, 300, 600, 900].map(|block| (chunk(index), block))));
    scattered.checkpoint();
    let before = scattered.change_pages();
    assert_eq!(before.len(), 3);
    scattered.write(std::iter::once((chunk(0), 1)));
    scattered.checkpoint();
    let after = scattered.change_pages();
    assert_eq!(after.len(), 3);
    // The checkpoint's own two blocks were in the last one for a moment.
    assert!(after[0] != before[0] && after[1] == before[1], "{before:?} {after:?}");
}

#[test]
fn who_lacks_space_gets_what_they_keep_and_the_disk_is_of_version_1_again() {
    let mut scattered = Scattered::on(64 * MIB, formatted_as_released);
    scattered.write_at_random(10);
    scattered.checkpoint();
    let version = |scattered: &mut Scattered| {
        let slots = scattered.inspect(InspectWhat::Superblock).items;
        let current = slots.into_iter().find(|item| item.title.contains("current")).expect("one of them is");
        current.fields.into_iter().find(|(name, _)| name == "version").expect("it has one").1
    };
    assert_eq!(version(&mut scattered), "2");
    let free = scattered.rig.store.space().free;
    let lone = scattered.stats().lone_changes;
    assert!(lone > 50 && scattered.rig.store.reclaim(), "{lone}");
    scattered.rig.run();
    assert_eq!(scattered.stats().lone_changes, 0);
    assert!(scattered.rig.store.space().free >= free + lone, "rooms for pages, and what was replaced");
    assert_eq!(version(&mut scattered), "1");
    scattered.check();
}

#[test]
fn a_chunk_that_is_dropped_takes_its_lone_changes_along() {
    let mut scattered = Scattered::new(64 * MIB);
    scattered.write_at_random(10);
    scattered.checkpoint();
    for index in 0..=SPARE {
        let op = StoreOp::DropChunk { pg: PG, chunk: chunk(index) };
        scattered.model.apply(&Op { op: op.clone(), tags: vec![] });
        scattered.rig.submit(op);
    }
    scattered.rig.store.tidy();
    scattered.rig.run();
    assert_eq!((scattered.stats().lone_changes, scattered.stats().chunks), (0, 0));
    assert_eq!(scattered.rig.store.layer_blocks(LayerId(1)), 0);
    scattered.check();
    assert!(scattered.change_pages().is_empty());
}

#[test]
fn a_layer_that_wipes_as_it_frees_gets_none_and_ends_those_that_it_had() {
    let mut scattered = Scattered::new(64 * MIB);
    let blocks = || (0..10).map(|index| (chunk(index), 7));
    scattered.write(blocks());
    assert_eq!(scattered.stats().lone_changes, 10);
    let layers = IdSet::range(LayerId(1), LayerId(1));
    scattered.rig.store.set_wiped_layers(&FreedWipes { layers, known_below: LayerId(2), sweep: 1 });
    scattered.write(blocks());
    assert_eq!(scattered.stats().lone_changes, 0);
    assert!(scattered.rig.store.wants_checkpoint_for_wipe());
    scattered.rig.store.tidy();
    scattered.rig.run();
    assert_eq!(scattered.rig.store.owed(), 20, "they, and what lay under them");
    scattered.check();
}

/// What a damaged one names would be answered from the index page below it: old data.
#[test]
fn a_damaged_change_page_refuses_the_mount() {
    let mut scattered = Scattered::new(64 * MIB);
    scattered.write_at_random(10);
    scattered.checkpoint();
    let page = scattered.change_pages()[0];
    scattered.rig.disk.rot(page * 4096 + 100, 3);
    let report = fsck(&mut |at, len| scattered.rig.disk.read_now(at, len), false);
    assert!(report.problems.iter().any(|problem| problem.contains("change page")), "{report}");
    let mut rig = Rig::new(scattered.rig.config, scattered.rig.disk, 3);
    rig.run();
    assert!(matches!(rig.failed, Some(StoreError::Corrupt { structure: "change page", .. })), "{:?}", rig.failed);
}

#[test]
fn a_lone_change_whose_data_rots_is_bad_and_can_be_repaired() {
    let mut scattered = Scattered::new(64 * MIB);
    let tag = scattered.tag;
    scattered.write(std::iter::once((chunk(3), 20)));
    scattered.checkpoint();
    let detail = scattered.inspect(InspectWhat::Chunk(chunk(3))).to_string();
    let line = detail.lines().find(|line| line.trim_start().starts_with("block 20 ")).expect("it is there");
    let place = line.split("at block ").nth(1).and_then(|rest| rest.split(',').next()).expect("a place");
    scattered.rig.disk.rot(place.parse::<u64>().expect("a number") * 4096 + 9, 1);
    let report = fsck(&mut |at, len| scattered.rig.disk.read_now(at, len), true);
    assert_eq!(report.problems.len(), 1, "a checkpoint says that it was durable: {report}");
    let range = BlockRange::new(BlockIndex(20), 1).expect("inside");
    let outcome = scattered.rig.read(PG, chunk(3), range, ReadKind::Data);
    assert_eq!(outcome.bad, [BlockIndex(20)]);
    let (stamp, crc) = (outcome.states[0].stamp, outcome.states[0].crc.expect("present"));
    assert_ne!(stamp, Version::NONE);
    let payload = contents(&[tag]);
    scattered.rig.submit(StoreOp::Repair { pg: PG, chunk: chunk(3), block: BlockIndex(20), stamp, crc, payload });
    scattered.rig.run();
    assert_eq!(scattered.stats().lone_changes, 1);
    scattered.check();
    scattered.restart(4).check();
}
