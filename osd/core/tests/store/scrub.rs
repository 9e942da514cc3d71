//! A deep scrub finds damage to the store's own pages while memory hides it, and repairs it before a restart needs them.

use crate::support::model::{Model, check};
use crate::support::volume::{LOG_BYTES, PG, Volume, chunk};
use crate::support::workload::Workload;
use crate::support::{MIB, Rig, config, formatted, formatted_as_released, with_flash};
use ashlar_osd_core::format::superblock::LOG_AT;
use ashlar_osd_core::format::{change_page, checkpoint, directory_page, index_page, table};
use ashlar_osd_core::store::ScrubScope;
use ashlar_osd_core::store::api::StoreConfig;
use ashlar_osd_core::store::fsck::fsck;
use ashlar_types::PgId;
use ashlar_types::rng::Rng;

/// Damages all pages of these kinds on the disk, whether or not they are in use.
fn rot_pages(rig: &mut Rig, magics: &[u64]) {
    let is_such = |block: &[u8]| magics.iter().any(|magic| block[..8] == magic.to_le_bytes());
    let blocks = rig.disk.blocks_from(LOG_AT + rig.config.log_bytes);
    let places: Vec<u64> = blocks.filter(|(_, block)| is_such(block)).map(|(at, _)| at).collect();
    places.into_iter().for_each(|at| rig.disk.rot(at + 700, 1));
}

fn scopes(rig: &Rig, pg: PgId) -> Vec<ScrubScope> {
    let chunks = rig.store.chunks(pg, None, usize::MAX).into_iter().map(|(chunk, _)| ScrubScope::Chunk(chunk));
    chunks.chain([ScrubScope::Root]).collect()
}

fn scrub_pg(rig: &mut Rig, pg: PgId) -> u16 {
    scopes(rig, pg).into_iter().map(|scope| rig.scrub(pg, scope)).sum()
}

/// Eight index pages and, if they do not fit in the cache, a single-block delta in a change page.
fn written(config: StoreConfig) -> Volume {
    let mut volume = Volume::on(formatted(&config), config);
    (0..8).for_each(|mib| volume.write(1, mib * 256, 256));
    volume.settle();
    // The next checkpoint finds out how large the index is.
    volume.rig.scrub(PG, ScrubScope::Root);
    volume.write(1, 3, 1);
    volume.run();
    assert_eq!(scrub_pg(&mut volume.rig, PG), 0);
    volume
}

fn assert_whole(volume: Volume) {
    let mut volume = volume.crashed();
    let report = volume.rig.mounted.clone().expect("it mounts");
    assert!(!report.damaged, "{report:?}");
    volume.read_all(1, 8);
    assert_eq!(scrub_pg(&mut volume.rig, PG), 0);
}

#[test]
fn each_kind_of_page_is_reported_and_rewritten() {
    let kinds = [
        (index_page::MAGIC, "the index page of quarter"),
        (directory_page::MAGIC, "the directory page of"),
        (change_page::MAGIC, "the change page of"),
        (table::MAGIC, "the fence table is"),
    ];
    for (magic, name) in kinds {
        let index_cache_bytes = if magic == change_page::MAGIC { 4 * 4096 } else { MIB };
        let mut volume = written(StoreConfig { index_cache_bytes, ..config(64 * MIB, LOG_BYTES, true) });
        rot_pages(&mut volume.rig, &[magic]);
        let repaired = scrub_pg(&mut volume.rig, PG);
        let reports = &volume.rig.damaged_pages;
        assert!(repaired > 0 && reports.iter().all(|text| text.starts_with(name)), "{name}: {reports:?}");
        assert_eq!(reports.len(), usize::from(repaired));
        assert_whole(volume);
    }
}

#[test]
fn the_log_and_the_checkpoint_are_replaced() {
    let mut volume = written(config(64 * MIB, LOG_BYTES, true));
    volume.write(1, 0, 256);
    volume.run();
    rot_pages(&mut volume.rig, &[checkpoint::MAGIC]);
    let blocks = volume.rig.disk.blocks_from(LOG_AT).map(|(at, _)| at);
    let log: Vec<u64> = blocks.take_while(|at| *at < LOG_AT + LOG_BYTES).collect();
    log.into_iter().for_each(|at| volume.rig.disk.rot(at + 50, 1));
    volume.rig.scrub(PG, ScrubScope::Root);
    assert_whole(volume);
}

#[test]
fn a_copy_on_flash_repairs_an_index_page_that_is_not_in_memory() {
    let mut volume = written(with_flash(config(64 * MIB, LOG_BYTES, true), 1));
    volume.rig.rest();
    let mut volume = volume.crashed();
    volume.rig.rest();
    rot_pages(&mut volume.rig, &[index_page::MAGIC]);
    assert_eq!(volume.rig.scrub(PG, ScrubScope::Chunk(chunk(1, 1))), 4);
    assert_eq!(volume.rig.scrub(PG, ScrubScope::Chunk(chunk(1, 1))), 0);
    assert_eq!(volume.rig.scrub(PG, ScrubScope::Chunk(chunk(1, 0))), 4);
    assert_whole(volume);
}

#[test]
fn the_last_good_copy_of_an_index_page_is_not_evicted() {
    let mut volume = written(StoreConfig { index_cache_bytes: 16 * 4096, ..config(256 * MIB, LOG_BYTES, true) });
    volume.read_all(1, 8);
    rot_pages(&mut volume.rig, &[index_page::MAGIC]);
    for index in 0..2 {
        volume.rig.begin_scrub(PG, ScrubScope::Chunk(chunk(1, index)));
    }
    // The checkpoint of the repair writes these pages first, and they fill the cache.
    (0..100).for_each(|mib| volume.write(0, mib * 256, 2));
    volume.settle();
    assert_eq!(volume.rig.scrubbed.values().sum::<u16>(), 8);
    assert_whole(volume);
}

#[test]
fn scrubs_repair_all_pages_beside_random_operations() {
    for seed in 0..40 {
        let mut workload = Workload::new(seed);
        let config = StoreConfig { index_cache_bytes: 64 * MIB, ..config(16 * MIB, MIB / 4, seed % 2 == 0) };
        let disk = if seed % 5 == 1 { formatted_as_released(&config) } else { formatted(&config) };
        let (mut rig, mut model): (Rig, _) = (Rig::mount(config, disk, seed), Model::default());
        let mut work = |rig: &mut Rig, model: &mut Model, steps: u32| {
            for _ in 0..steps {
                let op = workload.next(model);
                model.apply(&op);
                rig.submit(op.op);
                let pg = workload.pg();
                if let Some(scope) = scopes(rig, pg).get(workload.rng.below(40) as usize) {
                    rig.begin_scrub(pg, *scope);
                }
                rig.poll();
                for _ in 0..workload.rng.below(8) {
                    rig.step();
                }
            }
            rig.run();
        };
        work(&mut rig, &mut model, 300);
        rot_pages(&mut rig, &[index_page::MAGIC, directory_page::MAGIC, change_page::MAGIC, table::MAGIC]);
        let is_repaired = (0..50).any(|_| {
            work(&mut rig, &mut model, 20);
            model.pgs.keys().map(|pg| scrub_pg(&mut rig, *pg)).sum::<u16>() == 0
        });
        assert!(is_repaired && !rig.damaged_pages.is_empty(), "seed {seed}");
        rig.store.assert_invariants();
        rig.disk.crash(&mut Rng::new(seed));
        let mut rig = rig.restarted(seed);
        check(&mut rig, &model, &|_, _, _, _| false).unwrap_or_else(|e| panic!("seed {seed}: {e}"));
        let report = fsck(&mut |at, len| rig.disk.read_now(at, len), true);
        assert!(report.is_clean(), "seed {seed}: {report}");
    }
}
