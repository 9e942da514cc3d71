//! Floors that another OSD relays (docs/decisions/026-stacks-are-named-by-clients.md#relayed-barriers).

use crate::support::MIB;
use crate::support::node::{Node, PG, in_layer};
use ashlar_osd_core::Event;
use ashlar_types::control::ControlRequest;
use ashlar_types::history::{Era, Position};
use ashlar_types::view::Floor;
use ashlar_types::{Epoch, IdSet, Revision, StackRevision, VolumeId};
use ashlar_wire::{IoKind, IoStatus, Message, Relay, RelayedFloor};

const NEWER: Position = Position { revision: Revision(100), era: 5 };

/// The primary of epoch 1, which has just been sent the floor of stack 2. Its disk has not stored that yet.
fn after_a_relay(view: Position, epoch: u32) -> Node {
    let mut node = Node::new(16 * MIB);
    node.change_view(|view| view.data_path.eras = vec![Era { since: Revision(1), id: NEWER.era }]);
    node.lead(1, &[7], &[7], 1);
    let floor = Floor { stack_revision: StackRevision(2), ..Floor::default() };
    let floors = vec![RelayedFloor { barrier: 2, volume: VolumeId(1), pool: PG.pool, floor }];
    let relay = Relay { view, waiting: vec![VolumeId(1)], pgs: vec![(PG, Epoch(epoch))], floors };
    let conn = node.peer(8);
    node.step(Event::Received(conn, Message::Relay(relay)));
    node
}

#[test]
fn a_relayed_floor_holds_through_older_views_but_does_not_pass_the_barrier() {
    let mut node = after_a_relay(NEWER, 1);
    node.change_view(|_| {});
    assert_eq!(node.request(in_layer(1), IoKind::Write, 0..1, 1), Some(IoStatus::StaleStack));
    node.pass(100);
    node.name_stack(2, &[2, 1]);
    assert_eq!(node.request(in_layer(2), IoKind::Write, 0..1, 2), Some(IoStatus::Ok));
    assert_eq!(node.osd.usage().mark.seen, NEWER, "R14");
    assert!(!node.controls.iter().any(|request| matches!(request, ControlRequest::Passed(_))));
    node.raise_stack(2, IdSet::default());
    assert!(node.has_passed(2));
}

#[test]
fn a_floor_is_not_taken_from_another_epoch_another_history_or_an_older_view() {
    let (foreign, older) = (Position { era: 6, ..NEWER }, Position { revision: Revision(1), ..NEWER });
    for (view, epoch) in [(NEWER, 2), (foreign, 1), (older, 1)] {
        let mut node = after_a_relay(view, epoch);
        assert_eq!(node.request(in_layer(1), IoKind::Write, 0..1, 1), Some(IoStatus::Ok), "{view:?}, {epoch}");
    }
}
