//! Stretched pools (R20 to R22). OSDs with odd ids are in zone a, and the others in zone b.

use super::*;
use crate::state::ReportedSpace;
use ashlar_types::MdsId;
use ashlar_types::layout::{FailureDomain, OsdChange, Scope};
use ashlar_types::recovery::Fault;
use ashlar_types::sites::{RoundTrips, SiteChange, Sites, Stretch};
use std::collections::BTreeSet;

const POOL: PoolId = PoolId(1);

fn zoned(osds: u32, replicas: u8) -> Cluster {
    let mut cluster = Cluster::with_osds(osds);
    for osd in 1..=osds {
        let change = OsdChange::Place { rack: String::new(), zone: ["b", "a"][osd as usize % 2].into() };
        cluster.ask(ControlRequest::OsdSet { osd: OsdId(osd), change }).unwrap();
    }
    cluster.pool("p", replicas).unwrap();
    cluster
}

fn change(cluster: &mut Cluster, change: SiteChange) -> Outcome {
    cluster.ask(ControlRequest::SiteChange(Box::new(change)))
}

fn stretch(cluster: &mut Cluster, copies: Option<u8>) -> Outcome {
    change(cluster, SiteChange::Stretch { pool: name("p"), zones: None, copies })
}

fn set_copies(replicas: Option<u8>, min_size: Option<u8>, failure_domain: Option<FailureDomain>) -> ControlRequest {
    ControlRequest::PoolSetCopies { name: name("p"), replicas, min_size, failure_domain }
}

/// Lets running members join, and makes all the moves that the planner wants.
fn settle(cluster: &mut Cluster) {
    for _ in 0..1000 {
        for index in 0..cluster.state.pg_count(POOL) {
            for osd in cluster.pg(index).joining().filter(|osd| cluster.state.is_up(*osd)).collect::<Vec<_>>() {
                cluster.change(index, cluster.pg(index).primary.unwrap(), PgChange::Add(osd)).unwrap();
            }
        }
        let moves = cluster.state.next_moves(&[POOL], &BTreeSet::new(), true);
        if moves.is_empty() {
            return;
        }
        cluster.command(Command::PgsMove { moves }).unwrap();
    }
    panic!("the moves do not end");
}

fn stretched(osds: u32, copies: u8) -> Cluster {
    let mut cluster = zoned(osds, 2);
    stretch(&mut cluster, Some(copies)).unwrap();
    settle(&mut cluster);
    cluster
}

/// The different numbers of in-sync copies that PGs have in the zones a and b.
fn spreads(cluster: &Cluster) -> Vec<[usize; 2]> {
    let spread = |config: &PgConfig| [1, 0].map(|rest| config.in_sync.iter().filter(|osd| osd.0 % 2 == rest).count());
    cluster.state.placement.pgs().of_pool(POOL).map(spread).collect::<BTreeSet<_>>().into_iter().collect()
}

fn behind(cluster: &Cluster) -> Vec<&str> {
    cluster.state.placement.sites().pools[&POOL].behind.iter().map(String::as_str).collect()
}

#[test]
fn four_replicas_survive_the_loss_of_one_of_two_zones_only_when_stretched() {
    let mut cluster = zoned(16, 4);
    cluster.ask(set_copies(None, None, Some(FailureDomain::Zone))).unwrap();
    settle(&mut cluster);
    assert!(spreads(&cluster).iter().any(|spread| spread.contains(&0)), "{:?}", spreads(&cluster));
    assert_eq!(cluster.pg(0).min_size, 3);

    stretch(&mut cluster, None).unwrap();
    settle(&mut cluster);
    assert_eq!((spreads(&cluster), cluster.pg(0).min_size), (vec![[2, 2]], 2));
    assert_eq!(ClusterState::decode(&cluster.state.encode()).unwrap(), cluster.state);
}

#[test]
fn a_pool_changes_its_copies_per_site_and_returns_to_one_zone() {
    let mut cluster = stretched(6, 2);
    stretch(&mut cluster, Some(1)).unwrap();
    settle(&mut cluster);
    assert_eq!(spreads(&cluster), [[1, 1]]);
    change(&mut cluster, SiteChange::Unstretch { pool: name("p"), zone: Some(name("b")), replicas: Some(3) }).unwrap();
    settle(&mut cluster);
    assert_eq!((spreads(&cluster), &cluster.state.placement.sites().zones), (vec![[0, 3]], &None));
    stretch(&mut cluster, None).unwrap();
    assert_eq!(behind(&cluster), ["a"]);
    settle(&mut cluster);
    assert_eq!((spreads(&cluster), behind(&cluster)), (vec![[2, 2]], vec![]));
}

#[test]
fn two_hosts_become_the_sites_and_a_new_osd_gets_the_zone_of_its_host() {
    let mut cluster = Cluster::with_osds(2);
    cluster.pool("p", 2).unwrap();
    stretch(&mut cluster, None).unwrap();
    assert_eq!(cluster.state.site_names().collect::<Vec<_>>(), ["host1", "host2"]);
    cluster.ask(ControlRequest::OsdCreate { host: "host2".into() }).unwrap();
    let (osd, boot, address, host) = (OsdId(3), BootId(3), "host2:7001".into(), "host2".into());
    cluster.ask(ControlRequest::OsdRegister { osd, boot, address, host, capacity: 1 << 40 }).unwrap();
    assert_eq!(cluster.state.zone_of(osd), "host2");
}

#[test]
fn a_rule_that_cannot_be_met_or_would_be_broken_is_refused() {
    let mut cluster = zoned(3, 2);
    assert!(refusal(stretch(&mut cluster, Some(2))).contains("can use 1 in zone b"));
    assert!(refusal(stretch(&mut cluster, Some(200))).contains("not 200"));
    stretch(&mut cluster, None).unwrap();
    let one_zone =
        ControlRequest::PoolSetScope { name: name("p"), scope: Scope { class: None, zone: Some(name("a")) } };
    for request in [set_copies(Some(3), None, None), set_copies(None, Some(2), None), one_zone] {
        assert!(refusal(cluster.ask(request)).contains("is stretched with 1+1"));
    }
    assert!(refusal(change(&mut cluster, SiteChange::Prefer { zone: "c".into() })).contains("the sites are a and b"));
    let class = ControlRequest::PoolSetScope { name: name("p"), scope: Scope { class: Some(name("hdd")), zone: None } };
    assert!(refusal(cluster.ask(class)).contains("of OSDs of class hdd, site a has 0"));
    cluster.down(2);
    for (zone, cause) in [("b", "no OSD is up in zone b"), ("c", "are a and b"), ("a", "need 3 OSDs in zone a")] {
        let unstretch = SiteChange::Unstretch { pool: name("p"), zone: Some(name(zone)), replicas: Some(3) };
        assert!(refusal(change(&mut cluster, unstretch)).contains(cause), "{zone}");
    }
}

/// Checks a change while each volume has 96 MiB of data, and the `reporting` OSDs have `mib` of room each.
fn check_room(cluster: &Cluster, change: &SiteChange, reporting: &[u32], mib: u64) -> Result<(), ControlError> {
    let state = &cluster.state;
    let blocks_on = |osd: OsdId| {
        let layers = state.backings().values().map(|backing| {
            let held =
                state.placement.pgs().of_pool(backing.pool).filter(|config| config.is_member(osd)).count() as u64;
            (backing.top, 96 * 256 * held / u64::from(state.pg_count(backing.pool)))
        });
        (osd, layers.collect())
    };
    let blocks: Vec<_> = reporting.iter().map(|osd| blocks_on(OsdId(*osd))).collect();
    let reports = blocks.iter().map(|(osd, layer_blocks)| (*osd, ReportedSpace { room: mib << 20, layer_blocks }));
    state.check_influx(change, &reports.collect())
}

fn assert_lacks(checked: Result<(), ControlError>, expected: &str) {
    let refusal = checked.unwrap_err().to_string();
    assert!(refusal.contains(expected), "{refusal}");
}

fn unstretch_into_a() -> SiteChange {
    SiteChange::Unstretch { pool: name("p"), zone: Some(name("a")), replicas: Some(2) }
}

#[test]
fn the_room_check_allows_for_osds_that_have_not_reported() {
    for provision in [Provision::Thin, Provision::Lazy] {
        let mut cluster = stretched(4, 1);
        cluster.volume("v", 96 << 20).unwrap();
        cluster.ask(ControlRequest::VolumeSet { name: name("v"), provision }).unwrap();
        let unstretch = unstretch_into_a();
        let with_all = check_room(&cluster, &unstretch, &[1, 2, 3, 4], 40);
        assert_eq!(check_room(&cluster, &unstretch, &[1, 3], 50), Err(ControlError::Busy));
        cluster.down(2);
        cluster.down(4);
        assert_eq!(check_room(&cluster, &unstretch, &[1, 3], 40), with_all);
        assert_lacks(with_all, "more in zone a, which has room for 80MiB;");
        assert_eq!(check_room(&cluster, &unstretch, &[1, 3], 50), Ok(()));
        cluster.down(3);
        assert_lacks(check_room(&cluster, &unstretch, &[1], 50), "room for 50MiB while osd.3 is down");
    }
}

#[test]
fn a_stretch_or_unstretch_claims_its_room_until_the_copies_have_moved() {
    let two_each = |pool| SiteChange::Stretch { pool: name(pool), zones: None, copies: Some(2) };
    for first in [two_each("p"), unstretch_into_a()] {
        let mut cluster = stretched(4, 1);
        cluster.volume("v", 96 << 20).unwrap();
        cluster.pool("q", 2).unwrap();
        let (pool, provision) = (Some(name("q")), Provision::Thin);
        let create =
            ControlRequest::VolumeCreate { name: name("w"), size: 96 << 20, pool, provision, wipe_freed: false };
        cluster.ask(create).unwrap();
        change(&mut cluster, first.clone()).unwrap();
        assert_eq!(check_room(&cluster, &first, &[1, 2, 3, 4], 0), Ok(()), "a repetition needs no room");
        assert_lacks(check_room(&cluster, &two_each("q"), &[1, 2, 3, 4], 70), "zone a, which has room for 44MiB");
        settle(&mut cluster);
        assert_eq!(check_room(&cluster, &two_each("q"), &[1, 2, 3, 4], 70), Ok(()));
    }
}

#[test]
fn the_capacity_of_a_stretched_pool_is_twice_that_of_the_smaller_site() {
    let capacity = |osds| stretched(osds, 1).state.space_report(None, &Default::default()).unwrap().pools[0].1.capacity;
    assert_eq!([capacity(3), capacity(4)], [capacity(2), 2 * capacity(2)]);
}

#[test]
fn a_host_stays_in_its_site_when_its_last_osd_is_removed() {
    let mut cluster = stretched(4, 1);
    cluster.ask(ControlRequest::OsdSet { osd: OsdId(4), change: OsdChange::Out(true) }).unwrap();
    settle(&mut cluster);
    cluster.down(4);
    cluster.ask(ControlRequest::OsdRemove { osd: OsdId(4) }).unwrap();
    assert_eq!(cluster.state.zone_of_host("host4"), Some("b"));
}

#[test]
fn the_copies_of_a_lost_site_are_not_rebuilt_in_the_other() {
    let mut cluster = stretched(4, 1);
    cluster.down(2);
    assert_eq!((behind(&cluster), cluster.state.missed().len()), (vec!["b"], 1));
    cluster.down(4);
    assert_eq!(cluster.state.missed(), []);
    cluster.ask(ControlRequest::OsdSet { osd: OsdId(2), change: OsdChange::Out(true) }).unwrap();
    settle(&mut cluster);
    assert_eq!(spreads(&cluster), [[1, 0]]);
}

#[test]
fn a_site_that_is_behind_takes_over_no_pg_until_the_pool_is_unstretched() {
    let mut cluster = stretched(4, 1);
    [2, 1, 3].into_iter().for_each(|osd| cluster.down(osd));
    assert_eq!((spreads(&cluster), behind(&cluster)), (vec![[1, 0], [1, 1]], vec!["b"]));
    assert!(cluster.state.placement.pgs().of_pool(POOL).all(|config| config.primary.is_none()));
    change(&mut cluster, SiteChange::Unstretch { pool: name("p"), zone: None, replicas: None }).unwrap();
    assert!(cluster.state.placement.pgs().of_member(OsdId(4)).all(|config| config.primary == Some(OsdId(4))));
}

#[test]
fn a_cut_is_won_by_the_preferred_site_unless_that_could_not_take_writes() {
    for (preferred, down, spread) in [("a", None, [2, 0]), ("b", None, [0, 2]), ("b", Some(2), [2, 0])] {
        let mut cluster = stretched(4, 2);
        change(&mut cluster, SiteChange::Prefer { zone: preferred.into() }).unwrap();
        down.into_iter().for_each(|osd| cluster.down(osd));
        let faults = [(1, 2), (1, 4), (3, 2), (3, 4)].map(|(a, b)| (OsdId(a), Fault::CutFrom(OsdId(b)))).into();
        cluster.state.apply(cluster.state.applied() + 1, Command::FaultsReported { faults }).unwrap();
        cluster.state.assert_invariants();
        assert_eq!(spreads(&cluster), [spread], "{preferred} is preferred, {down:?} is down");
    }
}

#[test]
fn a_move_never_drops_the_last_current_copy_of_a_site() {
    let mut cluster = stretched(4, 2);
    cluster.down(4);
    stretch(&mut cluster, Some(1)).unwrap();
    let PgConfig { pg, epoch, .. } = cluster.pg(0);
    let surplus = PgMove { pg, from: Some(OsdId(2)), to: None, reason: MoveReason::Copies };
    cluster.command(Command::PgsMove { moves: vec![(surplus, epoch)] }).unwrap();
    settle(&mut cluster);
    assert!(behind(&cluster).is_empty());
    cluster.register(4, 99).unwrap();
    settle(&mut cluster);
    assert_eq!(spreads(&cluster), [[1, 1]]);
}

#[test]
fn maintenance_is_refused_in_the_only_complete_site() {
    let mut cluster = stretched(4, 1);
    let [a, b] = [1, 0].map(|rest| cluster.pg(0).members.into_iter().find(|osd| osd.0 % 2 == rest).unwrap());
    cluster.change(0, b, PgChange::Remove(b)).unwrap();
    // All PGs of the other host in zone a still have both copies.
    let enter = ControlRequest::MaintenanceEnter { host: format!("host{}", 4 - a.0), seconds: 60, at: 0 };
    assert!(refusal(cluster.ask(enter.clone())).contains("neither site"));
    settle(&mut cluster);
    cluster.ask(enter).unwrap();
}

#[test]
fn waiting_pgs_resume_with_the_last_copy_that_the_other_site_lacked() {
    let mut cluster = stretched(4, 1);
    let [a, b] = [1, 0].map(|rest| cluster.pg(0).members.into_iter().find(|osd| osd.0 % 2 == rest).unwrap());
    let is_served =
        |cluster: &Cluster| cluster.state.placement.pgs().of_pool(POOL).all(|config| config.primary.is_some());
    cluster.change(0, b, PgChange::Remove(b)).unwrap();
    cluster.down(4 - a.0);
    assert_eq!((behind(&cluster), is_served(&cluster)), (vec!["b"], false));
    cluster.change(0, a, PgChange::Add(b)).unwrap();
    assert_eq!((behind(&cluster), is_served(&cluster)), (vec!["a"], true));
}

#[test]
fn golden_bytes_of_sites() {
    let round_trips = RoundTrips { between_sites: 2000, to_witness: 40_000 };
    let changes = [
        SiteChange::Stretch { pool: name("p"), zones: Some(["a".into(), "b".into()]), copies: Some(1) },
        SiteChange::Prefer { zone: "b".into() },
        SiteChange::PlaceHost { host: "h".into(), zone: "a".into() },
        SiteChange::Witness { node: MdsId(3), is_witness: true },
        SiteChange::Unstretch { pool: name("p"), zone: Some(name("a")), replicas: Some(2) },
    ];
    let requests = changes.map(|change| Command::Request(ControlRequest::SiteChange(Box::new(change))));
    let review = Command::SitesReview(SitesReview { primaries: vec![(POOL, "b".into())], round_trips });
    let mut golden = include_str!("../../../golden/sites.hex").lines().map(bytes_of);
    for command in requests.into_iter().chain([review]) {
        let bytes = golden.next().unwrap();
        assert_eq!(command.encode(), bytes, "{command:?}");
        assert_eq!(Command::decode(&bytes), Ok(command));
    }
    let sites = Sites {
        zones: Some(["b".into(), "a".into()]),
        pools: [(POOL, Stretch { primaries: "b".into(), behind: ["a".to_owned()].into() })].into(),
        hosts: [("h".to_owned(), "a".to_owned())].into(),
        witnesses: [MdsId(3)].into(),
        round_trips,
    };
    let bytes = golden.next().unwrap();
    assert_eq!(ashlar_types::tagged::encode(&sites), bytes);
    assert_eq!(ashlar_types::tagged::decode(&bytes), Ok(sites));
}
