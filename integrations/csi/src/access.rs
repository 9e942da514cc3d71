//! The volume capabilities that the plugin supports.

use crate::Result;
use crate::proto::{Mode, VolumeCapability};
use crate::request::missing;
use serde::{Deserialize, Serialize};
use tonic::{Code, Status};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FileSystem {
    Ext4,
    Xfs,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    /// `None` for a raw block device.
    pub file_system: Option<FileSystem>,
    pub mount_flags: Vec<String>,
    pub mode: Mode,
}

impl Access {
    /// `unsupported` is the code for a capability that is complete but cannot be served. It differs between methods.
    pub fn parse(capability: Option<&VolumeCapability>, unsupported: Code) -> Result<Access> {
        let capability = capability.ok_or_else(|| missing("volume_capability"))?;
        let mode = capability.access_mode.ok_or_else(|| missing("access_mode"))?.mode();
        if capability.block.is_some() == capability.mount.is_some() {
            return Err(missing("either block or mount"));
        }
        let refuse = |reason: &str| Err(Status::new(unsupported, reason));
        let file_system = match capability.mount.as_ref().map(|mount| mount.fs_type.as_str()) {
            None => None,
            Some("" | "ext4") => Some(FileSystem::Ext4),
            Some("xfs") => Some(FileSystem::Xfs),
            Some(other) => return refuse(&format!("the file system {other:?} is not supported; use ext4 or xfs")),
        };
        let mount_flags = capability.mount.iter().flat_map(|mount| mount.mount_flags.clone()).collect();
        match mode {
            Mode::Unknown | Mode::MultiNodeSingleWriter => refuse(&format!("{} is not supported", mode.as_str_name())),
            Mode::MultiNodeMultiWriter if file_system.is_some() => {
                refuse("writers on several nodes would corrupt the file system; use volumeMode: Block")
            }
            _ => Ok(Access { file_system, mount_flags, mode }),
        }
    }

    /// Like [`Access::parse`], for a volume or a volume type.
    pub fn parse_for(capability: &VolumeCapability, is_multiattach: bool, unsupported: Code) -> Result<Access> {
        let access = Access::parse(Some(capability), unsupported)?;
        if access.is_multi_node() && !is_multiattach {
            return Err(Status::new(unsupported, "several nodes need a volume type with multiattach=\"<is> True\""));
        }
        Ok(access)
    }

    pub fn is_multi_node(&self) -> bool {
        matches!(self.mode, Mode::MultiNodeReaderOnly | Mode::MultiNodeMultiWriter)
    }

    pub fn allows_several_pods(&self) -> bool {
        self.is_multi_node() || self.mode == Mode::SingleNodeMultiWriter
    }

    pub fn is_reader_only(&self) -> bool {
        matches!(self.mode, Mode::SingleNodeReaderOnly | Mode::MultiNodeReaderOnly)
    }

    pub fn mounts_read_only(&self) -> bool {
        self.is_reader_only() || self.mount_flags.iter().flat_map(|flags| flags.split(',')).any(|flag| flag == "ro")
    }
}
