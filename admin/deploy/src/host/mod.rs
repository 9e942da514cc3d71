//! The procedures of the `ashlar host` commands, which decide which hosts belong to the cluster.

mod for_api;
mod hypervisor;
mod inventory;
pub mod quorum;
mod readdress;
mod refresh;
mod remove;
mod rename;
mod replace;
mod revoke;
mod witness;

pub use for_api::ApiDeployment;
pub use hypervisor::hypervisor_pools;
pub use readdress::{Readdressed, readdress};
pub use refresh::{Refreshed, refresh};
pub use remove::{Removed, remove};
pub use rename::{Renamed, rename};
pub use replace::{Replaced, replace};
pub use revoke::{CA_KEY_WARNING, Revoked, revoke};

use crate::cluster;
use crate::error::DeployError;
use crate::setup::hosts::{self, find, founder, generation, record_founder};
use crate::setup::invitations::{self, Invited};
use crate::setup::plan;
use ashlar_trust::hosts::{HOSTS, Host};
use ashlar_trust::{Credentials, JoinToken, Role};
use ashlar_types::control::ControlRequest;
use ashlar_types::{Name, OsdId};
use ashlar_wire_control::ControlClient;
use ashlar_wire_control::records::{self, Versioned};
use std::collections::BTreeSet;

/// Lists the hosts. The founder has no record until a second host is invited.
pub async fn list(control: &ControlClient) -> Result<Vec<Host>, DeployError> {
    let own = credentials(control).await?;
    let hosts = recorded(control).await?;
    Ok(if hosts.is_empty() { vec![founder(own)] } else { hosts })
}

/// What a join token grants. The default grants a host's current roles, or else those of the cluster's plan.
#[derive(Debug, Default)]
pub struct Grant {
    pub roles: Vec<Role>,
    pub takes_jobs: bool,
    /// Grants the role `hypervisor` for these pools, which excludes the other fields.
    pub hypervisor_pools: BTreeSet<Name>,
    /// Makes the host a witness, which excludes the other fields.
    pub witness: bool,
}

/// Creates a join token that is valid for `lifetime` seconds.
pub async fn add(control: &ControlClient, name: &Name, grant: Grant, lifetime: u64) -> Result<Invited, DeployError> {
    let own = credentials(control).await?;
    record_founder(control, own).await?;
    let token = JoinToken::draw(own, name.clone(), cluster::mds_addresses(control).await?)?;
    let all = recorded(control).await?;
    let (revision, host) = find(control, name).await?.map(|kept| (kept.revision, kept.value)).unzip();
    let mut host = host.unwrap_or_else(|| Host::new(name.clone()));
    let pools = hypervisor::confinement(control, &host, &grant).await?;
    host.generation = host.generation.max(generation(control, name).await?);
    host.hypervisor = pools.first().cloned();
    host.is_witness = witness::is_witness(&host, &grant)?;
    host.takes_jobs = (host.takes_jobs || grant.takes_jobs) && host.hypervisor.is_none();
    let invited = invitations::invite(&mut host, &token, grant.roles, lifetime, plan::read(control).await?, &all);
    let mut change = records::put(&format!("{HOSTS}{name}"), revision, &host)?;
    hypervisor::save_pools(control, &mut change, &host, pools).await?;
    records::change(control, change).await?;
    Ok(invited)
}

/// Allows a host to adopt an OSD.
pub async fn assign(control: &ControlClient, name: &Name, osd: OsdId) -> Result<(), DeployError> {
    record_founder(control, credentials(control).await?).await?;
    known(control, name).await?;
    hosts::assign(control, name.as_str(), osd).await
}

pub(crate) async fn recorded(control: &ControlClient) -> Result<Vec<Host>, DeployError> {
    Ok(records::all(control, HOSTS).await?.into_iter().map(|record| record.value).collect())
}

pub(crate) async fn credentials(control: &ControlClient) -> Result<&Credentials, DeployError> {
    if let Some(own) = control.credentials() {
        return Ok(own);
    }
    // If the cluster uses TLS, this request fails with an error that names the missing credentials.
    control.request(ControlRequest::ServiceStatus).await?;
    Err(DeployError::Precondition {
        what: "this cluster has no CA; see docs/guide/security.md for how to enable TLS".into(),
    })
}

async fn known(control: &ControlClient, name: &Name) -> Result<Versioned<Host>, DeployError> {
    find(control, name).await?.ok_or_else(|| unknown(name))
}

fn unknown(name: &Name) -> DeployError {
    DeployError::NotFound { what: format!("there is no host {name}; see `ashlar host list`") }
}

/// Refuses to revoke the credentials that the command itself uses.
fn check_not_own(control: &ControlClient, name: &Name, verb: &str) -> Result<(), DeployError> {
    if control.credentials().is_some_and(|own| own.identity().name == *name) {
        let what =
            format!("{name} is this host, and would lock itself out; {verb} it from another host with the admin role");
        return Err(DeployError::Precondition { what });
    }
    Ok(())
}
