//! `/group_types/{id}/group_specs`.

use super::SINCE;
use crate::core::Fault;
use crate::core::group_type::{self, GroupType};
use crate::http::{Body, Call, NoContent};
use axum::Json;
use axum::extract::Path;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn routes() -> OpenApiRouter<()> {
    OpenApiRouter::new().routes(routes!(list, create)).routes(routes!(show, update, delete))
}

#[derive(Debug, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct GroupSpecs {
    group_specs: BTreeMap<String, Option<String>>,
}

/// Lists the group specs of a group type.
#[utoipa::path(get, path = "/group_types/{id}/group_specs", params(("id" = String, Path)), responses((status = 200, body = GroupSpecs)))]
async fn list(call: Call, Path(id): Path<String>) -> Result<Json<GroupSpecs>, Fault> {
    call.since(SINCE)?;
    call.caller.must_see_all("group:group_types_specs:get_all")?;
    let found = call.read(|state| state.find::<GroupType>(&id).cloned()).await?;
    Ok(Json(GroupSpecs { group_specs: found.specs.clone() }))
}

/// Adds group specs, or replaces them.
#[utoipa::path(post, path = "/group_types/{id}/group_specs", params(("id" = String, Path)), request_body = GroupSpecs, responses((status = 202, body = GroupSpecs)))]
async fn create(
    call: Call,
    Path(id): Path<String>,
    Body(body): Body<GroupSpecs>,
) -> Result<(StatusCode, Json<GroupSpecs>), Fault> {
    call.since(SINCE)?;
    call.caller.must_be_admin("group:group_types_specs:create")?;
    call.change(|draft| group_type::set_specs(draft, &id, &body.group_specs)).await?;
    Ok((StatusCode::ACCEPTED, Json(body)))
}

/// Shows a group spec.
#[utoipa::path(get, path = "/group_types/{id}/group_specs/{key}", params(("id" = String, Path), ("key" = String, Path)), responses((status = 200, body = BTreeMap<String, Option<String>>)))]
async fn show(
    call: Call,
    Path((id, key)): Path<(String, String)>,
) -> Result<Json<BTreeMap<String, Option<String>>>, Fault> {
    call.since(SINCE)?;
    call.caller.must_see_all("group:group_types_specs:get")?;
    let found = call.read(|state| state.find::<GroupType>(&id).cloned()).await?;
    let value = found.specs.get(&key).ok_or_else(|| group_type::no_such_spec(&id, &key))?;
    Ok(Json(BTreeMap::from([(key, value.clone())])))
}

/// Updates a group spec. The body must contain only that spec.
#[utoipa::path(put, path = "/group_types/{id}/group_specs/{key}", params(("id" = String, Path), ("key" = String, Path)), request_body = BTreeMap<String, Option<String>>, responses((status = 200, body = BTreeMap<String, Option<String>>)))]
async fn update(
    call: Call,
    Path((id, key)): Path<(String, String)>,
    Body(body): Body<BTreeMap<String, Option<String>>>,
) -> Result<Json<BTreeMap<String, Option<String>>>, Fault> {
    call.since(SINCE)?;
    call.caller.must_be_admin("group:group_types_specs:update")?;
    if body.len() != 1 || !body.contains_key(&key) {
        return Err(Fault::bad_request("Request body and URI mismatch"));
    }
    call.change(|draft| group_type::set_specs(draft, &id, &body)).await?;
    Ok(Json(body))
}

/// Deletes a group spec.
#[utoipa::path(delete, path = "/group_types/{id}/group_specs/{key}", params(("id" = String, Path), ("key" = String, Path)), responses((status = 202)))]
async fn delete(call: Call, Path((id, key)): Path<(String, String)>) -> Result<NoContent, Fault> {
    call.since(SINCE)?;
    call.caller.must_be_admin("group:group_types_specs:delete")?;
    call.change(|draft| group_type::unset_spec(draft, &id, &key)).await?;
    Ok(NoContent(202))
}
