//! A stretched pool, 10 ms between the sites and 40 ms to the witness. The gateway is in site A.

use super::*;
use crate::faults::Faults;
use crate::faults::cluster::lose;
use crate::net::sites::{Distances, Site, WITNESS};
use crate::world::sites::SiteShape;
use ashlar_types::rng::Rng;
use ashlar_types::sites::SiteChange;

const ROUND_TRIP: Instant = 10 * MS;
const FAILOVER_MAX: Instant = 5 * SECOND;
const OUTAGE: Instant = 14 * SECOND;

fn site_of(osd: OsdId) -> Site {
    Site::of(ProcId::Osd(osd)).unwrap()
}

fn is_led_from(world: &World, site: Site) -> bool {
    world.truth.pgs.values().all(|pg| pg.primary.map(site_of) == Some(site))
}

fn is_served_only_by(world: &World, site: Site) -> bool {
    is_led_from(world, site) && world.truth.pgs.values().flat_map(|pg| &pg.in_sync).all(|osd| site_of(*osd) == site)
}

fn is_whole(world: &World) -> bool {
    world.is_all_in_sync() && world.check_stretched().is_ok()
}

fn stretched(seed: u64, copies: u8, preferred: Site) -> Drill {
    stretched_with(seed, copies, preferred, |_| {})
}

fn stretched_with(seed: u64, copies: u8, preferred: Site, change: impl FnOnce(&mut Shape)) -> Drill {
    let distances = Distances { between_sites: ROUND_TRIP / 2, to_witness: 20 * MS };
    let mut drill = Drill::shaped(seed, 4, |shape, _| {
        shape.set_sites(SiteShape { copies, distances, ..SiteShape::default() }, u32::from(2 - copies));
        shape.reader_host = Some(0);
        change(shape);
    });
    drill.world.change_sites(SiteChange::Prefer { zone: preferred.zone() });
    drill.until("the preferred site leads", |world| {
        world.mds_leader().and_then(|node| Site::of(ProcId::Mds(node))) == Some(preferred) && is_whole(world)
    });
    drill.pass(2 * SECOND);
    drill
}

/// Only the metadata service takes the gateway to be in that site.
fn move_primaries(drill: &mut Drill, site: Site) {
    drill.world.change_sites(SiteChange::PlaceHost { host: "gateway-1".into(), zone: site.zone() });
    drill.until("the primaries have moved", |world| is_led_from(world, site));
}

fn cut(world: &mut World, from: &[ProcId], to: &[ProcId]) {
    for (a, b) in from.iter().flat_map(|a| to.iter().map(move |b| (*a, *b))) {
        world.cut_both(a, b, OUTAGE);
    }
}

fn processes(world: &World, is_wanted: impl Fn(&ProcId) -> bool) -> [Vec<ProcId>; 2] {
    Site::DATA.map(|site| world.in_site(site).into_iter().filter(&is_wanted).collect())
}

/// Writes go on in `winner` alone, configurations come to rest, and the other site returns.
fn expect_failover(mut drill: Drill, winner: Site, what: &str) {
    let stall = quantile(&drill.pass(7 * SECOND), 100);
    println!("{what}: {} ms", stall / MS);
    assert!(stall <= FAILOVER_MAX, "{what}: a stall of {} ms", stall / MS);
    let epochs = drill.world.stats.epochs;
    drill.pass(6 * SECOND);
    assert!(is_served_only_by(&drill.world, winner), "{what}: {:?}", drill.world.truth.pgs);
    assert_eq!(drill.world.stats.epochs, epochs, "{what}: configurations go on changing");
    let healing = quantile(&drill.until("the other site is back", is_whole), 100);
    assert!(healing <= STALL_MAX, "{what}: a stall of {} ms as it heals", healing / MS);
    drill.end();
}

fn cases() -> impl Iterator<Item = (u64, u8, Site)> {
    seeds().flat_map(|seed| [(seed, 1, Site::A), (seed, 1, Site::B), (seed, 2, Site::A), (seed, 2, Site::B)])
}

#[test]
fn writes_go_on_when_a_site_is_lost_whether_or_not_it_has_the_leader() {
    for (seed, copies, preferred) in cases() {
        let mut drill = stretched(seed, copies, preferred);
        let lost = drill.world.in_site(Site::B);
        lose(&mut drill.world, &lost, OUTAGE);
        expect_failover(drill, Site::A, &format!("seed {seed}, {copies}+{copies}, B lost, {preferred:?} preferred"));
    }
}

#[test]
fn the_preferred_site_wins_every_pg_when_the_sites_lose_each_other() {
    for (seed, copies, preferred) in cases() {
        for has_raft in [false, true] {
            let mut drill = stretched(seed, copies, preferred);
            let [a, b] = processes(&drill.world, |id| *id != GATEWAY && (!has_raft || matches!(id, ProcId::Osd(_))));
            cut(&mut drill.world, &a, &b);
            expect_failover(drill, preferred, &format!("seed {seed}, {copies}+{copies}, {preferred:?}, {has_raft}"));
        }
    }
}

#[test]
fn the_losing_site_serves_no_read() {
    let mut drill = stretched(0, 2, Site::B);
    drill.world.workload.read_permille = 1000;
    drill.load(MS, 0);
    drill.pass(SECOND);
    let [a, b] = processes(&drill.world, |_| true);
    cut(&mut drill.world, &a, &b);
    drill.pass(250 * MS);
    let answered = drill.world.stats.answered;
    drill.pass(10 * SECOND);
    assert!(is_served_only_by(&drill.world, Site::B));
    assert_eq!(drill.world.stats.answered, answered);
    drill.end();
}

#[test]
fn a_complete_site_wins_against_a_preferred_one_that_is_behind_and_has_the_leader() {
    let mut drill = stretched(0, 1, Site::B);
    drill.world.crash_osd_for(OsdId(2), true, OUTAGE);
    drill.until("the OSD is down", |world| !world.truth.osds[&OsdId(2)].up);
    let [a, b] = processes(&drill.world, |_| true);
    cut(&mut drill.world, &a, &b);
    let stall = quantile(&drill.pass(12 * SECOND), 100);
    assert!(stall <= 2 * FAILOVER_MAX && is_served_only_by(&drill.world, Site::A), "{} ms", stall / MS);
    drill.end();
}

#[test]
fn five_metadata_nodes_fail_over_when_the_site_of_the_leader_is_lost() {
    for seed in seeds() {
        let mut drill = stretched_with(seed, 2, Site::B, |shape| shape.mds_nodes = 5);
        let lost = drill.world.in_site(Site::B);
        lose(&mut drill.world, &lost, OUTAGE);
        expect_failover(drill, Site::A, &format!("seed {seed}, five nodes"));
    }
}

#[test]
fn the_witness_keeps_leading_while_the_only_complete_site_has_no_majority() {
    let mut drill = stretched_with(0, 1, Site::A, |shape| shape.mds_nodes = 5);
    lose(&mut drill.world, &[osd(2), ProcId::Mds(MdsId(5))], 3 * OUTAGE);
    drill.until("the OSD is down", |world| !world.truth.osds[&OsdId(2)].up);
    let [a, b] = processes(&drill.world, |_| true);
    for (a, b) in a.iter().flat_map(|a| b.iter().map(move |b| (*a, *b))) {
        drill.world.cut_both(a, b, 2 * OUTAGE);
    }
    drill.pass(OUTAGE);
    let end = drill.world.now + 12 * SECOND;
    let latencies = drill.until("time passes", |world| {
        assert_eq!(world.mds_leader(), Some(WITNESS));
        world.now >= end
    });
    assert!(quantile(&latencies, 100) < SECOND && is_served_only_by(&drill.world, Site::A));
    drill.end();
}

#[test]
fn a_surviving_osd_that_finds_the_new_leader_late_stays_up() {
    let mut drill = stretched(0, 2, Site::B);
    let lost = drill.world.in_site(Site::B);
    lose(&mut drill.world, &lost, OUTAGE);
    for node in [MdsId(1), WITNESS] {
        drill.world.cut_both(osd(3), ProcId::Mds(node), 3500 * MS);
    }
    drill.until("A serves alone", |world| is_served_only_by(world, Site::A));
    assert!(drill.world.truth.pgs.values().all(|pg| pg.in_sync.len() == 2));
    drill.end();
}

#[test]
fn a_disk_that_comes_back_older_is_caught_up_or_refused_while_the_other_site_is_down() {
    let mut drill = stretched(0, 1, Site::A);
    let old = drill.world.take_copies(&mut Rng::new(0)).disks.remove(&OsdId(1));
    drill.pass(2 * SECOND);
    drill.world.replace_disk(OsdId(1), old.clone(), 10 * MS);
    drill.until("it is out of sync", |world| world.truth.pgs.values().any(|pg| pg.in_sync.len() == 1));
    drill.until("it has caught up", is_whole);

    let lost = drill.world.in_site(Site::B);
    lose(&mut drill.world, &lost, OUTAGE);
    drill.until("A serves alone", |world| is_served_only_by(world, Site::A));
    drill.pass(2 * SECOND);
    // Only a refusal brings the current disk back, with the writes that the last reads look for.
    drill.world.replace_disk(OsdId(1), old, 10 * MS);
    drill.until("B is back", is_whole);
    drill.end();
}

#[test]
fn a_failed_disk_in_each_site_blocks_only_the_pgs_that_had_both() {
    let mut drill = stretched(0, 1, Site::A);
    let failed = drill.world.truth.pgs.values().next().unwrap().members.clone();
    for osd in &failed {
        drill.world.crash_osd_silently(*osd, true, 1000 * SECOND);
        drill.pass(3 * SECOND);
    }
    let has_copy = |pg: &&ashlar_types::view::PgConfig| pg.members.iter().any(|osd| !failed.contains(osd));
    let waiting = |world: &World| world.truth.pgs.values().filter(has_copy).filter(|pg| pg.primary.is_none()).count();
    assert!(waiting(&drill.world) > 0, "R21 waits at first, because the whole site may be failing");
    drill.pass(12 * SECOND);
    assert_eq!(waiting(&drill.world), 0);
    drill.end();
}

#[test]
fn a_full_pool_fails_over_and_gets_its_site_back() {
    let mut drill = stretched_with(0, 2, Site::A, |shape| shape.disk_bytes = 24 << 20);
    // This aim expects refusals for lack of space.
    drill.world.faults = Some(Faults::new(Rng::new(0), Aim::FullDisk, Default::default()));
    drill.load(MS, 900);
    drill.until("the pool is full", |world| world.stats.refused_for_space > 0);
    let lost = drill.world.in_site(Site::B);
    lose(&mut drill.world, &lost, OUTAGE);
    drill.load(10 * MS, 0);
    assert!(quantile(&drill.pass(7 * SECOND), 100) <= FAILOVER_MAX);
    assert!(is_served_only_by(&drill.world, Site::A));
    drill.end();
}

#[test]
fn losing_the_witness_changes_nothing_before_or_after_a_failover() {
    let mut drill = stretched(0, 1, Site::A);
    drill.until("the primaries are in A", |world| is_led_from(world, Site::A));
    let [witness, b] = [Site::Witness, Site::B].map(|site| drill.world.in_site(site));
    for is_after in [false, true] {
        lose(&mut drill.world, if is_after { &b } else { &[] }, OUTAGE);
        drill.pass(FAILOVER_MAX);
        let epochs = drill.world.stats.epochs;
        lose(&mut drill.world, &witness, 5 * SECOND);
        assert!(quantile(&drill.pass(8 * SECOND), 100) < 10 * ROUND_TRIP);
        assert_eq!(drill.world.stats.epochs, epochs);
    }
    drill.end();
}

#[test]
fn a_write_from_either_site_takes_one_round_trip_and_a_read_none_and_primaries_follow_the_gateways() {
    let mut drill = stretched(0, 2, Site::A);
    for site in [Site::B, Site::A] {
        move_primaries(&mut drill, site);
        for (read_permille, round_trips) in [(0, 1), (1000, 0)] {
            drill.world.workload.read_permille = read_permille;
            drill.load(MS, 0);
            drill.pass(SECOND);
            assert_eq!(quantile(&drill.pass(SECOND), 50) / ROUND_TRIP, round_trips, "primaries in {site:?}");
        }
        drill.load(100 * MS, 0);
    }
    let measured = drill.world.truth.sites().unwrap().round_trips;
    assert_eq!((measured.between_sites / MS, measured.to_witness / MS), (10, 40));
    drill.end();
}

#[test]
fn writes_and_the_changes_for_a_returning_site_cross_the_link_once() {
    const WRITES: u64 = 300;
    let write = |drill: &mut Drill| {
        drill.is_working = true;
        let done = drill.world.stats.answered + WRITES;
        drill.until("all is written", |world| world.stats.answered >= done);
        drill.is_working = false;
    };
    let expect_once = |drill: &mut Drill, what: &str| {
        let percent = std::mem::take(&mut drill.world.net.bytes_between_sites) * 100 / (WRITES << 16);
        println!("{what}: {percent} %");
        assert!((95..=110).contains(&percent), "{what}: {percent} % of the written bytes");
    };
    let mut drill = stretched(0, 2, Site::A);
    drill.is_working = false;
    drill.load(100, 1000);
    for site in [Site::B, Site::A] {
        move_primaries(&mut drill, site);
        drill.pass(SECOND);
        drill.world.net.bytes_between_sites = 0;
        write(&mut drill);
        expect_once(&mut drill, &format!("writes to primaries in {site:?}"));
    }

    let lost = drill.world.in_site(Site::B);
    lose(&mut drill.world, &lost, OUTAGE);
    drill.until("B is down", |world| is_served_only_by(world, Site::A));
    write(&mut drill);
    drill.until("B is back", is_whole);
    expect_once(&mut drill, "catching up");
    drill.end();
}

#[test]
fn writes_go_on_with_all_copies_when_the_far_members_cannot_reach_each_other() {
    let mut drill = stretched(0, 2, Site::A);
    drill.until("the primaries are in A", |world| is_led_from(world, Site::A));
    cut(&mut drill.world, &[osd(2)], &[osd(4)]);
    assert!(quantile(&drill.pass(12 * SECOND), 100) < SECOND / 2);
    assert!(is_whole(&drill.world));
    drill.end();
}

#[test]
fn writes_go_on_with_all_copies_when_their_staged_data_does_not_arrive() {
    let mut drill = stretched(0, 2, Site::A);
    move_primaries(&mut drill, Site::B);
    drill.pass(SECOND);
    cut(&mut drill.world, &[GATEWAY], &[osd(3)]);
    assert!(quantile(&drill.pass(SECOND), 100) < SECOND / 2);
    assert!(quantile(&drill.pass(11 * SECOND), 100) < 10 * ROUND_TRIP, "the gateway has stopped staging");
    assert!(is_whole(&drill.world));
    drill.end();
}

#[test]
fn a_light_load_waits_for_neither_leases_nor_credit() {
    let mut drill = stretched_with(0, 1, Site::A, |shape| shape.disk_bytes = 512 << 20);
    for site in [Site::B, Site::A] {
        move_primaries(&mut drill, site);
        for (read_permille, round_trips) in [(0, 1), (1000, 0)] {
            drill.world.workload.read_permille = read_permille;
            drill.load(MS, 0);
            drill.pass(3 * SECOND);
            drill.is_working = false;
            drill.pass(5 * SECOND);
            drill.is_working = true;
            drill.load(100 * MS, 0);
            assert_eq!(quantile(&drill.pass(2 * SECOND), 90) / ROUND_TRIP, round_trips, "primaries in {site:?}");
        }
    }
    // The last checks find any credit that is never returned.
    drill.is_working = false;
    drill.pass(60 * SECOND);
    drill.end();
}

#[test]
fn idle_pgs_keep_no_credit_in_the_last_256_mib() {
    let mut drill = stretched_with(0, 2, Site::A, |shape| shape.disk_bytes = 280 << 20);
    drill.load(MS, 0);
    drill.pass(3 * SECOND);
    drill.is_working = false;
    drill.pass(5 * SECOND);
    for machine in drill.world.osds.values().flat_map(|osd| &osd.machine) {
        let (kept, free) = (machine.promised_blocks(), machine.usage().free >> 20);
        assert!(kept > 0 && (250..270).contains(&free), "{kept} blocks are kept, and {free} MiB are left");
    }
}
