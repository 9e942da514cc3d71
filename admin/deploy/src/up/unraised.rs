//! A cluster directory below [`Level::OLDEST`]. `up` only starts its daemons, which wait.
//! `ashlar upgrade finish` does the rest of the work of `up` after the raise.
//!
//! Until the raise, the release that has left the directory must be able to start it again. Some releases refuse a
//! `cluster.toml` with NVMe/TCP ports, so those are added afterwards.

use super::site::Site;
use super::{FOLDER_PATIENCE, Options, Services, bring_everything_up, drop_refused, gateways, load_checked, mirror};
use crate::cluster_file::ClusterFile;
use crate::error::DeployError;
use crate::layout::{Layout, Service};
use crate::{down, first_administrator, process};
use ashlar_types::Level;
use ashlar_types::control::ControlRequest;
use ashlar_types::daemon::LevelReport;
use ashlar_upgrade::core::has_older_node;
use ashlar_wire_control::ControlClient;
use std::path::Path;
use std::time::Duration;

/// Returns the cluster's level if it is too low to serve. Fails if the release that has left the directory still runs.
pub(super) async fn level(control: &ControlClient) -> Result<Option<Level>, DeployError> {
    let report: LevelReport = control.call(ControlRequest::LevelStatus).await?;
    if report.cluster >= Level::OLDEST {
        return Ok(None);
    }
    if has_older_node(&report) {
        let what = format!(
            "an older version runs this cluster at {}; run `ashlar down`, `ashlar up` and `ashlar upgrade finish`",
            report.cluster
        );
        return Err(DeployError::Precondition { what });
    }
    Ok(Some(report.cluster))
}

/// Starts the daemons other than the metadata nodes, and returns what has failed.
pub(super) async fn start_daemons(
    services: &mut Services<'_>,
    control: &ControlClient,
    options: &Options,
    endpoint: Option<mirror::Change>,
) -> Vec<DeployError> {
    let mut failures = Vec::new();
    failures.extend(gateways::take_away(services.layout, &mut services.cluster, control, options.gateways).await.err());
    if let Some(change) = endpoint {
        failures.extend(mirror::apply(services, change).await.err());
    }
    // The metadata of a copy still lists the original's addresses, where its daemons must never arrive.
    if Site::load(services.layout, &services.cluster).copy_of.is_some() {
        return failures;
    }
    for service in services.cluster.services().into_iter().filter(|service| !matches!(service, Service::Mds(_))) {
        failures.extend(services.start(service).await.err());
    }
    failures
}

/// A directory whose cluster is about to be raised. It is locked, so that no supervisor starts a daemon meanwhile.
#[derive(Debug)]
pub struct Unraised {
    layout: Layout,
    cluster: ClusterFile,
    _lock: process::HeldPidFile,
}

impl Unraised {
    /// Fails where `up` would refuse to start, such as in a copy whose original runs.
    pub async fn lock(folder: &Path) -> Result<Unraised, DeployError> {
        let layout = Layout::new(folder)?;
        let _lock = process::lock_folder(&layout.lock_file(), folder, FOLDER_PATIENCE)?;
        let cluster = load_checked(&layout).await?.ok_or_else(|| DeployError::NoCluster { folder: folder.into() })?;
        Ok(Unraised { layout, cluster, _lock })
    }

    /// Returns when all daemons serve. Call it after the raise; if it fails, `up` finishes the work.
    pub async fn bring_up(self) -> Result<(), DeployError> {
        let Unraised { layout, mut cluster, _lock } = self;
        let mut failures = drop_refused(&layout, &mut cluster).await?;
        if !failures.is_empty() {
            cluster.save(&layout)?;
        }
        // They have no clients yet. Only a daemon that is started here gets its current configuration, and is told from
        // its predecessor, which the stored view may still list as up.
        let waiting = cluster.services().into_iter().filter(|it| matches!(it, Service::Osd(_) | Service::Gateway(_)));
        down::stop(&layout, &Vec::from_iter(waiting), Duration::from_secs(down::STOP_SECONDS))?;
        let mut services = Services::new(&layout, cluster);
        failures.extend(bring_everything_up(&mut services, &Options::default(), None).await?);
        failures.extend(first_administrator::authorize(&services.control()?, &layout.openrc()).await.err());
        failures.into_iter().next().map_or(Ok(()), Err)
    }
}
