//! A power cut that tears a write at one member, while an acknowledged write rots in the log tail of another.

use super::*;
use crate::world::osd::is_data;
use ashlar_osd_core::DiskOp;
use std::cell::{Cell, RefCell};

/// The addresses of the client data that an OSD is writing.
fn data_in_flight(world: &World, osd: OsdId) -> Vec<u64> {
    let writes = world.osds[&osd].disk.pending().filter_map(|(_, op)| match op {
        DiskOp::Write { at, data, .. } => is_data(&data.concat()).then_some(*at),
        _ => None,
    });
    writes.collect()
}

fn tear_and_rot(code: (u8, u8), torn: OsdId, rotted: OsdId, writes: u64) {
    let mut drill = Drill::coded(Aim::Gentle, code, 2 * SECOND, |load| (load.pause, load.read_permille) = (150, 0));
    drill.until("the client works", |world| world.stats.answered > writes);
    let (before, last_written, answered) = (RefCell::new(Vec::new()), Cell::new(None), Cell::new(u64::MAX));
    drill.until("a write is acknowledged while another is in flight", |world| {
        let now = data_in_flight(world, rotted);
        let written = before.replace(now.clone()).into_iter().find(|at| !now.contains(at));
        last_written.set(written.or(last_written.get()));
        let is_acknowledged = answered.replace(world.stats.answered) < world.stats.answered;
        is_acknowledged && last_written.get().is_some() && !data_in_flight(world, torn).is_empty()
    });

    let world = &mut drill.world;
    let damage = [(torn, data_in_flight(world, torn)[0]), (rotted, last_written.get().expect("awaited"))];
    for osd in world.osds.keys().copied().collect::<Vec<_>>() {
        // Everything else reaches the medium, so that all members have the records of both writes.
        let disk = &mut world.osds.get_mut(&osd).expect("listed").disk;
        for io in disk.pending().map(|(io, _)| io).collect::<Vec<_>>() {
            disk.complete(io).expect("the disk works");
        }
        damage.iter().filter(|(of, _)| *of == osd).for_each(|(_, at)| disk.rot(*at, 0));
        world.crash_osd_silently(osd, false, 20 * MS);
    }
    world.damaged.extend([torn, rotted]);
    // New writes could hide the loss of one.
    drill.is_working = false;
    drill.pass(4 * SECOND);
    drill.end();
}

#[test]
fn a_torn_shard_and_a_rotted_one_lose_no_acknowledged_write() {
    for writes in 10..30 {
        for (torn, rotted) in [(1, 2), (1, 3), (2, 3)] {
            println!("osd.{torn} torn and osd.{rotted} rotted after {writes} writes");
            tear_and_rot((2, 1), OsdId(torn), OsdId(rotted), writes);
        }
    }
}

#[test]
fn two_replicas_that_each_have_the_only_intact_copy_of_a_write_lose_neither() {
    for writes in 10..30 {
        for (torn, rotted) in [(1, 2), (2, 1)] {
            println!("osd.{torn} torn and osd.{rotted} rotted after {writes} writes");
            // 1+1 is not a code, so the pool has two replicas.
            tear_and_rot((1, 1), OsdId(torn), OsdId(rotted), writes);
        }
    }
}
