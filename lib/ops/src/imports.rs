//! Volumes that still read a source outside the cluster.

use ashlar_types::control::ControlRequest;
use ashlar_types::source::Importing;
use ashlar_wire_control::{ControlClientError, MetadataService, if_understood};

/// Includes the volumes in the bin. A leader of an older version has none.
pub async fn list(service: &dyn MetadataService) -> Result<Vec<Importing>, ControlClientError> {
    Ok(if_understood(service.call(ControlRequest::SourceList).await)?.unwrap_or_default())
}
