//! What happens to every request before its handler, and to every answer after it: request id, path, microversion, token.

use super::Api;
use super::call::{Call, Links};
use crate::core::listing::Query;
use crate::core::{Caller, Fault, Microversion, access_rule};
use ashlar_wire_control::on_behalf_of;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use serde_json::json;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use tower::Service;
use uuid::Uuid;

const VERSION_HEADER: HeaderName = HeaderName::from_static("openstack-api-version");
const REQUEST_ID: HeaderName = HeaderName::from_static("x-openstack-request-id");
const COMPUTE_REQUEST_ID: HeaderName = HeaderName::from_static("x-compute-request-id");

pub type AuthFuture<'a> = Pin<Box<dyn Future<Output = Result<Caller, Fault>> + Send + 'a>>;

/// Says whose a token is: Keystone, or the identity service that is built in.
pub trait Authenticate: Send + Sync + 'static {
    /// `service_token`: of a service that sends somebody's request on, beside his token. 401 for a token that isn't valid (any more).
    fn caller<'a>(&'a self, token: &'a str, service_token: Option<&'a str>) -> AuthFuture<'a>;
    /// For the `WWW-Authenticate` header of a 401: where tokens are to be had.
    fn uri(&self) -> String;
}

/// A request extension that replaces the token, for code in this process that has authenticated the caller itself.
#[derive(Clone, Debug)]
pub struct Delegated(pub Caller);

/// `routes`, with all that comes before and after them.
pub(super) fn around(routes: Router, api: Api) -> Router {
    let api = Arc::new(api);
    Router::new().fallback(move |request| enter(api.clone(), routes.clone(), request))
}

/// Takes the project out of the path, so that each route is written once: `/v3/PROJECT/volumes` is `/v3/volumes`. What `[0-9a-f-]+` matches is a project.
fn take_project(uri: &mut Uri) -> Option<String> {
    let (project, rest) = uri.path().strip_prefix("/v3/")?.split_once('/')?;
    if rest.is_empty() || !is_project(project) {
        return None;
    }
    let project = project.to_owned();
    let query = uri.query().map_or(String::new(), |query| format!("?{query}"));
    // It was one, and is only shorter now.
    if let Ok(shorter) = format!("/v3/{rest}{query}").parse() {
        *uri = shorter;
    }
    Some(project)
}

fn is_project(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f' | b'-'))
}

async fn enter(api: Arc<Api>, mut routes: Router, request: Request) -> Response {
    let id = format!("req-{}", Uuid::new_v4());
    let version = version(request.headers());
    let mut response = match &version {
        Err(fault) => fault.clone().into_response(),
        Ok(version) => {
            let (mut head, body) = request.into_parts();
            match call(&api, &mut head, &id, *version).await {
                Ok(call) => {
                    let user = call.caller.audit_name();
                    head.extensions.insert(call);
                    on_behalf_of(user, routes.call(Request::from_parts(head, body)))
                        .await
                        .unwrap_or_else(|never| match never {})
                }
                Err(fault) => refuse(fault, &api),
            }
        }
    };
    let version = version.unwrap_or(Microversion::MIN);
    let headers = response.headers_mut();
    let text = |text: String| HeaderValue::try_from(text).expect("printable");
    headers.insert(VERSION_HEADER, text(format!("volume {version}")));
    headers.append(header::VARY, HeaderValue::from_static("OpenStack-API-Version"));
    let id = text(id);
    headers.insert(COMPUTE_REQUEST_ID, id.clone());
    headers.insert(REQUEST_ID, id);
    response
}

fn version(headers: &HeaderMap) -> Result<Microversion, Fault> {
    // A client may send one line for each service.
    let lines: Vec<&str> =
        headers.get_all(VERSION_HEADER).iter().map(|line| line.to_str().unwrap_or_default()).collect();
    if lines.is_empty() { Ok(Microversion::MIN) } else { Microversion::of_header(&lines.join(",")) }
}

/// A 401 is not of this API's form but of the middleware's that checks tokens for every service of OpenStack.
fn refuse(fault: Fault, api: &Api) -> Response {
    if fault.code != 401 {
        return fault.into_response();
    }
    let body = json!({ "error": { "code": 401, "title": "Unauthorized", "message": fault.message } });
    let mut response = (StatusCode::UNAUTHORIZED, Json(body)).into_response();
    if let Ok(value) = HeaderValue::try_from(format!("Keystone uri=\"{}\"", api.authenticate.uri())) {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, value);
    }
    response
}

async fn call(api: &Arc<Api>, head: &mut Parts, id: &str, version: Microversion) -> Result<Call, Fault> {
    let path = head.uri.path().to_owned();
    let caller = match (head.extensions.remove(), path.as_str()) {
        (Some(Delegated(caller)), _) => caller,
        (None, "/" | "/openapi.json") => Caller::default(),
        _ => {
            let token = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok());
            let own = token("x-auth-token").ok_or_else(Fault::unauthorized)?;
            let caller = api.authenticate.caller(own, token("x-service-token")).await?;
            if !caller.may_request(access_rule::BLOCK_STORAGE, head.method.as_str(), &path) {
                return Err(Fault::outside_access_rules());
            }
            caller
        }
    };
    let project = take_project(&mut head.uri);
    // Administrators too work in the project of their token. One of the whole system has none: then it is that of the path.
    let caller = match &project {
        Some(project) if caller.is_system && caller.sees_all() => Caller { project_id: project.clone(), ..caller },
        Some(project) if *project != caller.project_id && !caller.is_system => {
            return Err(Fault::bad_request("Malformed request url"));
        }
        _ => caller,
    };
    let query = query(head.uri.query().unwrap_or_default());
    let host = api.public_endpoint.clone().unwrap_or_else(|| host(&head.headers));
    let links = Links::new(host, project, path);
    Ok(Call { request_id: id.to_owned(), caller, version, query, links, api: api.clone() })
}

pub(super) const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

/// As the client named it; behind a proxy that ends TLS, as the proxy says.
pub(super) fn host(headers: &HeaderMap) -> String {
    let text = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let scheme = text(FORWARDED_PROTO).filter(|scheme| *scheme == "https").unwrap_or("http");
    format!("{scheme}://{}", text(header::HOST).unwrap_or("localhost"))
}

/// Invalid UTF-8 becomes the replacement character, which matches nothing.
fn query(text: &str) -> Query {
    Query(url::form_urlencoded::parse(text.as_bytes()).into_owned().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_decoded() {
        let pairs = query("a=1&b=x%20y+z&c&d=%C3%A4%zz");
        let pairs: Vec<(&str, &str)> = pairs.0.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
        assert_eq!(pairs, [("a", "1"), ("b", "x y z"), ("c", ""), ("d", "ä%zz")]);
    }

    #[test]
    fn the_project_leaves_the_path() {
        let path = |uri: &str| {
            let mut uri: Uri = uri.parse().expect("a path");
            let project = take_project(&mut uri);
            (uri.to_string(), project)
        };
        assert_eq!(path("/v3/0a-1/volumes?x=1"), ("/v3/volumes?x=1".into(), Some("0a-1".into())));
        assert_eq!(path("/v3/volumes/detail"), ("/v3/volumes/detail".into(), None));
        assert_eq!(path("/v3/0a-1/"), ("/v3/0a-1/".into(), None));
        assert_eq!(path("/v3/"), ("/v3/".into(), None));
    }
}
