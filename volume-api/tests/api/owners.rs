//! An operator's changes to tenants' volumes, made in the cluster and seen through the API.

mod agreement;

use crate::support::resources::{name, name_of, snapshot, volume};
use crate::support::{ADMIN, Cloud, MEMBER, TestCluster};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest as R, Provision, VolumeInfo};
use ashlar_types::records::{Record, RecordsChange};
use ashlar_types::{Level, Name, VolumeId};
use serde_json::{Value, json};
use std::sync::Arc;

const GIB: u64 = 1 << 30;

fn create(name: Name) -> R {
    R::VolumeCreate { name, size: GIB, pool: None, provision: Provision::Thin, wipe_freed: false }
}

fn operate(cloud: &Cloud, request: R) -> ControlReply {
    cloud.cluster.ask(request).expect("the operator's command succeeds")
}

fn info(cloud: &Cloud, name: Name) -> VolumeInfo {
    let ControlReply::Volume(info) = operate(cloud, R::VolumeShow { name }) else { panic!("a volume") };
    info
}

pub fn to_bin(cloud: &Cloud, id: &str) -> VolumeId {
    let volume = info(cloud, name_of(id));
    operate(cloud, R::VolumeToBin { name: volume.name, with_snapshots: true, retention: Some(60), at: 1 });
    volume.id
}

fn records(cloud: &Cloud, prefix: &str) -> Vec<Record> {
    let request = R::RecordsOf { prefix: prefix.to_owned(), after: None };
    let ControlReply::Records(page) = operate(cloud, request) else { panic!("records") };
    page.records
}

async fn get(cloud: &Cloud, path: &str) -> Value {
    cloud.expect(200, ADMIN, &format!("GET /v3/{path}"), Value::Null).await
}

/// Returns the volumes, snapshots and GiB that a project is charged for.
async fn usage(cloud: &Cloud, project: &str) -> [u64; 3] {
    let quotas = get(cloud, &format!("os-quota-sets/{project}?usage=true")).await;
    ["volumes", "snapshots", "gigabytes"].map(|of| quotas["quota_set"][of]["in_use"].as_u64().expect("a number"))
}

#[tokio::test]
async fn an_operator_may_exceed_a_quota_and_the_next_request_counts_it() {
    let cloud = Cloud::new();
    cloud.expect(200, ADMIN, "PUT /v3/os-quota-sets/aa01", json!({"quota_set": {"gigabytes": 4}})).await;
    let id = volume(&cloud).await;
    operate(&cloud, R::VolumeExtend { name: name_of(&id), size: 4 * GIB + 4096 });
    cloud.expect(413, MEMBER, "POST /v3/volumes", json!({"volume": {"size": 1}})).await;
    cloud.expect(400, MEMBER, &format!("POST /v3/volumes/{id}/action"), json!({"os-extend": {"new_size": 2}})).await;
    assert_eq!(usage(&cloud, "aa01").await, [1, 0, 5]);
}

#[tokio::test]
async fn a_tenant_cannot_reach_a_new_volume_that_has_the_name_of_a_deleted_one() {
    let cloud = Cloud::new();
    let id = volume(&cloud).await;
    operate(&cloud, R::VolumeDelete { name: name_of(&id), with_snapshots: false });
    operate(&cloud, create(name_of(&id)));
    cloud.expect(404, MEMBER, &format!("DELETE /v3/volumes/{id}"), Value::Null).await;
    assert_eq!(info(&cloud, name_of(&id)).owner, None);
}

#[tokio::test]
async fn records_too_large_for_one_transaction_go_to_the_bin_and_come_back() {
    let cloud = Cloud::new();
    let id = volume(&cloud).await;
    cloud.expect(200, ADMIN, "PUT /v3/os-quota-sets/aa01", json!({"quota_set": {"snapshots": 12}})).await;
    let metadata: serde_json::Map<_, _> = (0..400).map(|key| (format!("k{key}"), json!("v".repeat(250)))).collect();
    for _ in 0..12 {
        let request = format!("POST /v3/snapshots/{}/metadata", snapshot(&cloud, &id, "s").await);
        cloud.expect(200, MEMBER, &request, json!({"metadata": metadata})).await;
    }
    let before = get(&cloud, "snapshots/detail?all_tenants=1").await;
    let binned = to_bin(&cloud, &id);
    assert_eq!(usage(&cloud, "aa01").await, [0, 0, 0]);
    operate(&cloud, R::BinRestore { volume: binned, name: Some(name("back")) });
    assert_eq!(usage(&cloud, "aa01").await, [1, 12, 13]);
    assert!(get(&cloud, "snapshots/detail?all_tenants=1").await == before);
}

#[tokio::test]
async fn a_renamed_pool_keeps_its_volume_types_and_its_settings() {
    let cloud = Cloud::new();
    let kind = json!({"volume_type": {"name": "t", "extra_specs": {"volume_backend_name": "<or> default <or> x"}}});
    cloud.expect(200, ADMIN, "POST /v3/types", kind).await;
    let id = volume(&cloud).await;
    operate(&cloud, R::PoolRename { name: name("default"), to: name("fast") });
    cloud.expect(202, MEMBER, "POST /v3/volumes", json!({"volume": {"size": 1, "volume_type": "t"}})).await;
    assert_eq!(cloud.cluster.sizes().len(), 2);
    cloud.expect(200, ADMIN, "PUT /v3/os-services/freeze", json!({"host": "ashlar@fast"})).await;
    operate(&cloud, R::PoolRename { name: name("fast"), to: name("slow") });
    let refusal = cloud.expect(400, MEMBER, &format!("DELETE /v3/volumes/{id}"), Value::Null).await;
    assert!(refusal.to_string().contains("frozen"), "{refusal}");
}

#[tokio::test]
async fn managing_a_volume_that_has_changed_since_it_was_read_is_refused() {
    let cloud = Cloud::new();
    let id = volume(&cloud).await;
    let record = records(&cloud, "volume/").remove(0);
    cloud.expect(202, ADMIN, &format!("POST /v3/volumes/{id}/action"), json!({"os-unmanage": {}})).await;
    operate(&cloud, R::VolumeExtend { name: name_of(&id), size: 2 * GIB });
    let manage = RecordsChange { put: vec![(record.key, record.value.to_vec())], ..RecordsChange::default() };
    assert!(matches!(cloud.cluster.ask(R::RecordsChange(Box::new(manage))), Err(ControlError::Unavailable(_))));
}

#[tokio::test]
async fn volumes_from_level_4_get_their_owners_and_earlier_changes_at_the_raise() {
    let cloud = Cloud::on(Arc::new(TestCluster::at_level(Level(4))));
    let (kept, extended) = (volume(&cloud).await, volume(&cloud).await);
    let (deleted, binned) = (volume(&cloud).await, volume(&cloud).await);
    snapshot(&cloud, &extended, "kept").await;
    let lost = snapshot(&cloud, &kept, "lost").await;
    operate(&cloud, R::SnapshotDelete { volume: name_of(&kept), name: name(&format!("snapshot-{lost}")) });
    operate(&cloud, R::VolumeExtend { name: name_of(&extended), size: 3 * GIB });
    operate(&cloud, R::VolumeDelete { name: name_of(&deleted), with_snapshots: false });
    let in_bin = to_bin(&cloud, &binned);
    assert_eq!((info(&cloud, name_of(&kept)).owner, records(&cloud, "report/")), (None, vec![]));
    assert_eq!(usage(&cloud, "aa01").await, [4, 2, 6]);

    operate(&cloud, R::LevelRaise { level: Level::NEWEST, force: false });
    let owner = info(&cloud, name_of(&kept)).owner.expect("an owner");
    assert_eq!((owner.id.as_str(), owner.project.as_str()), (kept.as_str(), "aa01"));
    assert_eq!(usage(&cloud, "aa01").await, [2, 1, 5]);
    operate(&cloud, R::BinRestore { volume: in_bin, name: None });
    assert_eq!(get(&cloud, &format!("volumes/{binned}")).await["volume"]["status"], "available");
}

pub fn bin(cloud: &Cloud) -> Vec<ashlar_types::control::BinInfo> {
    let ControlReply::Bin(all) = operate(cloud, R::BinList) else { panic!("the bin") };
    all
}

#[tokio::test]
async fn a_volume_that_its_tenant_has_deleted_returns_to_its_project() {
    let cloud = Cloud::new();
    let id = volume(&cloud).await;
    let own = snapshot(&cloud, &id, "own").await;
    let before = usage(&cloud, "aa01").await;
    cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{id}?cascade=true"), Value::Null).await;
    assert_eq!(usage(&cloud, "aa01").await, [0, 0, 0]);
    let [entry] = &bin(&cloud)[..] else { panic!("it is in the bin") };
    let owner = entry.volume.as_ref().and_then(|volume| volume.owner.as_ref()).expect("it keeps its owner");
    assert_eq!((owner.project.as_str(), entry.is_default), ("aa01", true));
    operate(&cloud, R::BinRestore { volume: entry.id, name: None });
    cloud.until("available", "volumes", &id).await;
    cloud.until("available", "snapshots", &own).await;
    assert_eq!(usage(&cloud, "aa01").await, before);
}

#[tokio::test]
async fn a_permanent_deletion_and_one_in_a_pool_without_a_bin_leave_no_record() {
    let cloud = Cloud::new();
    for query in ["?permanent=true", ""] {
        let id = volume(&cloud).await;
        cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{id}{query}"), Value::Null).await;
        assert!(bin(&cloud).is_empty() && records(&cloud, "binned-").is_empty(), "{query}");
        operate(&cloud, R::PoolKeepDeleted { name: name("default"), retention: 0 });
    }
}

#[tokio::test]
async fn a_tenant_cannot_destroy_the_snapshots_of_an_operator() {
    for (retention, query) in [(None, ""), (Some(0), ""), (Some(60), ""), (None, "&permanent=true")] {
        let cloud = Cloud::new();
        retention.into_iter().for_each(|retention| {
            operate(&cloud, R::PoolKeepDeleted { name: name("default"), retention });
        });
        let id = volume(&cloud).await;
        snapshot(&cloud, &id, "own").await;
        operate(&cloud, R::SnapshotCreate { volume: name_of(&id), name: name("hourly"), taken_at: 1, thin: false });
        cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{id}?cascade=true{query}"), Value::Null).await;
        let [entry] = &bin(&cloud)[..] else { panic!("it is in the bin") };
        let kept = (entry.snapshots, entry.expires_at - entry.deleted_at, entry.is_default);
        assert_eq!(kept, (2, R::CLEAN_UP_RETENTION, false));
        operate(&cloud, R::BinRestore { volume: entry.id, name: None });
        cloud.until("available", "volumes", &id).await;
    }
}

#[tokio::test]
async fn a_volume_whose_records_exceed_one_transaction_goes_to_the_bin_and_returns() {
    let cloud = Cloud::new();
    let unlimited = json!({"quota_set": {"snapshots": -1, "gigabytes": -1}});
    cloud.expect(200, ADMIN, "PUT /v3/os-quota-sets/aa01", unlimited).await;
    let id = volume(&cloud).await;
    for _ in 0..260 {
        snapshot(&cloud, &id, "own").await;
    }
    let before = usage(&cloud, "aa01").await;
    cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{id}?cascade=true"), Value::Null).await;
    assert_eq!(usage(&cloud, "aa01").await, [0, 0, 0]);
    operate(&cloud, R::BinRestore { volume: bin(&cloud)[0].id, name: None });
    assert_eq!(usage(&cloud, "aa01").await, before);
}
