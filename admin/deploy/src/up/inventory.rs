//! Compares `cluster.toml` with what the directory holds, so that a missing, old or foreign file never makes `up` create anything twice.

use crate::cluster_file::ClusterFile;
use crate::config::{self, MdsConfig, OsdDaemonConfig};
use crate::error::DeployError;
use crate::keyring::Keyring;
use crate::layout::{Layout, Service};
use ashlar_types::{MdsId, OsdId};

/// Refuses a directory without `cluster.toml` that holds other parts of a cluster.
pub fn check_empty(layout: &Layout) -> Result<(), DeployError> {
    let first = MdsId(1);
    let mut parts = vec![layout.config(Service::Mds(first)), Keyring::below(layout.root()).authority()];
    parts.extend(Some(layout.mds_data(first)).filter(|data| ashlar_mds::check_data_dir(data).is_ok()));
    parts.extend(osd_directories(layout).into_iter().map(|id| layout.config(Service::Osd(id))));
    let Some(part) = parts.iter().find(|part| part.exists()) else { return Ok(()) };
    let reason = format!(
        "is missing, but {} belongs to a cluster; restore the file, or recreate it as described in docs/guide/local-cluster.md",
        part.display()
    );
    Err(DeployError::Config { path: layout.cluster_file(), reason })
}

/// Refuses a `cluster.toml` that contradicts the configuration of a metadata node.
pub fn check_identity(layout: &Layout, cluster: &ClusterFile) -> Result<(), DeployError> {
    for node in &cluster.mds {
        let path = layout.config(Service::Mds(node.id));
        // An unreadable file is reported when the node starts.
        let Ok(config) = config::read::<MdsConfig>(&path) else { continue };
        let (path, own) = (path.display(), &cluster.cluster);
        let reason = match config.cluster {
            Some(other) if !other.eq_ignore_ascii_case(own) => {
                format!("belongs to cluster {own}, but {path} belongs to cluster {other}; restore the correct file")
            }
            _ if config.credentials.is_some() && !cluster.tls => {
                format!(
                    "has TLS off, but {path} has credentials; put the current file back, or add `tls = true` at its top"
                )
            }
            _ => continue,
        };
        return Err(DeployError::Config { path: layout.cluster_file(), reason });
    }
    Ok(())
}

/// Refuses a `cluster.toml` that is older than one of the directory's OSDs.
pub fn check_osds(layout: &Layout, cluster: &ClusterFile) -> Result<(), DeployError> {
    let Some(&id) = unlisted_osds(layout, cluster).first() else { return Ok(()) };
    let OsdDaemonConfig { listen, disk, .. } = config::read(&layout.config(Service::Osd(id)))?;
    let reason = format!(
        "does not list {id}, which has run here; put the current file back, or add [[osd]] with id = {}, address = {listen:?} and \
         disk = {disk:?}. If the OSD was removed, move {} away",
        id.0,
        layout.folder(Service::Osd(id)).display()
    );
    Err(DeployError::Config { path: layout.cluster_file(), reason })
}

/// The OSDs that `up` has started here and that `cluster.toml` lacks.
pub fn unlisted_osds(layout: &Layout, cluster: &ClusterFile) -> Vec<OsdId> {
    let has_run = |osd| layout.config(osd).exists() && (layout.pid_file(osd).exists() || layout.log(osd).exists());
    let ids = osd_directories(layout).into_iter();
    ids.filter(|id| cluster.osd_service(*id).is_err() && has_run(Service::Osd(*id))).collect()
}

/// Whether nothing depends on the metadata yet, so that this is the first `up` or continues an interrupted one.
pub fn is_unused(layout: &Layout, cluster: &ClusterFile) -> bool {
    let has_ids = !cluster.osd.is_empty()
        || !cluster.osd_ids_unused.is_empty()
        || cluster.pending.iter().any(|osd| osd.id.is_some());
    let mut clients = osd_directories(layout).into_iter().map(Service::Osd).chain([Service::Gateway(1), Service::Api]);
    !has_ids && cluster.other_mds.is_empty() && !clients.any(|service| layout.config(service).exists())
}

/// Refuses a used cluster whose metadata nodes have all lost their data.
pub fn check_metadata(layout: &Layout, cluster: &ClusterFile) -> Result<(), DeployError> {
    if is_unused(layout, cluster) || !cluster.other_mds.is_empty() {
        return Ok(());
    }
    let checks = cluster.mds.iter().map(|node| ashlar_mds::check_data_dir(&layout.mds_data(node.id)));
    Ok(checks.reduce(|any, next| next.or(any)).unwrap_or(Ok(()))?)
}

fn osd_directories(layout: &Layout) -> Vec<OsdId> {
    let entries = std::fs::read_dir(layout.root()).into_iter().flatten().flatten();
    let ids = entries.filter_map(|entry| entry.file_name().to_str()?.strip_prefix("osd.")?.parse().ok());
    let mut ids: Vec<OsdId> = ids.map(OsdId).collect();
    ids.sort_unstable();
    ids
}
