//! Two clusters with an API each. The real protocol runs between them while a test waits, but no data moves.

use crate::support::resources::{name, name_of};
use crate::support::{ADMIN, Cloud, MEMBER, TestCluster};
use ashlar_mirror_core::{Action, Driver, Listing};
use ashlar_types::Name;
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_types::mirror::{Mirror, MirrorAction, MirrorChange, MirrorId, MirrorList, MirrorSettings, Traffic};
use ashlar_types::records::{RecordKey, RecordsChange};
use ashlar_volume_api::core::task::Pace;
use ashlar_volume_api::service::Service;
use serde_json::{Value, json};
use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};
use uuid::Uuid;

pub const TRUE: &str = "<is> True";

pub struct Sites {
    pub east: Cloud,
    pub west: Cloud,
    pub is_linked: Cell<bool>,
}

pub fn pace() -> Pace {
    Pace { look_every: Duration::from_millis(3), sign_every: Duration::from_millis(50), ..Pace::default() }
}

fn random() -> u64 {
    Uuid::new_v4().as_u64_pair().1
}

impl Sites {
    /// Both have the volume type `mirrored` and the group type `together`, under different ids.
    pub async fn new() -> Sites {
        Sites::with_pace(pace()).await
    }

    pub async fn with_pace(pace: Pace) -> Sites {
        let site = async |peer: &str| {
            let cluster = Arc::new(TestCluster::new());
            cluster.add_peer(peer);
            let cloud = Cloud::of(Service::with_pace(cluster.clone(), pace), cluster);
            cloud.add_type("mirrored", json!({"replication_enabled": TRUE})).await;
            let group_type = json!({"name": "together", "group_specs": {"consistent_group_replication_enabled": TRUE}});
            cloud.expect(202, ADMIN, "POST /v3/group_types", json!({"group_type": group_type})).await;
            cloud
        };
        Sites { east: site("west").await, west: site("east").await, is_linked: Cell::new(true) }
    }

    pub fn round(&self) {
        for (own, other, peer) in [(&self.east, &self.west, "west"), (&self.west, &self.east, "east")] {
            let (now, cluster) = (Service::now().millis(), &own.cluster);
            let listing = self.is_linked.get().then(|| Listing { now, list: other.cluster.mirrors() });
            let listing = listing.ok_or_else(|| "no answer".to_owned());
            for action in Driver::new(name(peer)).on_round(now, cluster.mirrors(), listing, None, &mut random) {
                // A refused step is tried again in the next round.
                match action {
                    Action::Record(request) => drop(cluster.ask(request)),
                    Action::Step(change) => drop(cluster.ask(change.into())),
                    Action::Receive(begin) => {
                        let MirrorAction::Begin { worker, .. } = begin.action.clone() else { panic!("{begin:?}") };
                        if cluster.ask(begin.clone().into()).is_ok() {
                            let action = MirrorAction::Commit { worker, traffic: Traffic::default() };
                            cluster.ask(MirrorChange { expected: None, action, ..begin }.into()).expect("a point");
                        }
                    }
                    Action::Cancel(_) => unreachable!("transfers end within their round"),
                }
            }
        }
    }

    pub async fn until(&self, goal: &str, is_reached: impl AsyncFn() -> bool) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !is_reached().await {
            assert!(
                Instant::now() < deadline,
                "{goal}\n{:?}\n{:?}",
                self.east.cluster.mirrors(),
                self.west.cluster.mirrors()
            );
            self.round();
            tokio::time::sleep(Duration::from_millis(3)).await;
        }
    }

    /// Waits until the tenant sees these fields.
    pub async fn shows(&self, site: &Cloud, kind: &str, id: &str, fields: Value) {
        let has_fields = async || {
            let shown = site.shown(kind, id).await;
            !shown.is_null() && fields.as_object().expect("fields").iter().all(|(key, value)| shown[key] == *value)
        };
        self.until(&format!("{kind} {id} shows {fields}"), has_fields).await;
    }

    /// Waits until the volume is usable at `primary` only, with this replication status at both sites.
    pub async fn settled(&self, primary: &Cloud, id: &str, replication: &str) {
        for site in [&self.east, &self.west] {
            let status = if std::ptr::eq(site, primary) { "available" } else { "maintenance" };
            self.shows(site, "volume", id, json!({"status": status, "replication_status": replication})).await;
        }
    }

    pub async fn gone(&self, site: &Cloud, kind: &str, id: &str) {
        self.until(&format!("{kind} {id} is gone"), async || site.shown(kind, id).await.is_null()).await;
    }

    pub async fn replicated_volume(&self, primary: &Cloud) -> String {
        let id = primary.add_volume(json!({"volume_type": "mirrored"})).await;
        self.settled(primary, &id, "enabled").await;
        id
    }

    /// Cuts the link, and lets both sides notice.
    pub fn cut(&self) {
        self.is_linked.set(false);
        self.round();
    }
}

impl TestCluster {
    pub fn add_peer(&self, peer: &str) {
        let put = vec![(RecordKey::new(&format!("mirror-peer/{peer}")).expect("a key"), b"{}".to_vec())];
        let change = RecordsChange { conditions: Vec::new(), command: None, put, delete: Vec::new() };
        self.ask(ControlRequest::RecordsChange(Box::new(change))).expect("a peer");
    }

    pub fn mirrors(&self) -> MirrorList {
        let Ok(ControlReply::Mirrors(list)) = self.ask(ControlRequest::MirrorList(Box::default())) else {
            panic!("a list")
        };
        *list
    }

    pub fn mirror_of(&self, id: &str) -> Mirror {
        self.mirrors().find(&name_of(id)).expect("a mirror").clone()
    }

    /// As an operator does.
    pub fn change_mirror(&self, id: &str, action: MirrorAction) {
        self.ask(self.mirror_of(id).change(Service::now().millis(), action).into()).expect("the mirror changes");
    }

    pub fn mirror_to_west(&self, volumes: Vec<Name>, note: Option<String>) {
        let notes = note.map(|note| ("volume-api".to_owned(), note)).into_iter().collect();
        let (first, settings) = (volumes[0].clone(), MirrorSettings { rpo_seconds: 30, keep: 1, pool: None, notes });
        let action = MirrorAction::Enable { peer: name("west"), volumes, settings };
        self.ask(MirrorChange { id: MirrorId(random()), name: first, expected: None, at: 0, action }.into())
            .expect("a mirror");
    }
}

impl Cloud {
    pub(super) async fn add_volume(&self, mut fields: Value) -> String {
        fields["size"] = 1.into();
        self.add("volume", fields).await
    }

    /// Null if the tenant has no such thing.
    pub(super) async fn shown(&self, kind: &str, id: &str) -> Value {
        self.call(MEMBER, &format!("GET /v3/{kind}s/{id}"), Value::Null).await.body[kind].clone()
    }

    pub(super) async fn accepts(&self, kind: &str, id: &str, action: Value) {
        self.expect(202, MEMBER, &format!("POST /v3/{kind}s/{id}/action"), action).await;
    }

    pub(super) async fn refuses(&self, token: &str, request: &str, body: Value, reason: &str) {
        let refusal = self.expect(400, token, request, body).await.to_string();
        assert!(refusal.contains(reason), "{request}: {refusal}");
    }

    pub(super) async fn connect_host(&self, id: &str) {
        let attachment = json!({"volume_uuid": id, "connector": {"host": "compute"}});
        self.expect(200, MEMBER, "POST /v3/attachments", json!({"attachment": attachment})).await;
    }
}
