use crate::support::resources::{shown, snapshot};
use crate::support::{ADMIN, Cloud, MEMBER, READER, STRANGER};
use ashlar_types::Name;
use ashlar_types::control::{ControlReply, ControlRequest, VolumeState};
use serde_json::{Value, json};

/// A volume that is available, and the path of its actions.
async fn volume(cloud: &Cloud) -> (String, String) {
    let id = cloud.add("volume", json!({"size": 2})).await;
    let path = format!("POST /v3/volumes/{id}/action");
    (id, path)
}

#[tokio::test]
async fn an_action_is_one_that_exists() {
    let cloud = Cloud::new();
    let (_, act) = volume(&cloud).await;
    let refusal = cloud.expect(400, MEMBER, &act, json!({"os-dance": {}})).await;
    assert_eq!(refusal["badRequest"]["message"], "There is no such action: os-dance.");
    for body in [json!({}), json!({"os-extend": {}, "revert": {}}), json!([]), json!({"os-set_bootable": null})] {
        cloud.expect(400, MEMBER, &act, body).await;
    }
    cloud.expect(404, STRANGER, &act, json!({"os-set_bootable": {"bootable": true}})).await;
    cloud.expect(403, READER, &act, json!({"os-set_bootable": {"bootable": true}})).await;
}

#[tokio::test]
async fn an_administrator_says_what_a_volumes_status_is() {
    let cloud = Cloud::new();
    let (id, act) = volume(&cloud).await;
    cloud.expect(403, MEMBER, &act, json!({"os-reset_status": {"status": "error"}})).await;
    cloud
        .expect(202, ADMIN, &act, json!({"os-reset_status": {"status": "Error", "migration_status": "migrating"}}))
        .await;
    let volume = shown(&cloud, &id).await;
    assert_eq!((&volume["status"], &volume["migration_status"]), (&json!("error"), &json!("migrating")));
    for wrong in [
        json!({}),
        json!({"status": "tired"}),
        json!({"status": "deleting"}),
        json!({"status": "in-use"}),
        json!({"attach_status": "x"}),
        json!({"migration_status": "x"}),
        json!({"colour": "red"}),
    ] {
        cloud.expect(400, ADMIN, &act, json!({"os-reset_status": wrong})).await;
    }
}

#[tokio::test]
async fn an_administrator_says_that_nobody_has_a_volume() {
    let cloud = Cloud::new();
    let (id, act) = volume(&cloud).await;
    let connector = json!({"host": "h"});
    for is_lost in [false, true] {
        cloud.expect(200, MEMBER, &act, json!({"os-initialize_connection": {"connector": connector}})).await;
        cloud.expect(202, MEMBER, &act, json!({"os-attach": {"host_name": "h", "mountpoint": "/dev/vdb"}})).await;
        cloud.expect(202, ADMIN, &act, json!({"os-reset_status": {"status": "error"}})).await;
        cloud.expect(202, ADMIN, &act, json!({"os-reset_status": {"attach_status": "attached"}})).await;
        let name = format!("volume-{id}").parse::<Name>().expect("a name");
        if is_lost {
            cloud.cluster.ask(ControlRequest::Detach { name: name.clone().into(), gateway: None }).expect("attached");
        }
        cloud.expect(202, ADMIN, &act, json!({"os-reset_status": {"attach_status": "detached"}})).await;
        let volume = shown(&cloud, &id).await;
        assert_eq!((&volume["status"], &volume["attachments"]), (&json!("available"), &json!([])));
        let Ok(ControlReply::Volume(info)) = cloud.cluster.ask(ControlRequest::VolumeShow { name }) else {
            panic!("a volume")
        };
        assert_eq!(info.state, VolumeState::Available);
    }
}

#[tokio::test]
async fn a_member_clears_a_failed_extension_and_no_other_error() {
    let cloud = Cloud::new();
    let (id, act) = volume(&cloud).await;
    let cleared = async |status: &str| {
        cloud.expect(202, ADMIN, &act, json!({"os-reset_status": {"status": status}})).await;
        cloud.expect(202, MEMBER, &act, json!({"ashlar-clear_extend_error": {}})).await;
        shown(&cloud, &id).await["status"].clone()
    };
    assert_eq!(cleared("error_restoring").await, "error_restoring");
    assert_eq!(cleared("error_extending").await, "available");
    cloud.expect(202, MEMBER, &act, json!({"os-attach": {"host_name": "h", "mountpoint": "/dev/vdb"}})).await;
    assert_eq!(cleared("error_extending").await, "in-use");
}

#[tokio::test]
async fn flags_are_set_and_shown() {
    let cloud = Cloud::new();
    let (id, act) = volume(&cloud).await;
    cloud.expect(200, MEMBER, &act, json!({"os-set_bootable": {"bootable": "True"}})).await;
    assert_eq!(shown(&cloud, &id).await["bootable"], "true");
    assert_eq!(shown(&cloud, &id).await["metadata"], json!({}));
    for flag in [true, false] {
        cloud.expect(202, MEMBER, &act, json!({"os-update_readonly_flag": {"readonly": flag}})).await;
        let expected = if flag { "True" } else { "False" };
        assert_eq!(shown(&cloud, &id).await["metadata"]["readonly"], expected);
    }
    cloud.expect(400, MEMBER, &act, json!({"os-update_readonly_flag": {"readonly": "maybe"}})).await;
}

#[tokio::test]
async fn image_metadata_is_added_shown_and_removed() {
    let cloud = Cloud::new();
    let (id, act) = volume(&cloud).await;
    assert_eq!(shown(&cloud, &id).await.get("volume_image_metadata"), None);
    let set = json!({"os-set_image_metadata": {"metadata": {"image_id": "5137", "kernel": "k"}}});
    assert_eq!(cloud.expect(200, MEMBER, &act, set).await["metadata"]["kernel"], "k");
    cloud.expect(200, MEMBER, &act, json!({"os-unset_image_metadata": {"key": "kernel"}})).await;
    cloud.expect(404, MEMBER, &act, json!({"os-unset_image_metadata": {"key": "kernel"}})).await;
    let left = cloud.expect(200, READER, &act, json!({"os-show_image_metadata": null})).await;
    assert_eq!(left, json!({"metadata": {"image_id": "5137"}}));
    assert_eq!(shown(&cloud, &id).await["volume_image_metadata"], json!({"image_id": "5137"}));
}

#[tokio::test]
async fn a_volume_grows_also_while_it_is_used() {
    let cloud = Cloud::new();
    let (id, act) = volume(&cloud).await;
    let extend = |size: Value| json!({"os-extend": {"new_size": size}});
    cloud.expect(202, MEMBER, &act, extend(json!("3"))).await;
    assert_eq!(shown(&cloud, &id).await["size"], 3);
    for wrong in [json!(3), json!(0), json!("x"), Value::Null, json!(1u64 << 40)] {
        let answer = cloud.call(MEMBER, &act, extend(wrong.clone())).await;
        assert!([400, 413].contains(&answer.code), "{wrong}: {}", answer.code);
    }
    cloud.expect(202, ADMIN, &act, json!({"os-attach": {"host_name": "h", "mountpoint": "/dev/vdb"}})).await;
    cloud.expect(400, MEMBER, &format!("{act} 3.41"), extend(json!(4))).await;
    cloud.expect(202, MEMBER, &format!("{act} 3.42"), extend(json!(4))).await;
    assert_eq!((&shown(&cloud, &id).await["size"], &shown(&cloud, &id).await["status"]), (&json!(4), &json!("in-use")));
    assert_eq!(cloud.cluster.sizes()[&format!("volume-{id}")], 4 << 30);
    cloud.expect(400, ADMIN, &act, json!({"os-extend_volume_completion": {"error": false}})).await;
}

#[tokio::test]
async fn a_volume_is_reverted_to_its_newest_snapshot_only() {
    let cloud = Cloud::new();
    let (id, act) = volume(&cloud).await;
    let old = snapshot(&cloud, &id, "old").await;
    let new = snapshot(&cloud, &id, "new").await;
    let revert = |snapshot: &str| json!({"revert": {"snapshot_id": snapshot}});
    cloud.expect(400, MEMBER, &act, revert(&old)).await;
    cloud.expect(400, MEMBER, &act, revert("none")).await;
    cloud.expect(404, MEMBER, &format!("{act} 3.39"), revert(&new)).await;
    cloud.expect(202, MEMBER, &act, revert(&new)).await;
    assert_eq!(shown(&cloud, &id).await["status"], "available");
    cloud.expect(202, MEMBER, &act, json!({"os-extend": {"new_size": 3}})).await;
    cloud.until("available", "volumes", &id).await;
    let refusal = cloud.expect(400, MEMBER, &act, revert(&new)).await;
    assert!(refusal["badRequest"]["message"].as_str().expect("text").contains("size"), "{refusal}");
}

#[tokio::test]
async fn a_refusal_names_the_field_that_is_wrong() {
    let cloud = Cloud::new();
    let (_, act) = volume(&cloud).await;
    let create = "POST /v3/volumes";
    for (what, body, beginning) in [
        (create, json!({"volume": {"size": 0}}), "size. Value: 0. 0 is less than the minimum of 1"),
        (create, json!({"volume": {"size": 1, "name": 7}}), "name. "),
        (create, json!({"volume": {"size": 1, "metadata": {"purpose": []}}}), "purpose. "),
        (&act, json!({"os-extend": {"new_size": -1}}), "new_size. Value: -1. -1 is less than the minimum of 1"),
        (&act, json!({"os-set_bootable": {"bootable": "maybe"}}), "bootable. "),
    ] {
        let refusal = cloud.expect(400, MEMBER, what, body).await;
        let message = refusal["badRequest"]["message"].as_str().expect("a text");
        assert!(message.starts_with(&format!("Invalid input for field/attribute {beginning}")), "{message}");
    }
}

#[tokio::test]
async fn a_reserved_volume_is_not_reverted_but_is_deleted_by_force() {
    let cloud = Cloud::new();
    let (id, act) = volume(&cloud).await;
    let snapshot = snapshot(&cloud, &id, "s").await;
    cloud.expect(200, MEMBER, "POST /v3/attachments", json!({"attachment": {"volume_uuid": id}})).await;
    cloud.expect(409, MEMBER, &act, json!({"revert": {"snapshot_id": snapshot}})).await;
    cloud.expect(400, MEMBER, &format!("DELETE /v3/volumes/{id}?cascade=true"), Value::Null).await;
    cloud.expect(202, ADMIN, &format!("DELETE /v3/volumes/{id}?cascade=true&force=true"), Value::Null).await;
    assert_eq!(cloud.expect(200, MEMBER, "GET /v3/attachments", Value::Null).await["attachments"], json!([]));
}
