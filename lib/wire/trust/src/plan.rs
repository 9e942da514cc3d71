//! What `ashlar init` asks a new cluster to do once enough hosts have joined.

use crate::hosts::Host;
use ashlar_types::view::ClusterView;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The key of the record that holds the [`Plan`]. Every role may read it.
pub const PLAN: &str = "trust-plan";
pub const POOL_NAME: &str = "default";
pub const POOL_REPLICAS: u8 = 3;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// A host that joins with the mds role becomes a metadata node while there are fewer than this.
    pub mds_nodes: usize,
    pub default_pool: DefaultPool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DefaultPool {
    #[default]
    Unwanted,
    Wanted,
    /// Final, so that a deleted pool does not come back.
    Created,
}

/// The first records of a cluster. `init` runs before any metadata node does, so it leaves them in a file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Bootstrap {
    pub plan: Plan,
    pub hosts: Vec<Host>,
}

impl Bootstrap {
    pub fn path_beside(credentials: &Path) -> PathBuf {
        credentials.with_file_name("bootstrap.json")
    }
}

/// How many more hosts need a running OSD before each replica of the default pool can have its own host.
pub fn hosts_missing(view: &ClusterView) -> usize {
    let takes_data = |osd| view.layout.as_ref().is_none_or(|layout| !layout.place(osd).takes_nothing());
    let hosts: BTreeSet<_> =
        view.osds.values().filter(|osd| osd.up && takes_data(osd.id)).map(|osd| &osd.host).collect();
    usize::from(POOL_REPLICAS).saturating_sub(hosts.len())
}
