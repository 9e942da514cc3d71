//! What is kept about each device outside the manager's memory: a file for its next process and for commands, and a
//! link with a stable name.

use super::{DIRECTORY, create_public_directory, file_error, remove_if_present};
use crate::error::DeployError;
use crate::installation::entries;
use ashlar_driver_ublk::KernelDevice;
use ashlar_gateway::device_protocol::Target;
use ashlar_system::private_file::write_readable;
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const LINK_DIRECTORY: &str = "/dev/ashlar";
const FILE_NAME_BYTES_MAX: usize = 255;

/// What a device shows, and which gateway serves it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mapping {
    pub target: Target,
    pub gateway: String,
    pub nbd_socket: PathBuf,
}

/// A later version reads it after an upgrade, so a new field needs a default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub mapping: Mapping,
    pub(super) number: u32,
    pub(super) mark: u64,
    /// Why requests wait, or why the device is smaller than its volume.
    pub problem: Option<String>,
}

/// This host's devices, by name. Any user can read them.
pub fn records() -> Result<Vec<Record>, DeployError> {
    let mut records = Vec::new();
    for path in entries(Path::new(DIRECTORY)).iter().filter(|path| path.extension().is_some_and(|it| it == "json")) {
        match std::fs::read(path).and_then(|bytes| Ok(serde_json::from_slice::<Record>(&bytes)?)) {
            Ok(record) => records.push(record),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(file_error("read", path)(error)),
        }
    }
    records.sort_by(|a, b| a.mapping.target.disk.cmp(&b.mapping.target.disk));
    Ok(records)
}

impl Record {
    pub(super) fn kernel(&self) -> KernelDevice {
        KernelDevice { number: self.number, mark: self.mark }
    }

    pub fn path(&self) -> PathBuf {
        self.kernel().block_path()
    }

    /// `None` if the name is too long for a file.
    pub fn link(&self) -> Option<PathBuf> {
        let name = self.mapping.target.disk.to_string();
        (name.len() <= FILE_NAME_BYTES_MAX).then(|| Path::new(LINK_DIRECTORY).join(name))
    }

    /// The size that the kernel shows, in bytes.
    pub fn size(&self) -> Option<u64> {
        let sectors = std::fs::read_to_string(self.kernel().sysfs_path().join("size")).ok()?;
        sectors.trim().parse::<u64>().ok()?.checked_mul(ashlar_types::SECTOR_BYTES.into())
    }

    /// It is named by the mark, because the kernel reuses a number at once.
    fn file(&self) -> PathBuf {
        Path::new(DIRECTORY).join(format!("{:016x}.json", self.mark))
    }

    pub(super) fn save(&self) -> Result<(), DeployError> {
        let file = self.file();
        let text = serde_json::to_string(self).map_err(|error| file_error("write", &file)(error.into()))?;
        Ok(write_readable(&file, &text)?)
    }

    pub(super) fn delete(&self) -> Result<(), DeployError> {
        remove_if_present(&self.file())
    }

    pub(super) fn create_link(&self) -> Result<(), DeployError> {
        let Some(link) = self.link().filter(|link| link.read_link().ok() != Some(self.path())) else { return Ok(()) };
        create_public_directory(Path::new(LINK_DIRECTORY))?;
        remove_if_present(&link)?;
        std::os::unix::fs::symlink(self.path(), &link).map_err(file_error("create", &link))
    }

    pub(super) fn delete_link(&self) -> Result<(), DeployError> {
        self.link().map_or(Ok(()), |link| remove_if_present(&link))
    }
}
