//! What backends can do and have: `/scheduler-stats/get_pools` and `/capabilities/{host}`. And of what there is none, since the cluster
//! sees to it by itself: `/clusters` of backends, and `/workers/cleanup` after those that died.

use super::fields::Flag;
use super::{Body, Call};
use crate::core::scheduler::{Capability, Pool};
use crate::core::service::backend;
use crate::core::volume_type::{self, Specs};
use crate::core::{Fault, Microversion, replication};
use axum::Json;
use axum::extract::Path;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn routes() -> OpenApiRouter<()> {
    OpenApiRouter::new()
        .routes(routes!(pools))
        .routes(routes!(capabilities))
        .routes(routes!(clusters))
        .routes(routes!(clusters_detail))
        .routes(routes!(enable_cluster))
        .routes(routes!(disable_cluster))
        .routes(routes!(cluster))
        .routes(routes!(cleanup))
}

/// Of pools.
pub(super) const FILTERS: &[&str] = &["name", "volume_type"];

#[derive(Debug, Serialize, ToSchema)]
struct PoolViews {
    pools: Vec<PoolView>,
}

#[derive(Debug, Serialize, ToSchema)]
struct PoolView {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    capabilities: Option<Map<String, Value>>,
}

/// `ashlar@POOL#POOL`, as volumes say where they are.
fn name(pool: &Pool) -> String {
    format!("{}#{}", backend(pool.name.as_str()), pool.name)
}

/// As clients expect them: of several values the first, and whole numbers without a fraction.
fn told(capability: &Capability) -> Value {
    match capability {
        Capability::Texts(texts) => texts.first().cloned().into(),
        // Exact: it has no more digits than that.
        Capability::Number(number) if number.fract() == 0.0 && number.abs() < 1e15 => json!(*number as i64),
        other => json!(other),
    }
}

/// Lists the pools, with their capabilities and capacity if `detail` is true.
#[utoipa::path(get, path = "/scheduler-stats/get_pools", responses((status = 200, body = PoolViews)))]
async fn pools(call: Call) -> Result<Json<PoolViews>, Fault> {
    call.caller.must_see_all("scheduler_extension:scheduler_stats:get_pools")?;
    let filter = |name: &str, minor| call.query.get(name).filter(|_| call.version >= Microversion(minor));
    let specs = match filter("volume_type", 35) {
        Some(asked) => {
            let found = call.read(|state| volume_type::of_name_or_id(state, &call.caller, asked).cloned()).await?;
            found.extra_specs.clone()
        }
        None => Specs::new(),
    };
    let wanted = filter("name", 28);
    let pools = call.api.service.pools().await?;
    let pools = pools.iter().filter(|pool| wanted.is_none_or(|wanted| name(pool) == wanted) && pool.can(&specs));
    let with_detail = call.query.flag("detail");
    let view = |pool: &Pool| PoolView {
        name: name(pool),
        capabilities: with_detail
            .then(|| pool.capabilities().iter().map(|(key, value)| ((*key).to_owned(), told(value))).collect()),
    };
    Ok(Json(PoolViews { pools: pools.map(view).collect() }))
}

#[derive(Debug, Serialize, ToSchema)]
struct CapabilitiesView {
    namespace: String,
    #[schema(value_type = String)]
    vendor_name: Value,
    #[schema(value_type = String)]
    volume_backend_name: Value,
    #[schema(value_type = String)]
    pool_name: Value,
    #[schema(value_type = String)]
    driver_version: Value,
    #[schema(value_type = String)]
    storage_protocol: Value,
    display_name: String,
    description: Option<String>,
    visibility: Option<String>,
    replication_targets: Vec<String>,
    /// The capabilities that extra specs can request.
    #[schema(value_type = Object)]
    properties: Value,
}

/// Shows the capabilities of a volume backend. The ID is its host, `ashlar@POOL`.
#[utoipa::path(get, path = "/capabilities/{id}", params(("id" = String, Path)), responses((status = 200, body = CapabilitiesView)))]
async fn capabilities(call: Call, Path(host): Path<String>) -> Result<Json<CapabilitiesView>, Fault> {
    call.caller.must_see_all("volume_extension:capabilities")?;
    let pools = call.api.service.pools().await?;
    let found = pools.iter().find(|pool| backend(pool.name.as_str()) == host || name(pool) == host);
    let pool = found.ok_or_else(|| Fault::new(404, format!("Can't find service: {host:.255}")))?;
    let all = pool.capabilities();
    let one = |key: &str| all.get(key).map_or(Value::Null, told);
    let property =
        |title: &str, description: &str| json!({ "type": "string", "title": title, "description": description });
    let mut properties = json!({
        "ashlar:provision": property("Provisioning", "Provisioning mode: thin, lazy (thick, lazy-zeroed) or eager (thick, eager-zeroed)."),
        "ashlar:encrypt": property("Encryption", "Whether the cluster encrypts the volumes: true or false."),
        "ashlar:sector_size": property("Sector size", "Logical sector size of new volumes in bytes: 512 or 4096."),
    });
    for (key, title, description) in replication::SPECS {
        properties[key] = property(title, description);
    }
    Ok(Json(CapabilitiesView {
        namespace: format!("OS::Storage::Capabilities::{}", backend(pool.name.as_str())),
        vendor_name: one("vendor_name"),
        volume_backend_name: one("volume_backend_name"),
        pool_name: one("pool_name"),
        driver_version: one("driver_version"),
        storage_protocol: one("storage_protocol"),
        display_name: format!("Ashlar pool {}", pool.name),
        description: None,
        visibility: None,
        replication_targets: pool.peers.clone(),
        properties,
    }))
}

#[derive(Debug, Serialize, ToSchema)]
struct ClusterViews {
    #[schema(value_type = Vec<Object>)]
    clusters: Vec<Value>,
}

fn no_clusters(call: &Call) -> Result<Json<ClusterViews>, Fault> {
    call.since(7)?;
    call.caller.must_see_all("clusters:get_all")?;
    let known = ["name", "binary", "is_up", "disabled", "num_hosts", "num_down_hosts"];
    let of_replication = ["replication_status", "frozen", "active_backend_id"];
    let is_known =
        |key: &str| known.contains(&key) || (call.version >= Microversion(26) && of_replication.contains(&key));
    match call.query.0.iter().find(|(key, _)| !is_known(key)) {
        Some((key, _)) => Err(Fault::bad_request(format!("Invalid input received: Invalid filter keys: {key:.100}"))),
        None => Ok(Json(ClusterViews { clusters: Vec::new() })),
    }
}

/// Returns an empty list, because Ashlar has no Cinder service clusters.
#[utoipa::path(get, path = "/clusters", responses((status = 200, body = ClusterViews)))]
async fn clusters(call: Call) -> Result<Json<ClusterViews>, Fault> {
    no_clusters(&call)
}

/// Returns an empty list, because Ashlar has no Cinder service clusters.
#[utoipa::path(get, path = "/clusters/detail", responses((status = 200, body = ClusterViews)))]
async fn clusters_detail(call: Call) -> Result<Json<ClusterViews>, Fault> {
    no_clusters(&call)
}

/// Returns 404, because Ashlar has no Cinder service clusters.
#[utoipa::path(get, path = "/clusters/{id}", params(("id" = String, Path)), responses((status = 404, description = "There are no clusters.")))]
async fn cluster(call: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    call.since(7)?;
    call.caller.must_see_all("clusters:get")?;
    Err(Fault::not_found("Cluster", &id))
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SetCluster {
    name: String,
    #[serde(rename = "binary")]
    _binary: Option<String>,
    #[serde(rename = "disabled_reason")]
    _disabled_reason: Option<String>,
}

fn set_cluster(call: &Call, name: &str) -> Result<StatusCode, Fault> {
    call.since(7)?;
    call.caller.must_be_admin("clusters:update")?;
    Err(Fault::not_found("Cluster", name))
}

/// Returns 404, because Ashlar has no Cinder service clusters.
#[utoipa::path(put, path = "/clusters/enable", request_body = SetCluster, responses((status = 404, description = "There are no clusters.")))]
async fn enable_cluster(call: Call, Body(body): Body<SetCluster>) -> Result<StatusCode, Fault> {
    set_cluster(&call, &body.name)
}

/// Returns 404, because Ashlar has no Cinder service clusters.
#[utoipa::path(put, path = "/clusters/disable", request_body = SetCluster, responses((status = 404, description = "There are no clusters.")))]
async fn disable_cluster(call: Call, Body(body): Body<SetCluster>) -> Result<StatusCode, Fault> {
    set_cluster(&call, &body.name)
}

/// Filters for the workers to clean up. They have no effect.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Cleanup {
    #[serde(rename = "cluster_name")]
    _cluster_name: Option<String>,
    #[serde(rename = "host")]
    _host: Option<String>,
    #[serde(rename = "service_id")]
    _service_id: Option<Value>,
    #[serde(rename = "is_up")]
    _is_up: Option<Flag>,
    #[serde(rename = "disabled")]
    _disabled: Option<Flag>,
    #[serde(rename = "resource_id")]
    _resource_id: Option<String>,
    #[serde(rename = "resource_type")]
    _resource_type: Option<String>,
    binary: Option<String>,
}

#[derive(Debug, Serialize, ToSchema)]
struct Cleaned {
    #[schema(value_type = Vec<Object>)]
    cleaning: Vec<Value>,
    #[schema(value_type = Vec<Object>)]
    unavailable: Vec<Value>,
}

/// Has no effect, because other API instances resume the tasks of a failed instance automatically.
#[utoipa::path(post, path = "/workers/cleanup", request_body = Cleanup, responses((status = 202, body = Cleaned)))]
async fn cleanup(call: Call, Body(body): Body<Cleanup>) -> Result<(StatusCode, Json<Cleaned>), Fault> {
    call.since(24)?;
    call.caller.must_be_admin("workers:cleanup")?;
    match body.binary.as_deref() {
        None | Some("cinder-volume" | "cinder-scheduler") => {}
        Some(_) => return Err(Fault::bad_request("Invalid input: binary must be cinder-volume or cinder-scheduler.")),
    }
    Ok((StatusCode::ACCEPTED, Json(Cleaned { cleaning: Vec::new(), unavailable: Vec::new() })))
}
