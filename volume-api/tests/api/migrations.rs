//! Volumes that move from one pool to another: by an administrator's word, or for a new type.

use crate::support::intercepted::Intercepted;
use crate::support::resources::{shown, snapshot, volume};
use crate::support::{ADMIN, Cloud, MEMBER, TestCluster};
use ashlar_types::control::{ControlReply, ControlRequest, Provision, VolumeInfo};
use ashlar_volume_api::service::Service;
use serde_json::{Value, json};
use std::sync::Arc;

const HOST: &str = "ashlar@default#default";
const OTHER: &str = "ashlar@other#other";

fn two_pools() -> Cloud {
    let cluster = TestCluster::new();
    cluster.add_pool("other");
    Cloud::on(Arc::new(cluster))
}

fn act(id: &str) -> String {
    format!("POST /v3/volumes/{id}/action")
}

fn migrate(host: &str) -> Value {
    json!({"os-migrate_volume": {"host": host, "force_host_copy": false, "lock_volume": true}})
}

fn retype(new_type: &str, policy: &str) -> Value {
    json!({"os-retype": {"new_type": new_type, "migration_policy": policy}})
}

pub async fn until_migration(cloud: &Cloud, status: &str, id: &str) -> Value {
    until_field(cloud, "migration_status", status, id).await
}

pub async fn until_field(cloud: &Cloud, field: &str, value: &str, id: &str) -> Value {
    let asked = async {
        loop {
            let volume = shown(cloud, id).await;
            if volume[field] == value {
                return volume;
            }
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        }
    };
    let answer = tokio::time::timeout(std::time::Duration::from_secs(20), asked).await;
    answer.unwrap_or_else(|_| panic!("{field} of {id} is never {value}"))
}

/// What the cluster has: one volume, without snapshots.
fn only_volume(cloud: &Cloud) -> VolumeInfo {
    assert_eq!(cloud.cluster.snapshots(), Vec::<String>::new());
    let Ok(ControlReply::Volumes(mut volumes)) = cloud.cluster.ask(ControlRequest::VolumeList) else {
        panic!("a list")
    };
    assert_eq!(volumes.len(), 1, "{volumes:?}");
    volumes.remove(0)
}

async fn used(cloud: &Cloud, name: &str) -> Value {
    let quotas = cloud.expect(200, ADMIN, "GET /v3/os-quota-sets/aa01?usage=True", Value::Null).await;
    quotas["quota_set"][name]["in_use"].clone()
}

#[tokio::test]
async fn a_volume_moves_to_the_pool_of_its_new_type() {
    let cloud = two_pools();
    cloud.add_type("here", json!({"volume_backend_name": "default"})).await;
    cloud.add_type("there", json!({"volume_backend_name": "other", "ashlar:provision": "eager"})).await;
    let id = cloud.add("volume", json!({"size": 2, "volume_type": "here"})).await;
    assert_eq!(shown(&cloud, &id).await["os-vol-host-attr:host"], HOST);

    cloud.expect(202, MEMBER, &act(&id), retype("there", "never")).await;
    assert_eq!(shown(&cloud, &id).await["volume_type"], "here", "it would have to move");
    let messages = cloud.expect(200, MEMBER, "GET /v3/messages", Value::Null).await;
    assert_eq!(messages["messages"][0]["resource_uuid"], id);

    cloud.expect(202, MEMBER, &act(&id), retype("there", "on-demand")).await;
    // As tempest does: the first answer with the new type has all else too.
    let volume = until_field(&cloud, "volume_type", "there", &id).await;
    let told = ["volume_type", "os-vol-host-attr:host", "status", "os-vol-mig-status-attr:migstat"];
    assert_eq!(told.map(|field| volume[field].as_str().expect("text")), ["there", OTHER, "available", "success"]);
    assert_eq!([used(&cloud, "volumes_here").await, used(&cloud, "gigabytes_there").await], [json!(0), json!(2)]);
    let name = format!("volume-{id}");
    let copied = async {
        while only_volume(&cloud).provision != Provision::Eager {
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(20), copied).await.expect("it gets all its space");
    let info = only_volume(&cloud);
    assert_eq!((info.name.as_str(), info.pool_name.as_str(), info.size), (&*name, "other", 2 << 30));
    assert_eq!(info.origin, None, "nothing of it is in the old pool");
    cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{id}"), Value::Null).await;
    assert!(cloud.cluster.sizes().is_empty());
}

#[tokio::test]
async fn a_volume_is_used_while_its_data_follow() {
    let cloud = two_pools();
    cloud.cluster.works(false);
    let id = volume(&cloud).await;
    cloud.expect(403, MEMBER, &act(&id), migrate(OTHER)).await;
    cloud.expect(202, ADMIN, &act(&id), migrate(OTHER)).await;
    let volume = until_field(&cloud, "os-vol-host-attr:host", OTHER, &id).await;
    assert_eq!((&volume["migration_status"], &volume["status"]), (&json!("migrating"), &json!("available")));
    assert_eq!(only_volume(&cloud).origin.map(|origin| origin.deleted), Some(true));
    cloud.expect(400, ADMIN, &act(&id), migrate(HOST)).await;

    let attachment = json!({"attachment": {"volume_uuid": id, "connector": {"host": "h"}}});
    let made = cloud.expect(200, MEMBER, "POST /v3/attachments", attachment).await;
    let export = made["attachment"]["connection_info"]["name"].as_str().expect("a name");
    assert_eq!(ashlar_types::tenure::Tenure::split(export).0, only_volume(&cloud).name.as_str());
    cloud.cluster.works(true);
    assert_eq!(until_migration(&cloud, "success", &id).await["status"], "attaching");
    assert_eq!(only_volume(&cloud).origin, None);
}

#[tokio::test]
async fn a_volume_in_use_moves_and_its_host_goes_on_with_what_it_has() {
    let cloud = two_pools();
    let id = volume(&cloud).await;
    let (host, others) = match shown(&cloud, &id).await["os-vol-host-attr:host"] == HOST {
        true => (HOST, OTHER),
        false => (OTHER, HOST),
    };
    let backend = host.rsplit('#').next().expect("a pool");
    cloud.add_type("back", json!({"volume_backend_name": backend, "ashlar:provision": "lazy"})).await;
    let server = "7f7b0e5a-4b1c-4c39-a3ac-000000000001";
    let attachment = json!({"attachment": {"volume_uuid": id, "instance_uuid": server, "connector": {"host": "h"}}});
    let made = cloud.expect(200, MEMBER, "POST /v3/attachments", attachment).await["attachment"].clone();
    let path = format!("/v3/attachments/{}", made["id"].as_str().expect("an id"));
    cloud.expect(204, MEMBER, &format!("POST {path}/action"), json!({"os-complete": null})).await;
    let before = only_volume(&cloud);

    cloud.expect(202, ADMIN, &act(&id), migrate(others)).await;
    let volume = until_migration(&cloud, "success", &id).await;
    assert_eq!((&volume["status"], &volume["os-vol-host-attr:host"]), (&json!("in-use"), &json!(others)));
    cloud.expect(202, MEMBER, &act(&id), retype("back", "on-demand")).await;
    let volume = until_migration(&cloud, "success", &id).await;
    let told = ["volume_type", "os-vol-host-attr:host", "status"];
    assert_eq!(told.map(|field| volume[field].as_str().expect("text")), ["back", host, "in-use"]);

    let after = only_volume(&cloud);
    assert_eq!((after.pool, after.provision, after.stable_id()), (before.pool, Provision::Lazy, before.stable_id()));
    assert_eq!(after.attachments.iter().map(|one| one.id).collect::<Vec<_>>(), [before.attachments[0].id]);
    let now = cloud.expect(200, MEMBER, &format!("GET {path}"), Value::Null).await;
    assert_eq!(now["attachment"]["connection_info"], made["connection_info"]);
}

#[tokio::test]
async fn a_volume_can_be_deleted_while_its_data_follow() {
    let cloud = two_pools();
    cloud.cluster.works(false);
    let id = volume(&cloud).await;
    cloud.expect(202, ADMIN, &act(&id), migrate(OTHER)).await;
    until_field(&cloud, "os-vol-host-attr:host", OTHER, &id).await;
    cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{id}"), Value::Null).await;
    assert!(cloud.cluster.sizes().is_empty());
}

#[tokio::test]
async fn what_can_not_move_is_refused() {
    let cloud = two_pools();
    let id = volume(&cloud).await;
    for wrong in ["elsewhere@x#x", "ashlar@none#none", HOST] {
        cloud.expect(400, ADMIN, &act(&id), migrate(wrong)).await;
    }
    for wrong in [json!({}), json!({"cluster": "ashlar@other"}), json!({"host": OTHER, "cluster": "c"})] {
        cloud.expect(400, ADMIN, &act(&id), json!({"os-migrate_volume": wrong})).await;
    }
    let taken = snapshot(&cloud, &id, "s").await;
    cloud.expect(400, ADMIN, &act(&id), migrate(OTHER)).await;
    cloud.expect(202, MEMBER, &format!("DELETE /v3/snapshots/{taken}"), Value::Null).await;
    let disable = json!({"host": "ashlar@other", "binary": "cinder-volume"});
    cloud.expect(200, ADMIN, "PUT /v3/os-services/disable", disable).await;
    cloud.expect(400, ADMIN, &act(&id), migrate(OTHER)).await;
}

#[tokio::test]
async fn a_retype_takes_the_snapshots_along() {
    let cloud = two_pools();
    cloud.add_type("there", json!({"volume_backend_name": "other"})).await;
    let id = volume(&cloud).await;
    let taken = snapshot(&cloud, &id, "s").await;
    let before = cloud.cluster.snapshots();
    cloud.expect(202, MEMBER, &act(&id), retype("there", "on-demand")).await;
    let volume = until_migration(&cloud, "success", &id).await;
    let told = ["status", "volume_type", "os-vol-host-attr:host"];
    assert_eq!(told.map(|field| volume[field].as_str().expect("text")), ["available", "there", OTHER]);
    assert_eq!(cloud.cluster.snapshots(), before);
    let project = volume["os-vol-tenant-attr:tenant_id"].as_str().expect("an id");
    let usage = cloud.expect(200, ADMIN, &format!("GET /v3/os-quota-sets/{project}?usage=true"), Value::Null).await;
    assert_eq!(usage["quota_set"]["snapshots_there"]["in_use"], 1);
    let revert = json!({"revert": {"snapshot_id": taken}});
    cloud.expect(202, MEMBER, &act(&id), revert).await;
}

#[tokio::test]
async fn a_volume_stays_if_its_type_or_the_cluster_refuses_the_move() {
    let cluster = Arc::new(TestCluster::new());
    cluster.add_pool("other");
    let link = Intercepted::new(cluster.clone());
    let cloud = Cloud::of(Service::new(link.clone()), cluster);
    cloud.add_type("here", json!({"volume_backend_name": "default"})).await;
    cloud.add_type("there", json!({"volume_backend_name": "other"})).await;
    let id = cloud.add("volume", json!({"size": 1, "volume_type": "here"})).await;
    cloud.expect(202, ADMIN, &act(&id), migrate(OTHER)).await;
    assert_eq!(shown(&cloud, &id).await["migration_status"], "error", "its type is for the other pool");

    link.refuse(|command| matches!(command, ControlRequest::VolumeMigrate { .. }));
    cloud.expect(202, MEMBER, &act(&id), retype("there", "on-demand")).await;
    let volume = cloud.until("available", "volumes", &id).await;
    let told = ["volume_type", "os-vol-host-attr:host", "migration_status"];
    assert_eq!(told.map(|field| volume[field].as_str().expect("text")), ["here", HOST, "error"]);
    assert_eq!(cloud.cluster.sizes().into_keys().collect::<Vec<_>>(), [format!("volume-{id}")]);
}

#[tokio::test]
async fn the_compute_service_changes_a_server_over_to_another_volume() {
    let cloud = two_pools();
    let (old, new) = (volume(&cloud).await, volume(&cloud).await);
    let server = "7f7b0e5a-4b1c-4c39-a3ac-000000000001";
    let attach = json!({"os-attach": {"instance_uuid": server, "mountpoint": "/dev/vdb"}});
    cloud.expect(202, MEMBER, &act(&old), attach).await;
    let completion = |error: bool| json!({"os-migrate_volume_completion": {"new_volume": new, "error": error}});
    for (error, user, other) in [(true, &old, &new), (false, &new, &old)] {
        let kept = cloud.expect(200, ADMIN, &act(&old), completion(error)).await;
        assert_eq!(kept, json!({"save_volume_id": new}));
        assert_eq!(shown(&cloud, user).await["attachments"][0]["server_id"], server);
        let (user, other) = (shown(&cloud, user).await, shown(&cloud, other).await);
        assert_eq!((&user["status"], &other["status"]), (&json!("in-use"), &json!("available")));
    }
    cloud.expect(202, ADMIN, &act(&old), migrate(OTHER)).await;
    until_migration(&cloud, "success", &old).await;
    cloud.expect(400, ADMIN, &act(&old), completion(false)).await;
}
