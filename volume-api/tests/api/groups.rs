use crate::support::resources::id_of;
use crate::support::{ADMIN, Cloud, MEMBER, READER, STRANGER};
use serde_json::{Value, json};

const DEFAULT_TYPE: &str = "__DEFAULT__";

pub async fn group(cloud: &Cloud) -> String {
    let body =
        json!({"group_type": {"name": "together", "group_specs": {"consistent_group_snapshot_enabled": "<is> True"}}});
    // There may be one from another group.
    cloud.call(ADMIN, "POST /v3/group_types", body).await;
    cloud.add("group", json!({"name": "db", "group_type": "together", "volume_types": [DEFAULT_TYPE]})).await
}

pub async fn volume_in(cloud: &Cloud, group: &str) -> String {
    let body = json!({"volume": {"size": 1, "volume_type": DEFAULT_TYPE, "group_id": group}});
    let made = cloud.expect(202, MEMBER, "POST /v3/volumes", body).await;
    assert_eq!(made["volume"]["group_id"], group);
    id_of(&made, "volume")
}

async fn until_gone(cloud: &Cloud, path: &str) {
    for _ in 0..1000 {
        if cloud.call(MEMBER, path, Value::Null).await.code == 404 {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    panic!("{path} stays");
}

#[tokio::test]
async fn volumes_are_made_in_groups_added_and_removed() {
    let cloud = Cloud::new();
    let group = group(&cloud).await;
    let first = volume_in(&cloud, &group).await;
    let path = format!("/v3/groups/{group}");
    let shown = cloud.expect(200, READER, &format!("GET {path}?list_volume=true"), Value::Null).await;
    assert_eq!((&shown["group"]["status"], &shown["group"]["volumes"]), (&json!("available"), &json!([first])));
    cloud.expect(404, STRANGER, &format!("GET {path}"), Value::Null).await;
    cloud.expect(404, READER, &format!("GET {path} 3.12"), Value::Null).await;
    // It belongs to a group, so it goes with that or not at all.
    cloud.expect(400, MEMBER, &format!("DELETE /v3/volumes/{first}"), Value::Null).await;

    let second = cloud.add("volume", json!({"size": 1})).await;
    let update = json!({"group": {"name": "db2", "add_volumes": second, "remove_volumes": first}});
    cloud.expect(403, READER, &format!("PUT {path}"), update.clone()).await;
    cloud.expect(202, MEMBER, &format!("PUT {path}"), update.clone()).await;
    // The first isn't there any more.
    cloud.expect(400, MEMBER, &format!("PUT {path}"), update).await;
    let list = cloud.expect(200, MEMBER, "GET /v3/groups/detail?list_volume=True&name=db2", Value::Null).await;
    assert_eq!(list["groups"][0]["volumes"], json!([second]));
    cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{first}"), Value::Null).await;
}

#[tokio::test]
async fn a_group_is_deleted_with_its_volumes_if_that_is_asked_for() {
    let cloud = Cloud::new();
    let group = group(&cloud).await;
    let volume = volume_in(&cloud, &group).await;
    let action = format!("POST /v3/groups/{group}/action");
    cloud.expect(400, MEMBER, &action, json!({"delete": {}})).await;
    cloud.expect(404, STRANGER, &action, json!({"delete": {"delete-volumes": true}})).await;
    cloud.expect(202, MEMBER, &action, json!({"delete": {"delete-volumes": true}})).await;
    until_gone(&cloud, &format!("GET /v3/groups/{group}")).await;
    cloud.expect(404, MEMBER, &format!("GET /v3/volumes/{volume}"), Value::Null).await;
    let types = cloud.expect(200, ADMIN, "GET /v3/group_types", Value::Null).await;
    let group_type = types["group_types"][0]["id"].as_str().expect("an id");
    cloud.expect(202, ADMIN, &format!("DELETE /v3/group_types/{group_type}"), Value::Null).await;
}

#[tokio::test]
async fn a_group_snapshot_has_a_snapshot_of_each_volume_and_goes_whole() {
    let cloud = Cloud::new();
    let group = group(&cloud).await;
    for _ in 0..2 {
        volume_in(&cloud, &group).await;
    }
    let snapshot = cloud.add_until("available", "group_snapshot", json!({"group_id": group, "name": "night"})).await;
    let parts = cloud.expect(200, MEMBER, "GET /v3/snapshots/detail", Value::Null).await;
    let parts = parts["snapshots"].as_array().expect("a list").clone();
    assert_eq!(parts.iter().map(|part| part["status"].clone()).collect::<Vec<_>>(), ["available", "available"]);
    let part = parts[0]["id"].as_str().expect("an id");
    cloud.expect(400, MEMBER, &format!("DELETE /v3/snapshots/{part}"), Value::Null).await;
    let delete_group = json!({"delete": {"delete-volumes": true}});
    cloud.expect(400, MEMBER, &format!("POST /v3/groups/{group}/action"), delete_group).await;

    let path = format!("/v3/group_snapshots/{snapshot}");
    cloud.expect(404, STRANGER, &format!("DELETE {path}"), Value::Null).await;
    cloud.expect(202, MEMBER, &format!("DELETE {path}"), Value::Null).await;
    cloud.expect(404, MEMBER, &format!("GET {path}"), Value::Null).await;
    let left = cloud.expect(200, MEMBER, "GET /v3/snapshots", Value::Null).await;
    assert_eq!(left["snapshots"], json!([]));
}

#[tokio::test]
async fn a_group_is_copied_from_a_group_and_from_a_group_snapshot() {
    let cloud = Cloud::new();
    let source = group(&cloud).await;
    let volume = volume_in(&cloud, &source).await;
    let snapshot = cloud.add_until("available", "group_snapshot", json!({"group_id": source})).await;
    for (from, field) in [(&source, "source_group_id"), (&snapshot, "group_snapshot_id")] {
        let body = json!({"create-from-src": {"name": "copy", field: from}});
        cloud.expect(404, STRANGER, "POST /v3/groups/action", body.clone()).await;
        let copy = id_of(&cloud.expect(202, MEMBER, "POST /v3/groups/action", body).await, "group");
        let shown = cloud.until("available", "groups", &copy).await;
        assert_eq!(shown[field], from.as_str());
        let volumes = cloud.expect(200, MEMBER, &format!("GET /v3/volumes/detail?group_id={copy}"), Value::Null).await;
        assert_eq!(volumes["volumes"][0]["status"], "available");
        assert_ne!(volumes["volumes"][0]["id"], volume.as_str());
    }
    let both = json!({"create-from-src": {"source_group_id": source, "group_snapshot_id": snapshot}});
    cloud.expect(400, MEMBER, "POST /v3/groups/action", both).await;
}

#[tokio::test]
async fn groups_that_are_to_be_replicated_find_no_backend() {
    let cloud = Cloud::new();
    let plain = group(&cloud).await;
    let action = |group: &str| format!("POST /v3/groups/{group}/action");
    let refused = cloud.expect(400, MEMBER, &action(&plain), json!({"enable_replication": {}})).await;
    assert!(refused["badRequest"]["message"].as_str().expect("text").contains("not a replication group type"));
    let specs = json!({"consistent_group_replication_enabled": "<is> True"});
    let body = json!({"group_type": {"name": "twice", "group_specs": specs}});
    cloud.expect(202, ADMIN, "POST /v3/group_types", body).await;
    let twice = cloud.add("group", json!({"group_type": "twice", "volume_types": [DEFAULT_TYPE]})).await;
    let shown = cloud.expect(200, MEMBER, &format!("GET /v3/groups/{twice}"), Value::Null).await;
    assert_eq!(shown["group"]["status"], "error");
    cloud.expect(403, MEMBER, &action(&twice), json!({"reset_status": {"status": "available"}})).await;
    cloud.expect(400, ADMIN, &action(&twice), json!({"reset_status": {"status": "odd"}})).await;
    cloud.expect(202, ADMIN, &action(&twice), json!({"reset_status": {"status": "available"}})).await;
    cloud.until("available", "groups", &twice).await;
}

#[tokio::test]
async fn the_specs_of_a_group_type_select_no_backend() {
    let cloud = Cloud::new();
    let specs = json!({"colour": "red", "capabilities:tier": "1", "consistent_group_snapshot_enabled": "<is> False"});
    cloud.expect(202, ADMIN, "POST /v3/group_types", json!({"group_type": {"name": "t", "group_specs": specs}})).await;
    let group = cloud.add_until("available", "group", json!({"group_type": "t", "volume_types": [DEFAULT_TYPE]})).await;
    cloud.until("available", "volumes", &volume_in(&cloud, &group).await).await;
}

#[tokio::test]
async fn group_types_are_administrators_and_have_specs() {
    let cloud = Cloud::new();
    let body = json!({"group_type": {"name": "t", "is_public": false, "group_specs": {"a": "1"}}});
    cloud.expect(403, MEMBER, "POST /v3/group_types", body.clone()).await;
    let made = cloud.expect(202, ADMIN, "POST /v3/group_types", body.clone()).await;
    cloud.expect(409, ADMIN, "POST /v3/group_types", body).await;
    let path = format!("/v3/group_types/{}", id_of(&made, "group_type"));
    cloud.expect(404, MEMBER, &format!("GET {path}"), Value::Null).await;
    let changed = cloud.expect(200, ADMIN, &format!("PUT {path}"), json!({"group_type": {"is_public": true}})).await;
    assert_eq!(changed["group_type"]["is_public"], true);
    let shown = cloud.expect(200, MEMBER, &format!("GET {path}"), Value::Null).await;
    assert_eq!(shown["group_type"].get("group_specs"), None);

    let specs = format!("{path}/group_specs");
    cloud.expect(202, ADMIN, &format!("POST {specs}"), json!({"group_specs": {"b": "2"}})).await;
    cloud.expect(400, ADMIN, &format!("POST {specs}"), json!({"group_specs": {"b c": "2"}})).await;
    cloud.expect(200, ADMIN, &format!("PUT {specs}/a"), json!({"a": "3"})).await;
    cloud.expect(400, ADMIN, &format!("PUT {specs}/a"), json!({"b": "3"})).await;
    let all = cloud.expect(200, ADMIN, &format!("GET {specs}"), Value::Null).await;
    assert_eq!(all["group_specs"], json!({"a": "3", "b": "2"}));
    cloud.expect(202, ADMIN, &format!("DELETE {specs}/a"), Value::Null).await;
    cloud.expect(404, ADMIN, &format!("GET {specs}/a"), Value::Null).await;
    cloud.expect(202, ADMIN, &format!("DELETE {path}"), Value::Null).await;
}

#[tokio::test]
async fn a_group_with_a_reserved_volume_is_snapshotted_renamed_and_deleted() {
    let cloud = Cloud::new();
    let group = group(&cloud).await;
    let volume = volume_in(&cloud, &group).await;
    cloud.expect(200, MEMBER, "POST /v3/attachments", json!({"attachment": {"volume_uuid": volume}})).await;
    let action = format!("POST /v3/groups/{group}/action");
    cloud.expect(202, ADMIN, &action, json!({"reset_status": {"status": "in-use"}})).await;
    let snapshot = cloud.add_until("available", "group_snapshot", json!({"group_id": group})).await;
    cloud.expect(202, MEMBER, &format!("DELETE /v3/group_snapshots/{snapshot}"), Value::Null).await;

    let update = format!("PUT /v3/groups/{group}");
    cloud.expect(202, MEMBER, &update, json!({"group": {"name": "other"}})).await;
    cloud.expect(400, MEMBER, &update, json!({"group": {"remove_volumes": volume}})).await;
    cloud.expect(202, MEMBER, &action, json!({"delete": {"delete-volumes": true}})).await;
    cloud.until_gone("groups", &group).await;
    assert_eq!(cloud.expect(200, MEMBER, "GET /v3/attachments", Value::Null).await["attachments"], json!([]));
}

#[tokio::test]
async fn a_group_is_deleted_with_connected_volumes_but_not_with_attached_ones() {
    let cloud = Cloud::new();
    let group = group(&cloud).await;
    for _ in 0..2 {
        let act = format!("POST /v3/volumes/{}/action", volume_in(&cloud, &group).await);
        cloud.expect(200, MEMBER, &act, json!({"os-initialize_connection": {"connector": {"host": "h"}}})).await;
    }
    let body = json!({"attachment": {"volume_uuid": volume_in(&cloud, &group).await, "connector": {"host": "h"}}});
    let attachment = id_of(&cloud.expect(200, MEMBER, "POST /v3/attachments", body).await, "attachment");
    let (action, delete) = (format!("POST /v3/groups/{group}/action"), json!({"delete": {"delete-volumes": true}}));
    cloud.expect(400, MEMBER, &action, delete.clone()).await;
    cloud.expect(200, MEMBER, &format!("DELETE /v3/attachments/{attachment}"), Value::Null).await;
    cloud.expect(202, MEMBER, &action, delete).await;
    cloud.until_gone("groups", &group).await;
    assert!(cloud.cluster.sizes().is_empty());
}

#[tokio::test]
async fn a_volume_that_found_no_pool_is_deleted_out_of_its_group() {
    let cloud = Cloud::new();
    let group = group(&cloud).await;
    let backend = json!({"host": "ashlar@default", "binary": "cinder-volume"});
    cloud.expect(200, ADMIN, "PUT /v3/os-services/disable", backend).await;
    let volume = volume_in(&cloud, &group).await;
    cloud.until("error", "volumes", &volume).await;
    cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{volume}"), Value::Null).await;
}
