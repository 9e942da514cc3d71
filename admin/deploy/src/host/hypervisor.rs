//! The preconditions of the role `hypervisor`. Nothing that a host holds may reach beyond its pool.

use super::Grant;
use crate::cluster;
use crate::error::DeployError;
use ashlar_trust::hosts::{Host, Hypervisor};
use ashlar_types::control::ControlRequest;
use ashlar_types::job::JobInfo;
use ashlar_types::nvme::Fabric;
use ashlar_types::view::PoolInfo;
use ashlar_types::{Level, Name};
use ashlar_wire_control::ControlClient;

/// Returns the host's confinement after this grant. A grant without any role keeps the present one.
pub(super) async fn confinement(
    control: &ControlClient,
    host: &Host,
    grant: &Grant,
) -> Result<Option<Hypervisor>, DeployError> {
    let name = &host.name;
    let wanted = match &grant.hypervisor_pool {
        Some(pool) => Some(of_pool(control, name, pool).await?),
        None => host.hypervisor.clone().filter(|_| grant.roles.is_empty()),
    };
    if wanted.is_some() && (grant.takes_jobs || !grant.roles.is_empty()) {
        let what = "a hypervisor can have no other role and run no jobs, because those reach all pools".into();
        return Err(DeployError::Usage { what });
    }
    if wanted != host.hypervisor && !host.roles.is_empty() {
        let why =
            format!("it has joined as {}; run `ashlar host revoke {name}` first", host.describe_roles(&host.roles));
        return Err(refusal(name, &why));
    }
    if let Some(wanted) = &wanted {
        check_gateway(control, name, wanted).await?;
    }
    Ok(wanted)
}

async fn of_pool(control: &ControlClient, host: &Name, pool: &Name) -> Result<Hypervisor, DeployError> {
    if !cluster::view(control).await?.has_level(Level::SIX) {
        let why = format!("hypervisors need {}; upgrade all daemons, then run `ashlar upgrade finish`", Level::SIX);
        return Err(refusal(host, &why));
    }
    let pools: Vec<PoolInfo> = control.call(ControlRequest::PoolList).await?;
    let found = pools.into_iter().find(|info| info.name == *pool);
    let missing = || DeployError::NotFound { what: format!("there is no pool {pool}; see `ashlar pool list`") };
    found.map(|info| Hypervisor { pool: info.id, pool_name: info.name }).ok_or_else(missing)
}

/// The hypervisor would inherit what an earlier gateway of its name has left.
pub(super) async fn check_gateway(
    control: &ControlClient,
    name: &Name,
    wanted: &Hypervisor,
) -> Result<(), DeployError> {
    for attachment in ashlar_ops::gateway::attachments(control, name.as_str()).await? {
        if !wanted.manages(&ashlar_ops::volume(control, &attachment.name.volume).await?) {
            return Err(refusal(name, &format!("{} is attached to its gateway; detach it first", attachment.name)));
        }
    }
    for fabric in [Fabric::Iscsi, Fabric::Nvme] {
        let portals = ashlar_ops::iscsi::portals(control, fabric).await?;
        if portals.iter().any(|portal| portal.name == name.as_str() && !portal.address.is_empty()) {
            let why = format!("its gateway is a portal for {fabric}; run `ashlar host remove {name}` first");
            return Err(refusal(name, &why));
        }
    }
    let jobs: Vec<JobInfo> = control.call(ControlRequest::JobList).await?;
    match jobs.iter().find(|job| job.gateway.as_deref() == Some(name.as_str())) {
        Some(job) => Err(refusal(name, &format!("its gateway is the worker of {}; try again later", job.id))),
        None => Ok(()),
    }
}

fn refusal(name: &Name, why: &str) -> DeployError {
    DeployError::Precondition { what: format!("cannot create this token for {name}: {why}") }
}
