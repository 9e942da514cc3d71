//! The metadata service about itself: its nodes, and what its leader knows.

use super::{HostSpace, OsdUsage};
use crate::history::Rollback;
use crate::{MdsId, OsdId};
use serde::{Deserialize, Serialize};

/// A node of the metadata service, as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MdsNode {
    pub id: MdsId,
    /// `HOST:PORT`
    pub address: String,
    /// Otherwise it is catching up.
    pub votes: bool,
    pub leads: bool,
    /// Log entries that it has not confirmed.
    pub behind: u64,
    /// Whether the leader has heard it lately.
    pub heard: bool,
    /// The file system that holds its data directory. The daemon fills this in.
    pub host: Option<HostSpace>,
}

/// What the leader knows beyond the replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceStatus {
    pub leader: MdsId,
    /// `HOST:PORT` of the leader.
    pub address: String,
    /// By OSD; those that this leader has heard.
    pub usage: Vec<(OsdId, OsdUsage)>,
    /// Deleted volumes that are in no list and kept for the clones that stand on them, as far as this node has applied.
    pub volumes_kept: u64,
    /// Volumes in the bin, and their sizes together, as far as this node has applied.
    pub volumes_in_bin: u64,
    pub bin_bytes: u64,
    pub rollbacks: Vec<Rollback>,
}
