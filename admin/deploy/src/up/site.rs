//! `site.toml`: where a cluster directory was last started, and the metadata nodes that run outside it.
//! It is a separate file because earlier versions refuse unknown keys in `cluster.toml`.

use crate::cluster_file::{ClusterFile, replace_file, to_toml};
use crate::error::DeployError;
use crate::layout::Layout;
use ashlar_types::control::MdsNode;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Site {
    cluster: String,
    pub directory: Option<PathBuf>,
    /// The original of a copy whose metadata may still hold the addresses of the original's OSDs.
    pub copy_of: Option<PathBuf>,
    /// `HOST:PORT` each.
    pub other_mds: Vec<String>,
}

impl Site {
    /// A file that is missing, damaged or of another cluster counts as empty: the next `up` writes it again.
    pub fn load(layout: &Layout, cluster: &ClusterFile) -> Site {
        let found = std::fs::read_to_string(layout.site_file()).ok().and_then(|text| toml::from_str(&text).ok());
        let empty = || Site { cluster: cluster.cluster.clone(), ..Site::default() };
        found.filter(|site: &Site| site.cluster == cluster.cluster).unwrap_or_else(empty)
    }

    /// Writes only if something changes, so that `up` works on a full file system.
    pub fn update(layout: &Layout, cluster: &ClusterFile, change: impl FnOnce(&mut Site)) -> Result<(), DeployError> {
        let before = Site::load(layout, cluster);
        let mut site = before.clone();
        change(&mut site);
        if site == before {
            return Ok(());
        }
        replace_file(&layout.site_file(), &format!("# Written by `ashlar up`.\n{}", to_toml(&site)))
    }

    /// Keeps the addresses of those `nodes` that the directory does not run itself.
    pub fn record_nodes(layout: &Layout, cluster: &mut ClusterFile, nodes: &[MdsNode]) -> Result<(), DeployError> {
        let others = nodes.iter().filter(|node| cluster.mds.iter().all(|own| own.id != node.id));
        cluster.other_mds = others.map(|node| node.address.clone()).filter(|address| !address.is_empty()).collect();
        Site::update(layout, cluster, |site| site.other_mds.clone_from(&cluster.other_mds))
    }
}
