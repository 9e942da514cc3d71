//! Adding, replacing, adopting and removing disks through their hosts' agents.

use super::{apply, hosts, osds};
use crate::agent::{self, Action, DiskChange, DiskReport, DiskUsage, NewDisk};
use crate::error::{Error, ErrorCode, Result};
use crate::http::{Body, Call, Path};
use ashlar_health::placement;
use ashlar_ops::drain;
use ashlar_types::OsdId;
use ashlar_types::control::ControlRequest;
use ashlar_types::layout::OsdChange;
use ashlar_wire_control::if_found;
use axum::Json;
use axum::response::NoContent;
use serde::Deserialize;
use utoipa::ToSchema;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DiskAdoption {
    /// The disk's `id` from a scan.
    id: String,
    /// The OSDs that the administrator expects on it. A host's own report must not decide which OSDs it may take.
    osds: Vec<u32>,
}

/// Has either `disk` or `osd`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DiskReplacement {
    disk: Option<NewDisk>,
    /// An OSD of the same host, such as one that an interrupted replacement has created.
    osd: Option<u32>,
}

/// Asks a host's agent to list the disks.
#[utoipa::path(post, path = "/hosts/{name}/scan", responses((status = 200, body = DiskReport)))]
pub async fn scan_disks(call: Call, Path(name): Path<String>) -> Result<Json<DiskReport>> {
    hosts::find(&call, &name).await?;
    Ok(Json(agent::scan(&call.admin, &name).await?))
}

/// Formats a scanned disk as an OSD, and starts that.
#[utoipa::path(post, path = "/hosts/{name}/disks", request_body = NewDisk, responses((status = 200, body = DiskChange)))]
pub async fn add_disk(call: Call, Path(name): Path<String>, Body(disk): Body<NewDisk>) -> Result<Json<DiskChange>> {
    hosts::find(&call, &name).await?;
    Ok(Json(agent::change(&call.admin, &name, Action::Add { disk, replaces: None }).await?))
}

/// Runs the OSDs of a scanned disk on this host, with their data.
#[utoipa::path(
    post, path = "/hosts/{name}/adoptions", request_body = DiskAdoption, responses((status = 200, body = DiskChange))
)]
pub async fn adopt_disk(
    call: Call,
    Path(name): Path<String>,
    Body(adoption): Body<DiskAdoption>,
) -> Result<Json<DiskChange>> {
    hosts::find(&call, &name).await?;
    let admin = &call.admin;
    // A fresh scan keeps an OSD from being taken from its host for an agent that is down, or a disk that has left.
    let report = agent::scan(admin, &name).await?;
    let disk = report.disks.iter().find(|disk| disk.id == adoption.id && disk.usage == DiskUsage::Adoptable);
    let disk = disk.filter(|disk| disk.osds == adoption.osds);
    let disk =
        disk.ok_or_else(|| Error::conflict("This disk cannot be adopted, or has changed. Scan the disks again."))?;
    let state = admin.monitor.current_cluster().await?;
    let view = &state.snapshot.view;
    let mut moved = Vec::new();
    for id in &disk.osds {
        let osd = osds::find(view, *id)?;
        if osd.up {
            return Err(Error::conflict(format!("{} is running on {}. Stop it there first.", osd.id, osd.host)));
        }
        moved.extend((osd.host != name && !osd.host.is_empty()).then_some(osd.id));
    }
    for id in &disk.osds {
        admin.deployment.assign(admin.control.clone(), name.clone(), OsdId(*id)).await?;
    }
    let change = agent::change(admin, &name, Action::Adopt { disk: adoption.id.clone() }).await;
    let neighbour = view.osds.values().find(|osd| osd.host == name);
    let here = neighbour.map(|osd| placement::place(view, osd.id)).unwrap_or_default();
    let (rack, zone) = (report.rack.unwrap_or(here.rack), report.zone.unwrap_or(here.zone));
    for osd in moved {
        if change.as_ref().is_err_and(|error| error.code == ErrorCode::Conflict) {
            admin.deployment.assign(admin.control.clone(), view.osds[&osd].host.clone(), osd).await?;
        } else {
            // The agent's certificate cannot move an OSD to another failure domain.
            let change = OsdChange::Place { rack: rack.clone(), zone: zone.clone() };
            admin.control.request(ControlRequest::OsdSet { osd, change }).await?;
        }
    }
    change.map(Json)
}

/// Starts the job that moves an OSD's copies to another disk of its host.
#[utoipa::path(post, path = "/osds/{id}/replacement", request_body = DiskReplacement, responses((status = 204)))]
pub async fn replace_osd(call: Call, Path(id): Path<u32>, Body(new): Body<DiskReplacement>) -> Result<NoContent> {
    let (osd, state) = (OsdId(id), call.admin.monitor.current_cluster().await?);
    let host = &osds::find(&state.snapshot.view, id)?.host;
    let disk = match (new.disk, new.osd) {
        (None, Some(with)) => return apply(&call, ControlRequest::OsdReplace { osd, with: OsdId(with) }).await,
        (Some(disk), None) if disk.class.is_none() => disk,
        _ => return Err(Error::invalid("Give either `osd`, or a `disk` without a class.")),
    };
    let created = agent::change(&call.admin, host, Action::Add { disk, replaces: Some(osd) }).await?;
    let with = OsdId(*created.osds.first().ok_or_else(Error::unexpected_reply)?);
    apply(&call, ControlRequest::OsdReplace { osd, with }).await.map_err(|Error { code, message }| {
        Error::new(code, format!("{} To continue, replace {osd} with {with}: {message}", created.message))
    })
}

/// Stops and removes an OSD that is empty and takes no data. A disk file of `ashlar up` is deleted.
#[utoipa::path(delete, path = "/osds/{id}", responses((status = 204)))]
pub async fn remove_osd(call: Call, Path(id): Path<u32>) -> Result<NoContent> {
    let (osd, state) = (OsdId(id), call.admin.monitor.current_cluster().await?);
    let info = osds::find(&state.snapshot.view, id)?;
    if drain::copies_left(&state.snapshot.view, &state.snapshot.recovery, osd) > 0 {
        return Err(Error::conflict(format!("Cannot remove {osd}: it is not empty. Drain or replace it first.")));
    }
    match agent::change(&call.admin, &info.host, Action::Retire { osd }).await {
        // The host of an OSD that is down may be gone for good.
        Err(error) if info.up || error.code == ErrorCode::Conflict => return Err(error),
        _ => {}
    }
    // The agent of `ashlar up` has removed it already.
    if_found(call.admin.control.request(ControlRequest::OsdRemove { osd }).await)?;
    Ok(NoContent)
}
