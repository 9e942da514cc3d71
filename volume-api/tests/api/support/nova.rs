//! Nova's `/os-server-external-events` over real connections. As Nova it knows events by microversion, and answers each with a code of its own.

use super::glance::sign_in;
use ashlar_volume_api::keystone::KeystoneOptions;
use ashlar_volume_api::nova::{Nova, NovaOptions};
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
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
}

#[derive(Clone, Default)]
pub struct Compute(Arc<Mutex<Site>>);

impl Compute {
    pub async fn start(&self) -> Nova {
        let routes = Router::new()
            .route("/v3/auth/tokens", post(sign_in))
            .route("/v2.1/os-server-external-events", post(take))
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

async fn take(
    State(compute): State<Compute>,
    headers: HeaderMap,
    Json(mut body): Json<Value>,
) -> Result<(StatusCode, Json<Value>), StatusCode> {
    let mut site = compute.site();
    if let Some(code) = site.refusals.pop() {
        return Err(StatusCode::from_u16(code).expect("a status"));
    }
    if headers["x-auth-token"] != "own:admin" {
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
        let (code, word) = if event["server_uuid"] == SERVER {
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
