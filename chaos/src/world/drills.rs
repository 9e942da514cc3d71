//! One fault at a time under a writer with one request under way, judged by simulated time: how long it stalls, whether the cluster comes to rest,
//! what recovery costs. Each drill ends like any seed, with all its checks.

mod coded;
mod hosts;
mod idle;
mod links;
mod merges;
mod monitoring;
mod offers;
mod operations;
mod replica_reads;
mod scrubs;
mod sectors;
mod seeking;
mod sites;
mod slow_nodes;
mod starting;
mod torn;

use super::{Happening, Phase, Shape, World};
use crate::aim::Aim;
use crate::clock::{Instant, MS, SECOND};
use crate::net::ProcId;
use crate::run::Options;
use crate::workload::WorkloadProfile;
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_types::recovery::Fault;
use ashlar_types::{BLOCKS_PER_CHUNK, CHUNK_BYTES, MdsId, OsdId};

const CHUNKS: u64 = 24;
const VOLUME_BYTES: u64 = CHUNKS * CHUNK_BYTES as u64;
const STALL_MAX: Instant = 3 * SECOND;
const GATEWAY: ProcId = ProcId::Client(1);
const DISK_BYTES_PER_MICRO: u64 = 400;

struct Drill {
    world: World,
    /// Of the request under way.
    asked_at: Instant,
    /// Otherwise the client asks for nothing.
    is_working: bool,
}

impl Drill {
    /// Each OSD has a copy of everything.
    fn new(seed: u64, osds: u8) -> Drill {
        Drill::shaped(seed, osds, |_, _| {})
    }

    fn shaped(seed: u64, osds: u8, change: impl FnOnce(&mut Shape, &mut WorkloadProfile)) -> Drill {
        let options = Options { aim: Some(Aim::Gentle), ..Options::default() };
        let world = World::shaped(seed, options, |shape, load| {
            (shape.mds_nodes, shape.osds, shape.replicas, shape.volumes, shape.sharers) = (3, osds.into(), osds, 1, 1);
            (shape.disk_bytes, shape.log_bytes, shape.index_cache_bytes) = (256 << 20, 4 << 20, 4 << 20);
            (shape.disk_write, shape.disk_flush, shape.late_timer_permille) = (60, 40, 0);
            (shape.deletes, shape.wipes, shape.wipes_freed) = (false, false, false);
            (load.chunks, load.in_flight_max, load.pause, load.compares) = (CHUNKS, 1, 10 * MS, None);
            (load.read_permille, load.partial_permille, load.zero_permille, load.wide_permille) = (0, 0, 0, 0);
            load.places = (0..CHUNKS).map(|chunk| chunk * u64::from(BLOCKS_PER_CHUNK)).collect();
            (shape.drive, shape.is_rotational) = (None, false);
            change(shape, load);
        });
        let mut drill = Drill { world, asked_at: 0, is_working: true };
        drill.world.net.profile.delay = 30;
        drill.until("the client works", |world| world.stats.answered > 50);
        drill
    }

    /// The latencies of the requests meanwhile, in order of length; one that is still under way is among them.
    fn until(&mut self, what: &str, is_over: impl Fn(&World) -> bool) -> Vec<Instant> {
        let (world, mut latencies) = (&mut self.world, Vec::new());
        let deadline = world.now + 90 * SECOND;
        while !is_over(world) {
            let (at, happening) = world.queue.take().expect("timers go on");
            assert!(at < deadline, "not in time: {what}");
            let before = world.stats;
            world.now = at;
            match happening {
                Happening::Fault => {}
                Happening::Input { input: super::Input::Submit, .. } if !self.is_working => {
                    world.queue.put(at + MS, happening)
                }
                _ => world.handle(happening),
            }
            assert_eq!(world.failure, None);
            if world.stats.answered > before.answered {
                latencies.push(at - self.asked_at);
            }
            if world.stats.requests > before.requests {
                self.asked_at = at;
            }
        }
        latencies.extend((world.stats.requests > world.stats.answered).then(|| world.now - self.asked_at));
        latencies.sort_unstable();
        latencies
    }

    fn pass(&mut self, span: Instant) -> Vec<Instant> {
        let end = self.world.now + span;
        self.until("time passes", |world| world.now >= end)
    }

    fn faults(&self) -> Vec<(OsdId, Fault)> {
        match self.world.newest_state().and_then(|state| state.query(&ControlRequest::RecoveryStatus)) {
            Some(Ok(ControlReply::Recovery(status))) => status.faults,
            other => panic!("{other:?}"),
        }
    }

    fn load(&mut self, pause: Instant, filling_permille: u64) {
        (self.world.workload.pause, self.world.workload.filling_permille) = (pause, filling_permille);
        let workload = crate::workload::Workload::new(self.world.rng.fork(1), self.world.workload.clone());
        self.world.clients.get_mut(&1).expect("the one client").workload = workload;
    }

    /// The whole volume is written while the third OSD is down; disks take their time for each byte from then on.
    fn with_an_empty_osd(seed: u64) -> Drill {
        let mut drill = Drill::new(seed, 3);
        drill.world.crash_osd_silently(OsdId(3), false, 1000 * SECOND);
        drill.load(100, 1000);
        let filled = drill.world.stats.requests + VOLUME_BYTES / (64 << 10);
        drill.until("the volume is full", |world| world.stats.answered >= filled);
        drill.load(100, 0);
        drill.world.shape.disk_bytes_per_micro = Some(DISK_BYTES_PER_MICRO);
        drill
    }

    fn end(mut self) {
        assert_eq!(self.world.phase, Phase::Load);
        self.world.phase_until = self.world.now;
        assert_eq!(self.world.run(), Ok(()));
    }
}

fn osd(number: u32) -> ProcId {
    ProcId::Osd(OsdId(number))
}

fn host(number: u32) -> Vec<ProcId> {
    vec![osd(number), ProcId::Mds(MdsId(number.into()))]
}

fn quantile(latencies: &[Instant], percent: usize) -> Instant {
    latencies[(latencies.len() - 1) * percent / 100]
}

/// Nothing goes from the first to the second, for longer than faults are remembered and primaries stay away. Says whether all copies were kept in sync.
fn partition(seed: u64, from: &[ProcId], to: &[ProcId]) -> bool {
    let what = format!("seed {seed}, {from:?} to {to:?}");
    let mut drill = Drill::new(seed, 3);
    for (a, b) in from.iter().flat_map(|a| to.iter().map(move |b| (*a, *b))) {
        // Calls to metadata nodes are datagrams here; over TCP they need both directions.
        match (a, b) {
            (ProcId::Mds(_), _) | (_, ProcId::Mds(_)) => drill.world.cut_both(a, b, 36 * SECOND),
            _ => drill.world.cut(a, b, 36 * SECOND),
        }
    }
    let stall = quantile(&drill.pass(6 * SECOND), 100);
    assert!(stall <= STALL_MAX, "{what}: a stall of {} ms", stall / MS);
    drill.load(100 * MS, 0);
    let epochs = drill.world.stats.epochs;
    let later = quantile(&drill.pass(29 * SECOND), 100);
    assert!(later < 100 * MS, "{what}: another stall, of {} ms", later / MS);
    assert_eq!(drill.world.stats.epochs, epochs, "{what}: configurations go on changing");
    let is_whole = drill.world.is_all_in_sync();
    let healing = quantile(&drill.pass(13 * SECOND), 100);
    assert!(healing <= STALL_MAX, "{what}: a stall of {} ms as it heals", healing / MS);
    assert_eq!((drill.faults(), drill.world.is_all_in_sync()), (vec![], true), "{what}");
    println!("{what}: {} ms, {} ms as it heals", stall / MS, healing / MS);
    drill.end();
    is_whole
}

fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("ASHLAR_TEST_ROUNDS").ok().and_then(|text| text.parse().ok()).unwrap_or(1)
}

/// Each round has a seed of its own for each aim.
fn seeds_for<const N: usize>(aims: [Aim; N]) -> impl Iterator<Item = (u64, Aim)> {
    (0..).zip(seeds().flat_map(move |_| aims))
}

#[test]
fn the_second_osd_to_lose_power_under_load_serves_when_the_third_stays_away() {
    for (seed, order) in seeds().flat_map(|seed| [(seed, [1, 2, 3]), (seed, [3, 1, 2])]) {
        let (mut drill, [first, second, last]) = (Drill::new(seed, 3), order.map(OsdId));
        for osd in [first, second, last] {
            drill.world.crash_osd_silently(osd, true, 1000 * SECOND);
            drill.pass(4 * SECOND);
        }
        drill.world.start_osd(first);
        drill.pass(8 * SECOND);
        assert!(drill.world.truth.pgs.values().all(|pg| pg.primary.is_none()), "{first} has missed writes");
        drill.world.start_osd(second);
        let answered = drill.world.stats.answered;
        drill.pass(8 * SECOND);
        assert!(drill.world.truth.pgs.values().all(|pg| pg.is_in_sync(first) && pg.is_in_sync(second)));
        assert!(drill.world.stats.answered > answered + 50, "writes go on");
        drill.end();
    }
}

#[test]
fn two_osds_that_are_cut_from_each_other_stay_in_sync_under_a_third() {
    seeds().for_each(|seed| assert!(partition(seed, &[osd(1)], &[osd(2)])));
}

#[test]
fn primaries_leave_a_host_that_a_gateway_cannot_reach_even_if_it_has_the_leader() {
    for seed in seeds() {
        (1..=3).for_each(|number| assert!(partition(seed, &host(number), &[GATEWAY])));
    }
}

#[test]
fn an_osd_that_only_the_metadata_service_hears_is_left_behind() {
    for seed in seeds() {
        assert!(!partition(seed, &[osd(1)], &[osd(2), osd(3)]));
        assert!(!partition(seed, &[osd(2), osd(3), GATEWAY], &[osd(1)]));
    }
}

#[test]
fn writes_go_on_when_a_host_is_cut_one_way_from_another_or_from_all() {
    for seed in seeds() {
        for [a, b, c] in [[1, 2, 3], [2, 3, 1], [3, 1, 2]] {
            partition(seed, &host(a), &host(b));
            partition(seed, &[host(b), host(c), vec![GATEWAY]].concat(), &host(a));
        }
    }
}

#[test]
fn a_slow_osd_leads_nothing_and_is_left_out_where_a_copy_can_be_spared() {
    for (osds, slow) in [(3, OsdId(2)), (4, OsdId(1))] {
        let mut drill = Drill::new(0, osds);
        let name = "pool".parse().expect("a good name");
        drill.world.ask_as_operator(ControlRequest::PoolSetCopies {
            name,
            replicas: None,
            min_size: Some(2),
            failure_domain: None,
        });
        drill.world.slow_disk(slow, 200, 20 * SECOND);
        drill.pass(12 * SECOND);
        assert_eq!(drill.faults(), [(slow, Fault::Slow)]);
        assert!(drill.world.truth.pgs.values().all(|pg| pg.primary != Some(slow) && pg.in_sync.len() == 3));
        assert_eq!(quantile(&drill.pass(5 * SECOND), 50) < 2 * MS, osds == 4, "writes wait for all who are in sync");
        drill.load(100 * MS, 0);
        let leads = |world: &World| world.truth.pgs.values().any(|pg| pg.primary == Some(slow));
        drill.until("it is back", |world| world.is_all_in_sync() && leads(world));
        drill.end();
    }
}

#[test]
fn recovery_keeps_the_p99_of_a_client_within_one_and_a_half_times() {
    for seed in seeds() {
        let mut drill = Drill::with_an_empty_osd(seed);
        let usual = quantile(&drill.pass(5 * SECOND), 99);
        drill.world.start_osd(OsdId(3));
        drill.until("recovery begins", |world| world.stats.pushed_bytes > 0);
        let begin = drill.world.now;
        let beside = quantile(&drill.until("all is in sync", World::is_all_in_sync), 99);
        println!("p99 {usual} us, {beside} us during {} ms of recovery", (drill.world.now - begin) / MS);
        assert!(beside <= usual * 3 / 2, "seed {seed}: {beside} us against {usual} us");
        drill.end();
    }
}

#[test]
fn recovery_keeps_an_idle_disk_busy_and_resumes_where_it_stopped() {
    let mut drill = Drill::with_an_empty_osd(0);
    drill.is_working = false;
    drill.pass(SECOND);
    drill.world.start_osd(OsdId(3));
    drill.until("recovery begins", |world| world.stats.pushed_bytes > 0);
    let begin = drill.world.now;
    let arrived = |world: &World| world.stats.pushes_answered * u64::from(CHUNK_BYTES);
    // Each of the two primaries has more than that to send. The other may begin a retry later, which is no matter of rate.
    drill.until("a third has arrived", |world| arrived(world) >= VOLUME_BYTES / 3);
    let written = drill.world.osds[&OsdId(3)].disk.blocks_stored() as u64 * 4096;
    let rate = written / (drill.world.now - begin);
    assert!(rate >= DISK_BYTES_PER_MICRO * 8 / 10, "{rate} MB/s");

    drill.until("half has arrived", |world| arrived(world) >= VOLUME_BYTES / 2);
    let (kept, sent) = (arrived(&drill.world), drill.world.stats.pushed_bytes);
    assert!(kept < VOLUME_BYTES, "it is interrupted");
    (1..=3).for_each(|osd| drill.world.crash_osd_silently(OsdId(osd), true, 100 * MS));
    drill.until("all is in sync", World::is_all_in_sync);
    let again = drill.world.stats.pushed_bytes - sent;
    assert!(again <= VOLUME_BYTES - kept, "{again} bytes were sent after {kept} had arrived");
    drill.end();
}
