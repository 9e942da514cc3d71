use crate::support::{ADMIN, Cloud, MEMBER};
use ashlar_types::control::{ControlReply, ControlRequest};
use serde_json::{Value, json};
use std::time::Duration;

async fn make(cloud: &Cloud, body: Value) -> String {
    let made = cloud.expect(200, ADMIN, "POST /v3/qos-specs", json!({ "qos_specs": body })).await;
    made["qos_specs"]["id"].as_str().expect("an id").to_owned()
}

#[tokio::test]
async fn qos_specs_are_made_changed_listed_and_deleted() {
    let cloud = Cloud::new();
    let id = make(&cloud, json!({"name": " slow ", "consumer": "front-end", "read_iops_sec": "2000"})).await;
    make(&cloud, json!({"name": "other"})).await;
    let path = format!("/v3/qos-specs/{id}");
    let set = json!({"qos_specs": {"iops_bytes": "500", "consumer": "both"}});
    assert_eq!(cloud.expect(200, ADMIN, &format!("PUT {path}"), set.clone()).await, set);
    cloud.expect(202, ADMIN, &format!("PUT {path}/delete_keys"), json!({"keys": ["iops_bytes"]})).await;
    cloud.expect(404, ADMIN, &format!("PUT {path}/delete_keys"), json!({"keys": ["iops_bytes"]})).await;
    let shown = cloud.expect(200, ADMIN, &format!("GET {path}"), Value::Null).await;
    let slow = json!({"id": id, "name": "slow", "consumer": "both", "specs": {"read_iops_sec": "2000"}});
    assert_eq!(shown["qos_specs"], slow);
    let list = cloud.expect(200, ADMIN, "GET /v3/qos-specs?consumer=both", Value::Null).await;
    assert_eq!(list["qos_specs"], json!([slow]));
    let list = cloud.expect(200, ADMIN, "GET /v3/qos-specs?limit=1&sort=name:asc", Value::Null).await;
    assert_eq!((&list["qos_specs"][0]["name"], &list["qos_specs_links"][0]["rel"]), (&json!("other"), &json!("next")));

    cloud.expect(409, ADMIN, "POST /v3/qos-specs", json!({"qos_specs": {"name": "slow"}})).await;
    for wrong in [json!({}), json!({"name": ""}), json!({"name": "a", "consumer": "all"}), json!({"name": "a", "b": 1})]
    {
        cloud.expect(400, ADMIN, "POST /v3/qos-specs", json!({ "qos_specs": wrong })).await;
    }
    cloud.expect(403, MEMBER, "GET /v3/qos-specs", Value::Null).await;
    cloud.expect(202, ADMIN, &format!("DELETE {path}"), Value::Null).await;
    cloud.expect(404, ADMIN, &format!("GET {path}"), Value::Null).await;
}

#[tokio::test]
async fn who_attaches_a_volume_is_told_the_qos_of_its_type() {
    let cloud = Cloud::new();
    let specs = json!({"name": "q", "consumer": "front-end", "total_iops_sec_per_gb": "100", "total_bytes_sec": "9"});
    let (id, other) = (make(&cloud, specs).await, make(&cloud, json!({"name": "other"})).await);
    let made = cloud.expect(200, ADMIN, "POST /v3/types", json!({"volume_type": {"name": "t"}})).await;
    let type_id = made["volume_type"]["id"].as_str().expect("an id");
    let path = format!("/v3/qos-specs/{id}");
    cloud.expect(400, ADMIN, &format!("GET {path}/associate"), Value::Null).await;
    cloud.expect(202, ADMIN, &format!("GET {path}/associate?vol_type_id={type_id}"), Value::Null).await;
    cloud.expect(400, ADMIN, &format!("GET /v3/qos-specs/{other}/associate?vol_type_id={type_id}"), Value::Null).await;
    let types = cloud.expect(200, ADMIN, &format!("GET {path}/associations"), Value::Null).await;
    let association = json!({"association_type": "volume_type", "name": "t", "id": type_id});
    assert_eq!(types["qos_associations"], json!([association]));

    let volume =
        cloud.expect(202, MEMBER, "POST /v3/volumes", json!({"volume": {"size": 3, "volume_type": "t"}})).await;
    let act = format!("POST /v3/volumes/{}/action", volume["volume"]["id"].as_str().expect("an id"));
    cloud.expect(202, MEMBER, &act, json!({"os-reserve": {}})).await;
    let connector = json!({"os-initialize_connection": {"connector": {"host": "compute1"}}});
    let connected = cloud.expect(200, MEMBER, &act, connector).await;
    let limits = &connected["connection_info"]["data"]["qos_specs"];
    assert_eq!(limits, &json!({"total_iops_sec": 300, "total_bytes_sec": "9"}));

    cloud.expect(400, ADMIN, &format!("DELETE {path}"), Value::Null).await;
    cloud.expect(202, ADMIN, &format!("GET {path}/disassociate?vol_type_id={type_id}"), Value::Null).await;
    cloud.expect(202, ADMIN, &format!("GET {path}/associate?vol_type_id={type_id}"), Value::Null).await;
    cloud.expect(202, ADMIN, &format!("GET {path}/disassociate_all"), Value::Null).await;
    cloud.expect(202, ADMIN, &format!("GET {path}/associate?vol_type_id={type_id}"), Value::Null).await;
    cloud.expect(202, ADMIN, &format!("DELETE {path}?force=true"), Value::Null).await;
    let shown = cloud.expect(200, ADMIN, &format!("GET /v3/types/{type_id}"), Value::Null).await;
    assert_eq!(shown["volume_type"]["qos_specs_id"], Value::Null);
}

async fn make_type(cloud: &Cloud, name: &str, specs: &str) -> String {
    let id = cloud.add_type(name, json!({})).await;
    cloud.expect(202, ADMIN, &format!("GET /v3/qos-specs/{specs}/associate?vol_type_id={id}"), Value::Null).await;
    id
}

/// Returns when the cluster has these settings for the volume.
async fn until_it_has(cloud: &Cloud, id: &str, wanted: &[(&str, u64)]) {
    let name = ashlar_types::Name::new(&format!("volume-{id}")).expect("a name");
    let mut has = Vec::new();
    for _ in 0..6000 {
        let shown = cloud.cluster.ask(ControlRequest::VolumeShow { name: name.clone() });
        let Ok(ControlReply::Volume(volume)) = shown else { panic!("{shown:?}") };
        has = volume.qos.settings();
        if has.iter().map(|(name, value)| (name.as_str(), *value)).eq(wanted.iter().copied()) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("the volume has {has:?}, not {wanted:?}");
}

#[tokio::test]
async fn specs_for_the_back_end_reach_volumes_that_are_made_copied_and_retyped_and_follow_each_change() {
    let cloud = Cloud::new();
    let slow = make(&cloud, json!({"name": "slow", "maxReadBytes": "4", "of_another_driver": "x"})).await;
    let front = make(&cloud, json!({"name": "front", "consumer": "front-end", "total_iops_sec": "7"})).await;
    let slow_type = make_type(&cloud, "slow", &slow).await;
    make_type(&cloud, "front", &front).await;
    let first = cloud.add_until("available", "volume", json!({"size": 1, "volume_type": "slow"})).await;
    let copy = cloud.add_until("available", "volume", json!({"size": 1, "source_volid": first})).await;
    until_it_has(&cloud, &first, &[("read_bytes_sec", 4096)]).await;
    until_it_has(&cloud, &copy, &[("read_bytes_sec", 4096)]).await;

    let path = format!("/v3/qos-specs/{slow}");
    cloud.expect(200, ADMIN, &format!("PUT {path}"), json!({"qos_specs": {"weight": "9"}})).await;
    until_it_has(&cloud, &copy, &[("read_bytes_sec", 4096), ("weight", 9)]).await;
    cloud.expect(202, ADMIN, &format!("PUT {path}/delete_keys"), json!({"keys": ["maxReadBytes"]})).await;
    until_it_has(&cloud, &first, &[("weight", 9)]).await;

    cloud
        .expect(202, MEMBER, &format!("POST /v3/volumes/{copy}/action"), json!({"os-retype": {"new_type": "front"}}))
        .await;
    until_it_has(&cloud, &copy, &[]).await;
    cloud.expect(200, ADMIN, &format!("PUT /v3/qos-specs/{front}"), json!({"qos_specs": {"consumer": "both"}})).await;
    until_it_has(&cloud, &copy, &[("total_iops_sec", 7)]).await;

    cloud.expect(202, ADMIN, &format!("GET {path}/disassociate?vol_type_id={slow_type}"), Value::Null).await;
    until_it_has(&cloud, &first, &[]).await;
    cloud.expect(202, ADMIN, &format!("GET {path}/associate?vol_type_id={slow_type}"), Value::Null).await;
    until_it_has(&cloud, &first, &[("weight", 9)]).await;
    cloud.expect(202, ADMIN, &format!("DELETE {path}?force=true"), Value::Null).await;
    until_it_has(&cloud, &first, &[]).await;
}

#[tokio::test]
async fn specs_that_the_back_end_could_not_enforce_are_refused() {
    let cloud = Cloud::new();
    cloud.expect(400, ADMIN, "POST /v3/qos-specs", json!({"qos_specs": {"name": "a", "total_iops_sec": "many"}})).await;
    let id = make(&cloud, json!({"name": "a", "total_iops_sec": "5", "total_iops_sec_max": "9"})).await;
    let path = format!("/v3/qos-specs/{id}");
    cloud.expect(400, ADMIN, &format!("PUT {path}"), json!({"qos_specs": {"total_iops_sec": "10"}})).await;
    cloud.expect(400, ADMIN, &format!("PUT {path}/delete_keys"), json!({"keys": ["total_iops_sec"]})).await;
}

#[tokio::test]
async fn an_attached_volume_changes_its_type_only_if_its_front_end_specs_stay() {
    let cloud = Cloud::new();
    let front = make(&cloud, json!({"name": "front", "consumer": "front-end", "total_iops_sec": "7"})).await;
    let back = make(&cloud, json!({"name": "back", "consumer": null, "qos_policy": "gold", "vendor:key": "x"})).await;
    make_type(&cloud, "front", &front).await;
    make_type(&cloud, "back", &back).await;
    let act = format!("POST /v3/volumes/{}/action", cloud.add_until("available", "volume", json!({"size": 1})).await);
    cloud.expect(202, MEMBER, &act, json!({"os-attach": {"host_name": "h", "mountpoint": "/dev/vdb"}})).await;
    cloud.expect(400, MEMBER, &act, json!({"os-retype": {"new_type": "front"}})).await;
    cloud.expect(202, MEMBER, &act, json!({"os-retype": {"new_type": "back"}})).await;
}
