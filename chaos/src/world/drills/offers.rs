//! Snapshots while a gateway is cut off from the metadata service, or while that service fails, so that only the OSDs
//! can give it the new stacks.

use super::*;

const CUT: Instant = 60 * SECOND;

/// A cut-off gateway cannot renew its capability, so this skips the seeds in which keys rotate quickly.
fn with_lasting_keys(volumes: u32, sharers: u32) -> impl Iterator<Item = Drill> {
    let drills = (0..1000)
        .map(move |seed| Drill::shaped(seed, 3, |shape, _| (shape.volumes, shape.sharers) = (volumes, sharers)));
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

/// A gateway has one write in flight at a time, so each new one shows that the previous one has succeeded.
fn assert_writes_go_on(drill: &mut Drill) {
    let writers = 1..=drill.world.shape.volumes * drill.world.shape.sharers;
    for writer in (0..20).flat_map(|_| writers.clone()) {
        let in_flight = |world: &World| world.clients[&writer].in_flight.keys().next().copied();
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
        let mut drills = with_lasting_keys(1, sharers);
        seeds().for_each(|_| write_across_snapshots(drills.next().expect("a third of the seeds have such keys")));
    }
}

/// The numbers of volumes and of their gateways: one gateway, a shared volume, and a group.
const SETUPS: [(u32, u32); 3] = [(1, 1), (1, 2), (2, 1)];

fn for_each_drill(setups: &[(u32, u32)], run: impl Fn(&mut Drill)) {
    for (volumes, sharers) in setups {
        for (_, mut drill) in seeds().zip(with_lasting_keys(*volumes, *sharers)) {
            drill.world.phase_until = drill.world.now + 1000 * SECOND;
            drill.pass(SECOND);
            run(&mut drill);
            drill.end();
        }
    }
}

/// Snapshots all volumes, and returns when the `informed` OSDs have the barriers. The others never get them, and no
/// OSD's report arrives.
fn begin_barriers(drill: &mut Drill, informed: &[u32]) {
    for number in 1..=3 {
        drill.world.mute(osd(number), 1000, CUT);
        if !informed.contains(&number) {
            drill.world.blind(osd(number), CUT);
        }
    }
    match drill.world.shape.volumes {
        1 => drill.world.snapshot(0),
        _ => drill.world.snapshot_group(&[0, 1]),
    }
    drill.until("the barriers begin", |world| !world.truth.barriers.is_empty());
    await_view(drill, informed);
}

fn await_view(drill: &mut Drill, osds: &[u32]) {
    let revision = drill.world.truth.revision;
    drill.until("the view arrives", |world| osds.iter().all(|n| world.osds[&OsdId(*n)].process.revision >= revision));
}

/// It stays down until the drill ends.
fn kill_metadata_service(drill: &mut Drill) {
    (1..=3).for_each(|node| drill.world.crash_mds(MdsId(node)));
}

/// The volumes and snapshots of a drill have one layer each.
fn written_layers(drill: &Drill) -> usize {
    drill.world.noted.first_changes.len()
}

fn assert_new_stacks_are_written(drill: &mut Drill) {
    assert_writes_go_on(drill);
    assert_eq!(written_layers(drill), 2 * drill.world.shape.volumes as usize);
}

#[test]
fn writes_go_on_if_the_metadata_service_dies_when_only_one_osd_has_the_barrier() {
    for informed in 1..=3 {
        for_each_drill(&SETUPS, |drill| {
            begin_barriers(drill, &[informed]);
            kill_metadata_service(drill);
            assert_new_stacks_are_written(drill);
        });
    }
}

#[test]
fn writes_go_on_if_the_metadata_service_dies_before_it_hears_that_the_barrier_has_passed() {
    for_each_drill(&SETUPS, |drill| {
        begin_barriers(drill, &[1, 2, 3]);
        kill_metadata_service(drill);
        assert_new_stacks_are_written(drill);
    });
}

#[test]
fn writes_go_on_if_the_metadata_service_dies_when_only_one_osd_knows_that_the_barrier_has_passed() {
    for_each_drill(&SETUPS[1..], |drill| {
        for (gateway, node) in (1..=2).flat_map(|gateway| (1..=3).map(move |node| (gateway, node))) {
            drill.world.cut_both(ProcId::Client(gateway), ProcId::Mds(MdsId(node)), CUT);
        }
        begin_barriers(drill, &[1, 2, 3]);
        (1..=2).for_each(|number| drill.world.blind(osd(number), CUT));
        (1..=3).for_each(|number| drill.world.mute(osd(number), 0, 0));
        drill.until("the barriers pass", |world| world.truth.barriers.is_empty());
        await_view(drill, &[3]);
        kill_metadata_service(drill);
        assert_new_stacks_are_written(drill);
    });
}

#[test]
fn no_stack_is_offered_while_the_relay_does_not_reach_one_primary() {
    for_each_drill(&SETUPS[1..], |drill| {
        begin_barriers(drill, &[1]);
        kill_metadata_service(drill);
        // The first OSD passes the barrier before the cut, and the second one can pass it despite the cut.
        drill.pass(200 * MS);
        drill.world.cut_both(osd(1), osd(3), 4 * SECOND);
        drill.pass(3900 * MS);
        assert_eq!(written_layers(drill), drill.world.shape.volumes as usize);
        drill.pass(2 * SECOND);
        assert_new_stacks_are_written(drill);
    });
}

#[test]
fn snapshots_stay_consistent_when_osds_fail_while_they_relay_barriers() {
    for (seed, aim) in seeds_for([Aim::Snapshots, Aim::Snapshots, Aim::Clones]) {
        let options = Options { aim: Some(aim), is_coded: seed % 5 == 4, ..Options::default() };
        let mut world = World::shaped(seed, options, |shape, _| {
            (shape.interrupts_barriers, shape.volumes, shape.sharers) = (true, 2, 1 + u32::from(seed % 2 == 1));
        });
        assert_eq!(world.run(), Ok(()), "seed {seed}, {aim}");
    }
}
