//! The pools of the role `hypervisor`, and its preconditions. Nothing that a host holds may reach beyond its pools.

use super::Grant;
use crate::error::DeployError;
use ashlar_trust::hosts::{Host, Hypervisor, HypervisorPools, POOLS};
use ashlar_types::Name;
use ashlar_types::control::ControlRequest;
use ashlar_types::job::JobInfo;
use ashlar_types::nvme::Fabric;
use ashlar_types::records::RecordsChange;
use ashlar_types::view::PoolInfo;
use ashlar_wire_control::{ControlClient, records};
use std::collections::BTreeSet;

/// The pools to which a host is confined. Empty unless it is a hypervisor.
pub async fn hypervisor_pools(control: &ControlClient, host: &Host) -> Result<Vec<Hypervisor>, DeployError> {
    if host.hypervisor.is_none() {
        return Ok(Vec::new());
    }
    let record = records::one::<HypervisorPools>(control, &format!("{POOLS}{}", host.name)).await?;
    Ok(host.pools(record.map(|kept| kept.value)))
}

/// Adds the host's pools to the change that stores its record.
pub(super) async fn save_pools(
    control: &ControlClient,
    change: &mut RecordsChange,
    host: &Host,
    pools: Vec<Hypervisor>,
) -> Result<(), DeployError> {
    let key = format!("{POOLS}{}", host.name);
    if pools.len() > 1 {
        change.put.extend(records::put(&key, None, &HypervisorPools { generation: host.generation, pools })?.put);
    } else if records::get(control, &key).await?.is_some() {
        change.delete.push(records::key(&key)?);
    }
    Ok(())
}

/// Returns the host's pools after this grant. A grant without any role keeps the present ones.
pub(super) async fn confinement(
    control: &ControlClient,
    host: &Host,
    grant: &Grant,
) -> Result<Vec<Hypervisor>, DeployError> {
    let (name, present) = (&host.name, hypervisor_pools(control, host).await?);
    let wanted = if !grant.hypervisor_pools.is_empty() {
        find_pools(control, &grant.hypervisor_pools).await?
    } else if grant.roles.is_empty() {
        present.clone()
    } else {
        Vec::new()
    };
    if !wanted.is_empty() && (grant.takes_jobs || !grant.roles.is_empty()) {
        let what = "a hypervisor can have no other role and run no jobs, because those reach all pools".into();
        return Err(DeployError::Usage { what });
    }
    // A host may hold grants and keys of what it would lose, so it can only gain pools.
    let existing: Vec<PoolInfo> = control.call(ControlRequest::PoolList).await?;
    let is_kept = |pool: &Hypervisor| wanted.contains(pool) || existing.iter().all(|info| info.id != pool.pool);
    let loses_nothing = present.is_empty() == wanted.is_empty() && present.iter().all(is_kept);
    if !loses_nothing && !host.roles.is_empty() {
        let roles = host.describe_roles_in(&host.roles, &present);
        let or_add = if present.is_empty() || wanted.is_empty() { "" } else { ", or list its present pools too" };
        let why =
            format!("it has joined as {roles}; stop its guests and run `ashlar host revoke {name}` first{or_add}");
        return Err(refusal(name, &why));
    }
    if !wanted.is_empty() {
        check_gateway(control, name, &wanted).await?;
    }
    Ok(wanted)
}

async fn find_pools(control: &ControlClient, names: &BTreeSet<Name>) -> Result<Vec<Hypervisor>, DeployError> {
    let pools: Vec<PoolInfo> = control.call(ControlRequest::PoolList).await?;
    let find = |name: &Name| match pools.iter().find(|info| info.name == *name) {
        Some(info) => Ok(Hypervisor { pool: info.id, pool_name: name.clone() }),
        None => Err(DeployError::NotFound { what: format!("there is no pool {name}; see `ashlar pool list`") }),
    };
    names.iter().map(find).collect()
}

/// The hypervisor would inherit what an earlier gateway of its name has left.
pub(super) async fn check_gateway(
    control: &ControlClient,
    name: &Name,
    wanted: &[Hypervisor],
) -> Result<(), DeployError> {
    for attachment in ashlar_ops::gateway::attachments(control, name.as_str()).await? {
        let volume = ashlar_ops::volume(control, &attachment.name.volume).await?;
        if !wanted.iter().any(|pool| pool.manages(&volume)) {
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
