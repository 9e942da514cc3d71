//! Nova's `/os-server-external-events` over real connections. As Nova it knows events by microversion, and answers each with a code of its own.

use ashlar_volume_api::keystone::KeystoneOptions;
use ashlar_volume_api::nova::{Nova, NovaOptions};
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::net::TcpListener;

/// The only one that it knows.
pub const SERVER: &str = "7f7b0e5a-4b1c-4c39-a3ac-000000000001";

#[derive(Default)]
pub struct Site {
    /// Those that it has accepted.
    pub events: Vec<Value>,
    /// Its next answers.
    pub refusals: Vec<u16>,
    /// The API's user has only the role `service`, so Nova hides the servers of other projects.
    pub lacks_admin: bool,
    /// The id of the attachment that [`SERVER`] uses.
    pub attachment: String,
}

#[derive(Clone, Default)]
pub struct Compute(Arc<Mutex<Site>>);

impl Compute {
    pub async fn start(&self) -> Nova {
        let routes = Router::new()
            .route("/v3/auth/tokens", post(sign_in))
            .route("/v2.1/os-server-external-events", post(take))
            .route("/v2.1/servers/{server}/os-volume_attachments/{volume}", get(attachment))
            .with_state(self.clone());
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        tokio::spawn(async move { axum::serve(listener, routes).await.expect("serves") });
        let user = KeystoneOptions {
            url: format!("http://{address}/v3"),
            username: "cinder".into(),
            password: "secret".into(),
            user_domain: "Default".into(),
            project: "service".into(),
            project_domain: "Default".into(),
            remember: Duration::ZERO,
        };
        Nova::new(NovaOptions {
            url: format!("http://{address}/v2.1"),
            user,
            pause: Duration::ZERO,
            size_delay: Duration::ZERO,
        })
        .expect("right options")
    }

    pub fn site(&self) -> MutexGuard<'_, Site> {
        self.0.lock().expect("nobody panicked")
    }
}

async fn sign_in(State(compute): State<Compute>) -> Response {
    let role = if compute.site().lacks_admin { "service" } else { "admin" };
    let expires_at = (jiff::Timestamp::now() + jiff::SignedDuration::from_hours(1)).to_string();
    let token = json!({ "token": { "user": { "id": "u" }, "roles": [{ "name": role }], "expires_at": expires_at } });
    (StatusCode::CREATED, [("x-subject-token", "own")], Json(token)).into_response()
}

async fn attachment(
    State(compute): State<Compute>,
    Path((server, _)): Path<(String, String)>,
    headers: HeaderMap,
) -> Response {
    assert_eq!(headers["openstack-api-version"], "compute 2.89");
    let mut site = compute.site();
    if let Some(code) = site.refusals.pop() {
        return StatusCode::from_u16(code).expect("a status").into_response();
    }
    if server != SERVER || site.lacks_admin {
        return (StatusCode::NOT_FOUND, Json(json!({ "itemNotFound": { "code": 404 } }))).into_response();
    }
    Json(json!({ "volumeAttachment": { "attachment_id": site.attachment } })).into_response()
}

async fn take(
    State(compute): State<Compute>,
    headers: HeaderMap,
    Json(mut body): Json<Value>,
) -> Result<(StatusCode, Json<Value>), StatusCode> {
    let mut site = compute.site();
    if let Some(code) = site.refusals.pop() {
        return Err(StatusCode::from_u16(code).expect("a status"));
    }
    if headers["x-auth-token"] != "own" {
        return Err(StatusCode::FORBIDDEN);
    }
    let version = headers["openstack-api-version"].to_str().expect("text").strip_prefix("compute 2.");
    let minor: u16 = version.expect("of Nova").parse().expect("a number");
    let mut status = StatusCode::OK;
    for event in body["events"].as_array_mut().expect("a list") {
        if !matches!((event["name"].as_str(), minor), (Some("volume-extended"), 51..) | (Some("volume-reimaged"), 93..))
        {
            return Err(StatusCode::BAD_REQUEST);
        }
        let (code, word) = if event["server_uuid"] == SERVER && !site.lacks_admin {
            site.events.push(event.clone());
            (200, "completed")
        } else {
            status = StatusCode::MULTI_STATUS;
            (404, "failed")
        };
        event["code"] = json!(code);
        event["status"] = json!(word);
    }
    Ok((status, Json(body)))
}
