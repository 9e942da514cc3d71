//! Volumes that stand on a base, a layer of another volume (linked clones,
//! docs/internals/replication.md#layers-and-jobs).

use crate::support::MIB;
use crate::support::node::{Node, PG, chunk};
use ashlar_types::lineage::StackRecord;
use ashlar_types::view::{Floor, Lineage};
use ashlar_types::{AttachmentId, BLOCK_BYTES, IdSet, LayerId, OpNumber, StackRevision, Version};
use ashlar_wire::{IoKind, IoStatus, Message};
use std::cell::Cell;
use std::rc::Rc;

const BLOCK: usize = BLOCK_BYTES as usize;

/// Leads alone, with block 2 of the clone written.
fn clone() -> Node {
    let mut node = Node::new(16 * MIB);
    node.lead(1, &[7], &[7], 1);
    assert_eq!(node.request(chunk(0), IoKind::Write, 2..3, 1), Some(IoStatus::Ok));
    node
}

fn over(node: &mut Node, kind: IoKind, bytes: std::ops::Range<u32>, base: &[u8]) -> (OpNumber, Option<IoStatus>) {
    let number = node.ask_over(chunk(0), kind, bytes, 5, base);
    node.pass(100);
    (number, node.answers.get(&number).copied())
}

/// The blocks that are unwritten.
fn unwritten(node: &mut Node, blocks: std::ops::Range<u32>) -> Vec<std::ops::Range<u16>> {
    let (number, status) = over(node, IoKind::Read, blocks.start * BLOCK_BYTES..blocks.end * BLOCK_BYTES, &[]);
    assert_eq!(status, Some(IoStatus::Ok));
    node.unwritten.get(&number).cloned().unwrap_or_default()
}

#[test]
fn a_read_says_what_is_unwritten() {
    let mut node = clone();
    assert_eq!(unwritten(&mut node, 0..6), [0..2, 3..6]);
    assert!(unwritten(&mut node, 2..3).is_empty());
    assert_eq!(unwritten(&mut node, 600..602), vec![600..602; 1]);
}

#[test]
fn a_discard_is_written_down_wherever_it_is() {
    let mut node = clone();
    let (_, status) = over(&mut node, IoKind::Zero, 600 * BLOCK_BYTES..604 * BLOCK_BYTES, &[]);
    assert_eq!(status, Some(IoStatus::Ok));
    assert_eq!(unwritten(&mut node, 599..605), [599..600, 604..605]);
}

#[test]
fn a_write_of_a_part_of_an_unwritten_block_needs_the_base() {
    for kind in [IoKind::Write, IoKind::Zero] {
        let mut node = clone();
        let bytes = 4 * BLOCK_BYTES + 100..4 * BLOCK_BYTES + 200;
        let (number, status) = over(&mut node, kind, bytes.clone(), &[]);
        assert_eq!(status, Some(IoStatus::NeedsBase));
        assert_eq!(unwritten(&mut node, 4..5), vec![4..5; 1], "nothing was done");
        node.ask_over_as(number, chunk(0), kind, bytes, 5, &[3]);
        node.pass(100);
        assert_eq!(node.answers.get(&number), Some(&IoStatus::Ok), "under the same number");
        let number = node.ask(PG, chunk(0), IoKind::Read, 4..5, 0);
        node.pass(100);
        let block = &node.payloads[&number];
        let written = if kind == IoKind::Write { 5 } else { 0 };
        assert!(block[100..200].iter().all(|b| *b == written), "{kind:?}");
        assert!(block[..100].iter().chain(&block[200..]).all(|b| *b == 3));
    }
}

/// R5: another primary may have flattened the clone meanwhile, and then the client no longer finds the base.
#[test]
fn the_base_is_asked_for_only_under_leases() {
    let mut node = Node::new(16 * MIB);
    let grants = Rc::new(Cell::new(false));
    let is_granting = grants.clone();
    node.script =
        Box::new(move |_, message| (matches!(message, Message::LeaseRequest(_)) && !is_granting.get()).then(Vec::new));
    node.lead(1, &[7, 8], &[7, 8], 2);
    let (number, status) = over(&mut node, IoKind::Write, 100..200, &[]);
    assert_eq!(status, None);
    grants.set(true);
    node.pass(200);
    assert_eq!(node.answers.get(&number), Some(&IoStatus::NeedsBase));
}

#[test]
fn the_base_is_used_only_where_nothing_is_written() {
    let mut node = clone();
    let (_, status) = over(&mut node, IoKind::Write, 2 * BLOCK_BYTES + 100..4 * BLOCK_BYTES + 200, &[8, 9]);
    assert_eq!(status, Some(IoStatus::Ok));
    let number = node.ask(PG, chunk(0), IoKind::Read, 2..5, 0);
    node.pass(100);
    let read = &node.payloads[&number];
    assert_eq!((read[0], read[100], read[2 * BLOCK + 199], read[2 * BLOCK + 200]), (1, 5, 5, 9));
    let (_, status) = over(&mut node, IoKind::Zero, 0..2 * BLOCK_BYTES, &[]);
    assert_eq!(status, Some(IoStatus::Ok));
    let (_, status) = over(&mut node, IoKind::Write, 0..100, &[]);
    assert_eq!(status, Some(IoStatus::Ok), "zeroes are written too");
}

#[test]
fn a_part_of_a_block_that_a_layer_below_has_needs_no_base() {
    let mut node = clone();
    node.raise_stack(2, Default::default());
    node.name_stack(2, &[2, 1]);
    let top = ashlar_types::ChunkId { layer: ashlar_types::LayerId(2), ..chunk(0) };
    let number = node.ask_over(top, IoKind::Write, 2 * BLOCK_BYTES..2 * BLOCK_BYTES + 10, 5, &[]);
    node.pass(100);
    assert_eq!(node.answers.get(&number), Some(&IoStatus::Ok));
}

#[test]
fn a_base_that_fits_nowhere_is_refused() {
    let mut node = clone();
    let part = 4 * BLOCK_BYTES + 100..4 * BLOCK_BYTES + 200;
    assert_eq!(
        over(&mut node, IoKind::Write, part.clone(), &[1, 2]).1,
        Some(IoStatus::Invalid),
        "more than it has ends"
    );
    assert_eq!(
        over(&mut node, IoKind::Write, 0..BLOCK_BYTES, &[1]).1,
        Some(IoStatus::Invalid),
        "whole blocks need none"
    );
    assert_eq!(over(&mut node, IoKind::Read, part, &[1]).1, Some(IoStatus::Invalid), "a read needs none");
    assert_eq!(node.versions(chunk(1)), Version::NONE);
}

fn floor_of_stack(revision: u32, top: u64, is_clone: bool) -> Floor {
    let (barrier, top) = (u64::from(revision).to_be_bytes(), LayerId(top));
    let record =
        StackRecord { barrier, is_replica: false, is_nonpersistent: false, is_clone, size: MIB, top, steps: vec![] };
    Floor {
        stack_revision: StackRevision(revision),
        lineage: Some(Lineage(record.encode(None).into())),
        ..Floor::default()
    }
}

/// R28
#[test]
fn a_barrier_waits_for_the_lease_of_a_map_if_it_can_admit_another_writer() {
    let takeover = Floor { oldest_attachment: AttachmentId(99), ..floor_of_stack(1, 1, true) };
    let barriers = [
        ("takeover", takeover, true),
        ("cutover", floor_of_stack(2, 1, true), true),
        ("snapshot and cutover", floor_of_stack(3, 2, true), true),
        ("snapshot", floor_of_stack(2, 2, true), false),
        ("flatten", floor_of_stack(2, 1, false), false),
    ];
    for (name, floor, waits) in barriers {
        for kind in [IoKind::Read, IoKind::Extents] {
            let mut node = clone();
            node.pass(300);
            let number = node.ask_over(chunk(0), kind, 0..BLOCK_BYTES, 0, &[]);
            node.pass(1);
            assert_eq!(node.answers.get(&number), Some(&IoStatus::Ok));
            node.raise_floor(floor.clone(), IdSet::default());
            node.pass(200);
            assert_eq!(node.has_passed(floor.stack_revision.0), !waits || kind == IoKind::Read, "{name}, {kind:?}");
            node.pass(200);
            assert!(node.has_passed(floor.stack_revision.0), "{name}");
        }
    }
}

/// R28
#[test]
fn a_new_primary_waits_for_the_leases_of_the_old_one() {
    let mut node = clone();
    node.pass(300);
    node.lead_pg(PG, 2, &[7], &[7], 1);
    node.pass(10);
    node.raise_stack(2, IdSet::default());
    let is_raised = |node: &Node| node.osd.store().pg(PG).is_some_and(|pg| !pg.fences.floors.is_empty());
    assert!(!is_raised(&node));
    node.pass(300);
    assert!(is_raised(&node));
}
