//! Merges while a member is down.

use super::*;
use ashlar_mds_core::node::NodeEvent;
use ashlar_types::{BLOCK_BYTES, Name};

const CYCLES: u64 = 100;
const CYCLE: Instant = 600 * MS;

#[derive(Debug)]
struct Figures {
    /// The most data that one OSD held at the end of a cycle.
    peak_bytes: u64,
    written_bytes: u64,
    catch_up_bytes: u64,
}

fn request(world: &mut World, request: ControlRequest) {
    let leader = world.mds_leader().expect("elected");
    world.step_mds(leader, NodeEvent::Request { id: u64::MAX, request });
}

/// A schedule keeps two snapshots, and the client writes a random block after each `pause`.
fn run_schedule(pause: Instant, is_one_down: bool) -> Figures {
    let mut drill = Drill::new(0, 3);
    drill.load(100, 1000);
    let filled = drill.world.stats.requests + VOLUME_BYTES / (64 << 10);
    drill.until("the volume is full", |world| world.stats.answered >= filled);
    drill.world.workload.places = (0..CHUNKS * u64::from(BLOCKS_PER_CHUNK) - 1).collect();
    drill.load(pause, 0);
    drill.pass(2 * SECOND);
    if is_one_down {
        drill.world.crash_osd_silently(OsdId(3), false, 1000 * SECOND);
    }
    let (before, mut peak_bytes) = (drill.world.stats, 0);
    let volume = || crate::world::client::volume_name(0);
    let name = |cycle: u64| Name::new(&format!("s{cycle}")).expect("a good name");
    for cycle in 0..CYCLES {
        let create = ControlRequest::SnapshotCreate { volume: volume(), name: name(cycle), taken_at: 0, thin: false };
        request(&mut drill.world, create);
        drill.pass(CYCLE / 4);
        if let Some(expired) = cycle.checked_sub(2) {
            request(&mut drill.world, ControlRequest::SnapshotDelete { volume: volume(), name: name(expired) });
        }
        drill.pass(CYCLE * 3 / 4);
        let osd = drill.world.osds[&OsdId(1)].machine.as_ref().expect("it runs");
        peak_bytes = peak_bytes.max(osd.usage().data);
    }
    let written_bytes = (drill.world.stats.answered - before.answered) * u64::from(BLOCK_BYTES);
    drill.world.start_osd(OsdId(3));
    drill.until("all is in sync", World::is_all_in_sync);
    let catch_up_bytes = drill.world.stats.pushed_bytes - before.pushed_bytes;
    let layers = |world: &World| world.volumes_alive()[0].layers.len();
    drill.until("only the snapshots and the top are left", |world| layers(world) == 3);
    drill.end();
    Figures { peak_bytes, written_bytes, catch_up_bytes }
}

#[test]
fn a_member_that_is_down_for_100_cycles_costs_little_space() {
    let (whole, degraded) = (run_schedule(4 * MS, false), run_schedule(4 * MS, true));
    println!("all up: {whole:?}; one down: {degraded:?}");
    assert!(degraded.written_bytes > VOLUME_BYTES / 3, "without merges, that would exceed the limit");
    assert!(degraded.peak_bytes * 10 <= whole.peak_bytes * 12);
    assert!(degraded.catch_up_bytes <= VOLUME_BYTES * 12 / 10);
}

#[test]
fn a_member_that_missed_few_writes_copies_only_those() {
    let figures = run_schedule(60 * MS, true);
    println!("{figures:?}");
    assert!(figures.written_bytes < VOLUME_BYTES / 16);
    assert!(figures.catch_up_bytes <= figures.written_bytes * 12 / 10);
}

/// Deletes the only snapshot of a 2+1 volume while the third OSD is down. Returns whether it was merged in that time.
fn merges_without_a_shard(damaged: Option<OsdId>) -> bool {
    let mut drill = Drill::coded(Aim::Gentle, (2, 1), 5 * MS, |_| {});
    drill.until("the client works", |world| world.stats.answered > 10);
    drill.load(MS, 1000);
    drill.until("all is written", |world| world.stats.answered > 200);
    drill.load(10 * MS, 0);
    drill.is_working = false;
    drill.pass(SECOND);
    let (volume, name) = (|| crate::world::client::volume_name(0), || Name::new("s").expect("a good name"));
    let create = ControlRequest::SnapshotCreate { volume: volume(), name: name(), taken_at: 0, thin: false };
    request(&mut drill.world, create);
    drill.pass(SECOND);
    drill.world.crash_osd_silently(OsdId(3), false, 1000 * SECOND);
    if let Some(osd) = damaged {
        // Every 16th, since some of them are free.
        for at in drill.world.blocks_that(osd, crate::world::osd::is_data).into_iter().step_by(16) {
            drill.world.osds.get_mut(&osd).expect("it exists").disk.make_unreadable(at);
        }
        drill.world.damaged.insert(osd);
    }
    drill.pass(5 * SECOND);
    request(&mut drill.world, ControlRequest::SnapshotDelete { volume: volume(), name: name() });
    drill.pass(10 * SECOND);
    let is_merged = |world: &World| world.volumes_alive()[0].layers.len() == 1;
    let was_merged = is_merged(&drill.world);
    drill.world.start_osd(OsdId(3));
    drill.until("all is in sync and merged", |world| world.is_all_in_sync() && is_merged(world));
    drill.is_working = true;
    drill.end();
    was_merged
}

#[test]
fn a_coded_chunk_is_not_merged_while_it_needs_the_shards_of_an_absent_member() {
    assert!(merges_without_a_shard(None));
    for osd in [OsdId(1), OsdId(2)] {
        assert!(!merges_without_a_shard(Some(osd)), "{osd} is damaged");
    }
}
