//! A peer that answers hellos over a path that loses all else (N6).

use crate::support::MIB;
use crate::support::node::{Node, PG, chunk};
use ashlar_types::OsdId;
use ashlar_types::control::ControlRequest;
use ashlar_wire::IoKind;

const PEER: OsdId = OsdId(8);

fn behind_a_bad_path() -> Node {
    let mut node = Node::new(32 * MIB);
    node.lead(1, &[7, 8, 9], &[7, 8, 9], 2);
    node.pass(3000);
    node.script = Box::new(|osd, _| (osd == PEER).then(Vec::new));
    node.ask(PG, chunk(0), IoKind::Write, 0..1, 1);
    node.pass(8000);
    node
}

/// Whether the peer is reported as unreachable meanwhile, and whether large packets are blamed.
fn reports(node: &mut Node, millis: u64) -> (bool, bool) {
    node.controls.clear();
    node.pass(millis);
    let is_cut = |request: &ControlRequest| match request {
        ControlRequest::PeersFailing { unreachable, .. } => *unreachable == [PEER],
        _ => false,
    };
    let drops = |request: &ControlRequest| match request {
        ControlRequest::PathReport(report) => report.drops_large_packets == [PEER],
        _ => false,
    };
    (node.controls.iter().any(is_cut), node.controls.iter().any(drops))
}

#[test]
fn a_peer_stays_unreachable_until_probes_come_back() {
    let mut node = behind_a_bad_path();
    for _ in 0..5 {
        assert_eq!(reports(&mut node, 2500), (true, true));
    }
    node.script = Box::new(|_, _| None);
    node.pass(4000);
    assert_eq!(reports(&mut node, 2500), (false, false));
}
