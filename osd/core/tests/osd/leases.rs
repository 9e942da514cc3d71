//! Leases that this OSD has granted, when the PG gets another primary (R5), and how it renews those that it holds.

use crate::support::MIB;
use crate::support::node::{Node, PG, in_layer};
use ashlar_osd_core::Event;
use ashlar_types::{Epoch, OsdId, PgId};
use ashlar_wire::{IoKind, LeaseRequest, Message};

#[test]
fn a_replaced_primary_that_goes_on_asking_for_leases_holds_up_its_successor_for_one_grant() {
    let mut node = Node::new(64 * MIB);
    let conn = node.follow(8, 1, &[7, 8, 9], 2);
    let ask_and_wait = |node: &mut Node| {
        let request = LeaseRequest { asked_at: node.now, pgs: vec![(PG, Epoch(1))] };
        node.step(Event::Received(conn, Message::LeaseRequest(request)));
        node.pass(100);
    };
    ask_and_wait(&mut node);
    node.lead_pg(PG, 2, &[7, 8, 9], &[7, 9], 2);
    ask_and_wait(&mut node);
    assert_eq!(node.osd.active_pgs().next(), None, "R5: the first grant still runs");
    ask_and_wait(&mut node);
    ask_and_wait(&mut node);
    assert_eq!(node.osd.active_pgs().next(), Some((PG, Epoch(2))));
}

#[test]
fn a_successor_does_not_wait_for_a_lease_that_is_given_back() {
    let mut node = Node::new(64 * MIB);
    let conn = node.follow(8, 1, &[7, 8, 9], 2);
    let name = |node: &mut Node, epoch| {
        let request = LeaseRequest { asked_at: node.now, pgs: vec![(PG, Epoch(epoch))] };
        node.step(Event::Received(conn, Message::LeaseRequest(request)));
        node.pass(20);
    };
    name(&mut node, 1);
    node.lead_pg(PG, 2, &[7, 8, 9], &[7, 8, 9], 2);
    node.pass(20);
    assert_eq!(node.osd.active_pgs().next(), None, "R5: the grant still runs");
    name(&mut node, 2);
    assert_eq!(node.osd.active_pgs().next(), Some((PG, Epoch(2))));
}

#[test]
fn a_primary_gives_its_leases_back_when_it_hears_of_its_successor() {
    let mut node = Node::new(64 * MIB);
    node.lead(1, &[7, 8, 9], &[7, 8, 9], 2);
    node.ask(PG, in_layer(1), IoKind::Read, 0..1, 0);
    node.pass(20);
    node.sent.clear();
    node.follow(8, 2, &[7, 8, 9], 2);
    let is_it = |message: &Message| matches!(message, Message::LeaseRequest(asked) if asked.pgs == [(PG, Epoch(2))]);
    let told: Vec<u32> = node.sent.iter().filter(|(_, message)| is_it(message)).map(|(to, _)| to.0).collect();
    assert_eq!(told, [8, 9]);
}

const PGS: u32 = 10;

/// Reads PG after PG, one every 7 ms, for 1.4 s. Gives the PGs of each request for leases that one lessor got meanwhile.
fn read_in_turn(node: &mut Node, pgs: u32) -> Vec<Vec<u32>> {
    node.sent.clear();
    for index in (0..pgs).cycle().take(200) {
        node.ask(PgId { index, ..PG }, in_layer(1), IoKind::Read, 0..1, 0);
        node.pass(7);
    }
    let named = |sent: &(OsdId, Message)| match sent {
        (OsdId(8), Message::LeaseRequest(asked)) => Some(asked.pgs.iter().map(|(pg, _)| pg.index).collect()),
        _ => None,
    };
    node.sent.iter().filter_map(named).collect()
}

fn leader_of_pgs_that_are_read() -> Node {
    let mut node = Node::new(64 * MIB);
    (0..PGS).for_each(|index| node.lead_pg(PgId { index, ..PG }, 1, &[7, 8, 9], &[7, 8, 9], 2));
    read_in_turn(&mut node, PGS);
    node
}

#[test]
fn pgs_that_are_read_at_different_times_renew_their_leases_together() {
    let requests = read_in_turn(&mut leader_of_pgs_that_are_read(), PGS);
    assert!(!requests.is_empty() && requests.iter().all(|pgs| pgs.len() == PGS as usize), "{requests:?}");
}

#[test]
fn a_pg_that_is_read_no_more_stops_going_along() {
    let requests = read_in_turn(&mut leader_of_pgs_that_are_read(), 1);
    assert!(requests.len() > 1 && requests[1..].iter().all(|pgs| *pgs == [0]), "{requests:?}");
}

#[test]
fn nobody_is_asked_early_who_would_get_no_request_otherwise() {
    let (mut node, other) = (leader_of_pgs_that_are_read(), PgId { index: PGS, ..PG });
    node.lead_pg(other, 1, &[7, 9], &[7, 9], 2);
    node.pass(50);
    node.sent.clear();
    node.ask(other, in_layer(1), IoKind::Read, 0..1, 0);
    node.pass(1);
    let asked = node.sent.iter().filter(|(_, message)| matches!(message, Message::LeaseRequest(_)));
    assert_eq!(asked.map(|(to, _)| to.0).collect::<Vec<_>>(), [9]);
}
