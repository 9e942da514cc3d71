//! The I/O that a gateway or an OSD has served between two reports.

use super::DaemonId;
use crate::{OsdId, VolumeId};
use serde::{Deserialize, Serialize};

/// Volumes in one report.
pub const LOAD_VOLUMES_MAX: usize = 200;
/// OSDs for each volume.
pub const LOAD_OSDS_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DaemonLoad {
    pub id: DaemonId,
    pub host: String,
    pub load: Load,
}

/// All counts are increases during the window.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    pub window_ms: u64,
    /// Includes the volumes that are not listed.
    pub total: IoLoad,
    /// A gateway's busiest volumes.
    pub volumes: Vec<VolumeLoad>,
}

impl Load {
    pub fn per_second(&self, count: u64) -> f64 {
        count as f64 * 1000.0 / self.window_ms.max(1) as f64
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeLoad {
    /// The volume's first id, which a migration does not change.
    pub volume: VolumeId,
    /// `VOLUME` or `VOLUME@SNAPSHOT`
    pub name: String,
    pub io: IoLoad,
    /// The primaries for which the volume has waited longest.
    pub osds: Vec<OsdLoad>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IoLoad {
    pub read: OpLoad,
    pub write: OpLoad,
    /// The time for which QoS limits have delayed requests.
    pub throttled_micros: u64,
}

impl IoLoad {
    pub fn ops(&self) -> u64 {
        self.read.ops.saturating_add(self.write.ops)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpLoad {
    pub ops: u64,
    pub bytes: u64,
    /// The sum of the latencies.
    pub micros: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OsdLoad {
    pub osd: OsdId,
    pub ops: u64,
    /// The sum of the latencies, as the gateway measures them.
    pub micros: u64,
}
