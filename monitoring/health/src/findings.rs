//! Evidence that daemons keep in records, as JSON. A record is written only when its finding changes.

use crate::exposure::OpenAttachment;
use ashlar_types::MdsId;
use ashlar_types::records::Record;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

pub const PREFIX: &str = "trust-health/";
/// By host: whether its disk agent polls for tasks. The agent creates the record, and deletes it at a clean stop.
pub const AGENTS: &str = "trust-health/agent/";
/// By API instance, `HOST:PORT`: what does not work there for lack of a file or a port, each with its cause.
pub const APIS: &str = "trust-health/api/";
/// By host: [`ExpiringCredential`].
pub const KEY_CREDENTIALS: &str = "trust-health/key-credentials/";
/// By notification target: [`FailingTarget`]. Any API instance may write these.
pub const NOTIFICATIONS: &str = "trust-health/notify/";
/// [`OpenAttachments`]. The leader writes it, from level 8.
pub const OPEN_ATTACHMENTS: &str = "trust-health/open-attachments";
/// By host: [`BrokenPaths`].
pub const PATHS: &str = "trust-health/paths/";
/// By host: [`SealingTrouble`].
pub const SEALING: &str = "trust-health/sealing/";
/// By daemon, such as `gateway.NAME` or `agent.HOST`: [`Whereabouts`]. The leader writes these.
pub const WHEREABOUTS: &str = "trust-health/machine/";
/// By user: [`WidenedAdmin`]. These are documents of the built-in identity service, and not below [`PREFIX`].
pub const WIDENED_ADMINS: &str = "identity-widened-admin/";

/// A user who got `admin` for the system at the raise to level 8, for having it in a project.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct WidenedAdmin {
    pub user_id: String,
    pub user: String,
    pub domain: String,
    pub project: String,
}

/// The metadata nodes that one node cannot connect to, although the leader hears them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokenPaths {
    pub from: MdsId,
    pub to: BTreeSet<MdsId>,
}

/// The first to expire of a metadata node's tokens and client certificates for key servers, once that is near.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiringCredential {
    pub node: MdsId,
    /// Names its kind, its server and its file.
    pub what: String,
    /// Seconds since 1970.
    pub expires_at: u64,
}

/// Why a metadata node cannot use or save a sealing key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealingTrouble {
    pub node: MdsId,
    pub cause: String,
}

/// A notification target that has refused several attempts in a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailingTarget {
    pub name: String,
    /// The first failure, in seconds since 1970.
    pub since: u64,
    /// The last failure. It has no secret.
    pub cause: String,
}

/// The attachments that any host may use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenAttachments {
    pub first: Vec<OpenAttachment>,
    /// How many are left out.
    pub more: u64,
}

impl OpenAttachments {
    /// Each is a problem of its own, and an old cluster can have thousands.
    pub const NAMED_MAX: usize = 20;

    pub fn of(mut all: Vec<OpenAttachment>) -> Option<OpenAttachments> {
        let more = all.len().saturating_sub(OpenAttachments::NAMED_MAX) as u64;
        all.truncate(OpenAttachments::NAMED_MAX);
        (!all.is_empty()).then_some(OpenAttachments { first: all, more })
    }
}

/// The machine on which a daemon runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Whereabouts {
    /// Changes when the machine reboots.
    pub machine: String,
    pub address: IpAddr,
    /// Other machines that try to run the same daemon.
    pub twins: Vec<IpAddr>,
}

impl Whereabouts {
    /// Reads a record below [`WHEREABOUTS`], and the daemon's name from its key.
    pub fn of(record: &Record) -> Option<(String, Whereabouts)> {
        let daemon = record.key.as_str().strip_prefix(WHEREABOUTS)?;
        Some((daemon.to_owned(), serde_json::from_slice(&record.value).ok()?))
    }
}

#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// Host names.
    pub silent_agents: Vec<String>,
    /// The records below [`APIS`].
    pub missing_resources: BTreeMap<String, BTreeMap<String, String>>,
    pub notifications: Vec<FailingTarget>,
    pub open_attachments: Option<OpenAttachments>,
    pub paths: Vec<BrokenPaths>,
    pub sealing: Vec<SealingTrouble>,
    pub key_credentials: Vec<ExpiringCredential>,
    pub widened_admins: Vec<WidenedAdmin>,
    /// The daemons that have twins, by name.
    pub duplicates: Vec<(String, Whereabouts)>,
    /// The latest one, over or not.
    pub upgrade: Option<crate::upgrade::Upgrade>,
}

impl Findings {
    pub(crate) fn add(&mut self, record: &Record) {
        if let Some(host) = record.key.as_str().strip_prefix(AGENTS) {
            self.silent_agents.extend(is_silent(record).then(|| host.to_owned()));
        } else if let Some(instance) = record.key.as_str().strip_prefix(APIS) {
            let missing = serde_json::from_slice::<BTreeMap<String, String>>(&record.value).ok();
            self.missing_resources.extend(missing.map(|missing| (instance.to_owned(), missing)));
        } else if record.key.as_str().starts_with(NOTIFICATIONS) {
            self.notifications.extend(serde_json::from_slice::<FailingTarget>(&record.value).ok());
        } else if record.key.as_str() == crate::upgrade::RECORD {
            self.upgrade = serde_json::from_slice(&record.value).ok();
        } else if record.key.as_str() == OPEN_ATTACHMENTS {
            self.open_attachments = serde_json::from_slice(&record.value).ok();
        } else if record.key.as_str().starts_with(PATHS) {
            self.paths.extend(serde_json::from_slice::<BrokenPaths>(&record.value).ok());
        } else if record.key.as_str().starts_with(KEY_CREDENTIALS) {
            self.key_credentials.extend(serde_json::from_slice::<ExpiringCredential>(&record.value).ok());
        } else if record.key.as_str().starts_with(WIDENED_ADMINS) {
            self.widened_admins.extend(serde_json::from_slice::<WidenedAdmin>(&record.value).ok());
        } else if record.key.as_str().starts_with(SEALING) {
            self.sealing.extend(serde_json::from_slice::<SealingTrouble>(&record.value).ok());
        } else {
            self.duplicates.extend(Whereabouts::of(record).filter(|(_, found)| !found.twins.is_empty()));
        }
    }

    /// Raft needs a connection in each direction.
    pub(crate) fn is_cut(&self, one: MdsId, other: MdsId) -> bool {
        let fails = |from: MdsId, to: MdsId| self.paths.iter().any(|it| it.from == from && it.to.contains(&to));
        fails(one, other) || fails(other, one)
    }
}

/// Reads a record below [`AGENTS`].
pub fn is_silent(agent: &Record) -> bool {
    matches!(serde_json::from_slice::<bool>(&agent.value), Ok(false))
}
