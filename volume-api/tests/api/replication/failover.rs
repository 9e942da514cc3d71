//! Failover and failback of a backend.

use super::sites::{Sites, pace};
use crate::support::{ADMIN, Cloud, MEMBER};
use ashlar_types::mirror::{MirrorAction, MirrorRole, MirrorState, NewPoint, Point, PointId, Resync};
use ashlar_volume_api::core::task::Pace;
use ashlar_volume_api::service::Service;
use serde_json::{Value, json};
use std::time::Duration;

const FAILOVER: &str = "PUT /v3/os-services/failover_host";

fn to(backend_id: Option<&str>) -> Value {
    json!({"host": "ashlar@default", "backend_id": backend_id})
}

async fn backend(site: &Cloud) -> Value {
    let list = site.expect(200, ADMIN, "GET /v3/os-services?binary=cinder-volume", Value::Null).await;
    json!([list["services"][0]["replication_status"], list["services"][0]["active_backend_id"]])
}

async fn fails_with(sites: &Sites, site: &Cloud, id: &str, reason: &str) {
    sites.shows(site, "volume", id, json!({"replication_status": "failover-error"})).await;
    let messages = site.expect(200, MEMBER, "GET /v3/messages", Value::Null).await.to_string();
    assert!(messages.contains(reason), "{messages}");
}

#[tokio::test]
async fn either_site_can_fail_over_and_back_without_loss() {
    let sites @ Sites { east, west, .. } = &Sites::new().await;
    // Further instances compete for every step.
    let _others =
        [east, west].map(|site| Cloud::of(Service::with_pace(site.cluster.clone(), pace()), site.cluster.clone()));
    let id = sites.replicated_volume(east).await;
    east.refuses(ADMIN, FAILOVER, to(Some("default")), "primary already").await;
    east.refuses(ADMIN, FAILOVER, to(Some("south")), "not a peer").await;
    for (size, site, backend_id) in
        [(2, east, None), (3, west, None), (4, east, Some("west")), (5, west, Some("local"))]
    {
        east.accepts("volume", &id, json!({"os-extend": {"new_size": size}})).await;
        site.expect(202, ADMIN, FAILOVER, to(backend_id)).await;
        assert_eq!(backend(site).await[0], "failing-over");
        sites.settled(west, &id, "failed-over").await;
        assert_eq!(west.shown("volume", &id).await["size"], size);
        assert_eq!(
            [backend(east).await, backend(west).await],
            [json!(["failed-over", "west"]), json!(["failed-over", "local"])]
        );
        site.expect(202, ADMIN, "PUT /v3/os-services/failover 3.26", to(Some("default"))).await;
        sites.settled(east, &id, "enabled").await;
        assert_eq!(backend(east).await, json!(["enabled", null]));
    }
    assert!(east.cluster.mirror_of(&id).kept.is_empty() && west.cluster.mirror_of(&id).kept.is_empty());
}

#[tokio::test]
async fn the_survivor_takes_over_by_force_and_failback_keeps_the_diverged_data() {
    let sites @ Sites { east, west, .. } = &Sites::new().await;
    let (id, own) = (sites.replicated_volume(east).await, sites.replicated_volume(west).await);
    east.connect_host(&id).await;
    // The request comes before the survivor has noticed the loss.
    sites.is_linked.set(false);
    west.expect(202, ADMIN, FAILOVER, to(None)).await;
    sites.shows(west, "volume", &id, json!({"status": "available", "replication_status": "failed-over"})).await;
    assert_eq!(west.cluster.mirror_of(&own).role, MirrorRole::Primary);
    west.refuses(ADMIN, FAILOVER, to(Some("default")), "does not answer").await;
    west.expect(200, MEMBER, &format!("PUT /v3/volumes/{id}"), json!({"volume": {"name": "moved"}})).await;
    west.accepts("volume", &id, json!({"os-extend": {"new_size": 2}})).await;

    sites.is_linked.set(true);
    sites.until("split brain", async || east.cluster.mirror_of(&id).state() == MirrorState::SplitBrain).await;
    west.refuses(ADMIN, FAILOVER, to(Some("default")), "Send the request to that site").await;
    east.expect(202, ADMIN, FAILOVER, to(Some("default"))).await;
    sites.settled(east, &id, "enabled").await;
    sites.shows(east, "volume", &id, json!({"name": "moved", "size": 2})).await;
    assert_eq!(east.cluster.mirror_of(&id).kept.len(), 1);
    assert_eq!(east.expect(200, MEMBER, "GET /v3/attachments", Value::Null).await["attachments"], json!([]));
    east.connect_host(&id).await;
    sites.settled(west, &own, "enabled").await;
}

#[tokio::test]
async fn a_planned_failover_never_becomes_a_forced_one() {
    let sites @ Sites { east, west, .. } = &Sites::new().await;
    let id = sites.replicated_volume(east).await;
    east.connect_host(&id).await;
    west.expect(202, ADMIN, FAILOVER, to(None)).await;
    sites.until("a claim", async || west.cluster.mirror_of(&id).claim_until > 0).await;
    sites.cut();
    fails_with(sites, west, &id, "does not answer").await;
    let replica = west.cluster.mirror_of(&id);
    assert_eq!((replica.role, replica.claim_until), (MirrorRole::Replica, 0));
}

#[tokio::test]
async fn repeating_an_interrupted_failback_does_not_promote_the_old_data() {
    let sites @ Sites { east, west, .. } = &Sites::new().await;
    let id = sites.replicated_volume(east).await;
    east.connect_host(&id).await;
    west.cluster.change_mirror(&id, MirrorAction::Promote { force: true, point: None });
    // The link breaks after each of a failback's first steps.
    let demote = MirrorAction::Demote { point: PointId(1), hand_over: false, force: true };
    for (step, state) in [
        (Some(demote), MirrorState::WaitingForPeer),
        (None, MirrorState::Diverged),
        (Some(MirrorAction::Resync(Resync::Difference)), MirrorState::Resyncing),
    ] {
        match step {
            Some(action) => east.cluster.change_mirror(&id, action),
            None => sites.round(),
        }
        sites.cut();
        assert_eq!(east.cluster.mirror_of(&id).state(), state);
        let long_outage = Service::now().millis() + pace().sign_every.as_millis() as u64;
        sites.until("a long outage", async || Service::now().millis() > long_outage).await;
        east.refuses(ADMIN, FAILOVER, to(Some("default")), "has not resynchronized").await;
        sites.is_linked.set(true);
    }
    sites.round();
    east.expect(202, ADMIN, FAILOVER, to(Some("default"))).await;
    sites.settled(east, &id, "enabled").await;
    assert!(west.cluster.mirror_of(&id).kept.is_empty());
}

#[tokio::test]
async fn only_the_primary_site_takes_a_volume_from_its_host() {
    let sites @ Sites { east, west, .. } =
        &Sites::with_pace(Pace { silence_max: Duration::from_millis(50), ..pace() }).await;
    let id = sites.replicated_volume(east).await;
    east.connect_host(&id).await;
    west.expect(202, ADMIN, FAILOVER, to(None)).await;
    fails_with(sites, west, &id, "did not hand over").await;
    let unready = east.add_volume(json!({"volume_type": "mirrored"})).await;
    crate::support::eventually("a second mirror", || east.cluster.mirrors().mirrors.len() == 2).await;
    east.expect(
        202,
        ADMIN,
        &format!("POST /v3/volumes/{unready}/action"),
        json!({"os-reset_status": {"status": "error"}}),
    )
    .await;
    east.expect(202, ADMIN, FAILOVER, to(None)).await;
    fails_with(sites, east, &unready, "has failed").await;
    sites.settled(west, &id, "failed-over").await;
}

#[tokio::test]
async fn a_promotion_that_discards_a_partial_transfer_corrects_the_size() {
    let sites @ Sites { east, west, .. } = &Sites::new().await;
    let id = sites.replicated_volume(east).await;
    east.accepts("volume", &id, json!({"os-extend": {"new_size": 2}})).await;
    east.cluster.change_mirror(&id, MirrorAction::Take { point: PointId(1) });
    sites.round();
    let point = Point { id: PointId(1), taken_at: 0, sizes: vec![2 << 30] };
    let new =
        NewPoint { base: west.cluster.mirror_of(&id).next_base(), point, pool: None, labels: vec![Default::default()] };
    west.cluster.change_mirror(&id, MirrorAction::Begin { new, worker: "mirror:1".to_owned() });
    sites.cut();
    assert_eq!(west.shown("volume", &id).await["size"], 2);
    west.expect(202, ADMIN, FAILOVER, to(None)).await;
    sites.shows(west, "volume", &id, json!({"status": "available", "size": 1})).await;
}

#[tokio::test]
async fn a_failback_that_the_api_did_not_see_still_brings_the_peers_changes() {
    let sites @ Sites { east, west, .. } = &Sites::new().await;
    let id = sites.replicated_volume(east).await;
    sites.cut();
    west.cluster.change_mirror(&id, MirrorAction::Promote { force: true, point: None });
    west.until("available", "volumes", &id).await;
    west.expect(200, MEMBER, &format!("PUT /v3/volumes/{id}"), json!({"volume": {"name": "moved"}})).await;
    sites
        .until("a new note", async || west.cluster.mirror_of(&id).settings.notes["volume-api"].contains("moved"))
        .await;
    sites.is_linked.set(true);
    // The APIs share this thread, so they do not run meanwhile.
    let demote = MirrorAction::Demote { point: PointId(1), hand_over: false, force: true };
    for action in [demote, MirrorAction::Resync(Resync::Difference), MirrorAction::Claim { until: u64::MAX }] {
        east.cluster.change_mirror(&id, action);
        (0..10).for_each(|_| sites.round());
    }
    assert_eq!(east.cluster.mirror_of(&id).role, MirrorRole::Primary);
    sites.shows(east, "volume", &id, json!({"name": "moved", "status": "available"})).await;
}
