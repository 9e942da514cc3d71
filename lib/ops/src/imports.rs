//! Volumes that still read a source outside the cluster.

use ashlar_types::control::ControlRequest;
use ashlar_types::source::Importing;
use ashlar_wire_control::{ControlClientError, MetadataService};

/// Includes the volumes in the bin.
pub async fn list(service: &dyn MetadataService) -> Result<Vec<Importing>, ControlClientError> {
    service.call(ControlRequest::SourceList).await
}
