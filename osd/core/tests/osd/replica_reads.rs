//! R19: reads at a replica that is not the primary.

use crate::support::MIB;
use crate::support::node::{Node, PG, in_layer};
use ashlar_osd_core::{ConnId, Event};
use ashlar_types::view::{Fences, Floor};
use ashlar_types::{AttachmentId, BlockRange, Epoch, IdSet, OpNumber, OsdId, StackRevision, VolumeId};
use ashlar_wire::{
    Change, Commit, Decide, IoKind, IoRequest, IoStatus, LeaseRequest, Message, Prepare, RaiseFloor, WriteMeta,
};
use std::ops::Range;

const ALL: &[u32] = &[7, 8, 9];
const EPOCH: Epoch = Epoch(2);

struct Replica {
    node: Node,
    primary: ConnId,
}

impl Replica {
    /// A former primary, with four blocks of ones in layer 1.
    fn former_primary() -> Node {
        let mut node = Node::new(32 * MIB);
        node.lead(1, ALL, ALL, 2);
        assert_eq!(node.request(in_layer(1), IoKind::Write, 0..4, 1), Some(IoStatus::Ok));
        node
    }

    fn promised(mut node: Node) -> Replica {
        let primary = node.follow(8, EPOCH.0, ALL, 2);
        Replica { node, primary }
    }

    fn serving(node: Node) -> Replica {
        let mut replica = Replica::promised(node);
        replica.activate();
        replica
    }

    fn new() -> Replica {
        Replica::serving(Replica::former_primary())
    }

    fn receive(&mut self, message: Message) {
        self.node.step(Event::Received(self.primary, message));
    }

    fn activate(&mut self) {
        self.receive(Message::Decide(Decide { pg: PG, epoch: EPOCH, decisions: vec![], fences: Fences::default() }));
    }

    fn raise_floor(&mut self, floor: Floor) {
        let fences = Fences { floors: [(VolumeId(1), floor)].into(), ..Fences::default() };
        self.receive(Message::RaiseFloor(RaiseFloor { pg: PG, epoch: EPOCH, barrier: 9, fences }));
    }

    /// Prepares a write of twos to one block of layer 1, and returns its commit.
    fn prepare(&mut self, block: u32) -> Message {
        let bytes = block * 4096..(block + 1) * 4096;
        let IoRequest { op, lowest_unanswered, volume, attachment, generation, chunk, offset, crcs, payload, .. } =
            self.node.request_as(OpNumber(100), PG, in_layer(1), IoKind::Write, bytes, 2);
        let prev = self.node.versions(chunk);
        let version = prev.successor(EPOCH).expect("a low version");
        let change = Change::Write { range: BlockRange::covering(offset, 4096).expect("one block"), crcs };
        let write = WriteMeta { chunk, version, prev, op, lowest_unanswered, volume, attachment, generation, change };
        self.receive(Message::Prepare(Prepare { pg: PG, epoch: EPOCH, write, payload }));
        self.node.pass(10);
        Message::Commit(Commit { pg: PG, epoch: EPOCH, committed: vec![(chunk, version)] })
    }

    fn status(&mut self, layer: u64, blocks: Range<u32>) -> IoStatus {
        self.node.request(in_layer(layer), IoKind::Read, blocks, 0).expect("a replica replies within 100 ms")
    }
}

#[test]
fn a_replica_serves_only_after_activation() {
    let mut replica = Replica::promised(Replica::former_primary());
    assert_eq!(replica.status(1, 0..4), IoStatus::WrongEpoch);
    replica.activate();
    assert_eq!(replica.node.read(in_layer(1), 0..6), [1; 4]);
    assert_eq!(replica.node.request(in_layer(1), IoKind::Write, 0..1, 2), Some(IoStatus::WrongEpoch));
}

#[test]
fn a_prepared_write_blocks_reads_of_its_blocks_until_it_is_committed() {
    let mut replica = Replica::new();
    let commit = replica.prepare(2);
    assert_eq!([replica.status(1, 0..4), replica.status(1, 0..2)], [IoStatus::Retry, IoStatus::Ok]);
    replica.receive(commit);
    assert_eq!(replica.node.read(in_layer(1), 0..4), [1, 1, 2, 1]);
}

#[test]
fn a_prepared_write_in_a_frozen_layer_blocks_reads_too() {
    let mut replica = Replica::new();
    let commit = replica.prepare(900);
    replica.raise_floor(Floor { stack_revision: StackRevision(2), ..Floor::default() });
    assert_eq!(replica.status(1, 0..4), IoStatus::StaleStack);
    replica.node.name_stack(2, &[2, 1]);
    assert_eq!(replica.status(2, 900..901), IoStatus::Retry);
    replica.receive(commit);
    assert_eq!(replica.node.read(in_layer(2), 900..901), [2]);
}

#[test]
fn a_replica_reads_through_the_stack() {
    let mut node = Replica::former_primary();
    node.raise_stack(2, IdSet::default());
    node.name_stack(2, &[2, 1]);
    assert_eq!(node.request(in_layer(2), IoKind::Write, 1..2, 2), Some(IoStatus::Ok));
    assert_eq!(Replica::serving(node).node.read(in_layer(2), 0..6), [1, 2, 1, 1]);
}

#[test]
fn a_replica_needs_an_unexpired_lease_from_every_other_member() {
    for silent in [8, 9] {
        let mut replica = Replica::new();
        assert_eq!(replica.status(1, 0..1), IoStatus::Ok);
        replica.node.script = Box::new(move |osd, _| (osd.0 == silent).then(Vec::new));
        replica.node.pass(100);
        assert_eq!(replica.status(1, 0..1), IoStatus::WrongEpoch);
    }
}

#[test]
fn a_replica_serves_nothing_while_a_member_is_out_of_sync() {
    let mut node = Replica::former_primary();
    node.change_view(|view| {
        let config = view.pgs.get_mut(&PG).expect("it was led");
        (config.epoch, config.primary, config.in_sync) = (EPOCH, Some(OsdId(8)), vec![OsdId(7), OsdId(8)]);
    });
    assert_eq!(Replica::serving(node).status(1, 0..1), IoStatus::WrongEpoch);
}

#[test]
fn a_read_that_is_fenced_on_its_way_to_the_disk_returns_no_data() {
    let mut replica = Replica::new();
    let read = replica.node.ask(PG, in_layer(1), IoKind::Read, 0..1, 0);
    replica.raise_floor(Floor { oldest_attachment: AttachmentId(2), ..Floor::default() });
    replica.node.pass(10);
    assert_eq!(replica.node.answers.get(&read), Some(&IoStatus::Fenced));
}

#[test]
fn a_damaged_block_is_refused_and_fetched_from_another_member() {
    let mut replica = Replica::new();
    let at = replica.node.find_on_disk(1)[0];
    replica.node.disk.rot(at, 3);
    assert_eq!(replica.status(1, 0..4), IoStatus::Retry);
    assert!(replica.node.sent.iter().any(|(_, message)| matches!(message, Message::FetchRequest(_))));
}

/// A grant shows in the delay of an epoch without its holder.
#[test]
fn a_primary_grants_a_member_its_lease_only_after_activation() {
    for is_active in [false, true] {
        let mut node = Node::new(32 * MIB);
        node.script =
            Box::new(move |osd, m| (!is_active && osd.0 == 9 && matches!(m, Message::Decide(_))).then(Vec::new));
        node.lead(1, ALL, ALL, 2);
        let (member, request) = (node.peer(9), LeaseRequest { asked_at: node.now, pgs: vec![(PG, Epoch(1))] });
        node.step(Event::Received(member, Message::LeaseRequest(request)));
        node.lead_pg(PG, 2, ALL, &[7, 8], 2);
        node.pass(100);
        assert_eq!(node.osd.active_pgs().next().is_none(), is_active);
        node.pass(200);
        assert_eq!(node.osd.active_pgs().next(), Some((PG, EPOCH)));
    }
}
