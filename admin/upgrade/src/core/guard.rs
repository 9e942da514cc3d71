//! Whether daemons may be restarted now.

use super::cluster::{Cluster, Daemon, Kind};
use super::waits;
use crate::{Upgrade, UpgradeWait};
use ashlar_types::OsdId;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow::{self, Break, Continue};

/// The leader plans every PG for a `what-if`, so an answer is reused for this many seconds, except to order a restart.
pub(super) const ANSWER_LIFETIME: u64 = 10;

/// The question what would happen without these OSDs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WhatIf(pub BTreeSet<OsdId>);

/// The answer to a [`WhatIf`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outage {
    /// The pools in which some data could not be read or written.
    pub pools: BTreeSet<String>,
}

pub(super) enum Verdict {
    Safe,
    /// I/O will pause, and the operator has accepted that.
    Downtime,
    Wait(UpgradeWait),
}

pub(super) struct Guard<'a> {
    pub upgrade: &'a Upgrade,
    pub cluster: &'a Cluster,
    /// Each with the time at which it was given.
    pub answers: &'a BTreeMap<WhatIf, (u64, Outage)>,
    /// Earlier answers do not count.
    pub since: u64,
}

impl Guard<'_> {
    /// `daemons` are all of one kind. Breaks with a question whose answer is missing.
    pub fn check(&self, daemons: &[&Daemon]) -> ControlFlow<WhatIf, Verdict> {
        for daemon in daemons {
            if let Some(agent) = self.cluster.agents.get(&daemon.host)
                && agent.is_running
                && agent.software.installed != self.upgrade.version
            {
                let error = agent.software.error.as_deref();
                return Continue(Verdict::Wait(waits::package(&daemon.host, &self.upgrade.version, error)));
            }
        }
        match daemons[0].kind {
            Kind::Mds { votes: true, .. } => Continue(self.check_majority(daemons[0])),
            Kind::Osd { .. } => self.check_data(daemons),
            _ => Continue(Verdict::Safe),
        }
    }

    /// A host in the operator's maintenance may stop at any time.
    fn is_absent(&self, daemon: &Daemon) -> bool {
        let is_ours =
            self.upgrade.maintenance.contains(&daemon.host) && self.cluster.is_in_short_maintenance(&daemon.host);
        !daemon.is_up || (self.cluster.maintenance.contains_key(&daemon.host) && !is_ours)
    }

    fn check_majority(&self, node: &Daemon) -> Verdict {
        let voters = self.cluster.daemons.iter().filter(|it| matches!(it.kind, Kind::Mds { votes: true, .. }));
        let (absent, present): (Vec<&Daemon>, Vec<&Daemon>) =
            voters.filter(|voter| voter.name != node.name).partition(|voter| self.is_absent(voter));
        // With fewer than three voters no moment is better, and the data path rides out the restart.
        match absent.is_empty() || present.len() > (1 + absent.len() + present.len()) / 2 {
            true => Verdict::Safe,
            false => Verdict::Wait(waits::majority(node, &absent)),
        }
    }

    fn check_data(&self, osds: &[&Daemon]) -> ControlFlow<WhatIf, Verdict> {
        let restarting: BTreeSet<OsdId> = osds.iter().filter_map(|daemon| daemon.osd()).collect();
        let others =
            self.cluster.daemons.iter().filter(
                |daemon| matches!(&daemon.kind, Kind::Osd { id, has_data: true, .. } if !restarting.contains(id)),
            );
        // `what-if` counts on every OSD that is in sync, even one that is down.
        let absent: Vec<&Daemon> = others.filter(|daemon| self.is_absent(daemon)).collect();
        let question = WhatIf(restarting.into_iter().chain(absent.iter().filter_map(|daemon| daemon.osd())).collect());
        match self.answers.get(&question).filter(|(at, _)| *at >= self.since) {
            None => Break(question),
            Some((_, outage)) if outage.pools.is_empty() => Continue(Verdict::Safe),
            Some(_) if self.upgrade.allow_downtime && absent.is_empty() => Continue(Verdict::Downtime),
            Some((_, outage)) => Continue(Verdict::Wait(waits::redundancy(osds, outage, &absent))),
        }
    }
}
