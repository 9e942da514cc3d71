//! What a site accepts of its peer's description of the volumes.

use super::sites::Sites;
use crate::support::resources::{name, name_of};
use crate::support::{ADMIN, MEMBER};
use ashlar_types::control::{ControlRequest, Provision};
use serde_json::{Map, Value, json};
use uuid::Uuid;

fn described(changes: Value) -> Value {
    let mut all = json!({
        "id": Uuid::new_v4(), "type_id": Uuid::new_v4(), "project_id": "aa01", "user_id": "u", "name": "theirs",
        "created_at": 1, "metadata": {}, "image_metadata": {}, "is_bootable": false, "is_multiattach": false,
    });
    all.as_object_mut().expect("fields").extend(changes.as_object().expect("fields").clone());
    all
}

#[tokio::test]
async fn a_note_touches_only_the_volumes_of_its_mirror() {
    let sites @ Sites { east, west, .. } = &Sites::new().await;
    let own = west.add_volume(json!({"name": "own"})).await;
    let group = west.add("group", json!({"group_type": "together", "volume_types": ["mirrored"]})).await;
    let before = (west.shown("volume", &own).await, west.shown("group", &group).await);
    let send = |volume: &str, key: &str, fields: Value, group: Value| {
        let (size, provision) = (1 << 30, Provision::Thin);
        let create =
            ControlRequest::VolumeCreate { name: name(volume), size, pool: None, provision, wipe_freed: false };
        east.cluster.ask(create).expect("a volume");
        let note =
            json!({"is_from_home": true, "is_for_group": false, "group": group, "volumes": {key: described(fields)}});
        east.cluster.mirror_to_west(vec![name(volume)], Some(note.to_string()));
        // Without a pause, so that the note arrives before east's API can replace it.
        (0..8).for_each(|_| sites.round());
        assert!(west.cluster.sizes().contains_key(volume));
    };
    send("a", "a", json!({"id": own}), Value::Null);
    send("b", name_of(&own).as_str(), json!({}), Value::Null);
    send("c", "c", json!({}), described(json!({"id": group})));
    send("d", "d", json!({}), described(json!({"project_id": "bb02"})));
    send("e", "e", json!({"id": "not-a-uuid"}), Value::Null);
    send("f", "f", json!({"project_id": ""}), Value::Null);
    send("g", "g", json!({"name": "x".repeat(256)}), Value::Null);
    // The second valid note is read in a later pass than all of the above.
    for volume in ["y", "z"] {
        let id = Uuid::new_v4().to_string();
        send(volume, volume, json!({"id": id, "size": 9, "encryption_key_id": own}), Value::Null);
        sites.shows(west, "volume", &id, json!({"size": 1, "encrypted": false})).await;
    }
    let all = west.expect(200, ADMIN, "GET /v3/volumes?all_tenants=1&with_count=true", Value::Null).await;
    assert_eq!(all["count"], 3, "{all}");
    assert_eq!((west.shown("volume", &own).await, west.shown("group", &group).await), before);
    let manage = json!({"volume": {"host": "ashlar@default", "ref": {"source-name": "a"}}});
    west.refuses(ADMIN, "POST /v3/manageable_volumes", manage, "replica of a mirror").await;
}

#[tokio::test]
async fn metadata_that_does_not_fit_stays_at_its_site() {
    let sites @ Sites { east, west, .. } = &Sites::new().await;
    let metadata: Map<String, Value> = (10..90).map(|key| (key.to_string(), "x".repeat(key * 2).into())).collect();
    let id = east.add_volume(json!({"volume_type": "mirrored", "metadata": metadata})).await;
    sites.settled(east, &id, "enabled").await;
    let carried = west.shown("volume", &id).await["metadata"].clone();
    assert!(carried["10"] == metadata["10"] && carried["89"].is_null());
    east.expect(202, ADMIN, "PUT /v3/os-services/failover_host", json!({"host": "ashlar"})).await;
    sites.settled(west, &id, "failed-over").await;
    west.expect(200, MEMBER, &format!("PUT /v3/volumes/{id}"), json!({"volume": {"name": "moved"}})).await;
    sites.shows(east, "volume", &id, json!({"name": "moved", "metadata": metadata})).await;

    // Each deletion makes room for an entry that west has never seen.
    let mut metadata = metadata;
    for key in ["40", "41", "42"] {
        west.expect(200, MEMBER, &format!("DELETE /v3/volumes/{id}/metadata/{key}"), Value::Null).await;
        metadata.remove(key);
        sites.shows(east, "volume", &id, json!({"metadata": metadata})).await;
    }
    let failback = json!({"host": "ashlar", "backend_id": "default"});
    east.expect(202, ADMIN, "PUT /v3/os-services/failover_host", failback).await;
    sites.settled(east, &id, "enabled").await;
    assert_eq!(east.shown("volume", &id).await["metadata"], json!(metadata));
}
