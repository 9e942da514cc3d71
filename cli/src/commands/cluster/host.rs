//! The output of the `ashlar host` commands. Their procedures are in [`ashlar_deploy::host`].

use super::maintenance;
use crate::args::{HostAddArgs, HostCommand, HostRenameArgs, HostReplaceArgs, RoleArg};
use crate::commands::barrier;
use crate::commands::monitoring::metrics;
use crate::commands::osd::drain;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table, note};
use ashlar_deploy::host::{self, CA_KEY_WARNING, Readdressed, Refreshed, Removed, Renamed, Replaced, Revoked};
use ashlar_deploy::place::Place;
use ashlar_deploy::setup::invitations::{Invited, LIFETIME};
use ashlar_health::text::is_proxmox_disk;
use ashlar_trust::{Role, unix_now};
use ashlar_types::control::AttachmentInfo;
use ashlar_types::{Name, OsdId, rounded_duration};
use serde::Serialize;
use std::collections::BTreeSet;
use std::net::IpAddr;

pub async fn run(control: &Control, place: &Place, command: HostCommand) -> Result<Output, CliError> {
    match command {
        HostCommand::Maintenance(command) => maintenance::run(control, command).await,
        HostCommand::List => list(control).await,
        HostCommand::Add(args) => add(control, args).await,
        HostCommand::Remove { name, force } => remove(control, place, name, force).await,
        HostCommand::Replace(args) => replace(control, place, args).await,
        HostCommand::Rename(args) => rename(control, place, args).await,
        HostCommand::Readdress { old, new, restart } => readdress(control, place, old, new, restart).await,
        HostCommand::Revoke { name, force } => revoke(control, &name, force).await,
        HostCommand::Assign { name, osd } => {
            host::assign(control.client(), &name, osd).await?;
            let text = format!("{osd} is now assigned to {name}; run `ashlar osd adopt` there");
            Ok(Output::new(text, MovedOsdJson { osd: osd.0, host: name }))
        }
        HostCommand::Refresh => refresh(control, place).await,
    }
}

pub fn words<'a>(roles: impl IntoIterator<Item = &'a Role>) -> String {
    roles.into_iter().map(|role| role.word()).collect::<Vec<_>>().join(",")
}

async fn list(control: &Control) -> Result<Output, CliError> {
    let hosts = host::list(control.client()).await?;
    let (mut table, mut values) = (Table::new(&["HOST", "STATE", "ROLES", "JOBS", "DAEMONS", "TOKEN"]), Vec::new());
    let (now, daemons) = (unix_now(), metrics::daemons_in_service(control).await);
    for host in hosts {
        let pools = host::hypervisor_pools(control.client(), &host).await?;
        let on_host = daemons.iter().filter(|(on, _)| on == host.name.as_str());
        let (daemons_up, daemons_total) = (on_host.clone().filter(|(_, is_up)| *is_up).count(), on_host.count());
        let heard = if daemons_total == 0 { "-".to_owned() } else { format!("{daemons_up} of {daemons_total} up") };
        let state = match (host.roles.is_empty(), &host.invitation) {
            (false, _) => "joined",
            (true, Some(_)) => "invited",
            (true, None) => "revoked",
        };
        let open = host.invitation.as_ref().filter(|token| token.used_by.is_none());
        let token = open.map_or_else(String::new, |token| match token.expires_at.checked_sub(now) {
            Some(left) => {
                format!("for {}, {} left", host.describe_roles_in(&token.roles, &pools), rounded_duration(left))
            }
            None => "expired".to_owned(),
        });
        let jobs = if host.takes_jobs { "yes" } else { "no" };
        let roles = host.describe_roles_in(&host.roles, &pools);
        table.row([host.name.to_string(), state.into(), roles, jobs.into(), heard, token]);
        let token = open.map(|token| TokenJson { roles: token.roles.clone(), expires_at: token.expires_at });
        values.push(HostJson {
            name: host.name.clone(),
            state,
            roles: host.roles.clone(),
            hypervisor_pool: host.hypervisor.map(|hypervisor| hypervisor.pool_name),
            hypervisor_pools: pools.into_iter().map(|hypervisor| hypervisor.pool_name).collect(),
            witness: host.is_witness,
            jobs: host.takes_jobs,
            daemons_up,
            daemons_total,
            token,
        });
    }
    Ok(Output::new(table.render(), values))
}

async fn add(control: &Control, args: HostAddArgs) -> Result<Output, CliError> {
    let HostAddArgs { name, roles, pool, jobs, witness, expires } = args;
    if roles.contains(&RoleArg::Hypervisor) == pool.is_empty() {
        return Err(CliError::Usage { what: "--roles hypervisor and --pool must be given together".into() });
    }
    let roles = roles.into_iter().filter_map(|role| match role {
        RoleArg::Certificate(role) => Some(role),
        RoleArg::Hypervisor => None,
    });
    let hypervisor_pools = pool.into_iter().collect();
    let grant = host::Grant { roles: roles.collect(), takes_jobs: jobs, hypervisor_pools, witness };
    let invited = host::add(control.client(), &name, grant, expires).await?;
    let (left, roles) = (rounded_duration(expires), granted(control, &invited).await);
    let option = if invited.witness { " --witness" } else { "" };
    note(&format!(
        "Within {left}, paste the token into `ashlar join -{option} --start` on {name}. Keep the token secret: it grants the \
         roles {roles}."
    ));
    Ok(Output::new(invited.token.clone(), invited))
}

/// The token exists already, so a failed look-up must not fail the command.
async fn granted(control: &Control, invited: &Invited) -> String {
    if let Ok(Some(found)) = ashlar_deploy::setup::hosts::find(control, &invited.name).await
        && let Ok(pools) = host::hypervisor_pools(control.client(), &found.value).await
    {
        return found.value.describe_roles_in(&invited.roles, &pools);
    }
    words(&invited.roles)
}

async fn revoke(control: &Control, name: &Name, force: bool) -> Result<Output, CliError> {
    let wait = async |attachment: &AttachmentInfo| {
        barrier::wait_until_passed(control, &attachment.name, attachment.volume, "taken from the revoked host").await
    };
    let Revoked { fenced, osds_down, had_ca_key } = host::revoke(control.client(), name, force, wait).await?;
    let mut text = format!("{name} is revoked: its certificates and its token are refused.");
    let (managed, others): (Vec<&str>, Vec<&str>) =
        fenced.iter().map(String::as_str).partition(|disk| is_proxmox_disk(disk));
    for (disks, how) in [
        (others, "move them to another gateway with `ashlar volume attach --force`"),
        (managed, "start their guests on another node in Proxmox VE"),
    ] {
        if !disks.is_empty() {
            text.push_str(&format!(" Fenced: {}; {how}.", disks.join(", ")));
        }
    }
    if !osds_down.is_empty() {
        let osds = osds_down.join(", ");
        text.push_str(&format!(" These OSDs are down and lack the new keys: {osds}. Stop any that are still running."));
    }
    if had_ca_key {
        text.push_str(&format!(" {CA_KEY_WARNING}"));
    }
    let value = RevocationJson { name: name.clone(), revoked: true, fenced, osds_down, had_authority: had_ca_key };
    Ok(Output::new(text, value))
}

async fn remove(control: &Control, place: &Place, name: Name, force: bool) -> Result<Output, CliError> {
    let wait = async |id: OsdId| drain::run(control, id, true).await.map(|output| output.json["empty"] == true);
    let removed = host::remove(control.client(), place, &name, force, wait).await?;
    let mut text = match removed {
        Some(_) => format!("{name} was removed from the cluster. Stop its daemons; its disks keep their old data."),
        None => format!("{name} has already been removed."),
    };
    let Removed { osds, nodes, gateways, had_ca_key } = removed.unwrap_or_default();
    if had_ca_key {
        text.push_str(" It has the CA's key, so delete its credentials.");
    }
    let (osds, mds) = (osds.iter().map(|id| id.0).collect(), nodes.iter().map(|id| id.0).collect());
    Ok(Output::new(text, RemovedJson { name, removed: true, osds, mds, gateways }))
}

async fn replace(control: &Control, place: &Place, args: HostReplaceArgs) -> Result<Output, CliError> {
    let HostReplaceArgs { name, disks_lost, expires } = args;
    let Replaced { invited, has_osds, failure } =
        host::replace(control.client(), place, &name, disks_lost, expires).await?;
    let roles = granted(control, &invited).await;
    let disks = match (invited.roles.contains(&Role::Osd), has_osds) {
        (false, _) => "",
        (true, true) => ", and then `ashlar osd adopt --start`",
        (true, false) => ", and then `ashlar osd create`",
    };
    note(&format!(
        "The old certificates of {name} are revoked. Within {}, paste the token into `ashlar join - --start` on the new \
         machine{disks}. Keep the token secret: it grants the roles {roles}.",
        rounded_duration(expires)
    ));
    Ok(Output::new(invited.token.clone(), invited).failed(failure.map(|error| error.one_line())))
}

async fn rename(control: &Control, place: &Place, args: HostRenameArgs) -> Result<Output, CliError> {
    let HostRenameArgs { name: old, new_name: new, restart } = args;
    let Renamed { token, is_this_host, restarted } = host::rename(control.client(), place, &old, &new, restart).await?;
    let mut text = format!("{old} is now {new}.");
    if restart {
        text.push_str(&format!("\nRestarted: {}.", restarted.join(", ")));
    } else if is_this_host {
        text.push_str(" Start its daemons, and restart its metadata node if it has one.");
    }
    let token = token.map(|token| token.encode());
    if let Some(token) = &token {
        let left = rounded_duration(LIFETIME);
        note(&format!(
            "Within {left}, paste the token into `ashlar join - --rename --start` on {old}. Keep the token secret."
        ));
        text.clone_from(token);
    }
    Ok(Output::new(text, RenamedJson { name: new, previous: old, token }))
}

async fn readdress(
    control: &Control,
    place: &Place,
    old: IpAddr,
    new: IpAddr,
    restart: bool,
) -> Result<Output, CliError> {
    let Readdressed { files, restarted } = host::readdress(control.client(), place, old, new, restart).await?;
    let mut text = format!("{new} replaces {old} in {}.", files.join(", "));
    if restart {
        text.push_str(&format!("\nRestarted: {}.", restarted.join(", ")));
    } else {
        text.push_str(" Daemons use the new address after a restart.");
    }
    Ok(Output::new(text, ReaddressedJson { address: new, previous: old, files, restarted }))
}

async fn refresh(control: &Control, place: &Place) -> Result<Output, CliError> {
    let Refreshed { renewed: roles, mds, retired } = host::refresh(control.client(), place).await?;
    let mut text = format!("renewed the certificates for {}; the metadata nodes are {}", words(&roles), mds.join(", "));
    for osd in retired {
        text.push_str(&format!("\n{osd} has left this host, so its configuration was deleted"));
    }
    Ok(Output::new(text, RenewalJson { renewed: roles, mds }))
}

#[derive(Serialize)]
struct MovedOsdJson {
    osd: u32,
    host: Name,
}

#[derive(Serialize)]
struct TokenJson {
    roles: BTreeSet<Role>,
    expires_at: u64,
}

#[derive(Serialize)]
struct HostJson {
    name: Name,
    state: &'static str,
    roles: BTreeSet<Role>,
    /// The first of `hypervisor_pools`.
    #[serde(skip_serializing_if = "Option::is_none")]
    hypervisor_pool: Option<Name>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    hypervisor_pools: Vec<Name>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    witness: bool,
    jobs: bool,
    daemons_up: usize,
    daemons_total: usize,
    token: Option<TokenJson>,
}

#[derive(Serialize)]
struct RevocationJson {
    name: Name,
    revoked: bool,
    fenced: Vec<String>,
    osds_down: Vec<String>,
    had_authority: bool,
}

#[derive(Serialize)]
struct RenewalJson {
    renewed: Vec<Role>,
    mds: Vec<String>,
}

/// What this run of the command has removed.
#[derive(Serialize)]
struct RemovedJson {
    name: Name,
    removed: bool,
    osds: Vec<u32>,
    mds: Vec<u64>,
    gateways: Vec<String>,
}

#[derive(Serialize)]
struct RenamedJson {
    name: Name,
    previous: Name,
    /// For `ashlar join --rename`, if the host has yet to run that.
    token: Option<String>,
}

#[derive(Serialize)]
struct ReaddressedJson {
    address: IpAddr,
    previous: IpAddr,
    /// The files that have the new address.
    files: Vec<String>,
    /// Names of systemd units.
    restarted: Vec<String>,
}
