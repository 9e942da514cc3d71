//! Leases that this OSD has granted, when the PG gets another primary (R5).

use crate::support::MIB;
use crate::support::node::{Node, PG};
use ashlar_osd_core::Event;
use ashlar_types::Epoch;
use ashlar_wire::{LeaseRequest, Message};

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
