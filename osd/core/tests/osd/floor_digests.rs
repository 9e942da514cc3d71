//! An activation exchanges only the floors in which its members differ.

use crate::support::MIB;
use crate::support::node::{Node, PG};
use ashlar_osd_core::Event;
use ashlar_types::view::{Fences, Floor};
use ashlar_types::{Epoch, IdSet, LayerId, OsdId, StackRevision, VolumeId};
use ashlar_wire::{
    BriefPromise, BriefPromiseReply, JoinStart, Message, Outcome, Promise, PromiseReply, RaiseFloor, Report,
};

const ALL: &[u32] = &[7, 8, 9];
const VOLUMES: u64 = 1024;

fn floors(volumes: impl IntoIterator<Item = u64>, revision: u32) -> Fences {
    let floor = Floor { stack_revision: StackRevision(revision), ..Floor::default() };
    let floors = volumes.into_iter().map(|volume| (VolumeId(volume), floor.clone())).collect();
    Fences { floors, ..Fences::default() }
}

/// A member of OSD 8's PG that has a floor for each volume.
fn member() -> (Node, ashlar_osd_core::ConnId) {
    let mut node = Node::new(16 * MIB);
    let conn = node.follow(8, 1, ALL, 2);
    let raise = RaiseFloor { pg: PG, epoch: Epoch(1), barrier: 1, fences: floors(1..=VOLUMES, 2) };
    node.step(Event::Received(conn, Message::RaiseFloor(raise)));
    node.settle();
    (node, conn)
}

/// The floors that the primary has sent with its decisions.
fn decided(node: &Node) -> Fences {
    let decide = node.sent.iter().rev().find_map(|(_, message)| match message {
        Message::Decide(decide) => Some(decide.fences.clone()),
        _ => None,
    });
    decide.expect("it has decided")
}

#[test]
fn a_member_reports_the_floors_of_the_buckets_that_differ() {
    let (mut node, conn) = member();
    let mut digests = node.osd.store().floor_digests(PG);
    digests.insert(5, 1);
    digests.remove(&6);
    let mut config = None;
    node.change_view(|view| config = view.pgs.get(&PG).cloned());
    let promise = Promise { config: config.expect("it is a member"), undecided: vec![] };
    node.step(Event::Received(conn, Message::BriefPromise(BriefPromise { promise, digests })));
    node.pass(10);
    let BriefPromiseReply { reply, differing } = node.brief_replies.pop().expect("it has answered");
    assert_eq!(differing, [5, 6]);
    assert_eq!(reply.report.expect("it has promised").fences, floors([5, 6, 261, 262, 517, 518, 773, 774], 2));
}

#[test]
fn a_member_reports_only_the_ranges_that_differ() {
    let (mut node, conn) = member();
    let mut retire = |ranges: &[(u64, u64)]| {
        let retired = IdSet::from_ranges(ranges.iter().map(|(first, last)| (LayerId(*first), LayerId(*last))));
        let fences = Fences { retired: retired.expect("they are apart"), ..Fences::default() };
        let raise = RaiseFloor { pg: PG, epoch: Epoch(1), barrier: 2, fences };
        node.step(Event::Received(conn, Message::RaiseFloor(raise)));
        node.settle();
        node.osd.store().floor_digests(PG)
    };
    let digests = retire(&[(10, 11), (20, 21), (30, 31)]);
    retire(&[(22, 29)]);
    let mut config = None;
    node.change_view(|view| config = view.pgs.get(&PG).cloned());
    let promise = Promise { config: config.expect("it is a member"), undecided: vec![] };
    node.step(Event::Received(conn, Message::BriefPromise(BriefPromise { promise, digests })));
    node.pass(10);
    let BriefPromiseReply { reply, differing } = node.brief_replies.pop().expect("it has answered");
    assert_eq!(differing, [20, 30]);
    assert_eq!(reply.report.expect("it has promised").fences.retired, IdSet::range(LayerId(20), LayerId(31)));
}

#[test]
fn a_primary_sends_and_learns_only_the_floors_of_the_buckets_that_differ() {
    let (mut node, _) = member();
    node.script = Box::new(|osd, message| {
        let Message::BriefPromise(brief) = message else { return None };
        // OSD 8 has a higher floor in bucket 5, and OSD 9 has none in bucket 6.
        let (bucket, fences) = if osd == OsdId(8) { (5, floors([5], 3)) } else { (6, Fences::default()) };
        let (epoch, report) = (brief.promise.config.epoch, Some(Report { fences, ..Report::default() }));
        let reply = PromiseReply { pg: PG, epoch, outcome: Outcome::Ok, report };
        Some(vec![Message::BriefPromiseReply(BriefPromiseReply { reply, differing: vec![bucket] })])
    });
    node.lead(2, ALL, ALL, 2);
    let mut expected = floors([6, 261, 262, 517, 518, 773, 774], 2);
    expected.raise(&floors([5], 3));
    assert_eq!(decided(&node), expected);
    let known = &node.osd.store().pg(PG).expect("it is stored").fences.floors;
    assert_eq!((known.len() as u64, known[&VolumeId(5)].stack_revision), (VOLUMES, StackRevision(3)));
}

#[test]
fn a_joining_member_gets_all_floors_in_pages() {
    let (mut node, conn) = member();
    let raise = RaiseFloor { pg: PG, epoch: Epoch(1), barrier: 2, fences: floors(1..=2 * VOLUMES + 5, 2) };
    node.step(Event::Received(conn, Message::RaiseFloor(raise)));
    node.lead(2, ALL, &[7, 8], 2);
    let (mut sizes, mut received) = (Vec::new(), Fences::default());
    for (_, message) in &node.sent {
        if let Message::JoinStart(JoinStart { meta: Some(meta), .. }) = message {
            sizes.push(meta.fences.floors.len());
            received.raise(&meta.fences);
        }
    }
    assert_eq!((sizes, received), (vec![1024, 1024, 5], floors(1..=2 * VOLUMES + 5, 2)));
}
