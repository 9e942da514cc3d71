//! `ashlar host replace`: shuts a dead host out, and invites another machine to take its name and roles.

use super::inventory::Inventory;
use super::revoke::{needs_new_keys, replace_keys, save_revoked};
use super::{check_not_own, credentials, recorded, remove, unknown};
use crate::cluster;
use crate::error::DeployError;
use crate::place::Place;
use crate::setup::invitations::{self, Invited};
use crate::setup::plan;
use ashlar_health::text::name_some;
use ashlar_ops::fence::revoke_grants;
use ashlar_trust::hosts::Host;
use ashlar_trust::plan::Plan;
use ashlar_trust::{JoinToken, Role};
use ashlar_types::Name;
use ashlar_wire_control::ControlClient;

#[derive(Debug)]
pub struct Replaced {
    pub invited: Invited,
    /// Whether the host still has OSDs, which the new machine has to adopt.
    pub has_osds: bool,
    /// Why the old machine may still have access to data. The token is valid in any case.
    pub failure: Option<DeployError>,
}

/// The new machine's token is valid for `lifetime` seconds.
pub async fn replace(
    control: &ControlClient,
    place: &Place,
    name: &Name,
    disks_lost: bool,
    lifetime: u64,
) -> Result<Replaced, DeployError> {
    let own = credentials(control).await?;
    check_not_own(control, name, "replace")?;
    let host = Inventory::take(control, name).await?;
    let record = host.record.clone().ok_or_else(|| unknown(name))?;
    if !host.running.is_empty() {
        let why = format!(
            "it is not dead, since it runs {}; stop the host first, or use `ashlar host remove`",
            name_some(host.running.iter())
        );
        return Err(host.refusal("replace", &why));
    }
    host.check_quorum("replace")?;
    if disks_lost {
        host.check_data_survives("replace")?;
    }

    // With this plan, `join` adds a node on the new machine.
    if !host.nodes.is_empty() && plan::read(control).await?.mds_nodes < host.all_nodes.len() {
        plan::update(control, Plan { mds_nodes: host.all_nodes.len(), ..Plan::default() }).await?;
    }
    let control = &remove::remove_nodes(control, place, &host).await?;
    if disks_lost {
        remove::remove_osds(control, &host, true).await?;
    }
    // One change revokes and invites, so that an interruption cannot lose the roles.
    let token = JoinToken::draw(own, name.clone(), cluster::mds_addresses(control).await?)?;
    let mut successor = Host { takes_jobs: record.value.takes_jobs, ..record.value.clone().revoked() };
    // A host that was revoked before has no roles left, and gets those that `host add` would give it.
    let all = recorded(control).await?;
    let (roles, plan) = (roles_of(&record.value), plan::read(control).await?);
    let invited = invitations::invite(&mut successor, &token, roles, lifetime, plan, &all);
    save_revoked(control, record.revision, &successor).await?;

    // The barriers are not waited for: they may need the very disks that the new machine brings back.
    let mut failure = revoke_grants(control, name.as_str()).await.err().map(DeployError::from);
    if needs_new_keys(&record.value) {
        failure = failure.or(replace_keys(control, name.as_str()).await.err());
    }
    Ok(Replaced { invited, has_osds: !disks_lost && !host.osds.is_empty(), failure })
}

/// The roles that a host has, or else those that its token grants.
pub fn roles_of(host: &Host) -> Vec<Role> {
    let invited = host.invitation.as_ref().filter(|_| host.roles.is_empty());
    invited.map_or(&host.roles, |invitation| &invitation.roles).iter().copied().collect()
}
