//! Wiping: of what was freed before a wipe began nothing is left on the disk when it has ended, whatever goes on beside it and wherever the
//! power fails. Each block that is ever written holds a number of its own, so the disk itself tells what is left.

use crate::support::model::{Model, Op, Tag, check};
use crate::support::tags::{check_gone, dead, decide_suspects, drop_bad_chunks, tags_in_store, tags_on, wipe};
use crate::support::workload::Workload;
use crate::support::{MIB, Rig, config, formatted};
use ashlar_osd_core::store::api::StoreOp;
use ashlar_types::{BlockIndex, BlockRange, ChunkId, ChunkIndex, LayerId, PgId, PoolId};
use std::collections::BTreeSet;

/// A history with a wipe after the other in it; each is checked when it has ended, as the disk is and as a power failure leaves it. Now and
/// then the power fails in the middle, and the wipe begins anew.
fn run(seed: u64, steps: u32, volatile_cache: bool) -> Result<u32, String> {
    run_workload(Workload::new(seed), MIB, seed, steps, volatile_cache)
}

fn run_workload(
    mut workload: Workload,
    index_cache_bytes: u64,
    seed: u64,
    steps: u32,
    volatile_cache: bool,
) -> Result<u32, String> {
    let mut config = workload.configure(config(16 * MIB, MIB / 4, volatile_cache), seed);
    config.write_through = seed % 4 < 2;
    config.index_cache_bytes = index_cache_bytes;
    let mut rig = Rig::mount(config.clone(), formatted(&config), seed);
    let mut model = Model::default();
    let mut written = BTreeSet::new();
    let mut under_way: Option<BTreeSet<Tag>> = None;
    let mut wipes = 0;
    for step in 0..steps {
        if workload.is_hybrid && workload.rng.one_in(20) {
            // Reading makes copies on flash.
            tags_in_store(&mut rig);
        }
        for _ in 0..workload.rng.below(3) {
            let op = workload.next(&model);
            written.extend(op.tags.iter().copied());
            model.apply(&op);
            rig.submit_some_lazily(op.op);
        }
        if under_way.is_none() && workload.rng.one_in(10) {
            assert!(rig.store.begin_wipe());
            under_way = Some(dead(&rig, &model, &written));
        }
        rig.poll();
        for _ in 0..workload.rng.below(if workload.is_hybrid { 40 } else { 12 }) {
            if workload.rng.one_in(3) {
                rig.store.wipe_more();
            }
            rig.step();
        }
        if workload.rng.one_in(10) {
            rig.store.trim();
        }
        if workload.rng.one_in(10) {
            rig.store.reclaim();
        }
        if workload.rng.one_in(10) {
            rig.store.settle();
        }
        if rig.wiped.take().is_some() {
            let dead = under_way.take().expect("it was begun");
            check_gone(&rig.disk, &dead).map_err(|e| format!("seed {seed} step {step}: {e}"))?;
            let mut crashed = rig.disk.clone();
            crashed.crash(&mut workload.rng);
            check_gone(&crashed, &dead).map_err(|e| format!("seed {seed} step {step}, after a power failure: {e}"))?;
            wipes += 1;
        }
        if under_way.is_some() && workload.rng.one_in(25) {
            let mut disk = rig.disk.clone();
            disk.crash(&mut workload.rng);
            let mut again = Rig::mount(config.clone(), disk, workload.rng.next_u64());
            decide_suspects(&mut again);
            drop_bad_chunks(&mut again);
            wipe(&mut again);
            let needed = tags_in_store(&mut again);
            again.disk.crash(&mut workload.rng);
            let left: Vec<Tag> = tags_on(&again.disk).difference(&needed).copied().collect();
            if !left.is_empty() {
                return Err(format!("seed {seed} step {step}, wiped after a power failure: {left:?} are still there"));
            }
        }
        assert_eq!(rig.failed, None, "seed {seed}");
    }
    rig.run();
    check(&mut rig, &model, &|_, _, _, _| false).map_err(|e| format!("seed {seed}: {e}"))?;
    Ok(wipes)
}

#[test]
fn nothing_that_was_freed_is_left_when_a_wipe_has_ended() {
    let mut wipes = 0;
    for seed in 0..24 {
        wipes += run(seed, 400, seed % 3 != 2).unwrap_or_else(|e| panic!("{e}"));
    }
    assert!(wipes > 100, "{wipes}");
}

/// Under each block that a checkpoint carries along lies what it has replaced.
#[test]
fn nothing_that_a_lone_change_has_replaced_is_left_either() {
    let mut wipes = 0;
    for seed in 300..312 {
        let mut workload = Workload::new(seed);
        (workload.blocks_max, workload.chunks) = (1, 12);
        wipes += run_workload(workload, 2 * 4096, seed, 400, seed % 3 != 2).unwrap_or_else(|e| panic!("{e}"));
    }
    assert!(wipes > 30, "{wipes}");
}

#[test]
fn nothing_is_left_of_shards_and_of_an_overlay_that_was_destaged() {
    let mut wipes = 0;
    for seed in 400..405 {
        wipes += run_workload(Workload::coded(seed), MIB, seed, 400, seed % 4 != 2).unwrap_or_else(|e| panic!("{e}"));
    }
    assert!(wipes > 10, "{wipes}");
}

#[test]
fn a_block_whose_new_data_never_arrived_is_wiped_when_that_write_is_undone() {
    run(1011, 620, true).unwrap_or_else(|e| panic!("{e}"));
}

/// For .ci/long: --ignored.
#[test]
#[ignore = "the same for more seeds and longer histories: some minutes"]
fn nothing_that_was_freed_is_left_over_many_seeds() {
    for seed in 1000..1200 {
        run(seed, 1500, seed % 3 != 2).unwrap_or_else(|e| panic!("{e}"));
    }
}

fn run_hybrid(seed: u64) -> u32 {
    run_workload(Workload::hybrid(seed), MIB, seed, 300, seed % 7 != 2).unwrap_or_else(|e| panic!("{e}"))
}

#[test]
fn nothing_is_left_on_either_device_of_a_hybrid_store() {
    let wipes: u32 = (0..8).map(run_hybrid).sum();
    assert!(wipes > 20, "{wipes}");
}

#[test]
#[ignore = "the same for more seeds: about a minute"]
fn nothing_is_left_on_a_hybrid_store_over_many_seeds() {
    assert!((1000..1100).map(run_hybrid).sum::<u32>() > 250);
}

const PG: PgId = PgId { pool: PoolId(1), index: 0 };

fn chunk(layer: u64) -> ChunkId {
    ChunkId { layer: LayerId(layer), index: ChunkIndex(0) }
}

/// A store with one chunk of so many blocks, committed and stored.
fn with_chunk(blocks: u16) -> (Rig, Model, Workload) {
    let config = config(16 * MIB, MIB / 4, true);
    let mut rig = Rig::mount(config.clone(), formatted(&config), 1);
    let (mut model, mut workload) = (Model::default(), Workload::new(1));
    let range = BlockRange::new(BlockIndex(0), blocks).expect("inside");
    let tags: Vec<Tag> = (1_000_000..1_000_000 + u64::from(blocks)).collect();
    let op = workload.prepare_of(&model, PG, chunk(1), range, tags);
    model.apply(&op);
    rig.submit(op.op);
    let newest = rig.store.versions(PG, chunk(1)).newest;
    commit(&mut rig, &mut model, newest);
    (rig, model, workload)
}

fn commit(rig: &mut Rig, model: &mut Model, version: ashlar_types::Version) {
    let op = StoreOp::Resolve { pg: PG, commit: vec![(chunk(1), version)], rollback: vec![], rolled_back: vec![] };
    model.apply(&Op { op: op.clone(), tags: vec![] });
    rig.submit(op);
    rig.run();
}

#[test]
fn a_wipe_overwrites_what_was_dropped_and_leaves_what_lives() {
    let (mut rig, model, _) = with_chunk(500);
    assert_eq!(wipe(&mut rig).unverified, 0);
    assert_eq!(tags_on(&rig.disk).len(), 500, "all of it lives");
    check(&mut rig, &model, &|_, _, _, _| false).expect("nothing has changed");
    let before = rig.store.space();
    rig.submit(StoreOp::DropChunk { pg: PG, chunk: chunk(1) });
    let report = wipe(&mut rig);
    assert_eq!(tags_on(&rig.disk).len(), 0);
    assert!((500..600).contains(&report.overwritten), "{report:?}: what was freed, with its index pages");
    assert_eq!((report.unverified, report.damaged_pages), (0, 0));
    assert!(rig.store.space().free >= before.free + 500, "it is free again");
}

#[test]
fn what_was_freed_before_a_restart_is_found_and_wiped_too() {
    let (mut rig, ..) = with_chunk(500);
    rig.submit(StoreOp::DropChunk { pg: PG, chunk: chunk(1) });
    rig.run();
    let mut rig = rig.restarted(2);
    assert_eq!(tags_on(&rig.disk).len(), 500, "freed, not wiped");
    let report = wipe(&mut rig);
    assert_eq!(tags_on(&rig.disk).len(), 0);
    assert!(report.overwritten >= 500 && report.found_zero > 2000, "{report:?}");
    let again = wipe(&mut rig);
    assert!(again.overwritten < 200 && again.found_zero == 0, "{again:?}: this process knows what it has wiped");
}

#[test]
fn a_block_that_cannot_be_read_back_is_told() {
    let (mut rig, ..) = with_chunk(100);
    rig.submit(StoreOp::DropChunk { pg: PG, chunk: chunk(1) });
    rig.run();
    assert!(rig.store.begin_wipe());
    for _ in 0..1_000_000 {
        // Whatever is written, the medium reads something else.
        let blocks: Vec<u64> =
            rig.disk.blocks_from(0).filter(|(_, b)| b.iter().all(|b| *b == 0)).map(|(at, _)| at).collect();
        blocks.iter().skip(1).for_each(|at| rig.disk.rot(*at, 3));
        if !rig.step() {
            rig.poll();
            rig.store.wipe_more();
            rig.poll();
        }
        if let Some(report) = rig.wiped {
            assert!(report.unverified > 0, "{report:?}");
            return;
        }
    }
    panic!("the wipe never ends");
}

#[test]
fn a_wipe_does_not_end_before_those_who_took_a_block_have_written_it() {
    let (mut rig, mut model, mut workload) = with_chunk(500);
    let op = StoreOp::DropChunk { pg: PG, chunk: chunk(1) };
    model.apply(&Op { op: op.clone(), tags: vec![] });
    rig.submit(op);
    assert!(rig.store.begin_wipe());
    rig.run();
    let range = BlockRange::new(BlockIndex(0), 50).expect("inside");
    let op = workload.prepare_of(&model, PG, chunk(2), range, (2_000_000..2_000_050).collect());
    rig.submit(op.op);
    rig.poll();
    let held: Vec<_> = rig.disk.pending().map(|(io, _)| io).collect();
    assert!(!held.is_empty(), "its data is on the way");
    for _ in 0..10_000 {
        let next = rig.disk.pending().map(|(io, _)| io).find(|io| !held.contains(io));
        if let Some(io) = next {
            let result = rig.disk.complete(io);
            rig.store.on_disk(io, result);
        }
        rig.store.wipe_more();
        rig.poll();
        assert_eq!(rig.wiped, None, "a power failure now would leave what was there before");
    }
    assert!(rig.store.wipe_left().is_some_and(|left| left == 0), "nothing else is left to do");
    rig.run();
    rig.poll();
    rig.run();
    assert!(rig.wiped.is_some());
}
