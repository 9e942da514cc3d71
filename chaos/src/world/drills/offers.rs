//! Snapshots while a gateway is cut off from the metadata service, so that only the OSDs can give it the new stacks.

use super::*;

const CUT: Instant = 60 * SECOND;

/// A cut-off gateway cannot renew its capability, so this skips the seeds in which keys rotate quickly.
fn with_lasting_keys(sharers: u32) -> impl Iterator<Item = Drill> {
    let drills = (0..1000).map(move |seed| Drill::shaped(seed, 3, |shape, _| shape.sharers = sharers));
    drills.filter(|drill| drill.world.mds.values().all(|mds| mds.config.key_period.0 > CUT))
}

/// Returns once another gateway has attached the snapshot, whose reads the checker compares with the writes.
fn snapshot(drill: &mut Drill) {
    let (before, deadline) = (drill.world.snapshots_ever(), drill.world.now + STALL_MAX);
    drill.world.snapshot(0);
    assert_eq!(drill.world.snapshots_ever(), before + 1);
    while !(drill.world.are_snapshots_read() && drill.world.is_operator_idle()) {
        assert!(drill.world.now < deadline, "the snapshot is not ready");
        drill.world.drive_snapshots();
        drill.pass(5 * MS);
    }
}

/// The gateway has one write in flight at a time, so each new one shows that the previous one has succeeded.
fn assert_writes_go_on(drill: &mut Drill) {
    let in_flight = |world: &World| world.clients[&1].in_flight.keys().next().copied();
    for _ in 0..20 {
        let (begin, previous) = (drill.world.now, in_flight(&drill.world));
        drill.until("the gateway writes", |world| in_flight(world).is_some_and(|op| Some(op) != previous));
        let stall = drill.world.now - begin;
        assert!(stall <= STALL_MAX, "a stall of {} ms", stall / MS);
    }
}

fn write_across_snapshots(mut drill: Drill) {
    drill.world.phase_until = drill.world.now + 1000 * SECOND;
    drill.pass(SECOND);
    (1..=3).for_each(|node| drill.world.cut_both(GATEWAY, ProcId::Mds(MdsId(node)), CUT));
    for _ in 0..2 {
        snapshot(&mut drill);
        assert_writes_go_on(&mut drill);
    }

    // An idle gateway skips a stack.
    drill.is_working = false;
    (0..2).for_each(|_| snapshot(&mut drill));
    drill.is_working = true;
    assert_writes_go_on(&mut drill);

    // Its stack still names the layer that is merged away.
    let mut rng = drill.world.rng.fork(2);
    drill.world.delete_snapshot(&mut rng);
    drill.until("the snapshot is merged", |world| world.volumes_alive()[0].layers.len() == 4);
    assert_writes_go_on(&mut drill);

    assert!(drill.world.net.is_cut(GATEWAY, ProcId::Mds(MdsId(1))), "the cut has ended too early");
    drill.end();
}

#[test]
fn a_gateway_that_is_cut_off_from_the_metadata_service_writes_across_snapshots() {
    for sharers in [1, 2] {
        let mut drills = with_lasting_keys(sharers);
        seeds().for_each(|_| write_across_snapshots(drills.next().expect("a third of the seeds have such keys")));
    }
}
