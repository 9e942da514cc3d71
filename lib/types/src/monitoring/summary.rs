//! Totals and findings that the leader keeps up to date. New ones go here, because callers build
//! [`MonitorStatus`](super::MonitorStatus).

use super::DaemonId;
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
}
