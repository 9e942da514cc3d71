//! One request with everything that was found out about it before its handler begins.

use super::Api;
use crate::core::draft::Draft;
use crate::core::listing::Query;
use crate::core::volume::InCluster;
use crate::core::{Caller, Fault, Microversion, State, replication};
use crate::service::{ChangeError, Changed};
use ashlar_types::control::ControlError;
use axum::extract::{FromRequestParts, Request, State as With};
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub struct Call {
    /// Also in the answer's headers: by it clients tell requests apart.
    pub request_id: String,
    pub caller: Caller,
    pub version: Microversion,
    pub query: Query,
    pub links: Links,
    pub api: Arc<Api>,
}

impl Call {
    /// For what the API has only from a microversion on: below it there is no such thing.
    pub fn since(&self, minor: u16) -> Result<(), Fault> {
        if self.version >= Microversion(minor) { Ok(()) } else { Err(Fault::no_such_resource()) }
    }

    pub async fn read<T>(&self, look: impl FnOnce(&State) -> Result<T, Fault>) -> Result<T, Fault> {
        self.api.service.read(look).await?
    }

    /// At the state as it is known here: at least as new as this request's own change.
    pub fn look<T>(&self, look: impl FnOnce(&State) -> T) -> T {
        self.api.service.look(look)
    }

    pub async fn change<T>(
        &self,
        mut make: impl FnMut(&mut Draft<'_>) -> Result<T, Fault>,
    ) -> Result<Changed<T>, ChangeError> {
        self.api.service.refresh_mirrors().await?;
        let guarded = self.api.service.change(|draft| {
            let value = make(draft)?;
            replication::guard(draft).map(|()| value)
        });
        guarded.await
    }

    /// The same of a change by which the cluster loses something. Where somebody has taken it there by other means, the API still has its part to do.
    pub async fn take_away<T>(
        &self,
        mut make: impl FnMut(&mut Draft<'_>, InCluster) -> Result<T, Fault>,
    ) -> Result<Changed<T>, ChangeError> {
        match self.change(|draft| make(draft, InCluster::Yes)).await {
            Err(ChangeError::Refused(ControlError::NotFound { .. })) => {
                self.change(|draft| make(draft, InCluster::No)).await
            }
            changed => changed,
        }
    }

    /// The project whose things a list shows; `None`: of all. `all_tenants` is for who sees all, and passed over for others; he may name one of them
    /// beside it. With a token of the whole system he has none of his own, so he means all.
    pub fn listed_project(&self) -> Option<&str> {
        let own = &self.caller.project_id;
        let all = self.query.flag("all_tenants") || self.query.flag("all_projects") || own.is_empty();
        let named = self.query.get("project_id");
        if all && self.caller.sees_all() { named } else { Some(own) }
    }
}

impl<S: Sync> FromRequestParts<S> for Call {
    type Rejection = Fault;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Call, Fault> {
        let call = parts.extensions.remove::<Call>();
        Ok(call.expect("enter.rs gives every request its call, and one takes it"))
    }
}

/// Where something is found. Not a JSON value, which costs a list of a thousand a fifth of its time.
#[derive(Clone, Debug, Serialize)]
pub struct Link {
    rel: &'static str,
    href: String,
}

/// URLs in answers begin as the client's did.
#[derive(Clone, Debug)]
pub struct Links {
    /// `http://HOST:PORT`
    host: String,
    /// Which the client's path had; then links have it too.
    project: Option<String>,
    /// Of the request, without the query.
    path: String,
}

impl Links {
    pub(super) fn new(host: String, project: Option<String>, path: String) -> Links {
        Links { host, project, path }
    }

    pub fn host(&self) -> &str {
        &self.host
    }

    /// `kind`: as in the path, `volumes`.
    pub fn of(&self, kind: &str, id: &str) -> [Link; 2] {
        let (slash, project) = self.project.as_deref().map_or(("", ""), |project| ("/", project));
        let href = |version| [self.host.as_str(), version, slash, project, "/", kind, "/", id].concat();
        [Link { rel: "self", href: href("/v3") }, Link { rel: "bookmark", href: href("") }]
    }

    /// The same list from behind `last` on.
    pub fn next(&self, query: &Query, last: &str) -> serde_json::Value {
        let kept = query.0.iter().filter(|(key, _)| key != "marker" && key != "offset");
        let pairs = kept.map(|(key, value)| (key.as_str(), value.as_str())).chain([("marker", last)]);
        let query: Vec<String> = pairs.map(|(key, value)| format!("{}={}", escape(key), escape(value))).collect();
        serde_json::json!([{ "rel": "next", "href": format!("{}{}?{}", self.host, self.path, query.join("&")) }])
    }
}

/// RFC 3986, 2.3: what is not unreserved is escaped.
pub(crate) fn escape(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// For paths that exist only from a microversion on.
pub(super) async fn since(With(minor): With<u16>, call: Call, mut request: Request, next: Next) -> Response {
    if let Err(fault) = call.since(minor) {
        return fault.into_response();
    }
    request.extensions_mut().insert(call);
    next.run(request).await
}
