//! Starting and cancelling scrubs, and their progress and findings.

use crate::error::{Error, Result};
use crate::http::{Body, Call, Query};
use crate::target;
use ashlar_health::scrubs::{ScrubSummary, summarize};
use ashlar_health::{Snapshot, is_scrub_overdue};
use ashlar_types::control::ControlRequest;
use ashlar_types::scrub::{PgScrub, ScrubTarget};
use ashlar_types::view::{ClusterView, PoolInfo};
use ashlar_types::{OsdId, PgId};
use axum::Json;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use utoipa::{IntoParams, ToSchema};

const FINDINGS_MAX: usize = 100;

#[derive(Serialize, ToSchema)]
pub struct Scrubs {
    pools: Vec<PoolScrubs>,
    /// Up to 100 placement groups in which the last scrubs found something, those with a remaining problem first.
    findings: Vec<ScrubFinding>,
    findings_total: usize,
}

#[derive(Serialize, ToSchema)]
struct PoolScrubs {
    pool: String,
    summary: ScrubSummary,
    light_overdue: bool,
    deep_overdue: bool,
}

#[derive(Serialize, ToSchema)]
struct ScrubFinding {
    pg: String,
    pool: String,
    osds: Vec<u32>,
    found_at: u64,
    /// Chunks whose copies differ.
    mismatches: u64,
    repaired_blocks: u64,
    unrepaired_blocks: u64,
}

/// Without a pool or an OSD, it covers the whole cluster.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewScrub {
    pool: Option<String>,
    osd: Option<u32>,
    /// Also reads every block and verifies its checksum.
    #[serde(default)]
    deep: bool,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct Cancellation {
    /// The default is all pools.
    pool: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub struct ScrubCount {
    /// The number of placement groups that the request has affected.
    pgs: usize,
}

/// Shows the progress, age and findings of scrubs.
#[utoipa::path(get, path = "/scrubs", responses((status = 200, body = Scrubs)))]
pub async fn show_scrubs(call: Call) -> Result<Json<Scrubs>> {
    let cluster = call.admin.monitor.cluster().await?;
    let view = &cluster.snapshot.view;
    let mut findings = Vec::from_iter(view.scrubs.iter().filter_map(|(pg, scrub)| finding(view, *pg, scrub)));
    findings.sort_by_key(|found| Reverse((found.mismatches > 0 || found.unrepaired_blocks > 0, found.found_at)));
    let findings_total = findings.len();
    findings.truncate(FINDINGS_MAX);
    let pools = view.pools.values().map(|pool| of_pool(&cluster.snapshot, pool)).collect();
    Ok(Json(Scrubs { pools, findings, findings_total }))
}

fn of_pool(Snapshot { view, monitor, .. }: &Snapshot, pool: &PoolInfo) -> PoolScrubs {
    let pgs = (0..pool.pg_count).map(|index| PgId { pool: pool.id, index });
    let [light_overdue, deep_overdue] =
        [false, true].map(|deep| pgs.clone().any(|pg| is_scrub_overdue(pg, deep, view, monitor)));
    PoolScrubs { pool: pool.name.to_string(), summary: summarize(view, pgs), light_overdue, deep_overdue }
}

fn finding(view: &ClusterView, pg: PgId, scrub: &PgScrub) -> Option<ScrubFinding> {
    let differing = scrub.last.filter(|report| report.mismatches > 0);
    let damaged = scrub.last_deep.filter(|report| report.bad_blocks > 0);
    Some(ScrubFinding {
        found_at: differing.or(damaged)?.ended_at,
        pg: pg.to_string(),
        pool: view.pools.get(&pg.pool)?.name.to_string(),
        osds: view.pgs.get(&pg)?.members.iter().map(|osd| osd.0).collect(),
        mismatches: scrub.mismatches(),
        repaired_blocks: damaged.map_or(0, |report| report.repaired_blocks),
        unrepaired_blocks: scrub.unrepaired_blocks(),
    })
}

/// Starts a scrub, also outside the scrub windows.
#[utoipa::path(post, path = "/scrubs", request_body = NewScrub, responses((status = 200, body = ScrubCount)))]
pub async fn start_scrub(call: Call, Body(new): Body<NewScrub>) -> Result<Json<ScrubCount>> {
    send(&call, ControlRequest::ScrubStart { target: select(new.pool, new.osd)?, deep: new.deep }).await
}

/// Cancels unfinished scrubs, and postpones their next scheduled run by up to 12 hours.
#[utoipa::path(delete, path = "/scrubs", params(Cancellation), responses((status = 200, body = ScrubCount)))]
pub async fn cancel_scrubs(call: Call, Query(which): Query<Cancellation>) -> Result<Json<ScrubCount>> {
    send(&call, ControlRequest::ScrubCancel { target: select(which.pool, None)? }).await
}

fn select(pool: Option<String>, osd: Option<u32>) -> Result<ScrubTarget> {
    match (pool, osd) {
        (None, None) => Ok(ScrubTarget::All),
        (Some(pool), None) => target::name(&pool).map(ScrubTarget::Pool),
        (None, Some(osd)) => Ok(ScrubTarget::Osd(OsdId(osd))),
        (Some(_), Some(_)) => Err(Error::invalid("Give a pool or an OSD, not both.")),
    }
}

async fn send(call: &Call, request: ControlRequest) -> Result<Json<ScrubCount>> {
    let (_, pgs): (u64, Vec<PgId>) = call.admin.control.call(request).await?;
    Ok(Json(ScrubCount { pgs: pgs.len() }))
}
