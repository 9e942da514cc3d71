//! Sustained random writes in virtual time, with the HDD model behind the flash.

use super::{DATA_BLOCKS, FLASH_BYTES, filled, stats};
use ashlar_osd_core::store::pair::Medium;
use ashlar_sim_disk::hdd::{Access, Drive, Hdd};
use ashlar_types::rng::Rng;
use ashlar_types::{Duration, Tick};
use std::collections::{BTreeSet, VecDeque};

const SECONDS: usize = 20;
const FLASH_LATENCY: Duration = Duration(50);

/// Returns the number of writes that were acknowledged in each second.
fn writes_per_second(depth: usize) -> [usize; SECONDS] {
    let (mut volume, mut rng) = (filled(), Rng::new(1));
    // Fills the flash three times, and leaves only scattered free space.
    (0..3 * FLASH_BYTES / 4096).for_each(|_| volume.write(1, rng.below(DATA_BLOCKS), 1));
    volume.run();
    volume.depth = u64::MAX;
    let (mut hdd, mut flash) = (Hdd::new(Drive::RPM_7200, volume.rig.config.capacity), VecDeque::new());
    let (mut counts, mut writing, mut scheduled) = ([0; SECONDS], 0, BTreeSet::new());
    let (start, mut now) = (volume.rig.now, volume.rig.now);
    while let Some(count) = counts.get_mut(((now - start).0 / 1_000_000) as usize) {
        volume.rig.store.set_time(now);
        let on_flash = if flash.front().is_some_and(|(at, _)| *at <= now) { flash.pop_front() } else { None };
        for io in hdd.complete(now).into_iter().chain(on_flash.map(|(_, io)| io)) {
            volume.rig.complete(io);
        }
        let acknowledged = std::mem::take(&mut volume.rig.stored).len();
        (*count, writing) = (*count + acknowledged, writing - acknowledged);
        while writing < depth && volume.rig.store.space().free > 8 {
            volume.write(1, rng.below(DATA_BLOCKS), 1);
            writing += 1;
        }
        if writing < depth {
            volume.rig.store.reclaim();
        }
        volume.rig.poll();
        let disk = &volume.rig.disk;
        for (io, _) in disk.device(Medium::Flash).pending().filter(|(io, _)| scheduled.insert(*io)) {
            flash.push_back((now + FLASH_LATENCY, io));
        }
        for (io, op) in disk.pending().filter(|(io, _)| scheduled.insert(*io)) {
            hdd.submit(now, io, Access::from(op));
        }
        let next: [Option<Tick>; 3] =
            [hdd.next_completion(), flash.front().map(|(at, _)| *at), volume.rig.store.wake_at()];
        now = next.into_iter().flatten().min().expect("the writers wait for something");
    }
    assert!(stats(&volume).delayed_micros > 0, "the disk was never the limit");
    counts
}

#[test]
fn the_slowest_second_of_sustained_writes_has_a_third_of_the_mean() {
    for depth in [1, 32] {
        let counts = writes_per_second(depth);
        let mean = counts.iter().sum::<usize>() / SECONDS;
        println!("depth {depth}: {counts:?}");
        assert!(mean > 300 && counts.iter().all(|count| count * 3 >= mean), "depth {depth}: {counts:?}");
    }
}
