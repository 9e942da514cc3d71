//! `/groups`.

mod action;
mod replication;

use super::{Body, Call, NoContent};
use crate::core::group::{self, CreateGroup, Group, UpdateGroup};
use crate::core::listing::Page;
use crate::core::replication::status_of_group;
use crate::core::time::as_text;
use crate::core::{Fault, Microversion, State, Time};
use axum::Json;
use axum::extract::Path;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use uuid::Uuid;

pub(super) fn routes() -> OpenApiRouter<()> {
    OpenApiRouter::new()
        .routes(routes!(list, create))
        .routes(routes!(detail))
        .routes(routes!(action::create_from))
        .routes(routes!(show, update))
        .routes(routes!(action::act))
}

/// From 3.13 on.
const SINCE: u16 = 13;

#[derive(Debug, Serialize, ToSchema)]
struct GroupSummaries {
    groups: Vec<GroupSummary>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Object>>)]
    group_links: Option<Value>,
}

#[derive(Debug, Serialize, ToSchema)]
struct WrappedGroupSummary {
    group: GroupSummary,
}

#[derive(Debug, Serialize, ToSchema)]
struct GroupSummary {
    id: String,
    name: Option<String>,
}

impl GroupSummary {
    fn new(group: &Group) -> GroupSummary {
        GroupSummary { id: group.id.clone(), name: group.name.clone() }
    }
}

#[derive(Debug, Serialize, ToSchema)]
struct GroupViews {
    groups: Vec<GroupView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Object>>)]
    group_links: Option<Value>,
}

#[derive(Debug, Serialize, ToSchema)]
struct WrappedGroup {
    group: GroupView,
}

#[derive(Debug, Serialize, ToSchema)]
struct GroupView {
    id: String,
    status: &'static str,
    availability_zone: String,
    #[serde(serialize_with = "as_text")]
    #[schema(value_type = String)]
    created_at: Time,
    name: Option<String>,
    description: Option<String>,
    /// The ID of the group type.
    group_type: String,
    volume_types: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    group_snapshot_id: Option<Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    source_group_id: Option<Option<String>>,
    /// Present with `list_volume=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    volumes: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replication_status: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    project_id: Option<String>,
}

impl GroupView {
    fn new(state: &State, group: &Group, call: &Call) -> GroupView {
        let since = |minor| call.version >= Microversion(minor);
        let with_volumes = since(25) && call.query.flag("list_volume");
        GroupView {
            id: group.id.clone(),
            status: group.status.word(),
            availability_zone: group.availability_zone.clone(),
            created_at: group.created_at,
            name: group.name.clone(),
            description: group.description.clone(),
            group_type: group.group_type_id.clone(),
            volume_types: group.volume_type_ids.clone(),
            group_snapshot_id: since(14).then(|| group.group_snapshot_id.clone()),
            source_group_id: since(14).then(|| group.source_group_id.clone()),
            volumes: with_volumes.then(|| group.volumes(state).map(|volume| volume.id.clone()).collect()),
            replication_status: since(38).then(|| status_of_group(state, group).word()),
            project_id: (since(58) && call.caller.sees_all()).then(|| group.project_id.clone()),
        }
    }
}

fn page(call: &Call, state: &State) -> Result<Page<Group>, Fault> {
    call.since(SINCE)?;
    call.caller.must_be_reader("group:get_all")?;
    // It says what is shown, not of which groups.
    call.page_of(call.listed(state), &call.query.without(&["list_volume"]))
}

/// Lists the IDs and names of the project's groups.
#[utoipa::path(get, path = "/groups", responses((status = 200, body = GroupSummaries)))]
async fn list(call: Call) -> Result<Json<GroupSummaries>, Fault> {
    let page = call.read(|state| page(&call, state)).await?;
    let groups = page.rows.iter().map(|group| GroupSummary::new(group)).collect();
    Ok(Json(GroupSummaries { groups, group_links: call.next(&page) }))
}

/// Lists the project's groups with details.
#[utoipa::path(get, path = "/groups/detail", responses((status = 200, body = GroupViews)))]
async fn detail(call: Call) -> Result<Json<GroupViews>, Fault> {
    let list = call.read(|state| {
        let page = page(&call, state)?;
        let groups = page.rows.iter().map(|group| GroupView::new(state, group, &call)).collect();
        Ok(GroupViews { groups, group_links: call.next(&page) })
    });
    list.await.map(Json)
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CreateGroupRequest {
    group: CreateGroupBody,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CreateGroupBody {
    name: Option<String>,
    description: Option<String>,
    /// The ID or name of the type.
    group_type: String,
    volume_types: Vec<String>,
    availability_zone: Option<String>,
}

/// Creates an empty group.
#[utoipa::path(post, path = "/groups", request_body = CreateGroupRequest, responses((status = 202, body = WrappedGroupSummary)))]
async fn create(
    call: Call,
    Body(body): Body<CreateGroupRequest>,
) -> Result<(StatusCode, Json<WrappedGroupSummary>), Fault> {
    call.since(SINCE)?;
    call.caller.must_be_member("group:create")?;
    let body = body.group;
    let trimmed = |text: Option<String>| text.map(|text| text.trim().to_owned());
    let request = CreateGroup {
        name: trimmed(body.name),
        description: trimmed(body.description),
        group_type: body.group_type,
        volume_types: body.volume_types,
        availability_zone: body.availability_zone,
    };
    let id = Uuid::new_v4();
    let pools = call.api.service.pools().await?;
    let made = call.change(|draft| group::create(draft, &call.caller, id, &request, &pools)).await?.value;
    Ok((StatusCode::ACCEPTED, Json(WrappedGroupSummary { group: GroupSummary::new(&made) })))
}

/// Shows a group.
#[utoipa::path(get, path = "/groups/{id}", params(("id" = String, Path)), responses((status = 200, body = WrappedGroup)))]
async fn show(call: Call, Path(id): Path<String>) -> Result<Json<WrappedGroup>, Fault> {
    call.since(SINCE)?;
    call.caller.must_be_reader("group:get")?;
    let view = call.read(|state| {
        let group = state.visible::<Group>(&call.caller, &id)?;
        Ok(WrappedGroup { group: GroupView::new(state, group, &call) })
    });
    view.await.map(Json)
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct UpdateGroupRequest {
    group: UpdateGroupBody,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct UpdateGroupBody {
    name: Option<String>,
    description: Option<String>,
    /// Comma-separated volume IDs.
    add_volumes: Option<String>,
    remove_volumes: Option<String>,
}

/// Updates a group's name, description or member volumes.
#[utoipa::path(put, path = "/groups/{id}", params(("id" = String, Path)), request_body = UpdateGroupRequest, responses((status = 202)))]
async fn update(call: Call, Path(id): Path<String>, Body(body): Body<UpdateGroupRequest>) -> Result<NoContent, Fault> {
    call.since(SINCE)?;
    call.caller.must_be_member("group:update")?;
    let body = body.group;
    let ids = |text: Option<String>| {
        let text = text.unwrap_or_default();
        text.split(',').map(str::trim).filter(|id| !id.is_empty()).map(str::to_owned).collect()
    };
    let update = UpdateGroup {
        name: body.name,
        description: body.description,
        add_volumes: ids(body.add_volumes),
        remove_volumes: ids(body.remove_volumes),
    };
    call.change(|draft| group::update(draft, &call.caller, &id, &update)).await?;
    Ok(NoContent(202))
}
