//! A connector is served as it asks, or refused.

use super::{SERVER, attach, attached_in_cluster, connector, let_in, open_portal, status, volume};
use crate::support::{ADMIN, Cloud, GATEWAY, MEMBER, TestCluster};
use ashlar_types::Level;
use ashlar_volume_api::core::State;
use ashlar_volume_api::core::attachment::{Attachment, check_protocol};
use ashlar_volume_api::service::Service;
use serde_json::{Value, json};
use std::sync::Arc;

pub fn with_portal() -> Cloud {
    let cloud = Cloud::new();
    open_portal(&cloud, GATEWAY, "10.0.0.1:3260");
    cloud
}

pub async fn volume_of_type(cloud: &Cloud, specs: Value) -> String {
    cloud.add_type("t", specs).await;
    cloud.add("volume", json!({"size": 1, "volume_type": "t"})).await
}

/// All three requests that take a connector refuse it, and no gateway gets the volume.
pub async fn assert_refused(cloud: &Cloud, volume: &str, connector: &Value) {
    let create = json!({"attachment": {"volume_uuid": volume, "connector": connector}});
    cloud.expect(400, MEMBER, "POST /v3/attachments", create).await;
    let initialize = json!({"os-initialize_connection": {"connector": connector}});
    cloud.expect(400, MEMBER, &format!("POST /v3/volumes/{volume}/action"), initialize).await;
    let (path, _) = attach(cloud, volume, &Value::Null).await;
    cloud.expect(400, MEMBER, &format!("PUT {path}"), json!({"attachment": {"connector": connector}})).await;
    cloud.expect(200, MEMBER, &format!("DELETE {path}"), Value::Null).await;
    assert_eq!((status(cloud, volume).await, attached_in_cluster(cloud)), (json!("available"), 0), "{connector}");
}

#[tokio::test]
async fn a_connector_that_cannot_have_its_protocol_is_not_sent_to_nbd() {
    let cloud = with_portal();
    let volume = volume(&cloud).await;
    for initiator in [json!("iqn.2026-12.example:my_host"), json!("host"), json!(""), json!(["iqn.2026-12.example:a"])]
    {
        assert_refused(&cloud, &volume, &json!({"host": "h", "initiator": initiator})).await;
    }
    assert_refused(&cloud, &volume, &json!({"host": "h", "nqn": "nqn.2026-12.example:h"})).await;
    assert_refused(&cloud, &volume, &json!({"host": "h", "wwpns": ["10000090fa534cd0"]})).await;
    assert_refused(&cloud, &volume, &json!({"host": "h", "mode": "readonly"})).await;
    open_portal(&cloud, GATEWAY, "");
    assert_refused(&cloud, &volume, &connector("one")).await;
}

#[tokio::test]
async fn from_level_8_an_initiator_gets_a_secret_without_iscsi_chap() {
    for (level, has_secret) in [(Level::SEVEN, false), (Level::EIGHT, true)] {
        let cluster = Arc::new(TestCluster::at_level(level));
        let cloud = Cloud::with_iscsi_chap(Service::new(cluster.clone()), cluster, false);
        open_portal(&cloud, GATEWAY, "10.0.0.1:3260");
        let (_, info) = attach(&cloud, &volume(&cloud).await, &connector("one")).await;
        assert_eq!((&info["driver_volume_type"], info["auth_password"].is_string()), (&json!("iscsi"), has_secret));
    }
}

#[test]
fn without_chap_an_initiator_gets_nbd_only_in_a_cluster_without_iscsi() {
    let mut state = State::new();
    let volume = json!({"id": "v", "project_id": "p", "user_id": "u", "size": 1, "status": "available", "created_at": 0,
        "cluster_name": "v", "pool": "default", "availability_zone": "nova"});
    state.put("volume/v", volume.to_string().as_bytes()).expect("readable");
    let attachment = json!({"id": "a", "volume_id": "v", "project_id": "p", "status": "attaching", "is_read_only": false,
        "connector": connector("one"), "created_at": 0});
    let attachment: Attachment = serde_json::from_value(attachment).expect("readable");
    assert_eq!(check_protocol(&state, &attachment, GATEWAY, false), Ok(()));
    let portal = json!({"name": "other", "boot": 1, "address": "10.0.0.2:3260", "group": 1});
    state.put("iscsi-gateway/other", portal.to_string().as_bytes()).expect("readable");
    assert_eq!(check_protocol(&state, &attachment, GATEWAY, false).map_err(|fault| fault.code), Err(400));
}

#[tokio::test]
async fn a_volume_type_requires_iscsi_or_permits_nbd() {
    let cloud = with_portal();
    let volume = volume_of_type(&cloud, json!({"storage_protocol": "iscsi", "cacheable": "<is> True"})).await;
    assert_refused(&cloud, &volume, &json!({"host": "h"})).await;
    let (_, info) = attach(&cloud, &volume, &connector("one")).await;
    assert_eq!((&info["driver_volume_type"], &info["cacheable"]), (&json!("iscsi"), &json!(true)));

    let cloud = Cloud::new();
    let volume = volume_of_type(&cloud, json!({"capabilities:storage_protocol": "nbd", "vendor:unknown": "x"})).await;
    assert_eq!(attach(&cloud, &volume, &connector("one")).await.1["driver_volume_type"], "nbd");
}

#[tokio::test]
async fn the_mode_in_a_connector_is_followed() {
    let cloud = Cloud::new();
    let read_only = json!({"host": "h", "mode": "ro"});
    assert_eq!(attach(&cloud, &volume(&cloud).await, &read_only).await.1["access_mode"], "ro");
    let (path, _) = attach(&cloud, &volume(&cloud).await, &json!({"host": "h"})).await;
    cloud.expect(400, MEMBER, &format!("PUT {path}"), json!({"attachment": {"connector": read_only}})).await;
}

#[tokio::test]
async fn an_empty_connector_or_a_volume_in_error_is_not_connected() {
    let cloud = Cloud::new();
    let volume = volume(&cloud).await;
    let (path, _) = attach(&cloud, &volume, &Value::Null).await;
    cloud.expect(400, MEMBER, &format!("PUT {path}"), json!({"attachment": {"connector": {}}})).await;
    let reset = json!({"os-reset_status": {"status": "error"}});
    cloud.expect(202, ADMIN, &format!("POST /v3/volumes/{volume}/action"), reset).await;
    cloud.expect(409, MEMBER, &format!("PUT {path}"), json!({"attachment": {"connector": {"host": "h"}}})).await;
    assert_eq!(attached_in_cluster(&cloud), 0);
}

#[tokio::test]
async fn the_older_requests_tell_connectors_apart_by_their_initiators() {
    let cloud = with_portal();
    let act = format!("POST /v3/volumes/{}/action", volume(&cloud).await);
    let initialize = async |connector: &Value| {
        let body = json!({"os-initialize_connection": {"connector": connector}});
        cloud.expect(200, MEMBER, &act, body).await["connection_info"].clone()
    };
    let terminate = async |connector: &Value| {
        cloud.expect(202, MEMBER, &act, json!({"os-terminate_connection": {"connector": connector}})).await;
    };
    assert_eq!(initialize(&json!({"host": "one"})).await["driver_volume_type"], "nbd");
    assert_eq!(initialize(&connector("one")).await["driver_volume_type"], "iscsi");
    terminate(&json!({"host": "one"})).await;

    let hostless = |name: &str| json!({"initiator": format!("iqn.2026-12.example:{name}"), "enforce_multipath": true});
    for name in ["two", "three"] {
        let info = initialize(&hostless(name)).await;
        assert_eq!(info["data"]["auth_username"], hostless(name)["initiator"]);
        assert_eq!((&info["enforce_multipath"], &info["data"]["enforce_multipath"]), (&json!(true), &json!(true)));
    }
    terminate(&hostless("two")).await;
    assert_eq!(let_in(&cloud), [["iqn.2026-12.example:one", "iqn.2026-12.example:three"]]);
    terminate(&Value::Null).await;
    assert_eq!((let_in(&cloud).len(), attached_in_cluster(&cloud)), (0, 0));
}

#[tokio::test]
async fn the_older_requests_can_be_given_up_and_repeated() {
    let cloud = Cloud::new();
    let volume = volume(&cloud).await;
    let act = format!("POST /v3/volumes/{volume}/action");
    let host = json!({"connector": {"host": "h"}});
    cloud.expect(202, MEMBER, &act, json!({"os-reserve": {}})).await;
    cloud.expect(200, MEMBER, &act, json!({"os-initialize_connection": host})).await;
    cloud.expect(202, MEMBER, &act, json!({"os-terminate_connection": host})).await;
    assert_eq!(status(&cloud, &volume).await, "available");

    for _ in 0..2 {
        cloud
            .expect(202, MEMBER, &act, json!({"os-attach": {"instance_uuid": SERVER, "mountpoint": "/dev/vdb"}}))
            .await;
    }
    let attachments = cloud.until("in-use", "volumes", &volume).await["attachments"].clone();
    assert_eq!(attachments.as_array().map(Vec::len), Some(1));
    for _ in 0..2 {
        let detach = json!({"os-detach": {"attachment_id": attachments[0]["attachment_id"]}});
        cloud.expect_of_service(202, MEMBER, &act, detach).await;
    }
    assert_eq!(status(&cloud, &volume).await, "available");
}
