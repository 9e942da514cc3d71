//! The procedures that the API shares with `ashlar host`. `ashlar-deploy` has them, and depends on this crate because
//! it writes the API's configuration, so the binary passes them in.

pub use crate::error::{Error, ErrorCode};

use ashlar_trust::Role;
use ashlar_types::{Name, OsdId};
use ashlar_wire_control::ControlClient;
use serde::{Deserialize, Serialize};
use std::pin::Pin;
use utoipa::ToSchema;

pub type Procedure<T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send>>;

pub trait Deployment: Send + Sync {
    fn invite(&self, control: ControlClient, host: NewHost) -> Procedure<JoinCommand>;

    fn plan_removal(&self, control: ControlClient, host: Name, force: bool) -> Procedure<HostRemovalPlan>;

    /// Returns false while the host's data is still moving. A later call finishes the removal.
    fn remove(&self, control: ControlClient, host: Name, force: bool) -> Procedure<bool>;

    /// Allows a host to run an OSD.
    fn assign(&self, control: ControlClient, host: String, osd: OsdId) -> Procedure<()>;

    /// Starts the agent of a cluster of `ashlar up`. Other hosts run theirs as a service.
    fn start_agent(&self) -> Result<(), Error>;
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewHost {
    #[schema(value_type = String)]
    pub name: Name,
    /// Without any, the host gets the default roles of `ashlar host add`.
    #[serde(default)]
    #[schema(value_type = Vec<String>)]
    pub roles: Vec<Role>,
    /// Makes the host a hypervisor that is confined to this pool. It excludes `roles` and `jobs`.
    #[schema(value_type = Option<String>)]
    pub hypervisor_pool: Option<Name>,
    /// Lets the host's gateway run jobs for any volume.
    #[serde(default)]
    pub jobs: bool,
    /// The token's lifetime, at most a week. The default is an hour.
    pub seconds: Option<u64>,
}

#[derive(Serialize, ToSchema)]
#[expect(missing_debug_implementations, reason = "the command contains a secret")]
pub struct JoinCommand {
    /// The cluster keeps only a hash of its token, so it cannot be shown again.
    pub command: String,
    #[schema(value_type = Vec<String>)]
    pub roles: Vec<Role>,
    pub expires_at: u64,
}

#[derive(Debug, Serialize, ToSchema)]
pub struct HostRemovalPlan {
    /// Why the host cannot be removed now.
    pub refusal: Option<String>,
    /// The daemons that leave the cluster.
    pub daemons: Vec<String>,
    /// The copies of placement groups that must move first.
    pub copies_to_move: usize,
    /// The copies on OSDs that are down, which a forced removal does not wait for.
    pub copies_abandoned: usize,
    pub has_ca_key: bool,
}
