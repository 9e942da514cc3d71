//! Drills of an erasure-coded pool.

use super::*;
use crate::run::Reason;
use ashlar_types::BLOCK_BYTES;
use ashlar_types::erasure::Code;
use ashlar_types::view::PgConfig;

impl Drill {
    /// Small disks, and scattered blocks all over one chunk unless `change` says otherwise.
    pub(super) fn coded(
        aim: Aim,
        (k, m): (u8, u8),
        destage_after: Instant,
        change: impl FnOnce(&mut WorkloadProfile),
    ) -> Drill {
        let options = Options { aim: Some(aim), ..Options::default() };
        let world = World::shaped(0, options, |shape, load| {
            (shape.mds_nodes, shape.osds, shape.replicas, shape.volumes, shape.sharers) =
                (1, (k + m).into(), k + m, 1, 1);
            (shape.code, shape.destage_after) = (Code::new(k, m).ok(), destage_after);
            (shape.disk_bytes, shape.log_bytes, shape.index_cache_bytes) = (64 << 20, 4 << 20, 4 << 20);
            (shape.disk_write, shape.disk_flush, shape.late_timer_permille) = (60, 40, 0);
            (shape.deletes, shape.wipes, shape.wipes_freed, shape.has_other_pool) = (false, false, false, false);
            (shape.load_time, shape.growth, shape.has_lazy) = (5 * SECOND, None, false);
            (load.chunks, load.in_flight_max, load.pause, load.compares) = (1, 4, 10 * MS, None);
            (load.read_permille, load.partial_permille, load.zero_permille, load.wide_permille) = (300, 0, 0, 0);
            load.places = (0..u64::from(BLOCKS_PER_CHUNK) - 2).step_by(2).collect();
            change(load);
        });
        let mut drill = Drill { world, asked_at: 0, is_working: true };
        drill.world.net.profile.delay = 30;
        drill
    }
}

/// Blocks in the overlay, and PGs that hold writes back, as the OSDs tell.
fn overlay(world: &World) -> (u64, u64) {
    let usages = world.osds.values().filter_map(|osd| Some(osd.machine.as_ref()?.usage()));
    usages.fold((0, 0), |sum, usage| (sum.0 + usage.overlay / u64::from(BLOCK_BYTES), sum.1 + usage.overlay_full_pgs))
}

/// Of all PGs, in blocks.
fn bound(world: &World) -> u64 {
    let usages = world.osds.values().filter_map(|osd| Some(osd.machine.as_ref()?.usage()));
    usages.map(|usage| usage.overlay_max).sum::<u64>() / u64::from(BLOCK_BYTES)
}

const IN_FLIGHT: usize = 32;

/// Writes to 256 chunks, which come far faster than slow reads let them be destaged.
fn pressed(aim: Aim) -> Drill {
    let mut drill = Drill::coded(aim, (2, 1), 20 * SECOND, |load| {
        (load.chunks, load.in_flight_max, load.pause, load.read_permille) = (256, IN_FLIGHT, 20, 0);
        load.places =
            (0..256).flat_map(|chunk| (0..8).map(move |nth| chunk * u64::from(BLOCKS_PER_CHUNK) + 4 * nth)).collect();
    });
    drill.until("the client works", |world| world.stats.answered > 10);
    drill.world.slow_reads(SECOND);
    drill
}

#[test]
fn small_writes_wait_at_the_overlays_bound_and_that_is_told() {
    let mut drill = pressed(Aim::Gentle);
    let (most, told) = (std::cell::Cell::new(0), std::cell::Cell::new(0));
    let end = drill.world.now + SECOND;
    drill.until("time passes", |world| {
        let (blocks, full_pgs) = overlay(world);
        most.set(most.get().max(blocks));
        told.set(told.get().max(full_pgs));
        world.now >= end
    });
    let (most, bound) = (most.get(), bound(&drill.world));
    // A write counts when it is numbered, and others may have been let in by then.
    assert!((bound / 2..=bound + IN_FLIGHT as u64).contains(&most), "{most} blocks, at a bound of {bound}");
    assert!(told.get() > 0);
    drill.end();
}

#[test]
fn writes_that_wait_at_the_overlays_bound_of_a_full_pool_are_all_answered() {
    let mut drill = pressed(Aim::FullDisk);
    drill.world.phase_until += 60 * SECOND;
    drill.world.slow_reads(0);
    drill.load(20, 900);
    drill.until("the pool is full", |world| world.stats.refused_for_space > 0);
    drill.world.slow_reads(5 * SECOND);
    drill.load(20, 0);
    let before = drill.world.stats.refused_for_space;
    drill.until("writes are held back and refused", |world| {
        overlay(world).1 > 0 && world.stats.refused_for_space > before
    });
    drill.is_working = false;
    drill.until("none waits any more", |world| world.stats.answered == world.stats.requests);
    drill.is_working = true;
    drill.end();
}

#[test]
fn new_primaries_count_the_overlay_before_they_have_destaged_it() {
    let mut drill = pressed(Aim::Gentle);
    drill.pass(500 * MS);
    drill.is_working = false;
    drill.pass(2 * SECOND);
    let before = overlay(&drill.world).0;
    assert!(before > 100, "{before} blocks");
    (1..=3).for_each(|osd| drill.world.crash_osd_silently(OsdId(osd), false, 10 * MS));
    drill.world.slow_reads(5 * SECOND);
    drill.until("most of it is counted", |world| overlay(world).0 > before * 2 / 3);
    drill.is_working = true;
    drill.end();
}

#[test]
fn most_reads_of_one_block_need_no_other_member() {
    let mut drill = Drill::coded(Aim::Gentle, (4, 2), 5 * MS, |_| {});
    drill.until("the client works", |world| world.stats.answered > 10);
    drill.load(MS, 1000);
    drill.until("all is written", |world| world.stats.answered > 200);
    drill.world.workload.read_permille = 1000;
    drill.load(MS, 0);
    drill.pass(200 * MS);
    let before = drill.world.stats;
    drill.until("it reads", |world| world.stats.answered > before.answered + 500);
    assert_eq!(drill.world.stats.shard_requests, before.shard_requests);
    drill.end();
}

#[test]
fn a_member_that_gets_no_lease_keeps_one_read_waiting_and_refuses_the_others_at_once() {
    let mut drill = Drill::coded(Aim::Gentle, (2, 1), 5 * MS, |load| load.in_flight_max = 1);
    drill.until("the client works", |world| world.stats.answered > 10);
    drill.load(MS, 1000);
    drill.until("all is written", |world| world.stats.answered > 200);
    drill.world.workload.read_permille = 1000;
    drill.load(MS, 0);
    drill.pass(200 * MS);
    let has_data = |pg: &&PgConfig| {
        drill.world.osds[&OsdId(1)].machine.iter().any(|m| !m.store().chunks(pg.pg, None, usize::MAX).is_empty())
    };
    let pg = drill.world.truth.pgs.values().find(has_data).expect("the one chunk's").clone();
    let others: Vec<_> = pg.in_sync.iter().filter(|member| Some(**member) != pg.primary).collect();
    drill.world.cut_both(ProcId::Osd(*others[0]), ProcId::Osd(*others[1]), 5 * SECOND);
    // The client tries a member again after a second.
    let slow = drill.pass(4 * SECOND).into_iter().filter(|latency| *latency > 50 * MS).count();
    assert!((1..=others.len()).contains(&slow), "{slow} reads have waited");
    drill.pass(3 * SECOND);
    let before = drill.world.stats.shard_requests;
    drill.pass(SECOND);
    assert_eq!(drill.world.stats.shard_requests, before, "members answer again");
    drill.end();
}

#[test]
fn wrong_parity_with_a_good_checksum_is_found_by_a_deep_scrub_and_encoded_anew() {
    let mut drill = Drill::coded(Aim::Gentle, (2, 1), 5 * MS, |_| {});
    drill.until("the client works", |world| world.stats.answered > 10);
    drill.load(MS, 1000);
    drill.world.spoils_parity = true;
    drill.until("parity is spoilt", |world| !world.spoils_parity);
    drill.world.workload.read_permille = 1000;
    drill.load(10 * MS, 0);
    drill.pass(200 * MS);
    drill.world.start_scrub(true);
    // Any scrub that finds a mismatch fails a seed, for as long as the view tells of it.
    let is_of_first = |end: &Result<(), Reason>| matches!(end, Err(Reason::Stores(text)) if text.contains("number: 1,") && text.contains("mismatches: 1"));
    assert!(is_of_first(&drill.world.run()));
    let end = (0..100).map(|_| drill.world.run()).find(|end| !is_of_first(end));
    assert_eq!(end, Some(Ok(())), "the last scrub and the check of all stripes find nothing");
}

#[test]
fn the_widest_codes_come_through_faults() {
    for code in [(8, 3), (16, 4)] {
        let mut drill = Drill::coded(Aim::Stripes, code, 5 * MS, |load| load.filling_permille = 200);
        assert_eq!(drill.world.run(), Ok(()), "{code:?}");
        assert_ne!(drill.world.stats.ambushes, 0);
    }
}
