//! The background rewrite makes aged data, and the free space between it, contiguous again.

use crate::support::volume::{PG, Volume, chunk};
use crate::support::{MIB, config, formatted};
use ashlar_osd_core::DiskOp;
use ashlar_osd_core::store::api::{ReadKind, StoreConfig};
use ashlar_osd_core::store::pair::Medium;
use ashlar_osd_core::store::{RewriteLimits, RewriteStep};
use ashlar_types::rng::Rng;
use ashlar_types::{BlockRange, Tick};

/// A disk that is 80 % full of a volume whose blocks were all overwritten in random order.
fn aged(mib: u64) -> Volume {
    let mut volume = Volume::new(mib * MIB * 5 / 4 + 4 * MIB);
    (0..mib).for_each(|at| volume.write(1, at * 256, 256));
    volume.age(1, mib);
    volume
}

#[test]
fn an_aged_volume_on_a_full_disk_takes_few_reads_after_the_rewrite() {
    for mib in [64, 640] {
        let mut volume = aged(mib);
        assert!(volume.read_all(1, mib) > 200 * mib && volume.stats().data_extents > 200 * mib);
        volume.rewrite();
        let stats = volume.stats();
        let mut volume = volume.crashed();
        // Each MiB also reads its index page.
        let reads = volume.read_all(1, mib) as f64 / mib as f64;
        let copies = stats.rewritten_bytes as f64 / (mib * MIB) as f64;
        println!("{mib} MiB: {reads:.1} reads per MiB after {copies:.1} copies of the data");
        assert!(reads <= 4.0 && copies < 3.0, "{mib} MiB: {reads}, {copies}");
        assert!(stats.free_contiguous_blocks > stats.free_blocks / 2, "{stats:?}");
        assert!(!volume.rig.store.wants_rewrite(8), "nothing is rewritten twice");
    }
}

#[test]
fn a_block_that_fails_its_checksum_is_not_copied() {
    let mut volume = Volume::new(32 * MIB);
    volume.age(1, 4);
    let data = volume.rig.disk.blocks_from(8 * MIB / 2).filter(|(at, _)| !volume.rig.store.is_free(*at));
    let (at, _) = data.filter(|(_, block)| !block.starts_with(b"ASHL")).nth(100).expect("there is data");
    volume.rig.disk.rot(at + 9, 1);
    volume.rewrite();
    assert!(!volume.rig.store.is_free(at) && volume.stats().rewritten_bytes == 4 * MIB - 4096);
    assert_eq!(volume.rig.read(PG, chunk(1, 0), BlockRange::WHOLE, ReadKind::Verify).bad.len(), 1);
}

#[test]
fn a_batch_on_an_idle_disk_ends_early_for_a_client_and_the_pass_continues_there() {
    let mut volume = Volume::new(256 * MIB);
    volume.age(1, 32);
    let limits = RewriteLimits { blocks: 10_000, extents_max: 8, yields: true };
    assert_eq!(volume.rig.store.rewrite(limits), RewriteStep::Begun);
    volume.rig.poll();
    volume.read_all(1, 1);
    volume.run();
    assert!(volume.stats().rewritten_bytes <= 16 * MIB, "{:?}", volume.stats());
    volume.rewrite();
    assert_eq!(volume.stats().rewritten_bytes, 32 * MIB);
    volume.read_all(1, 32);
}

#[test]
fn a_pass_that_writes_have_overtaken_is_followed_by_another() {
    let mut volume = Volume::new(44 * MIB);
    (0..32).for_each(|at| volume.write(1, at * 256, 256));
    volume.age(1, 1);
    let limits = RewriteLimits { blocks: 600, extents_max: 8, yields: false };
    assert_eq!(volume.rig.store.rewrite(limits), RewriteStep::Begun);
    volume.age(1, 32);
    volume.rewrite();
    assert!(volume.stats().data_extents <= 8 * 32, "{:?}", volume.stats());
}

#[test]
fn on_a_rotating_disk_only_the_overwritten_blocks_are_moved() {
    // The last case uses up the free extents, so a few quarters lose their homes.
    for (percent, depth, moved_percent_max) in [(5, 1, 100), (5, 128, 100), (20, 128, 125)] {
        let config = StoreConfig { is_rotational: true, ..config(84 * MIB, MIB, true) };
        let (mut volume, mut rng): (Volume, _) = (Volume::on(formatted(&config), config), Rng::new(percent));
        (0..64).for_each(|at| volume.write(1, at * 256, 256));
        volume.settle();
        volume.depth = depth;
        let written = 64 * 256 * percent / 100;
        (0..written).for_each(|_| volume.write(1, rng.below(64 * 256), 1));
        volume.settle();
        assert!(volume.stats().data_extents > 20 * 64);
        volume.rewrite();
        let moved = volume.stats().rewritten_bytes / 4096;
        assert!(moved * 100 <= written * moved_percent_max, "{percent} %: {moved} blocks were moved for {written}");
        // Each MiB also reads its index page.
        let reads = volume.crashed().read_all(1, 64);
        assert!(reads <= 3 * 64, "{percent} %: {reads} reads");
    }
}

/// The places at which a rotating disk has to seek for the data of a chunk.
fn seeks_for_chunk(volume: &mut Volume, index: u64) -> usize {
    volume.rig.trace = Some(Vec::new());
    volume.rig.read(PG, chunk(1, index), BlockRange::WHOLE, ReadKind::Data);
    let span = |op: &DiskOp| if let DiskOp::Read { at, len } = op { Some((*at, at + u64::from(*len))) } else { None };
    let reads: Vec<(u64, u64)> = volume.rig.traced(Medium::Disk).filter_map(span).collect();
    assert!(reads.is_sorted(), "one sweep");
    reads.windows(2).filter(|pair| pair[1].0 > pair[0].1 + 64 * 4096).count()
}

#[test]
fn a_chunk_that_a_light_load_has_overwritten_is_read_in_one_sweep_of_few_seeks() {
    let seeks = [10, 1000].map(|per_second| {
        let config = StoreConfig { is_rotational: true, ..config(700 * MIB, MIB, true) };
        let (mut volume, mut rng): (Volume, _) = (Volume::on(formatted(&config), config), Rng::new(1));
        (0..512).for_each(|at| volume.write(1, at * 256, 256));
        for nth in 0..512 * 256 / 10 {
            volume.rig.store.set_time(Tick(nth * 1_000_000 / per_second));
            volume.write(1, rng.below(512 * 256), 1);
        }
        volume.settle();
        // This brings the index pages in.
        volume.read_all(1, 64);
        let seeks: usize = (0..16).map(|index| seeks_for_chunk(&mut volume, index)).sum();
        volume.rewrite();
        assert!(volume.stats().rewritten_bytes <= 512 * MIB / 8, "{:?}", volume.stats());
        volume.crashed().read_all(1, 512);
        seeks / 16
    });
    assert!(seeks[0] <= 6 && seeks[1] > 40, "{seeks:?} seeks for each chunk, after a light and a heavy load");
}

#[test]
fn a_bad_sector_fails_no_other_block_of_a_joined_read() {
    let config = StoreConfig { is_rotational: true, ..config(32 * MIB, MIB, true) };
    let mut volume: Volume = Volume::on(formatted(&config), config);
    volume.age(1, 4);
    assert!(volume.read_all(1, 4) < 100, "its 1,024 scattered blocks are read together");
    let data = volume.rig.disk.blocks_from(2 * MIB).filter(|(at, _)| !volume.rig.store.is_free(*at));
    let (at, _) = data.filter(|(_, block)| !block.starts_with(b"ASHL")).nth(100).expect("there is data");
    volume.rig.disk.make_unreadable(at);
    assert_eq!(volume.rig.read(PG, chunk(1, 0), BlockRange::WHOLE, ReadKind::Data).bad.len(), 1);
}

#[test]
fn the_chunks_that_a_client_has_found_scattered_come_first() {
    let mut volume = Volume::new(256 * MIB);
    volume.age(1, 16);
    volume.age(2, 4);
    assert!(volume.read_all(2, 4) > 200 * 4);
    let limits = RewriteLimits { blocks: 1600, extents_max: 8, yields: false };
    assert_eq!(volume.rig.store.rewrite(limits), RewriteStep::Begun);
    volume.run();
    assert!(volume.read_all(2, 4) <= 4 * 4);
    volume.rewrite();
    assert_eq!(volume.stats().rewritten_bytes, 20 * MIB, "the pass leaves out nothing");
}
