//! Which notifications each operation causes. `tests/telemetry` tests AMQP and the format with the real peers.

mod delivery;

use crate::deaths::{HASTE, PLACE};
use crate::images::{parts_with_cache, raw};
use crate::support::disks::MemoryDisks;
use crate::support::glance::StandIn;
use crate::support::resources::{snapshot, volume};
use crate::support::{ADMIN, Cloud, MEMBER, STRANGER, TestCluster, eventually};
use ashlar_types::control::ControlRequest;
use ashlar_volume_api::broker::{Broker, BrokerError, PublishFuture};
use ashlar_volume_api::core::image_cache::Limits;
use ashlar_volume_api::core::notification::Settings;
use ashlar_volume_api::service::{Parts, Repository, Service};
use ashlar_wire_control::MetadataService;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

const NO_AUDIT: Settings = Settings { backlog_bytes_max: 32 << 20, audit_seconds: 0 };

#[derive(Clone, Copy, Default, PartialEq)]
enum Mode {
    #[default]
    Up,
    Down,
    /// Takes the messages, and never confirms them.
    Hung,
}

#[derive(Default)]
struct Queue {
    mode: Mutex<Mode>,
    messages: Mutex<Vec<Value>>,
}

impl Broker for Queue {
    fn publish<'a>(&'a self, messages: &'a [String]) -> PublishFuture<'a> {
        let mode = *self.mode.lock().expect("no panic");
        if mode == Mode::Down {
            return Box::pin(async { Err(BrokerError(vec!["down".to_owned()])) });
        }
        let parse = |text: &str| serde_json::from_str::<Value>(text).expect("JSON");
        let opened = messages.iter().map(|body| parse(parse(body)["oslo.message"].as_str().expect("text")));
        self.messages.lock().expect("no panic").extend(opened);
        if mode == Mode::Hung { Box::pin(std::future::pending()) } else { Box::pin(async { Ok(()) }) }
    }
}

impl Queue {
    fn set(&self, mode: Mode) {
        *self.mode.lock().expect("no panic") = mode;
    }

    fn take(&self) -> Vec<Value> {
        std::mem::take(&mut self.messages.lock().expect("no panic"))
    }
}

struct Sender {
    cloud: Cloud,
    service: Arc<Service>,
    queue: Arc<Queue>,
}

fn parts(settings: Settings) -> Parts {
    Parts { pace: HASTE, notifications: Some(settings), ..Parts::default() }
}

fn names(messages: &[Value]) -> Vec<&str> {
    messages.iter().map(|message| message["event_type"].as_str().expect("a name")).collect()
}

impl Sender {
    fn new(settings: Settings) -> Sender {
        let cluster = Arc::new(TestCluster::new());
        Sender::with(&cluster, cluster.clone(), parts(settings))
    }

    fn with(cluster: &Arc<TestCluster>, way: Arc<dyn MetadataService>, parts: Parts) -> Sender {
        let (service, queue) = (Service::with(way, parts), Arc::new(Queue::default()));
        let sender = Sender {
            cloud: Cloud::of(service.clone(), cluster.clone()),
            service: service.clone(),
            queue: queue.clone(),
        };
        tokio::spawn(async move { service.notify(&*queue).await });
        sender
    }

    async fn until_sent(&self) {
        self.service.read(|_| ()).await.expect("the cluster answers");
        eventually("an empty backlog", || self.service.backlog().events == 0).await;
        assert_eq!(self.service.backlog().bytes, 0);
    }

    async fn drain(&self) -> Vec<Value> {
        self.until_sent().await;
        self.queue.take()
    }

    /// Checks the events since the last call, where `x.*` stands for a start and an end. Returns the last payload.
    async fn sent(&self, expected: &[&str]) -> Value {
        let expand = |name: &&str| match name.strip_suffix('*') {
            Some(action) => vec![format!("{action}start"), format!("{action}end")],
            None => vec![(*name).to_owned()],
        };
        let messages = self.drain().await;
        assert_eq!(names(&messages), expected.iter().flat_map(expand).collect::<Vec<_>>());
        messages.last().map_or(Value::Null, |message| message["payload"].clone())
    }

    async fn act(&self, id: &str, action: Value) {
        self.cloud.expect_of_service(202, MEMBER, &format!("POST /v3/volumes/{id}/action"), action).await;
    }
}

#[tokio::test]
async fn the_life_of_a_volume_and_its_snapshot_is_reported() {
    let site = Sender::new(NO_AUDIT);
    let cloud = &site.cloud;
    let id = volume(cloud).await;
    assert_eq!(site.sent(&["volume.create.*"]).await["status"], "available");
    cloud.expect(413, MEMBER, "POST /v3/volumes", json!({"volume": {"size": 100_000}})).await;
    site.act(&id, json!({"os-extend": {"new_size": 3}})).await;
    assert_eq!(site.sent(&["volume.resize.*"]).await["size"], 3);
    cloud.expect(200, MEMBER, &format!("PUT /v3/volumes/{id}"), json!({"volume": {"metadata": {"a": "b"}}})).await;
    assert_eq!(site.sent(&["volume.update.*"]).await["metadata"], json!([{"key": "a", "value": "b"}]));
    let gold = cloud.expect(200, ADMIN, "POST /v3/types", json!({"volume_type": {"name": "gold"}})).await;
    site.act(&id, json!({"os-retype": {"new_type": "gold"}})).await;
    assert_eq!(site.sent(&["volume.retype"]).await["volume_type"], gold["volume_type"]["id"]);

    let server = uuid::Uuid::new_v4().to_string();
    site.act(&id, json!({"os-attach": {"instance_uuid": server, "mountpoint": "/dev/vdb"}})).await;
    assert_eq!(site.sent(&["volume.attach.*"]).await["volume_attachment"][0]["server_id"], server);
    site.act(&id, json!({"os-detach": {}})).await;
    assert_eq!(site.sent(&["volume.detach.*"]).await["volume_attachment"], json!([]));

    let taken = snapshot(cloud, &id, "s").await;
    assert_eq!(site.sent(&["snapshot.create.*"]).await["volume_size"], 3);
    site.act(&id, json!({"revert": {"snapshot_id": taken}})).await;
    let offer = cloud.expect(202, MEMBER, "POST /v3/volume-transfers", json!({"transfer": {"volume_id": id}})).await;
    site.sent(&["volume.revert.*", "volume.transfer.create.*"]).await;
    let accept = format!("POST /v3/volume-transfers/{}/accept", offer["transfer"]["id"].as_str().expect("an id"));
    cloud.expect(202, STRANGER, &accept, json!({"accept": {"auth_key": offer["transfer"]["auth_key"]}})).await;
    assert_eq!(site.sent(&["snapshot.transfer.accept.*", "volume.transfer.accept.*"]).await["tenant_id"], "bb02");
    cloud.expect(202, STRANGER, &format!("DELETE /v3/volumes/{id}?cascade=true"), Value::Null).await;
    assert_eq!(site.sent(&["snapshot.delete.*", "volume.delete.*"]).await["status"], "deleted");
}

#[tokio::test]
async fn a_creation_from_an_image_or_a_backup_ends_once_and_only_if_it_succeeds() {
    for cache in [Limits::default(), Limits { images: 9, gib: 9 }] {
        let (cluster, glance) = (Arc::new(TestCluster::new()), StandIn::default());
        let directory = tempfile::tempdir().expect("a directory");
        let repository = Repository::folder(directory.path()).ok();
        let Parts { disks, images, .. } =
            parts_with_cache(&glance, Arc::new(MemoryDisks::new(cluster.clone())), true, cache).await;
        let site = Sender::with(&cluster, cluster.clone(), Parts { disks, images, repository, ..parts(NO_AUDIT) });
        let image = glance.put("aa01", json!({}), raw());
        let id = site.cloud.add_until("available", "volume", json!({"size": 2, "imageRef": image})).await;
        let created = site.sent(&["volume.create.*"]).await;
        assert!(
            created["glance_metadata"].as_array().expect("rows").contains(&json!({"key": "image_id", "value": image}))
        );
        site.act(&id, json!({"os-reimage": {"image_id": image}})).await;
        site.cloud.until("available", "volumes", &id).await;
        glance.set(&image, "os_hash_value", json!("00"));
        site.cloud.add_until("error", "volume", json!({"size": 1, "imageRef": image})).await;
        site.sent(&["volume.create.start"]).await;

        let backup = site.cloud.add_until("available", "backup", json!({"volume_id": id})).await;
        assert_eq!(site.sent(&["backup.create.*"]).await["size"], 2);
        site.cloud.add_until("available", "volume", json!({"backup_id": backup})).await;
        site.sent(&[
            "volume.create.start",
            "backup.restore.start",
            "volume.create.end",
            "volume.update.*",
            "backup.restore.end",
        ])
        .await;
        site.cloud.expect(202, MEMBER, &format!("DELETE /v3/backups/{backup}"), Value::Null).await;
        site.cloud.until_gone("backups", &backup).await;
        site.sent(&["backup.delete.*"]).await;
    }
}

#[tokio::test]
async fn an_operators_commands_are_reported() {
    let site = Sender::new(NO_AUDIT);
    let name: ashlar_types::Name = format!("volume-{}", volume(&site.cloud).await).parse().expect("a name");
    site.cloud.cluster.ask(ControlRequest::VolumeExtend { name: name.clone(), size: 4 << 30 }).expect("extended");
    assert_eq!(site.sent(&["volume.create.*", "volume.resize.*"]).await["size"], 4);
    site.cloud.cluster.ask(ControlRequest::VolumeDelete { name, with_snapshots: false }).expect("deleted");
    site.sent(&["volume.delete.*"]).await;
}

#[tokio::test]
async fn audit_periods_follow_each_other_until_the_deletion() {
    let site = Sender::new(Settings { audit_seconds: 1, ..NO_AUDIT });
    let id = volume(&site.cloud).await;
    let mut messages = Vec::new();
    let periodic = || {
        messages.extend(site.queue.take());
        messages.len() >= 4
    };
    eventually("two audits", periodic).await;
    site.cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{id}"), Value::Null).await;
    messages.extend(site.drain().await);
    let audits = &messages[2..messages.len() - 2];
    assert!(audits.len() >= 3 && names(audits).iter().all(|name| *name == "volume.exists"), "{messages:?}");
    for pair in audits.windows(2) {
        assert_eq!(pair[0]["payload"]["audit_period_ending"], pair[1]["payload"]["audit_period_beginning"]);
        assert_ne!(pair[0]["message_id"], pair[1]["message_id"]);
    }
}
