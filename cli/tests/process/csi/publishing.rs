//! Which nodes can write to a volume.

use super::cloud::Cloud;
use super::initiator::Initiator;
use super::plugin::*;
use ashlar_csi::proto::{CreateVolumeRequest, Mode};
use serde_json::json;
use tonic::Code::*;

#[test]
fn a_fenced_node_cannot_write_on_any_path_even_when_the_volume_returns_to_it() {
    let cloud = Cloud::up("2");
    let plugin = cloud.plugin();
    let id = plugin.volume(claim("a"));
    let old = plugin.publish(&id, NODE_A).unwrap();
    assert_eq!(plugin.publish(&id, NODE_A).unwrap().chap_secret, old.chap_secret);
    let refusal = plugin.publish(&id, NODE_B).unwrap_err();
    assert!(refusal.code() == FailedPrecondition && refusal.message().contains(NODE_A), "{refusal}");
    plugin.unpublish(&id, NODE_B).unwrap();
    let mut paths = [0, 1].map(|path| Initiator::log_in(&old, path).unwrap());
    paths.iter_mut().for_each(|path| path.write(1));
    let late_writes = paths.each_mut().map(|path| path.begin_write(3));

    plugin.unpublish(&id, NODE_A).unwrap();
    let mut successor = Initiator::open(&plugin.publish(&id, NODE_B).unwrap());
    assert_eq!(successor.read(), 1);
    successor.write(2);
    assert_eq!(late_writes.map(|finish| finish()), [false; 2]);
    assert!(!paths.iter_mut().any(|path| path.can_write(3)));
    plugin.unpublish(&id, NODE_A).unwrap();
    assert_eq!(successor.read(), 2);

    plugin.unpublish(&id, NODE_B).unwrap();
    let new = plugin.publish(&id, NODE_A).unwrap();
    assert!((0..2).all(|path| Initiator::log_in(&old, path).is_err()));
    assert_eq!(Initiator::open(&new).read(), 2);
}

#[test]
fn a_class_selects_nvme_and_a_returning_node_gets_a_new_secret() {
    let cloud = Cloud::up("1");
    let plugin = cloud.plugin();
    let class = |protocol| CreateVolumeRequest { parameters: map("protocol", protocol), ..claim("a") };
    let id = plugin.volume(class("nvme"));
    assert_eq!(["fc", "iscsi"].map(|other| code(plugin.create(class(other)))), [InvalidArgument, AlreadyExists]);
    let old = plugin.publish(&id, NODE_A).unwrap();
    assert!(old.target.is_nvme() && old.chap_user.ends_with(NODE_A) && old.chap_secret.starts_with("DHHC-1:"));
    assert_eq!(plugin.publish(&id, NODE_A).unwrap().chap_secret, old.chap_secret);
    assert_eq!(code(plugin.publish(&id, NODE_B)), FailedPrecondition);
    plugin.unpublish(&id, NODE_A).unwrap();
    assert_ne!(plugin.publish(&id, NODE_A).unwrap().chap_secret, old.chap_secret);
}

#[test]
fn a_node_with_a_gateway_gets_the_volume_there_unless_it_needs_the_network() {
    let cloud = Cloud::up("2");
    cloud.add_type("shared", json!({"multiattach": "<is> True"}));
    cloud.add_type("iscsi", json!({"storage_protocol": "iSCSI"}));
    let (plugin, node) = (cloud.plugin(), format!("{NODE_A}/gateway.2"));
    let id = plugin.volume(claim("a"));
    let first = plugin.publish(&id, &node).unwrap().target;
    let attachments = || cloud.cluster.json(&["volume", "show", &first.name])["attachments"].clone();
    assert_eq!(first.local.as_ref().unwrap().ublk_gateway, "gateway.2");
    assert_eq!((&attachments()[0]["gateway"], &attachments()[0]["allow"]), (&json!("gateway.2"), &json!(["uid:0"])));
    assert_eq!(plugin.get(&id).unwrap().status.unwrap().published_node_ids, [node.as_str()]);
    assert_eq!(code(plugin.publish(&id, NODE_B)), FailedPrecondition);
    let other = json!({"os-initialize_connection": {"connector": {"host": "b", "initiator": NODE_B}}});
    let (status, refusal) = cloud.ask(&format!("POST /v3/volumes/{id}/action"), other);
    assert!(status == 400 && refusal.to_string().contains("ublk device must be the only one"), "{refusal}");

    // The node is the same after it has lost its gateway.
    assert_eq!(plugin.publish(&id, NODE_A).unwrap().target, first);
    plugin.unpublish(&id, NODE_A).unwrap();
    assert_eq!(attachments(), json!([]));
    assert_ne!(plugin.publish(&id, &node).unwrap().target, first, "a fenced device must not continue");
    plugin.unpublish(&id, &node).unwrap();

    let with = |name, key, value| plugin.volume(CreateVolumeRequest { parameters: map(key, value), ..claim(name) });
    for (id, node) in [
        (id, &format!("{NODE_A}/unknown")),
        (with("b", "protocol", "iscsi"), &node),
        (with("c", "type", "shared"), &node),
        (with("d", "type", "iscsi"), &node),
    ] {
        let connection = plugin.publish(&id, node).unwrap();
        assert_eq!((&connection.target.local, connection.chap_user.as_str()), (&None, NODE_A));
        Initiator::open(&connection).write(1);
    }
}

#[test]
fn a_404_from_a_proxy_is_neither_a_fence_nor_a_deletion() {
    let cloud = Cloud::up("1");
    let id = cloud.plugin().volume(claim("a"));
    let plugin = cloud.plugin_through(&super::proxy::start_without_route());
    assert_eq!([plugin.unpublish(&id, NODE_A), plugin.delete(&id)].map(code), [Unavailable; 2]);
}

#[test]
fn access_modes_are_enforced() {
    let cloud = Cloud::up("1");
    cloud.add_type("shared", json!({"multiattach": "<is> True"}));
    let plugin = cloud.plugin();
    let id = plugin.volume(CreateVolumeRequest { parameters: map("type", "shared"), ..claim("a") });
    let share = |node| Initiator::open(&plugin.publish_as(&id, node, Mode::MultiNodeMultiWriter, false).unwrap());
    let [mut a, mut b] = [NODE_A, NODE_B].map(share);
    a.write(1);
    plugin.unpublish(&id, NODE_A).unwrap();
    assert!(!a.can_write(2));
    assert_eq!(b.read(), 1);
    b.write(3);
    assert_eq!(plugin.get(&id).unwrap().status.unwrap().published_node_ids, [NODE_B]);
    assert_eq!(code(plugin.publish(&id, NODE_A)), FailedPrecondition);
    assert_eq!(code(plugin.delete(&id)), FailedPrecondition);

    plugin.unpublish(&id, "").unwrap();
    let mut reader = Initiator::open(&plugin.publish_as(&id, NODE_A, Mode::SingleNodeWriter, true).unwrap());
    assert!(!reader.can_write(4));
    assert_eq!(reader.read(), 3);
    for (volume, node, expected) in [
        (&*id, NODE_A, AlreadyExists),
        (&id, "unknown", NotFound),
        (&id, "", InvalidArgument),
        (ABSENT, NODE_A, NotFound),
        ("", NODE_A, InvalidArgument),
    ] {
        assert_eq!(code(plugin.publish(volume, node)), expected, "{volume} {node}");
    }
    assert_eq!(["", ABSENT].map(|id| code(plugin.unpublish(id, NODE_A))), [InvalidArgument, Ok]);
    assert_eq!(cloud.count("attachments"), 1);
}
