//! The newest copies of each volume.

use super::locks::Lock;
use super::paging::{Page, Paging};
use crate::error::Result;
use crate::http::{Call, Query};
use ashlar_schedule_types::protection::Coverage;
use axum::Json;
use serde::Serialize;
use std::sync::Arc;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub struct VolumeProtection {
    /// The volume's name in the cluster.
    id: String,
    pool: String,
    /// `lost`, `none`, `manual` or `protected`.
    state: &'static str,
    snapshot_at: Option<u64>,
    backup_at: Option<u64>,
    /// The time of the data in the newest verified backup.
    verified_backup_at: Option<u64>,
    mirror_point_at: Option<u64>,
    schedules: Vec<String>,
    mirror_peer: Option<String>,
    losses: Vec<String>,
    /// Of the snapshots' locks, the one that ends last.
    snapshot_lock: Option<Lock>,
    /// Likewise of the backups.
    backup_lock: Option<Lock>,
    /// The source of an importing volume, which alone has the data that is not copied yet.
    source: Option<String>,
}

/// Lists the newest copies of each volume, beginning with losses. A search covers names, pools and states.
#[utoipa::path(get, path = "/protection", params(Paging), responses((status = 200, body = Page<VolumeProtection>)))]
pub async fn list_protection(call: Call, Query(paging): Query<Paging>) -> Result<Json<Page<VolumeProtection>>> {
    let (all, search) = (call.admin.monitor.coverage().await?, paging.search()?.to_lowercase());
    let names = if search.is_empty() { Arc::default() } else { call.admin.monitor.names().await };
    let text = |it: &Coverage| {
        format!("{} {} {} {}", names.replace(it.name.as_str()), it.name, it.pool, it.state.word()).to_lowercase()
    };
    let found: Vec<&Coverage> = all.iter().filter(|it| search.is_empty() || text(it).contains(&search)).collect();
    paging.of_slice(&found, |coverage| describe(coverage)).map(Json)
}

fn describe(coverage: &Coverage) -> VolumeProtection {
    VolumeProtection {
        id: coverage.name.to_string(),
        pool: coverage.pool.to_string(),
        state: coverage.state.word(),
        snapshot_at: coverage.snapshot_at,
        backup_at: coverage.backup_at,
        verified_backup_at: coverage.verified_backup_at,
        mirror_point_at: coverage.mirror_point_at,
        schedules: coverage.schedules.iter().map(ToString::to_string).collect(),
        mirror_peer: coverage.mirror_peer.as_ref().map(ToString::to_string),
        losses: coverage.losses.clone(),
        snapshot_lock: coverage.snapshot_lock.map(Lock::from),
        backup_lock: coverage.backup_lock.map(Lock::from),
        source: coverage.source.clone(),
    }
}
