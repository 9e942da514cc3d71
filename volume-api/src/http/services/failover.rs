//! `PUT /os-services/failover_host` and `PUT /os-services/failover`.

use super::backends;
use crate::core::Fault;
use crate::core::replication::{self, Target};
use crate::http::{Body, Call};
use axum::http::StatusCode;
use serde::Deserialize;
use utoipa::ToSchema;

/// Failovers that one transaction starts.
const BATCH: usize = 500;

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Failover {
    /// `ashlar@POOL`, or `ashlar` for all pools.
    host: Option<String>,
    cluster: Option<String>,
    /// The site that is to be the primary: a peer's name, `local` for this site, or `default` to fail back. Without it,
    /// the secondary site takes over.
    backend_id: Option<String>,
}

/// Fails the replicated volumes of a backend over or back. Nothing is lost if the other site answers.
#[utoipa::path(put, path = "/os-services/failover_host", request_body = Failover, responses((status = 202, description = "The failover has started.")))]
pub(super) async fn failover_host(call: Call, Body(body): Body<Failover>) -> Result<StatusCode, Fault> {
    call.caller.must_be_admin("volume:failover_host")?;
    let pools: Vec<_> =
        backends(&call, body.host, body.cluster).await?.into_iter().filter_map(|backend| backend.pool).collect();
    call.api.service.refresh_mirrors().await?;
    let target = call.read(|state| Target::of_backend_id(state, body.backend_id.as_deref())).await?;
    let ids = call.read(|state| Ok(replication::of_backends(state, &pools, &target))).await?;
    if ids.is_empty() {
        return Err(Fault::bad_request(
            "Invalid input received: No service could be changed: the backend has no replicated volumes, or that site is their primary already.",
        ));
    }
    let pace = call.api.service.pace();
    for batch in ids.chunks(BATCH) {
        let started = call.change(|draft| {
            let results = batch.iter().map(|id| replication::request_failover(draft, id, &target, true, pace));
            let mut refusals: Vec<Fault> = results.filter_map(Result::err).collect();
            // A volume that cannot move must not hold back the others.
            if refusals.len() == ids.len() { Err(refusals.swap_remove(0)) } else { Ok(()) }
        });
        started.await?;
    }
    Ok(StatusCode::ACCEPTED)
}

/// The same as `failover_host`. Available since microversion 3.26.
#[utoipa::path(put, path = "/os-services/failover", request_body = Failover, responses((status = 202, description = "The failover has started.")))]
pub(super) async fn failover(call: Call, body: Body<Failover>) -> Result<StatusCode, Fault> {
    call.since(26)?;
    failover_host(call, body).await
}
