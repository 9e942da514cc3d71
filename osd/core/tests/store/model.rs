//! Random operations against a model, with restarts; and the store's properties over long runs.

use crate::support::model::{Model, check, check_space};
use crate::support::workload::Workload;
use crate::support::{MIB, Rig, config, formatted, formatted_as_released};
use ashlar_osd_core::store::NextBelow;
use ashlar_osd_core::store::api::ReadKind;
use ashlar_types::{BlockIndex, ChunkId, ChunkIndex, LayerId, Version};
use std::sync::Arc;

/// Operations, completions in any order, checks and restarts.
fn run(seed: u64, steps: u32, capacity: u64, volatile_cache: bool, cache_pages: u64) {
    run_workload(Workload::new(seed), seed, steps, capacity, volatile_cache, cache_pages);
}

/// Returns at how many steps checkpoints had lone changes to carry along.
fn run_workload(
    mut workload: Workload,
    seed: u64,
    steps: u32,
    capacity: u64,
    volatile_cache: bool,
    cache_pages: u64,
) -> u32 {
    let mut config = workload.configure(config(capacity, MIB / 4, volatile_cache), seed);
    config.index_cache_bytes = cache_pages * 4096;
    config.write_through = seed % 4 < 2;
    workload.upgrades = seed % 5 == 1;
    let disk = if workload.upgrades { formatted_as_released(&config) } else { formatted(&config) };
    let mut rig = Rig::mount(config, disk, seed);
    let mut model = Model::default();
    let (mut submitted, mut with_lone_changes) = (0, 0);
    for step in 0..steps {
        with_lone_changes += u32::from(rig.store.stats().lone_changes > 0);
        for _ in 0..workload.rng.below(4) {
            let op = workload.next(&model);
            model.apply(&op);
            rig.submit_some_lazily(op.op);
            submitted += 1;
        }
        rig.poll();
        for _ in 0..workload.rng.below(8) {
            rig.step();
        }
        if workload.rng.one_in(40) {
            check(&mut rig, &model, &|_, _, _, _| false).unwrap_or_else(|e| panic!("seed {seed} step {step}: {e}"));
        }
        if workload.rng.one_in(10) {
            rig.store.trim();
        }
        if workload.rng.one_in(10) {
            if workload.blocks_max > 1 || workload.rng.one_in(8) {
                rig.store.reclaim();
            } else {
                rig.store.tidy();
            }
        }
        if workload.rng.one_in(6) && seed % 3 != 1 {
            rig.rewrite_some();
        }
        if workload.rng.one_in(20) {
            rig.store.settle();
        }
        if workload.rng.one_in(100) {
            rig.run();
            assert_eq!(rig.stored.len(), submitted, "seed {seed} step {step}: everything is stored in the end");
            (submitted, rig) = (0, rig.restarted(seed + u64::from(step)));
            assert_eq!(rig.mounted.as_ref().expect("mounted").findings, [""; 0], "seed {seed} step {step}");
            check(&mut rig, &model, &|_, _, _, _| false)
                .unwrap_or_else(|e| panic!("seed {seed} restart at {step}: {e}"));
        }
        assert_eq!(rig.failed, None, "seed {seed}");
    }
    rig.run();
    check(&mut rig, &model, &|_, _, _, _| false).unwrap_or_else(|e| panic!("seed {seed}: {e}"));
    if workload.row_blocks.is_some() {
        check_space(&mut rig).unwrap_or_else(|e| panic!("seed {seed}: {e}"));
    }
    with_lone_changes
}

#[test]
fn scattered_single_blocks_are_as_the_model_says() {
    let mut with_lone_changes = 0;
    for seed in 200..230 {
        let mut workload = Workload::new(seed);
        (workload.blocks_max, workload.chunks) = (1 + seed as u16 % 2, 20);
        with_lone_changes += run_workload(workload, seed, 800, 16 * MIB, seed % 2 == 0, 2 + seed % 5);
    }
    assert!(with_lone_changes > 10_000, "{with_lone_changes}");
}

#[test]
fn the_store_does_what_the_model_does() {
    for seed in 0..12 {
        run(seed, 600, 16 * MIB, seed % 2 == 0, if seed % 3 == 0 { 2 } else { 256 });
    }
}

#[test]
fn pgs_that_split_during_checkpoints_and_merges_are_as_the_model_says() {
    for seed in 300..500 {
        let mut workload = Workload::new(seed);
        (workload.pgs, workload.pgs_max) = (1, 8);
        if seed % 2 == 0 {
            (workload.blocks_max, workload.chunks) = (1, 12);
        }
        run_workload(workload, seed, 120, 16 * MIB, seed % 3 == 0, 2 + seed % 5);
    }
}

#[test]
fn chunks_that_are_relabelled_are_as_the_model_says() {
    for seed in 600..700 {
        let mut workload = if seed % 3 == 0 { Workload::coded(seed) } else { Workload::new(seed) };
        (workload.pgs, workload.pgs_max) = (1, 3);
        (workload.chunks, workload.layers, workload.has_many_merges) = (24, 3, true);
        run_workload(workload, seed, 200, 16 * MIB, seed % 2 == 0, if seed % 4 == 0 { 2 } else { 256 });
    }
}

/// Many beginnings, each of its own kind: what a long history seldom comes back to.
#[test]
fn the_store_does_what_the_model_does_in_ten_thousand_short_histories() {
    for seed in 10_000..20_000 {
        run(seed, 4 + seed as u32 % 16, 8 * MIB, seed % 2 == 0, if seed % 3 == 0 { 2 } else { 256 });
    }
}

/// Long writes and scattered ones, in PGs that split and that don't.
fn run_coded(seed: u64, steps: u32) -> u32 {
    let mut workload = Workload::coded(seed);
    if seed.is_multiple_of(2) {
        (workload.blocks_max, workload.chunks) = (1 + seed as u16 / 2 % 2, 12);
    }
    if seed % 5 < 2 {
        (workload.pgs, workload.pgs_max) = (1, 8);
    }
    run_workload(workload, seed, steps, 16 * MIB, seed % 7 < 4, if seed % 8 == 1 { 256 } else { 2 + seed % 5 })
}

#[test]
fn erasure_coded_chunks_are_as_the_model_says() {
    let with_lone_changes: u32 = (0..10).map(|seed| run_coded(seed, 600)).sum();
    assert!(with_lone_changes > 500, "{with_lone_changes}");
    for seed in 100..400 {
        run_coded(seed, 4 + seed as u32 % 60);
    }
}

/// For .ci/long: --ignored.
#[test]
#[ignore = "the same for more seeds: some minutes"]
fn erasure_coded_chunks_are_as_the_model_says_over_many_seeds() {
    for seed in 1000..1400 {
        run_coded(seed, 600);
    }
}

fn run_hybrid(seed: u64) {
    run_workload(Workload::hybrid(seed), seed, 500, 32 * MIB, seed % 7 != 2, if seed % 8 < 5 { 2 } else { 256 });
}

#[test]
fn a_hybrid_store_does_what_the_model_does() {
    (0..10).for_each(run_hybrid);
}

#[test]
#[ignore = "the same for more seeds: about a minute"]
fn a_hybrid_store_does_what_the_model_does_over_many_seeds() {
    (1000..1200).for_each(run_hybrid);
}

/// What the resolved index has said.
#[derive(Debug, Default)]
struct Told {
    resolved: usize,
    unresolved: usize,
}

/// Goes through a stack of all layers there are, as a read does whose top layer has nothing.
fn walk_down(rig: &mut Rig, workload: &mut Workload, model: &Model, told: &mut Told) {
    let (pg, index) = (workload.pg(), ChunkIndex(workload.rng.below(u64::from(workload.chunks)) as u32));
    let Some(chunks) = model.pgs.get(&pg).map(|of| &of.chunks) else { return };
    let mut layers: Vec<LayerId> = chunks.keys().map(|chunk| chunk.layer).collect();
    layers.sort_unstable_by(|a, b| b.cmp(a));
    layers.dedup();
    // The top one is above all of them, or is the first.
    layers.drain(..layers.len().min(workload.rng.below(2) as usize));
    if layers.is_empty() {
        return;
    }
    let below: Arc<[LayerId]> = layers.into();
    let has = |nth: usize, block: BlockIndex| {
        let chunk = chunks.get(&ChunkId { layer: below[nth], index });
        chunk.and_then(|chunk| chunk.blocks.get(&block.0)).is_some_and(|block| block.stamp != Version::NONE)
    };
    let is_settled =
        |nth: usize| chunks.get(&ChunkId { layer: below[nth], index }).is_none_or(|chunk| chunk.prepared.is_empty());
    let mut wanted: Vec<BlockIndex> = workload.range().iter().filter(|_| !workload.rng.one_in(4)).collect();
    // As for a read that has passed all layers before the blocks were filled in.
    if let Some(next) = rig.store.next_below(pg, &below, below.len(), index, wanted.iter().copied()) {
        assert_eq!((0..below.len()).find(|nth| has(*nth, next.range.first())), Some(next.nth));
    }
    let mut from = 0;
    while let Some(next) = rig.store.next_below(pg, &below, from, index, wanted.iter().copied()) {
        let NextBelow { nth, range, is_resolved } = next;
        assert!(nth >= from && wanted.contains(&range.first()), "{next:?}");
        assert!(wanted.iter().all(|block| (from..nth).all(|passed| !has(passed, *block))), "passed over: {next:?}");
        assert!((from..nth).all(is_settled), "passed over what is undecided: {next:?}");
        assert!(!is_resolved || has(nth, range.first()), "not there: {next:?}");
        assert!(wanted.iter().all(|block| range.contains(*block) || !has(nth, *block)), "left out: {next:?}");
        if is_resolved {
            told.resolved += 1;
        } else {
            told.unresolved += 1;
            // Its page comes into memory.
            let chunk = ChunkId { layer: below[nth], index };
            let _ = rig.read(pg, chunk, range, ReadKind::States);
        }
        wanted.retain(|block| !has(nth, *block));
        from = nth + 1;
    }
    assert!(wanted.iter().all(|block| (from..below.len()).all(|nth| !has(nth, *block))), "nothing found of {wanted:?}");
}

#[test]
fn the_resolved_index_passes_over_no_layer_that_has_a_block() {
    let mut told = Told::default();
    for seed in 100..114 {
        let mut config = config(16 * MIB, MIB / 4, false);
        // Of the maps one each is kept of the smaller ones.
        config.index_cache_bytes = if seed % 3 == 0 { 4096 } else { MIB };
        let disk = formatted(&config);
        let mut rig = Rig::mount(config, disk, seed);
        let mut workload = if seed < 112 { Workload::new(seed) } else { Workload::coded(seed) };
        let mut model = Model::default();
        workload.layers = 5;
        for _ in 0..1500 {
            for _ in 0..workload.rng.below(3) {
                let op = workload.next(&model);
                model.apply(&op);
                rig.submit_some_lazily(op.op);
            }
            rig.poll();
            for _ in 0..workload.rng.below(8) {
                rig.step();
            }
            for _ in 0..2 {
                walk_down(&mut rig, &mut workload, &model, &mut told);
            }
            assert_eq!(rig.failed, None, "seed {seed}");
        }
    }
    assert!(told.resolved > 5000 && told.unresolved > 1000, "both are there: {told:?}");
}
