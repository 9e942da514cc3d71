//! `/os-hosts`, the older way to look at services, and `/os-availability-zone`.

use super::{Body, Call};
use crate::core::service::{self, Binary, Change, Running};
use crate::core::time::as_text;
use crate::core::{Fault, Snapshot, State, Time, Volume, scheduler};
use crate::service::Service;
use axum::Json;
use axum::extract::Path;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn routes() -> OpenApiRouter<()> {
    OpenApiRouter::new().routes(routes!(list)).routes(routes!(show, update)).routes(routes!(zones))
}

#[derive(Debug, Serialize, ToSchema)]
struct HostViews {
    hosts: Vec<HostView>,
}

#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
struct HostView {
    #[serde(rename = "host_name")]
    host_name: String,
    service: &'static str,
    zone: String,
    service_status: &'static str,
    service_state: &'static str,
    #[serde(serialize_with = "as_text")]
    #[schema(value_type = String)]
    last_update: Time,
}

fn is_enabled(state: &State, service: &Running) -> bool {
    !service::setting(state, service).is_some_and(|setting| setting.is_disabled)
}

/// Lists the hosts of enabled services.
#[utoipa::path(get, path = "/os-hosts", responses((status = 200, body = HostViews)))]
async fn list(call: Call) -> Result<Json<HostViews>, Fault> {
    call.caller.must_see_all("volume_extension:hosts")?;
    let asked = call.query.get("zone").filter(|zone| !zone.is_empty());
    let mut running = call.api.service.running().await?;
    let disabled = |state: &State| Ok(running.iter().map(|service| !is_enabled(state, service)).collect::<Vec<bool>>());
    let mut disabled = call.read(disabled).await?.into_iter();
    running.retain(|service| {
        disabled.next() == Some(false) && asked.is_none_or(|zone| service.zones.iter().any(|own| own == zone))
    });
    let hosts = running.into_iter().map(|service| HostView {
        host_name: service.host,
        service: service.binary.word(),
        zone: service.zones[0].clone(),
        service_status: if service.is_up { "available" } else { "unavailable" },
        service_state: "enabled",
        last_update: Service::now(),
    });
    Ok(Json(HostViews { hosts: hosts.collect() }))
}

#[derive(Debug, Serialize, ToSchema)]
struct HostUse {
    host: Vec<HostResource>,
}

#[derive(Debug, Serialize, ToSchema)]
struct HostResource {
    resource: ProjectOnHost,
}

/// Numbers are strings, for historical reasons.
#[derive(Debug, Serialize, ToSchema)]
struct ProjectOnHost {
    host: String,
    /// The project ID, or `(total)` for the sum of all projects.
    project: String,
    volume_count: String,
    total_volume_gb: String,
    snapshot_count: String,
    total_snapshot_gb: String,
}

#[derive(Clone, Copy, Default)]
struct Sums {
    volumes: u64,
    volume_gigabytes: u64,
    snapshots: u64,
    snapshot_gigabytes: u64,
}

impl Sums {
    fn add(&mut self, more: Sums) {
        self.volumes += more.volumes;
        self.volume_gigabytes += more.volume_gigabytes;
        self.snapshots += more.snapshots;
        self.snapshot_gigabytes += more.snapshot_gigabytes;
    }

    fn view(self, host: &str, project: &str) -> HostResource {
        HostResource {
            resource: ProjectOnHost {
                host: host.to_owned(),
                project: project.to_owned(),
                volume_count: self.volumes.to_string(),
                total_volume_gb: self.volume_gigabytes.to_string(),
                snapshot_count: self.snapshots.to_string(),
                total_snapshot_gb: self.snapshot_gigabytes.to_string(),
            },
        }
    }
}

fn sums(state: &State, pool: &str) -> BTreeMap<String, Sums> {
    let mut projects = BTreeMap::<String, Sums>::new();
    for volume in state.all::<Volume>().filter(|volume| volume.pool == pool) {
        let mut sums = Sums { volumes: 1, volume_gigabytes: volume.size, ..Sums::default() };
        for snapshot in state.of_parent::<Snapshot>(&volume.id) {
            sums.snapshots += 1;
            sums.snapshot_gigabytes += snapshot.size;
        }
        projects.entry(volume.project_id.clone()).or_default().add(sums);
    }
    projects
}

async fn backend(call: &Call, host: &str) -> Result<Running, Fault> {
    let running = call.api.service.running().await?;
    let found = running.into_iter().find(|service| service.binary == Binary::Volume && service.host == host);
    found.ok_or_else(|| Fault::not_found("Host", host))
}

/// Shows each project's usage of a volume backend.
#[utoipa::path(get, path = "/os-hosts/{id}", params(("id" = String, Path)), responses((status = 200, body = HostUse)))]
async fn show(call: Call, Path(host): Path<String>) -> Result<Json<HostUse>, Fault> {
    call.caller.must_see_all("volume_extension:hosts")?;
    let backend = backend(&call, &host).await?;
    let pool = backend.pool.as_ref().expect("a volume backend is a pool");
    let projects = call.read(|state| match is_enabled(state, &backend) {
        true => Ok(sums(state, pool.as_str())),
        false => Err(Fault::not_found("Host", &host)),
    });
    let projects = projects.await?;
    let mut total = Sums::default();
    projects.values().for_each(|sums| total.add(*sums));
    let all = std::iter::once(total.view(&host, "(total)"));
    Ok(Json(HostUse { host: all.chain(projects.iter().map(|(project, sums)| sums.view(&host, project))).collect() }))
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SetHost {
    /// `enable` or `disable`
    status: String,
}

#[derive(Debug, Serialize, ToSchema)]
struct HostIsSet {
    host: String,
    status: &'static str,
}

/// Enables or disables a volume backend for new volumes.
#[utoipa::path(put, path = "/os-hosts/{id}", params(("id" = String, Path)), request_body = SetHost, responses((status = 200, body = HostIsSet)))]
async fn update(call: Call, Path(host): Path<String>, Body(body): Body<SetHost>) -> Result<Json<HostIsSet>, Fault> {
    call.caller.must_be_admin("volume_extension:hosts")?;
    let (change, status) = match body.status.trim().to_lowercase().as_str() {
        "enable" => (Change::Enable, "enabled"),
        "disable" => (Change::Disable { reason: None }, "disabled"),
        other => return Err(Fault::bad_request(format!("Invalid status: '{other:.100}'"))),
    };
    let backend = backend(&call, &host).await?;
    call.change(|draft| service::change(draft, &backend, &change)).await?;
    Ok(Json(HostIsSet { host, status }))
}

#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
struct Zones {
    availability_zone_info: Vec<Zone>,
}

#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
struct Zone {
    zone_name: String,
    zone_state: ZoneState,
}

#[derive(Debug, Serialize, ToSchema)]
struct ZoneState {
    /// Whether any backend accepts new volumes.
    available: bool,
}

/// Lists the availability zones.
#[utoipa::path(get, path = "/os-availability-zone", responses((status = 200, body = Zones)))]
async fn zones(call: Call) -> Result<Json<Zones>, Fault> {
    let mut running = call.api.service.running().await?;
    running.retain(|service| service.binary == Binary::Volume);
    let zones = call.read(|state| {
        let mut zones = BTreeMap::<String, bool>::new();
        for service in &running {
            for zone in &service.zones {
                *zones.entry(zone.clone()).or_default() |= is_enabled(state, service);
            }
        }
        zones.extend(running.is_empty().then(|| (scheduler::ZONE.to_owned(), false)));
        Ok(zones)
    });
    let zone = |(zone_name, available)| Zone { zone_name, zone_state: ZoneState { available } };
    Ok(Json(Zones { availability_zone_info: zones.await?.into_iter().map(zone).collect() }))
}
