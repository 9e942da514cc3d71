use crate::support::{Cloud, MEMBER};
use axum::body::Body;
use axum::http::Request;
use serde_json::Value;

#[tokio::test]
async fn the_versions_are_told_without_a_token_and_named_in_every_answer() {
    let cloud = Cloud::new();
    let request = |uri| Request::builder().uri(uri).header("host", "api:8776").body(Body::empty()).expect("a request");
    let answer = cloud.send(request("/")).await;
    assert_eq!(answer.code, 300);
    assert_eq!(answer.body["versions"][0]["version"], "3.71");
    assert_eq!(answer.body["versions"][0]["links"][0]["href"], "http://api:8776/v3/");
    assert_eq!(answer.headers["openstack-api-version"], "volume 3.0");
    assert!(answer.headers["x-openstack-request-id"].to_str().expect("text").starts_with("req-"));

    // Clients follow only whole URLs.
    let redirected = cloud.call(MEMBER, "GET /v3", Value::Null).await;
    assert_eq!(redirected.code, 302);
    assert_eq!(redirected.headers["location"], "http://api:8776/v3/");

    let answer = cloud.send(request("/v3/")).await;
    assert_eq!((answer.code, &answer.body["error"]["code"]), (401, &Value::from(401)));
    assert_eq!(answer.headers["www-authenticate"], "Keystone uri=\"http://identity/v3\"");
}

#[tokio::test]
async fn a_version_that_never_was_is_refused() {
    let cloud = Cloud::new();
    let body = cloud.expect(406, MEMBER, "GET /v3/volumes 3.99", Value::Null).await;
    assert_eq!(body["computeFault"]["code"], 406);
}

#[tokio::test]
async fn the_version_is_found_under_the_catalog_type_and_on_any_header_line() {
    let cloud = Cloud::new();
    let request = Request::builder().uri("/v3/volumes").header("x-auth-token", MEMBER);
    let request =
        request.header("openstack-api-version", "compute 2.1").header("openstack-api-version", "volumev3 3.42");
    let answer = cloud.send(request.body(Body::empty()).expect("a request")).await;
    assert_eq!(answer.code, 200);
    assert_eq!(answer.headers["openstack-api-version"], "volume 3.42");
}
