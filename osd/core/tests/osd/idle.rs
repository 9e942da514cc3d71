//! The OSD's answers to the leader's probes for empty layers.

use crate::support::MIB;
use crate::support::node::{Node, PG, chunk, in_layer};
use ashlar_osd_core::Event;
use ashlar_types::control::{ControlReply, ControlRequest, IdleProbe, IdleReport, ProbeStamp};
use ashlar_types::{Epoch, IdSet, LayerId, Tick};
use ashlar_wire::{IoKind, IoStatus};

/// Layer 1 has data, and layer 2 is the empty top.
fn node() -> Node {
    let mut node = Node::new(16 * MIB);
    node.lead(1, &[7, 8], &[7, 8], 1);
    assert_eq!(node.request(chunk(0), IoKind::Write, 0..4, 1), Some(IoStatus::Ok));
    node.raise_stack(2, IdSet::default());
    node.name_stack(2, &[2, 1]);
    node
}

fn probe(node: &mut Node, version: u64, layers: Option<Vec<u64>>) -> ProbeStamp {
    let stamp = ProbeStamp { term: 1, version, sent_at: Tick(node.now.0) };
    let probe = IdleProbe { stamp, layers: layers.map(|ids| ids.into_iter().map(LayerId).collect()) };
    node.step(Event::ControlResult(0, Ok(ControlReply::IdleProbe(Box::new(probe)))));
    stamp
}

fn beat(node: &mut Node) -> Option<IdleReport> {
    node.pass(450);
    node.step(Event::Beat);
    node.controls.drain(..).find_map(|request| match request {
        ControlRequest::IdleReport(report) => Some(*report),
        _ => None,
    })
}

fn answer(node: &mut Node, version: u64, layers: Option<Vec<u64>>) -> IdleReport {
    let stamp = probe(node, version, layers);
    let report = beat(node).expect("a report");
    assert_eq!(report.stamp, stamp);
    report
}

#[test]
fn writes_and_discards_are_reported_whether_they_precede_the_probe_or_follow_it() {
    for kind in [IoKind::Write, IoKind::Zero] {
        let mut node = node();
        let report = answer(&mut node, 1, Some(vec![1, 2, 3]));
        assert_eq!((report.pgs, report.written, report.unchecked), (vec![(PG, Epoch(1))], vec![LayerId(1)], vec![]));
        assert_eq!(node.request(in_layer(2), kind, 1..2, 0), Some(IoStatus::Ok));
        assert_eq!(answer(&mut node, 1, None).written, [LayerId(1), LayerId(2)]);
        assert_eq!(answer(&mut node, 2, Some(vec![3])).written, []);
        assert_eq!(answer(&mut node, 3, Some(vec![2])).written, [LayerId(2)]);
        assert!(node.osd.store().empty_layers().is_empty(), "layer 3 is no longer watched");
    }
}

#[test]
fn many_new_layers_are_searched_for_over_several_reports() {
    let mut node = node();
    let report = answer(&mut node, 1, Some((2..=300).collect()));
    assert_eq!(report.unchecked, (258..=300).map(LayerId).collect::<Vec<_>>());
    assert_eq!(answer(&mut node, 1, None).unchecked, []);
}

#[test]
fn a_pg_that_is_not_active_is_not_vouched_for() {
    let mut node = node();
    node.script = Box::new(|_, _| Some(Vec::new()));
    node.lead(2, &[7, 8], &[7, 8], 1);
    assert_eq!(answer(&mut node, 1, Some(vec![2])).pgs, []);
}

#[test]
fn a_probe_whose_layers_are_unknown_is_not_answered() {
    let mut node = node();
    let known = probe(&mut node, 1, Some(vec![2]));
    probe(&mut node, 2, None);
    assert_eq!(beat(&mut node).expect("a report").stamp, known);
}

#[test]
fn reports_are_rare_while_nothing_is_watched() {
    let mut node = node();
    assert_eq!(answer(&mut node, 1, Some(vec![])).pgs, []);
    probe(&mut node, 1, None);
    assert_eq!((0..5).filter_map(|_| beat(&mut node)).count(), 1);
}
