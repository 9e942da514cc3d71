//! What an upgrade knows of the cluster at one moment.

use super::MAINTENANCE_SECONDS;
use ashlar_types::{MdsId, OsdId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// Seconds since 1970, by the leader's clock.
    pub now: u64,
    /// Whether the leader is too new to know which daemons are up.
    pub has_new_leader: bool,
    pub daemons: Vec<Daemon>,
    /// By host. The agents of hosts without the `osd` role are missing, because they cannot report.
    pub agents: BTreeMap<String, Agent>,
    /// The hosts in maintenance, each with its end.
    pub maintenance: BTreeMap<String, u64>,
    /// The number of PGs that wait for a running OSD to catch up.
    pub pgs_behind: usize,
    /// Those OSDs.
    pub osds_behind: BTreeSet<OsdId>,
}

#[derive(Clone, Debug)]
pub struct Daemon {
    /// Such as `osd.3`.
    pub name: String,
    pub kind: Kind,
    pub host: String,
    /// That of its last report.
    pub version: String,
    pub is_up: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    Mds {
        id: MdsId,
        votes: bool,
        leads: bool,
        is_witness: bool,
        zone: Option<String>,
    },
    Osd {
        id: OsdId,
        /// The OSDs with the same text are in one failure domain of every pool.
        domain: String,
        has_data: bool,
    },
    Api,
    Gateway,
}

#[derive(Clone, Debug, Default)]
pub struct Agent {
    pub is_running: bool,
    pub software: Software,
}

/// An agent's report on the program that is installed on its host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Software {
    /// The version; empty if the program does not run.
    pub installed: String,
    /// The systemd units that run another file than the installed one, even one of the same version.
    pub outdated: BTreeSet<String>,
    /// Why the last restart, or the inspection of the program, has failed.
    pub error: Option<String>,
}

impl Daemon {
    pub fn unit(&self) -> String {
        match &self.kind {
            Kind::Mds { .. } => "ashlar-mds".to_owned(),
            Kind::Osd { id, .. } => format!("ashlar-osd@{}", id.0),
            Kind::Api => "ashlar-api".to_owned(),
            Kind::Gateway => "ashlar-gateway".to_owned(),
        }
    }

    pub fn osd(&self) -> Option<OsdId> {
        if let Kind::Osd { id, .. } = self.kind { Some(id) } else { None }
    }
}

impl Cluster {
    /// Whether the daemon runs, and needs a restart to run the installed `version`.
    pub fn is_pending(&self, daemon: &Daemon, version: &str) -> bool {
        let is_outdated = |agent: &Agent| agent.software.outdated.contains(&daemon.unit());
        daemon.is_up && (daemon.version != version || self.agents.get(&daemon.host).is_some_and(is_outdated))
    }

    pub fn pending<'a>(&'a self, version: &'a str) -> impl Iterator<Item = &'a Daemon> {
        self.daemons.iter().filter(move |daemon| self.is_pending(daemon, version))
    }

    pub fn has_agent(&self, host: &str) -> bool {
        self.agents.get(host).is_some_and(|agent| agent.is_running)
    }

    /// Whether the host is in a maintenance that an upgrade may have begun. One that lasts longer is the operator's.
    pub fn is_in_short_maintenance(&self, host: &str) -> bool {
        // The margin is for the clocks of two leaders.
        self.maintenance.get(host).is_some_and(|end| *end <= self.now + MAINTENANCE_SECONDS + 60)
    }

    /// The newest version that a running agent finds installed.
    pub fn newest_installed(&self) -> Option<&str> {
        let running = self.agents.values().filter(|agent| agent.is_running);
        let versions = running.map(|agent| agent.software.installed.as_str()).filter(|version| !version.is_empty());
        versions.max_by_key(|version| numbers(version))
    }
}

/// The part of a version that orders it. A suffix such as `-rc1` does not count.
pub(super) fn numbers(version: &str) -> Vec<u64> {
    let core = version.split(['-', '+']).next().unwrap_or_default();
    core.split('.').map_while(|part| part.parse().ok()).collect()
}
