//! A schedule that keeps two snapshots runs for 100 cycles, with all members up or with one down.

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

/// The client writes a random block after each `pause`.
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
