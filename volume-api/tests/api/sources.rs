use crate::support::resources::{shown, snapshot, volume};
use crate::support::{ADMIN, Cloud, MEMBER, STRANGER};
use ashlar_types::Name;
use ashlar_types::control::{ControlReply, ControlRequest, Provision};
use serde_json::{Value, json};
use std::time::Duration;

async fn make(cloud: &Cloud, volume: Value) -> String {
    let made = cloud.expect(202, MEMBER, "POST /v3/volumes", json!({ "volume": volume })).await;
    assert_eq!(made["volume"]["status"], "creating");
    let id = made["volume"]["id"].as_str().expect("an id").to_owned();
    cloud.until("available", "volumes", &id).await;
    id
}

#[tokio::test]
async fn volumes_are_made_from_a_snapshot_that_may_go_then() {
    let cloud = Cloud::new();
    let source = volume(&cloud).await;
    let snapshot = snapshot(&cloud, &source, "s").await;
    let same = make(&cloud, json!({"snapshot_id": snapshot})).await;
    let larger = make(&cloud, json!({"snapshot_id": snapshot, "size": "3"})).await;
    assert_eq!((&shown(&cloud, &same).await["size"], &shown(&cloud, &larger).await["size"]), (&json!(1), &json!(3)));
    assert_eq!(shown(&cloud, &larger).await["snapshot_id"], json!(snapshot));
    assert_eq!(cloud.cluster.sizes()[&format!("volume-{larger}")], 3 << 30);

    cloud.expect(202, MEMBER, &format!("DELETE /v3/snapshots/{snapshot}"), Value::Null).await;
    cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{source}"), Value::Null).await;
    assert_eq!(shown(&cloud, &same).await["status"], "available");
}

#[tokio::test]
async fn a_copy_of_a_volume_leaves_nothing_on_it() {
    let cloud = Cloud::new();
    let source = volume(&cloud).await;
    let act = format!("POST /v3/volumes/{source}/action");
    cloud.expect(200, MEMBER, &act, json!({"os-set_bootable": {"bootable": true}})).await;
    cloud.expect(202, MEMBER, &act, json!({"os-attach": {"host_name": "h", "mountpoint": "/dev/vdb"}})).await;
    let copy = make(&cloud, json!({"source_volid": source, "size": 2})).await;
    let shown = shown(&cloud, &copy).await;
    assert_eq!(
        (&shown["source_volid"], &shown["bootable"], &shown["size"]),
        (&json!(source), &json!("true"), &json!(2))
    );
    assert_eq!(cloud.cluster.snapshots(), Vec::<String>::new());
}

#[tokio::test]
async fn a_copy_whose_type_wants_all_its_space_lets_go_of_its_source() {
    let cloud = Cloud::new();
    let full = json!({"volume_type": {"name": "full", "extra_specs": {"ashlar:provision": "eager"}}});
    cloud.expect(200, ADMIN, "POST /v3/types", full).await;
    let source = volume(&cloud).await;
    let snapshot = snapshot(&cloud, &source, "s").await;
    let retyped = make(&cloud, json!({"snapshot_id": snapshot})).await;
    let retype = json!({"os-retype": {"new_type": "full"}});
    cloud.expect(202, MEMBER, &format!("POST /v3/volumes/{retyped}/action"), retype).await;
    let cloned = make(&cloud, json!({"snapshot_id": snapshot, "volume_type": "full"})).await;
    let copied = make(&cloud, json!({"source_volid": source, "volume_type": "full"})).await;
    for id in [retyped, cloned, copied] {
        let name: Name = format!("volume-{id}").parse().expect("a name");
        let is_full = async {
            loop {
                let shown = cloud.cluster.ask(ControlRequest::VolumeShow { name: name.clone() });
                let Ok(ControlReply::Volume(info)) = shown else { panic!("{shown:?}") };
                if info.provision == Provision::Eager {
                    return info.origin;
                }
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        let origin = tokio::time::timeout(Duration::from_secs(20), is_full).await.expect("it gets all its space");
        assert_eq!(origin, None);
        assert_eq!(shown(&cloud, &id).await["status"], "available");
    }
}

#[tokio::test]
async fn a_volume_that_is_being_copied_is_deleted_when_the_copy_is_done() {
    let cloud = Cloud::new();
    let source = volume(&cloud).await;
    let made = cloud.expect(202, MEMBER, "POST /v3/volumes", json!({"volume": {"source_volid": source}})).await;
    cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{source}"), Value::Null).await;
    cloud.until("available", "volumes", made["volume"]["id"].as_str().expect("an id")).await;
    cloud.until_gone("volumes", &source).await;
}

#[tokio::test]
async fn a_source_is_one_that_there_is_and_no_larger_than_the_volume() {
    let cloud = Cloud::new();
    let source = make(&cloud, json!({"size": 2})).await;
    let snapshot = snapshot(&cloud, &source, "s").await;
    let none = "00000000-0000-4000-8000-000000000000";
    let create = "POST /v3/volumes";
    for (code, volume) in [
        (400, json!({})),
        (400, json!({"size": 0})),
        (400, json!({"size": "#$%"})),
        (400, json!({"size": -1})),
        (400, json!({"size": ""})),
        (400, json!({"size": 1, "snapshot_id": snapshot})),
        (400, json!({"size": 1, "source_volid": source})),
        (400, json!({"snapshot_id": snapshot, "source_volid": source})),
        (400, json!({"size": 1, "snapshot_id": "no id"})),
        (400, json!({"size": 1, "colour": "red"})),
        (400, json!({"size": 1, "multiattach": true})),
        (404, json!({"size": 1, "snapshot_id": none})),
        (404, json!({"size": 1, "source_volid": none})),
        (404, json!({"size": 1, "volume_type": none})),
    ] {
        cloud.expect(code, MEMBER, create, json!({ "volume": volume })).await;
    }
    cloud.expect(202, MEMBER, "POST /v3/volumes 3.52", json!({"volume": {"size": 1, "colour": "red"}})).await;
    cloud.expect(404, STRANGER, create, json!({"volume": {"source_volid": source}})).await;
    cloud
        .expect(
            202,
            ADMIN,
            &format!("POST /v3/snapshots/{snapshot}/action"),
            json!({"os-reset_status": {"status": "error"}}),
        )
        .await;
    cloud.expect(400, MEMBER, create, json!({"volume": {"snapshot_id": snapshot}})).await;
}

#[tokio::test]
async fn a_volume_is_deleted_with_its_snapshots_if_that_is_asked() {
    let cloud = Cloud::new();
    let source = volume(&cloud).await;
    let snapshot = snapshot(&cloud, &source, "s").await;
    let clone = make(&cloud, json!({"snapshot_id": snapshot})).await;
    let path = format!("DELETE /v3/volumes/{source}");
    cloud.expect(400, MEMBER, &path, Value::Null).await;
    cloud.expect(202, MEMBER, &format!("{path}?cascade=True"), Value::Null).await;
    cloud.expect(404, MEMBER, &format!("GET /v3/snapshots/{snapshot}"), Value::Null).await;
    assert_eq!(shown(&cloud, &clone).await["status"], "available");
}

#[tokio::test]
async fn force_deletes_from_any_status_and_is_for_administrators() {
    let cloud = Cloud::new();
    let reset = json!({"os-reset_status": {"status": "backing-up"}});
    for (what, body) in
        [("DELETE /v3/volumes/ID?force=1", Value::Null), ("POST /v3/volumes/ID/action", json!({"os-force_delete": {}}))]
    {
        let id = volume(&cloud).await;
        cloud.expect(202, ADMIN, &format!("POST /v3/volumes/{id}/action"), reset.clone()).await;
        cloud.expect(400, MEMBER, &format!("DELETE /v3/volumes/{id}"), Value::Null).await;
        cloud.expect(403, MEMBER, &what.replace("ID", &id), body.clone()).await;
        cloud.expect(202, ADMIN, &what.replace("ID", &id), body).await;
        cloud.expect(404, ADMIN, &format!("GET /v3/volumes/{id}"), Value::Null).await;
    }
}
