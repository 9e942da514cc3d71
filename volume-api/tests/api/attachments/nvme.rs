//! Hosts that attach over NVMe/TCP.

use super::connectors::{assert_refused, volume_of_type, with_portal};
use super::{SERVER, attach, attached_in_cluster, connector, let_in, put, targets, volume};
use crate::support::{Cloud, GATEWAY, MEMBER};
use ashlar_types::nvme::{HostKeys, Key};
use serde_json::{Value, json};

fn open_port(cloud: &Cloud, gateway: &str, address: &str) {
    let port = json!({"name": gateway, "boot": 1, "address": address, "group": 1});
    put(cloud, &format!("nvme-gateway/{gateway}"), port.to_string().into_bytes(), None);
}

fn with_both_protocols() -> Cloud {
    let cloud = with_portal();
    open_port(&cloud, GATEWAY, "10.0.0.1:4420");
    cloud
}

fn nqn(host: &str) -> String {
    format!("nqn.2026-12.example:{host}")
}

/// As os-brick describes a host with open-iscsi and nvme-cli.
fn compute_host(host: &str) -> Value {
    let mut connector = connector(host);
    connector["nqn"] = nqn(host).into();
    connector
}

#[tokio::test]
async fn the_volume_type_selects_nvme_and_each_host_is_fenced_when_it_leaves() {
    let cloud = with_both_protocols();
    open_port(&cloud, "other", "[fd00::2]:4421");
    let volume = volume_of_type(&cloud, json!({"storage_protocol": "NVMe-TCP"})).await;
    let (one, info) = attach(&cloud, &volume, &compute_host("One")).await;
    assert_eq!((&info["driver_volume_type"], &info["host_nqn"]), (&json!("nvmeof"), &json!(nqn("One"))));
    assert_eq!(info["portals"], json!([["10.0.0.1", "4420", "tcp"], ["fd00::2", "4421", "tcp"]]));
    assert!(info["target_nqn"].as_str().unwrap().starts_with("nqn."));
    assert_eq!((info["vol_uuid"].as_str().map(str::len), &info["dhchap_secret"]), (Some(36), &Value::Null));

    let (two, _) = attach(&cloud, &volume, &compute_host("two")).await;
    assert_eq!(let_in(&cloud), [[nqn("One"), nqn("two")]]);
    cloud.expect_of_service(200, MEMBER, &format!("DELETE {one}"), Value::Null).await;
    assert_eq!((let_in(&cloud), targets(&cloud)[0].tenure), (vec![vec![nqn("two")]], 1));
    cloud.expect_of_service(200, MEMBER, &format!("DELETE {two}"), Value::Null).await;
    assert_eq!((let_in(&cloud).len(), attached_in_cluster(&cloud)), (0, 0));
}

#[tokio::test]
async fn the_first_host_of_a_target_learns_the_sector_size() {
    for protocol in ["iSCSI", "NVMe-TCP"] {
        let cloud = with_both_protocols();
        let volume = volume_of_type(&cloud, json!({"storage_protocol": protocol, "ashlar:sector_size": "4096"})).await;
        cloud.until("available", "volumes", &volume).await;
        let (_, info) = attach(&cloud, &volume, &compute_host("one")).await;
        assert_eq!(info["logical_block_size"], "4096", "{info}");
    }
}

#[tokio::test]
async fn nvme_is_never_replaced_by_another_protocol() {
    let cloud = with_portal();
    let volume = volume_of_type(&cloud, json!({"storage_protocol": "nvmeof"})).await;
    assert_refused(&cloud, &volume, &compute_host("one")).await;
    open_port(&cloud, GATEWAY, "10.0.0.1:4420");
    for connector in [connector("one"), json!({"nqn": "one"}), json!({"nqn": nqn("one"), "dhchap": "yes"})] {
        assert_refused(&cloud, &volume, &connector).await;
    }
}

#[tokio::test]
async fn other_volumes_stay_on_iscsi_and_the_protocols_do_not_mix() {
    let cloud = with_both_protocols();
    let nvme_host = json!({"nqn": nqn("two"), "dhchap": true});
    assert_refused(&cloud, &volume_of_type(&cloud, json!({"storage_protocol": "iSCSI"})).await, &nvme_host).await;
    let volume = volume(&cloud).await;
    assert_refused(&cloud, &volume, &json!({"nqn": nqn("one")})).await;
    assert_eq!(attach(&cloud, &volume, &compute_host("one")).await.1["driver_volume_type"], "iscsi");
    let body = json!({"attachment": {"volume_uuid": volume, "instance_uuid": SERVER, "connector": nvme_host}});
    let refusal = cloud.expect(400, MEMBER, "POST /v3/attachments", body).await;
    assert!(refusal.to_string().contains("attached over iSCSI"), "{refusal}");
}

#[tokio::test]
async fn the_older_requests_tell_hosts_apart_by_their_nqns_and_give_each_a_secret() {
    let cloud = with_both_protocols();
    let act = format!("POST /v3/volumes/{}/action", volume(&cloud).await);
    let secret = async |host: &str| -> Key {
        let body = json!({"os-initialize_connection": {"connector": {"nqn": nqn(host), "dhchap": true}}});
        let reply = cloud.expect(200, MEMBER, &act, body).await;
        reply["connection_info"]["data"]["dhchap_secret"].as_str().unwrap().parse().unwrap()
    };
    let (one, two) = (secret("one").await, secret("two").await);
    assert!(one != two && one == secret("one").await);
    for _ in 0..2 {
        cloud.expect(202, MEMBER, &act, json!({"os-terminate_connection": {"connector": {"nqn": nqn("two")}}})).await;
        assert_eq!(let_in(&cloud), [[nqn("one")]]);
    }
    assert_eq!(HostKeys::of(&targets(&cloud)[0].initiators[0]).unwrap().host, Some(one));
    assert_ne!(secret("two").await, two);
}
