//! Volumes that their compute host encrypts: whose their keys are, who gets copies, and when they end.

use crate::images::parts;
use crate::support::disks::MemoryDisks;
use crate::support::glance::{StandIn, Trouble};
use crate::support::resources::snapshot;
use crate::support::{ADMIN, Cloud, MEMBER, READER, STRANGER, TestCluster};
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_types::{Level, Name};
use ashlar_volume_api::core::secret::seal::MasterKey;
use ashlar_volume_api::service::{Parts, Repository, Service};
use serde_json::{Value, json};
use std::sync::Arc;
use tempfile::TempDir;

fn with_keys(master: u8) -> Parts {
    Parts { master_key: Some(MasterKey::new(&[master; 32])), ..Parts::default() }
}

/// With a type `luks`.
async fn cloud(cluster: Arc<TestCluster>, parts: Parts) -> Cloud {
    let cloud = Cloud::of(Service::with(cluster.clone(), parts), cluster);
    add_type(&cloud, "luks", json!({})).await;
    cloud
}

async fn add_type(cloud: &Cloud, name: &str, others: Value) -> String {
    let id = cloud.add_type(name, json!({})).await;
    let mut encryption =
        json!({"provider": "luks", "control_location": "front-end", "cipher": "aes-xts-plain64", "key_size": 256});
    encryption.as_object_mut().expect("an object").extend(others.as_object().expect("an object").clone());
    let body = json!({ "encryption": encryption });
    cloud.expect(200, ADMIN, &format!("POST /v3/types/{id}/encryption"), body).await;
    id
}

/// The ids of a new volume and of its key.
async fn volume(cloud: &Cloud, body: Value) -> (String, String) {
    let id = cloud.add("volume", body).await;
    let shown = cloud.until("available", "volumes", &id).await;
    assert_eq!(shown["encrypted"], true);
    (id, shown["encryption_key_id"].as_str().expect("a key").to_owned())
}

/// As the compute service fetches it.
async fn key(cloud: &Cloud, token: &str, id: &str) -> Vec<u8> {
    let answer = cloud.call(token, &format!("GET /key-manager/v1/secrets/{id}/payload"), Value::Null).await;
    assert_eq!((answer.code, answer.bytes.len()), (200, 32), "{}", answer.body);
    answer.bytes.to_vec()
}

async fn has_no_key(cloud: &Cloud, id: &str) {
    cloud.expect(404, ADMIN, &format!("GET /key-manager/v1/secrets/{id}"), Value::Null).await;
}

#[tokio::test]
async fn volumes_are_filtered_by_encryption_and_by_a_status_in_any_case() {
    let cloud = cloud(Arc::new(TestCluster::new()), with_keys(1)).await;
    volume(&cloud, json!({"size": 1, "volume_type": "luks"})).await;
    for (query, count) in [("encrypted=True", 1), ("encrypted=False", 0), ("status=Available", 1), ("status=Error", 0)]
    {
        let list = cloud.expect(200, READER, &format!("GET /v3/volumes?{query}"), Value::Null).await;
        assert_eq!(list["volumes"].as_array().map(Vec::len), Some(count), "{query}");
    }
}

#[tokio::test]
async fn a_volume_has_a_key_that_its_project_fetches_and_that_ends_with_it() {
    let cloud = cloud(Arc::new(TestCluster::new()), with_keys(1)).await;
    let (id, key_id) = volume(&cloud, json!({"size": 1, "volume_type": "luks"})).await;
    let path = format!("/v3/volumes/{id}");
    let older = cloud.expect(200, READER, &format!("GET {path} 3.63"), Value::Null).await;
    assert_eq!((&older["volume"]["encrypted"], older["volume"].get("encryption_key_id")), (&json!(true), None));
    let told = cloud.expect(200, READER, &format!("GET {path}/encryption"), Value::Null).await;
    let expected = json!({
        "encryption_key_id": key_id, "provider": "luks", "control_location": "front-end", "cipher": "aes-xts-plain64",
        "key_size": 256,
    });
    assert_eq!(told, expected);
    let told = cloud.expect(200, READER, &format!("GET {path}/encryption/encryption_key_id"), Value::Null).await;
    assert_eq!(told, json!(key_id));
    let attachment = json!({"attachment": {"volume_uuid": id, "connector": {"host": "h"}}});
    let attachment = cloud.expect(200, MEMBER, "POST /v3/attachments", attachment).await;
    assert_eq!(attachment["attachment"]["connection_info"]["encrypted"], true);
    let attachment = attachment["attachment"]["id"].as_str().expect("an id");
    cloud.expect(200, MEMBER, &format!("DELETE /v3/attachments/{attachment}"), Value::Null).await;

    let other = volume(&cloud, json!({"size": 1, "volume_type": "luks"})).await.1;
    assert_ne!(key(&cloud, MEMBER, &key_id).await, key(&cloud, MEMBER, &other).await);
    let payload = format!("GET /key-manager/v1/secrets/{key_id}/payload");
    for stranger in [STRANGER, READER, ADMIN] {
        cloud.expect(403, stranger, &payload, Value::Null).await;
    }
    cloud.expect(409, MEMBER, &format!("DELETE /key-manager/v1/secrets/{key_id}"), Value::Null).await;
    cloud.expect(202, MEMBER, &format!("DELETE {path}"), Value::Null).await;
    cloud.expect(404, MEMBER, &payload, Value::Null).await;
    cloud.cluster.ask(ControlRequest::BinPurge { volume: crate::owners::bin(&cloud)[0].id }).expect("purged");
    cloud.expect(404, MEMBER, &payload, Value::Null).await;
    key(&cloud, MEMBER, &other).await;
}

#[tokio::test]
async fn each_copy_of_a_volume_has_a_copy_of_the_key() {
    let cloud = cloud(Arc::new(TestCluster::new()), with_keys(1)).await;
    let (source, source_key) = volume(&cloud, json!({"size": 1, "volume_type": "luks"})).await;
    let content = key(&cloud, MEMBER, &source_key).await;
    let taken = snapshot(&cloud, &source, "s").await;
    let mut ids = vec![source_key];
    for from in [json!({"source_volid": source}), json!({"snapshot_id": taken, "volume_type": "luks"})] {
        let (_, copy) = volume(&cloud, from).await;
        assert!(!ids.contains(&copy));
        ids.push(copy);
    }
    cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{source}?cascade=true&permanent=true"), Value::Null).await;
    has_no_key(&cloud, &ids[0]).await;
    for copy in &ids[1..] {
        assert_eq!(key(&cloud, MEMBER, copy).await, content);
    }
}

#[tokio::test]
async fn a_group_is_copied_with_the_keys_of_its_volumes() {
    let cloud = cloud(Arc::new(TestCluster::new()), with_keys(1)).await;
    cloud.expect(202, ADMIN, "POST /v3/group_types", json!({"group_type": {"name": "t"}})).await;
    let group = json!({"group": {"group_type": "t", "volume_types": ["luks"]}});
    let group = cloud.expect(202, MEMBER, "POST /v3/groups", group).await["group"]["id"].clone();
    let (_, original) = volume(&cloud, json!({"size": 1, "volume_type": "luks", "group_id": group})).await;
    let copy = json!({"create-from-src": {"source_group_id": group}});
    let copy = cloud.expect(202, MEMBER, "POST /v3/groups/action", copy).await["group"]["id"].clone();
    cloud.until("available", "groups", copy.as_str().expect("an id")).await;
    let path = format!("GET /v3/volumes/detail?group_id={}", copy.as_str().expect("an id"));
    let copied = cloud.expect(200, MEMBER, &path, Value::Null).await["volumes"][0]["encryption_key_id"].clone();
    let copied = copied.as_str().expect("a key");
    assert_ne!(copied, original);
    assert_eq!(key(&cloud, MEMBER, copied).await, key(&cloud, MEMBER, &original).await);
}

#[tokio::test]
async fn what_nobody_could_read_is_refused() {
    let cloud = cloud(Arc::new(TestCluster::new()), with_keys(1)).await;
    add_type(&cloud, "same", json!({})).await;
    add_type(&cloud, "other", json!({"key_size": 512})).await;
    add_type(&cloud, "storage", json!({"control_location": "back-end"})).await;
    add_type(&cloud, "vague", json!({"cipher": null})).await;
    add_type(&cloud, "odd", json!({"key_size": 100})).await;
    let shared = add_type(&cloud, "shared", json!({})).await;
    let specs = json!({"extra_specs": {"multiattach": "<is> True"}});
    cloud.expect(200, ADMIN, &format!("POST /v3/types/{shared}/extra_specs"), specs).await;
    let refused = async |token: &str, what: &str, body: Value, why: &str| {
        let answer = cloud.expect(400, token, what, body).await;
        let message = answer["badRequest"]["message"].as_str().expect("a reason");
        assert!(message.contains(why), "{message}");
    };
    let create = "POST /v3/volumes";
    for (name, why) in [("storage", "back-end"), ("vague", "cipher"), ("odd", "key_size"), ("shared", "Multiattach")] {
        refused(MEMBER, create, json!({"volume": {"size": 1, "volume_type": name}}), why).await;
    }
    let (encrypted, _) = volume(&cloud, json!({"size": 1, "volume_type": "luks"})).await;
    let plain = crate::support::resources::volume(&cloud).await;
    let of = |source: &str, name: &str| json!({"volume": {"source_volid": source, "volume_type": name}});
    refused(MEMBER, create, of(&plain, "luks"), "not encrypted").await;
    refused(MEMBER, create, of(&encrypted, "__DEFAULT__"), "is encrypted").await;
    refused(MEMBER, create, of(&encrypted, "other"), "with different settings").await;

    let act = |id: &str| format!("POST /v3/volumes/{id}/action");
    let retype = |name: &str| json!({"os-retype": {"new_type": name, "migration_policy": "never"}});
    refused(MEMBER, &act(&plain), retype("luks"), "different encryption settings").await;
    refused(MEMBER, &act(&encrypted), retype("__DEFAULT__"), "different encryption settings").await;
    refused(MEMBER, &act(&encrypted), retype("other"), "different encryption settings").await;
    refused(MEMBER, &act(&encrypted), retype("shared"), "multi-attach").await;
    cloud.expect(202, MEMBER, &act(&encrypted), retype("same")).await;
    refused(ADMIN, &act(&encrypted), json!({"os-unmanage": {}}), "not supported").await;
    cloud.expect(202, ADMIN, &act(&plain), json!({"os-unmanage": {}})).await;
    let found = json!({"source-name": format!("volume-{plain}")});
    let manage = json!({"volume": {"host": "ashlar@default#default", "ref": found, "volume_type": "luks"}});
    refused(ADMIN, "POST /v3/os-volume-manage", manage, "not supported").await;
}

#[tokio::test]
async fn who_takes_a_volume_gets_a_key_of_his_own() {
    let cloud = cloud(Arc::new(TestCluster::new()), with_keys(1)).await;
    let (id, old) = volume(&cloud, json!({"size": 1, "volume_type": "luks"})).await;
    let content = key(&cloud, MEMBER, &old).await;
    let offer = json!({"transfer": {"volume_id": id}});
    cloud.expect(400, MEMBER, "POST /v3/volume-transfers 3.69", offer.clone()).await;
    let alone = json!({"transfer": {"volume_id": id, "no_snapshots": true}});
    cloud.expect(400, MEMBER, "POST /v3/volume-transfers", alone).await;
    let offered = cloud.expect(202, MEMBER, "POST /v3/volume-transfers", offer).await["transfer"].clone();
    let accept = format!("POST /v3/volume-transfers/{}/accept", offered["id"].as_str().expect("an id"));
    cloud.expect(202, STRANGER, &accept, json!({"accept": {"auth_key": offered["auth_key"]}})).await;
    let shown = cloud.expect(200, STRANGER, &format!("GET /v3/volumes/{id}"), Value::Null).await;
    let new = shown["volume"]["encryption_key_id"].as_str().expect("a key");
    assert_eq!(key(&cloud, STRANGER, new).await, content);
    cloud.expect(403, MEMBER, &format!("GET /key-manager/v1/secrets/{new}/payload"), Value::Null).await;
    has_no_key(&cloud, &old).await;
}

struct Kept {
    cloud: Cloud,
    folder: Arc<TempDir>,
}

impl Kept {
    async fn new(master: u8, folder: &Arc<TempDir>) -> Kept {
        let cluster = Arc::new(TestCluster::new());
        let disks = Arc::new(MemoryDisks::new(cluster.clone()));
        let repository = Repository::folder(folder.path()).expect("it is there");
        let parts = Parts { disks: Some(disks), repository: Some(repository), ..with_keys(master) };
        Kept { cloud: cloud(cluster, parts).await, folder: folder.clone() }
    }

    /// The id of a backup, which is also that of its key.
    async fn backup(&self, volume: &str) -> String {
        let id = self.cloud.add("backup", json!({"volume_id": volume})).await;
        let made = self.cloud.until("available", "backups", &id).await;
        assert_eq!(made["encryption_key_id"], json!(id));
        id
    }

    /// The key of the volume to which it is restored.
    async fn restore(&self, backup: &str, into: Value) -> Vec<u8> {
        let path = format!("POST /v3/backups/{backup}/restore");
        let restored = self.cloud.expect(202, MEMBER, &path, json!({ "restore": into })).await;
        let volume = restored["restore"]["volume_id"].as_str().expect("an id");
        self.cloud.until("available", "backups", backup).await;
        let volume = self.cloud.until("available", "volumes", volume).await;
        key(&self.cloud, MEMBER, volume["encryption_key_id"].as_str().expect("a key")).await
    }
}

#[tokio::test]
async fn a_backup_keeps_the_key_for_who_restores_it() {
    let folder = Arc::new(tempfile::tempdir().expect("a folder"));
    let kept = Kept::new(1, &folder).await;
    let cloud = &kept.cloud;
    let (source, source_key) = volume(cloud, json!({"size": 1, "volume_type": "luks"})).await;
    let content = key(cloud, MEMBER, &source_key).await;
    let backup = kept.backup(&source).await;
    assert_eq!(kept.restore(&backup, json!({"volume_id": source})).await, content);
    assert_eq!(key(cloud, MEMBER, &source_key).await, content, "it keeps the key that is as good");
    cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{source}"), Value::Null).await;
    assert_eq!(kept.restore(&backup, json!({})).await, content, "its type is that of the lost one");

    let path = format!("POST /v3/backups/{backup}/restore");
    let into = |volume: &str| json!({"restore": {"volume_id": volume}});
    let plain = crate::support::resources::volume(cloud).await;
    cloud.expect(400, MEMBER, &path, into(&plain)).await;
    let (other, _) = volume(cloud, json!({"size": 1, "volume_type": "luks"})).await;
    let taken = snapshot(cloud, &other, "s").await;
    cloud.expect(400, MEMBER, &path, into(&other)).await;
    cloud.expect(202, MEMBER, &format!("DELETE /v3/snapshots/{taken}"), Value::Null).await;
    assert_eq!(kept.restore(&backup, json!({"volume_id": other})).await, content);

    cloud.expect(202, MEMBER, &format!("DELETE /v3/backups/{backup}"), Value::Null).await;
    cloud.until_gone("backups", &backup).await;
    has_no_key(cloud, &backup).await;
}

#[tokio::test]
async fn a_key_that_a_restore_replaces_lives_as_long_as_the_undo_snapshot() {
    let kept = Kept::new(1, &Arc::new(tempfile::tempdir().expect("a folder"))).await;
    let cloud = &kept.cloud;
    let (source, _) = volume(cloud, json!({"size": 1, "volume_type": "luks"})).await;
    let backup = kept.backup(&source).await;
    let (id, old_id) = volume(cloud, json!({"size": 1, "volume_type": "luks"})).await;
    let old = key(cloud, MEMBER, &old_id).await;
    let new = kept.restore(&backup, json!({"volume_id": id})).await;
    assert_ne!(new, old);
    let name: Name = format!("volume-{id}").parse().expect("a name");
    let snapshots = || match cloud.cluster.ask(ControlRequest::SnapshotList { volume: Some(name.clone()) }) {
        Ok(ControlReply::Snapshots(snapshots)) => snapshots,
        other => panic!("{other:?}"),
    };
    let go_back = || {
        let snapshot = snapshots().pop().expect("an undo snapshot").name;
        cloud.cluster.ask(ControlRequest::VolumeRevert { volume: name.clone(), snapshot, force: false }).expect("done");
    };
    let current = async || {
        let shown = cloud.until("available", "volumes", &id).await;
        key(cloud, MEMBER, shown["encryption_key_id"].as_str().expect("a key")).await
    };
    go_back();
    assert_eq!(current().await, old, "the restore is undone");
    go_back();
    assert_eq!(current().await, new, "and done again");

    // The tenant's snapshot keeps its key when an operator gives the volume the other one.
    let undo = snapshots().remove(0).name;
    let taken = snapshot(cloud, &id, "s").await;
    let revert = ControlRequest::VolumeRevert { volume: name.clone(), snapshot: undo, force: false };
    cloud.cluster.ask(revert).expect("done");
    assert_eq!(current().await, old);
    let (_, of_clone) = volume(cloud, json!({"snapshot_id": taken, "volume_type": "luks"})).await;
    assert_eq!(key(cloud, MEMBER, &of_clone).await, new);
    let revert = json!({"revert": {"snapshot_id": taken}});
    cloud.expect(202, MEMBER, &format!("POST /v3/volumes/{id}/action"), revert).await;
    assert_eq!(current().await, new);
    for content in [&old, &new] {
        go_back();
        assert_eq!(&current().await, content);
    }

    for undo in snapshots().into_iter().filter(|snapshot| snapshot.expires_at.is_some()) {
        assert_eq!(key(cloud, MEMBER, &old_id).await, old);
        cloud.cluster.ask(ControlRequest::SnapshotDelete { volume: name.clone(), name: undo.name }).expect("deleted");
    }
    has_no_key(cloud, &old_id).await;
    assert_eq!(current().await, new);
}

#[tokio::test]
async fn a_backup_is_restored_elsewhere_by_who_has_the_master_key() {
    let folder = Arc::new(tempfile::tempdir().expect("a folder"));
    let kept = Kept::new(1, &folder).await;
    let (source, source_key) = volume(&kept.cloud, json!({"size": 1, "volume_type": "luks"})).await;
    let content = key(&kept.cloud, MEMBER, &source_key).await;
    let backup = kept.backup(&source).await;
    let record = format!("GET /v3/backups/{backup}/export_record");
    let record = kept.cloud.expect(200, ADMIN, &record, Value::Null).await;
    let import = "POST /v3/backups/import_record";
    let stranger = Kept::new(2, &kept.folder).await;
    volume(&stranger.cloud, json!({"size": 1, "volume_type": "luks"})).await;
    let refused = stranger.cloud.expect(400, ADMIN, import, record.clone()).await;
    let needed = MasterKey::new(&[1; 32]).name().to_owned();
    assert!(refused.to_string().contains(&needed), "{refused}");
    let elsewhere = Kept::new(1, &kept.folder).await;
    elsewhere.cloud.expect(201, "aa01:admin", import, record).await;
    let new = json!({"size": 1, "volume_type": "luks", "backup_id": backup});
    let (_, restored) = volume(&elsewhere.cloud, new).await;
    assert_eq!(key(&elsewhere.cloud, MEMBER, &restored).await, content);
}

/// 8 MiB in the cluster, since all of it is moved.
fn make_small(cloud: &Cloud, volume: &str) {
    let name: Name = format!("volume-{volume}").parse().expect("a name");
    cloud.cluster.shrink(name, 8 << 20).expect("shrunk");
}

#[tokio::test]
async fn a_volume_that_is_not_found_at_the_raise_from_level_4_keeps_its_key() {
    let cloud = cloud(Arc::new(TestCluster::at_level(Level(4))), with_keys(1)).await;
    let (id, key_id) = volume(&cloud, json!({"size": 1, "volume_type": "luks"})).await;
    let restore = ControlRequest::BinRestore { volume: crate::owners::to_bin(&cloud, &id), name: "other".parse().ok() };
    cloud.cluster.ask(restore).expect("restored");
    cloud.cluster.ask(ControlRequest::LevelRaise { level: Level::NEWEST, force: false }).expect("raised");
    cloud.until("error", "volumes", &id).await;
    key(&cloud, MEMBER, &key_id).await;
}

#[tokio::test]
async fn a_volume_keeps_its_key_and_its_type_until_it_is_purged_from_the_bin() {
    let cloud = cloud(Arc::new(TestCluster::new()), with_keys(1)).await;
    let (id, key_id) = volume(&cloud, json!({"size": 1, "volume_type": "luks"})).await;
    let content = key(&cloud, MEMBER, &key_id).await;
    let shown = cloud.until("available", "volumes", &id).await;
    let delete_type = format!("DELETE /v3/types/{}", shown["volume_type_id"].as_str().expect("an id"));
    let binned = crate::owners::to_bin(&cloud, &id);
    cloud.expect(400, ADMIN, &delete_type, Value::Null).await;
    cloud.cluster.ask(ControlRequest::BinRestore { volume: binned, name: None }).expect("restored");
    assert_eq!(key(&cloud, MEMBER, &key_id).await, content);

    crate::owners::to_bin(&cloud, &id);
    cloud.until_gone("volumes", &id).await;
    cloud.cluster.ask(ControlRequest::BinPurge { volume: binned }).expect("purged");
    has_no_key(&cloud, &key_id).await;
    cloud.expect(202, ADMIN, &delete_type, Value::Null).await;
}

#[tokio::test]
async fn an_image_of_a_volume_names_a_copy_of_its_key() {
    let (cluster, glance) = (Arc::new(TestCluster::new()), StandIn::default());
    let disks = Arc::new(MemoryDisks::new(cluster.clone()));
    let parts = Parts { master_key: with_keys(1).master_key, ..parts(&glance, disks.clone(), true).await };
    let cloud = cloud(cluster, parts).await;
    let (source, source_key) = volume(&cloud, json!({"size": 1, "volume_type": "luks"})).await;
    let content = key(&cloud, MEMBER, &source_key).await;
    make_small(&cloud, &source);
    disks.write(&source, 1, 5);
    let act = format!("POST /v3/volumes/{source}/action");
    let upload = |format: &str| json!({"os-volume_upload_image": {"image_name": "i", "disk_format": format}});
    cloud.expect(400, MEMBER, &act, upload("qcow2")).await;
    let told = cloud.expect(202, MEMBER, &act, upload("raw")).await;
    cloud.until("available", "volumes", &source).await;
    let image = told["os-volume_upload_image"]["image_id"].as_str().expect("an id");
    let (fields, _) = glance.has(image).expect("made");
    let of_image = fields["cinder_encryption_key_id"].as_str().expect("a key").to_owned();
    assert_eq!(key(&cloud, MEMBER, &of_image).await, content);
    let keys = async || cloud.expect(200, MEMBER, "GET /key-manager/v1/secrets", Value::Null).await["total"].clone();
    let before = keys().await;
    glance.goes_wrong(Trouble::Full);
    cloud.expect(202, MEMBER, &act, upload("raw")).await;
    cloud.until("available", "volumes", &source).await;
    assert_eq!((glance.count(), keys().await), (1, before), "nothing is left of an image that finds no room");
    cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{source}"), Value::Null).await;

    let of = |image: &str, name: &str| json!({"volume": {"size": 1, "imageRef": image, "volume_type": name}});
    cloud.expect(400, MEMBER, "POST /v3/volumes", of(image, "__DEFAULT__")).await;
    let (copy, copied) = volume(&cloud, of(image, "luks")["volume"].clone()).await;
    assert_eq!((key(&cloud, MEMBER, &copied).await, disks.content(&copy)), (content, vec![(1, 5)]));
    let shown = cloud.expect(200, MEMBER, &format!("GET /v3/volumes/{copy}"), Value::Null).await;
    assert!(!shown["volume"]["volume_image_metadata"].to_string().contains(&of_image), "{shown}");
    // The image service deletes the key with the image.
    cloud.expect(204, MEMBER, &format!("DELETE /key-manager/v1/secrets/{of_image}"), Value::Null).await;
    let plain = glance.put("aa01", json!({}), vec![1; 1 << 20]);
    cloud.expect(400, MEMBER, "POST /v3/volumes", of(&plain, "luks")).await;
    let reimage = json!({"os-reimage": {"image_id": plain}});
    cloud.expect(400, MEMBER, &format!("POST /v3/volumes/{copy}/action"), reimage).await;
}

#[tokio::test]
async fn an_instance_with_another_master_key_makes_no_keys() {
    let cluster = Arc::new(TestCluster::new());
    let first = cloud(cluster.clone(), with_keys(1)).await;
    volume(&first, json!({"size": 1, "volume_type": "luks"})).await;
    let needed = MasterKey::new(&[1; 32]).name().to_owned();
    for (parts, missing) in [(with_keys(1), None), (with_keys(2), Some(&needed)), (Parts::default(), Some(&needed))] {
        let service = Service::with(cluster.clone(), parts);
        assert_eq!(service.missing_master_key().await.expect("the cluster answers").as_ref(), missing);
        let other = Cloud::of(service, cluster.clone());
        let code = if missing.is_some() { 400 } else { 202 };
        other.expect(code, MEMBER, "POST /v3/volumes", json!({"volume": {"size": 1, "volume_type": "luks"}})).await;
        other.expect(202, MEMBER, "POST /v3/volumes", json!({"volume": {"size": 1}})).await;
    }
    // Who has lost the first one goes on with another when nothing is left that needs it.
    let second = Cloud::of(Service::with(cluster.clone(), with_keys(2)), cluster);
    let list = second.expect(200, MEMBER, "GET /v3/volumes", Value::Null).await;
    let left = list["volumes"].as_array().expect("a list").iter().map(|one| one["id"].as_str().expect("an id"));
    for id in left {
        second.call(MEMBER, &format!("DELETE /v3/volumes/{id}?permanent=true"), Value::Null).await;
    }
    let (_, fresh) = volume(&second, json!({"size": 1, "volume_type": "luks"})).await;
    key(&second, MEMBER, &fresh).await;
}

#[tokio::test]
async fn the_refusal_of_a_new_master_key_points_to_the_bin() {
    let cluster = Arc::new(TestCluster::new());
    let first = cloud(cluster.clone(), with_keys(1)).await;
    let new = json!({"size": 1, "volume_type": "luks"});
    let (id, _) = volume(&first, new.clone()).await;
    first.expect(202, MEMBER, &format!("DELETE /v3/volumes/{id}"), Value::Null).await;
    let second = Cloud::of(Service::with(cluster.clone(), with_keys(2)), cluster);
    let refused = second.expect(400, MEMBER, "POST /v3/volumes", json!({ "volume": new })).await;
    assert!(refused.to_string().contains("`ashlar bin purge NAME`") && !refused.to_string().contains(&id), "{refused}");
    second.cluster.ask(ControlRequest::BinPurge { volume: crate::owners::bin(&second)[0].id }).expect("purged");
    volume(&second, new).await;
}

#[tokio::test]
async fn a_deleted_volume_returns_with_its_key_and_its_encryption_even_if_its_type_is_gone() {
    let cloud = cloud(Arc::new(TestCluster::new()), with_keys(1)).await;
    let (id, key_id) = volume(&cloud, json!({"size": 1, "volume_type": "luks"})).await;
    let (content, shown) = (key(&cloud, MEMBER, &key_id).await, cloud.until("available", "volumes", &id).await);
    let show_encryption = format!("GET /v3/volumes/{id}/encryption");
    let encryption = cloud.expect(200, MEMBER, &show_encryption, Value::Null).await;
    cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{id}"), Value::Null).await;
    let delete_type = format!("DELETE /v3/types/{}", shown["volume_type_id"].as_str().expect("an id"));
    cloud.expect(202, ADMIN, &delete_type, Value::Null).await;
    let restore = ControlRequest::BinRestore { volume: crate::owners::bin(&cloud)[0].id, name: None };
    cloud.cluster.ask(restore).expect("restored");
    assert_eq!(cloud.expect(200, MEMBER, &show_encryption, Value::Null).await, encryption);
    assert_eq!(key(&cloud, MEMBER, &key_id).await, content);
}
