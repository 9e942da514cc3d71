//! T1 and T2: members that come and go, and what operators say of OSDs. What is planned: planner.rs.

use super::*;
use ashlar_types::control::{PgCount, PlacementChange};
use ashlar_types::layout::{MovePlan, Out, Scope, Supposition};

impl Cluster {
    pub(super) fn say(&mut self, osd: u32, change: OsdChange) -> Outcome {
        self.ask(ControlRequest::OsdSet { osd: OsdId(osd), change })
    }

    /// Begins what the leader would begin now. Says how much that is.
    pub(super) fn begin_moves(&mut self) -> usize {
        let moves = self.state.next_moves(&[PoolId(1)], &Default::default(), true);
        let count = moves.len();
        self.command(Command::PgsMove { moves }).expect("never refused");
        count
    }

    /// Primaries bring all members back that are up. Says how many.
    pub(super) fn join_all(&mut self) -> usize {
        let mut joined = 0;
        for index in 0..self.state.placement.pgs().len() as u32 {
            while let Some(primary) = self.pg(index).primary {
                let config = self.pg(index);
                let Some(joiner) = config.joining().find(|osd| self.state.is_up(*osd)) else { break };
                self.change(index, primary, PgChange::Add(joiner)).expect("the primary says so");
                joined += 1;
            }
        }
        joined
    }

    pub(super) fn settle(&mut self) -> usize {
        let mut moves = 0;
        for _ in 0..1000 {
            let begun = self.begin_moves();
            moves += begun;
            if self.join_all() + begun == 0 {
                return moves;
            }
        }
        panic!("moves have no end");
    }

    pub(super) fn copies_on(&self, osd: u32) -> usize {
        self.state.placement.pgs().values().filter(|pg| pg.value.is_member(OsdId(osd))).count()
    }

    pub(super) fn plan(&self, suppose: Vec<Supposition>) -> MovePlan {
        match self.state.query(&ControlRequest::MovePlan { suppose }).expect("a read").expect("possible") {
            ControlReply::MovePlan(plan) => *plan,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_new_osd_gets_its_part_and_the_old_member_stays_until_the_new_one_is_in_sync() {
    let mut cluster = Cluster::with_pool(3, 3);
    assert_eq!(cluster.begin_moves(), 0, "a new pool is balanced");
    cluster.ask(ControlRequest::OsdCreate { host: "host4".into() }).expect("created");
    cluster.register(4, 14).expect("registered");
    assert_eq!(cluster.begin_moves(), 4, "so many at a time");
    let moving =
        cluster.state.placement.pgs().values().find(|pg| pg.value.members.len() == 4).expect("has begun").value.clone();
    assert_eq!((moving.in_sync.len(), moving.epoch), (3, Epoch(2)), "all who have the data still count");
    let turnover = cluster.state.view_since(Revision(0)).turnovers[&moving.pg].clone();
    assert_eq!(turnover.since, BTreeMap::from([(OsdId(4), Epoch(2))]));
    let leaving = *turnover.leaving.first().expect("one goes");
    cluster.change(moving.pg.index, moving.primary.expect("up"), PgChange::Add(OsdId(4))).expect("joined");
    let moved = cluster.pg(moving.pg.index);
    assert_eq!((moved.members.len(), moved.in_sync.len(), moved.epoch), (3, 3, Epoch(3)));
    assert!(moved.is_in_sync(OsdId(4)) && !moved.is_member(leaving));
    cluster.settle();
    assert_eq!([1, 2, 3, 4].map(|osd| cluster.copies_on(osd)), [24; 4]);
    let led = |osd| cluster.state.placement.pgs().values().filter(|pg| pg.value.members[0] == OsdId(osd)).count();
    assert!((6..=10).contains(&led(4)), "it leads some of them: {}", led(4));
}

#[test]
fn an_osd_is_emptied_and_can_be_removed_then() {
    let mut cluster = Cluster::with_pool(4, 3);
    let text = refusal(cluster.ask(ControlRequest::OsdRemove { osd: OsdId(1) }));
    assert!(text.contains("is up"), "{text}");
    cluster.say(1, OsdChange::Out(true)).expect("there");
    cluster.settle();
    assert_eq!([1, 2, 3, 4].map(|osd| cluster.copies_on(osd)), [0, 64, 64, 64]);
    cluster.down(1);
    cluster.ask(ControlRequest::OsdRemove { osd: OsdId(1) }).expect("nobody needs it");
    assert!(refusal(cluster.register(1, 21)).contains("was removed"));
    assert!(matches!(cluster.say(1, OsdChange::Out(false)), Err(ControlError::NotFound { .. })));
    assert!(refusal(cluster.pool("q", 4)).contains("only 3 have started"));
}

#[test]
fn what_was_on_a_lost_osd_is_made_anew_and_it_returns_with_nothing() {
    let mut cluster = Cluster::with_pool(5, 3);
    let before = cluster.copies_on(1);
    cluster.down(1);
    assert!(refusal(cluster.ask(ControlRequest::OsdRemove { osd: OsdId(1) })).contains("is a member of"));
    assert_eq!(cluster.begin_moves(), 0, "it may come back");
    let silent = Command::OsdSilent { osd: OsdId(1), boot: BootId(11) };
    cluster.command(silent.clone()).expect("noted");
    assert!(cluster.settle() >= before);
    assert_eq!(cluster.copies_on(1), 0);
    assert!(cluster.state.placement.pgs().values().all(|pg| pg.value.in_sync.len() == 3));
    let layout = |cluster: &Cluster| cluster.state.view_since(Revision(0)).layout.expect("complete");
    assert_eq!(layout(&cluster).place(OsdId(1)).out, Some(Out::Silent));
    cluster.register(1, 21).expect("it is back");
    assert_eq!(layout(&cluster).place(OsdId(1)).out, None);
    cluster.settle();
    assert!(cluster.copies_on(1).abs_diff(before) <= 1);
    let since = cluster.state.view_since(Revision(0)).turnovers;
    let of_first = cluster.state.placement.pgs().values().filter(|pg| pg.value.is_member(OsdId(1)));
    assert!(of_first.into_iter().all(|pg| since[&pg.value.pg].since.contains_key(&OsdId(1))), "T2");
    cluster.command(silent).expect("ignored");
    assert_eq!(layout(&cluster).place(OsdId(1)).out, None, "of an older process");
}

#[test]
fn a_lost_network_is_not_taken_for_lost_disks() {
    let mut cluster = Cluster::with_pool(6, 2);
    for osd in 1..=5 {
        cluster.down(osd);
        cluster.command(Command::OsdSilent { osd: OsdId(osd), boot: BootId(10 + u64::from(osd)) }).expect("noted");
    }
    let layout = cluster.state.view_since(Revision(0)).layout.expect("complete");
    assert_eq!(layout.osds.len(), 2, "four of six stay in");
}

#[test]
fn the_only_good_copy_stays_wherever_it_is() {
    let mut cluster = Cluster::with_pool(2, 1);
    let index = (0..32).find(|index| cluster.pg(*index).is_member(OsdId(1))).expect("one of them");
    cluster.say(1, OsdChange::Out(true)).expect("there");
    cluster.down(1);
    assert_eq!(cluster.settle(), 0, "there is nobody to learn from");
    assert_eq!(cluster.pg(index).in_sync, [OsdId(1)]);
    assert!(refusal(cluster.ask(ControlRequest::OsdRemove { osd: OsdId(1) })).contains("the only good copy"));
    cluster.register(1, 21).expect("it is back");
    cluster.settle();
    assert_eq!((cluster.copies_on(1), cluster.copies_on(2)), (0, 64));
}

#[test]
fn a_pool_gets_more_copies_and_fewer() {
    let mut cluster = Cluster::with_pool(4, 2);
    let copies = |replicas, min_size| ControlRequest::PoolSetCopies {
        name: name("p"),
        replicas,
        min_size,
        failure_domain: None,
    };
    assert!(refusal(cluster.ask(copies(Some(5), None))).contains("need 5 OSDs"));
    assert!(cluster.ask(copies(Some(3), Some(3))).is_err(), "nothing could be written before they are there");
    cluster.ask(copies(Some(3), None)).expect("possible");
    cluster.settle();
    assert!(cluster.state.placement.pgs().values().all(|pg| pg.value.in_sync.len() == 3 && pg.value.min_size == 2));
    let Ok(ControlReply::Pool(info)) = cluster.ask(copies(Some(2), None)) else { panic!("possible") };
    assert_eq!(info.min_size, 1);
    cluster.settle();
    assert!(cluster.state.placement.pgs().values().all(|pg| pg.value.members.len() == 2 && pg.value.min_size == 1));
}

#[test]
fn balance_can_wait_but_safety_does_not() {
    let mut cluster = Cluster::with_pool(3, 3);
    cluster.ask(ControlRequest::BalancePause { paused: true }).expect("noted");
    cluster.ask(ControlRequest::OsdCreate { host: "host4".into() }).expect("created");
    cluster.register(4, 14).expect("registered");
    assert_eq!(cluster.begin_moves(), 0);
    cluster.say(1, OsdChange::Out(true)).expect("there");
    assert!(cluster.begin_moves() > 0);
    cluster.settle();
    assert_eq!([1, 2, 3, 4].map(|osd| cluster.copies_on(osd)), [0, 32, 32, 32]);
}

#[test]
fn a_move_is_compare_and_set_on_the_epoch() {
    let mut cluster = Cluster::with_pool(4, 3);
    cluster.say(1, OsdChange::Out(true)).expect("there");
    let moves = cluster.state.next_moves(&[PoolId(1)], &Default::default(), true);
    let (first, _) = moves[0];
    let primary = cluster.pg(first.pg.index).primary.expect("up");
    cluster.change(first.pg.index, primary, PgChange::NextEpoch).expect("asked by the primary");
    cluster.command(Command::PgsMove { moves }).expect("never refused");
    assert_eq!(cluster.pg(first.pg.index).members.len(), 3);
}

#[test]
fn the_plan_of_a_change_to_a_pool_is_the_plan_after_that_change() {
    let mut cluster = Cluster::with_pool(4, 2);
    let pool = cluster.state.placement.pools()[&PoolId(1)].value.info.name.clone();
    let plan_of = |change: &PlacementChange| {
        let request = ControlRequest::PoolPlan { name: pool.clone(), change: Box::new(change.clone()) };
        cluster.state.query(&request).expect("a read")
    };
    assert!(plan_of(&PlacementChange { replicas: Some(5), ..Default::default() }).is_err());
    let change =
        PlacementChange { replicas: Some(3), min_size: Some(2), pgs: Some(PgCount::Fixed(128)), ..Default::default() };
    let Ok(ControlReply::MovePlan(plan)) = plan_of(&change) else { panic!("the change is possible") };
    assert!(plan.moves.len() >= 128);
    for request in change.requests(&pool) {
        cluster.ask(request).expect("as planned");
    }
    assert_eq!(*plan, cluster.plan(Vec::new()));
}

#[test]
fn a_plan_says_what_a_lost_host_would_do() {
    let mut cluster = Cluster::with_pool(4, 2);
    let plan = cluster.plan(vec![Supposition::LoseHost("host1".into())]);
    assert_eq!(plan.moves.len(), cluster.copies_on(1));
    assert_eq!(plan.copies[&OsdId(1)], (32, 0));
    assert!(plan.unavailable.is_empty() && plan.read_only.is_empty() && plan.unmet.is_empty());
    let both = ["host1", "host2"].map(|host| Supposition::LoseHost(host.into())).to_vec();
    assert!(!cluster.plan(both).unavailable.is_empty(), "some have both copies there");
    let add = Supposition::Add {
        host: "new".into(),
        rack: String::new(),
        zone: String::new(),
        class: None,
        capacity: 1 << 40,
    };
    let plan = cluster.plan(vec![add]);
    assert_eq!(plan.grown, BTreeMap::from([(PoolId(1), 128)]));
    assert!(plan.moves.len().abs_diff(2 * 128 / 5) <= 1);
    let unknown = ControlRequest::MovePlan { suppose: vec![Supposition::LoseHost("none".into())] };
    assert!(cluster.ask(unknown).is_err());
    assert_eq!(cluster.settle(), 0, "nothing of it was done");
}

#[test]
fn an_osd_is_emptied_though_another_member_is_lost_meanwhile() {
    let mut cluster = Cluster::with_pool(5, 3);
    let index = (0..64).find(|index| cluster.pg(*index).is_member(OsdId(1))).expect("one of them");
    let other = *cluster.pg(index).members.iter().find(|osd| **osd != OsdId(1)).expect("three members");
    cluster.say(1, OsdChange::Out(true)).expect("there");
    while cluster.pg(index).members.len() == 3 {
        assert!(cluster.begin_moves() > 0 || cluster.join_all() > 0, "its turn comes");
    }
    cluster.down(other.0);
    cluster.join_all();
    assert!(cluster.pg(index).is_in_sync(OsdId(1)), "it is needed until there are three others");
    let boot = cluster.state.boot_of(other);
    cluster.command(Command::OsdSilent { osd: other, boot }).expect("noted");
    cluster.settle();
    let whole = |pg: &Revised<PgConfig>| pg.value.in_sync.len() == 3 && pg.value.members.len() == 3;
    assert!(cluster.state.placement.pgs().values().all(whole));
    assert_eq!((cluster.copies_on(1), cluster.copies_on(other.0)), (0, 0));
}

#[test]
fn who_is_about_to_leave_may_stay_after_all() {
    let mut cluster = Cluster::with_pool(4, 3);
    cluster.say(1, OsdChange::Out(true)).expect("there");
    assert!(cluster.begin_moves() > 0);
    let moving =
        cluster.state.placement.pgs().values().find(|pg| pg.value.members.len() == 4).expect("has begun").value.clone();
    let [first, second] = moving.members[1..3] else { panic!("four members") };
    cluster.say(1, OsdChange::Out(false)).expect("there");
    let lost = if moving.members[0] == OsdId(1) { first } else { second };
    cluster.down(lost.0);
    let boot = cluster.state.boot_of(lost);
    cluster.command(Command::OsdSilent { osd: lost, boot }).expect("noted");
    cluster.settle();
    assert!(cluster.pg(moving.pg.index).is_in_sync(OsdId(1)), "three are left, and it is one of them");
    assert!(cluster.state.placement.pgs().values().all(|pg| pg.value.in_sync.len() == 3));
}

/// OSDs 1 to 3 are of class `ssd`, 4 to 6 of class `hdd`.
fn with_two_classes() -> Cluster {
    let mut cluster = Cluster::with_osds(6);
    for osd in 1..=6 {
        let class = Some(name(if osd <= 3 { "ssd" } else { "hdd" }));
        cluster.ask(ControlRequest::OsdSetClass { osd: OsdId(osd), class }).expect("it exists");
    }
    cluster
}

fn pool_on(class: &str) -> PoolSpec {
    PoolSpec { scope: Scope { class: Some(name(class)), zone: None }, ..PoolSpec::new(name("p"), 3, None, None) }
}

#[test]
fn a_pool_keeps_to_its_class_and_moves_when_that_changes() {
    let mut cluster = with_two_classes();
    cluster.command(cluster.state.plan_pool(pool_on("ssd")).expect("possible")).expect("made");
    let holders = |cluster: &Cluster| (1..=6).filter(|osd| cluster.copies_on(*osd) > 0).collect::<Vec<_>>();
    assert_eq!((cluster.settle(), holders(&cluster)), (0, vec![1, 2, 3]));
    cluster.ask(ControlRequest::PoolSetScope { name: name("p"), scope: pool_on("hdd").scope }).expect("enough");
    cluster.settle();
    assert_eq!(holders(&cluster), [4, 5, 6]);
}

#[test]
fn a_scope_without_enough_osds_is_refused() {
    let refusal = with_two_classes().state.plan_pool(pool_on("nvme")).expect_err("there are none");
    assert!(refusal.to_string().contains("3 OSDs of class nvme, but there are 0"), "{refusal}");
}

#[test]
fn a_pool_is_planned_again_if_an_osd_went_out_meanwhile() {
    let mut cluster = Cluster::with_osds(4);
    let planned = cluster.state.plan_pool(PoolSpec::new(name("p"), 3, None, None)).expect("possible");
    cluster.say(1, OsdChange::Out(true)).expect("it exists");
    assert_eq!(cluster.command(planned), Err(ControlError::Busy));
}

/// Never edit: logs in the field hold `PoolCreate` entries that meant this.
#[test]
fn pools_of_old_log_entries_are_placed_as_they_were() {
    let mut cluster = Cluster::with_pool(5, 3);
    cluster.pool("q", 2).expect("made");
    let members: Vec<u8> =
        cluster.state.placement.pgs().values().flat_map(|pg| &pg.value.members).map(|osd| osd.0 as u8).collect();
    assert_eq!((members.len(), crc32c::crc32c(&members)), (448, 2_868_012_678));
}
