//! Finds an OSD's disk by its superblock. The kernel numbers devices in the order in which they answer, so `/dev/sdb` may be `/dev/sdc`
//! after a reboot. Any other path, such as a link in `/dev/disk/by-id`, is taken as it is.

use crate::config::OsdDaemonConfig;
use crate::error::OsdError;
use ashlar_osd_core::format::superblock::{SLOTS, Superblock};
use ashlar_types::{ClusterId, OsdId};
use rustix::fs::{Mode, OFlags};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// How the names of devices begin that the kernel renumbers. A disk is searched for only among names that begin like its own.
const FAMILIES: [&str; 9] = ["sd", "vd", "xvd", "nvme", "mmcblk", "pmem", "md", "dm-", "loop"];

/// Whose disk it is, as far as its superblocks are readable.
pub fn owner(path: &Path) -> Option<(ClusterId, OsdId)> {
    let file = open(path).ok()?;
    SLOTS.iter().find_map(|at| {
        let mut bytes = vec![0u8; 4096];
        file.read_exact_at(&mut bytes, *at).ok()?;
        let identity = Superblock::decode(&bytes).ok()?.identity;
        Some((identity.cluster, identity.osd))
    })
}

/// Without blocking, so that neither a drive without a medium nor a FIFO holds up the caller.
fn open(path: &Path) -> io::Result<File> {
    Ok(rustix::fs::open(path, OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?.into())
}

/// The path to open: the configured one, unless that is a kernel name and the OSD is now on another device.
pub fn locate(config: &OsdDaemonConfig) -> Result<PathBuf, OsdError> {
    let Some(family) = family(&config.disk).filter(|_| !holds(&config.disk, config)) else {
        return Ok(config.disk.clone());
    };
    let names = std::fs::read_dir("/sys/class/block").into_iter().flatten().flatten().map(|entry| entry.file_name());
    let devices =
        names.filter(|name| name.to_string_lossy().starts_with(family)).map(|name| Path::new("/dev").join(name));
    let mut found: Vec<PathBuf> = devices.filter(|device| holds(device, config)).collect();
    found.sort();
    match found.as_slice() {
        // Opening it tells what it is instead.
        [] => Ok(config.disk.clone()),
        [only] => Ok(only.clone()),
        [first, second, ..] => {
            Err(OsdError::Ambiguous { disk: config.disk.clone(), first: first.clone(), second: second.clone() })
        }
    }
}

/// Why the disk is not ready yet, if waiting can help: it is missing, udev has not set its owner, or no device of its kind holds the OSD.
pub fn why_disk_is_absent(config: &OsdDaemonConfig) -> Option<io::Error> {
    let path = locate(config).ok()?;
    match open(&path) {
        Err(error) => Some(error),
        Ok(_) if family(&path).is_some() && !holds(&path, config) => {
            Some(io::Error::new(io::ErrorKind::NotFound, format!("no device holds {}", config.osd)))
        }
        Ok(_) => None,
    }
}

fn holds(path: &Path, config: &OsdDaemonConfig) -> bool {
    owner(path) == Some((config.cluster, config.osd))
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
