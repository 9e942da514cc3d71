//! C1 to C3: erasure-coded pools.

use super::*;
use ashlar_types::erasure::Code;
use ashlar_types::layout::PoolSpec;
use ashlar_types::scrub::{ScrubReport, ScrubTarget};

impl Cluster {
    pub(super) fn with_coded_pool(osds: u32, code: &str) -> Cluster {
        let mut cluster = Cluster::with_osds(osds);
        cluster.coded_pool(code).expect("made");
        cluster
    }

    pub(super) fn coded_pool(&mut self, code: &str) -> Outcome {
        let code: Code = code.parse().expect("a code");
        let command = self.state.plan_coded_pool(PoolSpec::coded(name("p"), code, None), code)?;
        self.command(command)
    }

    fn positions(&self, index: u32) -> BTreeMap<OsdId, u8> {
        self.state.coding(self.pg(index).pg).expect("coded").positions.clone()
    }

    fn indexes(&self) -> std::ops::Range<u32> {
        0..self.state.placement.pgs().len() as u32
    }
}

#[test]
fn each_member_of_a_new_pool_has_a_position_of_its_own() {
    let cluster = Cluster::with_coded_pool(7, "4+2");
    for index in cluster.indexes() {
        let mut positions: Vec<u8> = cluster.positions(index).into_values().collect();
        positions.sort_unstable();
        assert_eq!((positions, cluster.pg(index).min_size), (vec![0, 1, 2, 3, 4, 5], 5));
    }
}

#[test]
fn a_pool_needs_as_many_osds_as_it_has_shards_of_data() {
    let text = refusal(Cluster::with_osds(3).coded_pool("4+2"));
    assert!(text.contains("4+2 needs 6 OSDs"), "{text}");
}

#[test]
fn vacant_positions_are_filled_when_there_are_more_osds() {
    let mut cluster = Cluster::with_coded_pool(2, "2+1");
    assert_eq!(cluster.positions(0).len(), 2);
    cluster.ask(ControlRequest::OsdCreate { host: "host3".into() }).expect("created");
    cluster.register(3, 13).expect("registered");
    cluster.settle();
    assert!(cluster.indexes().all(|index| cluster.positions(index)[&OsdId(3)] == 2));
    assert!(cluster.indexes().all(|index| cluster.pg(index).in_sync.len() == 3));
}

#[test]
fn as_many_members_as_a_stripe_needs_stay_in_sync_though_they_are_down() {
    let mut cluster = Cluster::with_coded_pool(3, "2+1");
    (1..=3).for_each(|osd| cluster.down(osd));
    for index in cluster.indexes() {
        let mut in_sync = cluster.pg(index).in_sync;
        in_sync.sort_unstable();
        assert_eq!(in_sync, [OsdId(2), OsdId(3)]);
    }
}

#[test]
fn a_primary_cannot_drop_a_member_without_which_nothing_decodes() {
    let mut cluster = Cluster::with_coded_pool(3, "2+1");
    cluster.down(1);
    let config = cluster.pg(0);
    let primary = config.primary.expect("up");
    let other = config.in_sync.into_iter().find(|osd| *osd != primary).expect("two are in sync");
    let text = refusal(cluster.change(0, primary, PgChange::Remove(other)));
    assert!(text.contains("cannot be decoded without it"), "{text}");
}

#[test]
fn who_replaces_a_member_gets_its_position_and_the_others_keep_theirs() {
    let mut cluster = Cluster::with_coded_pool(4, "2+1");
    let before: Vec<_> = cluster.indexes().map(|index| cluster.positions(index)).collect();
    cluster.say(1, OsdChange::Out(true)).expect("there");
    cluster.settle();
    assert_eq!(cluster.copies_on(1), 0);
    for (index, before) in cluster.indexes().zip(before) {
        for (osd, position) in cluster.positions(index) {
            assert_eq!(Some(&position), before.get(&osd).or(before.get(&OsdId(1))), "{osd} in PG {index}");
        }
    }
}

#[test]
fn a_move_that_is_called_off_leaves_every_position_taken() {
    let mut cluster = Cluster::with_coded_pool(5, "2+1");
    cluster.say(1, OsdChange::Out(true)).expect("there");
    assert!(cluster.begin_moves() > 0);
    cluster.say(1, OsdChange::Out(false)).expect("there");
    cluster.say(2, OsdChange::Out(true)).expect("there");
    cluster.begin_moves();
    cluster.settle();
    assert!(cluster.indexes().all(|index| cluster.pg(index).in_sync.len() == 3 && cluster.positions(index).len() == 3));
}

#[test]
fn the_code_of_a_pool_stays_and_the_refusal_says_how_to_get_another() {
    let mut cluster = Cluster::with_coded_pool(4, "2+1");
    let request =
        ControlRequest::PoolSetCopies { name: name("p"), replicas: Some(4), min_size: None, failure_domain: None };
    let text = refusal(cluster.ask(request));
    assert!(text.contains("ashlar volume migrate"), "{text}");
}

#[test]
fn a_successor_does_not_stand_in_for_a_member_of_another_position() {
    let mut cluster = Cluster::with_coded_pool(4, "2+1");
    cluster.say(1, OsdChange::Out(true)).expect("there");
    cluster.begin_moves();
    let index = cluster.indexes().find(|index| cluster.pg(*index).members.len() == 4).expect("has begun");
    let joiner = cluster.pg(index).joining().next().expect("in the place of osd.1");
    let others: Vec<OsdId> = cluster.pg(index).in_sync.into_iter().filter(|osd| *osd != OsdId(1)).collect();
    others.iter().for_each(|osd| cluster.down(osd.0));
    cluster.change(index, OsdId(1), PgChange::Add(joiner)).expect("the primary says so");
    let config = cluster.pg(index);
    assert!(config.in_sync.len() == 2 && config.is_in_sync(joiner) && config.is_in_sync(others[1]), "{config:?}");
}

#[test]
fn no_snapshot_is_begun_while_too_few_shards_are_up() {
    let mut cluster = Cluster::with_coded_pool(3, "2+1");
    cluster.volume("v", 1 << 30).expect("made");
    (1..=2).for_each(|osd| cluster.down(osd));
    let text = cluster.snapshot("v", "s").expect_err("refused").to_string();
    assert!(text.contains("has 1 members in sync, and writes need 2"), "{text}");
}

/// Of 2+1 on three OSDs, the first went down, then the second; the first is back.
fn with_an_outdated_member() -> Cluster {
    let mut cluster = Cluster::with_coded_pool(3, "2+1");
    (1..=2).for_each(|osd| cluster.down(osd));
    cluster.register(1, 21).expect("registered");
    cluster
}

#[test]
fn shards_that_are_needed_are_given_up_only_by_who_accepts_the_loss() {
    let mut cluster = with_an_outdated_member();
    let text = refusal(cluster.abandon(2, false));
    assert!(text.contains("--accept-data-loss") && text.contains("100 % of every volume"), "{text}");
    cluster.abandon(2, true).expect("accepted");
    assert_eq!(cluster.state.salvaged_pgs().len(), cluster.state.placement.pgs().len());
    let config = cluster.pg(0);
    assert_eq!((config.joining().collect::<Vec<_>>(), config.in_sync), (vec![OsdId(1)], vec![OsdId(3)]));
}

#[test]
fn a_pg_is_salvaged_until_a_deep_scrub_of_enough_members_finds_nothing() {
    let mut cluster = with_an_outdated_member();
    cluster.abandon(2, true).expect("accepted");
    let is_salvaged_after = |cluster: &mut Cluster, deep: bool, bad_blocks: u64| {
        let PgConfig { pg, epoch, primary, .. } = cluster.pg(0);
        let reply = cluster.state.scrub_start(&ScrubTarget::Pgs(vec![pg]), deep);
        let Ok(ControlReply::Scrub { number, .. }) = reply else { panic!("{reply:?}") };
        let report = ScrubReport {
            number,
            deep,
            ended_at: 0,
            copies: 2,
            chunks: 1,
            mismatches: 0,
            bad_blocks,
            repaired_blocks: 0,
        };
        cluster.state.scrub_done(pg, epoch, primary.expect("up"), report).expect("taken");
        cluster.state.salvaged_pgs().contains(&pg)
    };
    assert!(is_salvaged_after(&mut cluster, true, 0), "one member can't tell");
    cluster.change(0, OsdId(3), PgChange::Add(OsdId(1))).expect("the primary says so");
    assert!(is_salvaged_after(&mut cluster, false, 0) && is_salvaged_after(&mut cluster, true, 1));
    assert!(!is_salvaged_after(&mut cluster, true, 0));
}

#[test]
fn a_pg_that_has_lost_all_its_members_begins_on_other_osds() {
    let mut cluster = Cluster::with_coded_pool(6, "2+1");
    let members = cluster.pg(0).members;
    members.iter().for_each(|osd| cluster.down(osd.0));
    for osd in &members {
        cluster.abandon(osd.0, true).expect("accepted");
    }
    assert_eq!((cluster.pg(0).in_sync.len(), cluster.positions(0).len()), (1, 1));
    cluster.settle();
    assert!(cluster.indexes().all(|index| cluster.pg(index).in_sync.len() == 3 && cluster.positions(index).len() == 3));
}

#[test]
fn a_member_that_is_down_is_not_replaced_while_its_outdated_shards_may_be_the_last() {
    let mut cluster = Cluster::with_coded_pool(6, "2+1");
    let members = cluster.pg(0).members;
    members[..2].iter().for_each(|osd| cluster.down(osd.0));
    cluster.say(members[0].0, OsdChange::Out(true)).expect("there");
    while cluster.begin_moves() > 0 {}
    assert_eq!(cluster.pg(0).members, members);
    cluster.abandon(members[1].0, true).expect("accepted");
    while cluster.begin_moves() > 0 {}
    assert_eq!(cluster.pg(0).members, [members[0], members[2]]);
}

#[test]
fn outdated_shards_that_may_be_the_last_are_given_up_only_by_who_accepts_the_loss() {
    let mut cluster = Cluster::with_coded_pool(3, "2+1");
    (1..=2).for_each(|osd| cluster.down(osd));
    assert!(refusal(cluster.abandon(1, false)).contains("outdated shards"));
    cluster.abandon(2, true).expect("accepted");
    assert!(refusal(cluster.abandon(1, false)).contains("outdated shards"));
    cluster.abandon(1, true).expect("accepted");
}

#[test]
fn an_outdated_member_that_is_to_be_emptied_joins_first() {
    let mut cluster = Cluster::with_coded_pool(6, "2+1");
    let members = cluster.pg(0).members;
    members[..2].iter().for_each(|osd| cluster.down(osd.0));
    cluster.register(members[0].0, 21).expect("registered");
    cluster.abandon(members[1].0, true).expect("accepted");
    cluster.say(members[0].0, OsdChange::Out(true)).expect("there");
    while cluster.begin_moves() > 0 {
        for index in cluster.indexes() {
            // The first PG's outdated member alone never gets in sync.
            let config = cluster.pg(index);
            if let Some(joiner) = config.joining().find(|osd| index > 0 || *osd != members[0]) {
                cluster.change(index, config.primary.expect("up"), PgChange::Add(joiner)).expect("the primary says so");
            }
        }
    }
    assert!(cluster.pg(0).is_member(members[0]), "{:?}", cluster.pg(0));
    cluster.settle();
    assert_eq!(cluster.copies_on(members[0].0), 0);
}
