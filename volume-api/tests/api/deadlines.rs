//! A cluster that gets nowhere: each transitional status ends all the same, and when the cluster is back nothing is left over.

use crate::deaths::until_idle;
use crate::images::parts;
use crate::messages::only_message;
use crate::support::disks::MemoryDisks;
use crate::support::glance::StandIn;
use crate::support::{ADMIN, Cloud, TestCluster};
use ashlar_types::DiskName;
use ashlar_types::control::{ControlReply, ControlRequest, Provision, SnapshotState};
use ashlar_volume_api::core::task::Pace;
use ashlar_volume_api::service::{DiskFuture, Disks, Parts, Repository, Service};
use ashlar_wire_control::{ControlClientError, MetadataService, ReplyFuture};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tempfile::TempDir;

const OWNER: &str = "aa01:admin,member,reader";

/// No barrier passes, no space is reserved and no disk opens.
struct Stuck {
    cluster: Arc<TestCluster>,
    is_stuck: AtomicBool,
    /// So a task that has failed can't clear away.
    is_deaf_to_detach: AtomicBool,
}

impl MetadataService for Stuck {
    fn request(&self, request: ControlRequest) -> ReplyFuture<'_> {
        if matches!(request, ControlRequest::Detach { .. }) && self.is_deaf_to_detach.load(Ordering::SeqCst) {
            return Box::pin(async {
                Err(ControlClientError::Unreachable { tried: Vec::new(), waited: Duration::ZERO })
            });
        }
        let mut answer = self.cluster.ask(request);
        match &mut answer {
            _ if !self.is_stuck.load(Ordering::SeqCst) => {}
            Ok(ControlReply::Volume(info)) => info.is_reserving = true,
            Ok(ControlReply::Snapshot(info)) => info.state = SnapshotState::Creating,
            Ok(ControlReply::SnapshotGroup(info)) => info.state = SnapshotState::Creating,
            _ => {}
        }
        Box::pin(async move { answer.map_err(Into::into) })
    }
}

impl Disks for Stuck {
    fn open<'a>(&'a self, _: &'a DiskName, _: &'a str) -> DiskFuture<'a> {
        Box::pin(std::future::pending())
    }
}

struct Site {
    /// Makes what is there before, and deletes what has failed.
    well: Cloud,
    /// Has little patience.
    stuck: Cloud,
    service: Arc<Service>,
    way: Arc<Stuck>,
    glance: StandIn,
    volume: String,
    _folder: TempDir,
}

impl Site {
    async fn new() -> Site {
        let (cluster, glance) = (Arc::new(TestCluster::new()), StandIn::default());
        cluster.add_pool("other");
        let folder = tempfile::tempdir().expect("a folder");
        let repository = Repository::folder(folder.path()).expect("it is there");
        let disks = Arc::new(MemoryDisks::new(cluster.clone()));
        let well = Cloud::with_backups(cluster.clone(), disks.clone(), repository.clone());
        let way = Arc::new(Stuck {
            cluster: cluster.clone(),
            is_stuck: AtomicBool::new(true),
            is_deaf_to_detach: AtomicBool::new(false),
        });
        let moment = Duration::from_millis(5);
        let pace = Pace { sign_every: moment, look_every: moment, patience: 4 * moment, ..Pace::default() };
        let (images, repository) = (parts(&glance, disks, true).await.images, Some(repository));
        let parts = Parts { pace, images, repository, disks: Some(way.clone()), ..Parts::default() };
        let service = Service::with(way.clone(), parts);
        let stuck = Cloud::of(service.clone(), cluster);
        let lazy = json!({"name": "lazy", "extra_specs": {"ashlar:provision": "lazy"}});
        well.expect(200, ADMIN, "POST /v3/types", json!({ "volume_type": lazy })).await;
        let volume = make(&well, "volumes", json!({"size": 1}), "available").await;
        Site { well, stuck, service, way, glance, volume, _folder: folder }
    }

    async fn act(&self, body: Value) {
        self.stuck.expect(202, OWNER, &format!("POST /v3/volumes/{}/action", self.volume), body).await;
    }

    async fn volume_is(&self, status: &str) -> Value {
        self.well.until(status, "volumes", &self.volume).await
    }

    async fn recover(&self) {
        self.way.is_stuck.store(false, Ordering::SeqCst);
        tokio::time::timeout(Duration::from_secs(60), until_idle(&self.service)).await.expect("all tasks end");
    }

    /// It is still an `error` when the cluster is back, and goes without a trace.
    async fn clear_away(&self, kind: &str, id: &str) {
        self.recover().await;
        self.well.until("error", kind, id).await;
        self.well.expect(202, OWNER, &format!("DELETE /v3/{kind}/{id}"), Value::Null).await;
        self.well.until_gone(kind, id).await;
        self.has_only_its_volume();
    }

    fn has_only_its_volume(&self) {
        let cluster = &self.well.cluster;
        let all: Vec<String> = cluster.sizes().into_keys().chain(cluster.snapshots()).collect();
        assert_eq!(all, [format!("volume-{}", self.volume)]);
    }

    async fn group(&self) -> String {
        self.well.expect(202, ADMIN, "POST /v3/group_types", json!({"group_type": {"name": "t"}})).await;
        let group = json!({"group_type": "t", "volume_types": ["__DEFAULT__"]});
        let group = make(&self.well, "groups", group, "available").await;
        make(&self.well, "volumes", json!({"size": 1, "group_id": group}), "available").await;
        group
    }
}

/// Returns its id when it has this status.
async fn make(cloud: &Cloud, kind: &str, content: Value, status: &str) -> String {
    let key = kind.trim_end_matches('s');
    let made = cloud.expect(202, OWNER, &format!("POST /v3/{kind}"), json!({ key: content })).await;
    let id = made[key]["id"].as_str().expect("an id").to_owned();
    cloud.until(status, kind, &id).await;
    id
}

#[tokio::test]
async fn a_volume_that_is_not_made_in_time_is_an_error_with_a_message() {
    for source in ["nothing", "volume", "image"] {
        let site = Site::new().await;
        let content = match source {
            "nothing" => json!({"size": 1, "volume_type": "lazy"}),
            "volume" => json!({"source_volid": site.volume}),
            _ => json!({"size": 1, "imageRef": site.glance.put("aa01", json!({}), vec![1; 4096])}),
        };
        let id = make(&site.stuck, "volumes", content, "error").await;
        let told = site.well.expect(200, OWNER, "GET /v3/messages", Value::Null).await;
        assert_eq!(told["messages"][0]["resource_uuid"], id.as_str(), "of {source}");
        site.clear_away("volumes", &id).await;
    }
}

#[tokio::test]
async fn a_snapshot_that_is_not_taken_in_time_is_an_error() {
    let site = Site::new().await;
    let id = make(&site.stuck, "snapshots", json!({"volume_id": site.volume}), "error").await;
    site.clear_away("snapshots", &id).await;
}

#[tokio::test]
async fn a_backup_that_is_not_made_in_time_is_an_error_and_lets_go_of_its_volume() {
    let site = Site::new().await;
    let id = make(&site.stuck, "backups", json!({"volume_id": site.volume}), "error").await;
    site.volume_is("available").await;
    site.clear_away("backups", &id).await;
    only_message(&site.well, &id, "VOLUME_VOLUME_BACKUP_013_020").await;
}

#[tokio::test]
async fn a_backup_that_has_failed_does_not_let_go_of_the_volume_a_second_time() {
    let site = Site::new().await;
    site.way.is_deaf_to_detach.store(true, Ordering::SeqCst);
    make(&site.stuck, "backups", json!({"volume_id": site.volume}), "error").await;
    site.act(json!({"os-reset_status": {"status": "backing-up"}})).await;
    site.way.is_deaf_to_detach.store(false, Ordering::SeqCst);
    site.recover().await;
    site.volume_is("backing-up").await;
}

#[tokio::test]
async fn a_restore_that_does_not_end_in_time_is_given_up() {
    let site = Site::new().await;
    let backup = make(&site.well, "backups", json!({"volume_id": site.volume}), "available").await;
    let body = json!({"restore": {"volume_id": site.volume}});
    site.stuck.expect(202, OWNER, &format!("POST /v3/backups/{backup}/restore"), body).await;
    site.volume_is("error_restoring").await;
    site.well.until("available", "backups", &backup).await;
    site.recover().await;
    only_message(&site.well, &backup, "VOLUME_VOLUME_BACKUP_015_026").await;
}

#[tokio::test]
async fn an_upload_that_does_not_end_in_time_leaves_no_image() {
    let site = Site::new().await;
    site.act(json!({"os-volume_upload_image": {"image_name": "i"}})).await;
    site.volume_is("available").await;
    site.recover().await;
    assert_eq!(site.glance.count(), 0);
    site.has_only_its_volume();
}

#[tokio::test]
async fn a_retype_that_does_not_end_in_time_leaves_the_old_type() {
    let site = Site::new().await;
    site.act(json!({"os-retype": {"new_type": "lazy"}})).await;
    assert_eq!(site.volume_is("available").await["volume_type"], "__DEFAULT__");
    site.recover().await;
    let name = format!("volume-{}", site.volume).parse().expect("a name");
    let Ok(ControlReply::Volume(info)) = site.well.cluster.ask(ControlRequest::VolumeShow { name }) else {
        panic!("a volume")
    };
    assert_eq!(info.provision, Provision::Thin);
}

#[tokio::test]
async fn a_migration_that_does_not_end_in_time_has_failed() {
    let site = Site::new().await;
    let own = site.volume_is("available").await["os-vol-host-attr:host"].clone();
    let hosts = ["ashlar@default#default", "ashlar@other#other"];
    site.act(json!({"os-migrate_volume": {"host": hosts.iter().find(|host| own != **host)}})).await;
    tokio::time::timeout(Duration::from_secs(60), until_idle(&site.service)).await.expect("it ends");
    assert_eq!(site.volume_is("available").await["migration_status"], "error");
}

#[tokio::test]
async fn a_group_and_a_group_snapshot_that_are_not_made_in_time_stay_errors() {
    let site = Site::new().await;
    let source = site.group().await;
    let body = json!({"create-from-src": {"source_group_id": source}});
    let copy = site.stuck.expect(202, OWNER, "POST /v3/groups/action", body).await;
    let copy = copy["group"]["id"].as_str().expect("an id");
    site.well.until("error", "groups", copy).await;
    make(&site.stuck, "group_snapshots", json!({"group_id": source}), "error").await;
    let parts = site.well.expect(200, OWNER, "GET /v3/snapshots", Value::Null).await;
    let part = parts["snapshots"][0]["id"].as_str().expect("an id");
    only_message(&site.well, part, "VOLUME_VOLUME_SNAPSHOT_009_013").await;
    site.recover().await;
    site.well.until("error", "groups", copy).await;
    assert!(!site.well.cluster.snapshots().iter().any(|name| name.starts_with("group-copy")));
}
