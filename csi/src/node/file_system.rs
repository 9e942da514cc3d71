//! Creating, checking, mounting and growing file systems.

use super::host::{cannot, run};
use crate::Result;
use crate::access::FileSystem;
use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;
use std::process::Command;
use tonic::Status;

const BLANK_BYTES: usize = 1 << 20;
const BLKID_FOUND_NOTHING: i32 = 2;
const E2FSCK_REPAIRED: [i32; 3] = [1, 2, 3];

/// blkid alone cannot decide this: it also finds nothing on an unreadable device or behind a damaged superblock.
/// It does find signatures beyond the start, such as those of RAID members and the second header of LUKS.
pub fn is_blank(device: &Path) -> Result<bool> {
    let mut start = vec![0; BLANK_BYTES];
    File::open(device).and_then(|mut file| file.read_exact(&mut start)).map_err(cannot("read", device))?;
    Ok(start.iter().all(|byte| *byte == 0) && signature(device)?.is_empty())
}

fn signature(device: &Path) -> Result<String> {
    let probe =
        run(Command::new("blkid").args(["-p", "-s", "TYPE", "-o", "value"]).arg(device), &[BLKID_FOUND_NOTHING])?;
    Ok(String::from_utf8_lossy(&probe.stdout).trim().to_owned())
}

pub fn make_blank(device: &Path) -> Result<()> {
    let file = File::options().write(true).open(device);
    file.and_then(|mut file| file.write_all(&vec![0; BLANK_BYTES]).and_then(|()| file.sync_all()))
        .map_err(cannot("clear", device))
}

impl FileSystem {
    fn name(self) -> &'static str {
        match self {
            FileSystem::Ext4 => "ext4",
            FileSystem::Xfs => "xfs",
        }
    }

    /// Skips the discard, because a new volume has nothing to free.
    pub(super) fn format(self, device: &Path) -> Result<()> {
        let options: &[&str] = match self {
            FileSystem::Ext4 => &["-q", "-F", "-m", "0", "-E", "nodiscard"],
            FileSystem::Xfs => &["-q", "-f", "-K"],
        };
        run(Command::new(format!("mkfs.{}", self.name())).args(options).arg(device), &[]).map(drop)
    }

    pub(super) fn mount(self, device: &Path, path: &Path, flags: &[String], is_read_only: bool) -> Result<()> {
        let (found, name) = (signature(device)?, self.name());
        if found != name {
            let found = if found.is_empty() { "no known file system" } else { &found };
            return Err(Status::failed_precondition(format!(
                "the volume holds {found} instead of {name}; only a blank, writable volume is formatted"
            )));
        }
        let mut options: Vec<&str> = flags.iter().map(String::as_str).collect();
        options.push(if is_read_only { "ro" } else { "rw" });
        if self == FileSystem::Xfs {
            // A clone has the UUID of its source, which may be mounted here too.
            options.push("nouuid");
        } else if !is_read_only {
            run(Command::new("e2fsck").arg("-p").arg(device), &E2FSCK_REPAIRED)?;
        }
        run(Command::new("mount").args(["-t", name, "-o", &options.join(",")]).args([device, path]), &[]).map(drop)
    }

    /// Grows a mounted file system to the size of its device, if it is smaller.
    pub(super) fn grow(self, device: &Path, path: &Path) -> Result<()> {
        match self {
            FileSystem::Ext4 => run(Command::new("resize2fs").arg(device), &[]).map(drop),
            FileSystem::Xfs => run(Command::new("xfs_growfs").arg(path), &[]).map(drop),
        }
    }
}
