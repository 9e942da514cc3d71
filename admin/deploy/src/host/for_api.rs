//! Offers the procedures of `ashlar host` to the administration API.

use super::inventory::Inventory;
use super::{Grant, check_not_own, remove, unknown};
use crate::error::DeployError;
use crate::layout::Layout;
use crate::place::Place;
use crate::setup::hosts;
use crate::setup::invitations::{Invited, LIFETIME};
use crate::{cluster, process};
use ashlar_admin_api::deployment::{Deployment, Error, ErrorCode, HostRemovalPlan, JoinCommand, NewHost, Procedure};
use ashlar_health::placement::copies_on;
use ashlar_types::control::ControlRequest;
use ashlar_types::recovery::RecoveryStatus;
use ashlar_types::{Name, OsdId};
use ashlar_wire_control::ControlClient;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, PoisonError};

#[derive(Debug)]
pub struct ApiDeployment {
    /// The cluster of `ashlar up` that the API belongs to, if any.
    local: Option<Layout>,
    /// A process of its own, because inspecting the API's pid file from within the API would release its lock.
    agent: Mutex<Option<Child>>,
}

impl ApiDeployment {
    pub fn new(api_config: &Path) -> ApiDeployment {
        ApiDeployment { local: Layout::around_config(api_config), agent: Mutex::default() }
    }
}

impl Deployment for ApiDeployment {
    fn invite(&self, control: ControlClient, host: NewHost) -> Procedure<JoinCommand> {
        boxed(async move {
            let NewHost { name, roles, hypervisor_pool, jobs, seconds } = host;
            let hypervisor_pools = hypervisor_pool.into_iter().collect();
            let grant = Grant { roles, takes_jobs: jobs, hypervisor_pools, witness: false };
            let Invited { token, roles, expires_at, .. } =
                super::add(&control, &name, grant, seconds.unwrap_or(LIFETIME)).await?;
            Ok(JoinCommand { command: format!("echo {token} | ashlar join - --start"), roles, expires_at })
        })
    }

    fn plan_removal(&self, control: ControlClient, host: Name, force: bool) -> Procedure<HostRemovalPlan> {
        boxed(async move { plan_removal(&control, &host, force).await })
    }

    fn remove(&self, control: ControlClient, host: Name, force: bool) -> Procedure<bool> {
        boxed(async move {
            let Some(osds) = remove::begin(&control, &host, force).await? else { return Ok(true) };
            if copies_left(&control, &osds).await? > 0 {
                return Ok(false);
            }
            // The API cannot write its host's files. Daemons learn the remaining nodes from the leader.
            remove::finish(&control, &Place::Addresses(Vec::new()), &host, force).await.map(|_| true)
        })
    }

    fn assign(&self, control: ControlClient, host: String, osd: OsdId) -> Procedure<()> {
        boxed(async move { hosts::assign(&control, &host, osd).await })
    }

    fn start_agent(&self) -> Result<(), Error> {
        let Some(layout) = &self.local else { return Ok(()) };
        let mut agent = self.agent.lock().unwrap_or_else(PoisonError::into_inner);
        if !agent.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None))) {
            let child = process::own_program().and_then(|program| {
                let arguments = ["agent", "--until-eof", "--cluster"];
                Command::new(program).args(arguments).arg(layout.root()).stdin(Stdio::piped()).spawn()
            });
            *agent =
                Some(child.map_err(|source| to_api(DeployError::System { what: "cannot start the agent", source }))?);
        }
        Ok(())
    }
}

async fn plan_removal(control: &ControlClient, name: &Name, force: bool) -> Result<HostRemovalPlan, DeployError> {
    let host = Inventory::take(control, name).await?;
    if host.is_empty() {
        return Err(unknown(name));
    }
    let refusal = match check_not_own(control, name, "remove").and(remove::check_all(control, &host, force).await) {
        Err(DeployError::Precondition { what }) => Some(what),
        checked => checked.map(|()| None)?,
    };
    let drained = remove::drained(&host, force);
    let copies_to_move = copies_left(control, &drained).await?;
    let mut daemons: Vec<String> = host.osds.iter().map(ToString::to_string).collect();
    daemons.extend(host.nodes.iter().map(ToString::to_string));
    daemons.extend(host.front_ends.iter().map(ToString::to_string));
    Ok(HostRemovalPlan {
        refusal,
        daemons,
        copies_to_move,
        copies_abandoned: host
            .osds
            .iter()
            .filter(|id| !drained.contains(id))
            .map(|id| copies_on(&host.view, *id))
            .sum(),
        has_ca_key: host.record.is_some_and(|record| record.value.has_ca_key()),
    })
}

async fn copies_left(control: &ControlClient, osds: &[OsdId]) -> Result<usize, DeployError> {
    let view = cluster::view(control).await?;
    let recovery: RecoveryStatus = control.call(ControlRequest::RecoveryStatus).await?;
    Ok(osds.iter().map(|osd| ashlar_ops::drain::copies_left(&view, &recovery, *osd)).sum())
}

fn boxed<T: 'static>(work: impl Future<Output = Result<T, DeployError>> + Send + 'static) -> Procedure<T> {
    Box::pin(async move { work.await.map_err(to_api) })
}

fn to_api(error: DeployError) -> Error {
    let code = match error {
        DeployError::Control(error) => return error.into(),
        DeployError::Usage { .. } => ErrorCode::Invalid,
        DeployError::NotFound { .. } | DeployError::UnknownOsd { .. } => ErrorCode::NotFound,
        DeployError::Precondition { .. } => ErrorCode::Conflict,
        _ => ErrorCode::Unavailable,
    };
    Error::new(code, error.one_line())
}
