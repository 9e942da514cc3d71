//! The kernel's view of iSCSI sessions, NVMe controllers, their disks and multipath maps.

use crate::Result;
use crate::node::host::{cannot, if_present};
use std::fs;
use std::path::{Path, PathBuf};

const SECTOR_BYTES: i64 = 512;

#[derive(Debug)]
pub struct Sysfs(pub PathBuf);

pub struct Session {
    pub is_logged_in: bool,
    /// Such as `sda`. It appears some time after the login.
    pub disk: Option<String>,
}

pub struct MultipathMap {
    /// Such as `dm-0`.
    pub disk: String,
    pub name: String,
    pub wwid: String,
}

pub struct NvmeController(PathBuf);

impl NvmeController {
    pub fn is_live(&self) -> bool {
        attribute(&self.0.join("state")) == "live"
    }

    /// The namespace as this path sees it.
    pub fn disk(&self) -> Result<Option<String>> {
        Ok(names(&self.0)?.into_iter().find(|name| name.starts_with("nvme")))
    }

    pub fn rescan(&self) -> Result<()> {
        let path = self.0.join("rescan_controller");
        fs::write(&path, "1").map_err(cannot("write", &path))
    }
}

impl Sysfs {
    pub fn controllers(&self, nqn: &str) -> Result<Vec<NvmeController>> {
        let class = self.0.join("class/nvme");
        let all = names(&class)?.into_iter().map(|name| class.join(name));
        Ok(all.filter(|path| attribute(&path.join("subsysnqn")) == nqn).map(NvmeController).collect())
    }

    /// A subsystem's disk, such as `nvme0n1`. Its paths, such as `nvme0c1n1`, are listed too but have no device files.
    pub fn namespace(&self, nqn: &str) -> Result<Option<String>> {
        let mut disks = names(&self.0.join("block"))?.into_iter();
        Ok(disks.find(|disk| !disk.contains('c') && attribute(&self.of_disk(disk, "device/subsysnqn")) == nqn))
    }

    pub fn has_nvme_multipath(&self) -> bool {
        attribute(&self.0.join("module/nvme_core/parameters/multipath")) == "Y"
    }

    pub fn sessions(&self, target: &str) -> Result<Vec<Session>> {
        let class = self.0.join("class/iscsi_session");
        let mut sessions = Vec::new();
        for session in names(&class)?.iter().map(|name| class.join(name)) {
            if attribute(&session.join("targetname")) != target {
                continue;
            }
            let children = names(&session.join("device"))?;
            let disk = match children.iter().find_map(|name| name.strip_prefix("target")) {
                Some(address) => names(&session.join(format!("device/target{address}/{address}:0/block")))?.pop(),
                None => None,
            };
            sessions.push(Session { is_logged_in: attribute(&session.join("state")) == "LOGGED_IN", disk });
        }
        Ok(sessions)
    }

    pub fn disks(&self, target: &str) -> Result<Vec<String>> {
        Ok(self.sessions(target)?.into_iter().filter_map(|session| session.disk).collect())
    }

    pub fn map_over(&self, disks: &[String]) -> Result<Option<MultipathMap>> {
        let mut holders = Vec::new();
        for disk in disks {
            holders.extend(names(&self.of_disk(disk, "holders"))?);
        }
        Ok(holders.into_iter().find_map(|holder| self.map(holder)))
    }

    /// Also finds a map that has no paths left.
    pub fn map_of(&self, wwid: &str) -> Result<Option<MultipathMap>> {
        Ok(names(&self.0.join("block"))?.into_iter().filter_map(|disk| self.map(disk)).find(|map| map.wwid == wwid))
    }

    fn map(&self, disk: String) -> Option<MultipathMap> {
        let wwid = attribute(&self.of_disk(&disk, "dm/uuid")).strip_prefix("mpath-")?.to_owned();
        Some(MultipathMap { name: attribute(&self.of_disk(&disk, "dm/name")), wwid, disk })
    }

    pub fn bytes(&self, disk: &str) -> i64 {
        attribute(&self.of_disk(disk, "size")).parse().unwrap_or(0_i64).saturating_mul(SECTOR_BYTES)
    }

    pub fn rescan(&self, disk: &str) -> Result<()> {
        let path = self.of_disk(disk, "device/rescan");
        fs::write(&path, "1").map_err(cannot("write", &path))
    }

    fn of_disk(&self, disk: &str, file: &str) -> PathBuf {
        self.0.join("block").join(disk).join(file)
    }
}

/// Empty if it cannot be read, because the objects of other volumes come and go at any time.
fn attribute(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

fn names(directory: &Path) -> Result<Vec<String>> {
    let names = fs::read_dir(directory)
        .and_then(|entries| entries.map(|entry| Ok(entry?.file_name().display().to_string())).collect());
    Ok(if_present(names).map_err(cannot("list", directory))?.unwrap_or_default())
}
