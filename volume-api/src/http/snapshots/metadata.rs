//! `/snapshots/{id}/metadata`.

use crate::core::metadata::Edit;
use crate::core::{Fault, Snapshot};
use crate::http::metadata::{All, One, all, change, one, put};
use crate::http::{Body, Call, NoContent};
use axum::Json;
use axum::extract::Path;
use axum::http::HeaderMap;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn routes() -> OpenApiRouter<()> {
    OpenApiRouter::new().routes(routes!(show_all, merge, replace)).routes(routes!(show_one, put_one, delete_one))
}

/// Shows a snapshot's metadata.
#[utoipa::path(get, path = "/snapshots/{id}/metadata", params(("id" = String, Path)), responses((status = 200, body = All)))]
async fn show_all(call: Call, Path(id): Path<String>) -> Result<Json<All>, Fault> {
    call.caller.must_be_reader("volume:get_snapshot_metadata")?;
    Ok(Json(All { metadata: all::<Snapshot>(&call, &id).await? }))
}

/// Adds or updates metadata keys.
#[utoipa::path(post, path = "/snapshots/{id}/metadata", params(("id" = String, Path)), request_body = All, responses((status = 200, body = All)))]
async fn merge(
    call: Call,
    Path(id): Path<String>,
    headers: HeaderMap,
    Body(body): Body<All>,
) -> Result<Json<All>, Fault> {
    call.caller.must_be_member("volume:update_snapshot_metadata")?;
    change::<Snapshot>(&call, &id, Edit::Merge(body.metadata), &headers).await.map(Json)
}

/// Replaces all metadata.
#[utoipa::path(put, path = "/snapshots/{id}/metadata", params(("id" = String, Path)), request_body = All, responses((status = 200, body = All)))]
async fn replace(
    call: Call,
    Path(id): Path<String>,
    headers: HeaderMap,
    Body(body): Body<All>,
) -> Result<Json<All>, Fault> {
    call.caller.must_be_member("volume:update_snapshot_metadata")?;
    change::<Snapshot>(&call, &id, Edit::Replace(body.metadata), &headers).await.map(Json)
}

/// Shows the value of a metadata key.
#[utoipa::path(get, path = "/snapshots/{id}/metadata/{key}", params(("id" = String, Path), ("key" = String, Path)), responses((status = 200, body = One)))]
async fn show_one(call: Call, Path((id, key)): Path<(String, String)>) -> Result<Json<One>, Fault> {
    call.caller.must_be_reader("volume:get_snapshot_metadata")?;
    one::<Snapshot>(&call, &id, &key).await.map(Json)
}

/// Sets a metadata key.
#[utoipa::path(put, path = "/snapshots/{id}/metadata/{key}", params(("id" = String, Path), ("key" = String, Path)), request_body = One, responses((status = 200, body = One)))]
async fn put_one(
    call: Call,
    Path((id, key)): Path<(String, String)>,
    headers: HeaderMap,
    Body(body): Body<One>,
) -> Result<Json<One>, Fault> {
    call.caller.must_be_member("volume:update_snapshot_metadata")?;
    put::<Snapshot>(&call, &id, &key, body, &headers).await.map(Json)
}

/// Deletes a metadata key.
#[utoipa::path(delete, path = "/snapshots/{id}/metadata/{key}", params(("id" = String, Path), ("key" = String, Path)), responses((status = 200)))]
async fn delete_one(
    call: Call,
    Path((id, key)): Path<(String, String)>,
    headers: HeaderMap,
) -> Result<NoContent, Fault> {
    call.caller.must_be_member("volume:delete_snapshot_metadata")?;
    change::<Snapshot>(&call, &id, Edit::Remove(key), &headers).await?;
    Ok(NoContent(200))
}
