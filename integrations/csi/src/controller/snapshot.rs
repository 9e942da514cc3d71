//! Snapshots of single volumes.

use super::Controller;
use super::names::set_given_name;
use super::page::page;
use crate::Result;
use crate::api::{Snapshot, optional};
use crate::proto::{self, *};
use crate::request::{GIB, check_name, check_parameters, required};
use crate::wait::unfinished;
use serde_json::json;
use tonic::{Code, Status};

impl Controller {
    pub(crate) fn create_snapshot(&self, request: CreateSnapshotRequest) -> Result<SnapshotEntry> {
        let (name, source) = (&request.name, required("source_volume_id", &request.source_volume_id)?);
        check_name(name)?;
        check_parameters(&request.parameters, &[])?;
        let _lock = self.locks.take("snapshot", name)?;
        let id = match self.named::<Snapshot>(name)?.first() {
            Some(snapshot) if snapshot.volume_id == source => snapshot.header.id.clone(),
            Some(_) => return Err(Status::already_exists(format!("snapshot {name:?} exists for another volume"))),
            None => {
                self.usable_volume(source)?;
                let mut fields = json!({ "volume_id": source });
                set_given_name(&mut fields, &[request.parameters.get("csi.storage.k8s.io/volumesnapshot/name")]);
                self.create_pending::<Snapshot>(name, fields).map_err(make_final)?
            }
        };
        // Its content can change until it is available, and the caller may resume writing after the reply.
        let snapshot: Snapshot = self.api.settled(&id).map_err(unfinished)?;
        self.confirm(&snapshot).map_err(make_final)?;
        entry(&snapshot)
    }

    pub(crate) fn delete_snapshot(&self, request: DeleteSnapshotRequest) -> Result<Empty> {
        let id = required("snapshot_id", &request.snapshot_id)?;
        let _lock = self.locks.take("snapshot", id)?;
        let Some(snapshot) = optional(self.api.settled::<Snapshot>(id))? else { return Ok(Empty {}) };
        if let Some(group) = &snapshot.group_snapshot_id {
            return Err(Status::invalid_argument(format!(
                "snapshot {id} is part of group snapshot {group}; delete that"
            )));
        }
        self.delete_duplicates(&snapshot)?;
        self.api.delete::<Snapshot>(id)?;
        Ok(Empty {})
    }

    pub(crate) fn list_snapshots(&self, request: ListSnapshotsRequest) -> Result<ListSnapshotsResponse> {
        let mut snapshots: Vec<Snapshot> = match request.snapshot_id.as_str() {
            "" => self.api.list(None)?,
            id => Vec::from_iter(self.api.find(id)?),
        };
        snapshots.retain(|one| request.source_volume_id.is_empty() || one.volume_id == request.source_volume_id);
        let (snapshots, next_token) = page(snapshots, request.max_entries, &request.starting_token)?;
        Ok(ListSnapshotsResponse { entries: snapshots.iter().map(entry).collect::<Result<_>>()?, next_token })
    }
}

/// The specification has RESOURCE_EXHAUSTED for a snapshot that does not fit. But external-snapshotter takes that to
/// mean that the snapshot may yet appear, and then lets neither the VolumeSnapshot nor its claim be deleted.
pub fn make_final(error: Status) -> Status {
    if error.code() == Code::ResourceExhausted { Status::failed_precondition(error.message()) } else { error }
}

fn entry(snapshot: &Snapshot) -> Result<SnapshotEntry> {
    Ok(SnapshotEntry { snapshot: Some(describe(snapshot)?) })
}

pub fn describe(snapshot: &Snapshot) -> Result<proto::Snapshot> {
    Ok(proto::Snapshot {
        size_bytes: snapshot.size.saturating_mul(GIB),
        snapshot_id: snapshot.header.id.clone(),
        source_volume_id: snapshot.volume_id.clone(),
        creation_time: Some(timestamp(&snapshot.created_at)?),
        ready_to_use: snapshot.is_ready(),
        group_snapshot_id: snapshot.group_snapshot_id.clone().unwrap_or_default(),
    })
}

/// The API writes UTC without a zone.
pub fn timestamp(text: &str) -> Result<Timestamp> {
    let time = format!("{text}Z").parse::<jiff::Timestamp>();
    let time = time.map_err(|error| Status::internal(format!("the volume API sent the time {text:?}: {error}")))?;
    Ok(Timestamp { seconds: time.as_second(), nanos: time.subsec_nanosecond() })
}
