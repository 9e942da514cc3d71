//! The leader's evidence for health checks and service discovery.

use super::{DaemonId, DaemonInfo, Lockout, MediaCounts, PathReport};
use crate::control::{CacheReport, Fragmentation};
use crate::hardware::Hardware;
use crate::tagged::is_default;
use crate::{Name, OsdId, PoolId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub const MUTES_MAX: usize = 256;
/// A year.
pub const MUTE_SECONDS_MAX: u64 = 366 * 24 * 60 * 60;
/// How long a daemon's crashes are remembered.
pub const CRASHES_KEPT_SECONDS: u64 = 60 * 60;

/// The stored monitoring data, combined with what the current leader has heard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MonitorStatus {
    pub now: u64,
    /// How long this node has been the leader.
    pub leading_ms: u64,
    /// All metadata nodes, all OSDs that have started, and the gateways and API instances that have reported.
    pub daemons: Vec<DaemonStatus>,
    /// The OSDs that have errors or a SMART verdict.
    pub media: BTreeMap<OsdId, MediaErrors>,
    /// When the cluster began to store monitoring data; `None` until its first record.
    pub recording_since: Option<u64>,
    pub last_backup: Option<u64>,
    /// Oldest first: hourly for the last day, and daily for the month before it.
    pub samples: Vec<CapacitySample>,
    /// The mutes that have not expired.
    pub mutes: Vec<Mute>,
    pub pools: BTreeMap<PoolId, PoolVolumes>,
    /// The recent reports.
    #[serde(skip_serializing_if = "is_default")]
    pub paths: Vec<PathReport>,
    /// The OSDs that are down and whose new process is mounting its store.
    #[serde(skip_serializing_if = "is_default")]
    pub starting: BTreeMap<OsdId, Startup>,
    /// When each daemon came back from a crash within [`CRASHES_KEPT_SECONDS`], oldest first.
    #[serde(skip_serializing_if = "is_default")]
    pub crashes: BTreeMap<DaemonId, Vec<u64>>,
    /// The hosts that were revoked and have not joined again.
    #[serde(skip_serializing_if = "is_default")]
    pub revoked_hosts: BTreeSet<String>,
    /// The recent notices of daemons that cannot authenticate.
    #[serde(skip_serializing_if = "is_default")]
    pub lockouts: Vec<Lockout>,
    /// Since when each pool's scrubs are scheduled; none is overdue for the time before.
    #[serde(skip_serializing_if = "is_default")]
    pub scrubs_since: BTreeMap<PoolId, u64>,
    /// From each OSD's last report to this leader.
    #[serde(skip_serializing_if = "is_default")]
    pub fragmentation: BTreeMap<OsdId, Fragmentation>,
    /// From each hybrid OSD's last report to this leader.
    #[serde(skip_serializing_if = "is_default")]
    pub caches: BTreeMap<OsdId, CacheReport>,
    /// The drives that each OSD last registered with.
    #[serde(skip_serializing_if = "is_default")]
    pub hardware: BTreeMap<OsdId, Hardware>,
}

/// The progress of an OSD's mount.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Startup {
    /// For how long the leader has heard this process.
    pub seconds: u64,
    /// The bytes that it has read and written.
    pub io_bytes: u64,
    /// For how long `io_bytes` has not risen.
    pub idle_seconds: u64,
    /// How many processes before it have ended without registering.
    pub failed_starts: u32,
}

impl Startup {
    /// A mount without disk I/O for so many seconds is stuck.
    pub const STUCK_AFTER: u64 = 60;

    pub fn is_stuck(&self) -> bool {
        self.idle_seconds >= Startup::STUCK_AFTER
    }

    /// Whether the OSD is in a crash loop, in which progress promises nothing.
    pub fn keeps_failing(&self) -> bool {
        self.failed_starts >= 3
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DaemonStatus {
    pub id: DaemonId,
    pub info: DaemonInfo,
    pub state: DaemonState,
    /// When it entered this state; `None` until that is stored.
    pub since: Option<u64>,
    /// The age of its last report; `None` if this leader has received none.
    pub silent_ms: Option<u64>,
    /// How far its clock is ahead of the leader's; `None` without several recent reports.
    pub clock_offset_ms: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DaemonState {
    Up,
    /// It has shut down cleanly. A metadata node is never in this state.
    Stopped,
    /// It is dead, hung or cut off.
    Silent,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MediaErrors {
    /// Over all processes of the OSD, since an operator last cleared them.
    pub counts: MediaCounts,
    pub last_error_at: Option<u64>,
    pub smart_passed: Option<bool>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CapacitySample {
    pub at: u64,
    pub cluster: Capacity,
    /// The OSDs that hold each pool's PGs, including what other pools store on them.
    pub pools: BTreeMap<PoolId, Capacity>,
}

/// Raw bytes, summed over OSDs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    pub used: u64,
    pub total: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mute {
    pub code: String,
    /// `None` mutes the check for all subjects.
    pub subject: Option<String>,
    pub until: u64,
    pub reason: String,
    /// Whether it also covers errors, and not only warnings.
    pub error: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolVolumes {
    pub count: u64,
    /// The first few in alphabetical order.
    pub names: Vec<Name>,
}
