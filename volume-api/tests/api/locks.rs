//! What tenants see of the snapshots that an operator has locked, and of volumes that are being imported.

use crate::groups::{group, volume_in};
use crate::migrations::until_migration;
use crate::support::intercepted::Intercepted;
use crate::support::resources::{snapshot, volume};
use crate::support::{ADMIN, Cloud, MEMBER, STRANGER, TestCluster};
use ashlar_types::control::ControlRequest as R;
use ashlar_types::lock::{LockMode, LockRule, LockTime};
use ashlar_types::source::{Contents, Import, Source};
use ashlar_types::{DiskName, SectorSize};
use ashlar_volume_api::service::Service;
use serde_json::{Value, json};
use std::sync::Arc;

fn lock(cluster: &TestCluster, disk: &str) -> DiskName {
    let (disk, rule) = (disk.parse::<DiskName>().unwrap(), LockRule { mode: LockMode::Governance, seconds: 3600 });
    cluster.ask(R::SnapshotLock { snapshots: vec![disk.clone()], rule, at: LockTime::default() }).unwrap();
    disk
}

fn lock_hidden_snapshot(cloud: &Cloud, volume: &str) -> DiskName {
    let (volume, name) = (format!("volume-{volume}"), "private".parse().unwrap());
    cloud.cluster.ask(R::SnapshotCreate { volume: volume.parse().unwrap(), name, taken_at: 0, thin: false }).unwrap();
    lock(&cloud.cluster, &format!("{volume}@private"))
}

async fn refusal(cloud: &Cloud, token: &str, what: &str, body: Value) -> String {
    cloud.expect(400, token, what, body).await["badRequest"]["message"].as_str().expect("text").to_owned()
}

#[tokio::test]
async fn a_volume_migrates_with_a_locked_snapshot_that_its_tenant_does_not_see() {
    let cloud = Cloud::new();
    cloud.cluster.add_pool("other");
    let volume = volume(&cloud).await;
    lock_hidden_snapshot(&cloud, &volume);
    let migrate = json!({"os-migrate_volume": {"host": "ashlar@other#other"}});
    cloud.expect(202, ADMIN, &format!("POST /v3/volumes/{volume}/action"), migrate).await;
    until_migration(&cloud, "success", &volume).await;
    let message = refusal(&cloud, MEMBER, &format!("DELETE /v3/volumes/{volume}"), Value::Null).await;
    assert!(message.contains("locked") && !message.contains("private"), "{message}");
}

#[tokio::test]
async fn a_locked_snapshot_is_cloned_but_not_deleted() {
    let cloud = Cloud::new();
    let volume = volume(&cloud).await;
    let snapshot = snapshot(&cloud, &volume, "s").await;
    let disk = lock(&cloud.cluster, &format!("volume-{volume}@snapshot-{snapshot}"));
    for source in [json!({"snapshot_id": snapshot}), json!({"source_volid": volume})] {
        cloud.add_until("available", "volume", source).await;
    }

    let delete = format!("DELETE /v3/volumes/{volume}?cascade=true");
    for (token, what, body) in [
        (MEMBER, format!("DELETE /v3/snapshots/{snapshot}"), Value::Null),
        (ADMIN, format!("POST /v3/snapshots/{snapshot}/action"), json!({"os-force_delete": {}})),
        (MEMBER, delete.clone(), Value::Null),
        (ADMIN, format!("{delete}&force=true"), Value::Null),
    ] {
        let message = refusal(&cloud, token, &what, body).await;
        assert!(message.contains("locked"), "{what}: {message}");
    }
    cloud.expect(404, STRANGER, &delete, Value::Null).await;
    cloud.until("available", "snapshots", &snapshot).await;
    cloud.until("available", "volumes", &volume).await;
    cloud.cluster.ask(R::SnapshotUnlock { snapshot: disk }).unwrap();
    cloud.expect(202, MEMBER, &delete, Value::Null).await;
    cloud.until_gone("volumes", &volume).await;
}

#[tokio::test]
async fn a_group_with_a_locked_volume_is_refused_before_any_volume_is_deleted() {
    let cloud = Cloud::new();
    let group = group(&cloud).await;
    let volumes = [volume_in(&cloud, &group).await, volume_in(&cloud, &group).await];
    let disk = lock_hidden_snapshot(&cloud, &volumes[1]);
    let (action, delete) = (format!("POST /v3/groups/{group}/action"), json!({"delete": {"delete-volumes": true}}));
    let message = refusal(&cloud, MEMBER, &action, delete.clone()).await;
    assert!(message.contains("locked") && message.contains(&volumes[1]) && !message.contains("private"), "{message}");
    cloud.until("available", "groups", &group).await;
    for volume in &volumes {
        cloud.until("available", "volumes", volume).await;
    }
    cloud.cluster.ask(R::SnapshotUnlock { snapshot: disk }).unwrap();
    cloud.expect(202, MEMBER, &action, delete).await;
    cloud.until_gone("groups", &group).await;
}

#[tokio::test]
async fn a_clone_becomes_available_although_its_temporary_snapshot_was_locked() {
    let cluster = Arc::new(TestCluster::new());
    let link = Intercepted::new(cluster.clone());
    let cloud = Cloud::of(Service::new(link.clone()), cluster.clone());
    link.set(move |command| {
        if let R::SnapshotDelete { volume, name } = command {
            lock(&cluster, &format!("{volume}@{name}"));
        }
        Ok(())
    });
    let source = volume(&cloud).await;
    cloud.add_until("available", "volume", json!({"source_volid": source})).await;
    assert_eq!(cloud.cluster.snapshots().len(), 1);
}

#[tokio::test]
async fn an_importing_volume_is_managed_only_after_its_job() {
    let cloud = Cloud::new();
    cloud.cluster.works(false);
    let contents = Contents::Sampled("00".into());
    let source =
        Source { address: "old:10809".into(), export: "disk".into(), size: 1 << 30, contents, uses_tls: false };
    let (name, sector_size) = ("new".parse().unwrap(), SectorSize::default());
    let import = Import { name, pool: None, source, rate: None, encrypt: false, sector_size, wipe_freed: false };
    cloud.cluster.ask(R::SourceImport(Box::new(import))).unwrap();

    let list = "GET /v3/manageable_volumes/detail?host=ashlar@default%23default";
    let rows = cloud.expect(200, ADMIN, list, Value::Null).await["manageable-volumes"].clone();
    assert_eq!((rows.as_array().unwrap().len(), &rows[0]["safe_to_manage"]), (1, &json!(false)));
    let manage = json!({"volume": {"host": "ashlar@default#default", "ref": {"source-name": "new"}}});
    let message = refusal(&cloud, ADMIN, "POST /v3/manageable_volumes", manage.clone()).await;
    assert!(message.contains("still being imported"), "{message}");

    // The test cluster does its jobs with the next change.
    cloud.cluster.works(true);
    cloud.cluster.add_pool("other");
    cloud.expect(202, ADMIN, "POST /v3/manageable_volumes", manage).await;
}
