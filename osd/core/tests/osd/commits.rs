//! Members hear of every commit, whatever becomes of the connections (docs/internals/replication.md#placement-groups).

use crate::support::MIB;
use crate::support::node::{Node, PG, chunk, good_answers};
use ashlar_osd_core::Event;
use ashlar_types::{ChunkId, Duration, OsdId, PgId};
use ashlar_wire::{IoKind, Message};
use std::collections::BTreeSet;

const PEER: OsdId = OsdId(8);
const WRITES: u32 = 700;

fn told(node: &Node) -> BTreeSet<ChunkId> {
    let commits = node.sent.iter().filter_map(|(_, m)| if let Message::Commit(c) = m { Some(c) } else { None });
    commits.flat_map(|c| c.committed.iter().map(|(chunk, _)| *chunk)).collect()
}

#[test]
fn a_steady_writer_over_many_pgs_needs_no_send_and_no_timer_for_commits() {
    let mut node = Node::new(32 * MIB);
    let pg_of = |index: u32| PgId { index: index % 8, ..PG };
    (0..8).for_each(|index| node.lead_pg(pg_of(index), 1, &[7, 8], &[7, 8], 2));
    node.pass(3000);
    for index in 0..40 {
        node.sent.clear();
        let number = node.ask(pg_of(index), chunk(index), IoKind::Write, 0..1, 1);
        let with_prepare = told(&node);
        assert_eq!(with_prepare, index.checked_sub(1).map(chunk).into_iter().collect());
        node.settle();
        assert!(node.answers.contains_key(&number));
        assert_eq!(told(&node), with_prepare, "its own commit waits");
        node.now = node.now + Duration::from_millis(1);
        assert!(node.wake > Some(node.now), "a timer expires after write {index}");
    }
    node.sent.clear();
    let deadline = node.wake.expect("a commit waits");
    assert!(deadline - node.now <= Duration::from_millis(6));
    node.now = deadline;
    node.step(Event::Timer);
    assert_eq!(told(&node), BTreeSet::from([chunk(39)]), "the last commit leaves alone");
}

#[test]
fn every_commit_that_a_broken_link_may_have_lost_is_told_again() {
    let mut node = Node::new(32 * MIB);
    node.script = Box::new(|_, m| matches!(m, Message::Prepare(_)).then(Vec::new));
    node.lead(1, &[7, 8], &[7, 8], 2);
    for index in 0..WRITES {
        node.ask(PG, chunk(index), IoKind::Write, 0..1, 1);
    }
    node.pass(10);
    let prepares = std::mem::take(&mut node.sent);
    for answer in prepares.iter().filter(|(_, m)| matches!(m, Message::Prepare(_))).flat_map(|(_, m)| good_answers(m)) {
        node.step(Event::LinkReceived(PEER, answer));
    }
    node.pass(10);
    assert_eq!(node.answers.len(), WRITES as usize);
    assert_eq!(told(&node).len(), WRITES as usize);
    node.sent.clear();
    node.step(Event::LinkDown(PEER));
    node.pass(100);
    assert_eq!(told(&node).len(), WRITES as usize, "told again on the new link");
    // Who answers a later write on this link has heard of all that was told before.
    node.script = Box::new(|_, _| None);
    node.request(chunk(WRITES), IoKind::Write, 0..1, 1);
    node.sent.clear();
    node.step(Event::LinkDown(PEER));
    node.pass(100);
    assert_eq!(told(&node), BTreeSet::from([chunk(WRITES)]));
}
