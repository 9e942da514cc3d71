//! Leases that this OSD has granted, when the PG gets another primary (R5).

use crate::support::MIB;
use crate::support::node::{Node, PG, in_layer};
use ashlar_osd_core::Event;
use ashlar_types::Epoch;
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
