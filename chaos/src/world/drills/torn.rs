//! A power cut that tears a write at one member, while an acknowledged write rots in the log tail of another.

use super::*;
use crate::world::osd::is_data;
use ashlar_osd_core::DiskOp;
use ashlar_types::Version;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// For each OSD, its undecided writes and whether their data is intact. The drills write to one chunk.
type Undecided = BTreeMap<OsdId, BTreeMap<Version, bool>>;

/// The addresses of the client data that an OSD is writing.
fn data_in_flight(world: &World, osd: OsdId) -> Vec<u64> {
    let writes = world.osds[&osd].disk.pending().filter_map(|(_, op)| match op {
        DiskOp::Write { at, data, .. } => is_data(&data.concat()).then_some(*at),
        _ => None,
    });
    writes.collect()
}

fn undecided(world: &World) -> Undecided {
    let mounted = world.osds.iter().filter_map(|(id, osd)| {
        let store = osd.machine.as_ref().filter(|machine| machine.is_mounted())?.store();
        Some((*id, Vec::from_iter(store.pgs().flat_map(|pg| store.prepared(pg)))))
    });
    mounted.map(|(id, writes)| (id, writes.iter().map(|p| (p.write.version, p.data_good)).collect())).collect()
}

fn is_undecided_everywhere(undecided: &Undecided, version: Version) -> bool {
    undecided.values().all(|writes| writes.contains_key(&version))
}

impl Drill {
    /// Runs until a write is acknowledged while `torn` is still writing data and `rotted` is not. Returns the address of
    /// the data that `rotted` wrote last but one.
    fn await_acknowledgement(&mut self, torn: OsdId, rotted: OsdId) -> u64 {
        let (written, answered) = (RefCell::new(Vec::new()), Cell::new(u64::MAX));
        self.until("a write is acknowledged while another is in flight", |world| {
            let (mut written, in_flight) = (written.borrow_mut(), data_in_flight(world, rotted));
            let new: Vec<u64> = in_flight.iter().copied().filter(|at| !written.contains(at)).collect();
            written.extend(new);
            let is_acknowledged = answered.replace(world.stats.answered) < world.stats.answered;
            is_acknowledged && written.len() > 1 && in_flight.is_empty() && !data_in_flight(world, torn).is_empty()
        });
        *written.into_inner().iter().nth_back(1).expect("awaited")
    }

    /// Stops all OSDs and damages the blocks at these addresses.
    fn cut_power(&mut self, damage: [(OsdId, u64); 2]) {
        let world = &mut self.world;
        for osd in world.osds.keys().copied().collect::<Vec<_>>() {
            // Everything else reaches the medium, so that all members have the records of both writes.
            let disk = &mut world.osds.get_mut(&osd).expect("listed").disk;
            for io in disk.pending().map(|(io, _)| io).collect::<Vec<_>>() {
                disk.complete(io).expect("the disk works");
            }
            damage.iter().filter(|(of, _)| *of == osd).for_each(|(_, at)| disk.rot(*at, 0));
            world.crash_osd_silently(osd, false, 20 * MS);
        }
        world.damaged.extend(damage.map(|(osd, _)| osd));
        // New writes could hide the loss of one.
        self.is_working = false;
    }

    fn undecided_at_mount(&mut self) -> Undecided {
        let found = RefCell::new(Undecided::new());
        self.until("all OSDs are mounted", |world| {
            for (osd, writes) in undecided(world) {
                found.borrow_mut().entry(osd).or_insert(writes);
            }
            found.borrow().len() == world.osds.len()
        });
        found.into_inner()
    }
}

/// Whether the mount finds the rotted block. It checks only data that is not known to be flushed.
#[derive(Clone, Copy)]
enum Rot {
    Noticed,
    Unnoticed,
}

/// Returns whether the power cut had the intended effect: the torn write is undecided on all disks, and the rotted one was
/// acknowledged but is still undecided at the torn member.
fn tear_and_rot(code: (u8, u8), rot: Rot, (torn, rotted): (OsdId, OsdId), writes: u64) -> bool {
    let mut drill = Drill::coded(Aim::Gentle, code, 2 * SECOND, |load| {
        (load.pause, load.read_permille, load.in_flight_max) = (20, 0, 2);
    });
    drill.until("the client works", |world| world.stats.answered > writes);
    let rotted_at = drill.await_acknowledgement(torn, rotted);
    let in_memory = undecided(&drill.world);
    drill.cut_power([(torn, data_in_flight(&drill.world, torn)[0]), (rotted, rotted_at)]);
    let on_disk = drill.undecided_at_mount();
    println!("{torn} torn and {rotted} rotted after {writes} writes: {in_memory:?}, then {on_disk:?}");

    let bad = |osd| {
        let version = *on_disk[&osd].iter().find(|(_, is_intact)| !**is_intact)?.0;
        is_undecided_everywhere(&on_disk, version).then_some(version)
    };
    let Some(torn_version) = bad(torn) else { return false };
    let is_intended = match rot {
        Rot::Noticed => bad(rotted).is_some_and(|version| !is_undecided_everywhere(&in_memory, version)),
        Rot::Unnoticed => bad(rotted).is_none() && on_disk[&torn].keys().any(|version| *version < torn_version),
    };
    if !is_intended {
        return false;
    }
    drill.pass(4 * SECOND);
    drill.end();
    true
}

/// Tries successive moments for the power cut until three have had the intended effect.
fn survive_power_cuts(code: (u8, u8), rot: Rot, pairs: &[(u32, u32)]) {
    let attempts = (10..1500).step_by(10).flat_map(|writes| pairs.iter().map(move |pair| (*pair, writes)));
    let hits =
        attempts.filter(|((torn, rotted), writes)| tear_and_rot(code, rot, (OsdId(*torn), OsdId(*rotted)), *writes));
    assert_eq!(hits.take(3).count(), 3, "too few power cuts had the intended effect");
}

#[test]
fn a_torn_shard_and_a_rotted_one_lose_no_acknowledged_write() {
    survive_power_cuts((2, 1), Rot::Noticed, &[(1, 2), (1, 3), (2, 3)]);
}

#[test]
fn two_replicas_that_each_have_the_only_intact_copy_of_a_write_lose_neither() {
    // 1+1 is not a code, so the pool has two replicas.
    survive_power_cuts((1, 1), Rot::Noticed, &[(1, 2), (2, 1)]);
}

#[test]
fn a_torn_replica_keeps_the_acknowledged_write_that_has_rotted_unnoticed_at_the_other() {
    survive_power_cuts((1, 1), Rot::Unnoticed, &[(1, 2)]);
    survive_power_cuts((1, 1), Rot::Unnoticed, &[(2, 1)]);
}

#[test]
fn a_torn_shard_keeps_the_acknowledged_write_that_has_rotted_unnoticed_at_another() {
    survive_power_cuts((2, 1), Rot::Unnoticed, &[(1, 2), (1, 3), (2, 3)]);
    survive_power_cuts((2, 1), Rot::Unnoticed, &[(2, 1), (3, 1), (3, 2)]);
}
