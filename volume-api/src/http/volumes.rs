//! `/volumes`.

mod action;
mod create;
mod delete;
mod image;
mod summary;
pub(super) mod view;

use super::{Body, Call, Written};
use crate::core::listing;
use crate::core::metadata::{self, UpdateFields};
use crate::core::volume::{self, Volume};
use crate::core::{Fault, State};
use axum::Json;
use axum::extract::Path;
use serde::Deserialize;
use std::collections::BTreeMap;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use view::{Summaries, Summary, VolumeView, VolumeViews, WrappedVolume};

pub(super) fn routes() -> OpenApiRouter<()> {
    OpenApiRouter::new()
        .routes(routes!(list, create::create))
        .routes(routes!(detail))
        .routes(routes!(show, update, delete::delete))
        .routes(routes!(action::act))
        .routes(routes!(summary::summary))
        .routes(routes!(summary::encryption))
        .routes(routes!(summary::encryption_item))
        .merge(super::metadata::volume_routes())
}

/// Lists the IDs and names of the project's volumes.
#[utoipa::path(get, path = "/volumes", responses((status = 200, body = Summaries)))]
async fn list(call: Call) -> Result<Json<Summaries>, Fault> {
    let list = call.read(|state| {
        let page = page(state, &call)?;
        let volumes = page.rows.iter().map(|volume| Summary::new(volume, &call)).collect();
        Ok(Summaries { volumes, volumes_links: call.next(&page), count: call.count(&page) })
    });
    list.await.map(Json)
}

/// Lists the project's volumes with details.
#[utoipa::path(get, path = "/volumes/detail", responses((status = 200, body = VolumeViews)))]
async fn detail(call: Call) -> Result<Written, Fault> {
    let list = call.read(|state| {
        let page = page(state, &call)?;
        let volumes = page.rows.iter().map(|volume| VolumeView::new(state, volume, &call)).collect();
        Ok(Written::new(&VolumeViews { volumes, volumes_links: call.next(&page), count: call.count(&page) }))
    });
    list.await
}

fn page(state: &State, call: &Call) -> Result<listing::Page<Volume>, Fault> {
    call.caller.must_be_reader("volume:get_all")?;
    // Where a volume is, only those are told who see all.
    let Some(host) = call.query.get("host").filter(|_| call.caller.sees_all()) else { return call.page(state) };
    let mut rows = call.listed::<Volume>(state);
    rows.retain(|volume| is_on(volume, host));
    call.page_of(rows, &call.query.without(&["host"]))
}

/// `host`: `ashlar@POOL#POOL`, or the part of it before `#` or `@`.
fn is_on(volume: &Volume, host: &str) -> bool {
    let Some(own) = volume.host() else { return false };
    own.strip_prefix(host).is_some_and(|rest| rest.is_empty() || rest.starts_with(['@', '#']))
}

/// After a change, so by the state that has it.
pub(super) fn view(call: &Call, volume: &Volume) -> Written {
    call.look(|state| Written::new(&WrappedVolume { volume: VolumeView::new(state, volume, call) }.after_change()))
}

/// Shows a volume.
#[utoipa::path(get, path = "/volumes/{id}", params(("id" = String, Path)), responses((status = 200, body = WrappedVolume)))]
async fn show(call: Call, Path(id): Path<String>) -> Result<Written, Fault> {
    call.caller.must_be_reader("volume:get")?;
    let view = call.read(|state| {
        let volume = volume::visible(state, &call.caller, &id)?;
        Ok(Written::new(&WrappedVolume { volume: VolumeView::new(state, volume, &call) }))
    });
    view.await
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = VolumeUpdate)]
struct Update {
    volume: UpdateBody,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = VolumeUpdateBody)]
struct UpdateBody {
    #[serde(default, deserialize_with = "super::body::present")]
    name: Option<Option<String>>,
    #[serde(default, deserialize_with = "super::body::present")]
    display_name: Option<Option<String>>,
    #[serde(default, deserialize_with = "super::body::present")]
    description: Option<Option<String>>,
    #[serde(default, deserialize_with = "super::body::present")]
    display_description: Option<Option<String>>,
    metadata: Option<BTreeMap<String, String>>,
}

/// Updates a volume's name, description or metadata.
#[utoipa::path(put, path = "/volumes/{id}", params(("id" = String, Path)), request_body = Update, responses((status = 200, body = WrappedVolume)))]
async fn update(call: Call, Path(id): Path<String>, Body(body): Body<Update>) -> Result<Written, Fault> {
    call.caller.must_be_member("volume:update")?;
    let body = body.volume;
    let update = UpdateFields {
        name: body.name.or(body.display_name),
        description: body.description.or(body.display_description),
        metadata: body.metadata,
    };
    let volume = call.change(|draft| metadata::update::<Volume>(draft, &call.caller, &id, &update)).await?.value;
    Ok(view(&call, &volume))
}
