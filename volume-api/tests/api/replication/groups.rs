//! The replication actions of groups.

use super::sites::{Sites, TRUE};
use crate::support::{ADMIN, MEMBER, STRANGER};
use ashlar_types::mirror::MirrorAction;
use serde_json::{Value, json};

#[tokio::test]
async fn a_group_is_replicated_and_failed_over_as_one() {
    let sites @ Sites { east, west, .. } = &Sites::new().await;
    let group = east.add("group", json!({"name": "db", "group_type": "together", "volume_types": ["mirrored"]})).await;
    let (action, update) = (format!("POST /v3/groups/{group}/action"), format!("PUT /v3/groups/{group}"));
    east.refuses(MEMBER, &action, json!({"enable_replication": {}}), "no volumes").await;
    east.refuses(MEMBER, &action, json!({"failover_replication": {}}), "is not replicated").await;
    let member = json!({"size": 1, "volume_type": "mirrored", "group_id": group});
    let (new, old) = (east.add_volume(member).await, sites.replicated_volume(east).await);
    assert_eq!(east.shown("volume", &new).await["replication_status"], "disabled");
    east.expect(202, MEMBER, &update, json!({"group": {"add_volumes": old}})).await;
    let targets = east.expect(200, MEMBER, &action, json!({"list_replication_targets": {}})).await;
    assert_eq!(targets, json!({"replication_targets": [{"backend_id": "west"}]}));

    east.accepts("group", &group, json!({"enable_replication": {}})).await;
    sites.settled(east, &new, "enabled").await;
    sites.shows(west, "volume", &old, json!({"group_id": group})).await;
    sites.shows(west, "group", &group, json!({"name": "db", "replication_status": "enabled"})).await;
    assert_eq!(west.cluster.mirror_of(&old).members.len(), 2);
    east.refuses(MEMBER, &update, json!({"group": {"remove_volumes": old}}), "while it is replicated").await;
    for body in [json!({"disable_replication": {}}), json!({"delete": {"delete-volumes": true}})] {
        west.refuses(MEMBER, &action, body, "only a replica").await;
    }
    west.expect(404, STRANGER, &action, json!({"failover_replication": {}})).await;

    east.connect_host(&old).await;
    east.refuses(MEMBER, &action, json!({"failover_replication": {}}), "allow_attached_volume").await;
    east.accepts("group", &group, json!({"failover_replication": {"allow_attached_volume": true}})).await;
    sites.settled(west, &old, "failed-over").await;
    east.accepts("group", &group, json!({"failover_replication": {"secondary_backend_id": "default"}})).await;
    sites.settled(east, &new, "enabled").await;

    east.accepts("group", &group, json!({"disable_replication": {}})).await;
    sites.gone(west, "group", &group).await;
    assert_eq!(east.shown("group", &group).await["replication_status"], "disabled");
    east.accepts("group", &group, json!({"enable_replication": {}})).await;
    sites.settled(east, &new, "enabled").await;
    east.accepts("group", &group, json!({"delete": {"delete-volumes": true}})).await;
    for site in [east, west] {
        sites.gone(site, "group", &group).await;
        assert!(site.cluster.sizes().is_empty());
    }
}

#[tokio::test]
async fn a_tenant_fails_over_at_a_survivor_that_lacks_the_types() {
    let sites @ Sites { east, west, .. } = &Sites::new().await;
    east.add_type("eastern", json!({"replication_enabled": TRUE})).await;
    let group_type = json!({"name": "eastern", "group_specs": {"group_replication_enabled": TRUE}});
    east.expect(202, ADMIN, "POST /v3/group_types", json!({"group_type": group_type})).await;
    let group = east.add("group", json!({"group_type": "eastern", "volume_types": ["eastern"]})).await;
    let id = east.add_volume(json!({"volume_type": "eastern", "group_id": group})).await;
    east.accepts("group", &group, json!({"enable_replication": {}})).await;
    sites.settled(east, &id, "enabled").await;
    let before = east.shown("group", &group).await;
    sites.cut();
    west.accepts("group", &group, json!({"failover_replication": {"secondary_backend_id": Value::Null}})).await;
    sites.shows(west, "volume", &id, json!({"status": "available", "volume_type": "__DEFAULT__"})).await;

    sites.is_linked.set(true);
    sites.round();
    east.accepts("group", &group, json!({"failover_replication": {}})).await;
    sites.settled(west, &id, "failed-over").await;
    west.accepts("group", &group, json!({"failover_replication": {"secondary_backend_id": "default"}})).await;
    sites.settled(east, &id, "enabled").await;
    assert_eq!(east.shown("volume", &id).await["volume_type"], "eastern");
    assert_eq!(east.shown("group", &group).await, before);
}

/// Returns a replicated group and its only volume.
async fn growing_group(sites: &Sites) -> (String, String) {
    let east = &sites.east;
    east.add_type("tight", json!({"replication_enabled": TRUE, "ashlar:replication_rpo_seconds": "7"})).await;
    east.add_type("cold", json!({"replication_enabled": TRUE, "ashlar:replication_pool": "cold"})).await;
    let group =
        east.add("group", json!({"group_type": "together", "volume_types": ["mirrored", "tight", "cold"]})).await;
    let first = east.add_volume(json!({"volume_type": "mirrored", "group_id": group})).await;
    east.accepts("group", &group, json!({"enable_replication": {}})).await;
    sites.settled(east, &first, "enabled").await;
    (group, first)
}

#[tokio::test]
async fn a_replicated_group_gains_volumes_and_keeps_its_mirror() {
    let sites @ Sites { east, west, .. } = &Sites::new().await;
    let (group, first) = growing_group(sites).await;
    let mirror = west.cluster.mirror_of(&first).id;
    let member = |volume_type| json!({"size": 1, "volume_type": volume_type, "group_id": group});
    east.refuses(MEMBER, "POST /v3/volumes", json!({"volume": member("cold")}), "another peer or remote pool").await;
    west.refuses(MEMBER, "POST /v3/volumes", json!({"volume": member("mirrored")}), "only a replica").await;

    let created = east.add_volume(member("tight")).await;
    assert_eq!(east.shown("group", &group).await["replication_status"], "enabling");
    let joined = sites.replicated_volume(east).await;
    east.expect(202, MEMBER, &format!("PUT /v3/groups/{group}"), json!({"group": {"add_volumes": joined}})).await;
    for id in [&created, &joined] {
        sites.shows(west, "volume", id, json!({"group_id": group})).await;
        sites.settled(east, id, "enabled").await;
    }
    let replica = west.cluster.mirror_of(&joined);
    assert_eq!((replica.id, replica.members.len(), replica.settings.rpo_seconds), (mirror, 3, 7));

    east.accepts("group", &group, json!({"failover_replication": {}})).await;
    for id in [&first, &created, &joined] {
        sites.settled(west, id, "failed-over").await;
    }
}

#[tokio::test]
async fn a_volume_that_the_survivor_never_received_leaves_the_group() {
    let sites @ Sites { east, west, .. } = &Sites::new().await;
    let (group, first) = growing_group(sites).await;
    let late = east.add_volume(json!({"volume_type": "mirrored", "group_id": group})).await;
    sites.cut();
    sites.until("the volume is a member", async || east.cluster.mirror_of(&first).members.len() == 2).await;
    west.cluster.change_mirror(&first, MirrorAction::Promote { force: true, point: None });
    sites.shows(west, "volume", &first, json!({"status": "available"})).await;

    sites.is_linked.set(true);
    sites.round();
    east.accepts("group", &group, json!({"failover_replication": {}})).await;
    sites.settled(west, &first, "failed-over").await;
    sites
        .shows(
            east,
            "volume",
            &late,
            json!({"status": "available", "group_id": null, "replication_status": "disabled"}),
        )
        .await;
    west.accepts("group", &group, json!({"failover_replication": {"secondary_backend_id": "default"}})).await;
    sites.settled(east, &first, "enabled").await;
}
