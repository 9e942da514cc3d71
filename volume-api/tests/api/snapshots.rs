use crate::support::resources::{snapshot, volume};
use crate::support::{ADMIN, Cloud, MEMBER, READER, STRANGER};
use serde_json::{Value, json};

#[tokio::test]
async fn a_snapshot_is_taken_shown_changed_and_deleted() {
    let cloud = Cloud::new();
    let volume = volume(&cloud).await;
    let id = snapshot(&cloud, &volume, "before").await;
    let path = format!("/v3/snapshots/{id}");
    let shown = cloud.expect(200, READER, &format!("GET {path}"), Value::Null).await;
    let shown = &shown["snapshot"];
    assert_eq!((&shown["volume_id"], &shown["size"], &shown["name"]), (&json!(volume), &json!(1), &json!("before")));
    assert_eq!(shown["os-extended-snapshot-attributes:progress"], "100%");
    let old = cloud.expect(200, READER, &format!("GET {path} 3.0"), Value::Null).await;
    assert_eq!((shown["consumes_quota"].clone(), old["snapshot"].get("user_id")), (json!(true), None));

    let change = json!({"snapshot": {"name": null, "description": "d"}});
    let changed = cloud.expect(200, MEMBER, &format!("PUT {path}"), change).await;
    assert_eq!((&changed["snapshot"]["name"], &changed["snapshot"]["description"]), (&Value::Null, &json!("d")));
    cloud.expect(400, MEMBER, &format!("PUT {path}"), json!({"snapshot": {"size": 2}})).await;

    cloud.expect(400, MEMBER, &format!("DELETE /v3/volumes/{volume}"), Value::Null).await;
    cloud.expect(202, MEMBER, &format!("DELETE {path}"), Value::Null).await;
    cloud.expect(404, MEMBER, &format!("GET {path}"), Value::Null).await;
    cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{volume}"), Value::Null).await;
}

#[tokio::test]
async fn snapshots_are_listed_by_what_they_are() {
    let cloud = Cloud::new();
    let (one, two) = (volume(&cloud).await, volume(&cloud).await);
    let mut ids = Vec::new();
    for (volume, name) in [(&one, "a"), (&one, "b"), (&two, "c")] {
        ids.push(snapshot(&cloud, volume, name).await);
    }
    let names = async |query: &str| {
        let list = cloud.expect(200, READER, &format!("GET /v3/snapshots/detail?{query}"), Value::Null).await;
        let names = list["snapshots"].as_array().expect("a list").iter().map(|s| s["name"].clone()).collect::<Vec<_>>();
        (names, list["snapshots_links"][0]["rel"] == "next")
    };
    assert_eq!(names("sort=name:asc").await, (vec![json!("a"), json!("b"), json!("c")], false));
    assert_eq!(names(&format!("volume_id={one}&sort_key=name&sort_dir=desc")).await.0, ["b", "a"]);
    assert_eq!(names("status=error").await.0, Vec::<Value>::new());
    assert_eq!(names("sort=name:asc&limit=2").await, (vec![json!("a"), json!("b")], true));
    assert_eq!(names(&format!("sort=name:asc&marker={}", ids[1])).await.0, ["c"]);
    let others = cloud.expect(200, STRANGER, "GET /v3/snapshots", Value::Null).await;
    assert_eq!(others["snapshots"], json!([]));
    let counted = cloud.expect(200, ADMIN, "GET /v3/snapshots?all_tenants=1&with_count=1&limit=1", Value::Null).await;
    assert_eq!(counted["count"], 3);
}

#[tokio::test]
async fn a_snapshot_needs_a_volume_that_may_be_used() {
    let cloud = Cloud::new();
    let volume = volume(&cloud).await;
    let create = "POST /v3/snapshots";
    let none = "00000000-0000-4000-8000-000000000000";
    cloud.expect(404, MEMBER, create, json!({"snapshot": {"volume_id": none}})).await;
    cloud.expect(400, MEMBER, create, json!({"snapshot": {"volume_id": "none"}})).await;
    cloud.expect(404, MEMBER, create, json!({"snapshot": {"volume_id": null}})).await;
    cloud.expect(404, STRANGER, create, json!({"snapshot": {"volume_id": volume}})).await;
    cloud.expect(403, READER, create, json!({"snapshot": {"volume_id": volume}})).await;
    cloud.expect(400, MEMBER, create, json!({"snapshot": {"volume_id": volume, "force": false}})).await;
    cloud.expect(400, MEMBER, create, json!({"snapshot": {"volume_id": volume, "name": "x".repeat(256)}})).await;
    cloud.expect(400, MEMBER, create, json!({"snapshot": {"volume_id": volume, "metadata": {"k": 1}}})).await;

    let reset = |status: &str| json!({"os-reset_status": {"status": status}});
    let attach = json!({"os-attach": {"host_name": "h", "mountpoint": "/dev/vdb"}});
    cloud.expect(202, MEMBER, &format!("POST /v3/volumes/{volume}/action"), attach).await;
    let create_old = "POST /v3/snapshots 3.65";
    cloud.expect(400, MEMBER, create_old, json!({"snapshot": {"volume_id": volume}})).await;
    cloud.expect(202, MEMBER, create_old, json!({"snapshot": {"volume_id": volume, "force": "True"}})).await;
    cloud.expect(202, MEMBER, create, json!({"snapshot": {"volume_id": volume}})).await;
    cloud.expect(202, ADMIN, &format!("POST /v3/volumes/{volume}/action"), reset("error")).await;
    cloud.expect(400, MEMBER, create, json!({"snapshot": {"volume_id": volume}})).await;
}

#[tokio::test]
async fn the_status_of_a_snapshot_is_reset_reported_and_passed_over() {
    let cloud = Cloud::new();
    let volume = volume(&cloud).await;
    let id = snapshot(&cloud, &volume, "s").await;
    let (path, act) = (format!("/v3/snapshots/{id}"), format!("POST /v3/snapshots/{id}/action"));
    let report =
        |status: &str, progress: &str| json!({"os-update_snapshot_status": {"status": status, "progress": progress}});
    cloud.expect(400, MEMBER, &act, report("error", "80%")).await;
    cloud.expect(403, MEMBER, &act, json!({"os-reset_status": {"status": "creating"}})).await;
    cloud.expect(202, ADMIN, &act, json!({"os-reset_status": {"status": "creating"}})).await;
    cloud.expect(400, MEMBER, &act, report("error", "much")).await;
    cloud.expect(202, MEMBER, &act, report("error", "80%")).await;
    let shown = cloud.expect(200, MEMBER, &format!("GET {path}"), Value::Null).await;
    assert_eq!(shown["snapshot"]["status"], "error");
    assert_eq!(shown["snapshot"]["os-extended-snapshot-attributes:progress"], "80%");

    cloud.expect(202, ADMIN, &act, json!({"os-reset_status": {"status": "deleting"}})).await;
    cloud.expect(400, MEMBER, &format!("DELETE {path}"), Value::Null).await;
    cloud.expect(403, MEMBER, &act, json!({"os-force_delete": {}})).await;
    cloud.expect(202, ADMIN, &act, json!({"os-force_delete": {}})).await;
    cloud.expect(404, MEMBER, &format!("GET {path}"), Value::Null).await;
}
