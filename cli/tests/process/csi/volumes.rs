//! Creating, listing, expanding and deleting volumes.

use super::cloud::{Cloud, id};
use super::plugin::*;
use ashlar_csi::proto::*;
use ashlar_test_kit::{kill, wait_until};
use serde_json::{Value, json};
use std::time::Duration;
use tonic::Code::*;

fn sized(required: i64, limit: i64) -> CreateVolumeRequest {
    CreateVolumeRequest { capacity_range: range(required, limit), ..claim("a") }
}

fn with(key: &str, value: &str) -> CreateVolumeRequest {
    CreateVolumeRequest { parameters: map(key, value), ..claim("a") }
}

fn used_as(capability: VolumeCapability) -> CreateVolumeRequest {
    CreateVolumeRequest { volume_capabilities: vec![capability], ..claim("a") }
}

fn in_zones(zones: &[&str]) -> CreateVolumeRequest {
    let requisite = zones.iter().copied().map(Topology::of_zone).collect();
    CreateVolumeRequest {
        accessibility_requirements: Some(TopologyRequirement { requisite, preferred: vec![] }),
        ..claim("a")
    }
}

#[test]
fn bad_requests_get_the_specified_codes_and_create_nothing() {
    let cloud = Cloud::up("1");
    cloud.set_quotas(json!({"gigabytes": 5, "per_volume_gigabytes": 8}));
    cloud.add_type("nowhere", json!({"volume_backend_name": "none"}));
    let encryption =
        json!({"provider": "luks", "control_location": "front-end", "cipher": "aes-xts-plain64", "key_size": 256});
    cloud.admin(
        &format!("POST /v3/types/{}/encryption", cloud.add_type("luks", json!({}))),
        json!({"encryption": encryption}),
    );
    let plugin = cloud.plugin();
    let ntfs = Some(MountVolume { fs_type: "ntfs".into(), mount_flags: vec![] });
    for (request, expected) in [
        (claim(""), InvalidArgument),
        (claim(&"x".repeat(129)), InvalidArgument),
        (CreateVolumeRequest { volume_capabilities: vec![], ..claim("a") }, InvalidArgument),
        (CreateVolumeRequest { mutable_parameters: map("iops", "1"), ..claim("a") }, InvalidArgument),
        (used_as(VolumeCapability::default()), InvalidArgument),
        (used_as(block(Mode::MultiNodeMultiWriter)), InvalidArgument),
        (used_as(VolumeCapability { block: None, mount: ntfs, ..block(Mode::SingleNodeWriter) }), InvalidArgument),
        (with("tpye", "fast"), InvalidArgument),
        (with("encrypted", "yes"), InvalidArgument),
        (with("type", "unknown"), InvalidArgument),
        (with("type", "luks"), InvalidArgument),
        (with("type", "nowhere"), ResourceExhausted),
        (sized(-1, 0), InvalidArgument),
        (sized(2 * GIB, GIB), InvalidArgument),
        (sized(1, 4096), OutOfRange),
        (sized(i64::MAX, 0), OutOfRange),
        (sized(9 * GIB, 0), OutOfRange),
        (sized(6 * GIB, 0), ResourceExhausted),
        (in_zones(&["moon"]), ResourceExhausted),
        (from_snapshot("a", ABSENT), NotFound),
        (from_volume("a", "detail"), NotFound),
    ] {
        assert_eq!(code(plugin.create(request.clone())), expected, "{request:?}");
    }
    cloud.assert_empty();

    let mut request = in_zones(&["moon", "nova"]);
    let claim = [("csi.storage.k8s.io/pvc/namespace", "shop"), ("csi.storage.k8s.io/pvc/name", "db")];
    request.parameters.extend(claim.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let volume = plugin.create(request).unwrap();
    assert!(cloud.cluster.ok(&["volume", "list"]).contains("/shop/db "));
    assert_eq!(volume.accessible_topology, [Topology::of_zone("nova")]);
    assert_eq!(plugin.create(with("csi.storage.k8s.io/pvc/name", "db")).unwrap(), volume);
    for request in [
        sized(2 * GIB, 0),
        with("type", "nowhere"),
        with("encrypted", "true"),
        in_zones(&["moon"]),
        from_volume("a", ABSENT),
        used_as(block(Mode::MultiNodeMultiWriter)),
    ] {
        assert_eq!(code(plugin.create(request.clone())), AlreadyExists, "{request:?}");
    }
    let id = &volume.volume_id;
    assert_eq!([GIB + 1, GIB].map(|bytes| plugin.expand(id, range(bytes, 0)).unwrap()), [2 * GIB; 2]);
    let refused = [None, range(GIB, GIB), range(6 * GIB, 0)].map(|range| code(plugin.expand(id, range)));
    assert_eq!(refused, [InvalidArgument, OutOfRange, OutOfRange]);
    assert_eq!(code(plugin.expand(ABSENT, range(GIB, 0))), NotFound);
    for (mode, is_confirmed) in [(Mode::SingleNodeSingleWriter, true), (Mode::MultiNodeMultiWriter, false)] {
        let request = ValidateVolumeCapabilitiesRequest {
            volume_id: id.clone(),
            volume_capabilities: vec![block(mode)],
            ..Default::default()
        };
        let response = plugin.controller(async |c| c.validate_volume_capabilities(request).await).unwrap();
        assert_eq!(response.confirmed.is_some(), is_confirmed);
    }
    assert_eq!(["", "none", id, id].map(|id| code(plugin.delete(id))), [InvalidArgument, Ok, Ok, Ok]);
    cloud.assert_empty();

    kill(cloud.cluster.pid("api").unwrap());
    assert_eq!([code(plugin.delete(id)), code(plugin.unpublish(id, NODE_A))], [Unavailable; 2]);
}

#[test]
fn a_storage_class_encrypts_new_volumes_and_clones_of_plain_ones() {
    let cloud = Cloud::up("1");
    let plugin = cloud.plugin();
    let is_encrypted = |id: &str| cloud.cluster.json(&["volume", "show", &format!("volume-{id}")])["encrypted"] == true;
    let plain = plugin.volume(with("encrypted", "false"));
    assert!(!is_encrypted(&plain));
    for request in [claim("b"), from_volume("c", &plain)] {
        let request = CreateVolumeRequest { parameters: map("encrypted", "true"), ..request };
        let id = plugin.volume(request.clone());
        assert!(is_encrypted(&id) && plugin.volume(request) == id);
    }
}

#[test]
fn a_failed_expansion_is_final_and_leaves_the_volume_usable() {
    let cloud = Cloud::up("1");
    cloud.add_type("small", json!({"provisioning:max_vol_size": "500"}));
    let plugin = cloud.plugin();
    let id = plugin.volume(with("type", "small"));
    let status = || cloud.admin(&format!("GET /v3/volumes/{id}"), Value::Null)["volume"]["status"].clone();
    assert_eq!(code(plugin.expand(&id, range(501 * GIB, 0))), OutOfRange);
    plugin.publish(&id, NODE_A).unwrap();
    cloud.cluster.ok(&["pool", "set", "default", "--over-commit", "10"]);
    assert_eq!(code(plugin.expand(&id, range(500 * GIB, 0))), OutOfRange);
    assert_eq!(status(), "in-use");
    plugin.unpublish(&id, NODE_A).unwrap();

    // A controller that is killed during an expansion leaves this status.
    let reset = json!({"os-reset_status": {"status": "error_extending"}});
    let fail = || cloud.admin(&format!("POST /v3/volumes/{id}/action"), reset.clone());
    fail();
    assert_eq!(plugin.expand(&id, range(2 * GIB, 0)).unwrap(), 2 * GIB);
    fail();
    plugin.snapshot("s", &id).unwrap();
    fail();
    plugin.snapshot_group("g", &[&id]).unwrap();
    fail();
    plugin.volume(from_volume("b", &id));
    fail();
    plugin.publish(&id, NODE_B).unwrap();
    assert_eq!(status(), "in-use");
}

#[test]
fn lists_are_paged_and_confined_to_the_project() {
    let cloud = Cloud::up("1");
    let foreign = id(&cloud.admin("POST /v3/volumes", json!({"volume": {"size": 1, "name": "a"}}))["volume"]);
    let plugin = cloud.plugin();
    assert_eq!(code(plugin.get(&foreign)), NotFound);
    let names = ["a", " a", "ü &b=%+", "123", "'q'", &"x".repeat(128)];
    let mut ids = names.map(|name| plugin.volume(claim(name)));
    assert_eq!(names.map(|name| plugin.volume(claim(name))), ids);
    ids.sort();
    let list = |token: &str| {
        let request = ListVolumesRequest { max_entries: 3, starting_token: token.into() };
        plugin.controller(async |c| c.list_volumes(request).await)
    };
    assert_eq!(code(list("invalid-token")), Aborted);
    let first = list("").unwrap();
    plugin.delete(&ids[3]).unwrap();
    let second = list(&first.next_token).unwrap();
    assert_eq!(second.next_token, "");
    let listed = first.entries.into_iter().chain(second.entries).map(|entry| entry.volume.unwrap().volume_id);
    assert_eq!(Vec::from_iter(listed), [&ids[..3], &ids[4..]].concat());
}

#[test]
fn the_type_decides_qos_and_capacity_and_a_failed_volume_is_kept() {
    let cloud = Cloud::up("1");
    let gold = cloud.add_type("gold", json!({}));
    let qos = cloud.admin("POST /v3/qos-specs", json!({"qos_specs": {"name": "gold", "total_iops_sec": "54321"}}));
    cloud.admin(&format!("GET /v3/qos-specs/{}/associate?vol_type_id={gold}", id(&qos["qos_specs"])), Value::Null);
    cloud.set_quotas(json!({"gigabytes": 10, "gigabytes_gold": 4}));
    let plugin = cloud.plugin();
    let id = plugin.volume(with("type", "gold"));
    wait_until("no limit", Duration::from_secs(60), || {
        let shown = cloud.cluster.json(&["qos", "show", &format!("volume-{id}")]).to_string();
        shown.contains(":54321").then_some(()).ok_or(shown)
    });
    for (name, zone, gib) in [("gold", "nova", 3), ("__DEFAULT__", "nova", 9), ("gold", "moon", 0)] {
        let request = GetCapacityRequest {
            parameters: map("type", name),
            accessible_topology: Some(Topology::of_zone(zone)),
            volume_capabilities: vec![block(Mode::Unknown)],
        };
        assert_eq!(plugin.controller(async |c| c.get_capacity(request).await).unwrap().available_capacity, gib * GIB);
    }
    let is_abnormal = || plugin.get(&id).unwrap().status.unwrap().volume_condition.unwrap().abnormal;
    assert!(!is_abnormal());
    cloud.admin(&format!("POST /v3/volumes/{id}/action"), json!({"os-reset_status": {"status": "error"}}));
    assert_eq!(plugin.volume(with("type", "gold")), id);
    assert!(is_abnormal());
}
