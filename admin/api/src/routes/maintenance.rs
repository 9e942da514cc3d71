//! Host maintenance.

use super::{apply, topology};
use crate::error::{Error, Result};
use crate::http::{Body, Call, Path};
use ashlar_health::Snapshot;
use ashlar_ops::maintenance;
use ashlar_types::control::{ControlRequest, MdsNode};
use axum::response::NoContent;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::ToSchema;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Maintenance {
    /// The duration, at most a week.
    #[serde(deserialize_with = "ashlar_types::deserialize_seconds")]
    seconds: u64,
    /// Skips the check that the metadata service keeps its majority without the host.
    #[serde(default)]
    force: bool,
}

/// Starts or extends a host's maintenance: its OSDs lead nothing, and their data is not rebuilt while they are down.
#[utoipa::path(put, path = "/hosts/{name}/maintenance", request_body = Maintenance, responses((status = 204)))]
pub async fn enter_maintenance(
    call: Call,
    Path(name): Path<String>,
    Body(how): Body<Maintenance>,
) -> Result<NoContent> {
    let snapshot = cluster_with_host(&call, &name).await?;
    if !how.force {
        check_majority(&snapshot, &name)?;
    }
    apply(&call, ControlRequest::MaintenanceEnter { host: name, seconds: how.seconds, at: crate::unix_now() }).await
}

/// Ends a host's maintenance.
#[utoipa::path(delete, path = "/hosts/{name}/maintenance", responses((status = 204)))]
pub async fn exit_maintenance(call: Call, Path(name): Path<String>) -> Result<NoContent> {
    cluster_with_host(&call, &name).await?;
    apply(&call, ControlRequest::MaintenanceExit { host: name }).await
}

async fn cluster_with_host(call: &Call, host: &str) -> Result<Arc<Snapshot>> {
    let snapshot = call.admin.monitor.current_cluster().await?.snapshot.clone();
    let hosts = snapshot.monitor.daemons.iter().map(|daemon| &daemon.info.host);
    let exists =
        has_osds(&snapshot, host) || hosts.chain(maintenance::hosts(&snapshot.view)).any(|known| known == host);
    if exists { Ok(snapshot) } else { Err(Error::not_found("host", host)) }
}

fn has_osds(snapshot: &Snapshot, host: &str) -> bool {
    snapshot.view.osds.values().any(|osd| osd.host == host)
}

fn check_majority(snapshot: &Snapshot, host: &str) -> Result<()> {
    let host_of = |node: &MdsNode| topology::status(snapshot, &node.id.into()).map_or("", |it| it.info.host.as_str());
    let up: Vec<&str> = maintenance::live_voters(&snapshot.nodes).map(host_of).collect();
    // OSDs may call their host by another name than its metadata node does, so such a node could be on any host.
    let unplaced = usize::from(up.iter().any(|host| !has_osds(snapshot, host)));
    let nodes_on = |host: &str| up.iter().filter(|own| **own == host).count().max(unplaced);
    if maintenance::is_safe(&snapshot.view, &snapshot.nodes, host, nodes_on) {
        return Ok(());
    }
    Err(Error::conflict(format!(
        "The metadata service could lose its majority without {host}. Start or add metadata nodes, end another \
         host's maintenance, or skip this check."
    )))
}
