//! `ashlar host rename`. A host's name is in its certificates, so the host joins again under the new name, with its
//! OSDs and its metadata node, and the old name is removed.

use super::hypervisor::{check_gateway, hypervisor_pools, save_pools};
use super::inventory::Inventory;
use super::replace::roles_of;
use super::revoke::save_revoked;
use super::{check_not_own, credentials, remove, unknown};
use crate::cluster;
use crate::error::DeployError;
use crate::host_folder::HostFolder;
use crate::place::Place;
use crate::setup::hosts::{self, record_founder};
use crate::setup::invitations::{self, LIFETIME};
use crate::setup::{join_attempt, services, systemd};
use ashlar_health::text::name_some;
use ashlar_trust::JoinToken;
use ashlar_trust::hosts::{HOSTS, Host, MOVED_OSDS, RENAMED};
use ashlar_trust::plan::Plan;
use ashlar_types::Name;
use ashlar_types::control::ControlRequest;
use ashlar_types::monitoring::{DaemonId, DaemonKind};
use ashlar_wire_control::records::{self, Versioned};
use ashlar_wire_control::{Applicant, ControlClient};

#[derive(Debug)]
pub struct Renamed {
    /// The token for `ashlar join --rename`, if the host has yet to run that.
    pub token: Option<JoinToken>,
    pub is_this_host: bool,
    /// Names of systemd units.
    pub restarted: Vec<String>,
}

pub async fn rename(
    control: &ControlClient,
    place: &Place,
    old: &Name,
    new: &Name,
    restart: bool,
) -> Result<Renamed, DeployError> {
    record_founder(control, credentials(control).await?).await?;
    let folder = match place {
        Place::Host(folder) if [old, new].contains(&&folder.load()?.name) => Some(folder),
        _ => None,
    };
    let _lock = folder.map(HostFolder::lock).transpose()?;
    let daemons = match folder {
        Some(folder) if restart => {
            systemd::check(folder, &["gateway"])?;
            services::in_use(folder.tables()?.into_iter().map(|(daemon, _)| daemon))
        }
        Some(_) => Vec::new(),
        None if restart => return Err(DeployError::Usage { what: format!("--restart works only on {old} itself") }),
        None => check_not_own(control, old, "rename").map(|()| Vec::new())?,
    };
    let (mut host, target) = (Inventory::take(control, old).await?, Inventory::take(control, new).await?);
    check_names(control, &host, &target).await?;
    host.check_detached(control, "rename").await?;

    let has_joined = target.record.as_ref().is_some_and(|kept| !kept.value.roles.is_empty());
    let has_old_files = folder.map(HostFolder::load).transpose()?.is_some_and(|own| own.name == *old);
    let mut token = None;
    if has_old_files || !has_joined {
        check_stopped(&host, folder.is_some(), restart)?;
        services::stop_all_but_mds(&daemons)?;
        token = Some(invite(control, &host, &target).await?);
    }
    let mut restarted = Vec::new();
    let mut control = control.clone();
    if let Some(folder) = folder {
        if let Some(token) = token.take() {
            join_attempt::redeem(&folder.keyring(), &token, Applicant { as_witness: false, was_member: true }).await?;
            folder.rename(old, new)?;
        }
        control = cluster::reconnect(&control, cluster::mds_addresses(&control).await?)?;
        if restart {
            restarted = services::restart(&control, folder, &daemons).await?;
        }
    }

    if let Some(record) = &host.record {
        save_revoked(&control, record.revision, &record.value.clone().revoked()).await?;
    }
    if host.is_in_maintenance() {
        control.request(ControlRequest::MaintenanceExit { host: old.to_string() }).await?;
    }
    if let Some(zone) = host.view.zone_of_host(old.as_str()).filter(|_| host.osds.is_empty()) {
        hosts::place(&control, new, zone).await?;
    }
    // The OSDs, and their mutes, go on under the new name.
    host.osds.clear();
    remove::forget(&control, &host).await?;
    Ok(Renamed { token, is_this_host: folder.is_some(), restarted })
}

/// Accepts a new name that is free, or that an earlier run of this command has taken.
async fn check_names(control: &ControlClient, host: &Inventory, target: &Inventory) -> Result<(), DeployError> {
    let Some(record) = &host.record else {
        let is_finished = host.generation > 0 && target.record.is_some();
        return if is_finished { Ok(()) } else { Err(unknown(&host.name)) };
    };
    let begun: Option<Versioned<Name>> = records::one(control, &format!("{RENAMED}{}", host.name)).await?;
    let why = match begun.map(|kept| kept.value) {
        Some(new) if new == target.name => return Ok(()),
        Some(other) => format!("it is being renamed to {other}; repeat that command first"),
        None if record.value.roles.is_empty() => "it has not joined; create a token with `ashlar host add`".to_owned(),
        None if !target.is_empty() => format!("the name {} is in use; see `ashlar host list`", target.name),
        None => return Ok(()),
    };
    Err(host.refusal("rename", &why))
}

/// A metadata node may keep running only on this host, where it gets its new certificate before the old one is revoked.
fn check_stopped(host: &Inventory, is_here: bool, restart: bool) -> Result<(), DeployError> {
    let running: Vec<&DaemonId> = host.running.iter().filter(|id| !(is_here && id.kind == DaemonKind::Mds)).collect();
    if restart || running.is_empty() {
        return Ok(());
    }
    let way = if is_here { "use --restart" } else { "run this command on that host, with --restart" };
    Err(host.refusal("rename", &format!("it runs {}; stop its daemons first, or {way}", name_some(running.iter()))))
}

/// Invites the new name with the host's roles and assigns the host's OSDs to it, in one change.
async fn invite(control: &ControlClient, host: &Inventory, target: &Inventory) -> Result<JoinToken, DeployError> {
    let new = &target.name;
    let token = JoinToken::draw(credentials(control).await?, new.clone(), cluster::mds_addresses(control).await?)?;
    let (roles, pools, mut record) = match (&target.record, &host.record) {
        (Some(begun), _) => {
            (roles_of(&begun.value), hypervisor_pools(control, &begun.value).await?, begun.value.clone())
        }
        (None, Some(old)) => {
            let (generation, takes_jobs) = (target.generation, old.value.takes_jobs);
            let (hypervisor, is_witness) = (old.value.hypervisor.clone(), old.value.is_witness);
            let pools = hypervisor_pools(control, &old.value).await?;
            if !pools.is_empty() {
                check_gateway(control, new, &pools).await?;
            }
            let renamed = Host { generation, takes_jobs, hypervisor, is_witness, ..Host::new(new.clone()) };
            (roles_of(&old.value), pools, renamed)
        }
        (None, None) => return Err(unknown(&host.name)),
    };
    invitations::invite(&mut record, &token, roles, LIFETIME, Plan::default(), &[]);
    let revision = target.record.as_ref().map(|kept| kept.revision);
    let mut change = records::put(&format!("{HOSTS}{new}"), revision, &record)?;
    save_pools(control, &mut change, &record, pools).await?;
    let assignments = host.osds.iter().map(|osd| format!("{MOVED_OSDS}{osd}"));
    for key in assignments.chain([format!("{RENAMED}{}", host.name)]) {
        change.put.extend(records::put(&key, None, new)?.put);
    }
    records::change(control, change).await?;
    Ok(token)
}
