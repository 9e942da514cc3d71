//! `/orders`: keys that the key manager draws itself. They are there at once, so an order is only what can still be asked of its secret.

use super::secrets::page;
use super::{Asker, Refusal, Sent, Site, expiration};
use crate::core::secret::{self, ContentType, Kind, Secret, Store};
use crate::core::{Fault, Time};
use crate::http::body::NoContent;
use crate::service::{Service, random_key};
use axum::extract::{Path, Query};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use uuid::Uuid;

pub(super) fn routes() -> Router<Site> {
    Router::new()
        .route("/orders", get(list).post(create))
        .route("/orders/", get(list).post(create))
        .route("/orders/{id}", get(show).delete(delete))
}

#[derive(Deserialize)]
struct Create {
    #[serde(rename = "type")]
    kind: String,
    meta: Meta,
}

#[derive(Deserialize)]
struct Meta {
    name: Option<String>,
    algorithm: Option<String>,
    bit_length: Option<u16>,
    mode: Option<String>,
    expiration: Option<String>,
    payload_content_type: Option<String>,
}

async fn create(asker: Asker, Sent(Create { kind, meta }): Sent<Create>) -> Result<Response, Refusal> {
    asker.must_be_member("orders:post")?;
    asker.master_key()?;
    let wrong = |what: &str| Fault::bad_request(format!("Provided object does not match schema 'Order': {what}."));
    if kind != "key" {
        return Err(wrong("only orders of type 'key' are supported").into());
    }
    if meta.payload_content_type.is_some_and(|text| text != ContentType::Binary.text()) {
        return Err(wrong("payload_content_type must be application/octet-stream").into());
    }
    let algorithm = meta.algorithm.ok_or_else(|| wrong("'algorithm' is required field for key type order"))?;
    let bits = meta.bit_length.filter(|bits| *bits > 0 && bits % 8 == 0);
    let bits = bits.ok_or_else(|| wrong("bit_length must be a positive integer that is a multiple of 8"))?;
    let key = Store {
        id: Uuid::new_v4().to_string(),
        name: meta.name.map(|name| name.trim().to_owned()),
        kind: Kind::Symmetric,
        algorithm: Some(algorithm),
        bit_length: Some(u32::from(bits)),
        mode: meta.mode,
        content_type: ContentType::Binary,
        expires_at: expiration(meta.expiration.as_deref())?,
        is_ordered: true,
        content: random_key(usize::from(bits / 8))?,
    };
    asker.change(|draft| secret::store(draft, &asker.caller, &key)).await?;
    let url = format!("{}/orders/{}", asker.base, key.id);
    Ok((StatusCode::ACCEPTED, [(header::LOCATION, url.clone())], Json(json!({ "order_ref": url }))).into_response())
}

fn view(secret: &Secret, base: &str) -> Value {
    json!({
        "order_ref": format!("{base}/orders/{}", secret.id),
        "secret_ref": format!("{base}/secrets/{}", secret.id),
        "type": "key",
        "status": "ACTIVE",
        "meta": {
            "name": secret.name,
            "algorithm": secret.algorithm,
            "bit_length": secret.bit_length,
            "mode": secret.mode,
            "expiration": secret.expires_at.map(Time::text),
            "payload_content_type": secret.content_type.text(),
        },
        "creator_id": secret.user_id,
        "created": secret.created_at.text(),
        "updated": secret.created_at.text(),
    })
}

async fn show(asker: Asker, Path(id): Path<String>) -> Result<Json<Value>, Refusal> {
    asker.must_be_member("order:get")?;
    let now = Service::now();
    let found = asker.service.read(|state| secret::ordered(state, &asker.caller, &id, now).cloned()).await??;
    Ok(Json(view(&found, &asker.base)))
}

async fn list(asker: Asker, Query(query): Query<BTreeMap<String, String>>) -> Result<Json<Value>, Refusal> {
    asker.must_be_member("orders:get")?;
    page(&asker, &query, "orders", |secret| secret.is_ordered, view).await
}

/// The key stays.
async fn delete(asker: Asker, Path(id): Path<String>) -> Result<NoContent, Refusal> {
    asker.must_be_member("order:delete")?;
    asker.change(|draft| secret::forget_order(draft, &asker.caller, &id)).await?;
    Ok(NoContent(204))
}
