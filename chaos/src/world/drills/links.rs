//! Links that drop large packets, and links that are slow.

use super::*;
use crate::net::Impairment;
use crate::world::client::ClientState;

const JUMBO_FRAMES_LOST: Impairment = Impairment::DropsAbove { bytes: 1500 };
/// A request's timeout and the probes' grace. The next two primaries may then find their own paths bad too.
const DROP_STALL_MAX: Instant = 6 * SECOND;

fn gateway_blames_large_packets(drill: &mut Drill) -> bool {
    let now = drill.world.tick_of(GATEWAY);
    let ClientState::Running(session) = &drill.world.clients[&1].state else { panic!("the client is not running") };
    !session.osds_dropping_large_packets(now).is_empty()
}

/// The fault lasts for longer than faults are remembered and primaries stay away. Returns whether all copies stayed in sync.
fn drop_large_packets(mut drill: Drill, from: &[ProcId], to: ProcId) -> bool {
    let what = format!("{from:?} to {to:?}");
    drill.world.phase_until = drill.world.now + 1000 * SECOND;
    from.iter().for_each(|from| drill.world.impair(*from, to, JUMBO_FRAMES_LOST, 50 * SECOND));
    let stall = quantile(&drill.pass(12 * SECOND), 100);
    assert!(stall <= DROP_STALL_MAX, "{what}: a stall of {} ms", stall / MS);
    drill.load(100 * MS, 0);
    let (epochs, mut is_named) = (drill.world.stats.epochs, false);
    for _ in 0..9 {
        let later = quantile(&drill.pass(4 * SECOND), 100);
        assert!(later < 100 * MS, "{what}: another stall, of {} ms", later / MS);
        is_named |= gateway_blames_large_packets(&mut drill);
    }
    assert_eq!(drill.world.stats.epochs, epochs, "{what}: configurations go on changing");
    assert!(is_named || drill.world.stats.mtu_reports > 0, "{what}: the cause is not reported");
    let is_whole = drill.world.is_all_in_sync();
    let healing = quantile(&drill.pass(16 * SECOND), 100);
    assert!(healing <= STALL_MAX, "{what}: a stall of {} ms as it heals", healing / MS);
    assert_eq!((drill.faults(), drill.world.is_all_in_sync()), (vec![], true), "{what}");
    drill.end();
    is_whole
}

#[test]
fn primaries_leave_an_osd_that_large_packets_of_a_gateway_do_not_reach() {
    seeds().for_each(|seed| assert!(drop_large_packets(Drill::new(seed, 3), &[GATEWAY], osd(1))));
}

#[test]
fn primaries_leave_an_osd_whose_large_packets_do_not_reach_a_gateway() {
    for seed in seeds() {
        let drill = Drill::shaped(seed, 3, |shape, load| (shape.reader_host, load.read_permille) = (None, 500));
        assert!(drop_large_packets(drill, &[osd(1)], GATEWAY));
    }
}

#[test]
fn osds_work_around_a_path_between_them_that_drops_large_packets() {
    for seed in seeds() {
        assert!(drop_large_packets(Drill::new(seed, 3), &[osd(1)], osd(2)));
        assert!(!drop_large_packets(Drill::new(seed, 3), &[osd(2), osd(3), GATEWAY], osd(1)));
    }
}

/// A write takes about 90 ms.
fn with_a_slow_link(seed: u64, from: &[ProcId], to: ProcId) -> Drill {
    let mut drill = Drill::new(seed, 3);
    drill.world.phase_until = drill.world.now + 1000 * SECOND;
    let slow = Impairment::Slow { bytes_per_second: 50_000 };
    from.iter().for_each(|from| drill.world.impair(*from, to, slow, 20 * SECOND));
    let stall = quantile(&drill.pass(20 * SECOND), 100);
    assert!(stall <= STALL_MAX, "a stall of {} ms", stall / MS);
    assert!(drill.world.is_all_in_sync());
    drill
}

#[test]
fn a_slow_link_of_a_gateway_is_no_fault() {
    for seed in seeds() {
        let drill = with_a_slow_link(seed, &[GATEWAY], osd(1));
        assert_eq!(drill.faults(), []);
        drill.end();
    }
}

#[test]
fn a_slow_link_is_neither_a_dead_path_nor_a_slow_disk() {
    for seed in seeds() {
        let drill = with_a_slow_link(seed, &[osd(1), osd(2)], osd(3));
        assert_eq!(drill.faults(), [(OsdId(3), Fault::Slow)]);
        let stats = drill.world.stats;
        assert!(stats.slow_link_reports > 0 && stats.slow_disk_reports + stats.mtu_reports == 0, "{stats:?}");
        drill.end();
    }
}

#[test]
fn a_slow_disk_is_neither_a_dead_path_nor_a_slow_link() {
    let mut drill = Drill::new(0, 3);
    drill.world.slow_disk(OsdId(2), 200, 12 * SECOND);
    drill.pass(12 * SECOND);
    assert_eq!(drill.faults(), [(OsdId(2), Fault::Slow)]);
    let stats = drill.world.stats;
    assert!(stats.slow_disk_reports > 0 && stats.slow_link_reports + stats.mtu_reports == 0, "{stats:?}");
    drill.end();
}
