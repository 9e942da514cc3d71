//! What the cluster keeps of its hosts, as JSON in records (`ashlar_types::records`) that only administrators change. None holds a secret.

use crate::{Fingerprint, Role};
use ashlar_types::control::VolumeInfo;
use ashlar_types::{Name, PoolId, rounded_duration};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// All keys begin so.
pub const PREFIX: &str = "trust-";
/// By name: a [`Host`].
pub const HOSTS: &str = "trust-host/";
/// By name: who is redeeming the host's token. The prefix is no longer than [`HOSTS`], so that every name fits.
pub const CLAIMS: &str = "trust-join/";
/// By name: the lowest generation that is accepted. Apart from the host's record, since each request is held against it.
pub const REVOKED: &str = "trust-revoked/";
/// By name: the [`HypervisorPools`] of a hypervisor that has several.
pub const POOLS: &str = "trust-pools/";
/// By OSD, as `osd.7`: the name of the host that may run it, in the place of the one that did last.
pub const MOVED_OSDS: &str = "trust-osd/";
/// By old name: the new name of a host, while `ashlar host rename` is unfinished.
pub const RENAMED: &str = "trust-renamed/";
/// As `HOST/ACTION/ID`: the tasks that wait for a host's disk agent, which deletes each when it takes it.
pub const AGENT_TASKS: &str = "trust-task/";
/// As `HOST/disks`: the agent's report, which the host itself writes.
pub const AGENT_REPORTS: &str = "trust-agent/";

/// Seconds by which the clock of a host that joins may differ from the leader's.
pub const CLOCK_SKEW_MAX: u64 = 5 * 60;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Host {
    pub name: Name,
    /// Of the certificates that it gets; rises with each revocation.
    pub generation: u64,
    /// For which it has got certificates of this generation.
    pub roles: BTreeSet<Role>,
    /// Its gateway works on jobs of volumes that are not attached to it, and so gets at their data.
    pub takes_jobs: bool,
    /// The newest token.
    pub invitation: Option<Invitation>,
    /// The only certificate of such a host is a gateway's. [`Host::pools`] gives all its pools.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hypervisor: Option<Hypervisor>,
    /// Such a host has only a metadata node's certificate, and receives no keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_witness: bool,
    /// Whether a site takeover has left the host out, so that its daemons belong to another history.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_diverged: bool,
}

/// The role of a host that manages and serves the volumes of one pool. It is not a [`Role`], because that released type
/// can get no new variant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hypervisor {
    /// A later pool of the same name has another id.
    pub pool: PoolId,
    pub pool_name: Name,
}

impl Hypervisor {
    pub const WORD: &str = "hypervisor";

    /// Whether the volume's name starts with the pool's name and a dot.
    pub fn has_prefix(&self, volume: &Name) -> bool {
        volume.as_str().strip_prefix(self.pool_name.as_str()).is_some_and(|rest| rest.starts_with('.'))
    }

    pub fn manages(&self, volume: &VolumeInfo) -> bool {
        volume.pool == self.pool && volume.owner.is_none() && self.has_prefix(&volume.name)
    }
}

/// A record of its own, because the released [`Host`] can get no new field. It changes only together with the host's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HypervisorPools {
    /// The host's. An older program that revokes the host leaves this record behind, and it must not count afterwards.
    pub generation: u64,
    /// Sorted by name. The first is [`Host::hypervisor`].
    pub pools: Vec<Hypervisor>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    pub secret: Fingerprint,
    pub roles: BTreeSet<Role>,
    /// Seconds since 1970.
    pub expires_at: u64,
    /// The attempt that has used it. That one may ask again, since an answer can be lost.
    pub used_by: Option<Fingerprint>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinRefusal {
    #[error(
        "the cluster does not know this token: it is wrong, replaced or revoked; create a new one with `ashlar host add`"
    )]
    Unknown,
    #[error("the token expired {} ago; create a new one with `ashlar host add`", rounded_duration(*.seconds))]
    Expired { seconds: u64 },
    #[error(
        "the token has been used; create a new one with `ashlar host add`, and run `ashlar host revoke` first if someone else used it"
    )]
    Used,
    #[error("this host's clock is {} {way} the cluster's; set it and join again with the same token", rounded_duration(*.seconds))]
    Clock { seconds: u64, way: &'static str },
    #[error("this is not a witness's token; create one with `ashlar host add NAME --witness`")]
    NoWitness,
    #[error(
        "a site takeover has left this host out, and its daemons may have writes that the cluster lacks; save those, \
         and join with an empty directory (docs/guide/sites.md)"
    )]
    Diverged,
}

impl Host {
    pub fn new(name: Name) -> Host {
        Host {
            name,
            generation: 0,
            roles: BTreeSet::new(),
            takes_jobs: false,
            invitation: None,
            hypervisor: None,
            is_witness: false,
            has_diverged: false,
        }
    }

    /// The pools to which the host is confined, given its record under [`POOLS`]. Empty unless it is a hypervisor.
    pub fn pools(&self, record: Option<HypervisorPools>) -> Vec<Hypervisor> {
        let record =
            record.filter(|it| it.generation == self.generation && it.pools.first() == self.hypervisor.as_ref());
        record.map_or_else(|| self.hypervisor.iter().cloned().collect(), |it| it.pools)
    }

    /// Like [`Host::describe_roles_in`], with only the first pool of a hypervisor.
    pub fn describe_roles<'a>(&self, roles: impl IntoIterator<Item = &'a Role>) -> String {
        self.describe_roles_in(roles, self.hypervisor.as_slice())
    }

    /// Names the roles that these certificates give this host. `pools` is the result of [`Host::pools`].
    pub fn describe_roles_in<'a>(&self, roles: impl IntoIterator<Item = &'a Role>, pools: &[Hypervisor]) -> String {
        let describe = |role: &Role| match role {
            Role::Gateway if !pools.is_empty() => format!("{} of {}", Hypervisor::WORD, pool_names(pools)),
            Role::Mds if self.is_witness => "witness".to_owned(),
            _ => role.to_string(),
        };
        roles.into_iter().map(describe).collect::<Vec<_>>().join(",")
    }

    pub fn has_ca_key(&self) -> bool {
        self.roles.contains(&Role::Mds) && !self.is_witness
    }

    /// Uses the token up, and gives the roles that it is good for. `clock` is that of who joins, `now` the cluster's.
    pub fn redeem(
        &mut self,
        secret: &[u8],
        attempt: Fingerprint,
        clock: u64,
        now: u64,
    ) -> Result<BTreeSet<Role>, JoinRefusal> {
        // Hashes are compared, so the time that it takes tells nothing of the secret.
        let invitation = self.invitation.as_mut().filter(|invitation| invitation.secret == Fingerprint::of(secret));
        let invitation = invitation.ok_or(JoinRefusal::Unknown)?;
        if invitation.used_by.is_some_and(|first| first != attempt) {
            return Err(JoinRefusal::Used);
        }
        if now > invitation.expires_at {
            return Err(JoinRefusal::Expired { seconds: now - invitation.expires_at });
        }
        if clock.abs_diff(now) > CLOCK_SKEW_MAX {
            let way = if clock > now { "ahead of" } else { "behind" };
            return Err(JoinRefusal::Clock { seconds: clock.abs_diff(now), way });
        }
        invitation.used_by = Some(attempt);
        self.roles.extend(&invitation.roles);
        Ok(invitation.roles.clone())
    }

    /// Without certificates and without a token. A hypervisor keeps its pool, so that its successor is confined too.
    #[must_use]
    pub fn revoked(self) -> Host {
        Host {
            generation: self.generation.saturating_add(1),
            hypervisor: self.hypervisor,
            is_witness: self.is_witness,
            has_diverged: self.has_diverged,
            ..Host::new(self.name)
        }
    }
}

/// Lists the pools as `--pool` takes them.
pub fn pool_names(pools: &[Hypervisor]) -> String {
    pools.iter().map(|it| it.pool_name.as_str()).collect::<Vec<_>>().join(",")
}

/// This machine's name.
pub fn host_name() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    if name.is_empty() { "localhost".to_owned() } else { name }
}
