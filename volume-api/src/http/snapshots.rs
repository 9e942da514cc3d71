//! `/snapshots`.

mod action;
pub(super) mod view;

use super::fields::Flag;
use super::{Body, Call, NoContent};
use crate::core::message::{self, Action, Detail, Subject, To};
use crate::core::metadata::{self, UpdateFields};
use crate::core::snapshot::{self, CreateSnapshot, Snapshot, Taken};
use crate::core::{Fault, Microversion, State, Volume, listing};
use crate::service::ChangeError;
use axum::Json;
use axum::extract::Path;
use axum::http::StatusCode;
use serde::Deserialize;
use std::collections::BTreeMap;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use uuid::Uuid;
use view::{SnapshotView, SnapshotViews, Summaries, Summary, WrappedSnapshot, WrappedSummary};

pub(super) fn routes() -> OpenApiRouter<()> {
    OpenApiRouter::new()
        .routes(routes!(list, create))
        .routes(routes!(detail))
        .routes(routes!(show, update, delete))
        .routes(routes!(action::act))
        .merge(super::metadata::snapshot_routes())
}

/// Lists the project's snapshots.
#[utoipa::path(get, path = "/snapshots", responses((status = 200, body = Summaries)))]
async fn list(call: Call) -> Result<Json<Summaries>, Fault> {
    call.caller.must_be_reader("volume:get_all_snapshots")?;
    let page = call.read(|state| page(state, &call)).await?;
    let snapshots = page.rows.iter().map(|snapshot| Summary::new(snapshot)).collect();
    Ok(Json(Summaries { snapshots, snapshots_links: call.next(&page), count: call.count(&page) }))
}

/// Lists the project's snapshots with details.
#[utoipa::path(get, path = "/snapshots/detail", responses((status = 200, body = SnapshotViews)))]
async fn detail(call: Call) -> Result<Json<SnapshotViews>, Fault> {
    call.caller.must_be_reader("volume:get_all_snapshots")?;
    let page = call.read(|state| page(state, &call)).await?;
    let snapshots = page.rows.iter().map(|snapshot| SnapshotView::new(snapshot, &call)).collect();
    Ok(Json(SnapshotViews { snapshots, snapshots_links: call.next(&page), count: call.count(&page) }))
}

fn page(state: &State, call: &Call) -> Result<listing::Page<Snapshot>, Fault> {
    let Some(zone) = call.query.get("availability_zone") else { return call.page(state) };
    let mut rows = call.listed::<Snapshot>(state);
    rows.retain(|it| state.get::<Volume>(&it.volume_id).is_some_and(|volume| volume.availability_zone == zone));
    call.page_of(rows, &call.query.without(&["availability_zone"]))
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = SnapshotCreate)]
struct Create {
    snapshot: CreateBody,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = SnapshotCreateBody)]
struct CreateBody {
    #[serde(default, deserialize_with = "super::body::present")]
    #[schema(value_type = String, format = "uuid")]
    volume_id: Option<Option<Uuid>>,
    name: Option<String>,
    display_name: Option<String>,
    description: Option<String>,
    /// Allows a snapshot of a volume that is in use. Not needed since microversion 3.66.
    force: Option<Flag>,
    metadata: Option<BTreeMap<String, String>>,
}

/// Creates a snapshot. Its status is `creating` in the response; poll until it is `available`.
#[utoipa::path(post, path = "/snapshots", request_body = Create, responses((status = 202, body = WrappedSummary)))]
async fn create(call: Call, Body(body): Body<Create>) -> Result<(StatusCode, Json<WrappedSummary>), Fault> {
    call.caller.must_be_member("volume:create_snapshot")?;
    let body = body.snapshot;
    let needs_no_force = call.version >= Microversion(66);
    let force = body.force.map(|force| force.0);
    if needs_no_force && force == Some(false) {
        return Err(Fault::bad_request("Invalid input: force cannot be false in microversion 3.66 or later."));
    }
    // Null is the id of nothing that there is.
    let volume_id =
        body.volume_id.ok_or_else(|| Fault::bad_request("Invalid input: 'volume_id' is a required property."))?;
    let request = CreateSnapshot {
        volume_id: volume_id.map_or(String::new(), |id| id.to_string()),
        name: body.name.or(body.display_name),
        description: body.description,
        metadata: body.metadata.unwrap_or_default(),
        while_in_use: needs_no_force || force == Some(true),
    };
    let id = Uuid::new_v4();
    let made = match call.change(|draft| snapshot::create(draft, &call.caller, id, &request, Taken::Now)).await {
        Err(ChangeError::Refused(refusal)) => {
            tracing::warn!(snapshot = %id, volume = request.volume_id, %refusal, "the cluster refused to create a snapshot");
            let refused = call.change(|draft| {
                let snapshot = snapshot::create(draft, &call.caller, id, &request, Taken::Refused)?;
                let to = To { project: &snapshot.project_id, request: &call.request_id };
                let event = (Action::CREATE_SNAPSHOT, Detail::SNAPSHOT_FAILED);
                message::add(draft, id, to, event, (Subject::Snapshot, &snapshot.id));
                Ok(snapshot)
            });
            refused.await?
        }
        made => made?,
    };
    let snapshot = Snapshot { status: snapshot::Status::Creating, ..made.value };
    Ok((StatusCode::ACCEPTED, Json(WrappedSummary { snapshot: Summary::new(&snapshot) })))
}

/// Shows a snapshot.
#[utoipa::path(get, path = "/snapshots/{id}", params(("id" = String, Path)), responses((status = 200, body = WrappedSnapshot)))]
async fn show(call: Call, Path(id): Path<String>) -> Result<Json<WrappedSnapshot>, Fault> {
    call.caller.must_be_reader("volume:get_snapshot")?;
    let snapshot = call.read(|state| state.visible::<Snapshot>(&call.caller, &id).cloned()).await?;
    Ok(Json(WrappedSnapshot { snapshot: SnapshotView::new(&snapshot, &call) }))
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = SnapshotUpdate)]
struct Update {
    snapshot: UpdateBody,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = SnapshotUpdateBody)]
struct UpdateBody {
    #[serde(default, deserialize_with = "super::body::present")]
    name: Option<Option<String>>,
    #[serde(default, deserialize_with = "super::body::present")]
    display_name: Option<Option<String>>,
    #[serde(default, deserialize_with = "super::body::present")]
    description: Option<Option<String>>,
    #[serde(default, deserialize_with = "super::body::present")]
    display_description: Option<Option<String>>,
}

/// Updates a snapshot's name or description.
#[utoipa::path(put, path = "/snapshots/{id}", params(("id" = String, Path)), request_body = Update, responses((status = 200, body = WrappedSummary)))]
async fn update(call: Call, Path(id): Path<String>, Body(body): Body<Update>) -> Result<Json<WrappedSummary>, Fault> {
    call.caller.must_be_member("volume:update_snapshot")?;
    let body = body.snapshot;
    let update = UpdateFields {
        name: body.name.or(body.display_name),
        description: body.description.or(body.display_description),
        metadata: None,
    };
    if update == UpdateFields::default() {
        return Err(Fault::bad_request("Invalid input: name or description is required."));
    }
    let snapshot = call.change(|draft| metadata::update::<Snapshot>(draft, &call.caller, &id, &update)).await?.value;
    Ok(Json(WrappedSummary { snapshot: Summary::new(&snapshot) }))
}

/// Deletes a snapshot. Volumes that were created from it are not affected.
#[utoipa::path(delete, path = "/snapshots/{id}", params(("id" = String, Path)), responses((status = 202)))]
async fn delete(call: Call, Path(id): Path<String>) -> Result<NoContent, Fault> {
    call.caller.must_be_member("volume:delete_snapshot")?;
    remove(&call, &id, false).await
}

async fn remove(call: &Call, id: &str, force: bool) -> Result<NoContent, Fault> {
    call.take_away(|draft, there| snapshot::delete(draft, &call.caller, id, force, there)).await?;
    Ok(NoContent(202))
}
