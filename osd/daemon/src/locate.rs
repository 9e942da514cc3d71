//! Finds an OSD's disk and cache by their contents. The kernel numbers devices in the order in which they answer, so
//! `/dev/sdb` may be `/dev/sdc` after a reboot. Any other path, such as a link in `/dev/disk/by-id`, is taken as it is.

use crate::config::OsdDaemonConfig;
use crate::error::OsdError;
use crate::probe::{Window, holds, owners};
use ashlar_osd_core::store::pair::Medium;
use ashlar_types::{ClusterId, OsdId};
use std::io;
use std::path::{Path, PathBuf};

/// How the names of devices begin that the kernel renumbers. A disk is searched for only among names that begin like its own.
const FAMILIES: [&str; 9] = ["sd", "vd", "xvd", "nvme", "mmcblk", "pmem", "md", "dm-", "loop"];

/// The path to open: the configured one, unless that is a kernel name and the OSD is now on another device.
pub fn locate(config: &OsdDaemonConfig) -> Result<PathBuf, OsdError> {
    follow(&config.disk, config.owner(), Medium::Disk)
}

/// The same for the cache.
pub fn locate_cache(config: &OsdDaemonConfig) -> Result<Option<PathBuf>, OsdError> {
    config.cache.as_deref().map(|path| follow(path, config.owner(), Medium::Flash)).transpose()
}

/// The local block devices that have a cache of this OSD.
pub fn search_cache(osd: (ClusterId, OsdId)) -> Vec<PathBuf> {
    FAMILIES.into_iter().flat_map(|family| search(family, osd, Medium::Flash)).collect()
}

fn follow(path: &Path, osd: (ClusterId, OsdId), medium: Medium) -> Result<PathBuf, OsdError> {
    let Some(family) = family(path).filter(|_| !owners(path).contains(&(osd, medium))) else { return Ok(path.into()) };
    match search(family, osd, medium).as_slice() {
        // Opening it tells what it is instead.
        [] => Ok(path.into()),
        [only] => Ok(only.clone()),
        [first, second, ..] => {
            let key = if medium == Medium::Disk { "disk" } else { "cache" };
            Err(OsdError::Ambiguous { key, disk: path.into(), first: first.clone(), second: second.clone() })
        }
    }
}

fn search(family: &str, osd: (ClusterId, OsdId), medium: Medium) -> Vec<PathBuf> {
    let names = std::fs::read_dir("/sys/class/block").into_iter().flatten().flatten().map(|entry| entry.file_name());
    let devices =
        names.filter(|name| name.to_string_lossy().starts_with(family)).map(|name| Path::new("/dev").join(name));
    let mut found: Vec<PathBuf> = devices.filter(|device| owners(device).contains(&(osd, medium))).collect();
    found.sort();
    found
}

/// Why the disk is not ready yet, if waiting can help: it is missing, udev has not set its owner, or no device of its kind holds the OSD.
pub fn why_disk_is_absent(config: &OsdDaemonConfig) -> Option<io::Error> {
    let path = locate(config).ok()?;
    match Window::open(&path, None) {
        Err(error) => Some(error),
        Ok(_) if family(&path).is_some() && !holds(&path, config.owner()) => {
            Some(io::Error::new(io::ErrorKind::NotFound, format!("no device holds {}", config.osd)))
        }
        Ok(_) => None,
    }
}

fn family(path: &Path) -> Option<&'static str> {
    let name = path.file_name()?.to_str().filter(|_| path.parent() == Some(Path::new("/dev")) && !path.is_symlink())?;
    FAMILIES.into_iter().find(|family| name.starts_with(family))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_kernel_names_are_searched_for() {
        let of = |path: &str| family(Path::new(path));
        assert_eq!(
            [of("/dev/sdzz1"), of("/dev/nvme77n1p2"), of("/dev/dm-999")],
            [Some("sd"), Some("nvme"), Some("dm-")]
        );
        assert_eq!([of("/dev/disk/by-id/nvme-X"), of("/dev/mapper/sd"), of("/srv/sdb"), of("/dev/nbd0")], [None; 4]);
    }
}
