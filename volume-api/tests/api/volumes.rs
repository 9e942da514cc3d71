use crate::support::resources::{snapshot, volume};
use crate::support::{ADMIN, Cloud, MEMBER, READER, STRANGER};
use serde_json::{Value, json};

#[tokio::test]
async fn a_volume_is_made_listed_changed_and_deleted() {
    let cloud = Cloud::new();
    let made = cloud.expect(202, MEMBER, "POST /v3/aa01/volumes", json!({"volume": {"size": 1, "name": "a"}})).await;
    let id = made["volume"]["id"].as_str().expect("an id");
    assert_eq!(made["volume"]["status"], "creating");
    assert_eq!(made["volume"]["links"][0]["href"], format!("http://api:8776/v3/aa01/volumes/{id}"));

    let shown = cloud.expect(200, READER, &format!("GET /v3/volumes/{id}"), Value::Null).await;
    assert_eq!(shown["volume"]["status"], "available");
    let change = json!({"volume": {"name": null, "metadata": {"k": "v"}}});
    let changed = cloud.expect(200, MEMBER, &format!("PUT /v3/volumes/{id}"), change).await;
    assert_eq!((&changed["volume"]["name"], &changed["volume"]["metadata"]["k"]), (&Value::Null, &json!("v")));

    let list = cloud.expect(200, MEMBER, "GET /v3/volumes/detail?limit=1", Value::Null).await;
    assert_eq!(list["volumes"][0]["id"], id);
    assert_eq!(list["volumes_links"][0]["rel"], "next");
    cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{id}"), Value::Null).await;
    cloud.expect(404, MEMBER, &format!("GET /v3/volumes/{id}"), Value::Null).await;
}

#[tokio::test]
async fn another_projects_volume_is_not_found() {
    let cloud = Cloud::new();
    let made = cloud.expect(202, MEMBER, "POST /v3/volumes", json!({"volume": {"size": 1}})).await;
    let path = format!("/v3/volumes/{}", made["volume"]["id"].as_str().expect("an id"));
    for method in ["GET", "DELETE"] {
        cloud.expect(404, STRANGER, &format!("{method} {path}"), Value::Null).await;
    }
    cloud.expect(400, STRANGER, "GET /v3/aa01/volumes", Value::Null).await;
    cloud.expect(200, ADMIN, &format!("GET {path}"), Value::Null).await;
    cloud.expect(403, READER, &format!("DELETE {path}"), Value::Null).await;
    let seen = cloud.expect(200, STRANGER, "GET /v3/volumes?all_tenants=1", Value::Null).await;
    assert_eq!(seen["volumes"], json!([]));
    for (path, count) in [("", 1), ("&project_id=aa01", 1), ("&project_id=bb02", 0)] {
        let seen = cloud.expect(200, ADMIN, &format!("GET /v3/volumes?all_tenants=1{path}"), Value::Null).await;
        assert_eq!(seen["volumes"].as_array().map(Vec::len), Some(count), "{path}");
    }
}

#[tokio::test]
async fn instances_know_at_once_what_others_did() {
    let cloud = Cloud::new();
    let other = Cloud::on(cloud.cluster.clone());
    for size in 1..=10 {
        let (first, second) = if size % 2 == 0 { (&cloud, &other) } else { (&other, &cloud) };
        let made = first.expect(202, MEMBER, "POST /v3/volumes", json!({"volume": {"size": size}})).await;
        let path = format!("GET /v3/volumes/{}", made["volume"]["id"].as_str().expect("an id"));
        assert_eq!(second.expect(200, MEMBER, &path, Value::Null).await["volume"]["size"], size);
    }
}

#[tokio::test]
async fn shared_targets_and_service_uuid_come_together() {
    let cloud = Cloud::new();
    let id = volume(&cloud).await;
    for (version, are_there) in [(47, false), (48, true), (69, true)] {
        let shown = cloud.expect(200, MEMBER, &format!("GET /v3/volumes/{id} 3.{version}"), Value::Null).await;
        let found = ["shared_targets", "service_uuid"].map(|key| shown["volume"].get(key).is_some());
        assert_eq!(found, [are_there; 2], "3.{version}");
    }
}

#[tokio::test]
async fn volumes_are_found_by_their_host_and_by_their_image() {
    let cloud = Cloud::new();
    let id = volume(&cloud).await;
    volume(&cloud).await;
    let set = json!({"os-set_image_metadata": {"metadata": {"k": "v"}}});
    cloud.expect(200, MEMBER, &format!("POST /v3/volumes/{id}/action"), set).await;
    for (filter, count) in [
        ("host=ashlar@default%23default", 2),
        ("host=ashlar@default", 2),
        ("host=ashlar", 2),
        ("host=ashlar@def", 0),
        ("host=ashlar&project_id=bb02", 0),
        ("host=ashlar&glance_metadata=%7B%27k%27:%27v%27%7D", 1),
    ] {
        let seen = cloud.expect(200, ADMIN, &format!("GET /v3/volumes?all_tenants=1&{filter}"), Value::Null).await;
        assert_eq!(seen["volumes"].as_array().map(Vec::len), Some(count), "{filter}");
    }
    cloud.expect(400, MEMBER, "GET /v3/volumes?host=ashlar 3.31", Value::Null).await;
}

#[tokio::test]
async fn fields_are_shown_by_microversion_and_role() {
    let cloud = Cloud::new();
    let id = volume(&cloud).await;
    for (key, since, value, is_for_all) in [
        ("provider_id", 21, Value::Null, false),
        ("cluster_name", 61, Value::Null, false),
        ("consumes_quota", 65, json!(true), true),
    ] {
        for (who, version, is_there) in [(ADMIN, since - 1, false), (ADMIN, since, true), (MEMBER, since, is_for_all)] {
            let shown = cloud.expect(200, who, &format!("GET /v3/volumes/{id} 3.{version}"), Value::Null).await;
            assert_eq!(shown["volume"].get(key), is_there.then_some(&value), "{key} {who} 3.{version}");
        }
    }
}

#[tokio::test]
async fn administrators_have_more_filters_than_users() {
    let cloud = Cloud::new();
    snapshot(&cloud, &volume(&cloud).await, "one").await;
    for kind in ["volumes", "snapshots"] {
        for (who, filter, count) in [
            (MEMBER, "consumes_quota=True", 1),
            (MEMBER, "consumes_quota=false", 0),
            (MEMBER, "availability_zone=nova", 1),
            (MEMBER, "availability_zone=other", 0),
            (STRANGER, "availability_zone=nova", 0),
            (ADMIN, "user_id=user-of-aa01", 1),
            (ADMIN, "user_id=user-of-bb02", 0),
        ] {
            let seen = cloud.expect(200, who, &format!("GET /v3/{kind}?all_tenants=1&{filter}"), Value::Null).await;
            assert_eq!(seen[kind].as_array().map(Vec::len), Some(count), "{kind} {who} {filter}");
        }
        cloud.expect(400, MEMBER, &format!("GET /v3/{kind}?user_id=user-of-aa01"), Value::Null).await;
    }
}
