//! A block whose medium failed is fetched from another member, when that can be had.

use crate::support::MIB;
use crate::support::node::{Node, PG, chunk};
use ashlar_types::{BLOCK_BYTES, Crc};
use ashlar_wire::{FetchReply, IoKind, IoStatus, Message, Outcome};
use bytes::Bytes;
use std::cell::Cell;
use std::rc::Rc;

#[derive(Clone, Copy, PartialEq)]
enum Peer {
    Silent,
    Lacking,
    Good,
}

/// In sync with a peer; the block with this data is bad here.
fn with_bad_block(tag: u8, peer: &Rc<Cell<Peer>>) -> Node {
    let mut node = Node::new(16 * MIB);
    let peer = peer.clone();
    node.script = Box::new(move |_, m| {
        let Message::FetchRequest(m) = m else { return None };
        let payload = Bytes::from(vec![tag; BLOCK_BYTES as usize]);
        assert_eq!(m.crc, Crc::of(&payload));
        let (outcome, payload) = match peer.get() {
            Peer::Silent => return Some(vec![]),
            Peer::Lacking => (Outcome::Missing, Bytes::new()),
            Peer::Good => (Outcome::Ok, payload),
        };
        let (pg, epoch, chunk, block, stamp) = (m.pg, m.epoch, m.chunk, m.block, m.stamp);
        Some(vec![Message::FetchReply(FetchReply { pg, epoch, chunk, block, stamp, outcome, payload })])
    });
    node.lead(1, &[7, 8], &[7, 8], 2);
    assert_eq!(node.request(chunk(0), IoKind::Write, 0..1, tag), Some(IoStatus::Ok));
    let at = node.find_on_disk(tag);
    node.disk.make_unreadable(at[0]);
    node
}

#[test]
fn a_member_that_says_nothing_is_waited_for() {
    let peer = Rc::new(Cell::new(Peer::Silent));
    let mut node = with_bad_block(5, &peer);
    let read = node.ask(PG, chunk(0), IoKind::Read, 0..1, 0);
    node.pass(4000);
    assert_eq!(node.answers.get(&read), None);
    peer.set(Peer::Good);
    node.pass(1000);
    assert_eq!(node.answers.get(&read), Some(&IoStatus::Ok));
    assert_eq!(node.payloads[&read], vec![5; 4096]);
    assert_eq!(node.osd.usage().repaired_blocks, 1);
}

#[test]
fn a_bad_sector_does_not_make_its_neighbours_bad() {
    let peer = Rc::new(Cell::new(Peer::Good));
    let mut node = with_bad_block(5, &peer);
    assert_eq!(node.request(chunk(1), IoKind::Write, 0..8, 5), Some(IoStatus::Ok));
    let places = node.find_on_disk(5);
    node.disk.make_unreadable(places[places.len() / 2]);
    assert_eq!(node.read(chunk(1), 0..8), [5; 8]);
    assert_eq!(node.osd.usage().repaired_blocks, 1);
}

#[test]
fn a_block_that_no_member_has_is_lost() {
    let peer = Rc::new(Cell::new(Peer::Lacking));
    let mut node = with_bad_block(5, &peer);
    assert_eq!(node.request(chunk(0), IoKind::Read, 0..1, 0), Some(IoStatus::Medium));
    assert_eq!(node.osd.usage().lost_blocks, 1);
}

/// Reads the bad block 0, and writes another or the same one while the peer is being asked. Returns the read's status.
fn read_beside_a_write(written: std::ops::Range<u32>) -> (Node, IoStatus) {
    let peer = Rc::new(Cell::new(Peer::Silent));
    let mut node = with_bad_block(5, &peer);
    let read = node.ask(PG, chunk(0), IoKind::Read, 0..1, 0);
    node.pass(10);
    assert_eq!(node.request(chunk(0), IoKind::Write, written, 6), Some(IoStatus::Ok));
    peer.set(Peer::Lacking);
    node.pass(1000);
    let status = node.answers[&read];
    assert!(status != IoStatus::Ok || node.payloads[&read] == vec![6; 4096]);
    (node, status)
}

#[test]
fn a_bad_block_that_is_overwritten_during_its_repair_is_not_lost() {
    let (node, status) = read_beside_a_write(0..1);
    assert_eq!((status, node.osd.usage().lost_blocks), (IoStatus::Ok, 0));
    let (node, status) = read_beside_a_write(1..2);
    assert_eq!((status, node.osd.usage().lost_blocks), (IoStatus::Medium, 1));
}
