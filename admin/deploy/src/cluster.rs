//! Connects to the metadata service, and reads what deployment needs from it.

use crate::error::DeployError;
use ashlar_trust::Credentials;
use ashlar_types::Revision;
use ashlar_types::control::{ControlRequest, MdsNode};
use ashlar_types::view::{ClusterView, PoolInfo};
use ashlar_wire_control::{ControlClient, MetadataService, ReplyFuture};
use std::path::Path;
use std::time::Duration;

/// Without `credentials`, the client uses no TLS.
pub fn connect(addresses: Vec<String>, credentials: Option<&Path>) -> Result<ControlClient, DeployError> {
    let credentials = credentials.map(Credentials::load_renewed).transpose()?;
    Ok(ControlClient::with_credentials(addresses, credentials)?)
}

/// Connects to these nodes afresh, with the credentials that the same file holds now.
pub(crate) fn reconnect(control: &ControlClient, addresses: Vec<String>) -> Result<ControlClient, DeployError> {
    connect(addresses, control.credentials().map(Credentials::path))
}

pub async fn mds_nodes(control: &dyn MetadataService) -> Result<Vec<MdsNode>, DeployError> {
    Ok(control.call(ControlRequest::MdsList).await?)
}

pub async fn mds_addresses(control: &dyn MetadataService) -> Result<Vec<String>, DeployError> {
    Ok(mds_nodes(control).await?.into_iter().map(|node| node.address).collect())
}

/// Returns the view without the OSDs that were removed.
pub(crate) async fn view(control: &dyn MetadataService) -> Result<ClusterView, DeployError> {
    let mut view = control.call(ControlRequest::ViewSince { revision: Revision(0) }).await?;
    ashlar_health::placement::forget_removed(&mut view);
    Ok(view)
}

pub(crate) async fn pools(control: &dyn MetadataService) -> Result<Vec<PoolInfo>, DeployError> {
    Ok(control.call(ControlRequest::PoolList).await?)
}

/// A client with a short timeout, for polling a service that may not be running.
pub(crate) struct Probe {
    pub client: ControlClient,
    pub timeout: Duration,
}

impl MetadataService for Probe {
    fn request(&self, request: ControlRequest) -> ReplyFuture<'_> {
        Box::pin(self.client.request_within(request, self.timeout))
    }
}
