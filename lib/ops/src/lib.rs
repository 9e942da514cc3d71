//! Cluster operations that take more than one request, and their safety rules (docs/internals/control-plane.md).
//!
//! The command line, both APIs and the services share them. A caller supplies its way to the metadata service and its
//! policies, and words the errors for its own users.

pub mod attachment;
pub mod drain;
mod error;
pub mod fence;
pub mod gateway;
pub mod imports;
pub mod iscsi;
pub mod iscsi_only;
pub mod locks;
pub mod maintenance;
pub mod nbd_uri;
pub mod point;
pub mod pool;
pub mod provision;
pub mod snapshot;
pub mod test_failover;

pub use error::{AttachmentError, PointError, WaitError};

use ashlar_types::control::{ControlRequest, VolumeInfo};
use ashlar_types::view::ClusterView;
use ashlar_types::{ClusterId, Name, Revision};
use ashlar_wire_control::{ControlClientError, MetadataService, Overwrites};

pub async fn cluster_id(service: &dyn MetadataService) -> Result<ClusterId, ControlClientError> {
    Ok(brief_view(service).await?.cluster)
}

pub async fn volume(service: &dyn MetadataService, name: &Name) -> Result<VolumeInfo, ControlClientError> {
    service.call(ControlRequest::VolumeShow { name: name.clone() }).await
}

/// Whether a restore or an import is writing the volume, or has left it attached and incomplete.
pub async fn is_overwritten(service: &dyn MetadataService, volume: &VolumeInfo) -> Result<bool, ControlClientError> {
    if volume.attachments.is_empty() {
        return Ok(false);
    }
    Ok(Overwrites::read(|request| service.request(request)).await?.has(volume))
}

/// Returns a view without OSDs, pools or PGs. It still has the cluster's id and all barriers.
async fn brief_view(service: &dyn MetadataService) -> Result<ClusterView, ControlClientError> {
    service.call(ControlRequest::ViewSince { revision: Revision(u64::MAX) }).await
}
