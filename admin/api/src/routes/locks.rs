//! The locks of snapshots.

use super::apply;
use super::paging::{Page, Paging};
use crate::error::Result;
use crate::http::{Body, Call, Path, Query};
use crate::monitor::catalog::Entry;
use crate::target;
use ashlar_types::DiskName;
use ashlar_types::control::ControlRequest;
use ashlar_types::lock::{self, LockRule};
use axum::Json;
use axum::response::NoContent;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Clone, Copy, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LockMode {
    /// A security administrator can lift the lock.
    Governance,
    /// Nobody can lift or shorten the lock.
    Compliance,
}

#[derive(Serialize, ToSchema)]
pub struct Lock {
    mode: LockMode,
    /// A snapshot's lock ends later by the time for which the metadata service is down.
    until: u64,
}

#[derive(Serialize, ToSchema)]
pub struct LockedSnapshot {
    /// `VOLUME@SNAPSHOT`, of the two ids.
    id: String,
    volume: String,
    volume_name: String,
    snapshot: String,
    taken_at: u64,
    lock: Lock,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewLock {
    /// From now, up to 3,650 days.
    seconds: u64,
    /// The default is `governance`.
    mode: Option<LockMode>,
}

/// Lists the locked snapshots by volume, oldest first. A search covers names, ids and modes.
#[utoipa::path(get, path = "/locks", params(Paging), responses((status = 200, body = Page<LockedSnapshot>)))]
pub async fn list_locks(call: Call, Query(paging): Query<Paging>) -> Result<Json<Page<LockedSnapshot>>> {
    let (catalog, search) = (call.admin.monitor.catalog().await?, paging.search()?.to_lowercase());
    let all = catalog.volumes.items.iter().flat_map(|entry| entry.locks.iter().map(move |locked| (entry, locked)));
    let text = |(entry, it): &(&Entry, &lock::LockedSnapshot)| {
        format!("{} {}@{} {}", entry.name(), it.volume_name, it.name, it.lock.mode).to_lowercase()
    };
    let found: Vec<_> = all.filter(|it| search.is_empty() || text(it).contains(&search)).collect();
    let page = paging.of_slice(&found, |(entry, locked)| LockedSnapshot {
        id: format!("{}@{}", locked.volume_name, locked.name),
        volume: locked.volume_name.to_string(),
        volume_name: entry.name().to_owned(),
        snapshot: locked.name.to_string(),
        taken_at: locked.taken_at,
        lock: locked.lock.into(),
    });
    page.map(Json)
}

/// Locks a snapshot, so that neither it nor its volume can be deleted. A lock can only be extended or made stricter.
#[utoipa::path(
    put,
    path = "/volumes/{id}/snapshots/{snapshot}/lock",
    params(("id" = String, Path), ("snapshot" = String, Path)),
    request_body = NewLock,
    responses((status = 204))
)]
pub async fn lock_snapshot(
    call: Call,
    Path((id, snapshot)): Path<(String, String)>,
    Body(new): Body<NewLock>,
) -> Result<NoContent> {
    let rule = LockRule { mode: new.mode.unwrap_or(LockMode::Governance).into(), seconds: new.seconds };
    ashlar_ops::locks::lock(&call.admin.control, vec![disk(&id, &snapshot)?], rule).await?;
    Ok(NoContent)
}

/// Lifts a snapshot's lock in governance mode.
#[utoipa::path(
    delete,
    path = "/volumes/{id}/snapshots/{snapshot}/lock",
    params(("id" = String, Path), ("snapshot" = String, Path)),
    responses((status = 204))
)]
pub async fn unlock_snapshot(call: Call, Path((id, snapshot)): Path<(String, String)>) -> Result<NoContent> {
    apply(&call, ControlRequest::SnapshotUnlock { snapshot: disk(&id, &snapshot)? }).await
}

fn disk(volume: &str, snapshot: &str) -> Result<DiskName> {
    Ok(DiskName { volume: target::name(volume)?, snapshot: Some(target::name(snapshot)?) })
}

impl From<lock::Lock> for Lock {
    fn from(lock: lock::Lock) -> Lock {
        Lock { mode: lock.mode.into(), until: lock.until }
    }
}

impl From<lock::LockMode> for LockMode {
    fn from(mode: lock::LockMode) -> LockMode {
        match mode {
            lock::LockMode::Governance => LockMode::Governance,
            lock::LockMode::Compliance => LockMode::Compliance,
        }
    }
}

impl From<LockMode> for lock::LockMode {
    fn from(mode: LockMode) -> lock::LockMode {
        match mode {
            LockMode::Governance => lock::LockMode::Governance,
            LockMode::Compliance => lock::LockMode::Compliance,
        }
    }
}
