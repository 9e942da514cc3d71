//! Hosts that come back with another address or name.

use super::*;
use ashlar_types::rng::Rng;

/// The host's OSDs stop, and start with what has changed.
fn change_host(world: &mut World, osd: OsdId, is_renamed: bool, down: Instant) {
    let (host, now) = (world.host_of(osd), world.now);
    let osds: Vec<OsdId> = world.osds.keys().copied().filter(|other| world.host_of(*other) == host).collect();
    for osd in osds {
        world.crash_osd_for(osd, false, down);
        if is_renamed {
            world.host_changes.names.insert(host, format!("host-{host}-{now}"));
        } else {
            world.host_changes.addresses.insert(osd, format!("osd-{}-{now}", osd.0));
        }
    }
}

fn is_registered(world: &World) -> bool {
    let mut running = world.truth.osds.values().filter(|info| info.up);
    running.all(|info| info.address == world.address_of(info.id) && info.host == world.host_name_of(info.id))
}

#[test]
fn writes_go_on_and_no_data_moves_while_each_host_changes_its_address_and_name() {
    for seed in seeds() {
        let mut drill = Drill::shaped(seed, 4, |shape, _| (shape.replicas, shape.growth) = (3, None));
        drill.world.phase_until = drill.world.now + 1000 * SECOND;
        let members = |world: &World| world.truth.pgs.values().map(|pg| pg.members.clone()).collect::<Vec<_>>();
        let before = members(&drill.world);
        for (number, is_renamed) in (1..=4).flat_map(|number| [(number, false), (number, true)]) {
            change_host(&mut drill.world, OsdId(number), is_renamed, 200 * MS);
            let stall = quantile(&drill.pass(STALL_MAX + SECOND), 100);
            assert!(stall <= STALL_MAX, "seed {seed}: a stall of {} ms", stall / MS);
            drill.until("the host is back", |world| is_registered(world) && world.is_all_in_sync());
            assert_eq!(members(&drill.world), before, "seed {seed}");
        }
        drill.end();
    }
}

#[test]
fn hosts_change_their_addresses_and_names_among_other_faults() {
    for (seed, aim) in seeds_for([Aim::Uniform, Aim::IsolatePrimary, Aim::LostBoot, Aim::Clones]) {
        let mut world = World::shaped(seed, Options { aim: Some(aim), ..Options::default() }, |_, _| {});
        let (mut rng, mut next_at) = (Rng::new(seed), 0);
        let outcome = world.run_with(|world| {
            if world.phase == Phase::Load && next_at <= world.now {
                next_at = world.now + rng.between(300, 3000) * MS;
                let osd = *world.osds.keys().nth(rng.index(world.osds.len())).expect("the index is in range");
                change_host(world, osd, rng.one_in(3), rng.between(10, 800) * MS);
            }
        });
        assert_eq!(outcome, Ok(()), "seed {seed}, {aim}");
        assert!(is_registered(&world), "seed {seed}, {aim}: {:?}", world.truth.osds);
    }
}
