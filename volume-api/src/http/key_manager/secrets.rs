//! `/secrets`.

use super::{Asker, Refusal, Sent, Site, expiration, no_store};
use crate::core::secret::{self, Content, ContentType, Kind, Secret, Store};
use crate::core::{Fault, Time};
use crate::http::body::NoContent;
use crate::http::escape;
use crate::service::Service;
use axum::extract::{Path, Query};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// Of a list.
const PAGE: usize = 10;
const PAGE_MAX: usize = 100;

pub(super) fn routes() -> Router<Site> {
    Router::new()
        .route("/secrets", get(list).post(create))
        .route("/secrets/", get(list).post(create))
        .route("/secrets/{id}", get(show).delete(delete))
        .route("/secrets/{id}/payload", get(payload))
}

#[derive(Deserialize)]
struct Create {
    name: Option<String>,
    algorithm: Option<String>,
    bit_length: Option<u16>,
    mode: Option<String>,
    expiration: Option<String>,
    #[serde(default)]
    secret_type: Kind,
    payload: Option<String>,
    payload_content_type: Option<String>,
    payload_content_encoding: Option<String>,
}

/// `text/plain; charset=utf-8`, for example.
fn content_type(text: &str) -> Option<ContentType> {
    let text = text.to_ascii_lowercase().replace(' ', "");
    let (kind, charset) = text.split_once(';').unwrap_or((&text, "charset=utf-8"));
    match kind {
        "text/plain" if charset == "charset=utf-8" => Some(ContentType::Text),
        "application/octet-stream" => Some(ContentType::Binary),
        "application/pkcs8" => Some(ContentType::Pkcs8),
        _ => None,
    }
}

impl Create {
    fn content(&self) -> Result<(ContentType, Content), Fault> {
        let wrong = |what: &str| Fault::bad_request(format!("Provided object does not match schema 'Secret': {what}."));
        let payload = self.payload.as_deref().map(str::trim).filter(|payload| !payload.is_empty());
        let payload = payload.ok_or_else(|| wrong("'payload' is required and must not be empty"))?;
        let kind = self.payload_content_type.as_deref().and_then(content_type).ok_or_else(|| {
            wrong("payload_content_type is not one of text/plain, application/octet-stream and application/pkcs8")
        })?;
        let content = match (kind, self.payload_content_encoding.as_deref()) {
            (ContentType::Text, None) => payload.as_bytes().to_vec(),
            (ContentType::Binary | ContentType::Pkcs8, Some("base64")) => {
                let digits: String = payload.split_ascii_whitespace().collect();
                STANDARD.decode(digits).map_err(|_| wrong("the payload is not valid Base64"))?
            }
            _ => {
                return Err(wrong("payload_content_encoding must be base64 for a binary payload, and absent for text"));
            }
        };
        match content.is_empty() {
            true => Err(wrong("'payload' must not be empty")),
            false => Ok((kind, Content(content))),
        }
    }
}

async fn create(asker: Asker, Sent(body): Sent<Create>) -> Result<Response, Refusal> {
    asker.must_be_member("secrets:post")?;
    asker.master_key()?;
    let (content_type, content) = body.content()?;
    let secret = Store {
        id: Uuid::new_v4().to_string(),
        name: body.name.map(|name| name.trim().to_owned()),
        kind: body.secret_type,
        algorithm: body.algorithm,
        bit_length: body.bit_length.map(u32::from),
        mode: body.mode,
        content_type,
        expires_at: expiration(body.expiration.as_deref())?,
        is_ordered: false,
        content,
    };
    asker.change(|draft| secret::store(draft, &asker.caller, &secret)).await?;
    let url = format!("{}/secrets/{}", asker.base, secret.id);
    Ok((StatusCode::CREATED, [(header::LOCATION, url.clone())], Json(json!({ "secret_ref": url }))).into_response())
}

fn view(secret: &Secret, base: &str) -> Value {
    json!({
        "secret_ref": format!("{base}/secrets/{}", secret.id),
        "status": "ACTIVE",
        "name": secret.name,
        "secret_type": secret.kind,
        "algorithm": secret.algorithm,
        "bit_length": secret.bit_length,
        "mode": secret.mode,
        "expiration": secret.expires_at.map(Time::text),
        "creator_id": secret.user_id,
        "content_types": { "default": secret.content_type.text() },
        "created": secret.created_at.text(),
        "updated": secret.created_at.text(),
    })
}

async fn find(asker: &Asker, id: &str, may_all: bool) -> Result<Arc<Secret>, Fault> {
    let now = Service::now();
    asker.service.read(|state| secret::visible(state, &asker.caller, id, now, may_all).cloned()).await?
}

async fn show(asker: Asker, Path(id): Path<String>) -> Result<Json<Value>, Refusal> {
    asker.must_be_member("secret:get")?;
    Ok(Json(view(&*find(&asker, &id, true).await?, &asker.base)))
}

/// As the client accepts it; what was kept as something else is given as text only if it is some.
async fn payload(asker: Asker, Path(id): Path<String>, headers: HeaderMap) -> Result<Response, Refusal> {
    asker.must_be_member("secret:decrypt")?;
    let secret = find(&asker, &id, false).await?;
    let accepted = headers.get(header::ACCEPT).map_or("*/*", |value| value.to_str().unwrap_or_default());
    let content_type = if accepted == "*/*" { Some(secret.content_type) } else { content_type(accepted) };
    let Some(Content(content)) = secret.open(asker.master_key()?) else {
        tracing::error!(secret = id, master_key = secret.sealed_by(), "cannot decrypt a secret with this master key");
        return Err(Fault::unavailable(
            "The API does not have the master key of this secret. See the API's log for details.",
        )
        .into());
    };
    let is_readable = |wanted: ContentType| wanted != ContentType::Text || std::str::from_utf8(&content).is_ok();
    let Some(content_type) = content_type.filter(|wanted| is_readable(*wanted)) else {
        return Err(Fault::new(406, "Wrong payload content-type").into());
    };
    Ok(no_store(([(header::CONTENT_TYPE, content_type.text())], content).into_response()))
}

async fn delete(asker: Asker, Path(id): Path<String>) -> Result<NoContent, Refusal> {
    asker.must_be_member("secret:delete")?;
    asker.change(|draft| secret::delete(draft, &asker.caller, &id)).await?;
    Ok(NoContent(204))
}

type Asked = BTreeMap<String, String>;

async fn list(asker: Asker, Query(query): Query<Asked>) -> Result<Json<Value>, Refusal> {
    asker.must_be_member("secrets:get")?;
    if let Some(key) = ["created", "updated", "expiration", "sort", "acl_only"].iter().find(|k| query.contains_key(**k))
    {
        return Err(Fault::bad_request(format!("Listing secrets by {key} is not supported.")).into());
    }
    let is_asked = |secret: &Secret| {
        let is = |key: &str, value: Option<&str>| query.get(key).is_none_or(|asked| Some(asked.as_str()) == value);
        is("name", secret.name.as_deref())
            && is("alg", secret.algorithm.as_deref())
            && is("mode", secret.mode.as_deref())
            && is("secret_type", json!(secret.kind).as_str())
            && query.get("bits").is_none_or(|bits| bits.parse().is_ok_and(|bits| secret.bit_length == Some(bits)))
    };
    page(&asker, &query, "secrets", is_asked, view).await
}

/// Of the project's secrets, or of what is told of them: the oldest first.
pub(super) async fn page(
    asker: &Asker,
    query: &Asked,
    kind: &str,
    is_asked: impl Fn(&Secret) -> bool,
    view: impl Fn(&Secret, &str) -> Value,
) -> Result<Json<Value>, Refusal> {
    let number = |key: &str| query.get(key).and_then(|text| text.parse::<usize>().ok());
    let (offset, limit) = (number("offset").unwrap_or(0), number("limit").unwrap_or(PAGE).clamp(1, PAGE_MAX));
    let (now, project) = (Service::now(), asker.caller.project_id.as_str());
    let own = asker.service.read(|state| {
        let is_listed = |secret: &Secret| !secret.is_over(now) && !secret.is_in_bin(state) && is_asked(secret);
        let own = state.of_project::<Secret>(project).filter(|secret| is_listed(secret));
        own.cloned().collect::<Vec<Arc<Secret>>>()
    });
    let mut all = own.await?;
    all.sort_by(|a, b| (a.created_at, &a.id).cmp(&(b.created_at, &b.id)));
    let rows = all.iter().skip(offset).take(limit).map(|secret| view(secret, &asker.base));
    let mut answer = json!({ kind: rows.collect::<Vec<Value>>(), "total": all.len() });
    let others = query.iter().filter(|(key, _)| !matches!(key.as_str(), "limit" | "offset"));
    let others: String = others.map(|(key, value)| format!("&{}={}", escape(key), escape(value))).collect();
    let link = |offset: usize| format!("{}/{kind}?limit={limit}&offset={offset}{others}", asker.base);
    if offset > 0 {
        answer["previous"] = link(offset.saturating_sub(limit)).into();
    }
    if all.len() > offset.saturating_add(limit) {
        answer["next"] = link(offset + limit).into();
    }
    Ok(Json(answer))
}
