use crate::support::resources::{snapshot, volume};
use crate::support::{Cloud, MEMBER, READER, STRANGER, request};
use serde_json::{Value, json};

#[tokio::test]
async fn metadata_is_added_replaced_and_removed_key_by_key() {
    let cloud = Cloud::new();
    let volume = volume(&cloud).await;
    let snapshot = snapshot(&cloud, &volume, "s").await;
    for path in [format!("/v3/volumes/{volume}/metadata"), format!("/v3/snapshots/{snapshot}/metadata")] {
        let all = async || cloud.expect(200, READER, &format!("GET {path}"), Value::Null).await["metadata"].clone();
        cloud.expect(200, MEMBER, &format!("POST {path}"), json!({"metadata": {"a": "1", "b": "2"}})).await;
        cloud.expect(200, MEMBER, &format!("POST {path}"), json!({"metadata": {"b": "3"}})).await;
        assert_eq!(all().await, json!({"a": "1", "b": "3"}));
        cloud.expect(200, MEMBER, &format!("PUT {path}"), json!({"metadata": {"c": "ä"}})).await;
        assert_eq!(all().await, json!({"c": "ä"}));
        cloud.expect(200, MEMBER, &format!("PUT {path}/d"), json!({"meta": {"d": "4"}})).await;
        cloud.expect(400, MEMBER, &format!("PUT {path}/d"), json!({"meta": {"e": "4"}})).await;
        let one = cloud.expect(200, READER, &format!("GET {path}/d"), Value::Null).await;
        assert_eq!(one, json!({"meta": {"d": "4"}}));
        cloud.expect(200, MEMBER, &format!("DELETE {path}/d"), Value::Null).await;
        cloud.expect(404, MEMBER, &format!("DELETE {path}/d"), Value::Null).await;
        cloud.expect(404, READER, &format!("GET {path}/d"), Value::Null).await;
        for wrong in
            [json!({"metadata": {"": "1"}}), json!({"metadata": {"k": "x".repeat(256)}}), json!({"metadata": null})]
        {
            cloud.expect(400, MEMBER, &format!("POST {path}"), wrong).await;
        }
        cloud.expect(403, READER, &format!("POST {path}"), json!({"metadata": {}})).await;
        cloud.expect(404, STRANGER, &format!("GET {path}"), Value::Null).await;
    }
}

#[tokio::test]
async fn a_change_may_say_what_it_is_based_on() {
    let cloud = Cloud::new();
    let path = format!("/v3/volumes/{}/metadata", volume(&cloud).await);
    let tag = cloud.call(MEMBER, &format!("GET {path} 3.15"), Value::Null).await.headers["etag"].clone();
    assert!(cloud.call(MEMBER, &format!("GET {path} 3.14"), Value::Null).await.headers.get("etag").is_none());
    for code in [200, 412] {
        let mut change = request(MEMBER, &format!("POST {path}"), &json!({"metadata": {"a": "1"}}));
        change.headers_mut().insert("if-match", tag.clone());
        assert_eq!(cloud.send(change).await.code, code);
    }
}

#[tokio::test]
async fn volumes_are_summed_up() {
    let cloud = Cloud::new();
    for (size, colour) in [(1, "red"), (3, "blue")] {
        let body = json!({"volume": {"size": size, "metadata": {"colour": colour}}});
        cloud.expect(202, MEMBER, "POST /v3/volumes", body).await;
    }
    let summary = cloud.expect(200, READER, "GET /v3/volumes/summary", Value::Null).await;
    let expected = json!({"total_count": 2, "total_size": 4, "metadata": {"colour": ["blue", "red"]}});
    assert_eq!(summary["volume-summary"], expected);
    let old = cloud.expect(200, READER, "GET /v3/volumes/summary 3.12", Value::Null).await;
    assert_eq!(old["volume-summary"], json!({"total_count": 2, "total_size": 4}));
}

#[tokio::test]
async fn a_volume_without_a_key_is_not_encrypted() {
    let cloud = Cloud::new();
    let path = format!("GET /v3/volumes/{}/encryption", volume(&cloud).await);
    assert_eq!(cloud.expect(200, READER, &path, Value::Null).await, json!({"encryption_key_id": null}));
    cloud.expect(404, READER, &format!("{path}/colour"), Value::Null).await;
}
