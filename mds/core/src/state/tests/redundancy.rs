//! The `min_size` that follows the replicas, and the replicas that follow the drives.

use super::*;
use ashlar_types::control::AUTOMATIC;
use ashlar_types::erasure::Code;
use ashlar_types::layout::Supposition;
use ashlar_types::sites::SiteChange;
use std::collections::BTreeSet;

const POOL: PoolId = PoolId(1);

impl Cluster {
    fn at_level_7(osds: u32) -> Cluster {
        let mut cluster = Cluster { state: ClusterState::at_level(ClusterId(7), Level::SEVEN) };
        cluster.add_first_osds(osds);
        cluster
    }

    fn raise_to_level_8(&mut self) {
        self.ask(ControlRequest::LevelRaise { level: Level::EIGHT, force: false }).unwrap();
        assert_eq!(ClusterState::decode(&self.state.encode()).unwrap(), self.state);
    }

    fn copies(&mut self, replicas: Option<u8>, min_size: Option<u8>) -> Outcome {
        let name = self.state.placement.pools()[&POOL].value.info.name.clone();
        self.ask(ControlRequest::PoolSetCopies { name, replicas, min_size, failure_domain: None })
    }

    /// The pool's replicas and `min_size`, and the different values of `min_size` in its PGs.
    fn sizes(&self) -> (u8, u8, Vec<u8>) {
        let info = &self.state.placement.pools()[&POOL].value.info;
        let of_pgs: BTreeSet<u8> = self.state.placement.pgs().of_pool(POOL).map(|config| config.min_size).collect();
        (info.replicas, info.min_size, of_pgs.into_iter().collect())
    }

    fn takes_writes(&self) -> bool {
        self.state.placement.pgs().values().all(|pg| pg.value.in_sync.len() >= pg.value.min_size.into())
    }

    fn start_osd_at(&mut self, ip: &str) {
        let osd = OsdId(self.state.next.osd);
        self.ask(ControlRequest::OsdCreate { host: "here".into() }).unwrap();
        let (boot, address) = (BootId(10 + u64::from(osd.0)), format!("{ip}:{}", 7410 + osd.0));
        self.ask(ControlRequest::OsdRegister { osd, boot, address, host: "here".into(), capacity: 1 << 40 }).unwrap();
    }
}

#[test]
fn min_size_rises_in_each_pg_when_that_has_the_members_for_it() {
    let mut cluster = Cluster::with_pool(3, 1);
    cluster.copies(Some(3), None).unwrap();
    assert_eq!(cluster.sizes(), (3, 2, vec![1]));
    while cluster.begin_moves() > 0 {
        assert!(cluster.takes_writes());
        cluster.join_all();
        assert!(cluster.takes_writes());
    }
    assert_eq!(cluster.sizes(), (3, 2, vec![2]));
    cluster.down(1);
    cluster.down(2);
    assert_eq!(cluster.sizes(), (3, 2, vec![2]), "failures never lower it");
    cluster.copies(Some(2), None).unwrap();
    assert_eq!(cluster.sizes(), (2, 1, vec![1]));
}

#[test]
fn a_min_size_that_was_set_stays_until_it_is_made_automatic() {
    let mut cluster = Cluster::with_pool(4, 3);
    cluster.copies(None, Some(2)).unwrap();
    assert!(cluster.state.view_since(Revision(0)).is_min_size_fixed(POOL));
    for (replicas, min_size) in [(4, 2), (2, 2), (1, 1), (4, 2)] {
        cluster.copies(Some(replicas), None).unwrap();
        assert!(cluster.takes_writes());
        cluster.settle();
        assert_eq!(cluster.sizes(), (replicas, min_size, vec![min_size]));
    }
    cluster.copies(None, Some(AUTOMATIC)).unwrap();
    assert_eq!(cluster.sizes(), (4, 3, vec![3]));
    assert!(!cluster.state.view_since(Revision(0)).is_min_size_fixed(POOL));
}

#[test]
fn cancelling_a_change_of_replicas_does_not_fix_min_size() {
    let mut cluster = Cluster::with_pool(3, 1);
    cluster.copies(Some(3), None).unwrap();
    let job = *cluster.state.placement.recovery().jobs.keys().next().unwrap();
    cluster.ask(ControlRequest::JobCancel { job }).unwrap();
    assert_eq!(cluster.sizes(), (1, 1, vec![1]));
    cluster.copies(Some(3), None).unwrap();
    assert_eq!(cluster.sizes(), (3, 2, vec![1]));
}

#[test]
fn min_size_follows_a_pool_into_two_sites_and_back() {
    let mut cluster = Cluster::with_osds(6);
    for osd in 1..=6 {
        cluster.say(osd, OsdChange::Place { rack: String::new(), zone: format!("z{}", osd % 2) }).unwrap();
    }
    cluster.pool("p", 1).unwrap();
    let stretch = |copies| SiteChange::Stretch { pool: name("p"), zones: None, copies: Some(copies) };
    let unstretch = SiteChange::Unstretch { pool: name("p"), zone: None, replicas: Some(3) };
    for (change, replicas, min_size) in [(stretch(2), 4, 2), (stretch(1), 2, 1), (unstretch, 3, 2)] {
        cluster.ask(ControlRequest::SiteChange(Box::new(change))).unwrap();
        assert!(cluster.takes_writes());
        cluster.settle();
        assert_eq!(cluster.sizes(), (replicas, min_size, vec![min_size]));
    }
}

#[test]
fn an_erasure_coded_pool_needs_one_shard_to_spare_if_it_has_two() {
    for (code, min_size) in [("2+1", 2), ("4+1", 4), ("2+2", 3), ("4+2", 5), ("3+3", 4)] {
        assert_eq!(Cluster::with_coded_pool(6, code).sizes().2, [min_size], "{code}");
    }
    let cluster = Cluster::with_coded_pool(4, "2+2");
    let lose = |count| cluster.plan(vec![Supposition::LoseOsds((1..=count).map(OsdId).collect())]);
    let effects = [1, 2, 3].map(lose).map(|plan| (!plan.read_only.is_empty(), !plan.unavailable.is_empty()));
    assert_eq!(effects, [(false, false), (true, false), (false, true)]);
}

#[test]
fn the_min_size_of_an_erasure_coded_pool_can_be_set_from_k_to_all_shards() {
    let mut cluster = Cluster::with_coded_pool(4, "2+2");
    for min_size in [1, 5] {
        assert!(refusal(cluster.copies(None, Some(min_size))).contains("min_size must be 2 to 4"));
    }
    for (asked, min_size) in [(4, 4), (2, 2), (AUTOMATIC, 3)] {
        cluster.copies(None, Some(asked)).unwrap();
        assert_eq!(cluster.sizes(), (4, min_size, vec![min_size]));
    }
    let (code, mut cluster) = ("2+2".parse::<Code>().unwrap(), Cluster::with_osds(4));
    let command = cluster.state.plan_coded_pool(PoolSpec::new(name("p"), 4, Some(4), None), code).unwrap();
    cluster.command(command).unwrap();
    assert_eq!(cluster.sizes(), (4, 4, vec![4]));
}

#[test]
fn an_erasure_coded_pool_with_vacant_positions_reaches_its_min_size_as_they_are_filled() {
    let mut cluster = Cluster::with_coded_pool(2, "2+2");
    assert_eq!(cluster.sizes(), (4, 3, vec![2]));
    cluster.start_osd_at("10.0.0.3");
    cluster.settle();
    assert_eq!(cluster.sizes(), (4, 3, vec![3]));
}

#[test]
fn level_7_keeps_its_rules_and_the_raise_stops_no_writes() {
    let mut grown = Cluster::at_level_7(3);
    grown.pool("p", 1).unwrap();
    grown.copies(Some(3), None).unwrap();
    grown.settle();
    let mut coded = Cluster::at_level_7(4);
    coded.coded_pool("2+2").unwrap();
    assert!(refusal(coded.copies(None, Some(3))).contains("upgrade finish"));
    for (mut cluster, replicas, old) in [(grown, 3, 1), (coded, 4, 2)] {
        assert!(refusal(cluster.copies(None, Some(AUTOMATIC))).contains("level 8"));
        assert_eq!(cluster.sizes(), (replicas, old, vec![old]));
        cluster.down(1);
        cluster.down(2);
        cluster.raise_to_level_8();
        assert_eq!(cluster.sizes(), (replicas, old + 1, vec![old]));
        cluster.register(1, 21).unwrap();
        cluster.join_all();
        assert_eq!(cluster.sizes(), (replicas, old + 1, vec![old + 1]));
        assert!(cluster.takes_writes());
    }
}

#[test]
fn the_raise_keeps_a_min_size_above_the_default_as_a_choice() {
    let mut cluster = Cluster::at_level_7(3);
    cluster.ask(ControlRequest::pool_create(name("p"), 2, Some(2), None)).unwrap();
    cluster.raise_to_level_8();
    assert_eq!(cluster.sizes(), (2, 2, vec![2]));
    assert!(cluster.state.view_since(Revision(0)).is_min_size_fixed(POOL));
}

#[test]
fn automatic_replicas_follow_the_drives_up_to_three_until_a_number_is_set() {
    for (chosen, expected) in [(None, [2, 3, 3]), (Some(1), [1, 1, 1])] {
        let mut cluster = Cluster::with_pool(1, 1);
        cluster.copies(Some(AUTOMATIC), None).unwrap();
        cluster.copies(chosen, None).unwrap();
        for replicas in expected {
            cluster.start_osd_at("127.0.0.1");
            assert_eq!(cluster.sizes().0, replicas);
            assert!(cluster.takes_writes());
        }
    }
}

#[test]
fn a_drive_counts_for_automatic_replicas_when_it_is_heard_again() {
    let mut cluster = Cluster::with_pool(1, 1);
    cluster.copies(Some(AUTOMATIC), None).unwrap();
    cluster.down(1);
    cluster.start_osd_at("127.0.0.1");
    assert_eq!(cluster.sizes().0, 1);
    cluster.command(Command::OsdUp { osd: OsdId(1), boot: BootId(11) }).unwrap();
    assert_eq!(cluster.sizes().0, 2);
}

#[test]
fn the_raise_lets_only_the_pool_that_up_made_follow_the_drives() {
    for (ip, osds, pool, expected) in [
        ("127.0.0.1", 1, "default", 2),
        ("10.0.0.1", 1, "default", 1),
        ("127.0.0.1", 2, "default", 1),
        ("127.0.0.1", 1, "p", 1),
    ] {
        let mut cluster = Cluster::at_level_7(0);
        (0..osds).for_each(|_| cluster.start_osd_at(ip));
        cluster.pool(pool, 1).unwrap();
        cluster.raise_to_level_8();
        assert_eq!(cluster.sizes().0, 1);
        cluster.start_osd_at(ip);
        assert_eq!(cluster.sizes().0, expected, "{pool} on {osds} OSDs at {ip}");
    }
}
