//! Snapshots, group snapshots and clones.

use super::cloud::Cloud;
use super::initiator::Initiator;
use super::plugin::*;
use ashlar_csi::proto::*;
use serde_json::json;
use tonic::Code::*;

/// The first byte of a volume that is created for this.
fn content(plugin: &Plugin, request: CreateVolumeRequest) -> u8 {
    let volume = plugin.create(request.clone()).unwrap();
    assert_eq!(volume.content_source, request.volume_content_source);
    let id = plugin.volume(request);
    assert_eq!(id, volume.volume_id);
    let byte = Initiator::open(&plugin.publish(&id, NODE_B).unwrap()).read();
    plugin.unpublish(&id, NODE_B).and_then(|_| plugin.delete(&id)).unwrap();
    byte
}

#[test]
fn snapshots_and_clones_hold_the_data_of_their_moment() {
    let cloud = Cloud::up("1");
    let plugin = cloud.plugin();
    let id = plugin.volume(CreateVolumeRequest { capacity_range: range(2 * GIB, 0), ..claim("a") });
    let mut node = Initiator::open(&plugin.publish(&id, NODE_A).unwrap());
    node.write(1);
    let snapshot = plugin.snapshot("s", &id).unwrap();
    node.write(2);
    assert!(snapshot.ready_to_use && snapshot.size_bytes == 2 * GIB);
    assert_eq!(plugin.snapshot("s", &id).unwrap(), snapshot);
    let snapshot = &snapshot.snapshot_id;
    let restore = |bytes| CreateVolumeRequest { capacity_range: range(bytes, 0), ..from_snapshot("b", snapshot) };
    assert_eq!(code(plugin.create(restore(GIB))), OutOfRange);
    assert_eq!(content(&plugin, restore(3 * GIB)), 1);
    assert_eq!(content(&plugin, from_volume("c", &id)), 2);

    assert_eq!(
        ["s", "t", ""].map(|name| code(plugin.snapshot(name, ABSENT))),
        [AlreadyExists, NotFound, InvalidArgument]
    );
    for (by_id, by_source, count) in [("", "", 1), (snapshot, "", 1), ("", &id, 1), ("none", "", 0), ("", "none", 0)] {
        let request = ListSnapshotsRequest {
            snapshot_id: by_id.into(),
            source_volume_id: by_source.into(),
            ..Default::default()
        };
        assert_eq!(plugin.controller(async |c| c.list_snapshots(request).await).unwrap().entries.len(), count);
    }
    plugin.unpublish(&id, NODE_A).unwrap();
    assert_eq!(code(plugin.delete(&id)), FailedPrecondition);
    assert_eq!(
        ["", "none", snapshot, snapshot].map(|id| code(plugin.delete_snapshot(id))),
        [InvalidArgument, Ok, Ok, Ok]
    );
    plugin.delete(&id).unwrap();
    cloud.assert_empty();
}

#[test]
fn group_snapshots_can_overlap_and_share_one_group() {
    let cloud = Cloud::up("1");
    cloud.set_quotas(json!({"groups": 1, "snapshots": 4}));
    let plugin = cloud.plugin();
    let [a, b, c] = ["a", "b", "c"].map(|name| plugin.volume(claim(name)));
    let mut node = Initiator::open(&plugin.publish(&a, NODE_A).unwrap());
    node.write(1);
    let first = plugin.snapshot_group("first", &[&a, &b]).unwrap();
    node.write(2);
    let second = plugin.snapshot_group("second", &[&a, &c]).unwrap();
    assert_eq!(plugin.snapshot_group("first", &[&b, &a]).unwrap(), first);
    assert_eq!(code(plugin.snapshot_group("first", &[&a])), AlreadyExists);
    assert_eq!(code(plugin.snapshot_group("third", &[])), InvalidArgument);
    assert_eq!(code(plugin.snapshot_group("third", &[&a, ABSENT])), NotFound);
    assert_eq!(code(plugin.snapshot_group("third", &[&a])), FailedPrecondition);
    assert_eq!(code(plugin.snapshot("single", &a)), FailedPrecondition);
    let mismatch = VolumeGroupSnapshot { snapshots: second.snapshots.clone(), ..first.clone() };
    assert_eq!(code(plugin.delete_group(&mismatch)), InvalidArgument);
    for (group, byte) in [(&first, 1), (&second, 2)] {
        assert_eq!(plugin.get_group(group).unwrap().group_snapshot.as_ref(), Some(group));
        let part = &group.snapshots.iter().find(|part| part.source_volume_id == a).unwrap().snapshot_id;
        assert_eq!(code(plugin.delete_snapshot(part)), InvalidArgument);
        assert_eq!(content(&plugin, from_snapshot("restored", part)), byte);
        plugin.delete_group(group).unwrap();
        assert_eq!(code(plugin.get_group(group)), NotFound);
    }
    assert_eq!(cloud.count("groups"), 0);
}
