//! The daemons of a cluster, as the leader of the metadata service hears them.

use crate::Level;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LevelReport {
    pub cluster: Level,
    /// Each metadata node, OSD and gateway with the highest level that its program supports; `None` while it is not heard.
    pub daemons: Vec<(String, Option<Level>)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayInfo {
    pub name: String,
    /// Empty until it has told this leader.
    pub host: String,
    pub up: bool,
    /// `HOST:PORT`
    pub nbd_address: String,
    pub attachments: u64,
}

/// What the leader keeps of a gateway's clients.
pub const CLIENTS_REPORT_BYTES_MAX: usize = 256 << 10;
