//! Totals and findings that the leader keeps up to date.

use super::DaemonId;
use crate::{Name, PoolId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Summary {
    /// The number of listed volumes.
    pub volumes: u64,
    /// The sum of their sizes.
    pub volume_bytes: u64,
    pub attachments: u64,
    /// The daemons that wait for a CPU, each with the usual delay of its timers in milliseconds.
    pub starved: BTreeMap<DaemonId, u64>,
    /// The bytes that copies may write to each pool, above the margin for guests. A pool is missing while that is unknown.
    pub copy_room: BTreeMap<PoolId, u64>,
    /// How many volumes of the last metadata backup it can no longer restore, and the names of a few.
    pub uncovered_count: u64,
    pub uncovered: Vec<Name>,
}
