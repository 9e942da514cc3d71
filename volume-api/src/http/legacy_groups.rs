//! `/consistencygroups` and `/cgsnapshots`, which groups have replaced. They answer as Cinder does where the group type that it makes for
//! them is missing: there are none, and none can be made.

use super::fields::Flag;
use super::{Body, Call};
use crate::core::Fault;
use axum::Json;
use axum::extract::Path;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn routes() -> OpenApiRouter<()> {
    OpenApiRouter::new()
        .routes(routes!(list_groups, create_group))
        .routes(routes!(detail_groups))
        .routes(routes!(create_group_from))
        .routes(routes!(show_group, update_group, delete_group))
        .routes(routes!(post_delete_group))
        .routes(routes!(put_update_group))
        .routes(routes!(list_snapshots, create_snapshot))
        .routes(routes!(detail_snapshots))
        .routes(routes!(show_snapshot, delete_snapshot))
}

#[derive(Debug, Serialize, ToSchema)]
struct ConsistencyGroups {
    #[schema(value_type = Vec<Object>)]
    consistencygroups: Vec<Value>,
}

#[derive(Debug, Serialize, ToSchema)]
struct CgSnapshots {
    #[schema(value_type = Vec<Object>)]
    cgsnapshots: Vec<Value>,
}

fn no_groups(call: &Call) -> Result<Json<ConsistencyGroups>, Fault> {
    call.caller.must_be_reader("group:get_all")?;
    Ok(Json(ConsistencyGroups { consistencygroups: Vec::new() }))
}

fn no_snapshots(call: &Call) -> Result<Json<CgSnapshots>, Fault> {
    call.caller.must_be_reader("group:get_all_group_snapshots")?;
    Ok(Json(CgSnapshots { cgsnapshots: Vec::new() }))
}

/// Returns an empty list, because consistency groups are not supported.
#[utoipa::path(get, path = "/consistencygroups", responses((status = 200, body = ConsistencyGroups)))]
async fn list_groups(call: Call) -> Result<Json<ConsistencyGroups>, Fault> {
    no_groups(&call)
}

/// Returns an empty list, because consistency groups are not supported.
#[utoipa::path(get, path = "/consistencygroups/detail", responses((status = 200, body = ConsistencyGroups)))]
async fn detail_groups(call: Call) -> Result<Json<ConsistencyGroups>, Fault> {
    no_groups(&call)
}

#[derive(Debug, Deserialize, ToSchema)]
struct CreateConsistencyGroup {
    #[serde(rename = "consistencygroup")]
    _group: CreateConsistencyGroupBody,
}

#[derive(Debug, Deserialize, ToSchema)]
struct CreateConsistencyGroupBody {
    #[serde(rename = "volume_types")]
    _volume_types: String,
}

/// Always fails. Create a group instead.
#[utoipa::path(post, path = "/consistencygroups", request_body = CreateConsistencyGroup, responses((status = 400, description = "Consistency groups cannot be created.")))]
async fn create_group(call: Call, Body(_body): Body<CreateConsistencyGroup>) -> Result<StatusCode, Fault> {
    call.caller.must_be_member("group:create")?;
    Err(Fault::bad_request("Group type default_cgsnapshot_type not found. Use groups (microversion 3.13) instead."))
}

#[derive(Debug, Deserialize, ToSchema)]
struct CreateConsistencyGroupFrom {
    #[serde(rename = "consistencygroup-from-src")]
    source: CreateConsistencyGroupFromBody,
}

#[derive(Debug, Deserialize, ToSchema)]
struct CreateConsistencyGroupFromBody {
    cgsnapshot_id: Option<String>,
    source_cgid: Option<String>,
}

/// Returns 404, because consistency groups are not supported.
#[utoipa::path(post, path = "/consistencygroups/create_from_src", request_body = CreateConsistencyGroupFrom, responses((status = 404, description = "Consistency groups and their snapshots are not supported.")))]
async fn create_group_from(call: Call, Body(body): Body<CreateConsistencyGroupFrom>) -> Result<StatusCode, Fault> {
    call.caller.must_be_member("group:create")?;
    Err(match (body.source.cgsnapshot_id, body.source.source_cgid) {
        (Some(id), None) => Fault::not_found("GroupSnapshot", &id),
        (None, Some(id)) => Fault::not_found("Group", &id),
        _ => Fault::bad_request("Either 'cgsnapshot_id' or 'source_cgid' must be provided."),
    })
}

/// Returns 404, because consistency groups are not supported.
#[utoipa::path(get, path = "/consistencygroups/{id}", params(("id" = String, Path)), responses((status = 404, description = "Consistency groups and their snapshots are not supported.")))]
async fn show_group(call: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    call.caller.must_be_reader("group:get")?;
    Err(Fault::not_found("Group", &id))
}

#[derive(Debug, Deserialize, ToSchema)]
struct UpdateConsistencyGroup {
    #[serde(rename = "consistencygroup")]
    _group: UpdateConsistencyGroupBody,
}

#[derive(Debug, Deserialize, ToSchema)]
struct UpdateConsistencyGroupBody {
    #[serde(rename = "name")]
    _name: Option<String>,
}

/// Returns 404, because consistency groups are not supported.
#[utoipa::path(put, path = "/consistencygroups/{id}", params(("id" = String, Path)), request_body = UpdateConsistencyGroup, responses((status = 404, description = "Consistency groups and their snapshots are not supported.")))]
async fn update_group(
    call: Call,
    Path(id): Path<String>,
    Body(_body): Body<UpdateConsistencyGroup>,
) -> Result<StatusCode, Fault> {
    call.caller.must_be_member("group:update")?;
    Err(Fault::not_found("Group", &id))
}

/// Returns 404, because consistency groups are not supported.
#[utoipa::path(put, path = "/consistencygroups/{id}/update", params(("id" = String, Path)), request_body = UpdateConsistencyGroup, responses((status = 404, description = "Consistency groups and their snapshots are not supported.")))]
async fn put_update_group(
    call: Call,
    Path(id): Path<String>,
    Body(_body): Body<UpdateConsistencyGroup>,
) -> Result<StatusCode, Fault> {
    call.caller.must_be_member("group:update")?;
    Err(Fault::not_found("Group", &id))
}

/// Returns 404, because consistency groups are not supported.
#[utoipa::path(delete, path = "/consistencygroups/{id}", params(("id" = String, Path)), responses((status = 404, description = "Consistency groups and their snapshots are not supported.")))]
async fn delete_group(call: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    call.caller.must_be_member("group:delete")?;
    Err(Fault::not_found("Group", &id))
}

#[derive(Debug, Deserialize, ToSchema)]
struct DeleteConsistencyGroup {
    #[serde(rename = "consistencygroup")]
    _group: Option<DeleteConsistencyGroupBody>,
}

#[derive(Debug, Deserialize, ToSchema)]
struct DeleteConsistencyGroupBody {
    #[serde(rename = "force")]
    _force: Option<Flag>,
}

/// Returns 404, because consistency groups are not supported.
#[utoipa::path(post, path = "/consistencygroups/{id}/delete", params(("id" = String, Path)), request_body = DeleteConsistencyGroup, responses((status = 404, description = "Consistency groups and their snapshots are not supported.")))]
async fn post_delete_group(
    call: Call,
    Path(id): Path<String>,
    Body(_body): Body<DeleteConsistencyGroup>,
) -> Result<StatusCode, Fault> {
    call.caller.must_be_member("group:delete")?;
    Err(Fault::not_found("Group", &id))
}

/// Returns an empty list, because consistency groups are not supported.
#[utoipa::path(get, path = "/cgsnapshots", responses((status = 200, body = CgSnapshots)))]
async fn list_snapshots(call: Call) -> Result<Json<CgSnapshots>, Fault> {
    no_snapshots(&call)
}

/// Returns an empty list, because consistency groups are not supported.
#[utoipa::path(get, path = "/cgsnapshots/detail", responses((status = 200, body = CgSnapshots)))]
async fn detail_snapshots(call: Call) -> Result<Json<CgSnapshots>, Fault> {
    no_snapshots(&call)
}

#[derive(Debug, Deserialize, ToSchema)]
struct CreateCgSnapshot {
    cgsnapshot: CreateCgSnapshotBody,
}

#[derive(Debug, Deserialize, ToSchema)]
struct CreateCgSnapshotBody {
    consistencygroup_id: String,
}

/// Returns 404, because consistency groups are not supported.
#[utoipa::path(post, path = "/cgsnapshots", request_body = CreateCgSnapshot, responses((status = 404, description = "There are no consistency groups.")))]
async fn create_snapshot(call: Call, Body(body): Body<CreateCgSnapshot>) -> Result<StatusCode, Fault> {
    call.caller.must_be_member("group:create_group_snapshot")?;
    Err(Fault::not_found("Group", &body.cgsnapshot.consistencygroup_id))
}

/// Returns 404, because consistency groups are not supported.
#[utoipa::path(get, path = "/cgsnapshots/{id}", params(("id" = String, Path)), responses((status = 404, description = "Consistency groups and their snapshots are not supported.")))]
async fn show_snapshot(call: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    call.caller.must_be_reader("group:get_group_snapshot")?;
    Err(Fault::not_found("GroupSnapshot", &id))
}

/// Returns 404, because consistency groups are not supported.
#[utoipa::path(delete, path = "/cgsnapshots/{id}", params(("id" = String, Path)), responses((status = 404, description = "Consistency groups and their snapshots are not supported.")))]
async fn delete_snapshot(call: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    call.caller.must_be_member("group:delete_group_snapshot")?;
    Err(Fault::not_found("GroupSnapshot", &id))
}
