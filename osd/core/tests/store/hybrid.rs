//! What a hybrid store sends to which device, and what damage to its flash does. The model, crash and wipe tests have
//! hybrid variants of their own.

mod pairing;
mod throttle;

use crate::support::model::contents;
use crate::support::tags::wipe;
use crate::support::volume::{PG, Volume, chunk};
use crate::support::{MIB, config, formatted};
use ashlar_osd_core::DiskOp;
use ashlar_osd_core::format::superblock::{LOG_AT, SLOTS};
use ashlar_osd_core::format::{checkpoint, directory_page};
use ashlar_osd_core::store::IoClass;
use ashlar_osd_core::store::api::{FlashConfig, ReadKind, StoreConfig};
use ashlar_osd_core::store::pair::{self, Drained, Medium};
use ashlar_sim_disk::Fault;
use ashlar_types::control::CacheStats;
use ashlar_types::rng::Rng;
use ashlar_types::{BlockIndex, BlockRange};

const FLASH_BYTES: u64 = 12 * MIB;
const DATA_MIB: u64 = 120;
const DATA_BLOCKS: u64 = DATA_MIB * 256;

fn empty() -> Volume {
    let flash = Some(FlashConfig { capacity: FLASH_BYTES, volatile_cache: true, write_through: false });
    let config = StoreConfig { flash, ..config(150 * MIB, MIB, true) };
    let mut volume = Volume::on(formatted(&config), config);
    volume.rig.rest();
    volume
}

/// The disk is 80 % full, with ten times more data than flash.
fn filled() -> Volume {
    let mut volume = empty();
    (0..DATA_MIB).for_each(|mib| volume.write(1, mib * 256, 256));
    volume.settle();
    volume.rig.rest();
    volume
}

fn stats(volume: &Volume) -> CacheStats {
    volume.rig.store.cache_stats().expect("the store is hybrid")
}

/// Returns whether the block is good. A good block must have the right data.
fn read_block(volume: &mut Volume, block: u64) -> bool {
    let range = BlockRange::new(BlockIndex((block % 1024) as u16), 1).expect("within a chunk");
    let outcome = volume.rig.read(PG, chunk(1, block / 1024), range, ReadKind::Data);
    assert!(outcome.data[0] == contents(if outcome.bad.is_empty() { &[1] } else { &[] }), "block {block}");
    outcome.bad.is_empty()
}

/// Reads the blocks, and returns the number of reads that the disk got.
fn disk_reads_for(volume: &mut Volume, blocks: &[u64]) -> usize {
    volume.rig.trace = Some(Vec::new());
    assert!(blocks.iter().all(|block| read_block(volume, *block)));
    volume.run();
    volume.rig.traced(Medium::Disk).filter(|op| matches!(op, DiskOp::Read { .. })).count()
}

fn random_blocks(count: u64) -> Vec<u64> {
    let (mut all, mut rng): (Vec<u64>, _) = ((0..DATA_BLOCKS).collect(), Rng::new(count));
    (0..count).map(|_| all.swap_remove(rng.index(all.len()))).collect()
}

/// Completes the flash's operations, and none of the disk's.
fn run_flash(volume: &mut Volume) {
    loop {
        volume.rig.poll();
        let Some((io, _)) = volume.rig.disk.device(Medium::Flash).pending().next() else { return };
        volume.rig.complete(io);
    }
}

#[test]
fn small_writes_are_durable_while_the_disk_is_stalled() {
    let mut volume = empty();
    for block in 0..100 {
        volume.write(1, block, 1);
        run_flash(&mut volume);
        assert_eq!(volume.rig.stored.len() as u64, block + 1);
    }
    assert!(!volume.rig.disk.is_idle(), "the mover waits for the disk");
    volume.rig.store.settle();
    run_flash(&mut volume);
    let mut volume = volume.crashed();
    assert!((0..100).all(|block| read_block(&mut volume, block)));
}

#[test]
fn a_drain_repairs_the_pages_that_a_mount_needs_from_their_copies() {
    let mut volume = empty();
    volume.write(1, 0, 256);
    volume.settle();
    volume.rig.rest();
    let (mut disk, config) = (volume.rig.disk, volume.rig.config);
    let magics = [checkpoint::MAGIC, directory_page::MAGIC].map(u64::to_le_bytes);
    let is_needed = |page: Vec<u8>| magics.iter().any(|magic| page.starts_with(magic));
    let pages: Vec<u64> =
        (0..8 * MIB).step_by(4096).filter(|at| disk.read_now(*at, 4096).is_ok_and(is_needed)).collect();
    assert!(pages.len() >= 2, "{pages:?}");
    for at in pages {
        disk.rot(at + 77, 1);
    }
    pair::detach(&config, &mut disk.perform_up_to(u64::MAX)).expect("it drains");
    disk.flash = None;
    let mut volume = Volume::on(disk, StoreConfig { flash: None, ..config });
    assert!((0..256).all(|block| read_block(&mut volume, block)));
}

#[test]
fn writers_wait_at_a_full_buffer_and_go_on_with_the_disk() {
    let mut volume = empty();
    for nth in 0..100 {
        volume.write(1, nth * 8, 8);
        run_flash(&mut volume);
    }
    let CacheStats { dirty_bytes, buffer_bytes, .. } = stats(&volume);
    assert!((buffer_bytes * 3 / 4..buffer_bytes).contains(&dirty_bytes) && volume.rig.stored.len() < 50);
    volume.rig.run();
    assert_eq!(volume.rig.stored.len(), 100);
    assert!((0..800).all(|block| read_block(&mut volume, block)));
}

#[test]
fn large_writes_bypass_the_buffer_and_wait_for_the_disk() {
    let mut volume = empty();
    let before = stats(&volume);
    (0..64).for_each(|nth| volume.write(1, nth * 32, 32));
    run_flash(&mut volume);
    assert!(volume.rig.stored.is_empty());
    volume.run();
    let after = stats(&volume);
    assert_eq!((after.dirty_bytes, after.moved_bytes), (0, before.moved_bytes));
    assert!(after.written_bytes - before.written_bytes < 128 << 10, "only the log is written: {after:?}");
    volume.crashed().read_all(1, 8);
}

#[test]
fn each_round_of_the_mover_writes_in_address_order() {
    let mut volume = filled();
    volume.rig.trace = Some(Vec::new());
    random_blocks(12_000).into_iter().for_each(|block| volume.write(1, block, 1));
    volume.rig.rest();
    assert_eq!(stats(&volume).dirty_bytes, 0);
    let (mut last, mut seeks) = (0, 0);
    for op in volume.rig.traced(Medium::Disk) {
        match op {
            DiskOp::Write { at, .. } if *at >= LOG_AT => {
                assert!(*at > last, "{at} is written after {last}");
                (seeks, last) = (seeks + u32::from(last > 0), *at);
            }
            DiskOp::Flush => last = 0,
            _ => {}
        }
    }
    assert!(seeks > 1000, "the writes were not scattered: {seeks}");
}

/// Restarts, reads the whole index, and returns the number of reads of the disk other than those of its labels.
fn disk_reads_for_the_index(volume: &mut Volume) -> usize {
    let rig = &mut volume.rig;
    rig.disk.crash(&mut rig.rng);
    *rig = crate::support::Rig::new(rig.config.clone(), rig.disk.clone(), 3);
    rig.trace = Some(Vec::new());
    rig.run();
    assert_eq!(rig.mounted.as_ref().expect("it mounts").findings, [""; 0]);
    for index in 0..DATA_MIB / 4 {
        let outcome = rig.read(PG, chunk(1, index), BlockRange::WHOLE, ReadKind::States);
        assert!(outcome.bad.is_empty() && outcome.states.iter().all(|state| state.crc.is_some()));
    }
    rig.rest();
    let is_label = |op: &DiskOp| SLOTS.iter().any(|at| *op == DiskOp::Read { at: *at, len: 4096 });
    rig.traced(Medium::Disk).filter(|op| matches!(op, DiskOp::Read { .. }) && !is_label(op)).count()
}

#[test]
fn a_clean_mount_and_the_index_need_only_the_labels_of_the_disk() {
    assert_eq!(disk_reads_for_the_index(&mut filled()), 0);
}

#[test]
fn a_hot_set_of_half_the_flash_survives_scans_and_a_scrub() {
    let (mut volume, hot) = (filled(), random_blocks(FLASH_BYTES / 2 / 4096));
    assert_eq!([0; 2].map(|_| disk_reads_for(&mut volume, &hot)), [hot.len(); 2], "the second read makes the copy");
    let before = stats(&volume);
    let missed = disk_reads_for(&mut volume, &hot);
    assert!(missed * 100 <= hot.len(), "{missed} of {} reads missed", hot.len());
    let after = stats(&volume);
    assert_eq!(after.hit_blocks - before.hit_blocks, (hot.len() - missed) as u64);
    assert_eq!(after.missed_blocks - before.missed_blocks, missed as u64);

    for _ in 0..3 {
        volume.read_all(1, DATA_MIB);
    }
    // This scan is short enough for the cache to remember its misses.
    for _ in 0..6 {
        disk_reads_for(&mut volume, &Vec::from_iter(0..2048));
    }
    for index in 0..DATA_MIB / 4 {
        let token = volume.rig.token();
        volume.rig.store.read_as(IoClass::Scrub, token, PG, chunk(1, index), BlockRange::WHOLE, ReadKind::Verify);
        volume.run();
    }
    let missed = disk_reads_for(&mut volume, &hot);
    assert!(missed * 100 <= hot.len(), "{missed} of {} reads missed after the scans", hot.len());
}

#[test]
fn a_hot_set_stays_on_flash_when_it_is_overwritten() {
    let (mut volume, hot, mut rng) = (filled(), random_blocks(FLASH_BYTES / 3 / 4096), Rng::new(1));
    (0..2).for_each(|_| assert_eq!(disk_reads_for(&mut volume, &hot), hot.len()));
    for round in 0..8 {
        (0..hot.len() / 2).for_each(|_| volume.write(1, hot[rng.index(hot.len())], 1));
        volume.rig.rest();
        assert_eq!(stats(&volume).dirty_bytes, 0);
        let missed = disk_reads_for(&mut volume, &hot);
        assert!(missed * 100 <= hot.len(), "round {round}: {missed} of {} reads missed", hot.len());
    }
}

#[test]
fn blocks_that_are_only_written_get_no_copies() {
    let (mut volume, blocks) = (filled(), random_blocks(500));
    for _ in 0..3 {
        blocks.iter().for_each(|block| volume.write(1, *block, 1));
        volume.rig.rest();
    }
    assert_eq!(disk_reads_for(&mut volume, &blocks), blocks.len());
}

/// Damages the blocks in the flash's area of copies that `is_chosen` accepts, alternately by rot and by read errors.
fn damage_copies(volume: &mut Volume, is_chosen: impl Fn(&[u8]) -> bool) {
    let copies = volume.rig.disk.view().expect("the store is hybrid").copies();
    let flash = volume.rig.disk.device_mut(Medium::Flash);
    let chosen = flash.blocks_from(copies.start).filter(|(_, block)| is_chosen(block));
    for (nth, at) in Vec::from_iter(chosen.map(|(at, _)| at)).into_iter().enumerate() {
        if nth % 2 == 0 { flash.rot(at + 100, 1) } else { flash.make_unreadable(at) }
    }
}

#[test]
fn a_damaged_copy_is_replaced_from_the_disk() {
    let (mut volume, hot) = (filled(), random_blocks(50));
    assert_eq!([0; 3].map(|_| disk_reads_for(&mut volume, &hot)), [50, 50, 0]);
    damage_copies(&mut volume, |block| *block == *contents(&[1]));
    assert_eq!([0; 2].map(|_| disk_reads_for(&mut volume, &hot)), [50, 0]);
    assert_eq!(stats(&volume).damaged_blocks, 50);
}

#[test]
fn damaged_tags_and_cached_pages_are_replaced_from_the_disk() {
    let mut volume = filled();
    let magic = ashlar_osd_core::format::hybrid::TAGS_MAGIC.to_le_bytes();
    for hits_tags in [true, false] {
        damage_copies(&mut volume, |block| block.starts_with(&magic) == hits_tags);
        assert!(disk_reads_for_the_index(&mut volume) as u64 >= DATA_MIB);
        assert_eq!(disk_reads_for_the_index(&mut volume), 0, "tags: {hits_tags}");
    }
}

#[test]
fn a_scrub_finds_rot_on_the_disk_behind_a_good_copy() {
    let mut volume = empty();
    volume.write(1, 0, 1);
    volume.rig.rest();
    assert_eq!(disk_reads_for(&mut volume, &[0, 0]), 2);
    let (at, _) = volume.rig.disk.blocks_from(0).find(|(_, block)| **block == contents(&[1])).expect("it was moved");
    volume.rig.disk.rot(at, 1);
    assert!(read_block(&mut volume, 0));
    assert_eq!(volume.rig.read(PG, chunk(1, 0), BlockRange::WHOLE, ReadKind::Verify).bad, [BlockIndex(0)]);
}

#[test]
fn damage_in_the_buffer_gives_bad_blocks_and_spares_their_neighbours() {
    let (mut volume, places) = buffered();
    let flash = volume.rig.disk.device_mut(Medium::Flash);
    flash.rot(places[2] + 9, 1);
    flash.make_unreadable(places[4]);
    // This is the header of an entry, which only a mount reads.
    flash.rot(places[6] - 4096 + 50, 1);
    let bad = |volume: &mut Volume| Vec::from_iter((0..10).filter(|block| !read_block(volume, *block)));
    let mut restarted = Volume::on(volume.rig.disk.clone(), volume.rig.config.clone());
    for (volume, expected) in [(&mut volume, &[2, 4][..]), (&mut restarted, &[2, 4, 6])] {
        assert_eq!(bad(volume), expected);
        volume.rig.rest();
        assert_eq!(bad(volume), expected, "after the move");
    }
    assert_eq!(stats(&volume).damaged_blocks, 2);
}

/// Ten blocks that only the write buffer has, each in an entry of its own. Returns their places on the flash too.
fn buffered() -> (Volume, Vec<u64>) {
    let mut volume = empty();
    for block in 0..10 {
        volume.write(1, block, 1);
        volume.run();
    }
    let flash = volume.rig.disk.device(Medium::Flash);
    let places = Vec::from_iter(flash.blocks_from(0).filter(|(_, block)| **block == contents(&[1])).map(|(at, _)| at));
    (volume, places)
}

#[test]
fn a_drain_retries_an_unreadable_header_and_reports_one_that_stays_so() {
    for (failures, damaged, expected) in [(2, 0, &[][..]), (u32::MAX, 1, &[6])] {
        let (volume, places) = buffered();
        let (mut disk, config, mut left) = (volume.rig.disk, volume.rig.config, failures);
        let header = places[6] - 4096;
        let drained = pair::detach(&config, &mut |medium, op| {
            let reads_header = matches!(op, DiskOp::Read { at, len } if (at..at + u64::from(len)).contains(&header));
            if medium == Medium::Flash && reads_header && left > 0 {
                left -= 1;
                disk.device_mut(medium).inject(0, Fault::Fail);
            }
            disk.perform_on(medium, op)
        });
        assert_eq!(drained.map(|drained| drained.damaged), Ok(damaged));
        disk.flash = None;
        let mut volume = Volume::on(disk, StoreConfig { flash: None, ..config });
        assert_eq!(Vec::from_iter((0..10).filter(|block| !read_block(&mut volume, *block))), expected);
    }
}

#[test]
fn a_drain_reports_blocks_that_it_cannot_erase() {
    let (volume, places) = buffered();
    let (mut disk, config) = (volume.rig.disk, volume.rig.config);
    let drained = pair::detach(&config, &mut |medium, op| {
        disk.device_mut(Medium::Flash).overwrite(places[3], &contents(&[1]));
        disk.perform_on(medium, op)
    });
    assert_eq!(drained, Ok(Drained { damaged: 0, unverified: 1 }));
}

#[test]
fn the_next_wipe_returns_to_flash_that_could_not_be_erased() {
    for is_copy in [false, true] {
        let (mut volume, places) = buffered();
        let copies = volume.rig.disk.view().expect("a pair").copies();
        let stuck = if is_copy { copies.end - 4096 } else { places[3] };
        assert!(volume.rig.store.begin_wipe());
        let report = (0..1_000_000).find_map(|_| {
            volume.rig.disk.device_mut(Medium::Flash).overwrite(stuck, &contents(&[1]));
            if !volume.rig.step() {
                volume.rig.poll();
                volume.rig.store.wipe_more();
                volume.rig.poll();
            }
            volume.rig.wiped
        });
        assert_eq!(report.expect("the wipe ends").unverified, 1);
        assert_eq!(wipe(&mut volume.rig).unverified, 0);
        assert_eq!(volume.rig.disk.device(Medium::Flash).read_now(stuck, 4096).expect("readable"), [0; 4096]);
    }
}
