//! `/volumes/{id}/metadata` and `/snapshots/{id}/metadata`: what both answer.

use super::Call;
use crate::core::Fault;
use crate::core::metadata::{Edit, HasMetadata, Metadata, edit, no_such_key};
use axum::http::{HeaderMap, header};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Metadata)]
pub(super) struct All {
    pub metadata: BTreeMap<String, String>,
}

/// One key with its value.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = MetadataItem)]
pub(super) struct One {
    pub meta: BTreeMap<String, String>,
}

pub(super) async fn all<T: HasMetadata>(call: &Call, id: &str) -> Result<Metadata, Fault> {
    call.read(|state| Ok(T::find(state, &call.caller, id)?.metadata().clone())).await
}

pub(super) async fn one<T: HasMetadata>(call: &Call, id: &str, key: &str) -> Result<One, Fault> {
    let value = all::<T>(call, id).await?.remove_entry(key);
    let value = value.ok_or_else(|| no_such_key(T::NAME, id, key))?;
    Ok(One { meta: [value].into() })
}

pub(super) async fn change<T: HasMetadata>(
    call: &Call,
    id: &str,
    how: Edit,
    headers: &HeaderMap,
) -> Result<All, Fault> {
    let expected = expected(headers);
    let changed = call.change(|draft| edit::<T>(draft, &call.caller, id, &how, expected.as_deref()));
    Ok(All { metadata: changed.await?.value })
}

/// The key stands in the path and in the body.
pub(super) async fn put<T: HasMetadata>(
    call: &Call,
    id: &str,
    key: &str,
    body: One,
    headers: &HeaderMap,
) -> Result<One, Fault> {
    if body.meta.len() != 1 || !body.meta.contains_key(key) {
        return Err(Fault::bad_request(
            "Request body and URI mismatch: the body must contain only the key that is in the path.",
        ));
    }
    change::<T>(call, id, Edit::Merge(body.meta.clone()), headers).await?;
    Ok(body)
}

/// RFC 9110, 13.1.1. `None`: whatever there is.
fn expected(headers: &HeaderMap) -> Option<Vec<String>> {
    let text = headers.get(header::IF_MATCH)?.to_str().unwrap_or_default();
    let tags = text.split(',').map(|tag| tag.trim().trim_matches('"').to_owned()).collect();
    (text.trim() != "*").then_some(tags)
}
