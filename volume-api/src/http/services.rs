//! `/os-services`.

mod failover;

use super::{Body, Call};
use crate::core::service::{self, Binary, Change, Running};
use crate::core::time::as_text;
use crate::core::{Fault, Microversion, State, Time, replication};
use crate::service::Service;
use axum::Json;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn routes() -> OpenApiRouter<()> {
    OpenApiRouter::new()
        .routes(routes!(list))
        .routes(routes!(enable))
        .routes(routes!(disable))
        .routes(routes!(disable_log_reason))
        .routes(routes!(freeze))
        .routes(routes!(thaw))
        .routes(routes!(failover::failover_host))
        .routes(routes!(failover::failover))
}

#[derive(Debug, Serialize, ToSchema)]
struct ServiceViews {
    services: Vec<ServiceView>,
}

#[derive(Debug, Serialize, ToSchema)]
struct ServiceView {
    binary: &'static str,
    host: String,
    zone: String,
    /// `enabled` or `disabled`
    status: &'static str,
    /// `up` or `down`
    state: &'static str,
    #[serde(serialize_with = "as_text")]
    #[schema(value_type = String)]
    updated_at: Time,
    disabled_reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<Option<String>>,
    // What only volume backends have.
    #[serde(skip_serializing_if = "Option::is_none")]
    replication_status: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    active_backend_id: Option<Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    frozen: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    backend_state: Option<&'static str>,
}

impl ServiceView {
    fn new(state: &State, running: &Running, call: &Call) -> ServiceView {
        let setting = service::setting(state, running).map(|setting| (**setting).clone()).unwrap_or_default();
        let up = if running.is_up { "up" } else { "down" };
        let is_backend = running.binary == Binary::Volume;
        let (status, active_backend_id) =
            running.pool.as_ref().map(|pool| replication::status_of_backend(state, pool)).unzip();
        ServiceView {
            binary: running.binary.word(),
            host: running.host.clone(),
            zone: running.zones[0].clone(),
            status: if setting.is_disabled { "disabled" } else { "enabled" },
            state: up,
            updated_at: Service::now(),
            disabled_reason: setting.disabled_reason,
            cluster: (call.version >= Microversion(7)).then_some(None),
            replication_status: status.map(replication::Status::word),
            active_backend_id,
            frozen: is_backend.then_some(setting.is_frozen),
            backend_state: (is_backend && call.version >= Microversion(49)).then_some(up),
        }
    }
}

/// Lists the scheduler and the volume backends, optionally filtered by `host` and `binary`.
#[utoipa::path(get, path = "/os-services", responses((status = 200, body = ServiceViews)))]
async fn list(call: Call) -> Result<Json<ServiceViews>, Fault> {
    call.caller.must_see_all("volume_extension:services:index")?;
    let mut running = call.api.service.running().await?;
    if let Some(host) = call.query.get("host") {
        running.retain(|service| service.is_on(host));
    }
    if let Some(binary) = call.query.get("binary") {
        running.retain(|service| service.binary.word() == binary);
    }
    let views = |state: &State| Ok(running.iter().map(|service| ServiceView::new(state, service, &call)).collect());
    Ok(Json(ServiceViews { services: call.read(views).await? }))
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SetService {
    host: Option<String>,
    binary: Option<String>,
    /// The older name of `binary`.
    service: Option<String>,
    /// Ignored, because Ashlar has no Cinder service clusters.
    #[serde(rename = "cluster")]
    _cluster: Option<String>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DisableService {
    host: Option<String>,
    binary: Option<String>,
    /// The older name of `binary`.
    service: Option<String>,
    disabled_reason: String,
    /// Ignored, because Ashlar has no Cinder service clusters.
    #[serde(rename = "cluster")]
    _cluster: Option<String>,
}

#[derive(Debug, Serialize, ToSchema)]
struct ServiceIsSet {
    host: String,
    binary: String,
    service: String,
    status: &'static str,
    disabled: bool,
    /// Omitted if the backend is disabled without a reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    disabled_reason: Option<Option<String>>,
}

async fn set(
    call: &Call,
    (host, binary, service): (Option<String>, Option<String>, Option<String>),
    change: Change,
) -> Result<Json<ServiceIsSet>, Fault> {
    call.caller.must_be_admin("volume_extension:services:update")?;
    let host = host.ok_or_else(|| Fault::bad_request("Invalid input received: Host field is missing."))?;
    let wanted = binary.as_ref().or(service.as_ref()).filter(|word| !word.is_empty());
    let wanted = wanted.ok_or_else(|| Fault::bad_request("Invalid input: binary is missing."))?;
    let running = call.api.service.running().await?;
    let found = running.iter().find(|service| service.host == host && service.binary.word() == wanted);
    let found = found.ok_or_else(|| Fault::not_found("Service", &format!("{wanted} on host {host}")))?;
    call.change(|draft| service::change(draft, found, &change)).await?;
    let (disabled, disabled_reason) = match change {
        Change::Disable { reason } => (true, reason.map(Some)),
        _ => (false, Some(None)),
    };
    Ok(Json(ServiceIsSet {
        host,
        binary: binary.unwrap_or_default(),
        service: service.unwrap_or_default(),
        status: if disabled { "disabled" } else { "enabled" },
        disabled,
        disabled_reason,
    }))
}

/// Enables a backend for new volumes.
#[utoipa::path(put, path = "/os-services/enable", request_body = SetService, responses((status = 200, body = ServiceIsSet)))]
async fn enable(call: Call, Body(body): Body<SetService>) -> Result<Json<ServiceIsSet>, Fault> {
    set(&call, (body.host, body.binary, body.service), Change::Enable).await
}

/// Disables a backend for new volumes.
#[utoipa::path(put, path = "/os-services/disable", request_body = SetService, responses((status = 200, body = ServiceIsSet)))]
async fn disable(call: Call, Body(body): Body<SetService>) -> Result<Json<ServiceIsSet>, Fault> {
    set(&call, (body.host, body.binary, body.service), Change::Disable { reason: None }).await
}

/// Disables a backend for new volumes and records the reason.
#[utoipa::path(put, path = "/os-services/disable-log-reason", request_body = DisableService, responses((status = 200, body = ServiceIsSet)))]
async fn disable_log_reason(call: Call, Body(body): Body<DisableService>) -> Result<Json<ServiceIsSet>, Fault> {
    call.caller.must_be_admin("volume_extension:services:update")?;
    let reason = body.disabled_reason.trim().to_owned();
    if !(1..=255).contains(&reason.chars().count()) {
        return Err(Fault::bad_request("Disabled reason contains invalid characters or is too long"));
    }
    set(&call, (body.host, body.binary, body.service), Change::Disable { reason: Some(reason) }).await
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct OfHost {
    host: Option<String>,
    /// An alternative to `host`. Available since microversion 3.26.
    cluster: Option<String>,
}

/// The backends that a request names by their host.
async fn backends(call: &Call, host: Option<String>, cluster: Option<String>) -> Result<Vec<Running>, Fault> {
    let cluster = cluster.filter(|_| call.version >= Microversion(26));
    let host = match (host, cluster) {
        (Some(host), None) => host,
        (None, Some(cluster)) => return Err(none_found("cluster", &cluster)),
        _ => {
            let message = "Invalid input received: One and only one of cluster and host must be set.";
            return Err(Fault::bad_request(message));
        }
    };
    let mut running = call.api.service.running().await?;
    running.retain(|service| service.binary == Binary::Volume && service.is_on(&host));
    if running.is_empty() { Err(none_found("host", &host)) } else { Ok(running) }
}

fn none_found(what: &str, name: &str) -> Fault {
    Fault::bad_request(format!("Invalid input received: No service found with {what}={name:.255}"))
}

async fn freeze_or_thaw(call: &Call, body: OfHost, change: Change) -> Result<StatusCode, Fault> {
    call.caller.must_be_admin("volume_extension:services:update")?;
    let backends = backends(call, body.host, body.cluster).await?;
    call.change(|draft| backends.iter().try_for_each(|backend| service::change(draft, backend, &change))).await?;
    Ok(StatusCode::OK)
}

/// Freezes a backend, which blocks management operations on its resources.
#[utoipa::path(put, path = "/os-services/freeze", request_body = OfHost, responses((status = 200)))]
async fn freeze(call: Call, Body(body): Body<OfHost>) -> Result<StatusCode, Fault> {
    freeze_or_thaw(&call, body, Change::Freeze).await
}

/// Thaws a frozen backend.
#[utoipa::path(put, path = "/os-services/thaw", request_body = OfHost, responses((status = 200)))]
async fn thaw(call: Call, Body(body): Body<OfHost>) -> Result<StatusCode, Fault> {
    freeze_or_thaw(&call, body, Change::Thaw).await
}
