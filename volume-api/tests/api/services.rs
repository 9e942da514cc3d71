use crate::support::resources::{snapshot, volume};
use crate::support::{ADMIN, Cloud, MEMBER, READER};
use serde_json::{Value, json};

const BACKEND: &str = "ashlar@default";

#[tokio::test]
async fn the_scheduler_and_each_pool_are_services() {
    let cloud = Cloud::new();
    let list = cloud.expect(200, ADMIN, "GET /v3/os-services", Value::Null).await;
    let names = |list: &Value| -> Vec<(String, String)> {
        let text = |value: &Value| value.as_str().expect("text").to_owned();
        let services = list["services"].as_array().expect("a list");
        services.iter().map(|service| (text(&service["binary"]), text(&service["host"]))).collect()
    };
    let scheduler = ("cinder-scheduler".to_owned(), "ashlar".to_owned());
    let backend = ("cinder-volume".to_owned(), BACKEND.to_owned());
    assert_eq!(names(&list), [scheduler, backend.clone()]);
    assert_eq!(list["services"][1]["backend_state"], "up");
    let of_host = cloud.expect(200, ADMIN, "GET /v3/os-services?host=ashlar", Value::Null).await;
    assert_eq!(names(&of_host).len(), 2);
    let volume = cloud.expect(200, ADMIN, "GET /v3/os-services?host=ashlar&binary=cinder-volume", Value::Null).await;
    assert_eq!(names(&volume), [backend]);
    cloud.expect(403, MEMBER, "GET /v3/os-services", Value::Null).await;
}

#[tokio::test]
async fn a_disabled_or_frozen_backend_takes_no_volumes() {
    let cloud = Cloud::new();
    let service = json!({"host": BACKEND, "binary": "cinder-volume"});
    let with_reason = json!({"host": BACKEND, "binary": "cinder-volume", "disabled_reason": "new disks"});
    let host = json!({"host": BACKEND});
    let make = async |status: &str| {
        let made = cloud.expect(202, MEMBER, "POST /v3/volumes", json!({"volume": {"size": 1}})).await;
        cloud.until(status, "volumes", made["volume"]["id"].as_str().expect("an id")).await;
    };
    cloud.expect(200, ADMIN, "PUT /v3/os-services/disable-log-reason", with_reason).await;
    make("error").await;
    let list = cloud.expect(200, ADMIN, "GET /v3/os-services?binary=cinder-volume", Value::Null).await;
    assert_eq!(
        (&list["services"][0]["status"], &list["services"][0]["disabled_reason"]),
        (&json!("disabled"), &json!("new disks"))
    );
    let zones = cloud.expect(200, READER, "GET /v3/os-availability-zone", Value::Null).await;
    assert_eq!(zones["availabilityZoneInfo"], json!([{"zoneName": "nova", "zoneState": {"available": false}}]));
    cloud.expect(404, ADMIN, &format!("GET /v3/os-hosts/{BACKEND}"), Value::Null).await;
    cloud.expect(200, ADMIN, "PUT /v3/os-services/enable", service).await;
    make("available").await;
    cloud.expect(200, ADMIN, "PUT /v3/os-services/freeze", host.clone()).await;
    make("error").await;
    cloud.expect(400, ADMIN, "PUT /v3/os-services/freeze", host.clone()).await;
    cloud.expect(200, ADMIN, "PUT /v3/os-services/thaw", host.clone()).await;
    make("available").await;
    cloud.expect(400, ADMIN, "PUT /v3/os-services/failover_host", host).await;
}

#[tokio::test]
async fn what_is_on_a_frozen_backend_stays() {
    let cloud = Cloud::new();
    let volume = volume(&cloud).await;
    let snapshot = snapshot(&cloud, &volume, "s").await;
    let delete = format!("DELETE /v3/volumes/{volume}?cascade=1");
    cloud.expect(200, ADMIN, "PUT /v3/os-services/freeze", json!({"host": BACKEND})).await;
    cloud.expect(400, MEMBER, "POST /v3/snapshots", json!({"snapshot": {"volume_id": volume}})).await;
    cloud.expect(400, MEMBER, &format!("DELETE /v3/snapshots/{snapshot}"), Value::Null).await;
    cloud.expect(400, MEMBER, &delete, Value::Null).await;
    cloud.expect(200, ADMIN, "PUT /v3/os-services/thaw", json!({"host": BACKEND})).await;
    cloud.expect(202, MEMBER, &delete, Value::Null).await;
}

#[tokio::test]
async fn services_that_are_not_there_are_refused() {
    let cloud = Cloud::new();
    let nowhere = json!({"host": "nowhere", "binary": "cinder-volume"});
    cloud.expect(404, ADMIN, "PUT /v3/os-services/enable", nowhere).await;
    let odd = json!({"host": BACKEND, "binary": "odd"});
    cloud.expect(404, ADMIN, "PUT /v3/os-services/disable", odd).await;
    let without = json!({"host": BACKEND, "binary": "cinder-volume", "disabled_reason": null});
    cloud.expect(400, ADMIN, "PUT /v3/os-services/disable-log-reason", without).await;
    for what in ["freeze", "thaw"] {
        cloud.expect(400, ADMIN, &format!("PUT /v3/os-services/{what}"), json!({"host": "nowhere"})).await;
    }
}

#[tokio::test]
async fn pools_tell_their_real_space_and_what_they_can_do() {
    let cloud = Cloud::new();
    let names = cloud.expect(200, ADMIN, "GET /v3/scheduler-stats/get_pools", Value::Null).await;
    assert_eq!(names["pools"], json!([{"name": "ashlar@default#default"}]));
    let detail = cloud.expect(200, ADMIN, "GET /v3/scheduler-stats/get_pools?detail=True", Value::Null).await;
    let pool = &detail["pools"][0]["capabilities"];
    // Three OSDs of 1 PiB, three copies.
    assert_eq!((&pool["total_capacity_gb"], &pool["reserved_percentage"]), (&json!(1 << 20), &json!(0)));
    for host in [BACKEND, "ashlar@default%23default"] {
        let shown = cloud.expect(200, ADMIN, &format!("GET /v3/capabilities/{host}"), Value::Null).await;
        for field in ["vendor_name", "volume_backend_name", "storage_protocol"] {
            assert_eq!(shown[field], pool[field], "{field}");
        }
    }
    cloud.expect(404, ADMIN, "GET /v3/capabilities/nowhere", Value::Null).await;
    let made = cloud.expect(202, ADMIN, "POST /v3/volumes", json!({"volume": {"size": 3}})).await;
    let path = format!("GET /v3/volumes/{}", made["volume"]["id"].as_str().expect("an id"));
    let shown = cloud.expect(200, ADMIN, &path, Value::Null).await;
    assert_eq!(shown["volume"]["os-vol-host-attr:host"], detail["pools"][0]["name"]);
    let host = cloud.expect(200, ADMIN, &format!("GET /v3/os-hosts/{BACKEND}"), Value::Null).await;
    assert_eq!(host["host"][0]["resource"]["total_volume_gb"], "3");
    assert_eq!(host["host"][1]["resource"]["project"], "cc03");
}

#[tokio::test]
async fn clients_find_extensions_and_filters() {
    let cloud = Cloud::new();
    let list = cloud.expect(200, READER, "GET /v3/extensions", Value::Null).await;
    let is_hosts = |extension: &Value| extension["name"] == "Hosts" && extension["alias"] == "os-hosts";
    assert!(list["extensions"].as_array().expect("a list").iter().any(is_hosts));
    cloud.expect(200, READER, "GET /v3/extensions/os-hosts", Value::Null).await;
    cloud.expect(404, READER, "GET /v3/extensions/odd", Value::Null).await;
    let filters = cloud.expect(200, READER, "GET /v3/resource_filters?resource=message", Value::Null).await;
    assert_eq!(filters["resource_filters"][0]["filters"][0], "resource_uuid");
    assert_eq!(filters["resource_filters"].as_array().map(Vec::len), Some(1));
}

#[tokio::test]
async fn encryption_is_announced_by_the_name_that_horizon_looks_for() {
    let cloud = Cloud::new();
    let shown = cloud.expect(200, READER, "GET /v3/extensions/encryption", Value::Null).await;
    assert_eq!(shown["extension"]["name"], "VolumeTypeEncryption");
}
