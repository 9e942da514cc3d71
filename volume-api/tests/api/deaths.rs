//! An instance dies at each of the requests that it sends to the cluster, and another one brings to its end what it had begun.

use crate::support::resources::{snapshot, volume};
use crate::support::{ADMIN, Cloud, TestCluster};
use ashlar_types::control::ControlRequest;
use ashlar_volume_api::core::task::{Pace, Task};
use ashlar_volume_api::service::{Parts, Service};
use ashlar_wire_control::{MetadataService, ReplyFuture};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// The way of an instance to the cluster, which ends at one request: for everybody else the instance is dead from there on.
pub struct Mortal {
    cluster: Arc<TestCluster>,
    sent: AtomicUsize,
    dies_at: usize,
    /// The last request arrives, and its answer is lost.
    last_arrives: bool,
    died: Notify,
}

impl Mortal {
    pub fn new(cluster: &Arc<TestCluster>, dies_at: usize, last_arrives: bool) -> Arc<Mortal> {
        let (cluster, sent, died) = (cluster.clone(), AtomicUsize::new(0), Notify::new());
        Arc::new(Mortal { cluster, sent, dies_at, last_arrives, died })
    }

    pub async fn died(&self) {
        self.died.notified().await;
    }
}

impl MetadataService for Mortal {
    fn request(&self, request: ControlRequest) -> ReplyFuture<'_> {
        let number = self.sent.fetch_add(1, Ordering::SeqCst);
        if number < self.dies_at {
            return self.cluster.request(request);
        }
        if number == self.dies_at {
            if self.last_arrives {
                let _ = self.cluster.ask(request);
            }
            self.died.notify_one();
        }
        Box::pin(std::future::pending())
    }
}

pub const HASTE: Pace = Pace {
    sign_every: Duration::from_millis(100),
    silence_max: Duration::from_millis(400),
    look_every: Duration::from_millis(10),
    patience: Duration::from_secs(3600),
};

/// Where the instances serve that die.
pub const PLACE: &str = "host/address";

/// An administrator, in the project of the volumes.
const OWNER: &str = "aa01:admin,member,reader";

/// Whether it died before `what` and all tasks were done.
async fn die(cluster: &Arc<TestCluster>, dies_at: usize, last_arrives: bool, what: &[(&str, Value)]) -> bool {
    let way = Mortal::new(cluster, dies_at, last_arrives);
    let service = Service::with(way.clone(), Parts { pace: HASTE, place: Some(PLACE.to_owned()), ..Parts::default() });
    let cloud = Cloud::of(service.clone(), cluster.clone());
    let all_done = async {
        for (request, body) in what {
            cloud.expect(202, OWNER, request, body.clone()).await;
        }
        until_idle(&service).await;
    };
    tokio::select! {
        () = way.died() => true,
        () = all_done => false,
    }
}

async fn is_busy(service: &Service) -> bool {
    service.read(|state| state.all::<Task>().next().is_some()).await.expect("the cluster answers")
}

pub async fn until_idle(service: &Service) {
    while is_busy(service).await {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Everything has a status that lasts, and the cluster has what the API knows and nothing else.
async fn check(cloud: &Cloud, context: &str) {
    let mut names = BTreeSet::new();
    for kind in ["volumes", "snapshots"] {
        let list = cloud.expect(200, ADMIN, &format!("GET /v3/{kind}/detail?all_tenants=1"), Value::Null).await;
        for one in list[kind].as_array().expect("a list") {
            assert_eq!(one["status"], "available", "{context}: {one}");
            let id = one["os-vol-mig-status-attr:name_id"].as_str().or(one["id"].as_str()).expect("an id");
            let name = format!("{}-{id}", kind.trim_end_matches('s'));
            if kind == "volumes" {
                assert_eq!(
                    Some(cloud.cluster.sizes()[&name]),
                    one["size"].as_u64().map(|size| size << 30),
                    "{context}"
                );
            }
            names.insert(name);
        }
    }
    let there = cloud.cluster.sizes().into_keys().chain(cloud.cluster.snapshots());
    assert_eq!(there.collect::<BTreeSet<String>>(), names, "{context}");
}

/// `what` is asked of an instance that dies at its first request to the cluster, at its second, and so on until it lives to see the end. `VOLUME` and
/// `SNAPSHOT` stand for what is there before.
async fn at_every_request(what: &[(&str, Value)]) {
    for last_arrives in [false, true] {
        for dies_at in 0.. {
            assert!(dies_at < 200, "it comes to no end");
            let cluster = Arc::new(TestCluster::new());
            cluster.add_pool("other");
            let other = Service::with_pace(cluster.clone(), HASTE);
            let cloud = Cloud::of(other.clone(), cluster.clone());
            let volume = volume(&cloud).await;
            let snapshot = snapshot(&cloud, &volume, "s").await;
            let fill = |text: &str| text.replace("VOLUME", &volume).replace("SNAPSHOT", &snapshot);
            let what: Vec<(String, Value)> = what
                .iter()
                .map(|(request, body)| (fill(request), serde_json::from_str(&fill(&body.to_string())).expect("JSON")))
                .collect();
            let what: Vec<(&str, Value)> =
                what.iter().map(|(request, body)| (request.as_str(), body.clone())).collect();
            let has_died = die(&cluster, dies_at, last_arrives, &what).await;
            let idle = tokio::time::timeout(Duration::from_secs(30), until_idle(&other)).await;
            idle.unwrap_or_else(|_| panic!("a task is left: request {dies_at}, arrives: {last_arrives}"));
            check(&cloud, &format!("request {dies_at}, arrives: {last_arrives}")).await;
            if !has_died {
                break;
            }
        }
    }
}

#[tokio::test]
async fn a_snapshot_is_finished_by_another_instance() {
    at_every_request(&[("POST /v3/snapshots", json!({"snapshot": {"volume_id": "VOLUME"}}))]).await;
}

#[tokio::test]
async fn a_larger_clone_is_finished_by_another_instance() {
    at_every_request(&[("POST /v3/volumes", json!({"volume": {"snapshot_id": "SNAPSHOT", "size": 2}}))]).await;
}

#[tokio::test]
async fn a_copy_is_finished_by_another_instance() {
    at_every_request(&[("POST /v3/volumes", json!({"volume": {"source_volid": "VOLUME", "size": 2}}))]).await;
}

#[tokio::test]
async fn a_deletion_that_waits_for_a_copy_is_finished_by_another_instance() {
    let copy = json!({"volume": {"source_volid": "VOLUME"}});
    at_every_request(&[("POST /v3/volumes", copy), ("DELETE /v3/volumes/VOLUME?cascade=1", Value::Null)]).await;
}

#[tokio::test]
async fn a_migration_is_finished_by_another_instance() {
    let migrate = json!({"os-migrate_volume": {"host": "ashlar@other#other"}});
    at_every_request(&[("DELETE /v3/snapshots/SNAPSHOT", Value::Null), ("POST /v3/volumes/VOLUME/action", migrate)])
        .await;
}

#[tokio::test]
async fn an_instance_that_is_started_again_goes_on_at_once() {
    let cluster = Arc::new(TestCluster::new());
    let volume = volume(&Cloud::on(cluster.clone())).await;
    // As daemons have it: after 30 seconds of silence.
    let pace = Pace { look_every: HASTE.look_every, ..Pace::default() };
    let start =
        |place: &str| Service::with(cluster.clone(), Parts { pace, place: Some(place.to_owned()), ..Parts::default() });
    let elsewhere = start("elsewhere");
    let snapshot = [("POST /v3/snapshots", json!({"snapshot": {"volume_id": volume}}))];
    let mut dies_at = 0;
    while !is_busy(&elsewhere).await {
        assert!(die(&cluster, dies_at, true, &snapshot).await, "it leaves no task");
        dies_at += 1;
    }
    let _elsewhere = Cloud::of(elsewhere.clone(), cluster.clone());
    assert!(tokio::time::timeout(Duration::from_millis(200), until_idle(&elsewhere)).await.is_err(), "it may be alive");
    let again = start(PLACE);
    let _again = Cloud::of(again.clone(), cluster.clone());
    let idle = tokio::time::timeout(Duration::from_secs(10), until_idle(&again)).await;
    idle.expect("nobody else can be at its place");
}
