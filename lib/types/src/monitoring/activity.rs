//! When clients last used each volume (docs/internals/control-plane.md#volume-activity).

use crate::{Revision, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Volumes in one report.
pub const ACTIVITY_VOLUMES_MAX: usize = 10_000;

/// Each report has all that the gateway knows, so a lost report or a new leader loses nothing. The times are ages, so
/// they depend on no wall clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActivityReport {
    pub gateway: String,
    /// Volumes that are not listed have had no request at this gateway for this long.
    pub watched_seconds: u64,
    /// The time since each volume's last request, by first id.
    pub idle_seconds: BTreeMap<VolumeId, u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActivityStatus {
    /// Of the last applied command.
    pub revision: Revision,
    /// Volumes that are created later get this id or a higher one.
    pub next_volume: VolumeId,
    /// When each volume last lost a holder or changed its pool, by present id. No report covers the use before that.
    pub released: BTreeMap<VolumeId, Revision>,
    /// All registered gateways. `None` if the leader has no recent report.
    pub gateways: BTreeMap<String, Option<ActivityReport>>,
}
