mod connectors;
mod nvme;

use crate::support::resources::volume;
use crate::support::{ADMIN, AUDITOR, Cloud, GATEWAY, MEMBER, STRANGER};
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_types::iscsi::{IscsiTarget, TARGETS};
use ashlar_types::records::{RecordKey, RecordsChange};
use ashlar_types::{BootId, DiskName};
use serde_json::{Value, json};

const SERVER: &str = "7f7b0e5a-4b1c-4c39-a3ac-000000000001";

async fn status(cloud: &Cloud, volume: &str) -> Value {
    cloud.expect(200, MEMBER, &format!("GET /v3/volumes/{volume}"), Value::Null).await["volume"]["status"].clone()
}

fn attached_in_cluster(cloud: &Cloud) -> usize {
    match cloud.cluster.ask(ControlRequest::AttachmentList { gateway: None }) {
        Ok(ControlReply::Attachments(attachments)) => attachments.len(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_server_reserves_connects_completes_and_detaches() {
    let cloud = Cloud::new();
    let volume = volume(&cloud).await;
    let reserve = json!({"attachment": {"volume_uuid": volume, "instance_uuid": SERVER, "connector": null}});
    let made = cloud.expect(200, MEMBER, "POST /v3/attachments", reserve.clone()).await;
    let path = format!("/v3/attachments/{}", made["attachment"]["id"].as_str().expect("an id"));
    assert_eq!(
        (&made["attachment"]["status"], &made["attachment"]["connection_info"]),
        (&json!("reserved"), &json!({}))
    );
    assert_eq!((status(&cloud, &volume).await, attached_in_cluster(&cloud)), (json!("reserved"), 0));
    let other = json!({"attachment": {"volume_uuid": volume, "instance_uuid": "7f7b0e5a-4b1c-4c39-a3ac-000000000002"}});
    cloud.expect(400, MEMBER, "POST /v3/attachments", other).await;

    let connector =
        json!({"attachment": {"connector": {"host": "compute1", "ip": "10.0.0.5", "mountpoint": "/dev/vdb"}}});
    for _ in 0..2 {
        let connected = cloud.expect(200, MEMBER, &format!("PUT {path}"), connector.clone()).await;
        let info = &connected["attachment"]["connection_info"];
        assert_eq!((&info["driver_volume_type"], &info["access_mode"]), (&json!("nbd"), &json!("rw")));
        assert_eq!((&info["hosts"], &info["ports"]), (&json!(["10.0.0.1"]), &json!(["10809"])));
    }
    assert_eq!((status(&cloud, &volume).await, attached_in_cluster(&cloud)), (json!("attaching"), 1));
    let known_to = async |who| cloud.expect(200, who, &format!("GET {path}"), Value::Null).await["attachment"].clone();
    assert_eq!(known_to(MEMBER).await["connection_info"]["driver_volume_type"], "nbd");
    let audited = known_to(AUDITOR).await;
    assert_eq!((&audited["instance"], &audited["connection_info"]), (&json!(SERVER), &json!({})), "no way to the data");
    cloud.expect(204, MEMBER, &format!("POST {path}/action"), json!({"os-complete": {}})).await;
    let shown = cloud.expect(200, MEMBER, &format!("GET /v3/volumes/{volume}"), Value::Null).await;
    assert_eq!(shown["volume"]["status"], "in-use");
    assert_eq!(shown["volume"]["attachments"][0]["server_id"], SERVER);
    assert_eq!(shown["volume"]["attachments"][0]["device"], "/dev/vdb");
    cloud.expect(400, MEMBER, &format!("DELETE /v3/volumes/{volume}"), Value::Null).await;

    // Only the compute service may take away what a server uses.
    cloud.expect(409, MEMBER, &format!("DELETE {path}"), Value::Null).await;
    cloud.expect(404, STRANGER, &format!("DELETE {path}"), Value::Null).await;
    let rest = cloud.expect_of_service(200, MEMBER, &format!("DELETE {path}"), Value::Null).await;
    assert_eq!(rest, json!({"attachments": []}));
    assert_eq!((status(&cloud, &volume).await, attached_in_cluster(&cloud)), (json!("available"), 0));
}

#[tokio::test]
async fn a_host_is_on_the_access_list_while_it_has_the_volume_over_nbd() {
    let cloud = Cloud::new();
    let volume = volume(&cloud).await;
    let allowed = || match cloud.cluster.ask(ControlRequest::AttachmentList { gateway: None }) {
        Ok(ControlReply::Attachments(all)) => Vec::from_iter(all[0].terms.policy.allow.iter().map(ToString::to_string)),
        other => panic!("{other:?}"),
    };
    let connect = async |ip: &str| {
        let connector = json!({"host": ip, "ip": ip});
        let body = json!({"attachment": {"volume_uuid": volume, "instance_uuid": SERVER, "connector": connector}});
        let made = cloud.expect(200, MEMBER, "POST /v3/attachments", body).await;
        let export = made["attachment"]["connection_info"]["name"].as_str().expect("a name");
        assert!(ashlar_types::tenure::Tenure::split(export).1.is_some(), "{export}");
        format!("DELETE /v3/attachments/{}", made["attachment"]["id"].as_str().expect("an id"))
    };
    let delete_source = connect("10.0.0.5").await;
    connect("10.0.0.6").await;
    assert_eq!(allowed(), ["local", "10.0.0.5/32", "10.0.0.6/32"]);
    cloud.expect_of_service(200, MEMBER, &delete_source, Value::Null).await;
    assert_eq!(allowed(), ["local", "10.0.0.6/32"]);
}

#[tokio::test]
async fn a_server_that_moves_has_the_volume_twice_and_the_gateway_once() {
    let cloud = Cloud::new();
    let volume = volume(&cloud).await;
    let mut paths = Vec::new();
    for host in ["source", "target"] {
        let body = json!({"attachment": {"volume_uuid": volume, "instance_uuid": SERVER, "connector": {"host": host}}});
        let made = cloud.expect(200, MEMBER, "POST /v3/attachments", body).await;
        let path = format!("/v3/attachments/{}", made["attachment"]["id"].as_str().expect("an id"));
        cloud.expect(204, MEMBER, &format!("POST {path}/action"), json!({"os-complete": {}})).await;
        paths.push(path);
    }
    assert_eq!(attached_in_cluster(&cloud), 1);
    cloud.expect_of_service(200, MEMBER, &format!("DELETE {}", paths[0]), Value::Null).await;
    assert_eq!((status(&cloud, &volume).await, attached_in_cluster(&cloud)), (json!("in-use"), 1));
    cloud.expect_of_service(200, MEMBER, &format!("DELETE {}", paths[1]), Value::Null).await;
    assert_eq!(attached_in_cluster(&cloud), 0);
}

#[tokio::test]
async fn attachments_are_known_from_3_27_on() {
    let cloud = Cloud::new();
    cloud.expect(404, MEMBER, "GET /v3/attachments 3.26", Value::Null).await;
    cloud.expect(200, MEMBER, "GET /v3/attachments 3.27", Value::Null).await;
}

#[tokio::test]
async fn the_older_requests_attach_and_detach_too() {
    let cloud = Cloud::new();
    let volume = volume(&cloud).await;
    let act = format!("POST /v3/volumes/{volume}/action");
    let host = json!({"connector": {"host": "compute1"}});
    cloud.expect(202, MEMBER, &act, json!({"os-reserve": {}})).await;
    cloud.expect(400, MEMBER, &act, json!({"os-reserve": {}})).await;
    let connected = cloud.expect(200, MEMBER, &act, json!({"os-initialize_connection": host})).await;
    assert_eq!(connected["connection_info"]["driver_volume_type"], "nbd");
    assert_eq!(connected["connection_info"]["data"]["ports"], json!(["10809"]));
    assert_eq!((status(&cloud, &volume).await, attached_in_cluster(&cloud)), (json!("attaching"), 1));
    let attach = json!({"os-attach": {"instance_uuid": SERVER, "mountpoint": "/dev/vdb"}});
    cloud.expect(202, MEMBER, &act, attach).await;
    assert_eq!(status(&cloud, &volume).await, "in-use");

    cloud.expect(202, MEMBER, &act, json!({"os-begin_detaching": {}})).await;
    cloud.expect(409, MEMBER, &act, json!({"os-terminate_connection": host})).await;
    cloud.expect_of_service(202, MEMBER, &act, json!({"os-terminate_connection": host})).await;
    assert_eq!((status(&cloud, &volume).await, attached_in_cluster(&cloud)), (json!("detaching"), 0));
    cloud.expect_of_service(202, MEMBER, &act, json!({"os-detach": {}})).await;
    assert_eq!(status(&cloud, &volume).await, "available");
}

#[tokio::test]
async fn deleting_a_volume_ends_its_bare_connections() {
    let cloud = Cloud::new();
    open_portal(&cloud, GATEWAY, "10.0.0.1:3260");
    for is_detached_by_operator in [false, true] {
        let volume = volume(&cloud).await;
        let act = format!("POST /v3/volumes/{volume}/action");
        cloud.expect(200, MEMBER, &act, json!({"os-initialize_connection": {"connector": connector("one")}})).await;
        cloud.expect(400, ADMIN, &act, json!({"os-unmanage": {}})).await;
        if is_detached_by_operator {
            let name = format!("volume-{volume}").parse::<ashlar_types::Name>().expect("a name");
            cloud.cluster.ask(ControlRequest::Detach { name: name.into(), gateway: None }).expect("attached");
        }
        cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{volume}"), Value::Null).await;
        assert_eq!((targets(&cloud).len(), attached_in_cluster(&cloud)), (0, 0));
        cloud.until_gone("volumes", &volume).await;
        assert!(cloud.cluster.sizes().is_empty());
    }
}

#[tokio::test]
async fn a_connection_of_the_cinder_driver_prevents_deletion() {
    let cloud = Cloud::new();
    let path = format!("/v3/volumes/{}", volume(&cloud).await);
    let claim = json!({"metadata": {"cinder-claim-1": "iqn.2026-12.example:one"}});
    cloud.expect(200, MEMBER, &format!("POST {path}/metadata"), claim).await;
    let (act, host) = (format!("POST {path}/action"), json!({"connector": {"host": "one"}}));
    cloud.expect(200, MEMBER, &act, json!({"os-initialize_connection": host})).await;
    cloud.expect(400, MEMBER, &format!("DELETE {path}"), Value::Null).await;
    assert_eq!(attached_in_cluster(&cloud), 1);
    cloud.expect(202, MEMBER, &act, json!({"os-terminate_connection": host})).await;
    cloud.expect(202, MEMBER, &format!("DELETE {path}"), Value::Null).await;
}

#[tokio::test]
async fn an_administrator_takes_a_volume_by_force() {
    let cloud = Cloud::new();
    let volume = volume(&cloud).await;
    let body = json!({"attachment": {"volume_uuid": volume, "instance_uuid": SERVER, "connector": {"host": "gone"}}});
    cloud.expect(200, MEMBER, "POST /v3/attachments", body).await;
    let act = format!("POST /v3/volumes/{volume}/action");
    cloud.expect(403, MEMBER, &act, json!({"os-force_detach": {}})).await;
    cloud.expect(202, ADMIN, &act, json!({"os-force_detach": {"connector": null}})).await;
    assert_eq!((status(&cloud, &volume).await, attached_in_cluster(&cloud)), (json!("available"), 0));
}

/// As a gateway that serves iSCSI says it.
fn open_portal(cloud: &Cloud, gateway: &str, address: &str) {
    let portal = json!({"name": gateway, "boot": 1, "address": address, "group": 1});
    put(cloud, &format!("iscsi-gateway/{gateway}"), portal.to_string().into_bytes(), None);
}

fn put(cloud: &Cloud, key: &str, value: Vec<u8>, command: Option<ControlRequest>) {
    let put = vec![(RecordKey::new(key).expect("a key"), value)];
    let change = RecordsChange { put, command, ..RecordsChange::default() };
    cloud.cluster.ask(ControlRequest::RecordsChange(Box::new(change))).expect("no condition");
}

fn targets(cloud: &Cloud) -> Vec<IscsiTarget> {
    let question = ControlRequest::RecordsOf { prefix: TARGETS.into(), after: None };
    let Ok(ControlReply::Records(targets)) = cloud.cluster.ask(question) else { panic!("a read") };
    targets.records.iter().map(|record| serde_json::from_slice(&record.value).expect("a target")).collect()
}

/// Who may log in, by target.
fn let_in(cloud: &Cloud) -> Vec<Vec<String>> {
    let names = |target: IscsiTarget| target.initiators.into_iter().map(|entry| entry.name.expect("none for all"));
    targets(cloud).into_iter().map(|target| names(target).collect()).collect()
}

fn connector(host: &str) -> Value {
    json!({"host": host, "initiator": format!("iqn.2026-12.example:{host}")})
}

/// Returns the path of the attachment, and how the host connects.
async fn attach(cloud: &Cloud, volume: &str, connector: &Value) -> (String, Value) {
    let body = json!({"attachment": {"volume_uuid": volume, "instance_uuid": SERVER, "connector": connector}});
    let mut made = cloud.expect(200, MEMBER, "POST /v3/attachments", body).await;
    let path = format!("/v3/attachments/{}", made["attachment"]["id"].as_str().expect("an id"));
    (path, made["attachment"]["connection_info"].take())
}

#[tokio::test]
async fn hosts_with_an_initiator_attach_over_iscsi_and_nobody_else_may() {
    let cloud = Cloud::new();
    open_portal(&cloud, GATEWAY, "10.0.0.1:3260");
    let volume = volume(&cloud).await;
    let (one, info) = attach(&cloud, &volume, &connector("one")).await;
    assert_eq!((&info["driver_volume_type"], &info["target_lun"]), (&json!("iscsi"), &json!(0)));
    assert_eq!((&info["target_portal"], &info["target_portals"]), (&json!("10.0.0.1:3260"), &Value::Null));
    assert!(info["target_iqn"].as_str().expect("a name").starts_with("iqn."));
    let (two, _) = attach(&cloud, &volume, &connector("two")).await;
    assert_eq!(let_in(&cloud), [["iqn.2026-12.example:one", "iqn.2026-12.example:two"]]);
    let other = json!({"attachment": {"connector": connector("three")}});
    let moved = cloud.expect(200, MEMBER, &format!("PUT {one}"), other).await;
    assert_eq!(moved["attachment"]["connection_info"]["driver_volume_type"], "iscsi");
    assert_eq!(let_in(&cloud), [["iqn.2026-12.example:two", "iqn.2026-12.example:three"]]);
    cloud.expect_of_service(200, MEMBER, &format!("DELETE {one}"), Value::Null).await;
    assert_eq!(let_in(&cloud), [["iqn.2026-12.example:two"]]);
    cloud.expect_of_service(200, MEMBER, &format!("DELETE {two}"), Value::Null).await;
    assert_eq!((let_in(&cloud).len(), attached_in_cluster(&cloud)), (0, 0));

    let connector = json!({"connector": connector("one")});
    let act = format!("POST /v3/volumes/{volume}/action");
    let connected = cloud.expect(200, MEMBER, &act, json!({"os-initialize_connection": connector})).await;
    assert_eq!(connected["connection_info"]["driver_volume_type"], "iscsi");
    cloud.expect(202, MEMBER, &act, json!({"os-terminate_connection": connector})).await;
    assert_eq!(let_in(&cloud).len(), 0);
}

#[tokio::test]
async fn a_gateway_never_has_a_volume_of_an_initiator_without_its_target() {
    let cloud = Cloud::new();
    open_portal(&cloud, GATEWAY, "10.0.0.1:3260");
    let volume = volume(&cloud).await;
    let changed_at = |prefix: String| match cloud.cluster.ask(ControlRequest::RecordsOf { prefix, after: None }) {
        Ok(ControlReply::Records(page)) => page.records[0].revision,
        other => panic!("{other:?}"),
    };
    // The volume's status changes as the host connects, and not afterwards.
    let is_one_change = || changed_at(TARGETS.into()) == changed_at(format!("volume/{volume}"));
    let (path, _) = attach(&cloud, &volume, &connector("one")).await;
    assert!(is_one_change());
    cloud.expect(200, MEMBER, &format!("PUT {path}"), json!({"attachment": {"connector": connector("two")}})).await;
    assert!(is_one_change());
    assert_eq!(let_in(&cloud), [["iqn.2026-12.example:two"]]);
}

/// Which generation of the volume's attachment the gateway has when it asks.
fn generation(cloud: &Cloud) -> u64 {
    let name = DiskName::from(targets(cloud).remove(0).volume_name);
    let request = ControlRequest::OpenAttachment { name, gateway: GATEWAY.to_owned(), boot: BootId(1) };
    match cloud.cluster.ask(request).expect("it has the volume") {
        ControlReply::Opened(grant) => grant.generation.0.into(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_host_that_lets_go_is_fenced_unless_another_one_would_get_errors_over_nbd() {
    let cloud = Cloud::new();
    open_portal(&cloud, GATEWAY, "10.0.0.1:3260");
    let volume = volume(&cloud).await;
    let (one, _) = attach(&cloud, &volume, &connector("one")).await;
    let (two, _) = attach(&cloud, &volume, &connector("two")).await;
    attach(&cloud, &volume, &connector("three")).await;
    assert_eq!((generation(&cloud), targets(&cloud)[0].tenure), (1, 0));
    cloud.expect_of_service(200, MEMBER, &format!("DELETE {one}"), Value::Null).await;
    assert_eq!((generation(&cloud), targets(&cloud)[0].tenure), (2, 1));
    let (four, _) = attach(&cloud, &volume, &json!({"host": "four"})).await;
    cloud.expect_of_service(200, MEMBER, &format!("DELETE {two}"), Value::Null).await;
    assert_eq!(generation(&cloud), 2);
    assert_eq!(let_in(&cloud), [["iqn.2026-12.example:three", "NBD"]]);
    cloud.expect_of_service(200, MEMBER, &format!("DELETE {four}"), Value::Null).await;
    assert_eq!(let_in(&cloud), [["iqn.2026-12.example:three"]]);
}

#[tokio::test]
async fn each_host_proves_itself_by_a_secret_of_its_own_that_stays() {
    let cloud = Cloud::new();
    open_portal(&cloud, GATEWAY, "10.0.0.1:3260");
    let volume = volume(&cloud).await;
    let login = |info: &Value| ["auth_method", "auth_username", "auth_password"].map(|key| info[key].clone());
    let (path, one) = attach(&cloud, &volume, &connector("one")).await;
    let (_, two) = attach(&cloud, &volume, &connector("two")).await;
    assert_eq!(login(&one)[..2], [json!("CHAP"), json!("iqn.2026-12.example:one")]);
    assert_eq!(one["auth_password"].as_str().map(str::len), Some(16));
    assert_ne!(one["auth_password"], two["auth_password"]);
    let again = cloud.expect(200, MEMBER, &format!("GET {path}"), Value::Null).await;
    assert_eq!(login(&again["attachment"]["connection_info"]), login(&one));
    let kept = targets(&cloud).remove(0).initiators.remove(0).login.expect("one that is asked for");
    assert_eq!([json!(kept.user), json!(kept.secret)], login(&one)[1..]);
    let audited = cloud.expect(200, AUDITOR, &format!("GET {path}"), Value::Null).await;
    assert_eq!(audited["attachment"]["connection_info"], json!({}));
}

#[tokio::test]
async fn a_volume_is_reached_through_two_gateways_and_first_through_the_one_that_has_it() {
    let cloud = Cloud::new();
    open_portal(&cloud, GATEWAY, "10.0.0.1:3260");
    let volume = volume(&cloud).await;
    let mut multipath = connector("one");
    multipath["multipath"] = json!(true);
    let (path, info) = attach(&cloud, &volume, &multipath).await;
    assert_eq!((&info["target_portals"], &info["target_luns"]), (&json!(["10.0.0.1:3260"]), &json!([0])));

    open_portal(&cloud, "other", "10.0.0.2:3260");
    let (_, info) = attach(&cloud, &volume, &connector("two")).await;
    assert_eq!(info["target_portal"], "10.0.0.1:3260");
    assert_eq!(info["target_portals"], json!(["10.0.0.1:3260", "10.0.0.2:3260"]));
    assert_eq!(info["target_iqns"], json!([info["target_iqn"], info["target_iqn"]]));
    assert_eq!(info["target_luns"], json!([0, 0]));

    // As a gateway takes it.
    let target = targets(&cloud).remove(0).moved_to("other");
    let name = DiskName::from(target.volume_name.clone());
    let command = ControlRequest::MoveAttachment { name, from: GATEWAY.to_owned(), to: "other".to_owned() };
    put(&cloud, &format!("{TARGETS}{}", target.name), serde_json::to_vec(&target).expect("JSON"), Some(command));
    let again = json!({"attachment": {"connector": multipath}});
    let again = cloud.expect(200, MEMBER, &format!("PUT {path}"), again).await;
    let info = &again["attachment"]["connection_info"];
    assert_eq!(info["target_portal"], "10.0.0.2:3260");
    assert_eq!(info["target_portals"], json!(["10.0.0.2:3260", "10.0.0.1:3260"]));
    cloud
        .expect(
            202,
            ADMIN,
            &format!("POST /v3/volumes/{volume}/action"),
            json!({"os-reset_status": {"attach_status": "detached"}}),
        )
        .await;
    assert_eq!((targets(&cloud).len(), attached_in_cluster(&cloud)), (0, 0));
}

#[tokio::test]
async fn a_volume_stays_at_one_gateway_while_a_host_has_it_over_nbd() {
    let cloud = Cloud::new();
    open_portal(&cloud, GATEWAY, "10.0.0.1:3260");
    open_portal(&cloud, "other", "10.0.0.2:3260");
    let volume = volume(&cloud).await;
    attach(&cloud, &volume, &connector("one")).await;
    assert_eq!(targets(&cloud)[0].gateways, [GATEWAY, "other"]);
    let (nbd, info) = attach(&cloud, &volume, &json!({"host": "two"})).await;
    assert_eq!((&info["driver_volume_type"], &info["hosts"]), (&json!("nbd"), &json!(["10.0.0.1"])));
    assert_eq!(targets(&cloud)[0].gateways, [GATEWAY]);
    attach(&cloud, &volume, &connector("three")).await;
    assert_eq!(targets(&cloud)[0].gateways, [GATEWAY]);
    cloud.expect_of_service(200, MEMBER, &format!("DELETE {nbd}"), Value::Null).await;
    attach(&cloud, &volume, &connector("four")).await;
    assert_eq!(targets(&cloud)[0].gateways, [GATEWAY, "other"]);
}

#[tokio::test]
async fn an_attachment_is_completed_whatever_value_the_action_has() {
    let cloud = Cloud::new();
    for value in [Value::Null, json!({}), json!("an id")] {
        let volume = volume(&cloud).await;
        let (path, _) = attach(&cloud, &volume, &json!({"host": "one"})).await;
        let act = format!("POST {path}/action 3.44");
        cloud.expect(400, MEMBER, &act, json!({})).await;
        cloud.expect(204, MEMBER, &act, json!({"os-complete": value})).await;
        assert_eq!(status(&cloud, &volume).await, "in-use");
    }
}

#[tokio::test]
async fn a_shelved_server_uses_a_volume_before_it_has_a_host() {
    let cloud = Cloud::new();
    let volume = volume(&cloud).await;
    let (path, _) = attach(&cloud, &volume, &Value::Null).await;
    cloud.expect(204, MEMBER, &format!("POST {path}/action"), json!({"os-complete": null})).await;
    assert_eq!((status(&cloud, &volume).await, attached_in_cluster(&cloud)), (json!("in-use"), 0));
    let host = json!({"attachment": {"connector": {"host": "one"}}});
    let unshelved = cloud.expect(200, MEMBER, &format!("PUT {path}"), host).await;
    assert_eq!(unshelved["attachment"]["connection_info"]["driver_volume_type"], "nbd");
    assert_eq!((status(&cloud, &volume).await, attached_in_cluster(&cloud)), (json!("in-use"), 1));
}

#[tokio::test]
async fn hosts_that_have_a_volume_at_the_same_time_have_it_in_the_same_mode() {
    let cloud = Cloud::new();
    open_portal(&cloud, GATEWAY, "10.0.0.1:3260");
    for (first, other) in [("ro", "rw"), ("rw", "ro")] {
        let volume = volume(&cloud).await;
        let ask = async |code: u16, mode: &str, connector: Value| {
            let body = json!({"volume_uuid": volume, "instance_uuid": SERVER, "mode": mode, "connector": connector});
            let made = cloud.expect(code, MEMBER, "POST /v3/attachments", json!({"attachment": body})).await;
            format!("/v3/attachments/{}", made["attachment"]["id"].as_str().unwrap_or_default())
        };
        let paths = [ask(200, first, connector("one")).await, ask(200, first, connector("two")).await];
        ask(400, other, connector("three")).await;
        let host = json!({"connector": connector("three")});
        if first == "ro" {
            let act = format!("POST /v3/volumes/{volume}/action");
            cloud.expect(400, MEMBER, &act, json!({"os-initialize_connection": host})).await;
        }
        let connect = format!("PUT {}", ask(200, other, Value::Null).await);
        for path in paths {
            cloud.expect(400, MEMBER, &connect, json!({"attachment": host})).await;
            cloud.expect_of_service(200, MEMBER, &format!("DELETE {path}"), Value::Null).await;
        }
        let connected = cloud.expect(200, MEMBER, &connect, json!({"attachment": host})).await;
        assert_eq!(connected["attachment"]["connection_info"]["access_mode"], other);
    }
}
