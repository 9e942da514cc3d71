//! One list of all daemons, with the condition that the leader's reports and the probes imply for each.

use crate::probe::is_host_local;
use crate::{Probe, Snapshot};
use ashlar_types::monitoring::{DaemonId, DaemonKind, DaemonState, DaemonStatus};
use std::collections::BTreeMap;

/// Daemons report once a second.
const LATE_AFTER_MS: u64 = 1500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    Up,
    /// It has missed a report. That is no problem yet, but neither is it evidence that its host is alive.
    Late,
    Stopped,
    /// An OSD that is mounting its store.
    Starting,
    Dead,
    Hung,
    /// It runs, but the leader does not hear it.
    CutOff,
    /// Neither the leader nor the caller reaches it.
    Unreachable,
    /// The leader does not hear it, and it could not be probed.
    Silent,
}

#[derive(Clone, Debug)]
pub(crate) struct Daemon<'a> {
    pub id: DaemonId,
    /// Empty if it is not known.
    pub host: &'a str,
    pub address: &'a str,
    /// Whether `address` leads to this daemon from the caller's machine.
    pub can_be_probed: bool,
    pub condition: Condition,
    /// The number of volumes that are attached through a gateway.
    pub attachments: u64,
}

impl Daemon<'_> {
    pub fn is_out(&self) -> bool {
        !matches!(self.condition, Condition::Up | Condition::Late)
    }

    /// A daemon on the same host that is up, and whose port shows whether the caller can reach that host at all.
    /// It must be of the same kind, since a firewall need not open more to the caller than the metadata nodes' ports.
    pub fn witness<'a, 'b>(&self, all: &'a [Daemon<'b>]) -> Option<&'a Daemon<'b>> {
        let mut candidates = all.iter().filter(|other| other.condition == Condition::Up && other.can_be_probed);
        candidates
            .find(|other| other.host == self.host && (other.id.kind == self.id.kind || self.id.kind == DaemonKind::Mds))
    }
}

pub(crate) fn of(snapshot: &Snapshot) -> Vec<Daemon<'_>> {
    let mut daemons = as_reported(snapshot);
    let probe = |daemon: &Daemon| snapshot.probes.get(daemon.address).copied().filter(|_| daemon.can_be_probed);
    for index in 0..daemons.len() {
        let daemon = &daemons[index];
        daemons[index].condition = match (daemon.condition, probe(daemon)) {
            (Condition::Late | Condition::Silent, Some(Probe::Refused)) => Condition::Dead,
            (Condition::Silent, Some(Probe::Hangs)) => Condition::Hung,
            (Condition::Silent, Some(Probe::Responds)) => Condition::CutOff,
            // The listen queue of a hung process fills up, and the kernel then ignores connections to that port.
            (Condition::Silent, Some(Probe::Unreachable)) => match daemon.witness(&daemons).and_then(probe) {
                Some(Probe::Responds) => Condition::Hung,
                _ => Condition::Unreachable,
            },
            (condition, _) => condition,
        };
    }
    daemons
}

/// Whether the cluster listens on loopback only, and so runs on the caller's machine.
pub(crate) fn is_one_machine(snapshot: &Snapshot) -> bool {
    snapshot.nodes.iter().all(|node| is_host_local(&node.address))
}

fn as_reported<'a>(snapshot: &'a Snapshot) -> Vec<Daemon<'a>> {
    let reports: BTreeMap<&DaemonId, &DaemonStatus> = snapshot.monitor.daemons.iter().map(|it| (&it.id, it)).collect();
    let is_one_machine = is_one_machine(snapshot);
    let daemon = |id: DaemonId, host: &'a str, address: &'a str, condition| {
        let can_be_probed = !address.is_empty() && (is_one_machine || !is_host_local(address));
        Daemon { id, host, address, can_be_probed, condition, attachments: 0 }
    };
    let mut daemons = Vec::new();
    for osd in
        snapshot.view.osds.values().filter(|osd| osd.boot.0 != 0 || snapshot.monitor.starting.contains_key(&osd.id))
    {
        let id = DaemonId::from(osd.id);
        let condition = match reports.get(&id).map(|status| status.state) {
            _ if osd.up => Condition::Up,
            _ if snapshot.monitor.starting.contains_key(&osd.id) => Condition::Starting,
            Some(DaemonState::Stopped) => Condition::Stopped,
            _ => Condition::Silent,
        };
        daemons.push(daemon(id, &osd.host, &osd.address, condition));
    }
    for node in &snapshot.nodes {
        let id = DaemonId::from(node.id);
        let reported = reports.get(&id).map(|status| status.info.host.as_str()).filter(|host| !host.is_empty());
        let host = reported.or_else(|| host_at(snapshot, &node.address)).unwrap_or_default();
        daemons.push(daemon(id, host, &node.address, if node.heard { Condition::Up } else { Condition::Silent }));
    }
    let mut gateways: BTreeMap<DaemonId, _> =
        snapshot.gateways.iter().map(|gateway| (DaemonId::new(DaemonKind::Gateway, &gateway.name), gateway)).collect();
    for status in reports.values().filter(|status| matches!(status.id.kind, DaemonKind::Gateway | DaemonKind::Api)) {
        let listed = gateways.remove(&status.id);
        let condition = match status.state {
            DaemonState::Up if status.silent_ms.is_some_and(|age| age <= LATE_AFTER_MS) => Condition::Up,
            DaemonState::Up => Condition::Late,
            // A gateway that went back to an older version sends heartbeats, but no reports.
            _ if listed.is_some_and(|gateway| gateway.up) => Condition::Late,
            DaemonState::Stopped => Condition::Stopped,
            DaemonState::Silent => Condition::Silent,
        };
        let attachments = listed.map_or(0, |gateway| gateway.attachments);
        // Stopping an idle gateway or an API instance is how an operator retires it.
        if status.state != DaemonState::Stopped || attachments > 0 {
            let known = daemon(status.id.clone(), &status.info.host, &status.info.address, condition);
            daemons.push(Daemon { attachments, ..known });
        }
    }
    for (id, gateway) in gateways.into_iter().filter(|(_, gateway)| gateway.up || gateway.attachments > 0) {
        let condition = if gateway.up { Condition::Up } else { Condition::Silent };
        let known = daemon(id, &gateway.host, &gateway.nbd_address, condition);
        daemons.push(Daemon { attachments: gateway.attachments, ..known });
    }
    daemons
}

/// A metadata node of an older version does not report its host, but an OSD at the same IP address does.
fn host_at<'a>(snapshot: &'a Snapshot, address: &str) -> Option<&'a str> {
    let (machine, _) = address.rsplit_once(':')?;
    let mut osds = snapshot.view.osds.values();
    osds.find(|osd| osd.address.rsplit_once(':').is_some_and(|(other, _)| other == machine))
        .map(|osd| osd.host.as_str())
}
