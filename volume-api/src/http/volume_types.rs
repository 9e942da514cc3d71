//! `/types`.

mod access;
mod encryption;
mod extra_specs;
mod view;

use super::fields::Flag;
use super::{Body, Call, NoContent};
use crate::core::listing::{self, Query};
use crate::core::named_type::{self, UpdateType};
use crate::core::volume_type::{self, CreateType, Specs, VolumeType};
use crate::core::{Fault, Microversion};
use axum::Json;
use axum::extract::Path;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use uuid::Uuid;
use view::{TypeView, TypeViews, WrappedType};

pub(super) fn routes() -> OpenApiRouter<()> {
    OpenApiRouter::new()
        .routes(routes!(list, create))
        .routes(routes!(show, update, delete))
        .routes(routes!(access::act))
        .routes(routes!(access::list))
        .routes(routes!(extra_specs::list, extra_specs::create))
        .routes(routes!(extra_specs::show, extra_specs::update, extra_specs::delete))
        .routes(routes!(encryption::show, encryption::create))
        .routes(routes!(encryption::show_item, encryption::update, encryption::delete))
}

/// Lists the volume types that the project may use. Administrators can pass `is_public=false` for private types or
/// `is_public=none` for all.
#[utoipa::path(get, path = "/types", responses((status = 200, body = TypeViews)))]
async fn list(call: Call) -> Result<Json<TypeViews>, Fault> {
    call.caller.must_be_reader("volume_extension:type_get_all")?;
    let is_public = is_public(&call)?;
    let (query, specs) = without_specs(&call)?;
    let page = call.read(|state| {
        let is_listed = |volume_type: &&Arc<VolumeType>| {
            let is_own = volume_type.projects.contains(&call.caller.project_id);
            let is_asked = match is_public {
                None => true,
                Some(true) => volume_type.is_public || is_own,
                Some(false) => !volume_type.is_public,
            };
            is_asked && specs.iter().all(|(key, value)| has_spec(volume_type, key, value))
        };
        call.page_of(state.all::<VolumeType>().filter(is_listed).cloned().collect(), &query)
    });
    let page = page.await?;
    Ok(Json(TypeViews {
        volume_types: page.rows.iter().map(|volume_type| TypeView::whole(volume_type, &call)).collect(),
        volume_type_links: call.next(&page),
    }))
}

/// `None`: public and private ones.
fn is_public(call: &Call) -> Result<Option<bool>, Fault> {
    let asked = call.query.get("is_public").filter(|_| call.caller.sees_all());
    let Some(asked) = asked else { return Ok(Some(true)) };
    match listing::parse_flag(asked.trim()) {
        None if !asked.trim().eq_ignore_ascii_case("none") => {
            Err(Fault::bad_request(format!("Invalid is_public filter [{asked:.100}]")))
        }
        flag => Ok(flag),
    }
}

/// `extra_specs={'key': 'value'}` filters from 3.52, and for administrators always.
fn without_specs(call: &Call) -> Result<(Query, Vec<(String, String)>), Fault> {
    let counts = call.caller.sees_all() || call.version >= Microversion(52);
    let specs = call.query.get("extra_specs").filter(|_| counts).map_or(Ok(Vec::new()), listing::pairs)?;
    Ok((call.query.without(&["extra_specs"]), specs))
}

fn has_spec(volume_type: &VolumeType, key: &str, value: &str) -> bool {
    match key {
        // A list, of which one is asked for.
        "RESKEY:availability_zones" => volume_type.spec(key).is_some_and(|zones| zones.contains(value)),
        _ => volume_type.spec(key) == Some(value),
    }
}

/// Shows a volume type. The ID `default` selects the default type.
#[utoipa::path(get, path = "/types/{id}", params(("id" = String, Path)), responses((status = 200, body = WrappedType)))]
async fn show(call: Call, Path(id): Path<String>) -> Result<Json<WrappedType>, Fault> {
    call.caller.must_be_reader("volume_extension:type_get")?;
    let found = call.read(|state| match id.as_str() {
        "default" => volume_type::default_of(state, &call.caller.project_id).cloned(),
        id => volume_type::visible(state, &call.caller, id).cloned(),
    });
    Ok(Json(WrappedType { volume_type: TypeView::whole(&*found.await?, &call) }))
}

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = VolumeTypeCreate)]
#[serde(deny_unknown_fields)]
struct Create {
    volume_type: CreateBody,
}

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = VolumeTypeCreateBody)]
#[serde(deny_unknown_fields)]
struct CreateBody {
    name: String,
    description: Option<String>,
    #[serde(default)]
    extra_specs: Specs,
    #[serde(rename = "os-volume-type-access:is_public")]
    is_public: Option<Flag>,
}

/// Creates a volume type.
#[utoipa::path(post, path = "/types", request_body = Create, responses((status = 200, body = WrappedType)))]
async fn create(call: Call, Body(body): Body<Create>) -> Result<Json<WrappedType>, Fault> {
    call.caller.must_be_admin("volume_extension:type_create")?;
    let body = body.volume_type;
    let request = CreateType {
        name: body.name,
        description: body.description,
        is_public: body.is_public.is_none_or(|flag| flag.0),
        extra_specs: body.extra_specs,
    };
    let id = Uuid::new_v4();
    let made = call.change(|draft| volume_type::create(draft, id, &request)).await?.value;
    Ok(Json(WrappedType { volume_type: TypeView::made(&made) }))
}

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = VolumeTypeUpdate)]
#[serde(deny_unknown_fields)]
struct Update {
    volume_type: UpdateBody,
}

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = VolumeTypeUpdateBody)]
#[serde(deny_unknown_fields)]
struct UpdateBody {
    name: Option<String>,
    description: Option<String>,
    is_public: Option<Flag>,
}

/// Updates a volume type's name, description or visibility.
#[utoipa::path(put, path = "/types/{id}", params(("id" = String, Path)), request_body = Update, responses((status = 200, body = WrappedType)))]
async fn update(call: Call, Path(id): Path<String>, Body(body): Body<Update>) -> Result<Json<WrappedType>, Fault> {
    call.caller.must_be_admin("volume_extension:type_update")?;
    let UpdateBody { name, description, is_public } = body.volume_type;
    let update = UpdateType { name, description, is_public: is_public.map(|flag| flag.0) };
    let changed = call.change(|draft| named_type::update::<VolumeType>(draft, &id, &update)).await?.value;
    Ok(Json(WrappedType { volume_type: TypeView::changed(&changed) }))
}

/// Deletes a volume type that is not in use.
#[utoipa::path(delete, path = "/types/{id}", params(("id" = String, Path)), responses((status = 202)))]
async fn delete(call: Call, Path(id): Path<String>) -> Result<NoContent, Fault> {
    call.caller.must_be_admin("volume_extension:type_delete")?;
    call.change(|draft| volume_type::delete(draft, &id)).await?;
    Ok(NoContent(202))
}
