//! `/volumes/{id}/metadata` and `/snapshots/{id}/metadata`.

use super::{Body, Call, NoContent};
use crate::core::metadata::{Edit, Metadata, edit, no_such_key, tag};
use crate::core::{Caller, Document, Draft, Fault, Microversion, Snapshot, State, Volume};
use axum::extract::Path;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// From this on a volume's metadata has a tag, by which a change can say what it is based on.
const TAGS: Microversion = Microversion(15);

type Editor = fn(&mut Draft<'_>, &Caller, &str, &Edit, Option<&[String]>) -> Result<Metadata, Fault>;

/// The kind of resource whose metadata a route serves, with the names of its policy rules.
#[derive(Clone, Copy)]
struct Resource {
    name: &'static str,
    get_rule: &'static str,
    merge_rule: &'static str,
    update_rule: &'static str,
    delete_rule: &'static str,
    find: fn(&State, &Caller, &str) -> Result<Metadata, Fault>,
    edit: Editor,
}

const VOLUME: Resource = Resource {
    name: Volume::NAME,
    get_rule: "volume:get_volume_metadata",
    merge_rule: "volume:create_volume_metadata",
    update_rule: "volume:update_volume_metadata",
    delete_rule: "volume:delete_volume_metadata",
    find: |state, caller, id| Ok(state.visible::<Volume>(caller, id)?.metadata.clone()),
    edit: edit::<Volume>,
};

const SNAPSHOT: Resource = Resource {
    name: Snapshot::NAME,
    get_rule: "volume:get_snapshot_metadata",
    merge_rule: "volume:update_snapshot_metadata",
    update_rule: "volume:update_snapshot_metadata",
    delete_rule: "volume:delete_snapshot_metadata",
    find: |state, caller, id| Ok(state.visible::<Snapshot>(caller, id)?.metadata.clone()),
    edit: edit::<Snapshot>,
};

pub(super) fn volume_routes() -> OpenApiRouter<()> {
    nest("/volumes", VOLUME, OpenApiRouter::new().routes(routes!(show_of_volume, merge, replace)))
}

pub(super) fn snapshot_routes() -> OpenApiRouter<()> {
    nest("/snapshots", SNAPSHOT, OpenApiRouter::new().routes(routes!(show_of_snapshot, merge, replace)))
}

fn nest(path: &str, resource: Resource, of_all_keys: OpenApiRouter<()>) -> OpenApiRouter<()> {
    let paths = of_all_keys.routes(routes!(show_one, put_one, delete_one));
    OpenApiRouter::new().nest(path, paths.route_layer(Extension(resource)))
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Metadata)]
struct All {
    metadata: BTreeMap<String, String>,
}

/// One key with its value.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = MetadataItem)]
struct One {
    meta: BTreeMap<String, String>,
}

impl Resource {
    async fn read(&self, call: &Call, id: &str) -> Result<Metadata, Fault> {
        call.caller.must_be_reader(self.get_rule)?;
        call.read(|state| (self.find)(state, &call.caller, id)).await
    }

    async fn change(&self, call: &Call, id: &str, how: Edit, headers: &HeaderMap) -> Result<All, Fault> {
        let expected = expected(headers);
        let changed = call.change(|draft| (self.edit)(draft, &call.caller, id, &how, expected.as_deref()));
        Ok(All { metadata: changed.await?.value })
    }
}

/// Shows a volume's metadata.
#[utoipa::path(get, path = "/{id}/metadata", params(("id" = String, Path)), responses((status = 200, body = All)))]
async fn show_of_volume(call: Call, Path(id): Path<String>) -> Result<Response, Fault> {
    let metadata = VOLUME.read(&call, &id).await?;
    let tag = (call.version >= TAGS).then(|| [(header::ETAG, format!("\"{}\"", tag(&metadata)))]);
    Ok((tag, Json(All { metadata })).into_response())
}

/// Shows a snapshot's metadata.
#[utoipa::path(get, path = "/{id}/metadata", params(("id" = String, Path)), responses((status = 200, body = All)))]
async fn show_of_snapshot(call: Call, Path(id): Path<String>) -> Result<Json<All>, Fault> {
    Ok(Json(All { metadata: SNAPSHOT.read(&call, &id).await? }))
}

/// Adds or updates metadata keys.
#[utoipa::path(post, path = "/{id}/metadata", params(("id" = String, Path)), request_body = All, responses((status = 200, body = All)))]
async fn merge(
    call: Call,
    Extension(resource): Extension<Resource>,
    Path(id): Path<String>,
    headers: HeaderMap,
    Body(body): Body<All>,
) -> Result<Json<All>, Fault> {
    call.caller.must_be_member(resource.merge_rule)?;
    resource.change(&call, &id, Edit::Merge(body.metadata), &headers).await.map(Json)
}

/// Replaces all metadata.
#[utoipa::path(put, path = "/{id}/metadata", params(("id" = String, Path)), request_body = All, responses((status = 200, body = All)))]
async fn replace(
    call: Call,
    Extension(resource): Extension<Resource>,
    Path(id): Path<String>,
    headers: HeaderMap,
    Body(body): Body<All>,
) -> Result<Json<All>, Fault> {
    call.caller.must_be_member(resource.update_rule)?;
    resource.change(&call, &id, Edit::Replace(body.metadata), &headers).await.map(Json)
}

/// Shows the value of a metadata key.
#[utoipa::path(get, path = "/{id}/metadata/{key}", params(("id" = String, Path), ("key" = String, Path)), responses((status = 200, body = One)))]
async fn show_one(
    call: Call,
    Extension(resource): Extension<Resource>,
    Path((id, key)): Path<(String, String)>,
) -> Result<Json<One>, Fault> {
    let entry = resource.read(&call, &id).await?.remove_entry(&key);
    Ok(Json(One { meta: [entry.ok_or_else(|| no_such_key(resource.name, &id, &key))?].into() }))
}

/// Sets a metadata key.
#[utoipa::path(put, path = "/{id}/metadata/{key}", params(("id" = String, Path), ("key" = String, Path)), request_body = One, responses((status = 200, body = One)))]
async fn put_one(
    call: Call,
    Extension(resource): Extension<Resource>,
    Path((id, key)): Path<(String, String)>,
    headers: HeaderMap,
    Body(body): Body<One>,
) -> Result<Json<One>, Fault> {
    call.caller.must_be_member(resource.update_rule)?;
    if body.meta.len() != 1 || !body.meta.contains_key(&key) {
        return Err(Fault::bad_request(
            "Request body and URI mismatch: the body must contain only the key that is in the path.",
        ));
    }
    resource.change(&call, &id, Edit::Merge(body.meta.clone()), &headers).await?;
    Ok(Json(body))
}

/// Deletes a metadata key.
#[utoipa::path(delete, path = "/{id}/metadata/{key}", params(("id" = String, Path), ("key" = String, Path)), responses((status = 200)))]
async fn delete_one(
    call: Call,
    Extension(resource): Extension<Resource>,
    Path((id, key)): Path<(String, String)>,
    headers: HeaderMap,
) -> Result<NoContent, Fault> {
    call.caller.must_be_member(resource.delete_rule)?;
    resource.change(&call, &id, Edit::Remove(key), &headers).await?;
    Ok(NoContent(200))
}

/// RFC 9110, 13.1.1. `None`: whatever there is.
fn expected(headers: &HeaderMap) -> Option<Vec<String>> {
    let text = headers.get(header::IF_MATCH)?.to_str().unwrap_or_default();
    let tags = text.split(',').map(|tag| tag.trim().trim_matches('"').to_owned()).collect();
    (text.trim() != "*").then_some(tags)
}
