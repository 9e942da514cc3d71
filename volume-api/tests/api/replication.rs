//! Replicated volume types, and what tenants can do with a mirrored volume.

mod failover;
mod groups;
mod notes;
mod sites;

use crate::support::resources::{name, name_of};
use crate::support::{ADMIN, Cloud, MEMBER, STRANGER, TestCluster};
use ashlar_types::Revision;
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_types::mirror::{MirrorAction, PointId};
use ashlar_volume_api::service::Service;
use ashlar_wire_control::{MetadataService, ReplyFuture};
use serde_json::{Value, json};
use sites::{Sites, TRUE, pace};
use std::sync::{Arc, Mutex};

fn retype(to: &str) -> Value {
    json!({"os-retype": {"new_type": to, "migration_policy": "on-demand"}})
}

#[tokio::test]
async fn a_replica_follows_its_volume_until_that_is_deleted() {
    let sites @ Sites { east, west, .. } = &Sites::new().await;
    let id = sites.replicated_volume(east).await;
    west.expect(404, STRANGER, &format!("GET /v3/volumes/{id}"), Value::Null).await;
    let update = json!({"name": "db", "metadata": {"tier": "gold"}});
    east.expect(200, MEMBER, &format!("PUT /v3/volumes/{id}"), json!({"volume": update})).await;
    sites.shows(west, "volume", &id, update).await;
    east.accepts("volume", &id, json!({"os-extend": {"new_size": 3}})).await;
    east.cluster.change_mirror(&id, MirrorAction::Sync);
    sites.shows(west, "volume", &id, json!({"size": 3, "volume_type": "mirrored"})).await;

    let clone = east.add("volume", json!({"source_volid": id})).await;
    sites.settled(east, &clone, "enabled").await;
    for id in [clone, id] {
        east.expect(202, MEMBER, &format!("DELETE /v3/volumes/{id}"), Value::Null).await;
        sites.gone(east, "volume", &id).await;
        sites.gone(west, "volume", &id).await;
    }
    sites.until("no mirror is left", async || east.cluster.mirrors().mirrors.is_empty()).await;
    assert!(east.cluster.sizes().is_empty() && west.cluster.sizes().is_empty());
}

#[tokio::test]
async fn a_retype_starts_changes_and_ends_replication() {
    let sites @ Sites { east, west, .. } = &Sites::new().await;
    west.cluster.add_pool("cold");
    east.add_type("plain", json!({"replication_enabled": "<is> False"})).await;
    let specs = json!({
        "capabilities:replication_enabled": "<is> true", "ashlar:replication_peer": "west", "ashlar:replication_pool": "cold",
        "ashlar:replication_rpo_seconds": "0m7s", "ashlar:replication_keep": "3",
    });
    east.add_type("tight", specs).await;
    let id = east.add_volume(json!({"volume_type": "plain"})).await;
    sites.shows(east, "volume", &id, json!({"status": "available", "replication_status": null})).await;
    for _ in 0..2 {
        east.accepts("volume", &id, retype("tight")).await;
        sites.settled(east, &id, "enabled").await;
        let settings = west.cluster.mirror_of(&id).settings;
        assert_eq!((settings.rpo_seconds, settings.keep), (7, 3));
        let replica = west.until("maintenance", "volumes", &id).await;
        assert_eq!([&replica["volume_type"], &replica["os-vol-host-attr:host"]], ["__DEFAULT__", "ashlar@cold#cold"]);

        east.accepts("volume", &id, retype("mirrored")).await;
        sites.shows(west, "volume", &id, json!({"volume_type": "mirrored"})).await;
        assert_eq!(west.cluster.mirror_of(&id).settings.rpo_seconds, 30);
        east.accepts("volume", &id, retype("plain")).await;
        sites.gone(west, "volume", &id).await;
        assert_eq!(east.shown("volume", &id).await["replication_status"], Value::Null);
    }
}

#[tokio::test]
async fn types_that_cannot_be_replicated_are_refused() {
    let Sites { east, .. } = &Sites::new().await;
    for (key, value) in [("rpo_seconds", "4"), ("rpo_seconds", "1M"), ("keep", "0"), ("peer", "a b"), ("rpo", "30")] {
        let key = format!("ashlar:replication_{key}");
        let body = json!({"volume_type": {"name": "bad", "extra_specs": {&key: value}}});
        east.refuses(ADMIN, "POST /v3/types", body, &key).await;
    }
    let secret = east.add_type("secret", json!({"replication_enabled": TRUE})).await;
    let encryption = json!({"encryption": {"provider": "luks", "control_location": "front-end"}});
    east.expect(200, ADMIN, &format!("POST /v3/types/{secret}/encryption"), encryption).await;
    east.cluster.add_peer("north");
    east.add_type("lost", json!({"replication_enabled": TRUE, "ashlar:replication_peer": "south"})).await;
    for (name, reason) in [("secret", "is encrypted"), ("lost", "not a peer"), ("mirrored", "several peers")] {
        east.refuses(MEMBER, "POST /v3/volumes", json!({"volume": {"size": 1, "volume_type": name}}), reason).await;
    }
    let pools = east.expect(200, ADMIN, "GET /v3/scheduler-stats/get_pools?detail=true", Value::Null).await;
    let capabilities = &pools["pools"][0]["capabilities"];
    assert_eq!(capabilities["replication_enabled"], true);
    assert_eq!(capabilities["replication_targets"], json!(["north", "west"]));
}

#[tokio::test]
async fn an_operators_mirror_refuses_requests_at_once_and_leaves_no_status() {
    let sites @ Sites { east, west, .. } = &Sites::new().await;
    let (id, other) = (east.add_volume(json!({})).await, east.add_volume(json!({})).await);
    let snapshot = east.add("snapshot", json!({"volume_id": id})).await;
    east.until("available", "snapshots", &snapshot).await;
    east.cluster.add_pool("flash");
    east.add_type("fast", json!({"pool_name": "flash"})).await;
    east.cluster.mirror_to_west(vec![name_of(&id), name_of(&other)], None);
    let action = |id: &str| format!("POST /v3/volumes/{id}/action");
    east.expect(202, MEMBER, &action(&id), json!({"revert": {"snapshot_id": snapshot}})).await;
    for body in [retype("fast"), json!({"os-migrate_volume": {"host": "ashlar@flash"}}), json!({"os-unmanage": {}})] {
        east.refuses(ADMIN, &action(&other), body, "A replicated volume cannot").await;
    }
    east.refuses(MEMBER, &format!("DELETE /v3/volumes/{other}"), Value::Null, "together with other volumes").await;
    sites.settled(east, &other, "enabled").await;
    let point = east.cluster.mirror_of(&id).points[0].id.snapshot();
    let manage = json!({"snapshot": {"volume_id": id, "ref": {"source-name": point}}});
    east.refuses(ADMIN, "POST /v3/manageable_snapshots", manage, "point of a mirror").await;

    east.cluster.change_mirror(&id, MirrorAction::Demote { point: PointId(1), hand_over: false, force: false });
    for site in [east, west] {
        for (request, body) in [
            (action(&other), json!({"os-extend": {"new_size": 2}})),
            (action(&other), json!({"os-reserve": {}})),
            (action(&other), json!({"os-initialize_connection": {"connector": {"host": "compute"}}})),
            (action(&other), json!({"os-reset_status": {"status": "available"}})),
            (action(&other), json!({"os-force_delete": {}})),
            (format!("PUT /v3/volumes/{other}"), json!({"volume": {"name": "new"}})),
            ("POST /v3/attachments".to_owned(), json!({"attachment": {"volume_uuid": other}})),
            ("POST /v3/snapshots".to_owned(), json!({"snapshot": {"volume_id": other}})),
            ("POST /v3/volumes".to_owned(), json!({"volume": {"source_volid": other}})),
        ] {
            site.refuses(ADMIN, &request, body, "Invalid volume").await;
        }
        sites.shows(site, "volume", &other, json!({"status": "maintenance", "size": 1})).await;
    }
}

#[tokio::test]
async fn a_mirror_that_an_operator_disables_stays_disabled() {
    let sites @ Sites { east, west, .. } = &Sites::new().await;
    let id = sites.replicated_volume(east).await;
    east.cluster.change_mirror(&id, MirrorAction::Disable { delete_replica: false });
    sites.shows(west, "volume", &id, json!({"replication_status": "error"})).await;
    west.refuses(ADMIN, "PUT /v3/os-services/failover_host", json!({"host": "ashlar"}), "An operator must").await;
    west.cluster.change_mirror(&id, MirrorAction::Disable { delete_replica: false });
    for site in [east, west] {
        sites.shows(site, "volume", &id, json!({"status": "available", "replication_status": "disabled"})).await;
    }
    east.accepts("volume", &id, json!({"os-extend": {"new_size": 2}})).await;
    assert_eq!(east.shown("volume", &id).await["replication_status"], "disabled");
}

/// Remembers the requests of one instance.
struct Watched(Arc<TestCluster>, Mutex<Vec<ControlRequest>>);

impl MetadataService for Watched {
    fn request(&self, request: ControlRequest) -> ReplyFuture<'_> {
        self.1.lock().expect("nobody panicked").push(request.clone());
        self.0.request(request)
    }
}

impl Watched {
    fn start(cluster: Arc<TestCluster>) -> (Arc<Watched>, Cloud) {
        let watched = Arc::new(Watched(cluster.clone(), Mutex::default()));
        (watched.clone(), Cloud::of(Service::with_pace(watched, pace()), cluster))
    }

    fn count(&self, is_meant: impl Fn(&ControlRequest) -> bool) -> usize {
        self.1.lock().expect("nobody panicked").iter().filter(|request| is_meant(request)).count()
    }
}

#[tokio::test]
async fn new_points_and_a_flapping_link_write_no_records() {
    let sites @ Sites { east, west, .. } = &Sites::new().await;
    let id = sites.replicated_volume(east).await;
    let records = |site: &Cloud| {
        let all = site.cluster.ask(ControlRequest::RecordsSince { revision: Revision(0), whole_at: Revision(0) });
        let Ok(ControlReply::Records(all)) = all else { panic!("records") };
        all.records
    };
    let before = [east, west].map(records);
    let (watched, second) = Watched::start(east.cluster.clone());
    for _ in 0..3 {
        sites.cut();
        sites.shows(&second, "volume", &id, json!({"replication_status": "error"})).await;
        sites.is_linked.set(true);
        let points = west.cluster.mirror_of(&id).points;
        east.cluster.change_mirror(&id, MirrorAction::Sync);
        sites.until("a new point", async || west.cluster.mirror_of(&id).points != points).await;
        sites.shows(&second, "volume", &id, json!({"replication_status": "enabled"})).await;
    }
    assert_eq!([east, west].map(records), before);
    assert_eq!(watched.count(|r| matches!(r, ControlRequest::MirrorList(query) if query.since == Revision(0))), 1);
    assert_eq!(watched.count(|r| !matches!(r, ControlRequest::MirrorList(_) | ControlRequest::RecordsSince { .. })), 0);
}

#[tokio::test]
async fn without_a_peer_a_replicated_type_finds_no_pool_and_nothing_asks_for_mirrors() {
    let (watched, cloud) = Watched::start(Arc::new(TestCluster::new()));
    cloud.add_type("mirrored", json!({"replication_enabled": TRUE})).await;
    let id = cloud.add_volume(json!({"volume_type": "mirrored"})).await;
    assert_eq!(cloud.until("error", "volumes", &id).await["replication_status"], "disabled");
    cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{id}"), Value::Null).await;
    assert_eq!(watched.count(|request| matches!(request, ControlRequest::MirrorList(_))), 0);
}

#[tokio::test]
async fn a_refused_mirror_shows_as_an_error_and_its_volume_can_be_deleted() {
    let sites @ Sites { east, .. } = &Sites::new().await;
    let id = east.add_volume(json!({})).await;
    east.cluster.ask(ControlRequest::VolumeRename { name: name_of(&id), to: name("scratch") }).expect("renamed");
    let mode = ashlar_types::control::DiskMode::IndependentNonpersistent;
    east.cluster.ask(ControlRequest::VolumeSetMode { names: vec![name("scratch")], mode }).expect("a new mode");
    east.accepts("volume", &id, retype("mirrored")).await;
    sites.shows(east, "volume", &id, json!({"status": "available", "replication_status": "error"})).await;
    east.expect(202, MEMBER, &format!("DELETE /v3/volumes/{id}"), Value::Null).await;
    sites.gone(east, "volume", &id).await;
}
