//! `ashlar host list|add|revoke|assign|refresh`: which hosts the cluster lets in (`ashlar_trust::hosts`). The modules
//! hold the commands that change a host as a whole.

mod inventory;
mod readdress;
mod remove;
mod rename;
mod replace;

use super::{barrier, data_path, maintenance};
use crate::args::{HostAddArgs, HostCommand};
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table, note};
use ashlar_deploy::host_folder::HostFolder;
use ashlar_deploy::place::Place;
use ashlar_deploy::setup::hosts::{assign, find, founder, generation, record_founder};
use ashlar_deploy::setup::osd_journal::Journal;
use ashlar_deploy::setup::{invitations, plan, services};
use ashlar_deploy::{cluster, disk};
use ashlar_ops::fence::revoke_grants;
use ashlar_trust::hosts::{HOSTS, Host, MOVED_OSDS, REVOKED};
use ashlar_trust::{Credentials, JoinToken, Role, span, unix_now};
use ashlar_types::{Name, OsdId, Revision};
use ashlar_wire_control::ControlClient;
use ashlar_wire_control::records::{self, Versioned};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// Previous, current and next. An OSD's host knows them all, and they are in a backup of the metadata.
const KEYS_VALID: usize = 3;

pub async fn run(control: &Control, place: &Place, command: HostCommand) -> Result<Output, CliError> {
    match command {
        HostCommand::Maintenance(command) => maintenance::run(control, command).await,
        HostCommand::List => list(control, credentials(control).await?).await,
        HostCommand::Add(args) => add(control, credentials(control).await?, args).await,
        HostCommand::Remove { name, force } => remove::run(control, place, &name, force).await,
        HostCommand::Replace(args) => replace::run(control, place, args).await,
        HostCommand::Rename(args) => rename::run(control, place, args).await,
        HostCommand::Readdress { old, new, restart } => readdress::run(control, place, old, new, restart).await,
        HostCommand::Revoke { name, force } => revoke(control, &name, force).await,
        HostCommand::Assign { name, osd } => {
            record_founder(control, credentials(control).await?).await?;
            known(control, &name).await?;
            assign(control, name.as_str(), osd).await?;
            let text = format!("{osd} is now assigned to {name}; run `ashlar osd adopt` there");
            Ok(Output::new(text, MovedOsdJson { osd: osd.0, host: name }))
        }
        HostCommand::Refresh => refresh(control, place).await,
    }
}

async fn credentials(control: &Control) -> Result<&Credentials, CliError> {
    if let Some(own) = control.client().credentials() {
        return Ok(own);
    }
    // A cluster with TLS says itself what is missing.
    control.status().await?;
    Err(CliError::Precondition {
        what: "this cluster has no CA; see docs/guide/security.md for how to enable TLS".into(),
    })
}

pub fn words<'a>(roles: impl IntoIterator<Item = &'a Role>) -> String {
    roles.into_iter().map(|role| role.word()).collect::<Vec<_>>().join(",")
}

async fn known(control: &Control, name: &Name) -> Result<Versioned<Host>, CliError> {
    find(control, name).await?.ok_or_else(|| unknown(name))
}

fn unknown(name: &Name) -> CliError {
    CliError::NotFound { what: format!("there is no host {name}; see `ashlar host list`") }
}

/// Refuses to revoke the credentials that the command itself uses.
fn check_not_own(control: &Control, name: &Name, verb: &str) -> Result<(), CliError> {
    if control.client().credentials().is_some_and(|own| own.identity().name == *name) {
        let what =
            format!("{name} is this host, and would lock itself out; {verb} it from another host with the admin role");
        return Err(CliError::Precondition { what });
    }
    Ok(())
}

async fn list(control: &Control, own: &Credentials) -> Result<Output, CliError> {
    let mut hosts: Vec<Host> =
        records::all(control.client(), HOSTS).await?.into_iter().map(|kept| kept.value).collect();
    if hosts.is_empty() {
        hosts.push(founder(own));
    }
    let (mut table, mut values) = (Table::new(&["HOST", "STATE", "ROLES", "JOBS", "DAEMONS", "TOKEN"]), Vec::new());
    let (now, daemons) = (unix_now(), super::metrics::daemons_in_service(control).await);
    for host in hosts {
        let on_host = daemons.iter().filter(|(on, _)| on == host.name.as_str());
        let (daemons_up, daemons_total) = (on_host.clone().filter(|(_, is_up)| *is_up).count(), on_host.count());
        let heard = if daemons_total == 0 { "-".to_owned() } else { format!("{daemons_up} of {daemons_total} up") };
        let state = match (host.roles.is_empty(), &host.invitation) {
            (false, _) => "joined",
            (true, Some(_)) => "invited",
            (true, None) => "revoked",
        };
        let open = host.invitation.filter(|token| token.used_by.is_none());
        let token = open.as_ref().map_or_else(String::new, |token| match token.expires_at.checked_sub(now) {
            Some(left) => format!("for {}, {} left", words(&token.roles), span(left)),
            None => "expired".to_owned(),
        });
        let jobs = if host.takes_jobs { "yes" } else { "no" };
        table.row([host.name.to_string(), state.into(), words(&host.roles), jobs.into(), heard, token]);
        let token = open.map(|token| TokenJson { roles: token.roles.clone(), expires_at: token.expires_at });
        values.push(HostJson {
            name: host.name.clone(),
            state,
            roles: host.roles.clone(),
            jobs: host.takes_jobs,
            daemons_up,
            daemons_total,
            token,
        });
    }
    Ok(Output::new(table.render(), values))
}

async fn add(control: &Control, own: &Credentials, args: HostAddArgs) -> Result<Output, CliError> {
    let HostAddArgs { name, roles, jobs, expires } = args;
    record_founder(control, own).await?;
    let token = JoinToken::draw(own, name.clone(), cluster::mds_addresses(control).await?)?;
    let all: Vec<Host> = records::all(control.client(), HOSTS).await?.into_iter().map(|kept| kept.value).collect();
    let (revision, host) = find(control, &name).await?.map(|kept| (kept.revision, kept.value)).unzip();
    let mut host = host.unwrap_or_else(|| Host::new(name.clone()));
    host.generation = host.generation.max(generation(control, &name).await?);
    host.takes_jobs |= jobs;
    let invited = invitations::invite(&mut host, &token, roles, expires, plan::read(control).await?, &all);
    records::change(control.client(), records::put(&format!("{HOSTS}{name}"), revision, &host)?).await?;
    let (left, roles) = (span(expires), words(&invited.roles));
    note(&format!(
        "Within {left}, run `ashlar join TOKEN --start` on {name}. Keep the token secret: it grants the roles {roles}."
    ));
    Ok(Output::new(invited.token.clone(), invited))
}

async fn revoke(control: &Control, name: &Name, force: bool) -> Result<Output, CliError> {
    credentials(control).await?;
    check_not_own(control, name, "revoke")?;
    let Versioned { revision, value: host } = known(control, name).await?;
    let had_authority = host.roles.contains(&Role::Mds);
    if had_authority && !force {
        check_spare_node(control, name).await?;
    }
    let reaches_further = needs_new_keys(&host);
    save_revoked(control, revision, &host.revoked()).await?;
    // Side by side, since a PG that is down holds the fence up, and a silent OSD the keys.
    let keys = async { if reaches_further { replace_keys(control, name.as_str()).await } else { Ok(Vec::new()) } };
    let (osds_down, fenced) = tokio::join!(keys, fence(control, name.as_str()));
    let authority =
        "The host had the CA's key. If the key may have been stolen, replace the CA (docs/guide/security.md).";
    if had_authority && (osds_down.is_err() || fenced.is_err()) {
        // The command that is repeated no longer knows.
        note(&format!("{name} is revoked. {authority}"));
    }
    let (osds_down, fenced) = (osds_down?, fenced?);
    let mut text = format!("{name} is revoked: its certificates and its token are refused.");
    if !fenced.is_empty() {
        text.push_str(&format!(
            " Fenced: {}; move them to another gateway with `ashlar volume attach --force`.",
            fenced.join(", ")
        ));
    }
    if !osds_down.is_empty() {
        let osds = osds_down.join(", ");
        text.push_str(&format!(" These OSDs are down and lack the new keys: {osds}. Stop any that are still running."));
    }
    if had_authority {
        text.push_str(&format!(" {authority}"));
    }
    let value = RevocationJson { name: name.clone(), revoked: true, fenced, osds_down, had_authority };
    Ok(Output::new(text, value))
}

fn needs_new_keys(host: &Host) -> bool {
    // A second revocation can't tell which roles the first took, and that one may have been interrupted.
    let is_again = host.roles.is_empty() && host.generation > 0;
    // Only a mere gateway has nothing but the grants of its own attachments, which the fence ends.
    is_again || host.takes_jobs || host.roles.iter().any(|role| *role != Role::Gateway)
}

/// Stores a host's record in place of the one of `revision`, and refuses all certificates of earlier generations.
async fn save_revoked(control: &Control, revision: Revision, host: &Host) -> Result<(), CliError> {
    let mut change = records::put(&format!("{HOSTS}{}", host.name), Some(revision), host)?;
    change.put.extend(records::put(&format!("{REVOKED}{}", host.name), None, &host.generation)?.put);
    Ok(records::change(control.client(), change).await.map(drop)?)
}

/// Ends all capabilities of today. Gives the OSDs of other hosts that are down: one that is merely cut off still accepts them.
async fn replace_keys(control: &Control, host: &str) -> Result<Vec<String>, CliError> {
    let before = control.view().await?;
    if before.data_path.key.is_none() {
        return Ok(Vec::new());
    }
    data_path::rotate(control, KEYS_VALID).await?;
    let osds = control.view().await?.osds.into_values();
    // One that has come up since may not have been waited for.
    let was_down = |id| before.osds.get(&id).is_some_and(|osd| !osd.up);
    Ok(osds.filter(|osd| (!osd.up || was_down(osd.id)) && osd.host != host).map(|osd| osd.id.to_string()).collect())
}

/// Nodes are not known by their hosts, so one that is heard is taken to be on this one.
async fn check_spare_node(control: &Control, name: &Name) -> Result<(), CliError> {
    let mut voters = cluster::mds_nodes(control).await?;
    voters.retain(|node| node.votes);
    let heard = voters.iter().filter(|node| node.heard || node.leads).count();
    if heard.saturating_sub(1) > voters.len() / 2 {
        return Ok(());
    }
    Err(CliError::Precondition {
        what: format!(
            "{heard} of {} metadata nodes are up; if one of them is on {name}, the service loses its majority, and only a restore brings \
             it back. Remove that node with `ashlar mds remove` first, or use --force if no running node is on that host",
            voters.len()
        ),
    })
}

/// I/O doesn't pass the metadata service, so the grants that the gateway holds must end at the OSDs.
async fn fence(control: &Control, gateway: &str) -> Result<Vec<String>, CliError> {
    let attachments = revoke_grants(control, gateway).await?;
    for attachment in &attachments {
        barrier::wait_until_passed(control, &attachment.name, attachment.volume, "taken from the revoked host").await?;
    }
    Ok(attachments.iter().map(|attachment| attachment.name.to_string()).collect())
}

/// The hosts to which OSDs were assigned. Any other OSD belongs to the host on which it ran last.
pub async fn assignments(control: &Control) -> Result<BTreeMap<OsdId, String>, CliError> {
    let mut found = BTreeMap::new();
    for record in records::list(control, MOVED_OSDS).await?.1 {
        let id = record.key.as_str().rsplit('.').next().and_then(|id| id.parse().ok()).map(OsdId);
        found.extend(id.zip(serde_json::from_slice::<String>(&record.value).ok()));
    }
    Ok(found)
}

async fn refresh(control: &Control, place: &Place) -> Result<Output, CliError> {
    credentials(control).await?;
    let folder = place.host_for("`host refresh`")?;
    let mds = cluster::mds_addresses(control).await?;
    folder.set_mds(&mds)?;
    let roles: Vec<Role> = folder.keyring().roles().collect();
    // One that has expired doesn't keep the others from being renewed.
    let mut outcome = Ok(());
    for role in &roles {
        let credentials = Credentials::load(&folder.keyring().path(*role))?;
        outcome = outcome.and(ControlClient::with_credentials(mds.clone(), Some(credentials))?.renew().await);
    }
    outcome?;
    let mut text = format!("renewed the certificates for {}; the metadata nodes are {}", words(&roles), mds.join(", "));
    for osd in retire_departed_osds(control, folder).await? {
        text.push_str(&format!("\n{osd} has left this host, so its configuration was deleted"));
    }
    Ok(Output::new(text, RenewalJson { renewed: roles, mds }))
}

/// Deletes the configuration of OSDs that were removed, or that run on another host and whose disks are not here.
async fn retire_departed_osds(control: &Control, folder: &HostFolder) -> Result<Vec<OsdId>, CliError> {
    let (view, journal, mut retired) = (control.view().await?, Journal(folder), Vec::new());
    for id in folder.tables()?.iter().filter_map(|(name, _)| services::osd_of(name)) {
        let Some(config) = journal.finished((view.cluster, id)) else { continue };
        let runs_elsewhere = view.osds.get(&id).is_some_and(|osd| osd.up && osd.host != config.host);
        let is_absent = || ashlar_osd::locate(&config).is_ok_and(|at| disk::owner(&at) != Some((view.cluster, id)));
        if disk::guard::is_removed(&view, id) || (runs_elsewhere && is_absent()) {
            journal.retire((view.cluster, id))?;
            retired.push(id);
        }
    }
    Ok(retired)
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
