//! Availability zones are the zones of the cluster's OSDs.

use crate::migrations::until_migration;
use crate::support::resources::shown;
use crate::support::{ADMIN, Cloud, MEMBER, TestCluster};
use ashlar_types::OsdId;
use ashlar_types::control::ControlRequest;
use ashlar_types::layout::{OsdChange, Scope};
use serde_json::{Value, json};
use std::sync::Arc;

/// The pool `default` spans east and west; the pool `local` keeps to east, and has more room with its one replica.
fn two_pools() -> Cloud {
    let cluster = TestCluster::new();
    for (osd, zone) in [(1, "east"), (2, "west")] {
        let change = OsdChange::Place { rack: String::new(), zone: zone.into() };
        cluster.ask(ControlRequest::OsdSet { osd: OsdId(osd), change }).expect("placed");
    }
    let name = || "local".parse().expect("a name");
    cluster.ask(ControlRequest::pool_create(name(), 1, None, None)).expect("made");
    cluster
        .ask(ControlRequest::PoolSetScope { name: name(), scope: Scope { class: None, zone: "east".parse().ok() } })
        .expect("set");
    Cloud::on(Arc::new(cluster))
}

/// The default type is opened to every pool.
async fn two_zones() -> Cloud {
    let cloud = two_pools();
    let id = cloud.expect(200, ADMIN, "GET /v3/types/default", Value::Null).await["volume_type"]["id"].clone();
    let specs = json!({"extra_specs": {"volume_backend_name": "<or> default <or> local <or> western"}});
    cloud.expect(200, ADMIN, &format!("POST /v3/types/{}/extra_specs", id.as_str().expect("an id")), specs).await;
    cloud
}

async fn create(cloud: &Cloud, volume: Value) -> Value {
    shown(cloud, &cloud.add("volume", volume).await).await
}

#[tokio::test]
async fn the_zones_of_osds_are_listed() {
    let listed = two_zones().await.expect(200, MEMBER, "GET /v3/os-availability-zone", Value::Null).await;
    let names: Value = listed["availabilityZoneInfo"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|zone| zone["zoneName"].clone())
        .collect();
    assert_eq!(names, json!(["east", "nova", "west"]));
}

#[tokio::test]
async fn a_volume_goes_to_a_pool_that_serves_its_zone() {
    let cloud = two_zones().await;
    for (asked, zone, pool) in
        [(Some("west"), "west", "default"), (Some("nova"), "nova", "default"), (None, "east", "local")]
    {
        let volume = create(&cloud, json!({"size": 1, "availability_zone": asked})).await;
        assert_eq!(volume["availability_zone"], zone);
        assert_eq!(volume["os-vol-host-attr:host"], format!("ashlar@{pool}#{pool}"));
    }
    cloud.expect(400, MEMBER, "POST /v3/volumes", json!({"volume": {"size": 1, "availability_zone": "north"}})).await;
}

#[tokio::test]
async fn a_volume_of_the_default_type_stays_out_of_a_less_safe_pool() {
    let cloud = two_pools();
    for zone in [None, Some("east")] {
        let volume = create(&cloud, json!({"size": 1, "availability_zone": zone})).await;
        assert_eq!(volume["os-vol-host-attr:host"], "ashlar@default#default");
    }
    // Cinder's driver reads this.
    let pools = cloud.expect(200, ADMIN, "GET /v3/scheduler-stats/get_pools?detail=true", Value::Null).await;
    assert_eq!([0, 1].map(|nth| pools["pools"][nth]["capabilities"]["less_safe"].clone()), [false, true]);
}

#[tokio::test]
async fn a_copy_is_in_the_zone_of_its_source() {
    let cloud = two_zones().await;
    let source = create(&cloud, json!({"size": 1, "availability_zone": "west"})).await;
    assert_eq!(create(&cloud, json!({"source_volid": source["id"]})).await["availability_zone"], "west");
}

#[tokio::test]
async fn a_volume_that_leaves_its_zone_says_so() {
    let cloud = two_zones().await;
    let volume = create(&cloud, json!({"size": 1, "availability_zone": "west"})).await;
    let id = volume["id"].as_str().expect("an id");
    cloud
        .expect(
            202,
            ADMIN,
            &format!("POST /v3/volumes/{id}/action"),
            json!({"os-migrate_volume": {"host": "ashlar@local#local"}}),
        )
        .await;
    assert_eq!(until_migration(&cloud, "success", id).await["availability_zone"], "east");
}

#[tokio::test]
async fn hints_keep_volumes_on_the_same_hosts_or_apart() {
    let cloud = two_zones().await;
    let name = || "western".parse().expect("a name");
    let scope = Scope { class: None, zone: "west".parse().ok() };
    let pool = ControlRequest::pool_create(name(), 1, None, None);
    cloud.cluster.ask(pool).expect("made");
    cloud.cluster.ask(ControlRequest::PoolSetScope { name: name(), scope }).expect("set");
    let east = create(&cloud, json!({"size": 1, "availability_zone": "east"})).await;
    assert_eq!(east["os-vol-host-attr:host"], "ashlar@local#local");
    let everywhere = create(&cloud, json!({"size": 1, "availability_zone": "nova"})).await;
    for (hint, other, host) in [
        ("different_host", &east, json!("ashlar@western#western")),
        ("same_host", &east, json!("ashlar@local#local")),
        // Each other pool has a host of its pool.
        ("different_host", &everywhere, Value::Null),
    ] {
        let body = json!({"volume": {"size": 1}, "OS-SCH-HNT:scheduler_hints": {hint: other["id"]}});
        let made = cloud.expect(202, MEMBER, "POST /v3/volumes", body).await;
        let status = if host.is_null() { "error" } else { "available" };
        let made = cloud.until(status, "volumes", made["volume"]["id"].as_str().expect("an id")).await;
        assert_eq!(made["os-vol-host-attr:host"], host, "{hint}");
    }
}

#[tokio::test]
async fn a_volume_is_in_the_zone_of_its_group() {
    let cloud = two_zones().await;
    cloud.expect(202, ADMIN, "POST /v3/group_types", json!({"group_type": {"name": "g"}})).await;
    let group = json!({"group": {"group_type": "g", "volume_types": ["__DEFAULT__"], "availability_zone": "west"}});
    let group = cloud.expect(202, MEMBER, "POST /v3/groups", group).await;
    assert_eq!(create(&cloud, json!({"size": 1, "group_id": group["group"]["id"]})).await["availability_zone"], "west");
}
