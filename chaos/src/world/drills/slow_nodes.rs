//! Daemons that get a small share of a core.

use super::*;
use crate::world::Throttle;

fn term(world: &World) -> u64 {
    world.mds.values().filter_map(|mds| mds.node.as_ref()).map(|node| node.term()).max().expect("a node runs")
}

/// Every daemon stops for 300 ms after each 30 events.
fn starved(seed: u64, span: Instant) -> Drill {
    let mut drill = Drill::new(seed, 3);
    drill.world.phase_until = drill.world.now + 1000 * SECOND;
    drill.load(500 * MS, 0);
    let throttle = Throttle { cost: 10 * MS, slice: 300 * MS, until: drill.world.now + span };
    (1..=3).flat_map(host).for_each(|daemon| drill.world.throttle(daemon, throttle));
    drill
}

#[test]
fn starved_daemons_keep_their_leader_and_stay_up() {
    for seed in seeds() {
        let mut drill = starved(seed, 60 * SECOND);
        let (before, end) = (term(&drill.world), drill.world.now + 60 * SECOND);
        drill.until("time passes", |world| world.now >= end || world.truth.osds.values().any(|osd| !osd.up));
        assert!(drill.world.now >= end, "seed {seed}: an OSD was marked down");
        assert!(drill.world.stats.throttled_pauses > 100);
        assert_eq!(term(&drill.world), before, "seed {seed}");
        drill.end();
    }
}

#[test]
fn a_dead_osd_is_left_as_quickly_as_ever_once_the_load_has_passed() {
    for seed in seeds() {
        let stall = |span: Instant| {
            let mut drill = starved(seed, span);
            drill.pass(span + 40 * SECOND);
            drill.load(10 * MS, 0);
            drill.world.crash_osd_silently(OsdId(2), false, 5 * SECOND);
            let stall = quantile(&drill.pass(4 * SECOND), 100);
            drill.end();
            stall
        };
        let (usual, afterwards) = (stall(0), stall(10 * SECOND));
        assert!(afterwards <= usual + 150 * MS, "seed {seed}: {afterwards} us against {usual} us");
    }
}
