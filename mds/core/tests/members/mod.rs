//! Groups that change their members: while nodes crash, messages are lost, and clients go on.

use super::support::{CLUSTER, Group, Machine, address};
use ashlar_mds_core::node::{DurableState, NodeConfig, NodeEvent};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest, MdsNode};
use ashlar_types::monitoring::{DaemonInfo, DaemonReport};
use ashlar_types::{BootId, Duration, MdsId, OsdId, Revision};
use std::collections::{BTreeMap, BTreeSet};

const SEEDS: u64 = 300;

/// How often the randomized test repeats what it does.
fn rounds() -> u64 {
    std::env::var("ASHLAR_TEST_ROUNDS").ok().and_then(|text| text.parse().ok()).unwrap_or(1)
}

fn create_osd() -> ControlRequest {
    ControlRequest::OsdCreate { host: "host".into() }
}

fn add(id: u64) -> ControlRequest {
    ControlRequest::MdsAdd { node: MdsId(id), address: address(MdsId(id)) }
}

fn remove(id: u64) -> ControlRequest {
    ControlRequest::MdsRemove { node: MdsId(id) }
}

/// A new machine whose node joins the group.
fn join(group: &mut Group, id: u64) {
    let peers = BTreeMap::from([(MdsId(id), address(MdsId(id)))]);
    let (snapshot_entries, log_entries_kept) = group
        .machines
        .values()
        .next()
        .map_or((10, 5), |other| (other.config.snapshot_entries, other.config.log_entries_kept));
    let config = NodeConfig::new(MdsId(id), peers, CLUSTER, group.dice.roll(u64::MAX));
    let config = NodeConfig { snapshot_entries, log_entries_kept, ..config };
    group.machines.insert(MdsId(id), Machine::new(config, DurableState::joining(CLUSTER)));
    group.start(MdsId(id));
}

/// Asks until it is decided, as the client does.
fn ask(group: &mut Group, request: ControlRequest) -> Result<ControlReply, ControlError> {
    for _ in 0..200 {
        match group.request(request.clone()) {
            Err(ControlError::Busy) => group.run(Duration::from_millis(50)),
            decided => return decided,
        }
    }
    panic!("nobody has time for {request:?}");
}

fn nodes(group: &mut Group) -> Vec<MdsNode> {
    match ask(group, ControlRequest::MdsList) {
        Ok(ControlReply::MdsNodes(nodes)) => nodes,
        other => panic!("{other:?}"),
    }
}

fn voters(group: &mut Group) -> Vec<u64> {
    nodes(group).into_iter().filter(|node| node.votes).map(|node| node.id.0).collect()
}

fn wait_for_voters(group: &mut Group, expected: &[u64]) {
    for _ in 0..200 {
        if voters(group) == expected {
            return;
        }
        group.run(Duration::from_millis(50));
    }
    panic!("not {expected:?}, but {:?}", nodes(group));
}

fn osds(group: &mut Group) -> BTreeSet<OsdId> {
    match group.request(ControlRequest::ViewSince { revision: Revision(0) }) {
        Ok(ControlReply::View(view)) => view.osds.into_keys().collect(),
        other => panic!("{other:?}"),
    }
}

fn refusal(group: &mut Group, request: ControlRequest) -> String {
    ask(group, request).expect_err("refused").to_string()
}

/// One node, and then so many.
fn grown(size: u64, seed: u64) -> Group {
    let mut group = Group::new(1, seed, |_| {});
    for id in 2..=size {
        ask(&mut group, add(id)).expect("added");
        join(&mut group, id);
    }
    wait_for_voters(&mut group, &(1..=size).collect::<Vec<_>>());
    group
}

#[test]
fn the_report_of_a_twin_does_not_move_a_node_that_is_heard() {
    let mut group = Group::new(3, 1, |_| {});
    group.request(create_osd()).expect("decided");
    group.run(Duration::from_millis(500));
    let leader = group.wait_for_leader();
    let follower = MdsId(leader.0 % 3 + 1);
    group.step(leader, NodeEvent::MonitorTimer { unix_ms: 1_800_000_000_000 });
    let info = DaemonInfo { host: "host".into(), address: "twin:7400".into(), ..DaemonInfo::default() };
    let report = DaemonReport::new(follower.into(), BootId(2), info, 0);
    group.request(ControlRequest::DaemonReport(Box::new(report))).expect("taken");
    group.run(Duration::from_millis(1000));
    assert!(nodes(&mut group).iter().all(|node| node.address == address(node.id)));
}

#[test]
fn a_group_of_one_becomes_one_of_three_that_bears_the_loss_of_its_first_node() {
    let mut group = Group::new(1, 1, |_| {});
    for _ in 0..20 {
        group.request(create_osd()).expect("decided");
    }
    ask(&mut group, add(2)).expect("added");
    ask(&mut group, add(2)).expect("asked twice");
    join(&mut group, 2);
    group.run(Duration::from_millis(1000));
    assert_eq!(voters(&mut group), [1], "G2: two voters bear no more than one");
    assert_eq!(nodes(&mut group)[1].behind, 0);
    ask(&mut group, add(3)).expect("added");
    join(&mut group, 3);
    wait_for_voters(&mut group, &[1, 2, 3]);
    group.crash(MdsId(1));
    let lost_at = group.now;
    group.request(create_osd()).expect("two of three are enough");
    assert!(group.now - lost_at <= Duration::from_millis(2000), "it took {:?}", group.now - lost_at);
    assert_eq!(osds(&mut group).len(), 21);
}

#[test]
fn a_dead_node_is_replaced_in_one_step() {
    let mut group = grown(3, 2);
    group.crash(MdsId(3));
    ask(&mut group, add(4)).expect("added");
    join(&mut group, 4);
    group.run(Duration::from_millis(1000));
    assert_eq!(voters(&mut group), [1, 2, 3], "it stands by");
    ask(&mut group, remove(3)).expect("removed");
    wait_for_voters(&mut group, &[1, 2, 4]);
    group.start(MdsId(3));
    group.run(Duration::from_millis(3000));
    assert!(group.machines[&MdsId(3)].is_removed, "G4: who was away hears of it");
}

#[test]
fn a_removed_node_stops_whoever_it_was() {
    for (size, victim) in [(2, 2), (3, 1), (3, 2), (5, 4)] {
        let mut group = if size == 2 { Group::new(2, 3, |_| {}) } else { grown(size, 3) };
        ask(&mut group, remove(victim)).expect("removed");
        group.run(Duration::from_millis(3000));
        assert!(group.machines[&MdsId(victim)].is_removed, "{victim} of {size}");
        assert_eq!(nodes(&mut group).len() as u64, size - 1);
        group.request(create_osd()).expect("the others go on");
    }
    let mut group = Group::new(1, 4, |_| {});
    ask(&mut group, add(2)).expect("added");
    join(&mut group, 2);
    group.run(Duration::from_millis(1000));
    ask(&mut group, remove(2)).expect("removed");
    group.run(Duration::from_millis(5000));
    assert!(group.machines[&MdsId(2)].is_removed, "a learner, too");
}

#[test]
fn the_only_node_is_replaced_by_one_that_has_caught_up() {
    let mut group = Group::new(1, 5, |_| {});
    group.request(create_osd()).expect("decided");
    assert!(refusal(&mut group, remove(1)).contains("the last voting node"));
    ask(&mut group, add(2)).expect("added");
    assert!(refusal(&mut group, remove(1)).contains("the last voting node"), "it was never heard");
    join(&mut group, 2);
    group.run(Duration::from_millis(1000));
    ask(&mut group, remove(1)).expect("removed");
    group.run(Duration::from_millis(3000));
    assert!(group.machines[&MdsId(1)].is_removed);
    assert_eq!((voters(&mut group), osds(&mut group).len()), (vec![2], 1));
}

#[test]
fn what_would_end_the_group_or_mix_up_nodes_is_refused() {
    let mut group = grown(3, 6);
    ask(&mut group, add(4)).expect("added");
    ask(&mut group, remove(4)).expect("removed");
    assert!(refusal(&mut group, add(4)).contains("its id cannot be reused"));
    assert!(refusal(&mut group, add(2)).contains("exists already"));
    assert!(refusal(&mut group, remove(9)).contains("does not exist"));
    assert!(refusal(&mut group, ControlRequest::MdsLead { node: MdsId(9) }).contains("does not exist"));
    let elsewhere = |node, address: &str| ControlRequest::MdsAdd { node: MdsId(node), address: address.into() };
    assert!(refusal(&mut group, elsewhere(5, &address(MdsId(1)))).contains("mds.1 already uses the address"));
    for (node, address) in [(0, "host:1"), (5, "host"), (5, ":1"), (5, "host:0"), (5, "host:x")] {
        assert!(refusal(&mut group, elsewhere(node, address)).contains("HOST:PORT"), "{address}");
    }
    ask(&mut group, add(5)).expect("added");
    ask(&mut group, add(6)).expect("added");
    assert!(refusal(&mut group, add(7)).contains("has reached the limit"));
    assert!(refusal(&mut group, ControlRequest::MdsLead { node: MdsId(5) }).contains("not a voting node"));
    let leader = group.wait_for_leader();
    let [dead, alive] = [1, 2, 3].into_iter().filter(|id| MdsId(*id) != leader).collect::<Vec<_>>()[..] else {
        panic!("three nodes")
    };
    group.crash(MdsId(dead));
    group.run(Duration::from_millis(1000));
    let text = refusal(&mut group, remove(alive));
    assert!(text.contains(&format!("no response from mds.{dead}")), "{text}");
    assert!(refusal(&mut group, ControlRequest::MdsLead { node: MdsId(dead) }).contains("start it first"));
}

#[test]
fn the_lead_goes_where_it_is_sent() {
    let mut group = grown(3, 7);
    for id in [2, 3, 1, 1, 3] {
        ask(&mut group, ControlRequest::MdsLead { node: MdsId(id) }).expect("handed over");
        assert_eq!(group.wait_for_leader(), MdsId(id));
        assert!(nodes(&mut group).iter().all(|node| node.leads == (node.id == MdsId(id))));
    }
}

/// G3: the leader may be lost with the node that it has removed.
#[test]
fn what_was_answered_holds_without_the_leader_and_without_the_removed_node() {
    for seed in 0..40 {
        let mut group = grown(5, 1000 + seed);
        group.loss = 20;
        let leader = group.wait_for_leader();
        let removed = group.machines.keys().copied().find(|id| *id != leader).expect("five nodes");
        ask(&mut group, remove(removed.0)).expect("removed");
        // Of the four that are left one more may go; the removed one is none of those who count.
        let leader = group.wait_for_leader();
        group.crash(leader);
        group.crash(removed);
        group.loss = 0;
        group.request(create_osd()).expect("three of four go on");
    }
}

/// What clients and faults do for a while, by the dice. Gives the OSDs that were acknowledged.
fn trouble(group: &mut Group, next_id: &mut u64) -> BTreeSet<OsdId> {
    let mut acknowledged = BTreeSet::new();
    let mut open = Vec::new();
    for _ in 0..60 {
        let ids: Vec<MdsId> = group.machines.keys().copied().collect();
        let any = ids[group.dice.roll(ids.len() as u64) as usize];
        let request = match group.dice.roll(12) {
            0 => {
                group.crash(any);
                None
            }
            1 | 2 => {
                ids.iter().for_each(|id| revive(group, *id));
                None
            }
            3 => {
                group.loss = [0, 0, 5, 30][group.dice.roll(4) as usize];
                group.cut = if group.dice.roll(2) == 0 { vec![any] } else { vec![] };
                None
            }
            4 | 5 if group.machines.len() < 12 => {
                *next_id += 1;
                join(group, *next_id);
                Some(add(*next_id))
            }
            6 | 7 => Some(remove(any.0)),
            8 => Some(ControlRequest::MdsLead { node: any }),
            _ => Some(create_osd()),
        };
        let leader = group.leader();
        if let (Some(request), Some(leader)) = (request, leader) {
            open.push(group.send_request(leader, request));
        }
        let span = group.dice.roll(400);
        group.run(Duration::from_millis(span));
        for id in &open {
            if let Some(Ok(ControlReply::OsdCreated { osd, .. })) = group.answer(*id) {
                acknowledged.insert(osd);
            }
        }
    }
    acknowledged
}

/// Unless it has stopped for good.
fn revive(group: &mut Group, id: MdsId) {
    if group.machines[&id].node.is_none() {
        group.start(id);
    }
}

#[test]
fn a_group_that_changes_in_trouble_loses_nothing_and_goes_on() {
    let mut sizes = BTreeSet::new();
    for seed in 0..SEEDS * rounds() {
        let adjust = |config: &mut NodeConfig| {
            (config.snapshot_entries, config.log_entries_kept) = (10, 5);
        };
        let mut next_id = 1 + seed % 3 * 2;
        let mut group = Group::new(next_id, seed, adjust);
        let acknowledged = trouble(&mut group, &mut next_id);
        (group.loss, group.cut) = (0, vec![]);
        let ids: Vec<MdsId> = group.machines.keys().copied().collect();
        ids.iter().for_each(|id| revive(&mut group, *id));
        let known = osds(&mut group);
        assert!(acknowledged.is_subset(&known), "seed {seed}: {acknowledged:?} of {known:?}");
        // All of them learn of the last change; then a minority of the voters goes, and whoever has no vote.
        group.run(Duration::from_millis(3000));
        let voters = voters(&mut group);
        sizes.insert(voters.len());
        let lost = group.dice.roll(voters.len().div_ceil(2) as u64) as usize;
        let first = group.dice.roll(voters.len() as u64) as usize;
        let stay: Vec<u64> = voters.iter().cycle().skip(first).take(voters.len() - lost).copied().collect();
        ids.iter().filter(|id| !stay.contains(&id.0)).for_each(|id| group.crash(*id));
        group.request(create_osd()).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        assert!(acknowledged.is_subset(&osds(&mut group)), "seed {seed}");
    }
    assert!(sizes.len() >= 4, "{sizes:?}");
}
