//! Expanding volumes, and keeping them usable when that fails.

use super::Controller;
use crate::Result;
use crate::access::Access;
use crate::api::Volume;
use crate::proto::{ControllerExpandVolumeRequest, ControllerExpandVolumeResponse};
use crate::request::{GIB, missing, required};
use crate::wait::unfinished;
use serde_json::json;
use tonic::{Code, Status};

impl Controller {
    pub(crate) fn controller_expand_volume(
        &self,
        request: ControllerExpandVolumeRequest,
    ) -> Result<ControllerExpandVolumeResponse> {
        let id = required("volume_id", &request.volume_id)?;
        let range = request.capacity_range.ok_or_else(|| missing("capacity_range"))?;
        let _lock = self.locks.take("volume", id)?;
        let volume = self.usable_volume(id)?;
        if let Some(capability) = &request.volume_capability {
            Access::parse_for(capability, volume.multiattach, Code::InvalidArgument)?;
        }
        let size = range.gib(volume.size)?;
        if size > volume.size {
            self.extend(&volume, size)?;
        }
        // A raw block device needs the node too, which has to rescan its paths.
        Ok(ControllerExpandVolumeResponse { capacity_bytes: size * GIB, node_expansion_required: true })
    }

    /// A size that does not fit is OUT_OF_RANGE. After RESOURCE_EXHAUSTED, external-resizer would repeat that size even
    /// if the user lowered the claim.
    fn extend(&self, volume: &Volume, gib: i64) -> Result<()> {
        let id = &volume.header.id;
        self.check_size(gib)?;
        self.api.act::<Volume>(id, "os-extend", json!({ "new_size": gib })).map_err(|error| match error.code() {
            Code::ResourceExhausted => Status::out_of_range(error.message()),
            // The status allows it, so the type's maximum size has refused it.
            Code::FailedPrecondition if volume.is_ready() => Status::out_of_range(error.message()),
            _ => error,
        })?;
        if self.usable_volume(id).map_err(unfinished)?.size < gib {
            return Err(Status::out_of_range(format!("cannot expand volume {id}: {}", self.api.failure(id))));
        }
        Ok(())
    }

    /// Waits until the volume has settled, and clears a failed expansion, which would block every other use.
    /// Each call does this, because the controller may have been killed before it saw the failure.
    pub(super) fn usable_volume(&self, id: &str) -> Result<Volume> {
        let volume: Volume = self.api.settled(id)?;
        if volume.header.status != "error_extending" {
            return Ok(volume);
        }
        self.api.act::<Volume>(id, "ashlar-clear_extend_error", json!({}))?;
        self.api.settled(id)
    }
}
