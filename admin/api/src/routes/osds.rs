//! The details of one OSD.

use super::hosts::{self, DaemonDetail};
use super::topology::{self, Osd};
use crate::agent::HostDisk;
use crate::error::{Error, Result};
use crate::http::{Call, Path};
use crate::monitor::stages::Stage;
use ashlar_health::{Problem, placement};
use ashlar_types::OsdId;
use ashlar_types::view::{ClusterView, OsdInfo};
use axum::Json;
use serde::Serialize;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub struct OsdDetail {
    osd: Osd,
    host: String,
    rack: String,
    zone: String,
    address: String,
    /// Null if the OSD has never started.
    daemon: Option<DaemonDetail>,
    /// Its disk and its cache, as the last scan of its host found them.
    devices: Vec<HostDisk>,
    primaries: usize,
    /// The counts cover all its processes, since an operator last cleared them.
    io_errors: u64,
    repaired_blocks: u64,
    lost_blocks: u64,
    last_error_at: Option<u64>,
    /// Null without a result of `smartctl`.
    smart_passed: Option<bool>,
    cache_smart_passed: Option<bool>,
    problems: Vec<Problem>,
}

/// Shows an OSD with its devices, errors and problems.
#[utoipa::path(get, path = "/osds/{id}", responses((status = 200, body = OsdDetail)))]
pub async fn show_osd(call: Call, Path(id): Path<u32>) -> Result<Json<OsdDetail>> {
    let state = call.admin.monitor.cluster().await?;
    let snapshot = &*state.snapshot;
    let info = find(&snapshot.view, id)?;
    let disks = hosts::disk_report(&call, &info.host).await.disks;
    let host = topology::host(&state, &call.admin.monitor.loads(), &info.host);
    let place = placement::place(&snapshot.view, info.id);
    let media = snapshot.monitor.media.get(&info.id).copied().unwrap_or_default();
    Ok(Json(OsdDetail {
        osd: host.osds.into_iter().find(|osd| osd.id == id).expect("both come from the same view"),
        host: info.host.clone(),
        rack: place.rack,
        zone: place.zone,
        address: info.address.clone(),
        daemon: topology::status(snapshot, &info.id.into()).map(|status| DaemonDetail::new(snapshot, status)),
        devices: disks.into_iter().filter(|disk| disk.osds.contains(&id)).collect(),
        primaries: snapshot.view.pgs.values().filter(|pg| pg.primary == Some(info.id)).count(),
        io_errors: media.counts.io_errors,
        repaired_blocks: media.counts.repaired_blocks,
        lost_blocks: media.counts.lost_blocks,
        last_error_at: media.last_error_at,
        smart_passed: media.smart_passed,
        cache_smart_passed: snapshot.monitor.caches.get(&info.id).and_then(|cache| cache.smart_passed),
        problems: state.health.problems.iter().filter(|problem| problem.osds.contains(&info.id)).cloned().collect(),
    }))
}

/// Shows where an OSD currently spends the time of its requests. The first request takes 1.5 seconds.
#[utoipa::path(get, path = "/osds/{id}/latency", responses((status = 200, body = Vec<Stage>)))]
pub async fn show_osd_latency(call: Call, Path(id): Path<u32>) -> Result<Json<Vec<Stage>>> {
    find(&call.admin.monitor.cluster().await?.snapshot.view, id)?;
    Ok(Json(call.admin.monitor.stages().await.get(&OsdId(id)).cloned().unwrap_or_default()))
}

pub fn find(view: &ClusterView, id: u32) -> Result<&OsdInfo> {
    view.osds.get(&OsdId(id)).ok_or_else(|| Error::not_found("OSD", &OsdId(id).to_string()))
}
