use crate::support::resources::{snapshot, volume};
use crate::support::{ADMIN, Cloud, MEMBER, STRANGER};
use serde_json::{Value, json};

async fn offer(cloud: &Cloud, path: &str, body: Value) -> (String, Value) {
    let made = cloud.expect(202, MEMBER, &format!("POST /v3/{path}"), json!({ "transfer": body })).await;
    (made["transfer"]["id"].as_str().expect("an id").to_owned(), made["transfer"]["auth_key"].clone())
}

#[tokio::test]
async fn a_volume_goes_with_its_snapshots_to_whoever_has_the_key() {
    let cloud = Cloud::new();
    let volume = volume(&cloud).await;
    let snapshot = snapshot(&cloud, &volume, "s").await;
    let (id, key) = offer(&cloud, "volume-transfers", json!({"volume_id": volume, "name": "t"})).await;
    let shown = cloud.expect(200, MEMBER, &format!("GET /v3/volume-transfers/{id}"), Value::Null).await;
    assert_eq!((&shown["transfer"]["name"], shown["transfer"].get("auth_key")), (&json!("t"), None));
    assert_eq!(shown["transfer"]["no_snapshots"], false);
    cloud.expect(404, STRANGER, &format!("GET /v3/volume-transfers/{id}"), Value::Null).await;
    cloud.until("awaiting-transfer", "volumes", &volume).await;
    cloud.expect(400, MEMBER, &format!("DELETE /v3/volumes/{volume}"), Value::Null).await;

    let accept = format!("POST /v3/os-volume-transfer/{id}/accept");
    cloud.expect(400, STRANGER, &accept, json!({"accept": {"auth_key": "guessed"}})).await;
    cloud.expect(202, STRANGER, &accept, json!({"accept": {"auth_key": key}})).await;
    for path in [format!("/v3/volumes/{volume}"), format!("/v3/snapshots/{snapshot}")] {
        cloud.expect(200, STRANGER, &format!("GET {path}"), Value::Null).await;
        cloud.expect(404, MEMBER, &format!("GET {path}"), Value::Null).await;
    }
    cloud.expect(404, MEMBER, &format!("GET /v3/volume-transfers/{id}"), Value::Null).await;
}

#[tokio::test]
async fn keys_differ_and_fit_the_form_of_horizon() {
    let cloud = Cloud::new();
    let mut keys = Vec::new();
    for _ in 0..5 {
        let (_, key) = offer(&cloud, "volume-transfers", json!({"volume_id": volume(&cloud).await})).await;
        let key = key.as_str().expect("a key").to_owned();
        assert!(key.len() == 16 && key.bytes().all(|byte| byte.is_ascii_alphanumeric()), "{key}");
        assert!(!keys.contains(&key), "{key}");
        keys.push(key);
    }
}

#[tokio::test]
async fn an_offer_is_listed_and_withdrawn() {
    let cloud = Cloud::new();
    let volume = volume(&cloud).await;
    let (id, _) = offer(&cloud, "os-volume-transfer", json!({"volume_id": volume})).await;
    cloud.expect(400, MEMBER, "POST /v3/os-volume-transfer", json!({"transfer": {"volume_id": volume}})).await;
    let list = cloud.expect(200, MEMBER, "GET /v3/os-volume-transfer/detail 3.0", Value::Null).await;
    assert_eq!((&list["transfers"][0]["id"], list["transfers"][0].get("no_snapshots")), (&json!(id), None));
    cloud.expect(404, MEMBER, "GET /v3/volume-transfers 3.54", Value::Null).await;
    cloud.expect(202, MEMBER, &format!("DELETE /v3/os-volume-transfer/{id}"), Value::Null).await;
    cloud.until("available", "volumes", &volume).await;
    let list = cloud.expect(200, MEMBER, "GET /v3/os-volume-transfer", Value::Null).await;
    assert_eq!(list["transfers"], json!([]));
}

#[tokio::test]
async fn a_volume_of_a_private_type_is_transferred() {
    let cloud = Cloud::new();
    let specs = json!({"provisioning:min_vol_size": ""});
    let private = json!({"volume_type": {"name": "t", "os-volume-type-access:is_public": false, "extra_specs": specs}});
    let private = cloud.expect(200, ADMIN, "POST /v3/types", private).await["volume_type"]["id"].clone();
    let act = format!("POST /v3/types/{}/action", private.as_str().expect("an id"));
    cloud.expect(202, ADMIN, &act, json!({"addProjectAccess": {"project": "aa01"}})).await;
    let made = cloud.expect(202, MEMBER, "POST /v3/volumes", json!({"volume": {"size": 1, "volume_type": "t"}})).await;
    let (id, key) = offer(&cloud, "volume-transfers", json!({"volume_id": made["volume"]["id"]})).await;
    cloud
        .expect(202, STRANGER, &format!("POST /v3/volume-transfers/{id}/accept"), json!({"accept": {"auth_key": key}}))
        .await;
}
