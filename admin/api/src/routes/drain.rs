//! Draining an OSD, and the plan that shows its effect first.

use super::apply;
use crate::error::{Error, Result};
use crate::http::{Call, Path};
use ashlar_health::moves::{CopyBytes, least_rate};
use ashlar_ops::drain::{self, DrainCheck};
use ashlar_types::OsdId;
use ashlar_types::control::ControlRequest;
use ashlar_types::layout::OsdChange;
use axum::Json;
use axum::response::NoContent;
use serde::Serialize;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub struct DrainPlan {
    /// Whether other OSDs can take all copies.
    possible: bool,
    /// The copies of placement groups that would move, including moves that are already due.
    copies: usize,
    /// An estimate of their size.
    bytes: u64,
    /// The duration at the lowest recovery rate. It is shorter if clients are idle.
    seconds: u64,
    copies_stuck: u32,
    pgs_unavailable: usize,
    pgs_read_only: usize,
    /// Placement groups that would have several copies in one failure domain.
    pgs_sharing_domain: usize,
    osds: Vec<OsdCopies>,
}

#[derive(Serialize, ToSchema)]
struct OsdCopies {
    id: u32,
    copies_before: u32,
    copies_after: u32,
}

/// Shows what a drain would move. Changes nothing.
#[utoipa::path(get, path = "/osds/{id}/drain-plan", responses((status = 200, body = DrainPlan)))]
pub async fn plan_drain(call: Call, Path(id): Path<u32>) -> Result<Json<DrainPlan>> {
    let DrainCheck { plan, stuck: copies_stuck } =
        call.admin.monitor.unless_lasting_outage(drain::check(&call.admin.control, &[OsdId(id)])).await??;
    let cluster = call.admin.monitor.cluster().await?;
    let arriving = CopyBytes::new(&cluster.snapshot.view, &cluster.snapshot.usage).arriving(&plan);
    let osds = plan.copies.iter();
    Ok(Json(DrainPlan {
        possible: copies_stuck == 0,
        copies: plan.moves.iter().filter(|next| next.to.is_some()).count(),
        bytes: arriving.values().sum(),
        seconds: arriving.values().max().unwrap_or(&0) / least_rate(&cluster.snapshot.view),
        copies_stuck,
        pgs_unavailable: plan.unavailable.len(),
        pgs_read_only: plan.read_only.len(),
        pgs_sharing_domain: plan.unmet.len(),
        osds: osds
            .map(|(id, &(copies_before, copies_after))| OsdCopies { id: id.0, copies_before, copies_after })
            .collect(),
    }))
}

/// Starts the job that moves all copies off an OSD. It is refused if other OSDs cannot take them.
#[utoipa::path(put, path = "/osds/{id}/drain", responses((status = 204)))]
pub async fn start_drain(call: Call, Path(id): Path<u32>) -> Result<NoContent> {
    let osd = OsdId(id);
    match drain::check(&call.admin.control, &[osd]).await?.stuck {
        0 => apply(&call, ControlRequest::OsdSet { osd, change: OsdChange::Out(true) }).await,
        stuck => Err(Error::conflict(format!(
            "Cannot drain {osd}: no other OSD can take {stuck} of its copies. Add OSDs, hosts, racks or zones first."
        ))),
    }
}

/// Marks an OSD in again, so that copies move back to it.
#[utoipa::path(delete, path = "/osds/{id}/drain", responses((status = 204)))]
pub async fn undo_drain(call: Call, Path(id): Path<u32>) -> Result<NoContent> {
    apply(&call, ControlRequest::OsdSet { osd: OsdId(id), change: OsdChange::Out(false) }).await
}
