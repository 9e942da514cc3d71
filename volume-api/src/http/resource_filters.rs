//! `/resource_filters`: by what lists are filtered. Each says it itself, so this is what really holds.

use super::{Call, backends};
use crate::core::attachment::Attachment;
use crate::core::group::Group;
use crate::core::group_snapshot::GroupSnapshot;
use crate::core::listing::Listed;
use crate::core::message::Message;
use crate::core::volume_type::VolumeType;
use crate::core::{Fault, Snapshot, Volume};
use axum::Json;
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn routes() -> OpenApiRouter<()> {
    OpenApiRouter::new().routes(routes!(list))
}

const FILTERS: &[(&str, &[&str])] = &[
    ("volume", Volume::FILTERS),
    ("snapshot", Snapshot::FILTERS),
    ("attachment", Attachment::FILTERS),
    ("message", Message::FILTERS),
    ("group", Group::FILTERS),
    ("group_snapshot", GroupSnapshot::FILTERS),
    ("volume_type", VolumeType::FILTERS),
    ("pool", backends::FILTERS),
];

#[derive(Debug, Serialize, ToSchema)]
struct ResourceFilters {
    resource_filters: Vec<FiltersOfResource>,
}

#[derive(Debug, Serialize, ToSchema)]
struct FiltersOfResource {
    resource: &'static str,
    #[schema(value_type = Vec<String>)]
    filters: &'static [&'static str],
}

/// Lists the supported filters of all resources, or of the given `resource`.
#[utoipa::path(get, path = "/resource_filters", responses((status = 200, body = ResourceFilters)))]
async fn list(call: Call) -> Result<Json<ResourceFilters>, Fault> {
    call.since(33)?;
    let wanted = call.query.get("resource");
    let found = FILTERS.iter().filter(|(resource, _)| wanted.is_none_or(|wanted| wanted == *resource));
    let resource_filters = found.map(|(resource, filters)| FiltersOfResource { resource, filters }).collect();
    Ok(Json(ResourceFilters { resource_filters }))
}
