//! `/volumes/{id}/metadata`.

use crate::core::metadata::{Edit, tag};
use crate::core::{Fault, Microversion, Volume};
use crate::http::metadata::{All, One, all, change, one, put};
use crate::http::{Body, Call, NoContent};
use axum::Json;
use axum::extract::Path;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// From this on the answer has a tag, by which a change can say what it is based on.
const TAGS: Microversion = Microversion(15);

pub(super) fn routes() -> OpenApiRouter<()> {
    OpenApiRouter::new().routes(routes!(show_all, merge, replace)).routes(routes!(show_one, put_one, delete_one))
}

/// Shows a volume's metadata.
#[utoipa::path(get, path = "/volumes/{id}/metadata", params(("id" = String, Path)), responses((status = 200, body = All)))]
async fn show_all(call: Call, Path(id): Path<String>) -> Result<Response, Fault> {
    call.caller.must_be_reader("volume:get_volume_metadata")?;
    let metadata = all::<Volume>(&call, &id).await?;
    let tag = (call.version >= TAGS).then(|| [(header::ETAG, format!("\"{}\"", tag(&metadata)))]);
    let body = Json(All { metadata });
    Ok(match tag {
        Some(tag) => (tag, body).into_response(),
        None => body.into_response(),
    })
}

/// Adds or updates metadata keys.
#[utoipa::path(post, path = "/volumes/{id}/metadata", params(("id" = String, Path)), request_body = All, responses((status = 200, body = All)))]
async fn merge(
    call: Call,
    Path(id): Path<String>,
    headers: HeaderMap,
    Body(body): Body<All>,
) -> Result<Json<All>, Fault> {
    call.caller.must_be_member("volume:create_volume_metadata")?;
    change::<Volume>(&call, &id, Edit::Merge(body.metadata), &headers).await.map(Json)
}

/// Replaces all metadata.
#[utoipa::path(put, path = "/volumes/{id}/metadata", params(("id" = String, Path)), request_body = All, responses((status = 200, body = All)))]
async fn replace(
    call: Call,
    Path(id): Path<String>,
    headers: HeaderMap,
    Body(body): Body<All>,
) -> Result<Json<All>, Fault> {
    call.caller.must_be_member("volume:update_volume_metadata")?;
    change::<Volume>(&call, &id, Edit::Replace(body.metadata), &headers).await.map(Json)
}

/// Shows the value of a metadata key.
#[utoipa::path(get, path = "/volumes/{id}/metadata/{key}", params(("id" = String, Path), ("key" = String, Path)), responses((status = 200, body = One)))]
async fn show_one(call: Call, Path((id, key)): Path<(String, String)>) -> Result<Json<One>, Fault> {
    call.caller.must_be_reader("volume:get_volume_metadata")?;
    one::<Volume>(&call, &id, &key).await.map(Json)
}

/// Sets a metadata key.
#[utoipa::path(put, path = "/volumes/{id}/metadata/{key}", params(("id" = String, Path), ("key" = String, Path)), request_body = One, responses((status = 200, body = One)))]
async fn put_one(
    call: Call,
    Path((id, key)): Path<(String, String)>,
    headers: HeaderMap,
    Body(body): Body<One>,
) -> Result<Json<One>, Fault> {
    call.caller.must_be_member("volume:update_volume_metadata")?;
    put::<Volume>(&call, &id, &key, body, &headers).await.map(Json)
}

/// Deletes a metadata key.
#[utoipa::path(delete, path = "/volumes/{id}/metadata/{key}", params(("id" = String, Path), ("key" = String, Path)), responses((status = 200)))]
async fn delete_one(
    call: Call,
    Path((id, key)): Path<(String, String)>,
    headers: HeaderMap,
) -> Result<NoContent, Fault> {
    call.caller.must_be_member("volume:delete_volume_metadata")?;
    change::<Volume>(&call, &id, Edit::Remove(key), &headers).await?;
    Ok(NoContent(200))
}
