//! Volumes that wipe as they free: what their layers gave up is not on the disk when all is quiet, and nothing else is overwritten, wherever the power fails.
//! Each block that is ever written holds a number of its own, so the disk itself tells what is left.

use crate::support::model::{Model, Op, Tag, check, contents, crc_of};
use crate::support::tags::{check_gone, dead, decide_suspects, tags_in_store, tags_on, wipe};
use crate::support::workload::Workload;
use crate::support::{MIB, Rig, config, formatted};
use ashlar_osd_core::format::superblock::LOG_AT;
use ashlar_osd_core::store::api::StoreOp;
use ashlar_osd_core::{Bug, DiskOp};
use ashlar_types::wipe::FreedWipes;
use ashlar_types::{BlockIndex, BlockRange, ChunkId, ChunkIndex, IdSet, LayerId, PgId, PoolId};
use std::collections::{BTreeMap, BTreeSet};

const PG: PgId = PgId { pool: PoolId(1), index: 0 };

/// All layers, or each second one.
fn told(all: bool) -> FreedWipes {
    let mut layers = IdSet::default();
    for layer in (1..100_000).filter(|layer| all || layer % 2 == 1) {
        layers.insert(LayerId(layer), LayerId(layer));
    }
    FreedWipes { layers, known_below: LayerId(100_000), sweep: 1 }
}

fn layer_of(op: &StoreOp) -> Option<LayerId> {
    match op {
        StoreOp::Prepare { write, .. } => Some(write.chunk.layer),
        StoreOp::Push { chunk, .. } | StoreOp::Repair { chunk, .. } => Some(chunk.data_layer()),
        _ => None,
    }
}

/// As the OSD does it while nothing else goes on.
fn wipe_owed(rig: &mut Rig) {
    for _ in 0..1_000_000 {
        rig.run();
        if rig.store.wants_checkpoint_for_wipe() {
            rig.store.tidy();
        } else if rig.store.wipe_left().is_none() && !rig.store.begin_owed_wipe() && rig.store.is_idle() {
            assert_eq!(rig.store.owed(), 0);
            return;
        }
        rig.store.wipe_more();
    }
    panic!("something stays to be wiped: {} blocks", rig.store.owed());
}

/// What layers that wipe have given up, whether it is on the disk or not.
fn given_up(rig: &Rig, model: &Model, told: &FreedWipes, written: &BTreeMap<Tag, LayerId>) -> BTreeSet<Tag> {
    let is_wiped = |tag: &Tag| told.layers.contains(written[tag]);
    let wiped: BTreeSet<Tag> = written.keys().filter(|tag| is_wiped(tag)).copied().collect();
    dead(rig, model, &wiped).into_iter().filter(is_wiped).collect()
}

/// A history with quiet times in it, after each of which the disk is searched, as it is and as a power failure leaves it. Now and then the power fails in
/// the middle of all, and the next process looks at all that is free.
fn run(seed: u64, steps: u32, volatile_cache: bool) -> Result<u64, String> {
    run_workload(Workload::new(seed), MIB, seed, steps, volatile_cache).map(|done| done.overwritten)
}

struct Done {
    overwritten: u64,
    steps_with_lone_changes: u32,
}

fn run_workload(
    mut workload: Workload,
    index_cache_bytes: u64,
    seed: u64,
    steps: u32,
    volatile_cache: bool,
) -> Result<Done, String> {
    let mut config = workload.configure(config(16 * MIB, MIB / 4, volatile_cache), seed);
    config.write_through = seed % 4 < 2;
    config.index_cache_bytes = index_cache_bytes;
    let mut rig = Rig::mount(config.clone(), formatted(&config), seed);
    let (mut model, mut steps_with_lone_changes) = (Model::default(), 0);
    let all = seed.is_multiple_of(2);
    // Merges are within one volume.
    workload.has_merges = all;
    let told = told(all);
    rig.store.set_wiped_layers(&told);
    let mut written: BTreeMap<Tag, LayerId> = BTreeMap::new();
    for step in 0..steps {
        if workload.is_hybrid && workload.rng.one_in(20) {
            // Reading makes copies on flash.
            tags_in_store(&mut rig);
        }
        steps_with_lone_changes += u32::from(rig.store.stats().lone_changes > 0);
        for _ in 0..workload.rng.below(3) {
            let op = workload.next(&model);
            if let Some(layer) = layer_of(&op.op) {
                written.extend(op.tags.iter().map(|tag| (*tag, layer)));
            }
            model.apply(&op);
            rig.submit_some_lazily(op.op);
        }
        rig.poll();
        for _ in 0..workload.rng.below(12) {
            if workload.rng.one_in(3) {
                rig.store.begin_owed_wipe();
                rig.store.wipe_more();
            }
            rig.step();
        }
        if workload.rng.one_in(10) {
            rig.store.trim();
        }
        if workload.rng.one_in(10) {
            rig.store.settle();
        }
        if workload.rng.one_in(20) {
            rig.store.reclaim();
        }
        if workload.rng.one_in(40) {
            wipe_owed(&mut rig);
            let dead = given_up(&rig, &model, &told, &written);
            check_gone(&rig.disk, &dead).map_err(|e| format!("seed {seed} step {step}: {e}"))?;
            let mut crashed = rig.disk.clone();
            crashed.crash(&mut workload.rng);
            check_gone(&crashed, &dead).map_err(|e| format!("seed {seed} step {step}, after a power failure: {e}"))?;
        }
        if workload.rng.one_in(80) {
            let mut disk = rig.disk.clone();
            disk.crash(&mut workload.rng);
            let mut again = Rig::mount(config.clone(), disk, workload.rng.next_u64());
            again.store.set_wiped_layers(&told);
            decide_suspects(&mut again);
            wipe(&mut again);
            wipe_owed(&mut again);
            let needed = tags_in_store(&mut again);
            again.disk.crash(&mut workload.rng);
            let left: Vec<Tag> = tags_on(&again.disk).difference(&needed).copied().collect();
            if !left.is_empty() {
                return Err(format!("seed {seed} step {step}, after a power failure: {left:?} are still there"));
            }
        }
        assert_eq!(rig.failed, None, "seed {seed}");
    }
    rig.run();
    check(&mut rig, &model, &|_, _, _, _| false).map_err(|e| format!("seed {seed}: {e}"))?;
    assert_eq!(rig.store.wiped_owed().unverified, 0, "seed {seed}");
    Ok(Done { overwritten: rig.store.wiped_owed().overwritten, steps_with_lone_changes })
}

#[test]
fn freed_data_is_wiped_from_both_devices_of_a_hybrid_store() {
    for seed in 0..10 {
        let done = run_workload(Workload::hybrid(seed), MIB, seed, 300, seed % 7 != 2);
        assert!(done.unwrap_or_else(|e| panic!("{e}")).overwritten > 0, "seed {seed}");
    }
}

#[test]
fn nothing_that_such_a_volume_freed_is_left_when_all_is_quiet() {
    let mut overwritten = 0;
    for seed in 0..24 {
        overwritten += run(seed, 400, seed % 3 != 2).unwrap_or_else(|e| panic!("{e}"));
    }
    assert!(overwritten > 10_000, "{overwritten}");
}

#[test]
fn nothing_is_left_of_the_shards_and_the_overlay_that_such_a_volume_freed() {
    let mut overwritten = 0;
    for seed in 400..406 {
        let done = run_workload(Workload::coded(seed), MIB, seed, 400, seed % 4 != 2);
        overwritten += done.unwrap_or_else(|e| panic!("{e}")).overwritten;
    }
    assert!(overwritten > 500, "{overwritten}");
}

/// Those of others keep what they have replaced; its own layers have none.
#[test]
fn nothing_that_such_a_volume_freed_is_left_beside_lone_changes_of_others() {
    let (mut overwritten, mut steps_with_lone_changes) = (0, 0);
    for seed in (301..325).step_by(2) {
        let mut workload = Workload::new(seed);
        (workload.blocks_max, workload.chunks) = (1, 12);
        let done = run_workload(workload, 2 * 4096, seed, 400, seed % 3 != 2);
        let done = done.unwrap_or_else(|e| panic!("{e}"));
        overwritten += done.overwritten;
        steps_with_lone_changes += done.steps_with_lone_changes;
    }
    assert!(overwritten > 500 && steps_with_lone_changes > 1000, "{overwritten}, {steps_with_lone_changes}");
}

/// F4, in the middle of all: whenever the store says that nothing is owed, nothing of what was given up is on the disk.
#[test]
fn who_hears_that_nothing_is_owed_finds_nothing_on_the_disk() {
    // How often nothing is free to be wiped while something waits to become that.
    let (mut searched, mut on_its_way) = (0, 0);
    for seed in 0..6 {
        let mut config = config(16 * MIB, MIB / 4, seed % 3 != 2);
        config.write_through = seed % 4 < 2;
        let mut rig = Rig::mount(config.clone(), formatted(&config), seed);
        let (mut workload, mut model) = (Workload::new(seed), Model::default());
        let told = told(true);
        workload.has_merges = true;
        rig.store.set_wiped_layers(&told);
        let mut written: BTreeMap<Tag, LayerId> = BTreeMap::new();
        for step in 0..400 {
            // Now and then nobody writes, so that all of it can be wiped.
            if step % 40 < 12 {
                let op = workload.next(&model);
                if let Some(layer) = layer_of(&op.op) {
                    written.extend(op.tags.iter().map(|tag| (*tag, layer)));
                }
                model.apply(&op);
                rig.submit_some_lazily(op.op);
            } else if workload.rng.one_in(4) {
                rig.store.settle();
            } else if rig.store.wants_checkpoint_for_wipe() {
                rig.store.tidy();
            } else if workload.rng.one_in(8) {
                // One that was asked for takes over what is owed.
                rig.store.begin_wipe();
            } else {
                rig.store.begin_owed_wipe();
            }
            rig.poll();
            for _ in 0..workload.rng.below(40) {
                rig.store.wipe_more();
                rig.step();
                on_its_way += u32::from(!rig.store.can_wipe_owed() && rig.store.owed() > 0);
                if rig.store.owed() == 0 {
                    searched += 1;
                    let left = check_gone(&rig.disk, &given_up(&rig, &model, &told, &written));
                    left.unwrap_or_else(|e| panic!("seed {seed} step {step}: {e}"));
                }
            }
        }
    }
    assert!(searched > 200 && on_its_way > 200, "{searched}, {on_its_way}");
}

#[test]
fn a_store_that_forgets_what_checkpoints_find_is_caught() {
    Bug::ReplacedNotWiped.plant();
    let caught = (0..24).filter(|seed| run(*seed, 400, true).is_err()).count();
    assert!(caught > 12, "{caught}");
}

/// For .ci/long: --ignored.
#[test]
#[ignore = "the same for more seeds and longer histories: some minutes"]
fn nothing_that_such_a_volume_freed_is_left_over_many_seeds() {
    for seed in 1000..1200 {
        run(seed, 1500, seed % 3 != 2).unwrap_or_else(|e| panic!("{e}"));
    }
}

struct Setup {
    rig: Rig,
    model: Model,
    workload: Workload,
}

impl Setup {
    /// Of a chunk of layer 1, which wipes, and one of layer 2, which does not.
    fn new() -> Setup {
        let config = config(16 * MIB, MIB / 4, true);
        let mut rig = Rig::mount(config.clone(), formatted(&config), 1);
        rig.store.set_wiped_layers(&told(false));
        Setup { rig, model: Model::default(), workload: Workload::new(1) }
    }

    fn write(&mut self, layer: u64, first: u16, tags: std::ops::Range<Tag>) {
        let count = u16::try_from(tags.end - tags.start).expect("few");
        let range = BlockRange::new(BlockIndex(first), count).expect("inside");
        let chunk = chunk(layer);
        let op = self.workload.prepare_of(&self.model, PG, chunk, range, tags.collect());
        self.apply(op);
        let version = self.rig.store.versions(PG, chunk).newest;
        let commit = StoreOp::Resolve { pg: PG, commit: vec![(chunk, version)], rollback: vec![], rolled_back: vec![] };
        self.apply(Op { op: commit, tags: vec![] });
    }

    fn apply(&mut self, op: Op) {
        self.model.apply(&op);
        self.rig.submit(op.op);
    }

    /// What was written before lies in index pages then.
    fn checkpoint(&mut self) {
        self.rig.store.reclaim();
        self.rig.run();
    }
}

fn chunk(layer: u64) -> ChunkId {
    ChunkId { layer: LayerId(layer), index: ChunkIndex(0) }
}

#[test]
fn only_what_such_a_volume_gave_up_is_overwritten() {
    let mut setup = Setup::new();
    setup.write(1, 0, 1000..1300);
    setup.write(2, 0, 2000..2300);
    setup.checkpoint();
    setup.write(1, 0, 1500..1600);
    setup.write(2, 0, 2500..2600);
    setup.checkpoint();
    assert_eq!(setup.rig.store.owed(), 100);
    wipe_owed(&mut setup.rig);
    let tags = tags_on(&setup.rig.disk);
    assert!((1000..1100).all(|tag| !tags.contains(&tag)), "overwritten ones are gone");
    assert!((2000..2100).any(|tag| tags.contains(&tag)), "those of others stay till they are used again");
    assert_eq!(setup.rig.store.wiped_owed().overwritten, 100, "and nothing else was written");
    check(&mut setup.rig, &setup.model, &|_, _, _, _| false).expect("what lives is there");
}

#[test]
fn what_is_dropped_is_wiped_also_if_its_layer_is_not_told_any_more() {
    let mut setup = Setup::new();
    setup.write(1, 0, 1000..1300);
    setup.checkpoint();
    setup.write(1, 500, 1300..1310);
    setup.apply(Op { op: StoreOp::DropChunk { pg: PG, chunk: chunk(1) }, tags: vec![] });
    let nothing = FreedWipes { layers: IdSet::default(), known_below: LayerId(100_000), sweep: 1 };
    setup.rig.store.set_wiped_layers(&nothing);
    wipe_owed(&mut setup.rig);
    assert_eq!(tags_on(&setup.rig.disk), BTreeSet::new());
}

#[test]
fn a_power_failure_at_every_disk_action_leaves_what_the_next_process_wipes() {
    for cut in 0.. {
        let mut setup = Setup::new();
        setup.write(1, 0, 1000..1040);
        setup.checkpoint();
        setup.write(1, 0, 1500..1520);
        setup.write(1, 30, 1600..1610);
        let mut done = 0;
        let is_over = loop {
            setup.rig.poll();
            if done == cut {
                break false;
            }
            if setup.rig.step() {
                done += 1;
            } else if setup.rig.store.has_unsettled() {
                setup.rig.store.settle();
            } else if setup.rig.store.wants_checkpoint_for_wipe() {
                setup.rig.store.tidy();
            } else if setup.rig.store.wipe_left().is_none() && !setup.rig.store.begin_owed_wipe() {
                break true;
            } else {
                setup.rig.store.wipe_more();
            }
        };
        let mut disk = setup.rig.disk.clone();
        disk.crash(&mut setup.workload.rng);
        let mut again = Rig::mount(setup.rig.config.clone(), disk, cut);
        again.store.set_wiped_layers(&told(false));
        decide_suspects(&mut again);
        wipe(&mut again);
        let needed = tags_in_store(&mut again);
        assert!(
            (1020..1030).all(|tag| needed.contains(&tag)),
            "after {cut} actions: what was committed long before lives"
        );
        let left: Vec<Tag> = tags_on(&again.disk).difference(&needed).copied().collect();
        assert_eq!(left, Vec::<Tag>::new(), "after {cut} actions");
        if is_over {
            assert!(cut > 10, "{cut}");
            return;
        }
    }
}

/// The write is of a volume that does not wipe, the block had been one's that does; the sweep passes it over, since it is in use.
#[test]
fn what_lies_under_a_write_whose_data_was_lost_is_wiped_when_that_is_repaired() {
    const EARLIER: Tag = 1 << 40;
    let config = config(16 * MIB, MIB / 4, true);
    let mut repaired = 0;
    for seed in 0..60 {
        let mut disk = formatted(&config);
        let behind_log = LOG_AT + config.log_bytes;
        disk.perform((behind_log..config.capacity).step_by(4096).map(|at| DiskOp::Write {
            at,
            data: vec![contents(&[EARLIER])],
            through: true,
        }));
        let (mut workload, model) = (Workload::new(seed), Model::default());
        let mut rig = Rig::mount(config.clone(), disk, seed);
        let range = BlockRange::new(BlockIndex(0), 8).expect("inside");
        rig.submit(workload.prepare_of(&model, PG, chunk(2), range, (1..9).collect()).op);
        rig.poll();
        for _ in 0..workload.rng.below(4) {
            rig.step();
        }
        rig.disk.crash(&mut workload.rng);
        let mut again = rig.restarted(seed);
        again.store.set_wiped_layers(&told(false));
        let Some(version) = again.store.prepared(PG).find(|p| !p.data_good).map(|p| p.write.version) else { continue };
        let commit = vec![(chunk(2), version)];
        again.submit(StoreOp::Resolve { pg: PG, commit, rollback: vec![], rolled_back: vec![] });
        wipe(&mut again);
        for (block, tag) in (0..8).zip(1..9) {
            let (pg, chunk, block, stamp) = (PG, chunk(2), BlockIndex(block), version);
            again.submit(StoreOp::Repair { pg, chunk, block, stamp, crc: crc_of(tag), payload: contents(&[tag]) });
        }
        wipe_owed(&mut again);
        assert_eq!(tags_on(&again.disk), (1..9).collect(), "seed {seed}");
        repaired += 1;
    }
    assert!(repaired > 2, "{repaired}");
}
