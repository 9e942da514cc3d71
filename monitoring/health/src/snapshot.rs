//! The evidence that the health checks work from.

use crate::Protection;
use crate::findings::Findings;
use crate::leaders::Answer;
use ashlar_trust::replacement::Replacement;
use ashlar_types::control::{HostSpace, MdsNode, OsdUsage, SpaceReport};
use ashlar_types::daemon::GatewayInfo;
use ashlar_types::encryption::KeyStatus;
use ashlar_types::history::Rollback;
use ashlar_types::job::JobInfo;
use ashlar_types::monitoring::{DaemonId, DaemonKind, DaemonState, MonitorStatus};
use ashlar_types::recovery::RecoveryStatus;
use ashlar_types::source::Importing;
use ashlar_types::view::ClusterView;
use ashlar_types::wipe::WipeInfo;
use ashlar_types::{DiskName, OsdId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The parts come from separate requests, so they may be moments apart.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// Without removed OSDs.
    pub view: ClusterView,
    /// The last report of each OSD that this leader has heard.
    pub usage: BTreeMap<OsdId, OsdUsage>,
    pub rollbacks: Vec<Rollback>,
    pub nodes: Vec<MdsNode>,
    pub space: SpaceReport,
    pub recovery: RecoveryStatus,
    pub jobs: Vec<JobInfo>,
    pub imports: Vec<Importing>,
    pub wipes: Vec<WipeInfo>,
    /// Empty while a new leader still waits to hear the gateways.
    pub gateways: Vec<GatewayInfo>,
    pub monitor: MonitorStatus,
    pub summary: ashlar_types::monitoring::Summary,
    /// May be older than the rest.
    pub protection: Arc<Protection>,
    pub keys: KeyStatus,
    /// The latest one, finished or not.
    pub ca_replacement: Option<Replacement>,
    pub findings: Findings,
    /// By address.
    pub probes: BTreeMap<String, Probe>,
    /// By address, from the metadata nodes that run although the leader does not hear them.
    pub answers: BTreeMap<String, Answer>,
    /// The log directory of `ashlar up`, which only a caller on that machine can measure.
    pub local_logs: Option<LocalDirectory>,
    /// The daemons of `ashlar up` whose process exists, which only a caller on that machine can know.
    pub local_processes: BTreeSet<DaemonId>,
    /// Whether the caller knows that the cluster was created with `ashlar init`.
    pub is_of_init: bool,
    /// For gateways that are down: a volume that is attached there, if the caller may list them.
    pub stranded: BTreeMap<String, DiskName>,
}

impl Snapshot {
    /// Whether an API instance is up to run mirrors and schedules.
    pub(crate) fn has_api(&self) -> bool {
        self.monitor.daemons.iter().any(|daemon| daemon.id.kind == DaemonKind::Api && daemon.state == DaemonState::Up)
    }
}

/// The evidence that is left when no metadata leader answers.
#[derive(Clone, Debug, Default)]
pub struct Leaderless {
    /// The addresses that were tried.
    pub nodes: Vec<(String, Option<Probe>)>,
    /// By address.
    pub answers: BTreeMap<String, Answer>,
    /// The data directories of the metadata nodes on the caller's machine.
    pub local_metadata: Vec<LocalDirectory>,
    pub local_logs: Option<LocalDirectory>,
}

#[derive(Clone, Debug)]
pub struct LocalDirectory {
    pub path: String,
    pub space: HostSpace,
}

/// The result of connecting to a daemon's port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// The host is up, and nothing listens on the port.
    Refused,
    /// The host's kernel accepts the connection, but the process does not react.
    Hangs,
    Responds,
    Unreachable,
}
