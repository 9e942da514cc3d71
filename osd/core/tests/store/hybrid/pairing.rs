//! Adding and draining a cache under power cuts, and the devices that a mount refuses.

use crate::support::model::{Model, check};
use crate::support::tags::tags_on;
use crate::support::workload::Workload;
use crate::support::{MIB, Rig, config, formatted, with_flash};
use ashlar_osd_core::DiskOp;
use ashlar_osd_core::format::superblock::SLOTS;
use ashlar_osd_core::store::api::{PairError, StoreConfig, StoreError};
use ashlar_osd_core::store::fsck::fsck;
use ashlar_osd_core::store::pair::{self, Medium};
use ashlar_sim_disk::SimDisk;
use ashlar_types::OsdId;
use ashlar_types::rng::Rng;

fn plain() -> StoreConfig {
    config(8 * MIB, MIB / 4, true)
}

/// The configuration that names these devices.
fn config_of(disk: &SimDisk) -> StoreConfig {
    StoreConfig { capacity: disk.capacity(), flash: disk.flash_config(false), ..plain() }
}

fn paired(disk: &SimDisk, flash: Option<&SimDisk>) -> SimDisk {
    let mut disk = disk.clone();
    disk.flash = flash.map(|flash| Box::new(paired(flash, None)));
    disk
}

/// A store after a random history, whose newest writes are only in the buffer if it has one.
fn used(config: StoreConfig, seed: u64) -> (Rig, Model) {
    let mut rig = Rig::mount(config.clone(), formatted(&config), seed);
    let (mut workload, mut model) = (Workload::hybrid(seed), Model::default());
    while rig.stored.len() < 50 || rig.store.cache_stats().is_some_and(|stats| stats.dirty_bytes < 10 * 4096) {
        let op = workload.next(&model);
        model.apply(&op);
        rig.submit(op.op);
        rig.run();
    }
    for _ in 0..2 {
        check(&mut rig, &model, &|_, _, _, _| false).expect("the reads that make copies");
    }
    rig.run();
    (rig, model)
}

/// Mounts the disk, with its cache if it has a label, and compares it with the model.
fn assert_intact(disk: &SimDisk, model: &Model, when: &str) {
    let disk = paired(disk, disk.flash.as_deref().filter(|_| has_label(disk)));
    let report = fsck(&mut disk.reader(), true);
    assert!(report.is_clean(), "{when}: {report}");
    let mut rig = Rig::new(config_of(&disk), disk, 1);
    rig.run();
    assert!(rig.mounted.as_ref().is_some_and(|report| !report.damaged), "{when}: {:?}", rig.failed);
    check(&mut rig, model, &|_, _, _, _| false).unwrap_or_else(|error| panic!("{when}: {error}"));
}

fn has_label(disk: &SimDisk) -> bool {
    pair::label(&mut |at, len| disk.read_now(at, len)).is_some()
}

/// Interrupts adding or draining at each operation, with and without a power cut, and then repeats it.
fn interrupt_each_operation(seed: u64, attaches: bool) {
    let (Rig { mut disk, mut rng, .. }, model) = used(if attaches { plain() } else { with_flash(plain(), seed) }, seed);
    if attaches {
        // The new cache is full of another pairing's entries.
        disk.flash = used(with_flash(plain(), seed), seed + 1).0.disk.flash;
    }
    let config = config_of(&disk);
    let run = |disk: &mut SimDisk, count, id| match attaches {
        true => pair::attach(&config, id, &mut disk.perform_up_to(count)),
        false => pair::detach(&config, &mut disk.perform_up_to(count)).map(drop),
    };
    for (count, cuts_power) in (0..10_000).flat_map(|count| [(count, true), (count, false)]) {
        let (mut disk, when) = (disk.clone(), format!("seed {seed}, operation {count}, power cut: {cuts_power}"));
        let is_done = run(&mut disk, count, rng.next_u64()).is_ok();
        if cuts_power {
            disk.crash(&mut rng);
            assert_intact(&disk, &model, &when);
        }
        run(&mut disk, u64::MAX, rng.next_u64()).unwrap_or_else(|error| panic!("{when}: {error}"));
        disk.crash(&mut rng);
        assert_eq!(has_label(&disk), attaches, "{when}");
        assert!(attaches || tags_on(disk.device(Medium::Flash)).is_empty(), "{when}: data is left on the flash");
        assert_intact(&disk, &model, &when);
        if is_done {
            return assert!(count > 15, "{when}");
        }
    }
    panic!("seed {seed}: it never succeeds");
}

/// The damage adds up: each mount starts from what the one before has left, and gets one operation further.
fn interrupt_each_mount_operation(seed: u64) {
    let (mut rig, model) = used(with_flash(plain(), seed), seed);
    for count in 0..10_000 {
        rig = Rig::new(rig.config, rig.disk, seed + count);
        rig.poll();
        let is_done = !(0..count).all(|_| rig.step());
        rig.disk.crash(&mut rig.rng);
        assert_intact(&rig.disk, &model, &format!("seed {seed}, operation {count}"));
        if is_done {
            return assert!(rig.mounted.is_some());
        }
    }
    panic!("seed {seed}: the mount never ends");
}

#[test]
fn adding_a_cache_survives_a_power_cut_at_any_operation() {
    (0..6).for_each(|seed| interrupt_each_operation(seed, true));
}

#[test]
fn draining_a_cache_survives_a_power_cut_at_any_operation() {
    (0..2).for_each(|seed| interrupt_each_operation(seed, false));
}

#[test]
fn a_mount_survives_a_power_cut_at_any_operation() {
    (0..4).for_each(interrupt_each_mount_operation);
}

#[test]
#[ignore = "the same for more seeds: about a minute"]
fn adding_draining_and_mounting_survive_power_cuts_over_many_seeds() {
    for seed in 100..130 {
        interrupt_each_operation(seed, true);
        interrupt_each_operation(seed, false);
        interrupt_each_mount_operation(seed);
    }
}

#[test]
fn one_damaged_label_is_harmless() {
    let (rig, model) = used(with_flash(plain(), 0), 0);
    for (medium, at) in [Medium::Disk, Medium::Flash].into_iter().flat_map(|medium| SLOTS.map(|at| (medium, at))) {
        for byte in (0..104).step_by(4) {
            let mut disk = rig.disk.clone();
            disk.device_mut(medium).rot(at + byte, 1);
            assert_intact(&disk, &model, &format!("byte {byte} at {at} of the {medium}"));
        }
    }
}

#[test]
fn devices_that_are_not_a_pair_are_refused_without_a_write() {
    use Medium::{Disk, Flash};
    let config = with_flash(plain(), 0);
    let (mut rig, model) = used(config.clone(), 0);
    rig.rest();
    let old = rig.disk.clone();
    let mut workload = Workload::new(1);
    let (pg, chunk, range) = (workload.pg(), crate::support::volume::chunk(99, 0), workload.range());
    rig.submit(workload.prepare_of(&model, pg, chunk, range, vec![1; range.count().into()]).op);
    rig.rest();
    let (disk, flash) = (&rig.disk, rig.disk.device(Flash));

    let (blank, unpaired) = (SimDisk::new(config.capacity, true), formatted(&plain()));
    let other = formatted(&StoreConfig { osd: OsdId(8), ..config.clone() });
    let foreign = |medium| PairError::Foreign { medium, cluster: config.cluster, osd: OsdId(8) };
    let mut paired_again = paired(&unpaired, Some(flash));
    pair::attach(&config, 2, &mut paired_again.perform_up_to(u64::MAX)).expect("the cache is large enough");
    let (mut unreadable, mut cut) = (flash.clone(), SimDisk::new(flash.capacity() - 4096, true));
    for at in SLOTS {
        unreadable.make_unreadable(at);
        cut.overwrite(at, &flash.read_now(at, 4096).expect("readable").into());
    }
    for (disk, flash, expected) in [
        (disk, None, PairError::Missing),
        (&unpaired, Some(flash), PairError::NotPaired),
        (disk, Some(&blank), PairError::Blank(Flash)),
        (&blank, Some(flash), PairError::Blank(Disk)),
        (disk, Some(&unreadable), PairError::Unreadable(Flash)),
        (disk, Some(other.device(Flash)), foreign(Flash)),
        (&other, Some(flash), foreign(Disk)),
        (disk, Some(paired_again.device(Flash)), PairError::OtherPairing),
        (&old, Some(flash), PairError::Older(Disk)),
        (disk, Some(old.device(Flash)), PairError::Older(Flash)),
        (flash, Some(disk), PairError::Swapped),
        (disk, Some(&cut), PairError::TooSmall { have: cut.capacity(), need: flash.capacity() }),
    ] {
        let mut disk = paired(disk, flash);
        let config = config_of(&disk);
        let mut rig = Rig::new(config.clone(), disk.clone(), 1);
        rig.trace = Some(Vec::new());
        rig.run();
        assert_eq!(rig.failed, Some(expected.clone().into()));
        assert!(rig.traced(Disk).chain(rig.traced(Flash)).all(|op| matches!(op, DiskOp::Read { .. })), "{expected}");
        let drained = pair::detach(&config, &mut |medium, op| {
            assert!(matches!(op, DiskOp::Read { .. }), "draining writes although {expected}");
            disk.perform_on(medium, op)
        });
        assert!(drained.is_err(), "{expected}");
    }
}

#[test]
fn a_cache_that_is_too_small_is_refused_with_the_size_needed() {
    let need = pair::flash_bytes_min(plain().capacity, plain().log_bytes);
    let mut disk = paired(&formatted(&plain()), Some(&SimDisk::new(need - 4096, true)));
    let result = pair::attach(&config_of(&disk), Rng::new(1).next_u64(), &mut |medium, op| {
        assert!(matches!(op, DiskOp::Read { .. }));
        disk.perform_on(medium, op)
    });
    assert_eq!(result, Err(StoreError::Pair(PairError::TooSmall { have: need - 4096, need })));
}
