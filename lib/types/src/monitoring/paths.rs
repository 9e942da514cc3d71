//! What gateways and OSDs find out about their paths to OSDs.

use super::DaemonId;
use crate::{Duration, OsdId, PgId};
use serde::{Deserialize, Serialize};

/// A request is stuck when it has had no reply for this long. Most guests give a command up after 30 s.
pub const STUCK_AFTER: Duration = Duration::from_millis(15_000);
/// Volumes in one report.
pub const STUCK_VOLUMES_MAX: usize = 20;
/// OSDs in each list of a report.
pub const PATH_OSDS_MAX: usize = 1024;

/// Sent once a second, while a daemon has findings. It is only evidence for health checks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathReport {
    pub from: DaemonId,
    /// The OSDs that the daemon reaches with small packets, but not with large ones.
    pub drops_large_packets: Vec<OsdId>,
    /// The slow OSDs whose bottleneck an OSD has found.
    pub slow: Vec<(OsdId, Bottleneck)>,
    /// The volumes of a gateway or an API instance, longest wait first.
    pub stuck: Vec<StuckVolume>,
}

impl PathReport {
    pub fn is_empty(&self) -> bool {
        self.drops_large_packets.is_empty() && self.slow.is_empty() && self.stuck.is_empty()
    }
}

/// Where the writes of a slow OSD spend most of their time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Bottleneck {
    Disk,
    Link,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StuckVolume {
    /// `VOLUME` or `VOLUME@SNAPSHOT`
    pub name: String,
    pub stall: Stall,
    /// Whether the request waits for a clone's parent. The PG and the OSD are then the parent's.
    pub waits_for_parent: bool,
    /// Whether the request is of a job, a mirror, a backup or an image copy, and not of a guest.
    pub is_background: bool,
}

/// The oldest request of a session, once it is [stuck](STUCK_AFTER).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stall {
    pub seconds: u64,
    /// `None` if the request waits for the metadata service.
    pub pg: Option<PgId>,
    /// The OSD that has the request, or else the PG's primary.
    pub osd: Option<OsdId>,
}
