//! One list of all daemons, with the condition that the leader's reports and the probes imply for each.

use crate::probe::is_host_local;
use crate::{Probe, Snapshot};
use ashlar_types::monitoring::{DaemonId, DaemonKind, DaemonState, DaemonStatus, Lockout, MonitorStatus};
use std::collections::{BTreeMap, BTreeSet};

/// The purpose of the certificate with which a daemon connects to the others.
pub(crate) const CLUSTER_CERTIFICATE: &str = "cluster";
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
    /// Nothing listens at its last address. The process may still run: a daemon that waits for its disk or for the
    /// metadata service does not listen yet, and a restarted OSD may have another port.
    NotListening,
    /// Its certificate has expired, so the leader would not hear it even if it ran.
    LockedOut,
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
    use Condition::{CutOff, Hung, Late, LockedOut, NotListening, Silent, Stopped, Unreachable, Up};
    let mut daemons = as_reported(snapshot);
    let probe = |daemon: &Daemon| snapshot.probes.get(daemon.address).copied().filter(|_| daemon.can_be_probed);
    let in_use: BTreeSet<&str> = daemons.iter().filter(|it| it.condition == Up).map(|it| it.address).collect();
    let statuses = snapshot.monitor.daemons.iter();
    let locked_out: BTreeSet<&DaemonId> =
        statuses.filter(|status| is_locked_out(&snapshot.monitor, status)).map(|status| &status.id).collect();
    for index in 0..daemons.len() {
        let daemon = &daemons[index];
        // Another daemon may have got the port since.
        let answer = probe(daemon).filter(|_| !in_use.contains(daemon.address));
        let runs = snapshot.local_processes.contains(&daemon.id);
        let condition = match (daemon.condition, answer) {
            (Late, Some(Probe::Refused)) if runs => Late,
            (Silent | Stopped, Some(Probe::Refused)) if runs => CutOff,
            (Late | Silent, Some(Probe::Refused)) => NotListening,
            (Silent, Some(Probe::Hangs)) => Hung,
            (Silent | Stopped, Some(Probe::Responds)) => CutOff,
            // The listen queue of a hung process fills up, and the kernel then ignores connections to that port.
            (Silent, Some(Probe::Unreachable)) => match daemon.witness(&daemons).and_then(probe) {
                Some(Probe::Responds) => Hung,
                _ => Unreachable,
            },
            (condition, _) => condition,
        };
        let has_reported = matches!(condition, NotListening | Silent | Stopped | Unreachable)
            && lockout(&snapshot.monitor, &daemon.id, daemon.host).is_some();
        let condition = if has_reported { CutOff } else { condition };
        let may_run = matches!(condition, NotListening | Silent | Stopped);
        daemons[index].condition = if may_run && locked_out.contains(&daemon.id) { LockedOut } else { condition };
    }
    daemons
}

/// The notice in which a daemon, or another with the same certificate, has said why it cannot authenticate.
pub(crate) fn lockout<'a>(monitor: &'a MonitorStatus, id: &DaemonId, host: &str) -> Option<&'a Lockout> {
    let name = if id.kind == DaemonKind::Gateway { id.name.as_str() } else { host };
    monitor.lockouts.iter().find(|lockout| lockout.kind == id.kind && lockout.name == name)
}

/// Whether a daemon is missing and cannot return, because its certificate has expired.
pub(crate) fn is_locked_out(monitor: &MonitorStatus, daemon: &DaemonStatus) -> bool {
    let has_expired = |status: &DaemonStatus| {
        let own = status.info.certificates.iter().find(|it| it.what == CLUSTER_CERTIFICATE);
        own.map(|it| it.not_after < monitor.now)
    };
    // A host's daemons of one kind share their certificate, and the host of a metadata node can renew all its own.
    let renews_it = |other: &DaemonStatus| {
        (other.state, &other.info.host, has_expired(other)) == (DaemonState::Up, &daemon.info.host, Some(false))
            && (other.id.kind == daemon.id.kind || other.id.kind == DaemonKind::Mds)
    };
    let is_missing = match daemon.state {
        DaemonState::Up => false,
        DaemonState::Stopped => daemon.id.kind == DaemonKind::Osd,
        DaemonState::Silent => true,
    };
    is_missing && has_expired(daemon) == Some(true) && !monitor.daemons.iter().any(renews_it)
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
        if status.info.has_failed_start() {
            let known = daemon(status.id.clone(), &status.info.host, "", Condition::NotListening);
            daemons.push(Daemon { attachments: listed.map_or(0, |gateway| gateway.attachments), ..known });
            continue;
        }
        let condition = match status.state {
            DaemonState::Up if status.silent_ms.is_some_and(|age| age <= LATE_AFTER_MS) => Condition::Up,
            DaemonState::Up => Condition::Late,
            // Its heartbeats arrive, but its reports do not.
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

/// The host of a metadata node that has not reported, by an OSD at the same IP address.
fn host_at<'a>(snapshot: &'a Snapshot, address: &str) -> Option<&'a str> {
    let (machine, _) = address.rsplit_once(':')?;
    let mut osds = snapshot.view.osds.values();
    osds.find(|osd| osd.address.rsplit_once(':').is_some_and(|(other, _)| other == machine))
        .map(|osd| osd.host.as_str())
}
