//! The wording of everything that an upgrade can wait for.

use super::cluster::{Cluster, Daemon, Kind};
use super::guard::Outage;
use crate::UpgradeWait;
use ashlar_health::text::name_some;
use std::collections::BTreeSet;

const START_AGENT: &str = "systemctl enable ashlar-agent && systemctl restart ashlar-agent";
const IF_COORDINATOR_IS_GONE: &str =
    "check that the agent runs on a metadata host, with `systemctl status ashlar-agent`";

fn wait(what: impl Into<String>, advice: impl Into<String>) -> UpgradeWait {
    UpgradeWait { what: what.into(), advice: advice.into(), needs_operator: false }
}

fn for_operator(what: String, advice: String) -> UpgradeWait {
    UpgradeWait { what, advice, needs_operator: true }
}

fn names(daemons: &[&Daemon]) -> String {
    let hosts: BTreeSet<_> = daemons.iter().map(|daemon| &daemon.host).collect();
    format!("{} on {}", name_some(daemons.iter().map(|daemon| &daemon.name)), name_some(hosts.iter()))
}

pub fn coordinator() -> UpgradeWait {
    wait("an agent on a metadata host to take charge", format!("run `{START_AGENT}` on a metadata host"))
}

pub fn calm() -> UpgradeWait {
    wait("the cluster to be stable for a few seconds", IF_COORDINATOR_IS_GONE)
}

pub fn new_leader(daemon: &Daemon) -> UpgradeWait {
    wait(format!("{} to hand over the lead", daemon.name), IF_COORDINATOR_IS_GONE)
}

pub fn catch_up(cluster: &Cluster) -> UpgradeWait {
    let (osds, pgs) = (name_some(cluster.osds_behind.iter()), cluster.pgs_behind);
    let what = format!("{osds} to catch up in {pgs} placement group{}", if pgs == 1 { "" } else { "s" });
    wait(what, "`ashlar status` shows the recovery, and `ashlar health` what holds it up")
}

pub fn comeback(down: &[&Daemon]) -> UpgradeWait {
    let advice = format!(
        "see `journalctl -u {}` on {}; to go on without it, cancel the upgrade and start it again",
        down[0].unit(),
        down[0].host
    );
    wait(format!("{} to come back", names(down)), advice)
}

pub fn stragglers(down: &[&Daemon]) -> UpgradeWait {
    wait(format!("{} to come up, for two minutes at most", names(down)), IF_COORDINATOR_IS_GONE)
}

pub fn package(host: &str, version: &str, error: Option<&str>) -> UpgradeWait {
    let cause = error.map(|error| format!(" ({error})")).unwrap_or_default();
    let what = format!("version {version} to be installed on {host}{cause}");
    for_operator(what, format!("install its package on {host}, or run `ashlar upgrade cancel`"))
}

pub fn majority(node: &Daemon, absent: &[&Daemon]) -> UpgradeWait {
    let what = format!("{}, without which restarting {} would cost the majority", names(absent), node.name);
    wait(what, "start those metadata nodes, end their hosts' maintenance, or replace them")
}

/// `absent` are the OSDs that are down or in maintenance.
pub fn redundancy(osds: &[&Daemon], outage: &Outage, absent: &[&Daemon]) -> UpgradeWait {
    let effect = format!("restarting {} would stop I/O in pool {}", names(osds), name_some(outage.pools.iter()));
    if absent.is_empty() {
        let advice = "give the pool more replicas or a lower min-size, or run `ashlar upgrade cancel` and \
                      `ashlar upgrade start --allow-downtime`";
        return for_operator(format!("more redundancy, because {effect}"), advice.to_owned());
    }
    let advice = "start those OSDs or end their hosts' maintenance, or wait until their data is rebuilt";
    wait(format!("{}, without which {effect}", names(absent)), advice)
}

pub fn maintenance(host: &str, refusal: Option<&str>) -> UpgradeWait {
    wait(format!("{host} to enter maintenance"), refusal.unwrap_or(IF_COORDINATOR_IS_GONE))
}

pub fn restart(cluster: &Cluster, pending: &[&Daemon], version: &str) -> UpgradeWait {
    let host = &pending[0].host;
    let here: Vec<&Daemon> = pending.iter().copied().filter(|daemon| daemon.host == *host).collect();
    let verb = if here[0].kind == Kind::Gateway { "reload" } else { "restart" };
    let command = format!("systemctl {verb} {}", Vec::from_iter(here.iter().map(|it| it.unit())).join(" "));
    let what = format!("{} to restart", names(pending));
    match cluster.agents.get(host).filter(|agent| agent.is_running).map(|agent| &agent.software.error) {
        Some(Some(error)) => for_operator(
            format!("{what}, which has failed: {error}"),
            format!("correct that on {host}; the restart is tried again"),
        ),
        Some(None) => wait(
            what,
            format!(
                "see `journalctl -u ashlar-agent` on {host}; if systemd does not run the daemon, restart it yourself"
            ),
        ),
        None => for_operator(
            what,
            format!("unless an agent runs on {host}, install version {version} there and run `{command}`"),
        ),
    }
}
