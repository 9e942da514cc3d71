//! Reading and deleting volumes.

use super::Controller;
use super::page::page;
use super::placement::{class_fabric, volume_fabric};
use crate::Result;
use crate::access::Access;
use crate::api::{Attachment, Snapshot, Volume, optional};
use crate::connection::is_node_id;
use crate::proto::{self, *};
use crate::request::{GIB, missing, required};
use tonic::{Code, Status};

pub const ENCRYPTED: &str = "volume types that hosts encrypt are not supported, because the node would store plain text; use the \
    parameter encrypted, or a type with the extra spec ashlar:encrypt";

impl Controller {
    pub(crate) fn delete_volume(&self, request: VolumeRequest) -> Result<Empty> {
        let id = required("volume_id", &request.volume_id)?;
        let _lock = self.locks.take("volume", id)?;
        let Some(volume) = optional(self.api.settled::<Volume>(id))? else { return Ok(Empty {}) };
        if !self.api.list::<Attachment>(Some(("volume_id", id)))?.is_empty() {
            return Err(Status::failed_precondition(format!("volume {id} is still attached")));
        }
        if !self.api.list::<Snapshot>(Some(("volume_id", id)))?.is_empty() {
            return Err(Status::failed_precondition(format!("volume {id} has snapshots; delete them first")));
        }
        if volume.group_id.is_some() {
            self.release_groups(&self.lock_groups()?)?;
        }
        self.delete_duplicates(&volume)?;
        self.api.delete::<Volume>(id)?;
        Ok(Empty {})
    }

    pub(crate) fn validate_volume_capabilities(
        &self,
        request: ValidateVolumeCapabilitiesRequest,
    ) -> Result<ValidateVolumeCapabilitiesResponse> {
        let ValidateVolumeCapabilitiesRequest { volume_id, volume_capabilities, parameters } = request;
        if volume_capabilities.is_empty() {
            return Err(missing("volume_capabilities"));
        }
        let volume: Volume = self.api.get(required("volume_id", &volume_id)?)?;
        let deny = |message: &str| Ok(ValidateVolumeCapabilitiesResponse { confirmed: None, message: message.into() });
        for capability in &volume_capabilities {
            match Access::parse_for(capability, volume.multiattach, Code::FailedPrecondition) {
                Err(error) if error.code() == Code::FailedPrecondition => return deny(error.message()),
                other => other?,
            };
        }
        if !parameters.is_empty() && volume.volume_type_id != Some(self.volume_type(&parameters)?.id) {
            return deny("the volume has another type");
        }
        if !parameters.is_empty() && volume_fabric(&volume)? != class_fabric(&parameters)? {
            return deny("the volume has another protocol");
        }
        let confirmed = Some(Confirmed { volume_capabilities, parameters });
        Ok(ValidateVolumeCapabilitiesResponse { confirmed, message: String::new() })
    }

    pub(crate) fn controller_get_volume(&self, request: VolumeRequest) -> Result<VolumeEntry> {
        Ok(self.entry(&self.api.get(required("volume_id", &request.volume_id)?)?))
    }

    pub(crate) fn list_volumes(&self, request: ListVolumesRequest) -> Result<ListVolumesResponse> {
        let (volumes, next_token) = page(self.api.list::<Volume>(None)?, request.max_entries, &request.starting_token)?;
        Ok(ListVolumesResponse { entries: volumes.iter().map(|volume| self.entry(volume)).collect(), next_token })
    }

    fn entry(&self, volume: &Volume) -> VolumeEntry {
        let hosts = volume.attachments.iter().filter_map(|attached| attached.host_name.clone());
        let status = &volume.header.status;
        let condition =
            VolumeCondition { abnormal: status.starts_with("error"), message: format!("the status is {status}") };
        let status = VolumeStatus {
            published_node_ids: hosts.filter(|host| is_node_id(host)).collect(),
            volume_condition: Some(condition),
        };
        VolumeEntry { volume: Some(self.describe(volume)), status: Some(status) }
    }

    pub(super) fn describe(&self, volume: &Volume) -> proto::Volume {
        proto::Volume {
            capacity_bytes: volume.size.saturating_mul(GIB),
            volume_id: volume.header.id.clone(),
            content_source: content_source(volume),
            accessible_topology: Vec::from_iter(
                self.has_topology.then(|| Topology::of_zone(&volume.availability_zone)),
            ),
        }
    }
}

pub fn content_source(volume: &Volume) -> Option<VolumeContentSource> {
    let [snapshot, volume] = [&volume.snapshot_id, &volume.source_volid].map(|id| id.clone().map(|id| Source { id }));
    (snapshot.is_some() || volume.is_some()).then_some(VolumeContentSource { snapshot, volume })
}
