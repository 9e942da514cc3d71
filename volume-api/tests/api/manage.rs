use crate::support::resources::{snapshot, volume};
use crate::support::{ADMIN, Cloud, MEMBER};
use ashlar_types::control::{ControlReply, ControlRequest};
use serde_json::{Value, json};

const HOST: &str = "ashlar@default#default";

#[tokio::test]
async fn a_volume_and_its_snapshot_leave_the_api_and_come_back() {
    let cloud = Cloud::new();
    let volume = volume(&cloud).await;
    let snapshot = snapshot(&cloud, &volume, "s").await;
    let unmanage = json!({"os-unmanage": {}});
    cloud.expect(403, MEMBER, &format!("POST /v3/snapshots/{snapshot}/action"), unmanage.clone()).await;
    cloud.expect(400, ADMIN, &format!("POST /v3/volumes/{volume}/action"), unmanage.clone()).await;
    cloud.expect(202, ADMIN, &format!("POST /v3/snapshots/{snapshot}/action"), unmanage.clone()).await;
    cloud.expect(404, ADMIN, &format!("GET /v3/snapshots/{snapshot}"), Value::Null).await;

    let name = format!("snapshot-{snapshot}");
    let list = "GET /v3/manageable_snapshots/detail?host=ashlar@default%23default";
    let rows = cloud.expect(200, ADMIN, list, Value::Null).await["manageable-snapshots"].clone();
    assert_eq!((&rows[0]["reference"]["source-name"], &rows[0]["safe_to_manage"]), (&json!(name), &json!(true)));
    assert_eq!(rows[0]["source_reference"]["source-name"], format!("volume-{volume}"));
    let manage = json!({"snapshot": {"volume_id": volume, "ref": {"source-name": name}, "name": "back"}});
    let managed = cloud.expect(202, ADMIN, "POST /v3/os-snapshot-manage", manage.clone()).await;
    let fields: Vec<&String> = managed["snapshot"].as_object().expect("an object").keys().collect();
    let told = "created_at description id metadata name size status updated_at volume_id";
    assert_eq!(fields, told.split(' ').collect::<Vec<_>>(), "tempest takes no others there");
    cloud.expect(400, ADMIN, "POST /v3/os-snapshot-manage", manage).await;
    let id = managed["snapshot"]["id"].as_str().expect("an id");
    cloud.expect(202, ADMIN, &format!("DELETE /v3/snapshots/{id}"), Value::Null).await;

    cloud.expect(202, ADMIN, &format!("POST /v3/volumes/{volume}/action"), unmanage).await;
    cloud.expect(404, ADMIN, &format!("GET /v3/volumes/{volume}"), Value::Null).await;
    let reference = json!({"source-name": format!("volume-{volume}")});
    let manage = json!({"volume": {"host": HOST, "ref": reference, "name": "back", "bootable": true}});
    let managed = cloud.expect(202, ADMIN, "POST /v3/os-volume-manage", manage.clone()).await;
    assert_eq!(managed["volume"]["status"], "creating");
    let id = managed["volume"]["id"].as_str().expect("an id");
    let shown = cloud.until("available", "volumes", id).await;
    assert_eq!((&shown["name"], &shown["size"], &shown["bootable"]), (&json!("back"), &json!(1), &json!("true")));
    assert_eq!(shown["os-vol-host-attr:host"], HOST);
    let refusal = cloud.expect(400, ADMIN, "POST /v3/manageable_volumes", manage).await;
    assert!(refusal["badRequest"]["message"].as_str().expect("text").contains("already managed"));
    cloud.expect(202, ADMIN, &format!("DELETE /v3/volumes/{id}"), Value::Null).await;
}

#[tokio::test]
async fn a_deleted_volume_can_be_brought_back_with_snapshots_that_are_no_longer_managed() {
    let cloud = Cloud::new();
    let volume = volume(&cloud).await;
    let snapshot = snapshot(&cloud, &volume, "s").await;
    let unmanage = json!({"os-unmanage": {}});
    cloud.expect(202, ADMIN, &format!("POST /v3/snapshots/{snapshot}/action"), unmanage).await;
    cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{volume}"), Value::Null).await;
    cloud.expect(404, MEMBER, &format!("GET /v3/volumes/{volume}"), Value::Null).await;
    let Ok(ControlReply::Bin(bin)) = cloud.cluster.ask(ControlRequest::BinList) else { panic!("a list") };
    assert_eq!((bin.len(), bin[0].name.as_str(), bin[0].snapshots), (1, &*format!("volume-{volume}"), 1));
}

#[tokio::test]
async fn what_can_be_managed_is_listed_with_the_reasons_why_not() {
    let cloud = Cloud::new();
    let volume = volume(&cloud).await;
    let path = "/v3/os-volume-manage/detail?host=ashlar@default%23default";
    let rows = cloud.expect(200, ADMIN, &format!("GET {path}"), Value::Null).await["manageable-volumes"].clone();
    assert_eq!((&rows[0]["safe_to_manage"], &rows[0]["cinder_id"]), (&json!(false), &json!(volume)));
    assert_eq!(rows[0]["reason_not_safe"], "already managed");
    cloud.expect(403, MEMBER, &format!("GET {path}"), Value::Null).await;
    cloud.expect(400, ADMIN, "GET /v3/os-volume-manage", Value::Null).await;
    cloud.expect(400, ADMIN, "GET /v3/os-volume-manage?host=lvm@a%23b", Value::Null).await;
    cloud.expect(404, ADMIN, "GET /v3/manageable_volumes?host=ashlar@default%23default 3.7", Value::Null).await;
}

#[tokio::test]
async fn an_empty_zone_and_type_of_a_managed_volume_mean_the_defaults() {
    let cloud = Cloud::new();
    let volume = volume(&cloud).await;
    cloud.expect(202, ADMIN, &format!("POST /v3/volumes/{volume}/action"), json!({"os-unmanage": null})).await;
    let reference = json!({"source-name": format!("volume-{volume}")});
    let manage = json!({"volume": {"host": HOST, "ref": reference, "availability_zone": "", "volume_type": ""}});
    let managed = cloud.expect(202, ADMIN, "POST /v3/os-volume-manage", manage).await;
    assert_eq!(managed["volume"]["availability_zone"], "nova");
}
