//! A cluster of one metadata node without its Raft, three OSDs that always obey, a gateway that does jobs at once, and clients with tokens that say who
//! they are.

pub mod dice;
pub mod disks;
pub mod glance;
pub mod intercepted;
pub mod nova;
pub mod resources;
pub mod s3;
pub mod site;

use ashlar_mds_core::state::{ClusterState, Command, Verdict};
use ashlar_types::control::{AttachMode, ControlError, ControlReply, ControlRequest, PoolSpace, SpaceReport};
use ashlar_types::daemon::LevelReport;
use ashlar_types::job::JobState;
use ashlar_types::{BootId, ClusterId, Level, Name, Revision};
use ashlar_volume_api::core::{Caller, Fault};
use ashlar_volume_api::http::{Api, AuthFuture, Authenticate, app, key_manager_routes, whole};
use ashlar_volume_api::service::{Disks, Repository, Service};
use ashlar_wire_control::{MetadataService, ReplyFuture};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, Request};
use bytes::Bytes;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tower::ServiceExt;

pub const GATEWAY: &str = "gw";

struct Node {
    state: ClusterState,
    index: u64,
    /// The gateway has no time for jobs.
    is_busy: bool,
}

impl Node {
    fn apply(&mut self, request: ControlRequest) -> Result<ControlReply, ControlError> {
        self.index += 1;
        self.state.apply(self.index, Command::Request(request))
    }

    /// The OSDs pass every barrier at once, and keep all space free that they are asked for.
    fn obey(&mut self) {
        self.keep_reserves();
        // One may follow from another.
        while let Some(barrier) = self.state.view_since(Revision(0)).barriers.into_iter().next() {
            let pgs = barrier.pgs.into_iter().collect();
            self.apply(ControlRequest::BarrierPassed { barrier: barrier.id, pgs }).expect("its PGs have passed it");
            self.keep_reserves();
        }
    }

    /// Those that the last command has asked for.
    fn keep_reserves(&mut self) {
        let since = Revision(self.index);
        let reserved = self.state.view_since(Revision(0)).reservations.unwrap_or_default().volumes;
        for volume in reserved.into_keys() {
            self.index += 1;
            let verdict = Verdict { volume, since, is_kept: true };
            self.state.apply(self.index, Command::ReserveJudged(verdict)).expect("never refused");
        }
    }

    fn has_job(&self, id: ashlar_types::JobId) -> bool {
        let listed = self.state.query(&ControlRequest::JobList);
        matches!(listed, Some(Ok(ControlReply::Jobs(jobs))) if jobs.iter().any(|job| job.id == id))
    }

    fn do_jobs(&mut self) {
        let Some(Ok(ControlReply::Jobs(jobs))) = self.state.query(&ControlRequest::JobList) else {
            panic!("jobs are listed")
        };
        for job in jobs.into_iter().filter(|job| job.state == JobState::Waiting) {
            self.index += 1;
            let take = Command::JobTake { job: job.id, replaces: None, gateway: GATEWAY.to_owned(), boot: BootId(1) };
            let Ok(ControlReply::JobTaken(Some((job, session)))) = self.state.apply(self.index, take) else { continue };
            self.apply(ControlRequest::JobDone { job, session }).expect("it is his");
            self.obey();
            // A migration with snapshots is taken again for each layer.
            if self.has_job(job) {
                self.do_jobs();
            }
        }
    }
}

pub struct TestCluster(Mutex<Node>);

impl TestCluster {
    pub fn new() -> TestCluster {
        TestCluster::at_level(Level::NEWEST)
    }

    pub fn at_level(level: Level) -> TestCluster {
        let mut node = Node { state: ClusterState::at_level(ClusterId(1), level), index: 1, is_busy: false };
        for osd in 1..=3 {
            let host = format!("host{osd}");
            let Ok(ControlReply::OsdCreated { osd, .. }) = node.apply(ControlRequest::OsdCreate { host: host.clone() })
            else {
                panic!("an OSD is made")
            };
            let address = format!("127.0.0.1:{}", 7410 + osd.0);
            let registered =
                ControlRequest::OsdRegister { osd, boot: BootId(u64::from(osd.0)), address, host, capacity: 1 << 50 };
            node.apply(registered).expect("an OSD is registered");
        }
        let gateway = ControlRequest::RegisterGateway {
            gateway: GATEWAY.to_owned(),
            boot: BootId(1),
            nbd_address: "10.0.0.1:10809".to_owned(),
            nbd_socket: String::new(),
        };
        node.apply(gateway).expect("a gateway is registered");
        let cluster = TestCluster(Mutex::new(node));
        cluster.add_pool("default");
        cluster
    }

    pub fn add_pool(&self, name: &str) {
        let name = name.parse().expect("a name");
        self.ask(ControlRequest::pool_create(name, 3, None, None)).expect("a pool");
    }

    /// Shrinks a detached volume with the requests of `ashlar volume shrink`.
    pub fn shrink(&self, name: Name, size: u64) -> Result<ControlReply, ControlError> {
        let (disk, gateway, mode) = (|| name.clone().into(), || GATEWAY.to_owned(), AttachMode::Exclusive);
        let policy = Box::default();
        self.ask(ControlRequest::Attach { name: disk(), gateway: gateway(), mode, read_only: false, policy })?;
        self.ask(ControlRequest::OpenAttachment { name: disk(), gateway: gateway(), boot: BootId(1) })?;
        let shrunk = self.ask(ControlRequest::VolumeShrink { name: name.clone(), size, gateway: gateway() });
        self.ask(ControlRequest::Detach { name: disk(), gateway: None })?;
        shrunk
    }

    /// Whether the gateway has time for jobs.
    pub fn works(&self, works: bool) {
        self.0.lock().expect("nobody panicked").is_busy = !works;
    }

    pub fn ask(&self, request: ControlRequest) -> Result<ControlReply, ControlError> {
        let mut node = self.0.lock().expect("nobody panicked");
        if let ControlRequest::SpaceUse { .. } = request {
            return Ok(ControlReply::Space(space(&node.state)));
        }
        if request == ControlRequest::LevelStatus {
            return Ok(ControlReply::Levels(LevelReport { cluster: node.state.level(), daemons: Vec::new() }));
        }
        if let Some(answer) = node.state.query(&request) {
            return answer;
        }
        // A real node checks the level before the state sees the request. Below the oldest level that it serves, this
        // node stands in for the release that stored the state.
        if request.properties().level > node.state.level().max(Level::OLDEST) {
            return Err(ControlError::WrongState("the cluster's level is too low".into()));
        }
        let answer = node.apply(request);
        node.obey();
        if !node.is_busy {
            node.do_jobs();
        }
        answer
    }
}

/// Nothing is used. The leader knows that in earnest, not the state.
fn space(state: &ClusterState) -> SpaceReport {
    let view = state.view_since(Revision(0));
    let capacity = view.osds.values().map(|osd| osd.capacity).sum();
    let pools = view.pools.keys().map(|pool| (*pool, PoolSpace { capacity, ..PoolSpace::default() }));
    SpaceReport { pools: pools.collect(), ..SpaceReport::default() }
}

impl MetadataService for TestCluster {
    fn request(&self, request: ControlRequest) -> ReplyFuture<'_> {
        let answer = self.ask(request);
        Box::pin(async move { answer.map_err(Into::into) })
    }
}

/// A token is `PROJECT:ROLE,ROLE`; its user is `user-of-PROJECT`. Those of `system` are for the whole system, and no project's.
struct Tokens;

impl Authenticate for Tokens {
    fn caller<'a>(&'a self, token: &'a str, service_token: Option<&'a str>) -> AuthFuture<'a> {
        Box::pin(async move {
            let (project, roles) = token.split_once(':').ok_or_else(Fault::unauthorized)?;
            let is_system = project == "system";
            Ok(Caller {
                user_id: format!("user-of-{project}"),
                project_id: if is_system { String::new() } else { project.to_owned() },
                roles: roles.split(',').map(str::to_owned).collect(),
                is_system,
                has_service_token: service_token.is_some(),
                ..Caller::default()
            })
        })
    }

    fn uri(&self) -> String {
        "http://identity/v3".to_owned()
    }
}

pub const MEMBER: &str = "aa01:member,reader";
pub const READER: &str = "aa01:reader";
pub const STRANGER: &str = "bb02:member,reader";
pub const ADMIN: &str = "cc03:admin";
pub const SYSTEM_ADMINISTRATOR: &str = "system:system_administrator";
pub const SECURITY_ADMINISTRATOR: &str = "system:security_administrator";
pub const AUDITOR: &str = "system:auditor";

/// One instance of the API and its cluster.
pub struct Cloud {
    pub cluster: Arc<TestCluster>,
    routes: Router,
}

pub struct Answer {
    pub code: u16,
    pub headers: HeaderMap,
    /// Null where there is no JSON.
    pub body: Value,
    /// The same as it came.
    pub bytes: Bytes,
}

impl Cloud {
    /// Works on tasks in the background, so it needs a runtime.
    pub fn new() -> Cloud {
        Cloud::on(Arc::new(TestCluster::new()))
    }

    /// Another instance on the same cluster.
    pub fn on(cluster: Arc<TestCluster>) -> Cloud {
        Cloud::of(Service::new(cluster.clone()), cluster)
    }

    pub fn with_backups(cluster: Arc<TestCluster>, disks: Arc<dyn Disks>, repository: Repository) -> Cloud {
        Cloud::of(Service::with_backups(cluster.clone(), disks, repository), cluster)
    }

    /// Of an instance that reaches the cluster in its own way.
    pub fn of(service: Arc<Service>, cluster: Arc<TestCluster>) -> Cloud {
        Cloud::with_iscsi_chap(service, cluster, true)
    }

    pub fn with_iscsi_chap(service: Arc<Service>, cluster: Arc<TestCluster>, iscsi_chap: bool) -> Cloud {
        let worker = service.clone();
        tokio::spawn(async move { worker.work().await });
        let api = Api {
            service,
            authenticate: Arc::new(Tokens),
            gateway: GATEWAY.to_owned(),
            iscsi_chap,
            public_endpoint: None,
        };
        let keys = key_manager_routes(&api);
        Cloud { cluster, routes: whole(app(api), Some(keys), &ClusterId(1)) }
    }

    pub async fn send(&self, request: Request<Body>) -> Answer {
        let response = self.routes.clone().oneshot(request).await.expect("the service never fails");
        let (head, body) = response.into_parts();
        let bytes = to_bytes(body, usize::MAX).await.expect("a whole body");
        Answer {
            code: head.status.as_u16(),
            headers: head.headers,
            body: serde_json::from_slice(&bytes).unwrap_or(Value::Null),
            bytes,
        }
    }

    /// `what`: `GET /v3/volumes` or, in another microversion than the newest, `GET /v3/volumes 3.0`. A body of null is none.
    pub async fn call(&self, token: &str, what: &str, body: Value) -> Answer {
        self.send(request(token, what, &body)).await
    }

    /// A user's request that another service sends on.
    pub async fn expect_of_service(&self, code: u16, token: &str, what: &str, body: Value) -> Value {
        let mut request = request(token, what, &body);
        request.headers_mut().insert("x-service-token", "service".parse().expect("a value"));
        let answer = self.send(request).await;
        assert_eq!(answer.code, code, "{what}: {}", answer.body);
        answer.body
    }

    /// The same, where the answer has to be of this code.
    pub async fn expect(&self, code: u16, token: &str, what: &str, body: Value) -> Value {
        let answer = self.call(token, what, body).await;
        assert_eq!(answer.code, code, "{what}: {}", answer.body);
        answer.body
    }
}

pub fn request(token: &str, what: &str, body: &Value) -> Request<Body> {
    let mut words = what.split(' ');
    let (method, path) = (words.next().expect("a method"), words.next().expect("a path"));
    let version = words.next().unwrap_or("latest");
    let request = Request::builder().method(method).uri(path).header("host", "api:8776").header("x-auth-token", token);
    let request = request.header("openstack-api-version", format!("volume {version}"));
    let request = match body {
        Value::Null => request.body(Body::empty()),
        body => request.header("content-type", "application/json").body(Body::from(body.to_string())),
    };
    request.expect("a request")
}

/// Waits for a condition that background work brings about.
pub async fn eventually(goal: &str, mut is_reached: impl FnMut() -> bool) {
    let reached = async {
        while !is_reached() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), reached).await.unwrap_or_else(|_| panic!("timed out: {goal}"));
}

impl TestCluster {
    /// By name, in bytes.
    pub fn sizes(&self) -> BTreeMap<String, u64> {
        let Ok(ControlReply::Volumes(volumes)) = self.ask(ControlRequest::VolumeList) else { panic!("a list") };
        volumes.into_iter().map(|volume| (volume.name.to_string(), volume.size)).collect()
    }

    /// Of all volumes, by name.
    pub fn snapshots(&self) -> Vec<String> {
        let list = self.ask(ControlRequest::SnapshotList { volume: None });
        let Ok(ControlReply::Snapshots(snapshots)) = list else { panic!("a list") };
        snapshots.into_iter().map(|snapshot| snapshot.name.to_string()).collect()
    }
}

impl Cloud {
    /// Asks, as clients do, until one of `kind` has this status. What stays in another one is a failure.
    pub async fn until(&self, status: &str, kind: &str, id: &str) -> Value {
        let path = format!("GET /v3/{kind}/{id}");
        let asked = async {
            loop {
                let shown = self.expect(200, ADMIN, &path, Value::Null).await;
                let one = &shown[kind.trim_end_matches('s')];
                if one["status"] == status {
                    return one.clone();
                }
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        let answer = tokio::time::timeout(Duration::from_secs(20), asked).await;
        answer.unwrap_or_else(|_| panic!("{kind} {id} never is {status}"))
    }

    pub async fn until_gone(&self, kind: &str, id: &str) {
        let path = format!("GET /v3/{kind}/{id}");
        let asked = async {
            while self.call(ADMIN, &path, Value::Null).await.code != 404 {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(20), asked).await.unwrap_or_else(|_| panic!("{kind} {id} stays"));
    }
}
