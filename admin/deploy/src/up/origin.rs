//! Recognises a cluster directory that was moved or copied: its files hold absolute paths that lead to where it was before.

use super::site::Site;
use crate::cluster_file::ClusterFile;
use crate::config::{self, MdsConfig};
use crate::error::DeployError;
use crate::layout::{Layout, Service};
use crate::process;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

pub struct Origin {
    /// The other locations that the files name; several if the directory was reached through links. Never empty.
    pub roots: Vec<PathBuf>,
    /// The directory that this one is a copy of. `None` after a move.
    pub original: Option<(Layout, ClusterFile)>,
    /// A metadata node is configured for the present location already, as after `up` of an earlier version.
    pub has_run_here: bool,
}

impl Origin {
    /// Returns `None` if the directory is where its files say.
    pub fn of(layout: &Layout, cluster: &ClusterFile) -> Option<Origin> {
        let of_nodes = cluster.mds.iter().filter_map(|node| {
            let config: MdsConfig = config::read(&layout.config(Service::Mds(node.id))).ok()?;
            config.cluster.filter(|id| *id == cluster.cluster)?;
            root_of(layout, &config.data_dir, &layout.mds_data(node.id))
        });
        let mut roots: Vec<PathBuf> = of_nodes.collect();
        let has_run_here = roots.iter().any(|root| is_same_file(root, layout.root()));
        roots.extend(Site::load(layout, cluster).directory);
        // A path given with --disk may end like one of ours, so it counts only with further evidence.
        let of_disks = cluster.osd.iter().filter_map(|osd| root_of(layout, &osd.disk, &layout.osd_disk(osd.id)));
        let has_socket = |root: &Path| cluster.gateway.nbd_socket == root.join("gateway/nbd.sock");
        let is_elsewhere = |root: &PathBuf| !is_same_file(root, layout.root());
        roots.retain(is_elsewhere);
        roots.extend(of_disks.filter(is_elsewhere).filter(|root| has_socket(root) || twin(root, cluster).is_some()));
        let original = roots.iter().find_map(|root| twin(root, cluster));
        (!roots.is_empty()).then_some(Origin { roots, original, has_run_here })
    }

    fn refusal(&self, layout: &Layout) -> DeployError {
        let how = if self.original.is_some() { "copied" } else { "moved" };
        let (here, there) = (layout.root().display(), self.roots[0].display());
        let what =
            format!("{here} was {how} from {there}, and its files still point there; run `ashlar up --dir {here}`");
        DeployError::Precondition { what }
    }
}

/// Refuses a directory whose addresses may lead to the daemons of another directory.
pub fn check_directory(layout: &Layout, cluster: &ClusterFile) -> Result<(), DeployError> {
    match Origin::of(layout, cluster) {
        Some(origin) if origin.original.is_some() || first_running(layout, cluster)?.is_none() => {
            Err(origin.refusal(layout))
        }
        _ => Ok(()),
    }
}

/// Refuses a daemon's configuration file whose paths lead into another cluster directory.
pub fn check_config(path: &Path) -> Result<(), DeployError> {
    let Some(layout) = Layout::around_config(path) else { return Ok(()) };
    // Daemons do not need cluster.toml.
    let Ok(Some(cluster)) = ClusterFile::load(&layout) else { return Ok(()) };
    Origin::of(&layout, &cluster).map_or(Ok(()), |origin| Err(origin.refusal(&layout)))
}

/// Refuses a copy made of hard links, whose pid files are held by the original's daemons.
pub fn check_pid_files(layout: &Layout, cluster: &ClusterFile) -> Result<(), DeployError> {
    match Origin::of(layout, cluster).and_then(|origin| origin.original) {
        Some((original, _)) if is_same_file(&original.lock_file(), &layout.lock_file()) => {
            let reason =
                format!("shares its files with {} through links; copy it with `cp -a`", original.root().display());
            Err(DeployError::Config { path: layout.root().to_owned(), reason })
        }
        _ => Ok(()),
    }
}

pub fn first_running(layout: &Layout, cluster: &ClusterFile) -> Result<Option<Service>, DeployError> {
    for service in cluster.services() {
        if process::running(&layout.pid_file(service))?.is_some() {
            return Ok(Some(service));
        }
    }
    Ok(None)
}

/// The directory at `root`, if it holds the same cluster. One with an unreadable `cluster.toml` is assumed to.
pub fn twin(root: &Path, cluster: &ClusterFile) -> Option<(Layout, ClusterFile)> {
    let layout = Layout::new(root).ok()?;
    let found = ClusterFile::load(&layout).unwrap_or_else(|_| Some(cluster.clone()))?;
    (found.cluster == cluster.cluster).then_some((layout, found))
}

pub fn is_same_file(a: &Path, b: &Path) -> bool {
    a == b || matches!((a.metadata(), b.metadata()), (Ok(a), Ok(b)) if (a.dev(), a.ino()) == (b.dev(), b.ino()))
}

/// The directory in which `recorded` has the place that `own` has in this one.
fn root_of(layout: &Layout, recorded: &Path, own: &Path) -> Option<PathBuf> {
    let tail = own.strip_prefix(layout.root()).ok().filter(|tail| recorded.ends_with(tail))?;
    recorded.ancestors().nth(tail.components().count()).map(Path::to_owned)
}
