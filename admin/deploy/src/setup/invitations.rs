//! Join tokens: the roles that they grant by default, and the tokens of `init --hosts`.
//!
//! `init` saves its tokens beside the CA's key, so that running it again does not invalidate commands already handed out.

use super::json_file::{read_json, write_json};
use super::{hosts, plan};
use crate::cluster;
use crate::error::DeployError;
use crate::keyring::Keyring;
use crate::progress::note;
use ashlar_trust::hosts::{HOSTS, Host, Invitation};
use ashlar_trust::plan::{Bootstrap, Plan};
use ashlar_trust::{Credentials, Fingerprint, JoinToken, Role, unix_now};
use ashlar_types::Name;
use ashlar_wire_control::ControlClient;
use ashlar_wire_control::records::{self, Versioned};
use serde::{Deserialize, Serialize};
use std::fmt;

const FILE_NAME: &str = "invitations.json";
/// Of tokens, in seconds.
pub const LIFETIME: u64 = 60 * 60;

#[derive(Clone, Serialize, Deserialize)]
pub struct Invited {
    pub name: Name,
    pub roles: Vec<Role>,
    pub expires_at: u64,
    pub token: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
}

/// Leaves out the token, which is a secret.
impl fmt::Debug for Invited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Invited").field("name", &self.name).field("roles", &self.roles).finish_non_exhaustive()
    }
}

/// Puts `token` into a host's record. Without `roles`, they follow from the plan and from the records of `all` hosts.
pub fn invite(
    host: &mut Host,
    token: &JoinToken,
    mut roles: Vec<Role>,
    lifetime: u64,
    plan: Plan,
    all: &[Host],
) -> Invited {
    if roles.is_empty() {
        roles = default_roles(host, plan, all);
        // Jobs must outlive the first host, and a host with the CA's key can reach all data anyway.
        host.takes_jobs |= host.roles.is_empty() && roles.contains(&Role::Mds);
    }
    host.takes_jobs &= !host.is_witness;
    let (secret, expires_at) = (Fingerprint::of(&token.secret), unix_now() + lifetime);
    host.invitation = Some(Invitation { secret, roles: roles.iter().copied().collect(), expires_at, used_by: None });
    Invited { name: host.name.clone(), roles, expires_at, token: token.encode(), witness: host.is_witness }
}

fn default_roles(host: &Host, plan: Plan, all: &[Host]) -> Vec<Role> {
    if host.is_witness {
        return vec![Role::Mds];
    }
    if host.hypervisor.is_some() {
        return vec![Role::Gateway];
    }
    if !host.roles.is_empty() {
        return host.roles.iter().copied().collect();
    }
    let has_mds = |other: &Host| {
        other.roles.contains(&Role::Mds) || open_invitation(other).is_some_and(|open| open.roles.contains(&Role::Mds))
    };
    if all.iter().filter(|other| other.name != host.name && has_mds(other)).count() < plan.mds_nodes {
        vec![Role::Mds, Role::Osd, Role::Gateway, Role::Api, Role::Admin]
    } else {
        vec![Role::Osd, Role::Gateway]
    }
}

fn open_invitation(host: &Host) -> Option<&Invitation> {
    host.invitation.as_ref().filter(|invitation| invitation.used_by.is_none() && invitation.expires_at > unix_now())
}

/// Leaves the plan and the tokens for a metadata node that has never run.
pub fn before_first_start(
    keyring: &Keyring,
    mds: &[String],
    names: &[Name],
    witness: Option<&Name>,
    new: Plan,
) -> Result<Vec<Invited>, DeployError> {
    let own = Credentials::load(&keyring.path(Role::Admin))?;
    let path = Bootstrap::path_beside(own.path());
    let mut records = read_json(&path)?.unwrap_or_else(|| Bootstrap { plan: new, hosts: vec![hosts::founder(&own)] });
    records.plan = plan::merge(records.plan, new);
    let invited = invite_all(&own, mds, names, witness, records.plan, &mut records.hosts)?;
    write_json(&path, &records)?;
    Ok(invited)
}

/// Does the same for a cluster that is running.
pub async fn while_running(
    control: &ControlClient,
    keyring: &Keyring,
    names: &[Name],
    witness: Option<&Name>,
    new: Plan,
) -> Result<Vec<Invited>, DeployError> {
    let own = Credentials::load(&keyring.path(Role::Admin))?;
    hosts::record_founder(control, &own).await?;
    plan::update(control, new).await?;
    let before: Vec<Versioned<Host>> = records::all(control, HOSTS).await?;
    let mut hosts: Vec<Host> = before.iter().map(|kept| kept.value.clone()).collect();
    let mut wanted = Vec::new();
    for name in names {
        if hosts.iter().all(|known| known.name != *name) && hosts::generation(control, name).await? > 0 {
            note(&format!("{name} was removed. To let it join again, run `ashlar host add {name}`."));
        } else {
            wanted.push(name.clone());
        }
    }
    let invited = invite_all(
        &own,
        &cluster::mds_addresses(control).await?,
        &wanted,
        witness,
        plan::read(control).await?,
        &mut hosts,
    )?;
    for host in &hosts {
        let old = before.iter().find(|kept| kept.value.name == host.name);
        if old.is_none_or(|kept| kept.value != *host) {
            let change = records::put(&format!("{HOSTS}{}", host.name), old.map(|kept| kept.revision), host)?;
            records::change(control, change).await?;
        }
    }
    Ok(invited)
}

fn invite_all(
    own: &Credentials,
    mds: &[String],
    names: &[Name],
    witness: Option<&Name>,
    plan: Plan,
    hosts: &mut Vec<Host>,
) -> Result<Vec<Invited>, DeployError> {
    let path = own.path().with_file_name(FILE_NAME);
    let mut saved: Vec<Invited> = read_json(&path)?.unwrap_or_default();
    let mut invited = Vec::new();
    for name in names {
        let mut host = hosts.iter().find(|host| host.name == *name).cloned().unwrap_or_else(|| Host::new(name.clone()));
        host.is_witness = witness == Some(name);
        let is_current = |old: &&Invited| {
            let both = old.token.parse::<JoinToken>().ok().zip(open_invitation(&host));
            both.is_some_and(|(token, open)| {
                open.secret == Fingerprint::of(&token.secret) && token.authority == own.authority()
            }) && old.witness == host.is_witness
                && old.roles == default_roles(&host, plan, hosts)
        };
        if !host.roles.is_empty() {
            note(&format!("{name} has already joined."));
        } else if host.generation > 0 {
            note(&format!("{name} was revoked. To let it join again, run `ashlar host add {name}`."));
        } else if let Some(old) = saved.iter().find(is_current) {
            invited.push(old.clone());
        } else {
            let token = JoinToken::draw(own, name.clone(), mds.to_vec())?;
            let new = invite(&mut host, &token, Vec::new(), LIFETIME, plan, hosts);
            saved.retain(|old| old.name != *name);
            saved.push(new.clone());
            invited.push(new);
            hosts.retain(|old| old.name != *name);
            hosts.push(host);
        }
    }
    write_json(&path, &saved)?;
    Ok(invited)
}
