//! `/group_types`, and their group specs.

mod specs;

use super::fields::Flag;
use super::{Body, Call, NoContent};
use crate::core::Fault;
use crate::core::group_type::{self, CreateGroupType, GroupType};
use crate::core::listing::{Query, is_true};
use crate::core::named_type::{self, UpdateType};
use axum::Json;
use axum::extract::Path;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use uuid::Uuid;

pub(super) fn routes() -> OpenApiRouter<()> {
    let types = OpenApiRouter::new().routes(routes!(list, create)).routes(routes!(show, update, delete));
    types.merge(specs::routes())
}

#[derive(Debug, Serialize, ToSchema)]
struct GroupTypeViews {
    group_types: Vec<GroupTypeView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Object>>)]
    group_type_links: Option<Value>,
}

#[derive(Debug, Serialize, ToSchema)]
struct WrappedGroupType {
    group_type: GroupTypeView,
}

#[derive(Debug, Serialize, ToSchema)]
struct GroupTypeView {
    id: String,
    name: String,
    description: Option<String>,
    is_public: bool,
    /// Shown only to administrators.
    #[serde(skip_serializing_if = "Option::is_none")]
    group_specs: Option<BTreeMap<String, Option<String>>>,
}

impl GroupTypeView {
    fn new(group_type: &GroupType, call: &Call) -> GroupTypeView {
        GroupTypeView {
            id: group_type.id.clone(),
            name: group_type.name.clone(),
            description: group_type.description.clone(),
            is_public: group_type.is_public,
            group_specs: call.caller.sees_all().then(|| group_type.specs.clone()),
        }
    }
}

/// From 3.11 on.
const SINCE: u16 = 11;

/// Lists the group types that the caller may use.
#[utoipa::path(get, path = "/group_types", responses((status = 200, body = GroupTypeViews)))]
async fn list(call: Call) -> Result<Json<GroupTypeViews>, Fault> {
    call.since(SINCE)?;
    call.caller.must_be_reader("group:access_group_types_specs")?;
    // Only administrators can ask for others than public ones: `none` is both.
    let wanted = match call.query.get("is_public").filter(|_| call.caller.sees_all()) {
        Some(text) if text.eq_ignore_ascii_case("none") => None,
        Some(text) => Some(is_true(text)),
        None => Some(true),
    };
    let pages = ["limit", "marker", "offset", "sort", "sort_key", "sort_dir"];
    let query = Query(call.query.0.iter().filter(|(key, _)| pages.contains(&key.as_str())).cloned().collect());
    let page = call.read(|state| {
        let rows = state.all::<GroupType>().filter(|found| wanted.is_none_or(|wanted| found.is_public == wanted));
        call.page_of(rows.cloned().collect(), &query)
    });
    let page = page.await?;
    let group_types = page.rows.iter().map(|group_type| GroupTypeView::new(group_type, &call)).collect();
    Ok(Json(GroupTypeViews { group_types, group_type_links: call.next(&page) }))
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CreateGroupTypeRequest {
    group_type: CreateGroupTypeBody,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CreateGroupTypeBody {
    name: String,
    description: Option<String>,
    is_public: Option<Flag>,
    group_specs: Option<BTreeMap<String, Option<String>>>,
}

/// Creates a group type.
#[utoipa::path(post, path = "/group_types", request_body = CreateGroupTypeRequest, responses((status = 202, body = WrappedGroupType)))]
async fn create(
    call: Call,
    Body(body): Body<CreateGroupTypeRequest>,
) -> Result<(StatusCode, Json<WrappedGroupType>), Fault> {
    call.since(SINCE)?;
    call.caller.must_be_admin("group:group_types:create")?;
    let body = body.group_type;
    let request = CreateGroupType {
        name: body.name.trim().to_owned(),
        description: body.description,
        is_public: body.is_public.is_none_or(|flag| flag.0),
        specs: body.group_specs.unwrap_or_default(),
    };
    let id = Uuid::new_v4();
    let made = call.change(|draft| group_type::create(draft, id, &request)).await?.value;
    Ok((StatusCode::ACCEPTED, Json(WrappedGroupType { group_type: GroupTypeView::new(&made, &call) })))
}

/// Shows a group type. There is no `default` group type.
#[utoipa::path(get, path = "/group_types/{id}", params(("id" = String, Path)), responses((status = 200, body = WrappedGroupType)))]
async fn show(call: Call, Path(id): Path<String>) -> Result<Json<WrappedGroupType>, Fault> {
    call.since(SINCE)?;
    call.caller.must_be_reader("group:access_group_types_specs")?;
    if id == "default" {
        return Err(Fault::new(404, "Default group type can not be found."));
    }
    let found = call.read(|state| group_type::visible(state, &call.caller, &id).cloned()).await?;
    Ok(Json(WrappedGroupType { group_type: GroupTypeView::new(&found, &call) }))
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct UpdateGroupTypeRequest {
    group_type: UpdateGroupTypeBody,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct UpdateGroupTypeBody {
    name: Option<String>,
    description: Option<String>,
    is_public: Option<Flag>,
}

/// Updates a group type's name, description or visibility.
#[utoipa::path(put, path = "/group_types/{id}", params(("id" = String, Path)), request_body = UpdateGroupTypeRequest, responses((status = 200, body = WrappedGroupType)))]
async fn update(
    call: Call,
    Path(id): Path<String>,
    Body(body): Body<UpdateGroupTypeRequest>,
) -> Result<Json<WrappedGroupType>, Fault> {
    call.since(SINCE)?;
    call.caller.must_be_admin("group:group_types:update")?;
    let UpdateGroupTypeBody { name, description, is_public } = body.group_type;
    let update = UpdateType { name, description, is_public: is_public.map(|flag| flag.0) };
    let changed = call.change(|draft| named_type::update::<GroupType>(draft, &id, &update)).await?.value;
    Ok(Json(WrappedGroupType { group_type: GroupTypeView::new(&changed, &call) }))
}

/// Deletes a group type that is not in use.
#[utoipa::path(delete, path = "/group_types/{id}", params(("id" = String, Path)), responses((status = 202)))]
async fn delete(call: Call, Path(id): Path<String>) -> Result<NoContent, Fault> {
    call.since(SINCE)?;
    call.caller.must_be_admin("group:group_types:delete")?;
    call.change(|draft| group_type::delete(draft, &id)).await?;
    Ok(NoContent(202))
}
