//! Group snapshots.
//!
//! CSI snapshots any set of volumes, while the API snapshots a group and allows a volume in only one. Volumes therefore
//! join a group only while the snapshot is taken. A group has to outlive its snapshots and counts against a quota, so
//! groups are reused.

use super::Controller;
use super::placement::find_type;
use super::snapshot::{describe, make_final, timestamp};
use crate::api::{Group, GroupSnapshot, Snapshot, Volume, optional};
use crate::locks::Lock;
use crate::proto::*;
use crate::request::{check_name, check_parameters, missing, required};
use crate::wait::unfinished;
use crate::{DRIVER_NAME, Result};
use serde_json::json;
use std::collections::BTreeSet;
use tonic::Status;

const TYPE_PARAMETER: &str = "groupType";

impl Controller {
    pub(crate) fn create_volume_group_snapshot(
        &self,
        request: CreateVolumeGroupSnapshotRequest,
    ) -> Result<GroupSnapshotResponse> {
        let name = &request.name;
        check_name(name)?;
        check_parameters(&request.parameters, &[TYPE_PARAMETER])?;
        let sources: BTreeSet<&str> = request.source_volume_ids.iter().map(String::as_str).collect();
        if sources.is_empty() {
            return Err(missing("source_volume_ids"));
        }
        let group_type = request.parameters.get(TYPE_PARAMETER).ok_or_else(|| missing("the parameter groupType"))?;
        let group_type = find_type(self.api.read("/group_types", "group_types")?, group_type)?.id;
        let lock = self.lock_groups()?;
        // Lists have the newest first, so a duplicate from a delayed request does not change the answer.
        let id = match self.api.list::<GroupSnapshot>(Some(("name", name)))?.pop() {
            Some(existing) => Ok(existing.id),
            None => {
                self.release_groups(&lock)?;
                self.start_group_snapshot(name, &sources, &group_type).map_err(make_final)
            }
        };
        let finished = id.and_then(|id| self.finish_group_snapshot(&id));
        // The snapshot may exist, so Kubernetes has to call again.
        self.release_groups(&lock).map_err(unfinished)?;
        let whole = finished?;
        let described = self.describe_group(&whole).map_err(unfinished)?;
        let taken: BTreeSet<&str> = described.snapshots.iter().map(|part| part.source_volume_id.as_str()).collect();
        if taken != sources || whole.group_type_id != group_type {
            return Err(Status::already_exists(format!(
                "group snapshot {name:?} exists with other volumes or another type"
            )));
        }
        Ok(GroupSnapshotResponse { group_snapshot: Some(described) })
    }

    fn start_group_snapshot(&self, name: &str, sources: &BTreeSet<&str>, group_type: &str) -> Result<String> {
        let mut types = BTreeSet::new();
        for id in sources {
            types.extend(self.usable_volume(id)?.volume_type_id);
        }
        let fits =
            |group: &Group| group.group_type == group_type && types.iter().all(|id| group.volume_types.contains(id));
        let group = match self.own_groups()?.into_iter().find(fits) {
            Some(group) => group.id,
            None => self
                .api
                .create::<Group>(json!({ "name": DRIVER_NAME, "group_type": group_type, "volume_types": types }))?,
        };
        self.api
            .update::<Group>(&group, json!({ "add_volumes": Vec::from_iter(sources.iter().copied()).join(",") }))?;
        self.api.create::<GroupSnapshot>(json!({ "name": name, "group_id": group }))
    }

    fn finish_group_snapshot(&self, id: &str) -> Result<GroupSnapshot> {
        let whole: GroupSnapshot = self.api.settled(id).map_err(unfinished)?;
        if whole.status == "available" {
            return Ok(whole);
        }
        let parts = self.describe_group(&whole).map_err(unfinished)?.snapshots;
        let failed = parts.iter().find(|part| !part.ready_to_use);
        let reason = self.api.failure(failed.map_or(id, |part| part.snapshot_id.as_str()));
        // It is also an error if an operator has deleted one part, and the other parts are then worth keeping.
        if !parts.iter().any(|part| part.ready_to_use) {
            self.api.delete::<GroupSnapshot>(id).map_err(unfinished)?;
        }
        Err(Status::failed_precondition(format!("group snapshot {id} has failed: {reason}")))
    }

    pub(crate) fn get_volume_group_snapshot(&self, request: GroupSnapshotRequest) -> Result<GroupSnapshotResponse> {
        let whole: GroupSnapshot = self.api.get(required("group_snapshot_id", &request.group_snapshot_id)?)?;
        let described = self.describe_group(&whole)?;
        let parts: BTreeSet<&String> = described.snapshots.iter().map(|part| &part.snapshot_id).collect();
        let expected: BTreeSet<&String> = request.snapshot_ids.iter().collect();
        // One that has lost a part must remain deletable.
        if parts != expected && (described.ready_to_use || !parts.is_subset(&expected)) {
            return Err(Status::invalid_argument(format!(
                "snapshot_ids differs from the group's snapshots, {parts:?}"
            )));
        }
        Ok(GroupSnapshotResponse { group_snapshot: Some(described) })
    }

    pub(crate) fn delete_volume_group_snapshot(&self, request: GroupSnapshotRequest) -> Result<Empty> {
        let lock = self.lock_groups()?;
        if optional(self.get_volume_group_snapshot(request.clone()))?.is_some() {
            self.api.delete::<GroupSnapshot>(&request.group_snapshot_id)?;
        }
        self.release_groups(&lock)?;
        Ok(Empty {})
    }

    fn describe_group(&self, whole: &GroupSnapshot) -> Result<VolumeGroupSnapshot> {
        // Only administrators can filter by group snapshot.
        let all: Vec<Snapshot> = self.api.list(None)?;
        let parts = all.iter().filter(|part| part.group_snapshot_id.as_ref() == Some(&whole.id));
        Ok(VolumeGroupSnapshot {
            group_snapshot_id: whole.id.clone(),
            snapshots: parts.map(describe).collect::<Result<_>>()?,
            creation_time: Some(timestamp(&whole.created_at)?),
            ready_to_use: whole.status == "available",
        })
    }

    fn own_groups(&self) -> Result<Vec<Group>> {
        self.api.list(Some(("name", DRIVER_NAME)))
    }

    pub(super) fn lock_groups(&self) -> Result<Lock<'_>> {
        self.locks.take("the groups of", DRIVER_NAME)
    }

    /// Empties the plugin's groups, and deletes those without snapshots.
    pub(super) fn release_groups(&self, _groups: &Lock<'_>) -> Result<()> {
        for Group { id, .. } in self.own_groups()? {
            let members: Vec<Volume> = self.api.list(Some(("group_id", &id)))?;
            // The API lets no volume leave its group after a failed expansion.
            for member in members.iter().filter(|member| member.header.status == "error_extending") {
                self.usable_volume(&member.header.id)?;
            }
            let members: Vec<String> = members.into_iter().map(|volume| volume.header.id).collect();
            if !members.is_empty() {
                self.api.update::<Group>(&id, json!({ "remove_volumes": members.join(",") }))?;
            }
            if self.api.list::<GroupSnapshot>(Some(("group_id", &id)))?.is_empty() {
                self.api.act::<Group>(&id, "delete", json!({ "delete-volumes": false }))?;
            }
        }
        Ok(())
    }
}
