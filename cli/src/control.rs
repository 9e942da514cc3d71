//! Questions to the metadata service.

use crate::error::CliError;
use crate::placement;
use ashlar_deploy::cluster;
use ashlar_deploy::progress::explain_wait;
use ashlar_types::control::{ControlReply, ControlRequest, Handling, OsdUsage, VolumeInfo};
use ashlar_types::monitoring::MonitorStatus;
use ashlar_types::perf::OsdPerf;
use ashlar_types::view::{ClusterView, PoolInfo};
use ashlar_types::{Name, OsdId, PgId, Revision};
use ashlar_wire_control::{ControlClient, FromReply, MetadataService, ReplyFuture};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// How long an election, or a restart of all nodes, may take.
const PATIENCE: Duration = Duration::from_secs(10);
const WAITING_FOR_CHANGE: &str = "waiting for the metadata service to confirm a change (see `ashlar health`). It may \
                                  still take effect if you interrupt this command.";

#[derive(Clone, Debug)]
pub struct Control {
    client: ControlClient,
    patience: Duration,
}

/// What the leader knows beyond the replicated state.
#[derive(Clone, Debug)]
pub struct ServiceStatus {
    /// Its address.
    pub leader: String,
    /// Of OSDs that the leader has heard of their space.
    pub usage: BTreeMap<OsdId, OsdUsage>,
    /// Deleted volumes that clones stand on.
    pub volumes_kept: u64,
    pub volumes_in_bin: u64,
    /// Their sizes together.
    pub bin_bytes: u64,
}

impl MetadataService for Control {
    fn request(&self, request: ControlRequest) -> ReplyFuture<'_> {
        Box::pin(async move {
            let notice = crate::owner_notice::prepare(&self.client, &request, self.patience).await?;
            let is_change = request.properties().handling == Handling::Logged;
            let reply = self.client.request_within(request, self.patience);
            let reply = if is_change { explain_wait(WAITING_FOR_CHANGE, reply).await? } else { reply.await? };
            notice.print();
            Ok(reply)
        })
    }
}

impl Control {
    pub fn new(addresses: Vec<String>, credentials: Option<&Path>) -> Result<Control, CliError> {
        Ok(Control { client: cluster::connect(addresses, credentials)?, patience: PATIENCE })
    }

    /// Whether the command runs with the certificate of a gateway or a hypervisor.
    pub fn is_gateway(&self) -> bool {
        self.client().credentials().is_some_and(|own| own.identity().role == ashlar_trust::Role::Gateway)
    }

    /// For those who ask by themselves.
    pub fn client(&self) -> &ControlClient {
        &self.client
    }

    /// The time limit of each request.
    pub fn timeout(&self) -> Duration {
        self.patience
    }

    pub fn with_patience(self, patience: Duration) -> Control {
        Control { patience, ..self }
    }

    /// Sends a request whose reply does not matter, or can be of several kinds.
    pub async fn ask(&self, request: ControlRequest) -> Result<ControlReply, CliError> {
        Ok(self.request(request).await?)
    }

    /// Sends a request and unpacks its reply.
    pub async fn call<T: FromReply>(&self, request: ControlRequest) -> Result<T, CliError> {
        Ok(T::from_reply(self.ask(request).await?)?)
    }

    pub async fn status(&self) -> Result<ServiceStatus, CliError> {
        let status: ashlar_types::control::ServiceStatus = self.call(ControlRequest::ServiceStatus).await?;
        Ok(ServiceStatus {
            leader: status.address,
            usage: status.usage.into_iter().filter(|(_, usage)| usage.total > 0).collect(),
            volumes_kept: status.volumes_kept,
            volumes_in_bin: status.volumes_in_bin,
            bin_bytes: status.bin_bytes,
        })
    }

    /// Empty if the leader does not answer.
    pub async fn monitor_status(&self) -> MonitorStatus {
        self.call(ControlRequest::MonitorStatus).await.unwrap_or_default()
    }

    pub async fn view(&self) -> Result<ClusterView, CliError> {
        self.view_since(Revision(0)).await
    }

    /// What changed since.
    pub async fn view_since(&self, revision: Revision) -> Result<ClusterView, CliError> {
        let mut view = self.call(ControlRequest::ViewSince { revision }).await?;
        placement::forget_removed(&mut view);
        Ok(view)
    }

    /// The number of the wish, and the PGs that the request was for.
    pub async fn scrub(&self, request: ControlRequest) -> Result<(u64, Vec<PgId>), CliError> {
        self.call(request).await
    }

    /// What OSDs have told of the time of their requests.
    pub async fn perf(&self) -> Result<Vec<OsdPerf>, CliError> {
        self.call(ControlRequest::PerfStatus).await
    }

    pub async fn pools(&self) -> Result<Vec<PoolInfo>, CliError> {
        self.call(ControlRequest::PoolList).await
    }

    pub async fn volumes(&self) -> Result<Vec<VolumeInfo>, CliError> {
        self.call(ControlRequest::VolumeList).await
    }

    pub async fn volume(&self, name: Name) -> Result<VolumeInfo, CliError> {
        self.call(ControlRequest::VolumeShow { name }).await
    }
}
