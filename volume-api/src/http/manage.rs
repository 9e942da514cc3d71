//! `/os-volume-manage`, `/os-snapshot-manage` and, from 3.8 on, `/manageable_volumes`, `/manageable_snapshots`: what the cluster has and the API
//! doesn't know.

use super::action::read;
use super::call::since;
use super::fields::Flag;
use super::snapshots::view::{Summary, WrappedSummary};
use super::volumes::{self, view::WrappedVolume};
use super::{Body, Call, Written};
use crate::core::manage::{self, Described, ManageVolume, Manageable};
use crate::core::{Fault, volume};
use ashlar_types::Name;
use ashlar_types::control::{ControlRequest, SnapshotInfo, VolumeInfo};
use ashlar_types::source::Importing;
use ashlar_wire_control::FromReply;
use axum::Json;
use axum::http::StatusCode;
use axum::middleware::from_fn_with_state;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use uuid::Uuid;

pub(super) fn routes() -> OpenApiRouter<()> {
    let of_volumes = || OpenApiRouter::new().routes(routes!(volumes, manage_volume)).routes(routes!(volumes_detail));
    let of_snapshots =
        || OpenApiRouter::new().routes(routes!(snapshots, manage_snapshot)).routes(routes!(snapshots_detail));
    OpenApiRouter::new()
        .nest("/os-volume-manage", of_volumes())
        .nest("/os-snapshot-manage", of_snapshots())
        .nest("/manageable_volumes", of_volumes().route_layer(from_fn_with_state(8_u16, since)))
        .nest("/manageable_snapshots", of_snapshots().route_layer(from_fn_with_state(8_u16, since)))
}

/// `ashlar@POOL#POOL`, as volumes show it, or without the last part.
pub(super) fn pool_of_host(host: &str) -> Option<Name> {
    let (service, backend) = host.split_once('@')?;
    let (backend, pool) = backend.split_once('#').unwrap_or((backend, backend));
    (service == "ashlar" && backend == pool).then(|| Name::new(pool).ok())?
}

fn pool(host: Option<&str>) -> Result<Name, Fault> {
    let host = host.ok_or_else(|| Fault::bad_request("Invalid input: host or cluster is missing."))?;
    pool_of_host(host)
        .ok_or_else(|| Fault::bad_request(format!("Invalid host: No available service named '{host:.255}'")))
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Reference {
    /// The name in the cluster.
    #[serde(rename = "source-name")]
    name: String,
}

#[derive(Debug, Serialize, ToSchema)]
struct ManageableVolumes {
    #[serde(rename = "manageable-volumes")]
    rows: Vec<ManageableRow>,
}

#[derive(Debug, Serialize, ToSchema)]
struct ManageableSnapshots {
    #[serde(rename = "manageable-snapshots")]
    rows: Vec<ManageableRow>,
}

#[derive(Debug, Serialize, ToSchema)]
struct ManageableRow {
    reference: Reference,
    /// The size in GiB.
    size: u64,
    safe_to_manage: bool,
    /// The volume of a snapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    source_reference: Option<Reference>,
    /// The reason why the resource cannot be managed. Present only in detailed lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason_not_safe: Option<Option<&'static str>>,
    /// The resource's ID, if the API already manages it. Present only in detailed lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    cinder_id: Option<Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    extra_info: Option<Option<String>>,
}

fn rows(call: &Call, all: Vec<Manageable>, with_detail: bool) -> Result<Vec<ManageableRow>, Fault> {
    let mut query = call.query.clone();
    if ["sort", "sort_key"].into_iter().all(|key| query.get(key).is_none()) {
        query.0.push(("sort_key".to_owned(), "reference".to_owned()));
    }
    // They say which pool is meant, and are no filters here.
    let page = call.page_of(all.into_iter().map(Arc::new).collect(), &query.without(&["host", "cluster"]))?;
    let row = |found: &Arc<Manageable>| ManageableRow {
        reference: Reference { name: found.name.clone() },
        size: found.size,
        safe_to_manage: found.obstacle.is_none(),
        source_reference: found.volume_name.clone().map(|name| Reference { name }),
        reason_not_safe: with_detail.then_some(found.obstacle),
        cinder_id: with_detail.then(|| found.id.clone()),
        extra_info: with_detail.then_some(None),
    };
    Ok(page.rows.iter().map(row).collect())
}

async fn ask<T: FromReply>(call: &Call, request: ControlRequest) -> Result<T, Fault> {
    call.api.service.cluster().call(request).await.map_err(|error| match error {
        ashlar_wire_control::ControlClientError::Refused(refusal) => refusal.into(),
        error => Fault::unavailable(error.to_string()),
    })
}

async fn imports(call: &Call) -> Result<Vec<Importing>, Fault> {
    ashlar_ops::imports::list(call.api.service.cluster()).await.map_err(|error| Fault::unavailable(error.to_string()))
}

async fn list_volumes(call: &Call, with_detail: bool) -> Result<ManageableVolumes, Fault> {
    call.caller.must_see_all("volume_extension:list_manageable")?;
    let pool = pool(call.query.get("host"))?;
    let infos: Vec<VolumeInfo> = ask(call, ControlRequest::VolumeList).await?;
    call.api.service.refresh_mirrors().await?;
    let imports = imports(call).await?;
    let all = call.read(|state| Ok(manage::volumes(state, &infos, &imports, &pool))).await?;
    Ok(ManageableVolumes { rows: rows(call, all, with_detail)? })
}

async fn list_snapshots(call: &Call, with_detail: bool) -> Result<ManageableSnapshots, Fault> {
    call.caller.must_see_all("snapshot_extension:list_manageable")?;
    let pool = pool(call.query.get("host"))?;
    let infos: Vec<SnapshotInfo> = ask(call, ControlRequest::SnapshotList { volume: None }).await?;
    call.api.service.refresh_mirrors().await?;
    let all = call.read(|state| Ok(manage::snapshots(state, &infos, &pool))).await?;
    Ok(ManageableSnapshots { rows: rows(call, all, with_detail)? })
}

/// Lists the volumes of a pool and whether each can be managed.
#[utoipa::path(get, path = "/", params(("host" = String, Query)), responses((status = 200, body = ManageableVolumes)))]
async fn volumes(call: Call) -> Result<Json<ManageableVolumes>, Fault> {
    list_volumes(&call, false).await.map(Json)
}

/// Lists the volumes of a pool, with the reason for each that cannot be managed.
#[utoipa::path(get, path = "/detail", params(("host" = String, Query)), responses((status = 200, body = ManageableVolumes)))]
async fn volumes_detail(call: Call) -> Result<Json<ManageableVolumes>, Fault> {
    list_volumes(&call, true).await.map(Json)
}

/// Lists the snapshots of a pool and whether each can be managed.
#[utoipa::path(get, path = "/", params(("host" = String, Query)), responses((status = 200, body = ManageableSnapshots)))]
async fn snapshots(call: Call) -> Result<Json<ManageableSnapshots>, Fault> {
    list_snapshots(&call, false).await.map(Json)
}

/// Lists the snapshots of a pool, with the reason for each that cannot be managed.
#[utoipa::path(get, path = "/detail", params(("host" = String, Query)), responses((status = 200, body = ManageableSnapshots)))]
async fn snapshots_detail(call: Call) -> Result<Json<ManageableSnapshots>, Fault> {
    list_snapshots(&call, true).await.map(Json)
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = ManageVolume)]
struct ManageVolumeBody {
    volume: ManagedVolume,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ManagedVolume {
    /// `ashlar@POOL#POOL`
    host: Option<String>,
    // Read only once it is known who asks: until then Cinder takes any object, too.
    #[serde(rename = "ref")]
    #[schema(value_type = Reference)]
    reference: Value,
    name: Option<String>,
    description: Option<String>,
    /// The ID or name of the type.
    volume_type: Option<String>,
    availability_zone: Option<String>,
    bootable: Option<Flag>,
    metadata: Option<BTreeMap<String, String>>,
}

fn name(reference: Value) -> Result<Name, Fault> {
    let Reference { name } = read(reference)?;
    Name::new(&name).map_err(|error| Fault::bad_request(format!("Invalid input: {error}.")))
}

/// Brings a volume of the cluster under the API's management.
#[utoipa::path(post, path = "/", request_body = ManageVolumeBody, responses((status = 202, body = WrappedVolume)))]
async fn manage_volume(call: Call, Body(body): Body<ManageVolumeBody>) -> Result<(StatusCode, Written), Fault> {
    call.caller.must_be_admin("volume_extension:volume_manage")?;
    let body = body.volume;
    let (pool, name) = (pool(body.host.as_deref())?, name(body.reference)?);
    let info: VolumeInfo = ask(&call, ControlRequest::VolumeShow { name }).await?;
    if info.pool_name != pool {
        return Err(Fault::bad_request(format!("Invalid input: the volume isn't in pool {pool}.")));
    }
    let request = ManageVolume {
        described: Described {
            name: body.name,
            description: body.description,
            metadata: body.metadata.unwrap_or_default(),
        },
        volume_type: body.volume_type,
        // Horizon sends an empty one where none was chosen.
        availability_zone: body.availability_zone.filter(|zone| !zone.is_empty()),
        is_bootable: body.bootable == Some(Flag(true)),
    };
    let (id, pools) = (Uuid::new_v4(), call.api.service.pools().await?);
    let imports = imports(&call).await?;
    let managed =
        call.change(|draft| manage::manage_volume(draft, &call.caller, id, &request, &info, &imports, &pools)).await?;
    let volume = volume::Volume { status: volume::Status::Creating, ..managed.value };
    Ok((StatusCode::ACCEPTED, volumes::view(&call, &volume)))
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = ManageSnapshot)]
struct ManageSnapshotBody {
    snapshot: ManagedSnapshot,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ManagedSnapshot {
    #[schema(value_type = String, format = "uuid")]
    volume_id: Uuid,
    #[serde(rename = "ref")]
    #[schema(value_type = Reference)]
    reference: Value,
    name: Option<String>,
    description: Option<String>,
    metadata: Option<BTreeMap<String, String>>,
}

/// Brings a snapshot of a managed volume under the API's management.
#[utoipa::path(post, path = "/", request_body = ManageSnapshotBody, responses((status = 202, body = WrappedSummary)))]
async fn manage_snapshot(
    call: Call,
    Body(body): Body<ManageSnapshotBody>,
) -> Result<(StatusCode, Json<WrappedSummary>), Fault> {
    call.caller.must_be_admin("snapshot_extension:snapshot_manage")?;
    let body = body.snapshot;
    let volume_id = body.volume_id.to_string();
    let name = name(body.reference)?;
    let volume = call.read(|state| volume::visible(state, &call.caller, &volume_id).cloned()).await?;
    let question = ControlRequest::SnapshotShow { volume: volume.cluster_name.clone(), name };
    let info: SnapshotInfo = ask(&call, question).await?;
    let request =
        Described { name: body.name, description: body.description, metadata: body.metadata.unwrap_or_default() };
    let id = Uuid::new_v4();
    let managed =
        call.change(|draft| manage::manage_snapshot(draft, &call.caller, id, &request, &volume_id, &info)).await?;
    Ok((StatusCode::ACCEPTED, Json(WrappedSummary { snapshot: Summary::new(&managed.value) })))
}
