//! `/group_snapshots`.

use super::action::{ResetStatus, no_such_action, read, single};
use super::{Body, Call, NoContent};
use crate::core::group_snapshot::{self, CreateGroupSnapshot, GroupSnapshot};
use crate::core::listing::{Page, Query};
use crate::core::time::as_text;
use crate::core::{Fault, Microversion, State, Time, status};
use axum::Json;
use axum::extract::Path;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use uuid::Uuid;

pub(super) fn routes() -> OpenApiRouter<()> {
    OpenApiRouter::new()
        .routes(routes!(list, create))
        .routes(routes!(detail))
        .routes(routes!(show, delete))
        .routes(routes!(act))
}

/// From 3.14 on.
const SINCE: u16 = 14;

#[derive(Debug, Serialize, ToSchema)]
struct GroupSnapshotSummaries {
    group_snapshots: Vec<GroupSnapshotSummary>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Object>>)]
    group_snapshot_links: Option<Value>,
}

#[derive(Debug, Serialize, ToSchema)]
struct WrappedGroupSnapshotSummary {
    group_snapshot: GroupSnapshotSummary,
}

#[derive(Debug, Serialize, ToSchema)]
struct GroupSnapshotSummary {
    id: String,
    name: Option<String>,
    /// Omitted in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    group_type_id: Option<String>,
}

#[derive(Debug, Serialize, ToSchema)]
struct GroupSnapshotViews {
    group_snapshots: Vec<GroupSnapshotView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Object>>)]
    group_snapshot_links: Option<Value>,
}

#[derive(Debug, Serialize, ToSchema)]
struct WrappedGroupSnapshot {
    group_snapshot: GroupSnapshotView,
}

#[derive(Debug, Serialize, ToSchema)]
struct GroupSnapshotView {
    id: String,
    group_id: String,
    group_type_id: String,
    status: &'static str,
    #[serde(serialize_with = "as_text")]
    #[schema(value_type = String)]
    created_at: Time,
    name: Option<String>,
    description: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    project_id: Option<String>,
}

impl GroupSnapshotView {
    fn new(snapshot: &GroupSnapshot, call: &Call) -> GroupSnapshotView {
        let shows_project = call.version >= Microversion(58) && call.caller.sees_all();
        GroupSnapshotView {
            id: snapshot.id.clone(),
            group_id: snapshot.group_id.clone(),
            group_type_id: snapshot.group_type_id.clone(),
            status: snapshot.status.word(),
            created_at: snapshot.created_at,
            name: snapshot.name.clone(),
            description: snapshot.description.clone(),
            project_id: shows_project.then(|| snapshot.project_id.clone()),
        }
    }
}

fn page(call: &Call, state: &State) -> Result<Page<GroupSnapshot>, Fault> {
    call.since(SINCE)?;
    call.caller.must_be_reader("group:get_all_group_snapshots")?;
    // Before 3.29 there were neither pages nor filters.
    let query = if call.version >= Microversion(29) { call.query.clone() } else { Query::default() };
    call.page_of(call.listed(state), &query)
}

/// Lists the IDs and names of the project's group snapshots.
#[utoipa::path(get, path = "/group_snapshots", responses((status = 200, body = GroupSnapshotSummaries)))]
async fn list(call: Call) -> Result<Json<GroupSnapshotSummaries>, Fault> {
    let page = call.read(|state| page(&call, state)).await?;
    let summary = |found: &GroupSnapshot| GroupSnapshotSummary {
        id: found.id.clone(),
        name: found.name.clone(),
        group_type_id: None,
    };
    let group_snapshots = page.rows.iter().map(|found| summary(found)).collect();
    Ok(Json(GroupSnapshotSummaries { group_snapshots, group_snapshot_links: call.next(&page) }))
}

/// Lists the project's group snapshots with details.
#[utoipa::path(get, path = "/group_snapshots/detail", responses((status = 200, body = GroupSnapshotViews)))]
async fn detail(call: Call) -> Result<Json<GroupSnapshotViews>, Fault> {
    let page = call.read(|state| page(&call, state)).await?;
    let group_snapshots = page.rows.iter().map(|found| GroupSnapshotView::new(found, &call)).collect();
    Ok(Json(GroupSnapshotViews { group_snapshots, group_snapshot_links: call.next(&page) }))
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CreateGroupSnapshotRequest {
    group_snapshot: CreateGroupSnapshotBody,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CreateGroupSnapshotBody {
    group_id: String,
    name: Option<String>,
    description: Option<String>,
}

/// Takes a snapshot of each volume of a group, all at one instant.
#[utoipa::path(post, path = "/group_snapshots", request_body = CreateGroupSnapshotRequest, responses((status = 202, body = WrappedGroupSnapshotSummary)))]
async fn create(
    call: Call,
    Body(body): Body<CreateGroupSnapshotRequest>,
) -> Result<(StatusCode, Json<WrappedGroupSnapshotSummary>), Fault> {
    call.since(SINCE)?;
    call.caller.must_be_member("group:create_group_snapshot")?;
    let body = body.group_snapshot;
    let request = CreateGroupSnapshot { group_id: body.group_id, name: body.name, description: body.description };
    let id = Uuid::new_v4();
    let made = call.change(|draft| group_snapshot::create(draft, &call.caller, id, &request)).await?.value;
    let group_snapshot = GroupSnapshotSummary { id: made.id, name: made.name, group_type_id: Some(made.group_type_id) };
    Ok((StatusCode::ACCEPTED, Json(WrappedGroupSnapshotSummary { group_snapshot })))
}

/// Shows a group snapshot.
#[utoipa::path(get, path = "/group_snapshots/{id}", params(("id" = String, Path)), responses((status = 200, body = WrappedGroupSnapshot)))]
async fn show(call: Call, Path(id): Path<String>) -> Result<Json<WrappedGroupSnapshot>, Fault> {
    call.since(SINCE)?;
    call.caller.must_be_reader("group:get_group_snapshot")?;
    let found = call.read(|state| state.visible::<GroupSnapshot>(&call.caller, &id).cloned()).await?;
    Ok(Json(WrappedGroupSnapshot { group_snapshot: GroupSnapshotView::new(&found, &call) }))
}

/// Deletes a group snapshot with all its snapshots.
#[utoipa::path(delete, path = "/group_snapshots/{id}", params(("id" = String, Path)), responses((status = 202)))]
async fn delete(call: Call, Path(id): Path<String>) -> Result<NoContent, Fault> {
    call.since(SINCE)?;
    call.caller.must_be_member("group:delete_group_snapshot")?;
    call.take_away(|draft, there| group_snapshot::delete(draft, &call.caller, &id, there)).await?;
    Ok(NoContent(202))
}

/// Runs a group snapshot action. The only key of the body names the action: `reset_status`.
#[utoipa::path(
    post, path = "/group_snapshots/{id}/action", params(("id" = String, Path)), request_body = std::collections::HashMap<String, Value>,
    responses((status = 202, description = "The action has completed."))
)]
async fn act(call: Call, Path(id): Path<String>, Body(body): Body<Map<String, Value>>) -> Result<NoContent, Fault> {
    call.since(19)?;
    let (name, content) = single(body)?;
    if name != "reset_status" {
        return Err(no_such_action(&name));
    }
    call.caller.must_be_admin("group:reset_group_snapshot_status")?;
    let status = status::parse(&read::<ResetStatus>(content)?.status)?;
    call.change(|draft| group_snapshot::reset(draft, &call.caller, &id, status)).await?;
    Ok(NoContent(202))
}
