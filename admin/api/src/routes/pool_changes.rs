//! Creating, renaming and deleting pools, and the settings that move no data.

use super::pool_placement::{PoolFailureDomain, restriction};
use super::{Created, apply};
use crate::error::{Error, Result};
use crate::http::{Body, Call, Path};
use crate::target;
use ashlar_health::placement;
use ashlar_ops::pool;
use ashlar_types::control::{ControlRequest, OverCommit};
use ashlar_types::erasure::Code;
use ashlar_types::layout::{PoolSpec, Scope};
use axum::response::NoContent;
use serde::Deserialize;
use utoipa::ToSchema;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewPool {
    name: String,
    /// Either this or `erasure_code` is required.
    replicas: Option<u8>,
    /// The replicas or shards that a write needs. The default is all replicas but one, or the data shards and one more, and lets one member fail.
    min_size: Option<u8>,
    /// Data and parity shards, such as `4+2`.
    erasure_code: Option<String>,
    /// Accepts fewer failure domains than shards.
    #[serde(default)]
    degraded_ok: bool,
    failure_domain: Option<PoolFailureDomain>,
    class: Option<String>,
    zone: Option<String>,
    #[serde(default)]
    settings: PoolSettings,
}

/// A missing key keeps its setting.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PoolSettings {
    /// The limit on provisioned size divided by capacity; 0 for none.
    over_commit: Option<f64>,
    /// The seconds for which the bin keeps deleted volumes; 0 turns it off.
    retention: Option<u64>,
    /// Whether volumes are encrypted when they are created in the pool or move to it.
    encrypt: Option<bool>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewPoolName {
    name: String,
}

/// The cast saturates, and the metadata service refuses both extremes.
fn over_commit(ratio: f64) -> Option<OverCommit> {
    (ratio != 0.0).then_some(OverCommit((ratio * 100.0).round() as u32))
}

/// Creates a replicated or erasure-coded pool.
#[utoipa::path(post, path = "/pools", request_body = NewPool, responses((status = 201, body = Created)))]
pub async fn create_pool(call: Call, Body(new): Body<NewPool>) -> Result<Created> {
    let (name, limit) = (target::name(&new.name)?, new.settings.over_commit.and_then(over_commit));
    let code = new.erasure_code.as_deref().map(str::parse::<Code>).transpose().map_err(Error::invalid)?;
    let mut spec = match (new.replicas, code) {
        (Some(replicas), None) if !new.degraded_ok => PoolSpec::new(name, replicas, new.min_size, limit),
        (None, Some(code)) => PoolSpec::new(name, code.shards(), new.min_size, limit),
        _ => {
            return Err(Error::invalid("Give either `replicas`, or `erasure_code`, optionally with `degraded_ok`."));
        }
    };
    spec.failure_domain = new.failure_domain.map_or(spec.failure_domain, Into::into);
    spec.scope =
        Scope { class: restriction(new.class.as_deref(), None)?, zone: restriction(new.zone.as_deref(), None)? };
    if let Some(code) = code.filter(|_| !new.degraded_ok) {
        let cluster = call.admin.monitor.current_cluster().await?;
        if let Some(missing) =
            placement::missing_domains(&cluster.snapshot.view, &spec, code, new.failure_domain.is_some())
        {
            return Err(Error::conflict(format!(
                "Erasure code {missing}. Choose a smaller code or failure domain, or allow the pool to start degraded."
            )));
        }
    }
    let PoolSettings { retention, encrypt, .. } = new.settings;
    pool::create(&call.admin.control, spec, code, retention, encrypt.unwrap_or(false), None).await?;
    Ok(Created { id: new.name })
}

/// Changes a pool's settings. Existing volumes and the entries of the bin stay as they are.
#[utoipa::path(post, path = "/pools/{name}/settings", request_body = PoolSettings, responses((status = 204)))]
pub async fn change_pool_settings(
    call: Call,
    Path(name): Path<String>,
    Body(new): Body<PoolSettings>,
) -> Result<NoContent> {
    if new.over_commit.is_none() && new.retention.is_none() && new.encrypt.is_none() {
        return Err(Error::invalid("Change at least one setting."));
    }
    let mut changes = pool::Changes::default();
    changes.over_commit = new.over_commit.map(over_commit);
    changes.retention = new.retention;
    changes.encrypt = new.encrypt;
    pool::change(&call.admin.control, &target::name(&name)?, &changes).await?;
    Ok(NoContent)
}

/// Renames a pool. Its volumes stay in use.
#[utoipa::path(post, path = "/pools/{name}/rename", request_body = NewPoolName, responses((status = 204)))]
pub async fn rename_pool(call: Call, Path(name): Path<String>, Body(new): Body<NewPoolName>) -> Result<NoContent> {
    apply(&call, ControlRequest::PoolRename { name: target::name(&name)?, to: target::name(&new.name)? }).await
}

/// Deletes a pool and the Glance images that are cached in it. Refused while it has other volumes, also in the bin.
#[utoipa::path(delete, path = "/pools/{name}", responses((status = 204)))]
pub async fn delete_pool(call: Call, Path(name): Path<String>) -> Result<NoContent> {
    ashlar_volume_api::service::delete_pool(&call.admin.control, &target::name(&name)?).await?;
    Ok(NoContent)
}
