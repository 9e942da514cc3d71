//! `/default-types`: the types of volumes that projects make without one.

use super::{Body, Call, NoContent};
use crate::core::Fault;
use crate::core::volume_type::{self, DefaultType};
use axum::Json;
use axum::extract::Path;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn routes() -> OpenApiRouter<()> {
    OpenApiRouter::new().routes(routes!(list)).routes(routes!(show, set, unset))
}

#[derive(Debug, Serialize, ToSchema)]
struct DefaultTypeView {
    project_id: String,
    volume_type_id: String,
}

impl DefaultTypeView {
    fn new(default: &DefaultType) -> DefaultTypeView {
        DefaultTypeView { project_id: default.project_id.clone(), volume_type_id: default.volume_type_id.clone() }
    }
}

#[derive(Debug, Serialize, ToSchema)]
struct DefaultTypeViews {
    default_types: Vec<DefaultTypeView>,
}

#[derive(Debug, Serialize, ToSchema)]
struct WrappedDefaultType {
    default_type: DefaultTypeView,
}

/// Lists the default volume types that are set for projects.
#[utoipa::path(get, path = "/default-types", responses((status = 200, body = DefaultTypeViews)))]
async fn list(call: Call) -> Result<Json<DefaultTypeViews>, Fault> {
    call.since(62)?;
    call.caller.must_see_all("volume_extension:default_get_all")?;
    let all = call.read(|state| Ok(state.all::<DefaultType>().map(|default| DefaultTypeView::new(default)).collect()));
    Ok(Json(DefaultTypeViews { default_types: all.await? }))
}

/// Shows a project's default volume type.
#[utoipa::path(get, path = "/default-types/{project_id}", params(("project_id" = String, Path)), responses((status = 200, body = WrappedDefaultType)))]
async fn show(call: Call, Path(project): Path<String>) -> Result<Json<WrappedDefaultType>, Fault> {
    call.since(62)?;
    call.caller.must_see_all("volume_extension:default_get")?;
    let found = call.read(|state| {
        let found = state.get::<DefaultType>(&project).map(|default| DefaultTypeView::new(default));
        found.ok_or_else(|| Fault::new(404, format!("Default type for project {project:.255} not found.")))
    });
    Ok(Json(WrappedDefaultType { default_type: found.await? }))
}

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = DefaultTypeSet)]
#[serde(deny_unknown_fields)]
struct Set {
    default_type: SetBody,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SetBody {
    /// The ID or name of the type.
    volume_type: String,
}

/// Sets a project's default volume type.
#[utoipa::path(put, path = "/default-types/{project_id}", params(("project_id" = String, Path)), request_body = Set, responses((status = 200, body = WrappedDefaultType)))]
async fn set(
    call: Call,
    Path(project): Path<String>,
    Body(body): Body<Set>,
) -> Result<Json<WrappedDefaultType>, Fault> {
    call.since(62)?;
    call.caller.must_be_admin("volume_extension:default_set_or_update")?;
    let asked = &body.default_type.volume_type;
    let set = call.change(|draft| volume_type::set_default(draft, &call.caller, &project, asked)).await?.value;
    Ok(Json(WrappedDefaultType { default_type: DefaultTypeView::new(&set) }))
}

/// Unsets a project's default volume type.
#[utoipa::path(delete, path = "/default-types/{project_id}", params(("project_id" = String, Path)), responses((status = 204)))]
async fn unset(call: Call, Path(project): Path<String>) -> Result<NoContent, Fault> {
    call.since(62)?;
    call.caller.must_be_admin("volume_extension:default_unset")?;
    call.change(|draft| {
        volume_type::unset_default(draft, &project);
        Ok(())
    })
    .await?;
    Ok(NoContent(204))
}
