use super::*;
use ashlar_types::KeyNumber;
use ashlar_types::capability::{Capability, DataPath, Secret, Signature};
use ashlar_wire::Kind;

const READ: BlockOp = BlockOp::Read { offset: 0, len: 1 };

fn signed_by(key: u64) -> AttachGrant {
    let signature = Signature { key: KeyNumber(key), tag: Secret([1; 32]) };
    let capability = Capability { layers_only: false, session: signature, stack: signature };
    AttachGrant { capability: Some(Box::new(capability)), ..grant(MIB) }
}

fn rotated_to(key: u64) -> ClientEvent {
    let data_path = DataPath { key: Some(KeyNumber(key)), ..DataPath::default() };
    ClientEvent::View(Arc::new(ClusterView { data_path, ..view(10 + key, 1, 1, Some(0)) }))
}

/// With a capability of key 1 and a read that waits for its connection.
fn dialing() -> Rig {
    let mut rig = Rig::new(signed_by(1), ClientLimits::default());
    rig.step(rotated_to(1));
    rig.submit(1, READ);
    rig
}

#[test]
fn a_capability_is_renewed_on_the_open_connection_some_time_after_a_rotation() {
    let mut rig = dialing();
    rig.welcome(0);
    let read = rig.sent().remove(0);
    rig.reply(0, ok(&read));
    rig.step(rotated_to(2));
    assert_eq!(rig.stacks_wanted, 0, "not all sessions at once");
    let latest = rig.now + ClientLimits::default().renewal_spread;
    // The first questions get no answer.
    while rig.stacks_wanted < 3 {
        rig.sleep();
        assert!(rig.now <= latest);
    }
    rig.step(signed_by(2).into());
    assert_eq!(rig.signed, [(Kind::SignedHello, 1), (Kind::SignedStack, 1), (Kind::Renew, 2)]);
    rig.sleep();
    assert_eq!((rig.stacks_wanted, rig.wake, rig.links.len()), (3, None, 0));
}

#[test]
fn a_refused_capability_is_replaced_at_once_and_no_request_fails() {
    for status in [HelloStatus::Expired, HelloStatus::Denied] {
        let mut rig = dialing();
        rig.step(ClientEvent::LinkUp(OsdId(0)));
        rig.hello_reply(OsdId(0), status);
        assert_eq!((rig.stacks_wanted, rig.completed.len()), (1, 0));
        rig.step(signed_by(3).into());
        rig.sleep();
        rig.welcome(0);
        assert_eq!(rig.signed[1..], [(Kind::SignedHello, 3), (Kind::SignedStack, 3)]);
        assert_eq!(rig.sent().len(), 1);
    }
}

#[test]
fn an_unsigned_session_asks_for_a_capability_when_the_cluster_has_keys() {
    let mut rig = Rig::connected(MIB);
    rig.step(rotated_to(1));
    assert_eq!(rig.stacks_wanted, 1);
}

#[test]
fn a_renewal_behind_a_merge_tells_the_shorter_stack_and_asks_for_layers_anew() {
    let before = AttachGrant { layers: [7, 6, 5].map(LayerId).into(), ..signed_by(1) };
    let mut rig = Rig::new(before, ClientLimits::default());
    rig.step(rotated_to(1));
    rig.submit(1, BlockOp::Layers { offset: 0, len: 4096, with_base: false, above: None });
    rig.welcome(0);
    rig.step(AttachGrant { layers: [7, 5].map(LayerId).into(), ..signed_by(2) }.into());
    assert_eq!(rig.stacks[1].1.layers, [7, 5].map(LayerId));
    assert_ne!(rig.layers[0].1.op, rig.layers[1].1.op, "place 1 in the first answer would be layer 6");
    assert_eq!(rig.client.unanswered().count(), 1);
}
