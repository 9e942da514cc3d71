//! Stops, reconfigures and starts one OSD of this machine, under the lock of its directory.

use crate::cluster_file::ClusterFile;
use crate::config::{self, ConfigFile as _, OsdDaemonConfig};
use crate::disk::grant;
use crate::down::{self, STOP_SECONDS};
use crate::error::DeployError;
use crate::host_folder::HostFolder;
use crate::layout::{Layout, Service};
use crate::place::Place;
use crate::process::{self, HeldPidFile};
use crate::setup::osd_journal::Journal;
use crate::setup::{services, systemd};
use crate::up::{Services, configs};
use ashlar_types::{ClusterId, OsdId};
use ashlar_wire_control::ControlClient;
use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

const LOCK_TIMEOUT: Duration = Duration::from_secs(90);

pub(super) struct Runner<'a> {
    pub config: OsdDaemonConfig,
    home: Home<'a>,
}

enum Home<'a> {
    /// The lock also keeps `up --foreground` from restarting the OSD.
    Up {
        layout: Layout,
        cluster: Box<ClusterFile>,
        _lock: HeldPidFile,
    },
    Host {
        folder: &'a HostFolder,
        daemon: String,
        has_unit: bool,
        _lock: File,
    },
}

impl Runner<'_> {
    pub fn find(place: &Place, osd: (ClusterId, OsdId)) -> Result<Runner<'_>, DeployError> {
        let id = osd.1;
        if let Place::Host(folder) = place {
            let (_lock, daemon) = (folder.lock()?, format!("osd-{}", id.0));
            let what = format!("{id} is not set up on this host; run this command on the host that has its disk");
            let config = Journal(folder).finished(osd).ok_or(DeployError::Precondition { what })?;
            let has_unit = systemd::check(folder, &[&daemon]).is_ok() && systemd::is_in_use(&daemon);
            return Ok(Runner { config, home: Home::Host { folder, daemon, has_unit, _lock } });
        }
        let load = || Place::local(Some(place.clone()), "osd cache");
        let layout = load()?.0;
        let _lock = process::lock_folder(&layout.lock_file(), layout.root(), LOCK_TIMEOUT)?;
        let cluster = Box::new(load()?.1);
        let service = cluster.osd_service(id)?;
        configs::write(&layout, &cluster, service)?;
        Ok(Runner { config: config::load(&layout.config(service))?, home: Home::Up { layout, cluster, _lock } })
    }

    /// The command that starts the OSD, if the operator has to stop and start it.
    pub fn manual_start(&self) -> Option<String> {
        let Home::Host { folder, daemon, has_unit: false, .. } = &self.home else { return None };
        Some(folder.start_command(daemon))
    }

    /// Whether [`Runner::stop`] would end a process.
    pub fn needs_stop(&self) -> Result<bool, DeployError> {
        Ok(match &self.home {
            Home::Up { layout, .. } => process::running(&layout.pid_file(Service::Osd(self.config.osd)))?.is_some(),
            Home::Host { daemon, has_unit, .. } => *has_unit && !systemd::is_stopped(daemon),
        })
    }

    pub fn stop(&self) -> Result<(), DeployError> {
        match &self.home {
            Home::Up { layout, .. } => {
                down::stop(layout, &[Service::Osd(self.config.osd)], Duration::from_secs(STOP_SECONDS)).map(drop)
            }
            Home::Host { daemon, has_unit: true, .. } => systemd::stop(daemon),
            Home::Host { .. } => Ok(()),
        }
    }

    pub async fn start(&self, control: &ControlClient) -> Result<(), DeployError> {
        let id = self.config.osd;
        match &self.home {
            Home::Up { layout, cluster, .. } => Services::new(layout, (**cluster).clone())
                .bring_up(&[Service::Osd(id)])
                .await?
                .pop()
                .map_or(Ok(()), Err),
            Home::Host { has_unit: true, .. } => services::start_osds(control, &[id]).await.map(drop),
            Home::Host { .. } => Ok(()),
        }
    }

    pub fn set_cache(&mut self, cache: Option<PathBuf>) -> Result<(), DeployError> {
        self.config.cache = cache;
        let config = &self.config;
        match &mut self.home {
            Home::Up { layout, cluster, .. } => {
                cluster
                    .osd
                    .iter_mut()
                    .filter(|osd| osd.id == config.osd)
                    .for_each(|osd| osd.cache = config.cache.clone());
                cluster.save(layout)?;
                configs::write(layout, cluster, Service::Osd(config.osd))
            }
            Home::Host { folder, daemon, .. } => {
                folder.replace_config(daemon, &config.to_toml())?;
                grant::grant_new(folder, config, &config.cache)
            }
        }
    }
}
