//! Snapshots: listing, creating, deleting, cloning and reverting.

use super::locks::Lock;
use super::{Created, apply};
use crate::error::Result;
use crate::http::{Body, Call, Path};
use crate::monitor::catalog::Entry;
use crate::target::{self, SnapshotTarget, Target};
use crate::tenant;
use ashlar_types::DiskName;
use ashlar_types::control::{ControlRequest, SnapshotState};
use ashlar_volume_api::core::Snapshot as Record;
use ashlar_volume_api::core::names::given;
use axum::response::NoContent;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub struct Snapshot {
    /// The snapshot's name in the cluster.
    pub id: String,
    pub name: String,
    pub size: u64,
    pub taken_at: u64,
    /// `creating`, `available`, or another status of the Block Storage API.
    state: &'static str,
    lock: Option<Lock>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSnapshot {
    name: String,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewClone {
    /// The snapshot's id.
    snapshot: String,
    name: String,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Revert {
    /// The snapshot's id.
    snapshot: String,
}

/// Returns the snapshots that the caller may see, oldest first. Tenants do not see those of operators or former owners.
pub fn of_volume(call: &Call, entry: &Entry) -> Vec<Snapshot> {
    let mut recorded: BTreeMap<String, Snapshot> = call.admin.service.look(|state| {
        let records = entry.record.iter().flat_map(|volume| state.of_parent::<Record>(&volume.id));
        let visible = records.filter(|record| call.caller.sees(&record.project_id));
        visible.map(|record| (record.cluster_name.to_string(), of_record(record))).collect()
    });
    let mut snapshots = Vec::new();
    for info in &entry.snapshots {
        let unrecorded = || Snapshot {
            id: info.name.to_string(),
            name: info.name.to_string(),
            size: info.size,
            taken_at: info.taken_at,
            state: if info.state == SnapshotState::Creating { "creating" } else { "available" },
            lock: None,
        };
        snapshots.extend(recorded.remove(info.name.as_str()).or_else(|| call.caller.sees_all().then(unrecorded)));
    }
    snapshots.extend(recorded.into_values());
    let locks: BTreeMap<&str, _> = entry.locks.iter().map(|locked| (locked.name.as_str(), locked.lock)).collect();
    for snapshot in &mut snapshots {
        snapshot.lock = locks.get(snapshot.id.as_str()).copied().map(Lock::from);
    }
    snapshots.sort_by_key(|snapshot| snapshot.taken_at);
    snapshots
}

fn of_record(record: &Record) -> Snapshot {
    Snapshot {
        id: record.cluster_name.to_string(),
        name: tenant::display_name(given(record.name.as_deref(), &record.metadata), record.cluster_name.as_str())
            .to_owned(),
        size: tenant::bytes(record.size),
        taken_at: record.created_at.unix(),
        state: record.status.word(),
        lock: None,
    }
}

/// Takes a snapshot. Its contents are final when its state is `available`.
#[utoipa::path(post, path = "/volumes/{id}/snapshots", request_body = NewSnapshot, responses((status = 201, body = Created)))]
pub async fn create_snapshot(call: Call, Path(id): Path<String>, Body(new): Body<NewSnapshot>) -> Result<Created> {
    match Target::find(&call, &id).await? {
        Target::Cluster(volume) => {
            let (name, taken_at) = (target::name(&new.name)?, crate::unix_now());
            let request = ControlRequest::SnapshotCreate { volume, name, taken_at, thin: false };
            apply(&call, request).await.map(|_| Created { id: new.name })
        }
        Target::Project(api, volume) => {
            let uuid = api.create("snapshot", json!({ "volume_id": volume.id, "name": new.name })).await?;
            Ok(Created { id: format!("snapshot-{uuid}") })
        }
    }
}

/// Deletes a snapshot permanently. Its clones keep their data.
#[utoipa::path(
    delete,
    path = "/volumes/{id}/snapshots/{snapshot}",
    params(("id" = String, Path), ("snapshot" = String, Path)),
    responses((status = 204))
)]
pub async fn delete_snapshot(call: Call, Path((id, snapshot)): Path<(String, String)>) -> Result<NoContent> {
    match SnapshotTarget::find(&call, &id, &snapshot).await? {
        SnapshotTarget::Cluster { volume, snapshot: name } => {
            apply(&call, ControlRequest::SnapshotDelete { volume, name }).await
        }
        SnapshotTarget::Project(api, record) => {
            api.delete(&format!("/snapshots/{}", record.id)).await.map(|()| NoContent)
        }
    }
}

/// Creates a volume from a snapshot. The clone belongs to the snapshot's project, if that has one.
#[utoipa::path(post, path = "/volumes/{id}/clone", request_body = NewClone, responses((status = 201, body = Created)))]
pub async fn clone_snapshot(call: Call, Path(id): Path<String>, Body(new): Body<NewClone>) -> Result<Created> {
    match SnapshotTarget::find(&call, &id, &new.snapshot).await? {
        SnapshotTarget::Cluster { volume, snapshot } => {
            let (source, names) = (DiskName { volume, snapshot: Some(snapshot) }, vec![target::name(&new.name)?]);
            let request = ControlRequest::VolumeClone { source, names, pool: None };
            apply(&call, request).await.map(|_| Created { id: new.name })
        }
        SnapshotTarget::Project(api, record) => {
            let uuid = api.create("volume", json!({ "snapshot_id": record.id, "name": new.name })).await?;
            Ok(Created { id: format!("volume-{uuid}") })
        }
    }
}

/// Returns a detached volume to a snapshot. An undo snapshot keeps its present contents, unless its pool has no bin.
///
/// A project's snapshot must be the newest one, and have the volume's current size.
#[utoipa::path(post, path = "/volumes/{id}/revert", request_body = Revert, responses((status = 204)))]
pub async fn revert_volume(call: Call, Path(id): Path<String>, Body(to): Body<Revert>) -> Result<NoContent> {
    match SnapshotTarget::find(&call, &id, &to.snapshot).await? {
        SnapshotTarget::Cluster { volume, snapshot } => {
            apply(&call, ControlRequest::VolumeRevert { volume, snapshot, force: false }).await
        }
        SnapshotTarget::Project(api, record) => {
            let action = json!({ "revert": { "snapshot_id": record.id } });
            api.post(&format!("/volumes/{}/action", record.volume_id), action).await.map(|_| NoContent)
        }
    }
}
