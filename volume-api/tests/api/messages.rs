use crate::support::{ADMIN, Cloud, MEMBER, READER, STRANGER};
use serde_json::{Value, json};

/// There is one pool, and it may not be there.
pub async fn volume_without_a_pool(cloud: &Cloud) -> String {
    let first = cloud.expect(202, MEMBER, "POST /v3/volumes", json!({"volume": {"size": 1}})).await;
    let hints = json!({"different_host": first["volume"]["id"]});
    let body = json!({"volume": {"size": 1}, "OS-SCH-HNT:scheduler_hints": hints});
    let made = cloud.expect(202, MEMBER, "POST /v3/volumes", body).await;
    made["volume"]["id"].as_str().expect("an id").to_owned()
}

#[tokio::test]
async fn a_volume_that_fits_nowhere_is_an_error_with_a_message() {
    let cloud = Cloud::new();
    let volume = volume_without_a_pool(&cloud).await;
    cloud.until("error", "volumes", &volume).await;
    let list = cloud.expect(200, READER, "GET /v3/aa01/messages", Value::Null).await;
    let message = &list["messages"][0];
    assert_eq!(message["event_id"], "VOLUME_VOLUME_001_003");
    assert_eq!(message["resource_uuid"], volume.as_str());
    assert!(message["request_id"].as_str().expect("text").starts_with("req-"));

    let path = format!("/v3/messages/{}", message["id"].as_str().expect("an id"));
    let shown = cloud.expect(200, READER, &format!("GET {path}"), Value::Null).await;
    assert_eq!(shown["message"]["user_message"], message["user_message"]);
    cloud.expect(404, READER, &format!("GET {path} 3.2"), Value::Null).await;
    cloud.expect(404, STRANGER, &format!("GET {path}"), Value::Null).await;
    cloud.expect(404, STRANGER, &format!("DELETE {path}"), Value::Null).await;
    cloud.expect(403, READER, &format!("DELETE {path}"), Value::Null).await;
    cloud.expect(204, MEMBER, &format!("DELETE {path}"), Value::Null).await;
    cloud.expect(404, MEMBER, &format!("GET {path}"), Value::Null).await;
}

#[tokio::test]
async fn messages_are_filtered_and_paged_from_3_5_on() {
    let cloud = Cloud::new();
    let volume = volume_without_a_pool(&cloud).await;
    let count = async |what: &str| {
        let list = cloud.expect(200, MEMBER, what, Value::Null).await;
        list["messages"].as_array().map(Vec::len)
    };
    assert_eq!(count(&format!("GET /v3/messages?resource_uuid={volume}")).await, Some(1));
    assert_eq!(count("GET /v3/messages?resource_uuid=other").await, Some(0));
    assert_eq!(count("GET /v3/messages?resource_uuid=other 3.4").await, Some(1));
    assert_eq!(count("GET /v3/messages?resource_type=volume&message_level=Error").await, Some(1));
    assert_eq!(count("GET /v3/messages?resource_type=volume_backup").await, Some(0));
    let page = cloud.expect(200, MEMBER, "GET /v3/messages?limit=1", Value::Null).await;
    assert_eq!(page["messages_links"][0]["rel"], "next");
    cloud.expect(400, MEMBER, "GET /v3/messages?colour=red", Value::Null).await;
}

/// Returns the text of the only message about a resource, which must have this event id.
pub async fn only_message(cloud: &Cloud, resource: &str, event: &str) -> String {
    let list = cloud.expect(200, ADMIN, &format!("GET /v3/messages?resource_uuid={resource}"), Value::Null).await;
    assert_eq!(list["messages"].as_array().map(Vec::len), Some(1), "{list}");
    assert_eq!(list["messages"][0]["event_id"], event);
    list["messages"][0]["user_message"].as_str().expect("text").to_owned()
}
