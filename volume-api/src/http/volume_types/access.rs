//! Which projects may use a type that is not public.

use crate::core::Fault;
use crate::core::volume_type::{self, VolumeType};
use crate::http::{Body, Call, NoContent};
use axum::Json;
use axum::extract::Path;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct AccessViews {
    volume_type_access: Vec<AccessView>,
}

#[derive(Debug, Serialize, ToSchema)]
struct AccessView {
    volume_type_id: String,
    project_id: String,
}

/// Lists the projects that have access to a private volume type.
#[utoipa::path(get, path = "/types/{type_id}/os-volume-type-access", params(("type_id" = String, Path)), responses((status = 200, body = AccessViews)))]
pub(super) async fn list(call: Call, Path(type_id): Path<String>) -> Result<Json<AccessViews>, Fault> {
    call.caller.must_see_all("volume_extension:volume_type_access:get_all_for_type")?;
    let found = call.read(|state| state.find::<VolumeType>(&type_id).cloned()).await?;
    if found.is_public {
        return Err(Fault::new(404, "Access list not available for public volume types."));
    }
    let view = |project: &String| AccessView { volume_type_id: type_id.clone(), project_id: project.clone() };
    Ok(Json(AccessViews { volume_type_access: found.projects.iter().map(view).collect() }))
}

#[derive(Debug, Deserialize, ToSchema)]
pub(super) enum Action {
    #[serde(rename = "addProjectAccess")]
    Add(Project),
    #[serde(rename = "removeProjectAccess")]
    Remove(Project),
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Project {
    project: String,
}

/// Grants or revokes a project's access to a private volume type.
#[utoipa::path(post, path = "/types/{id}/action", params(("id" = String, Path)), request_body = Action, responses((status = 202)))]
pub(super) async fn act(call: Call, Path(id): Path<String>, Body(action): Body<Action>) -> Result<NoContent, Fault> {
    let (rule, project) = match &action {
        Action::Add(project) => ("addProjectAccess", &project.project),
        Action::Remove(project) => ("removeProjectAccess", &project.project),
    };
    call.caller.must_be_admin(&format!("volume_extension:volume_type_access:{rule}"))?;
    if !(1..=255).contains(&project.chars().count()) {
        return Err(Fault::bad_request("Invalid input: project must have 1 to 255 characters."));
    }
    let changed = call.change(|draft| match &action {
        Action::Add(_) => volume_type::add_access(draft, &id, project),
        Action::Remove(_) => volume_type::remove_access(draft, &id, project),
    });
    changed.await?;
    Ok(NoContent(202))
}
