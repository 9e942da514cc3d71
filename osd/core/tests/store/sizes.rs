//! Costs follow the change, not the size: counts at one and ten times the size, and on request with the index of 1 TiB.

use crate::support::volume::{LOG_BYTES, PG, Volume, chunk};
use crate::support::{MIB, config, formatted};
use ashlar_osd_core::store::api::{ReadKind, StoreOp};
use ashlar_types::view::{Fences, Floor};
use ashlar_types::{BlockIndex, BlockRange, ChunkIndex, LayerId, PgId, StackRevision, VolumeId};
use std::sync::Arc;

/// Returns what a start reads beside the log, and what the expiry of a snapshot reads and writes, as parts of the index.
fn start_and_expiry(mib: u64) -> (f64, f64) {
    let mut volume = Volume::new(mib * 16 * 1024 + 64 * MIB);
    volume.write_sparsely(1, mib);
    volume.write(2, 5, 1);
    volume.run();
    let index = (mib * 4096) as f64;
    let mut volume = volume.crashed();
    assert!(!volume.has_scanned_index());
    let before = volume.stats();
    volume.merge(1, 2);
    let after = volume.stats();
    let expiry =
        after.device_bytes_read + after.device_bytes_written - before.device_bytes_read - before.device_bytes_written;
    assert_eq!(
        (volume.rig.store.layer_blocks(LayerId(1)), volume.rig.store.layer_blocks(LayerId(2))),
        (0, 2 * mib + 1)
    );
    let mut volume = volume.crashed();
    let last = chunk(2, mib / 4 - 1);
    let outcome = volume.rig.read(PG, last, BlockRange::WHOLE, ReadKind::Verify);
    let written: Vec<_> = outcome.states.iter().filter(|state| state.crc.is_some()).map(|state| state.stamp).collect();
    assert_eq!((written, outcome.bad), (vec![volume.rig.store.versions(PG, last).committed; 8], vec![]));
    ((before.device_bytes_read - LOG_BYTES) as f64 / index, expiry as f64 / index)
}

#[test]
fn a_start_after_a_crash_and_an_expiry_touch_a_small_part_of_the_index() {
    for (mib, most) in [(2048, 0.05), (20_480, 0.02)] {
        let (start, expiry) = start_and_expiry(mib);
        println!("{mib} MiB: start {start:.4}, expiry {expiry:.4}");
        assert!(start < most && expiry < most, "{mib} MiB: {start}, {expiry}");
    }
}

/// For docs/guide/sizing.md: run with --ignored --nocapture.
#[test]
#[ignore = "takes 6 GiB of memory"]
fn the_same_holds_with_the_index_of_a_terabyte() {
    let (start, expiry) = start_and_expiry(1 << 20);
    println!("1 TiB: start {start:.4}, expiry {expiry:.4}");
    assert!(start < 0.02 && expiry < 0.02, "{start}, {expiry}");
}

/// Deletes an aged volume. Returns the most blocks that were found and not yet free, which each take memory, and the most
/// that one turn has found or freed.
fn most_blocks_in_limbo_and_in_a_turn(mib: u64) -> (u64, u64) {
    let mut volume = Volume::new(3 << 30);
    volume.age(1, mib);
    volume.retire(1);
    assert!(volume.rig.store.chunks(PG, None, 1).is_empty());
    volume.rig.store.tidy();
    let (mut most, mut most_in_a_turn) = (0, 0);
    while !volume.rig.store.is_idle() || volume.rig.store.accounting().data > 0 {
        let before = volume.rig.store.accounting().garbage;
        volume.rig.poll();
        volume.rig.step();
        let after = volume.rig.store.accounting().garbage;
        (most, most_in_a_turn) = (most.max(after), most_in_a_turn.max(after.abs_diff(before)));
    }
    assert_eq!(volume.rig.store.accounting().garbage, 0);
    (most, most_in_a_turn)
}

#[test]
fn deleting_an_aged_volume_holds_as_few_blocks_at_ten_times_the_size() {
    let [small, large] = [128, 1280].map(most_blocks_in_limbo_and_in_a_turn);
    println!("blocks in limbo and in a turn: {small:?} at 128 MiB, {large:?} at 1,280 MiB");
    assert!(large.0 <= small.0 * 11 / 10 && large.0 < 40_000 && large.1 <= small.1 * 11 / 10, "{small:?}, {large:?}");
}

#[test]
fn a_deletion_continues_after_a_crash_without_reading_the_index_first() {
    let mut volume = Volume::new(256 * MIB);
    volume.write_sparsely(1, 4096);
    volume.retire(1);
    volume.rig.store.tidy();
    let checkpoints = volume.stats().checkpoints;
    while volume.stats().checkpoints < checkpoints + 3 {
        volume.rig.poll();
        volume.rig.step();
    }
    assert!(volume.rig.store.accounting().data > 4096, "most of it is left");
    let volume = volume.crashed();
    assert!(!volume.has_scanned_index());
    let left = volume.rig.store.accounting();
    assert!((left.data, left.garbage) == (0, 0) && left.index < 16, "{left:?}");
}

#[test]
fn a_cold_read_under_twelve_snapshots_takes_one_index_page_and_the_data() {
    let mut volume = Volume::new(64 * MIB);
    volume.write(1, 0, 256);
    for layer in 2..=13 {
        (0..20).for_each(|nth| volume.write(layer, (layer + nth * 12) % 250, 1));
    }
    volume.settle();
    let below: Arc<[LayerId]> = (1..13).rev().map(LayerId).collect();
    for block in [0, 7, 100, 255].map(BlockIndex) {
        volume = volume.crashed();
        let (before, range) = (volume.stats().device_reads, BlockRange::new(block, 1).expect("inside"));
        let mut outcome = volume.rig.read(PG, chunk(13, 0), range, ReadKind::Data);
        if outcome.states[0].crc.is_none() {
            let next = volume.rig.store.next_below(PG, &below, 0, ChunkIndex(0), [block].into_iter()).expect("written");
            outcome = volume.rig.read(PG, chunk(below[next.nth].0, 0), range, ReadKind::Data);
        }
        assert_eq!((outcome.data[0].len(), volume.stats().device_reads - before), (4096, 2), "{block:?}");
    }
}

fn floors(volumes: impl Iterator<Item = u64>, revision: u32) -> Fences {
    let floor = Floor { stack_revision: StackRevision(revision), ..Floor::default() };
    Fences { floors: volumes.map(|volume| (VolumeId(volume), floor.clone())).collect(), ..Fences::default() }
}

#[test]
fn a_checkpoint_writes_the_fences_that_changed_and_the_table_stays_near_their_size() {
    const VOLUMES: u64 = 40_000;
    let config = config(1 << 30, 16 * MIB, true);
    let mut volume: Volume = Volume::on(formatted(&config), config);
    let pgs: Vec<PgId> = (0..4).map(|index| PgId { index, ..PG }).collect();
    for pg in &pgs {
        volume.rig.submit(StoreOp::RaiseFloor { pg: *pg, fences: floors(1..=VOLUMES, 1) });
    }
    volume.write_sparsely(1, 1);
    let whole = pgs.len() as u64 * VOLUMES * 28;
    for round in 0..200 {
        let before = volume.stats().device_bytes_written;
        volume
            .rig
            .submit(StoreOp::RaiseFloor { pg: pgs[round % 4], fences: floors([round as u64 * 97 + 1].into_iter(), 2) });
        volume.write_sparsely(1, 1);
        let written = volume.stats().device_bytes_written - before;
        assert!(written < 160 << 10, "round {round} wrote {written} of {whole} bytes");
    }
    assert!(volume.rig.store.accounting().index * 4096 < whole * 5 / 4, "{:?}", volume.rig.store.accounting());
    let expected: Vec<_> = pgs.iter().map(|pg| volume.rig.store.pg(*pg).cloned()).collect();
    let volume = volume.crashed();
    assert!(pgs.iter().map(|pg| volume.rig.store.pg(*pg).cloned()).eq(expected));
}

#[test]
fn retired_ranges_are_refreshed_in_parts_and_survive_being_joined() {
    let config = config(1 << 30, 16 * MIB, true);
    let mut volume: Volume = Volume::on(formatted(&config), config);
    let retire = |ids: &mut dyn Iterator<Item = u64>| {
        let ranges = ids.map(|id| (ashlar_types::LayerId(1000 + id), ashlar_types::LayerId(1000 + id)));
        let retired = ashlar_types::IdSet::from_ranges(ranges).expect("they are apart");
        StoreOp::RaiseFloor { pg: PG, fences: Fences { retired, ..Fences::default() } }
    };
    volume.rig.submit(retire(&mut (0..200_000).step_by(2)));
    volume.write_sparsely(1, 1);
    for round in 0..120 {
        let before = volume.stats().device_bytes_written;
        volume.rig.submit(retire(&mut (2 * round + 1..200_000).step_by(384)));
        volume.write_sparsely(1, 1);
        let written = volume.stats().device_bytes_written - before;
        assert!(written < 400 << 10, "round {round} wrote {written} bytes");
    }
    let expected = volume.rig.store.pg(PG).cloned();
    assert!(volume.crashed().rig.store.pg(PG).cloned() == expected);
}
