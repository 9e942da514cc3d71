//! `/types/{type_id}/extra_specs`.

use crate::core::Fault;
use crate::core::volume_type::{self, Specs};
use crate::http::{Body, Call, NoContent};
use axum::Json;
use axum::extract::Path;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ExtraSpecs {
    extra_specs: Specs,
}

async fn specs(call: &Call, type_id: &str) -> Result<Specs, Fault> {
    call.read(|state| Ok(volume_type::visible(state, &call.caller, type_id)?.specs_for(call.caller.sees_all()))).await
}

/// Lists the extra specs of a volume type. Non-administrators see only the user-visible specs.
#[utoipa::path(get, path = "/types/{type_id}/extra_specs", params(("type_id" = String, Path)), responses((status = 200, body = ExtraSpecs)))]
pub(super) async fn list(call: Call, Path(type_id): Path<String>) -> Result<Json<ExtraSpecs>, Fault> {
    call.caller.must_be_reader("volume_extension:types_extra_specs:index")?;
    Ok(Json(ExtraSpecs { extra_specs: specs(&call, &type_id).await? }))
}

/// Adds or updates extra specs of a volume type that is not in use.
#[utoipa::path(post, path = "/types/{type_id}/extra_specs", params(("type_id" = String, Path)), request_body = ExtraSpecs, responses((status = 200, body = ExtraSpecs)))]
pub(super) async fn create(
    call: Call,
    Path(type_id): Path<String>,
    Body(body): Body<ExtraSpecs>,
) -> Result<Json<ExtraSpecs>, Fault> {
    call.caller.must_be_admin("volume_extension:types_extra_specs:create")?;
    call.change(|draft| volume_type::set_specs(draft, &type_id, &body.extra_specs)).await?;
    Ok(Json(body))
}

/// Shows an extra spec.
#[utoipa::path(get, path = "/types/{type_id}/extra_specs/{key}", params(("type_id" = String, Path), ("key" = String, Path)), responses((status = 200, body = Specs)))]
pub(super) async fn show(call: Call, Path((type_id, key)): Path<(String, String)>) -> Result<Json<Specs>, Fault> {
    call.caller.must_be_reader("volume_extension:types_extra_specs:show")?;
    let found = specs(&call, &type_id).await?.remove_entry(&key);
    let found = found.ok_or_else(|| volume_type::no_such_spec(&type_id, &key))?;
    Ok(Json(Specs::from([found])))
}

/// Updates an extra spec. The body must contain only that spec.
#[utoipa::path(put, path = "/types/{type_id}/extra_specs/{key}", params(("type_id" = String, Path), ("key" = String, Path)), request_body = Specs, responses((status = 200, body = Specs)))]
pub(super) async fn update(
    call: Call,
    Path((type_id, key)): Path<(String, String)>,
    Body(body): Body<Specs>,
) -> Result<Json<Specs>, Fault> {
    call.caller.must_be_admin("volume_extension:types_extra_specs:update")?;
    if body.len() != 1 {
        return Err(Fault::bad_request("Invalid input: the body must contain exactly one extra spec."));
    }
    if !body.contains_key(&key) {
        return Err(Fault::bad_request("Request body and URI mismatch"));
    }
    call.change(|draft| volume_type::set_specs(draft, &type_id, &body)).await?;
    Ok(Json(body))
}

/// Deletes an extra spec.
#[utoipa::path(delete, path = "/types/{type_id}/extra_specs/{key}", params(("type_id" = String, Path), ("key" = String, Path)), responses((status = 202)))]
pub(super) async fn delete(call: Call, Path((type_id, key)): Path<(String, String)>) -> Result<NoContent, Fault> {
    call.caller.must_be_admin("volume_extension:types_extra_specs:delete")?;
    call.change(|draft| volume_type::unset_spec(draft, &type_id, &key)).await?;
    Ok(NoContent(202))
}
