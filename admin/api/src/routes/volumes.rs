//! The list of volumes, and one volume's details.

use super::attach::{self, Attachment};
use super::clients::{self, Client};
use super::paging::{Page, Paging};
use super::snapshots::{self, Snapshot};
use super::volume_changes::Provisioning;
use crate::error::Result;
use crate::http::{Call, Path, Permission, Query};
use crate::monitor::catalog::Entry;
use crate::monitor::index::Indexed;
use crate::monitor::load::{Load, Loads};
use crate::tenant::Project;
use ashlar_types::control::{DiskMode, VolumeState};
use ashlar_volume_api::core::volume_type;
use axum::Json;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub struct Volume {
    /// The volume's name in the cluster, as the CLI takes it.
    id: String,
    /// The name that the tenant chose, or else the id.
    name: String,
    project: Option<Project>,
    size: u64,
    /// `available`, `attached`, `creating`, `deleting`, or another status of the Block Storage API.
    state: &'static str,
    /// Null for tenants.
    pool: Option<String>,
    volume_type: Option<String>,
    encrypted: bool,
    snapshots: usize,
    load: Load,
}

#[derive(Serialize, ToSchema)]
pub struct VolumeDetail {
    volume: Volume,
    /// The volume's UUID in the Block Storage API.
    api_id: Option<String>,
    provision: Option<Provisioning>,
    /// False if detaching discards everything written during the attachment.
    persistent: bool,
    /// Raw bytes, including snapshots. Null for tenants.
    used: Option<u64>,
    /// Empty for tenants.
    labels: BTreeMap<String, String>,
    qos: BTreeMap<String, u64>,
    clones: usize,
    /// Oldest first.
    snapshots: Vec<Snapshot>,
    attachments: Vec<Attachment>,
    clients: Vec<Client>,
    /// The seconds for which the bin keeps the volume if this user deletes it. With 0, deletion is permanent.
    retention: u64,
    /// What an importing volume still reads. Null for tenants.
    source: Option<String>,
}

/// Repeats the fields of `Paging`, because serde cannot flatten numbers from a query string.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Filter {
    pool: Option<String>,
    search: Option<String>,
    offset: Option<usize>,
    limit: Option<usize>,
}

/// Lists volumes by name. The search covers names and ids, and with `see_cluster` also projects and labels.
#[utoipa::path(
    get,
    path = "/volumes",
    params(Paging, ("pool" = Option<String>, Query, description = "A pool's name. Requires `see_cluster`.")),
    responses((status = 200, body = Page<Volume>))
)]
pub async fn list_volumes(call: Call, Query(filter): Query<Filter>) -> Result<Json<Page<Volume>>> {
    let Filter { pool, search, offset, limit } = filter;
    let pool = pool.as_deref().filter(|pool| !pool.is_empty());
    if pool.is_some() {
        Permission::SeeCluster.check(&call.caller)?;
    }
    let (catalog, loads) = (call.admin.monitor.catalog().await?, call.admin.monitor.loads());
    let view = |entry: &Entry| summary(&call, entry, &loads);
    Paging { search, offset, limit }.of_index(&catalog.volumes, &call.caller, pool, view).map(Json)
}

/// Shows a volume with its snapshots, attachments and clients.
#[utoipa::path(get, path = "/volumes/{id}", responses((status = 200, body = VolumeDetail)))]
pub async fn show_volume(call: Call, Path(id): Path<String>) -> Result<Json<VolumeDetail>> {
    let catalog = call.admin.monitor.catalog().await?;
    let entry = catalog.find(&call.caller, &id)?;
    let mut detail = VolumeDetail {
        volume: summary(&call, entry, &call.admin.monitor.loads()),
        api_id: entry.record.as_ref().map(|record| record.id.clone()),
        provision: None,
        persistent: entry.info.as_ref().is_none_or(|info| info.disk_mode != DiskMode::IndependentNonpersistent),
        used: None,
        labels: BTreeMap::new(),
        qos: BTreeMap::new(),
        clones: 0,
        snapshots: snapshots::of_volume(&call, entry),
        attachments: Vec::new(),
        clients: Vec::new(),
        retention: 0,
        source: None,
    };
    let Some(info) = &entry.info else { return Ok(Json(detail)) };
    detail.provision = Some(info.provision.into());
    detail.qos = info.qos.settings().into_iter().collect();
    detail.attachments = attach::of_volume(&call, entry, info).await;
    detail.clients = clients::of_volume(&call, info).await.into_iter().map(Client::from).collect();
    if call.caller.sees_all() {
        detail.clones = catalog.clones_of(info.id).len();
        detail.source = catalog.import_of(info).map(|import| import.source.clone());
        detail.labels = info.properties.labels.clone();
        detail.used = call.admin.monitor.space_of(info.id).await.as_ref().map(super::pools::used_bytes);
    } else {
        detail.clones = catalog.clones_of(info.id).filter(|clone| clone.is_visible_to(&call.caller)).count();
    }
    let cluster = call.admin.monitor.cluster().await?;
    let uses_bin = call.caller.sees_all() || cluster.snapshot.view.has_level(ashlar_types::Level::EIGHT);
    // The default bin does not keep a volume that wipes its freed blocks, so nothing is promised for one.
    if uses_bin && !info.wipe_freed && (entry.record.is_none() || info.owner.is_some()) {
        detail.retention = cluster.pool_space(info.pool).retention;
    }
    Ok(Json(detail))
}

pub fn summary(call: &Call, entry: &Entry, loads: &Loads) -> Volume {
    let type_name = |record| call.admin.service.look(|state| Some(volume_type::of_volume(state, record)?.name.clone()));
    Volume {
        id: entry.id.clone(),
        name: entry.name().to_owned(),
        project: entry.project.clone(),
        size: entry.size(),
        state: state(entry),
        pool: entry.pool().filter(|_| call.caller.sees_all()).map(str::to_owned),
        volume_type: entry.record.as_deref().and_then(type_name),
        encrypted: entry.info.as_ref().is_some_and(|info| info.properties.encrypted),
        snapshots: snapshots::of_volume(call, entry).len(),
        load: entry.info.as_ref().map(|info| loads.of_volume(info)).unwrap_or_default().into(),
    }
}

fn state(entry: &Entry) -> &'static str {
    let status = entry.record.as_ref().map_or("available", |record| record.status.word());
    match (status, entry.info.as_ref().map(|info| info.state)) {
        ("in-use", _) | ("available", Some(VolumeState::Attached)) => "attached",
        ("available", Some(VolumeState::Creating)) => "creating",
        ("available", Some(VolumeState::Deleting)) => "deleting",
        _ => status,
    }
}
