//! What is asked of a Keystone, and how often. The stand-in answers as Keystone does to these requests.

use crate::support::{TestCluster, request};
use ashlar_volume_api::core::Caller;
use ashlar_volume_api::http::{Api, Authenticate, app, key_manager_routes};
use ashlar_volume_api::keystone::{Keystone, KeystoneOptions, Password};
use ashlar_volume_api::service::Service;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tower::ServiceExt;

#[derive(Default)]
struct Counts {
    sign_ins: AtomicUsize,
    questions: AtomicUsize,
}

fn token(role: &str, seconds: i64) -> Value {
    let expires_at = jiff::Timestamp::now() + jiff::SignedDuration::from_secs(seconds);
    json!({ "token": { "user": { "id": "u" }, "project": { "id": "p" }, "roles": [{ "id": "r", "name": role }],
        "expires_at": expires_at.to_string() } })
}

async fn sign_in(State(counts): State<Arc<Counts>>, Json(body): Json<Value>) -> Response {
    let number = counts.sign_ins.fetch_add(1, Ordering::SeqCst) + 1;
    let user = &body["auth"]["identity"]["password"]["user"];
    if (&user["name"], &user["password"]) != (&json!("cinder"), &json!("secret")) {
        return StatusCode::UNAUTHORIZED.into_response();
    }
    (StatusCode::CREATED, [("x-subject-token", format!("own-{number}"))], Json(token("service", 3600))).into_response()
}

/// The first token of the service's user is one that ended by a change of keys.
async fn validate(State(counts): State<Arc<Counts>>, headers: HeaderMap) -> Response {
    counts.questions.fetch_add(1, Ordering::SeqCst);
    tokio::time::sleep(Duration::from_millis(20)).await;
    match (headers["x-auth-token"].to_str().expect("text"), headers["x-subject-token"].to_str().expect("text")) {
        ("own-1", _) => StatusCode::UNAUTHORIZED.into_response(),
        (_, "good") => Json(token("member", 3600)).into_response(),
        (_, "brief") => Json(token("member", 1)).into_response(),
        (_, "nova") => Json(token("service", 3600)).into_response(),
        (_, "limited") if headers.contains_key("openstack-identity-access-rules") => {
            let mut body = token("member", 3600);
            body["token"]["project"]["id"] = json!("ab");
            body["token"]["application_credential"] = json!({ "id": "c", "access_rules": [
                { "id": "1", "service": "block-storage", "method": "GET", "path": "/v3/volumes" },
                { "id": "2", "service": "volumev3", "method": "GET", "path": "/v3/{project_id}/snapshots" },
                { "id": "3", "service": "compute", "method": "GET", "path": "/**" },
                { "id": "4", "service": "key-manager", "method": "GET", "path": "/v1/secrets" },
            ] });
            Json(body).into_response()
        }
        _ => StatusCode::NOT_FOUND.into_response(),
    }
}

async fn start() -> (Arc<Counts>, Keystone, JoinHandle<()>) {
    start_with("secret".into()).await
}

async fn start_with(password: Password) -> (Arc<Counts>, Keystone, JoinHandle<()>) {
    let counts = Arc::new(Counts::default());
    let routes = Router::new().route("/v3/auth/tokens", get(validate).post(sign_in)).with_state(counts.clone());
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}/v3", listener.local_addr().expect("bound"));
    let server = tokio::spawn(async move { axum::serve(listener, routes).await.expect("serves") });
    let text = str::to_owned;
    let options = KeystoneOptions {
        url,
        username: text("cinder"),
        password,
        user_domain: text("Default"),
        project: text("service"),
        project_domain: text("Default"),
        remember: Duration::from_secs(300),
    };
    (counts, Keystone::new(options).expect("right options"), server)
}

async fn code(keystone: &Keystone, token: &str) -> u16 {
    keystone.caller(token, None).await.map_or_else(|fault| fault.code, |_| 200)
}

#[tokio::test]
async fn of_many_requests_with_a_new_token_one_asks() {
    let (counts, keystone, _server) = start().await;
    let keystone = Arc::new(keystone);
    let asking: Vec<_> = (0..50)
        .map(|_| {
            let keystone = keystone.clone();
            tokio::spawn(async move { keystone.caller("good", None).await.expect("valid") })
        })
        .collect();
    for caller in asking {
        let caller: Caller = caller.await.expect("no panic");
        assert_eq!(
            (caller.user_id.as_str(), caller.project_id.as_str(), caller.roles),
            ("u", "p", vec!["member".into()])
        );
    }
    // Once with a token of its own that had ended, and once more.
    assert_eq!((counts.sign_ins.load(Ordering::SeqCst), counts.questions.load(Ordering::SeqCst)), (2, 2));
    assert_eq!(code(&keystone, "unknown").await, 401);
}

#[tokio::test]
async fn any_spelling_of_the_password_signs_in() {
    for (spellings, expected) in [(["secret ", "secret"], 200), (["secret", "other"], 200), (["other ", "other"], 503)]
    {
        let password = Password::default();
        password.provide(spellings.map(str::to_owned).to_vec());
        let (_, keystone, _server) = start_with(password).await;
        assert_eq!(code(&keystone, "good").await, expected, "{spellings:?}");
    }
}

#[tokio::test]
async fn a_token_is_not_remembered_beyond_its_end() {
    let (counts, keystone, _server) = start().await;
    assert_eq!(code(&keystone, "brief").await, 200);
    let asked = counts.questions.load(Ordering::SeqCst);
    tokio::time::sleep(Duration::from_millis(1100)).await;
    assert_eq!(code(&keystone, "brief").await, 200, "this one gets another second each time it is asked about");
    assert_eq!(counts.questions.load(Ordering::SeqCst), asked + 1);
}

#[tokio::test]
async fn a_keystone_that_is_away_is_no_reason_to_throw_a_token_away() {
    let (_, keystone, server) = start().await;
    assert_eq!(code(&keystone, "good").await, 200);
    server.abort();
    assert!(server.await.is_err_and(|ended| ended.is_cancelled()));
    assert_eq!(code(&keystone, "good").await, 200, "remembered");
    // A connection that was kept may still be answered, or not.
    tokio::time::sleep(Duration::from_millis(50)).await;
    let other = Keystone::new(KeystoneOptions {
        url: "http://127.0.0.1:1/v3".into(),
        username: "cinder".into(),
        password: "secret".into(),
        user_domain: "Default".into(),
        project: "service".into(),
        project_domain: "Default".into(),
        remember: Duration::from_secs(300),
    });
    assert_eq!(code(&other.expect("right options"), "good").await, 503);
}

#[tokio::test]
async fn a_services_token_counts_only_with_the_role_of_one() {
    let (_, keystone, _server) = start().await;
    let has = async |service: &str| keystone.caller("good", Some(service)).await.map(|caller| caller.has_service_token);
    assert_eq!(has("nova").await, Ok(true));
    assert_eq!(has("good").await, Ok(false));
    assert_eq!(has("unknown").await.map_err(|fault| fault.code), Err(401));
}

#[tokio::test]
async fn access_rules_limit_each_request_unless_a_service_sends_it() {
    let (_, keystone, _server) = start().await;
    let api = Api {
        service: Service::new(Arc::new(TestCluster::new())),
        authenticate: Arc::new(keystone),
        gateway: String::new(),
        iscsi_chap: false,
        public_endpoint: None,
    };
    let routes = key_manager_routes(&api).merge(app(api));
    for (what, service_token, code) in [
        ("GET /v3/volumes?limit=1", None, 200),
        ("GET /v3/ab/snapshots", None, 200),
        ("GET /key-manager/v1/secrets", None, 200),
        ("POST /v3/volumes", None, 401),
        ("GET /v3/volumes/detail", None, 401),
        ("GET /v3/ab/volumes", None, 401),
        ("GET /key-manager/v1/secrets/1", None, 401),
        ("GET /v3/backups", None, 401),
        ("GET /v3/backups", Some("good"), 401),
        ("GET /v3/backups", Some("nova"), 200),
    ] {
        let mut request = request("limited", what, &Value::Null);
        if let Some(token) = service_token {
            request.headers_mut().insert("x-service-token", token.parse().expect("a header value"));
        }
        let response = routes.clone().oneshot(request).await.expect("the router never fails");
        assert_eq!(response.status().as_u16(), code, "{what} {service_token:?}");
    }
}
