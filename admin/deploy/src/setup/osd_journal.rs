//! Records how far `osd create` has come on a host, so that repeating it neither formats a disk twice nor leaks an id.
//!
//! `osd-id.requested` exists while an id is being requested. `osd-ID.pending` is the configuration of an OSD whose disk
//! may not be formatted yet; it is renamed to `osd-ID.toml` once the disk is.

use super::json_file::{read_json, write_json};
use super::systemd;
use crate::config::{self, ConfigFile as _, OsdDaemonConfig};
use crate::error::DeployError;
use crate::host_folder::HostFolder;
use ashlar_system::private_file;
use ashlar_types::view::ClusterView;
use ashlar_types::{BootId, ClusterId, OsdId};
use std::fs::File;
use std::path::{Path, PathBuf};

#[derive(Clone, Copy, Debug)]
pub struct Journal<'a>(pub &'a HostFolder);

impl Journal<'_> {
    pub fn finished(self, osd: (ClusterId, OsdId)) -> Option<OsdDaemonConfig> {
        read(&self.config(osd.1), osd)
    }

    pub fn pending(self, osd: (ClusterId, OsdId)) -> Option<OsdDaemonConfig> {
        read(&self.pending_file(osd.1), osd)
    }

    /// Returns the id that an interrupted command requested and never recorded. If there is none, notes a new request.
    pub fn reclaim_id(self, view: &ClusterView, host: &str) -> Result<Option<OsdId>, DeployError> {
        if let Some(highest) = read_json::<u32>(&self.request_file())? {
            let newer =
                view.osds.values().filter(|osd| osd.id.0 > highest && osd.host == host && osd.boot == BootId(0));
            let lost =
                newer.map(|osd| osd.id).find(|id| !self.config(*id).exists() && !self.pending_file(*id).exists());
            if lost.is_some() {
                return Ok(lost);
            }
        }
        write_json(&self.request_file(), &view.osds.keys().next_back().map_or(0, |id| id.0))?;
        Ok(None)
    }

    pub fn begin(self, config: &OsdDaemonConfig) -> Result<(), DeployError> {
        Ok(private_file::write_readable(&self.pending_file(config.osd), &config.to_toml())?)
    }

    /// Ends the request that [`Journal::reclaim_id`] noted.
    pub fn id_recorded(self) -> Result<(), DeployError> {
        let path = self.request_file();
        std::fs::remove_file(&path).map_err(|source| DeployError::File { action: "remove", path, source })
    }

    pub fn finish(self, id: OsdId) -> Result<(), DeployError> {
        let path = self.config(id);
        let done = std::fs::rename(self.pending_file(id), &path).and_then(|()| File::open(self.0.root())?.sync_all());
        done.map_err(|source| DeployError::File { action: "write", path, source })
    }

    /// Disables the unit of an OSD that has left this host, and deletes its configuration. The disk is not touched.
    pub fn retire(self, osd: (ClusterId, OsdId)) -> Result<(), DeployError> {
        if self.finished(osd).is_none() {
            return Ok(());
        }
        if self.0.is_default() {
            systemd::disable(&format!("osd-{}", osd.1.0));
        }
        let path = self.config(osd.1);
        std::fs::remove_file(&path).map_err(|source| DeployError::File { action: "remove", path, source })
    }

    fn config(self, id: OsdId) -> PathBuf {
        self.0.config(&format!("osd-{}", id.0))
    }

    fn pending_file(self, id: OsdId) -> PathBuf {
        self.config(id).with_extension("pending")
    }

    fn request_file(self) -> PathBuf {
        self.0.root().join("osd-id.requested")
    }
}

fn read(path: &Path, osd: (ClusterId, OsdId)) -> Option<OsdDaemonConfig> {
    config::read::<OsdDaemonConfig>(path).ok().filter(|config| (config.cluster, config.osd) == osd)
}
