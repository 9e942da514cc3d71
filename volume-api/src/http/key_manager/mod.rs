//! The built-in key manager, under `/key-manager`: Barbican's API v1 as far as castellan and python-barbicanclient use it for secrets and symmetric keys.
//! It says of itself that it is of microversion 1.0. Not there: access lists, consumers, containers, asymmetric keys, secrets without content.

mod orders;
mod secrets;

use super::Api;
use super::enter::{Authenticate, host};
use crate::core::secret::seal::MasterKey;
use crate::core::{Caller, Draft, Fault};
use crate::service::{ChangeError, Service};
use ashlar_wire_control::on_behalf_of;
use axum::extract::{DefaultBodyLimit, FromRequest, FromRequestParts, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::sync::Arc;

/// Where it is, of this service's URL.
pub(super) const KEY_MANAGER_PATH: &str = "/key-manager";
const BODY_BYTES_MAX: usize = 64 << 10;

/// What its handlers are given.
#[derive(Clone)]
struct Site {
    service: Arc<Service>,
    authenticate: Arc<dyn Authenticate>,
    public_endpoint: Option<String>,
}

impl Site {
    /// `http://HOST:PORT/key-manager/v1`
    fn base(&self, headers: &HeaderMap) -> String {
        let host = self.public_endpoint.clone().unwrap_or_else(|| host(headers));
        format!("{host}{KEY_MANAGER_PATH}/v1")
    }
}

pub fn key_manager_routes(api: &Api) -> Router {
    let site = Site {
        service: api.service.clone(),
        authenticate: api.authenticate.clone(),
        public_endpoint: api.public_endpoint.clone(),
    };
    let v1 = format!("{KEY_MANAGER_PATH}/v1");
    Router::new()
        .route(KEY_MANAGER_PATH, get(versions))
        .route(&format!("{KEY_MANAGER_PATH}/"), get(versions))
        .route(&v1, get(version))
        .route(&format!("{v1}/"), get(version))
        .nest(&v1, secrets::routes().merge(orders::routes()))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .with_state(site)
}

fn version_document(base: &str) -> Value {
    json!({
        "id": "v1",
        "status": "stable",
        "updated": "2015-04-28T00:00:00Z",
        "links": [{ "rel": "self", "href": format!("{base}/") }],
        "media-types": [{ "base": "application/json", "type": "application/vnd.openstack.key-manager-v1+json" }],
    })
}

async fn version(State(site): State<Site>, headers: HeaderMap) -> Json<Value> {
    Json(json!({ "version": version_document(&site.base(&headers)) }))
}

async fn versions(State(site): State<Site>, headers: HeaderMap) -> Response {
    let body = json!({ "versions": { "values": [version_document(&site.base(&headers))] } });
    (StatusCode::MULTIPLE_CHOICES, Json(body)).into_response()
}

/// In Barbican's form.
#[derive(Debug)]
struct Refusal(Fault);

impl From<Fault> for Refusal {
    fn from(fault: Fault) -> Refusal {
        Refusal(fault)
    }
}

impl From<ChangeError> for Refusal {
    fn from(error: ChangeError) -> Refusal {
        Refusal(error.into())
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.0.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let title = status.canonical_reason().unwrap_or("Error");
        let body = json!({ "code": status.as_u16(), "title": title, "description": self.0.message });
        (status, Json(body)).into_response()
    }
}

/// Who asks the key manager.
struct Asker {
    caller: Caller,
    service: Arc<Service>,
    /// `http://HOST:PORT/key-manager/v1`
    base: String,
}

impl FromRequestParts<Site> for Asker {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, site: &Site) -> Result<Asker, Refusal> {
        let token = |name: HeaderName| parts.headers.get(name).and_then(|value| value.to_str().ok());
        let own = token(HeaderName::from_static("x-auth-token")).ok_or_else(Fault::unauthorized)?;
        let service_token = token(HeaderName::from_static("x-service-token"));
        let caller = site.authenticate.caller(own, service_token).await?;
        // The router has removed the prefix. Rules written for a Barbican have only its `/v1`.
        let path = format!("/v1{}", parts.uri.path());
        let is_allowed = |path: &str| caller.may_request(&["key-manager"], parts.method.as_str(), path);
        if !is_allowed(&path) && !is_allowed(&format!("{KEY_MANAGER_PATH}{path}")) {
            return Err(Fault::outside_access_rules().into());
        }
        Ok(Asker { caller, service: site.service.clone(), base: site.base(&parts.headers) })
    }
}

impl Asker {
    async fn change<T>(&self, make: impl FnMut(&mut Draft<'_>) -> Result<T, Fault>) -> Result<T, ChangeError> {
        Ok(on_behalf_of(self.caller.audit_name(), self.service.change(make)).await?.value)
    }

    /// Barbican knows no readers, and nobody without a project.
    fn must_be_member(&self, rule: &str) -> Result<(), Fault> {
        if self.caller.project_id.is_empty() {
            return Err(Fault::forbidden(rule));
        }
        self.caller.must_be_member(rule)
    }

    fn master_key(&self) -> Result<&MasterKey, Fault> {
        let none = || Fault::unavailable("The key manager is disabled because the API has no usable master_key_file.");
        self.service.master_key().ok_or_else(none)
    }
}

/// A JSON body. What is wrong in it is not repeated: it may be a key.
struct Sent<T>(T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Sent<T> {
    type Rejection = Refusal;

    async fn from_request(request: Request, state: &S) -> Result<Sent<T>, Refusal> {
        let bytes = Bytes::from_request(request, state).await.map_err(|rejection| match rejection.status() {
            StatusCode::PAYLOAD_TOO_LARGE => Fault::new(413, "Provided information too large to process."),
            _ => Fault::bad_request("The request body is incomplete."),
        })?;
        serde_json::from_slice(&bytes).map(Sent).map_err(|error| {
            let (line, column) = (error.line(), error.column());
            Refusal(Fault::bad_request(format!("The request body is invalid at line {line}, column {column}.")))
        })
    }
}

/// `2027-01-31T12:00:00`, also with a zone; without one it is UTC.
fn expiration(text: Option<&str>) -> Result<Option<crate::core::Time>, Fault> {
    let Some(text) = text.map(str::trim).filter(|text| !text.is_empty()) else { return Ok(None) };
    let time = text.parse::<jiff::Timestamp>().or_else(|_| format!("{text}Z").parse());
    let time = time.map_err(|_| Fault::bad_request("Invalid date for 'expiration'."))?;
    Ok(Some(crate::core::Time(time.as_microsecond())))
}

fn no_store(mut response: Response) -> Response {
    response.headers_mut().insert(header::CACHE_CONTROL, header::HeaderValue::from_static("no-store"));
    response
}
