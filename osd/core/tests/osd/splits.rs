//! X1 to X4: a PG splits on this OSD.

use crate::support::MIB;
use crate::support::node::{CLUSTER, Node, PG, chunk};
use ashlar_osd_core::Event;
use ashlar_types::control::ControlReply;
use ashlar_types::split::placement_key;
use ashlar_types::view::{PgConfig, PoolInfo, place_chunk};
use ashlar_types::{BootId, ChunkId, Epoch, LayerId, Name, OpNumber, OsdId, PgId, Tick, VolumeId};
use ashlar_wire::{IoKind, IoStatus, LeaseRequest, Message, Promise};

const CHILD: PgId = PgId { index: 1, ..PG };
const CHUNKS: u32 = 16;

/// Chunk `n` was written by request `n + 1`, in epoch 1.
fn with_data() -> Node {
    let mut node = Node::new(64 * MIB);
    node.lead(1, &[7], &[7], 1);
    for index in 0..CHUNKS {
        assert_eq!(node.request(chunk(index), IoKind::Write, 0..1, 5), Some(IoStatus::Ok));
    }
    node
}

/// The first member leads.
fn config(pg: PgId, epoch: u32, members: &[u32]) -> PgConfig {
    let (primary, primary_boot) = (Some(OsdId(members[0])), BootId(u64::from(members[0]) * 10));
    let members: Vec<OsdId> = members.iter().copied().map(OsdId).collect();
    PgConfig { pg, epoch: Epoch(epoch), in_sync: members.clone(), members, primary, primary_boot, min_size: 1 }
}

fn show_split(node: &mut Node, epoch: u32, halves: [PgConfig; 2]) {
    node.change_view(|view| {
        let name = Name::new("pool").expect("a name");
        view.pools.insert(PG.pool, PoolInfo { id: PG.pool, name, replicas: 2, min_size: 1, pg_count: 2 });
        view.splits.insert(CHILD, Epoch(epoch));
        view.pgs.extend(halves.map(|config| (config.pg, config)));
    });
}

fn tell_key(node: &mut Node) {
    let keys = vec![(LayerId(1), Some(placement_key(CLUSTER, VolumeId(1))))];
    node.step(Event::ControlResult(0, Ok(ControlReply::LayerKeys(keys))));
    node.settle();
}

fn half(pg: PgId) -> Vec<ChunkId> {
    let key = placement_key(CLUSTER, VolumeId(1));
    (0..CHUNKS).map(chunk).filter(|chunk| place_chunk(key, chunk.index, 2) == pg.index).collect()
}

fn held(node: &Node, pg: PgId) -> Vec<ChunkId> {
    node.osd.store().chunks(pg, None, usize::MAX).into_iter().map(|(chunk, _)| chunk).collect()
}

fn promised(node: &Node) -> [u32; 2] {
    [PG, CHILD].map(|pg| node.osd.store().pg(pg).map_or(0, |state| state.promised.0))
}

#[test]
fn each_half_serves_its_chunks_and_knows_their_retries() {
    let mut node = with_data();
    show_split(&mut node, 2, [config(PG, 3, &[7]), config(CHILD, 3, &[7])]);
    node.pass(1000);
    assert_eq!(node.osd.active_pgs().count(), 0, "X1");
    tell_key(&mut node);
    assert_eq!([held(&node, PG), held(&node, CHILD)], [half(PG), half(CHILD)]);
    let moved = half(CHILD)[0];
    assert_eq!(node.request(moved, IoKind::Read, 0..1, 0), Some(IoStatus::Invalid), "not zeroes");
    node.ask(CHILD, moved, IoKind::Write, 0..1, 6);
    node.ask_as(OpNumber(u64::from(moved.index.0) + 1), CHILD, moved, IoKind::Write, 0..4096, 5);
    let read = node.ask(CHILD, moved, IoKind::Read, 0..1, 0);
    node.pass(100);
    assert_eq!(node.payloads[&read][0], 6, "R10: the repeated write is not done again");
}

#[test]
fn a_promise_that_overtakes_the_view_waits_for_the_split() {
    let mut node = with_data();
    let (conn, halves) = (node.peer(8), [config(PG, 3, &[8, 7]), config(CHILD, 3, &[8, 7])]);
    for config in halves.clone() {
        node.step(Event::Received(conn, Message::Promise(Promise { config, undecided: vec![] })));
    }
    assert_eq!(promised(&node), [1, 0], "X2");
    show_split(&mut node, 2, halves);
    assert_eq!(promised(&node), [1, 0], "X1");
    tell_key(&mut node);
    assert_eq!(promised(&node), [3, 3]);
}

#[test]
fn a_lease_of_the_parent_holds_back_another_primary_of_the_child() {
    let mut node = with_data();
    let conn = node.follow(8, 2, &[8, 7], 1);
    let lease = LeaseRequest { asked_at: Tick(1), pgs: vec![(PG, Epoch(2))] };
    node.step(Event::Received(conn, Message::LeaseRequest(lease)));
    show_split(&mut node, 3, [config(PG, 5, &[7]), config(CHILD, 5, &[7])]);
    tell_key(&mut node);
    node.pass(200);
    assert_eq!(promised(&node), [3, 3], "X4");
    node.pass(100);
    assert_eq!(promised(&node), [5, 5]);
}

#[test]
fn a_member_that_has_left_the_parent_meanwhile_keeps_the_child() {
    let mut node = with_data();
    show_split(&mut node, 2, [config(PG, 6, &[8, 9]), config(CHILD, 3, &[8, 7])]);
    node.pass(1000);
    tell_key(&mut node);
    node.pass(1000);
    assert_eq!([held(&node, PG), held(&node, CHILD)], [vec![], half(CHILD)]);
}

#[test]
fn a_half_is_not_served_as_the_whole_by_a_view_from_before_the_split() {
    let mut node = with_data();
    show_split(&mut node, 2, [config(PG, 3, &[7]), config(CHILD, 3, &[7])]);
    tell_key(&mut node);
    node.change_view(|view| view.pools.values_mut().for_each(|pool| pool.pg_count = 1));
    node.lead(9, &[7], &[7], 1);
    assert_eq!(node.request(half(CHILD)[0], IoKind::Read, 0..1, 0), Some(IoStatus::WrongEpoch));
}
