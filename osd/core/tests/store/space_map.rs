//! The stored allocator: how a disk gets it, and what happens when it is damaged or wrong.

use crate::support::volume::{LOG_BYTES, PG, Volume, chunk};
use crate::support::{MIB, Rig, config, formatted_as_released};
use ashlar_osd_core::format::index_page::{self, IndexPage, Slot};
use ashlar_osd_core::format::{BlockAddr, Identity, table};
use ashlar_osd_core::store::api::{ReadKind, StoreError, StoreOp};
use ashlar_osd_core::store::fsck::fsck;
use ashlar_sim_disk::SimDisk;
use ashlar_types::rng::Rng;
use ashlar_types::view::{Fences, Floor};
use ashlar_types::{BlockRange, LayerId, VolumeId};
use bytes::Bytes;

/// The pages of a kind that are in use.
fn pages(rig: &Rig, magic: u64) -> Vec<(u64, Bytes)> {
    let of_kind = rig.disk.blocks_from(LOG_BYTES).filter(|(_, page)| page[..8] == magic.to_le_bytes());
    of_kind.filter(|(at, _)| !rig.store.is_free(*at)).map(|(at, page)| (at, page.clone())).collect()
}

fn problems(disk: &SimDisk) -> String {
    fsck(&mut |at, len| disk.read_now(at, len), true).problems.join("; ")
}

#[test]
fn a_released_disk_converts_in_steps_and_survives_a_power_failure_at_each_of_them() {
    let config = config(96 * MIB, LOG_BYTES, true);
    let mut volume: Volume = Volume::on(formatted_as_released(&config), config.clone());
    (0..10_000).for_each(|mib| volume.write(1, mib * 256, 1));
    let floors = (1..8000).map(|id| (VolumeId(id), Floor::default())).collect();
    volume.rig.submit(StoreOp::RaiseFloor { pg: PG, fences: Fences { floors, ..Fences::default() } });
    volume.settle();
    let fences = volume.rig.store.pg(PG).cloned();
    let mut volume = volume.crashed();
    assert!(volume.has_scanned_index() && pages(&volume.rig, table::MAGIC).is_empty());
    let (before, data) = (volume.stats(), volume.rig.store.accounting().data);
    volume.rig.submit(StoreOp::Upgrade);
    volume.rig.poll();
    let mut rng = Rng::new(1);
    while volume.rig.step() {
        let mut disk = volume.rig.disk.clone();
        disk.crash(&mut rng);
        let after: Volume = Volume::on(disk, config.clone());
        assert_eq!((after.rig.store.accounting().data, after.rig.store.accounting().garbage), (data, 0));
        assert!(after.rig.store.pg(PG) == fences.as_ref());
        assert_eq!(after.rig.mounted.expect("it is mounted").findings, [""; 0]);
    }
    let after = volume.stats();
    assert!(after.checkpoints - before.checkpoints > 1, "{after:?}");
    assert_eq!(after.index_pages_written, before.index_pages_written);
    let mut volume = volume.crashed();
    assert!(!volume.has_scanned_index());
    assert_eq!(problems(&volume.rig.disk), "");
    // Its pages name their layer, so the first merge has to write them, and the second does not.
    for (from, pages_written) in [(1, 10_000), (2, 10_000)] {
        volume.merge(from, from + 1);
        assert_eq!(volume.stats().index_pages_written, pages_written);
        assert_eq!(volume.rig.store.layer_blocks(LayerId(from + 1)), data);
    }
    assert_eq!(problems(&volume.rig.disk), "");
}

#[test]
fn a_disk_that_converts_during_a_deletion_frees_each_page_once() {
    let config = config(96 * MIB, LOG_BYTES, true);
    let mut volume: Volume = Volume::on(formatted_as_released(&config), config);
    volume.write_sparsely(1, 4096);
    volume.retire(1);
    volume.rig.store.tidy();
    let checkpoints = volume.stats().checkpoints;
    while volume.stats().checkpoints < checkpoints + 3 {
        volume.rig.poll();
        volume.rig.step();
    }
    assert!(volume.rig.store.accounting().data > 4096, "most of it is left");
    volume.rig.submit(StoreOp::Upgrade);
    volume.settle();
    assert_eq!((volume.rig.store.accounting().data, problems(&volume.rig.disk)), (0, String::new()));
}

#[test]
fn a_full_disk_drops_more_small_layers_at_once_than_its_reserve_has_pages() {
    let mut volume = Volume::new(64 * MIB);
    (1..=3000).for_each(|layer| volume.write(layer, 0, 1));
    volume.settle();
    for block in (0..).step_by(8) {
        if volume.rig.store.space().free < 16 {
            break;
        }
        volume.write(9000, block, 8);
    }
    volume.run();
    let mut retired = ashlar_types::IdSet::default();
    (1..3000).step_by(2).for_each(|layer| retired.insert(LayerId(layer), LayerId(layer)));
    volume.rig.submit(StoreOp::RaiseFloor { pg: PG, fences: Fences { retired, ..Fences::default() } });
    volume.settle();
    assert_eq!([2999, 3000].map(|layer| volume.rig.store.layer_blocks(LayerId(layer))), [0, 1]);
    assert_eq!(problems(&volume.rig.disk), "");
}

#[test]
#[should_panic(expected = "is refused: Lost")]
fn a_merge_takes_no_blocks_from_a_page_that_a_mount_could_not_read() {
    let config = config(64 * MIB, LOG_BYTES, true);
    let mut volume: Volume = Volume::on(formatted_as_released(&config), config);
    volume.write(1, 0, 256);
    volume.settle();
    let (at, page) = pages(&volume.rig, index_page::MAGIC).remove(0);
    volume.rig.disk.rot(at + 300, 1);
    let mut volume = volume.crashed();
    volume.rig.submit(StoreOp::Upgrade);
    volume.settle();
    volume.rig.disk.overwrite(at, &page);
    let mut volume = volume.crashed();
    assert!(!volume.has_scanned_index());
    volume.merge(1, 2);
}

fn written() -> Volume {
    let mut volume = Volume::new(64 * MIB);
    (0..8).for_each(|mib| volume.write(1, mib * 256, 256));
    volume.write_sparsely(2, 40);
    volume.write_sparsely(3, 10);
    volume
}

/// New writes must not land on the old data.
fn fill_and_check(mut volume: Volume) {
    let mut mib = 0;
    while volume.rig.store.space().free > 600 {
        volume.write(9, mib * 256, 256);
        mib += 1;
    }
    volume.settle();
    let mut volume = volume.crashed();
    assert!(!volume.has_scanned_index());
    volume.read_all(1, 8);
    assert_eq!(problems(&volume.rig.disk), "");
}

#[test]
fn damage_to_any_table_page_is_refused_or_repaired() {
    let volume = written();
    let (mut refused, mut rebuilt) = (0, 0);
    for (at, _) in pages(&volume.rig, table::MAGIC) {
        let mut disk = volume.rig.disk.clone();
        disk.rot(at + 70, 3);
        assert_ne!(problems(&disk), "");
        let mut rig = Rig::new(volume.rig.config.clone(), disk, 1);
        rig.run();
        if let Some(error) = rig.failed {
            assert!(matches!(error, StoreError::Corrupt { structure: "fence table", .. }), "{error}");
            refused += 1;
            continue;
        }
        let report = rig.mounted.expect("it is mounted");
        assert!(report.has_scanned_index && !report.damaged && report.findings[0].contains("space map is damaged"));
        fill_and_check(Volume::on(rig.disk, rig.config));
        rebuilt += 1;
    }
    assert!(refused > 0 && rebuilt > 0, "{refused}, {rebuilt}");
}

#[test]
fn a_space_map_with_good_checksums_and_wrong_blocks_is_rebuilt() {
    use ashlar_osd_core::format::space_map::{put_free, put_used};
    let run = |first| ashlar_osd_core::format::Run { first: BlockAddr(first), count: 1 };
    for takes_another_block in [false, true] {
        let mut volume = written();
        let identity = Identity { cluster: volume.rig.config.cluster, osd: volume.rig.config.osd };
        let newest = pages(&volume.rig, table::MAGIC).into_iter().max_by_key(|(at, page)| (page[40], *at));
        let (at, page) = newest.expect("there is a map");
        let (checkpoint, addr) = (page[40].into(), BlockAddr(at / 4096));
        let mut payload = table::decode_page(&page, identity, checkpoint, addr).expect("good").to_vec();
        put_free(&mut payload, run(LOG_BYTES / 4096 + 300));
        if takes_another_block {
            put_used(&mut payload, run(16_000));
        }
        let mut wrong = vec![0; 4096];
        table::encode_page(checkpoint, addr, &payload, identity, &mut wrong);
        volume.rig.disk.overwrite(at, &wrong.into());
        assert!(problems(&volume.rig.disk).contains("the next start rebuilds"));
        let volume = volume.crashed();
        assert!(volume.rig.mounted.as_ref().expect("mounted").findings[0].contains("disagrees with the index"));
        fill_and_check(volume);
    }
}

#[test]
fn a_scrub_that_finds_an_indexed_block_free_stops_the_store_and_the_next_start_rebuilds() {
    let mut volume = written();
    let identity = Identity { cluster: volume.rig.config.cluster, osd: volume.rig.config.osd };
    let decoded = pages(&volume.rig, index_page::MAGIC)
        .into_iter()
        .map(|(at, page)| (at, IndexPage::decode_any(&page, identity)));
    let of_layer_2 =
        decoded.map(|(at, page)| (at, page.expect("good"))).find(|(_, page)| page.place.chunk.index.0 == 9);
    let (at, mut page) = of_layer_2.expect("only that layer is so long");
    let Slot::Present { addr, .. } = &mut page.slots[0] else { panic!("it is written") };
    let data = volume.rig.disk.read_now(addr.byte_offset(), 4096).expect("readable");
    *addr = BlockAddr(16_000);
    volume.rig.disk.overwrite(addr.byte_offset(), &data.into());
    let mut bytes = vec![0; 4096];
    page.encode(identity, &mut bytes);
    volume.rig.disk.overwrite(at, &bytes.into());
    assert!(problems(&volume.rig.disk).contains("lists block 16000 as free"));
    let mut volume = volume.crashed();
    assert!(!volume.has_scanned_index());
    volume.rig.read(PG, chunk(2, 9), BlockRange::WHOLE, ReadKind::States);
    volume.rig.run();
    assert!(matches!(volume.rig.failed, Some(StoreError::Corrupt { structure: "allocator", .. })));
    let volume = volume.crashed();
    assert!(volume.has_scanned_index() && !volume.rig.store.is_free(16_000 * 4096));
    fill_and_check(volume);
}

#[test]
fn the_blocks_of_a_damaged_page_are_free_after_the_start_that_follows_its_purge() {
    let mut volume = written();
    let (at, _) = pages(&volume.rig, index_page::MAGIC)[0];
    volume.rig.disk.rot(at + 300, 1);
    let mut volume = volume.crashed();
    (1..=3).for_each(|layer| volume.retire(layer));
    volume.settle();
    assert!(volume.rig.store.accounting().data > 0);
    let volume = volume.crashed();
    let left = volume.rig.store.accounting();
    assert!(volume.has_scanned_index() && (left.data, left.garbage) == (0, 0), "{left:?}");
}
