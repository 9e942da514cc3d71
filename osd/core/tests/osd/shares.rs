//! Two volumes at an OSD whose disk has more to do than it can.

use crate::support::MIB;
use crate::support::node::{CLUSTER, ME, Node, PG, in_layer};
use ashlar_osd_core::{ConnId, Event};
use ashlar_types::qos::Share;
use ashlar_types::{AttachmentId, Duration, Generation, LayerId, OpId, OpNumber, SessionId, StackRevision, VolumeId};
use ashlar_wire::{ClientHello, Hello, IoKind, IoRequest, IoStatus, Message, PeerHello, STACKS_KEPT, Stack};
use std::collections::BTreeMap;

/// Of each volume, connection, session and layer have its number.
const VOLUMES: [u64; 2] = [21, 22];

struct Two {
    node: Node,
    last_op: u64,
    /// With their volumes.
    unanswered: BTreeMap<OpNumber, u64>,
}

impl Two {
    fn new(weights: [u32; 2]) -> Two {
        let mut two = Two { node: Node::new(64 * MIB), last_op: 0, unanswered: BTreeMap::new() };
        two.node.lead(1, &[7], &[7], 1);
        for volume in VOLUMES {
            two.connect(ConnId(volume), volume, 1);
            two.ask(ConnId(volume), volume, IoKind::Write, 0..64);
            two.node.pass(10);
        }
        two.collect();
        let share = |(volume, weight)| (VolumeId(volume), (PG.pool, Share { weight, reserved_iops: 0 }));
        let shares = VOLUMES.into_iter().zip(weights).filter(|(_, weight)| *weight != Share::WEIGHT_DEFAULT);
        two.node.change_view(|view| view.shares = Some(shares.map(share).collect()));
        two
    }

    fn connect(&mut self, conn: ConnId, volume: u64, connection: u64) {
        let (session, attachment, generation) = (SessionId(volume), AttachmentId(1), Generation(1));
        let client = ClientHello { session, volume: VolumeId(volume), attachment, generation, read_only: false };
        let hello = Hello { cluster: CLUSTER, to: ME, from: PeerHello::Client(client), connection };
        self.node.step(Event::Received(conn, Message::Hello(hello)));
        self.name_stack(conn, volume, 1);
    }

    fn name_stack(&mut self, conn: ConnId, volume: u64, revision: u32) {
        let stack = Stack { revision: StackRevision(revision), layers: vec![LayerId(volume)] };
        self.node.step(Event::Received(conn, Message::Stack(stack)));
    }

    fn ask(&mut self, conn: ConnId, volume: u64, kind: IoKind, blocks: std::ops::Range<u32>) -> IoRequest {
        self.last_op += 1;
        let number = OpNumber(self.last_op);
        self.unanswered.insert(number, volume);
        let request = IoRequest {
            op: OpId { session: SessionId(volume), number },
            lowest_unanswered: self.unanswered.keys().next().copied().unwrap_or(number),
            volume: VolumeId(volume),
            ..self.node.request_as(number, PG, in_layer(volume), kind, blocks.start * 4096..blocks.end * 4096, 1)
        };
        self.node.step(Event::Received(conn, Message::IoRequest(request.clone())));
        request
    }

    /// The volumes of the requests that were answered.
    fn collect(&mut self) -> Vec<u64> {
        self.node.payloads.clear();
        let answers = std::mem::take(&mut self.node.answers);
        assert!(answers.values().all(|status| *status == IoStatus::Ok), "{answers:?}");
        answers.keys().map(|number| self.unanswered.remove(number).expect("answered once")).collect()
    }

    /// Each keeps 32 requests in flight; the disk takes 100 µs for each operation. How many of 4,000 answers the second gets.
    fn saturate(&mut self, kind: IoKind) -> usize {
        let mut done = Vec::new();
        while done.len() < 4000 {
            for volume in VOLUMES {
                for _ in self.unanswered.values().filter(|of| **of == volume).count()..32 {
                    let block = (self.last_op % 61) as u32;
                    self.ask(ConnId(volume), volume, kind, block..block + 1);
                }
            }
            self.node.now = self.node.now + Duration(100);
            let next = self.node.disk.pending().next().map(|(io, _)| io);
            let event = next.map_or(Event::Timer, |io| Event::Disk(io, self.node.disk.complete(io)));
            self.node.step(event);
            done.extend(self.collect());
        }
        done.iter().filter(|volume| **volume == VOLUMES[1]).count()
    }

    /// More writes than are served at a time, so that the last ones wait.
    fn crowd(&mut self) -> Vec<IoRequest> {
        self.ask(ConnId(VOLUMES[1]), VOLUMES[1], IoKind::Read, 0..1);
        (0..40).map(|block| self.ask(ConnId(VOLUMES[0]), VOLUMES[0], IoKind::Write, block..block + 1)).collect()
    }
}

#[test]
fn weights_of_one_and_three_divide_a_saturated_osd_so() {
    for kind in [IoKind::Read, IoKind::Write] {
        for (weights, expected) in [([1000, 3000], 3.0), ([1000, 1000], 1.0)] {
            let second = Two::new(weights).saturate(kind) as f64;
            let ratio = second / (4000.0 - second);
            assert!((ratio / expected - 1.0).abs() <= 0.1, "{kind:?} with {weights:?}: 1 to {ratio:.2}");
        }
    }
}

#[test]
fn writes_that_wait_when_their_connection_is_replaced_are_done_once() {
    let (mut two, volume) = (Two::new([1000, 3000]), VOLUMES[0]);
    let before = two.node.versions(in_layer(volume)).seq().0;
    let writes = two.crowd();
    two.connect(ConnId(30), volume, 2);
    writes.into_iter().for_each(|write| two.node.step(Event::Received(ConnId(30), Message::IoRequest(write))));
    two.node.pass(100);
    two.collect();
    assert_eq!(two.unanswered, BTreeMap::new());
    assert_eq!(two.node.versions(in_layer(volume)).seq().0, before + 40, "R10");
}

#[test]
fn newer_stacks_do_not_overtake_requests_that_wait() {
    let (mut two, volume) = (Two::new([1000, 3000]), VOLUMES[0]);
    two.crowd();
    (2..).take(STACKS_KEPT).for_each(|revision| two.name_stack(ConnId(volume), volume, revision));
    two.node.pass(100);
    assert_eq!(two.collect().len(), 41);
}
