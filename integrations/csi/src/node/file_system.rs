//! Creating, checking, mounting and growing file systems.

use super::host::{cannot, run};
use crate::Result;
use crate::access::FileSystem;
use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use tonic::Status;

const BLANK_BYTES: usize = 1 << 20;
const BLKID_FOUND_NOTHING: i32 = 2;
const E2FSCK_REPAIRED: [i32; 3] = [1, 2, 3];
/// An operational error, alone or with "errors left". This is how e2fsck refuses a feature that it does not know.
const E2FSCK_COULD_NOT_CHECK: [i32; 2] = [8, 12];
/// The low byte of `s_state` in ext4's superblock, and its flag for recorded errors.
const EXT4_STATE_OFFSET: u64 = 1024 + 0x3a;
const EXT4_ERROR_FS: u8 = 2;
const MKFS_XFS_USAGE: i32 = 1;
/// The flag `sb_inprogress` in the superblock of XFS, which mkfs.xfs clears last.
const XFS_IN_PROGRESS_OFFSET: u64 = 126;

/// A volume moves between nodes, so its features must not depend on the age of the node that formats it.
/// `none` drops that node's defaults, such as orphan_file, which e2fsck knows only from 1.47.
const EXT4_FEATURES: &str = "none,has_journal,ext_attr,resize_inode,dir_index,filetype,extent,64bit,flex_bg,\
                             sparse_super,large_file,huge_file,dir_nlink,extra_isize,metadata_csum";

/// These turn off the features that mkfs.xfs has gained, or made its default, since Linux 5.4. The exception is bigtime
/// from Linux 5.10, without which timestamps end in 2038.
const XFS_PORTABLE: [[&str; 2]; 7] = [
    ["-m", "bigtime=1"],
    ["-m", "inobtcount=0"],
    ["-m", "rmapbt=0"],
    ["-m", "metadir=0"],
    ["-i", "nrext64=0"],
    ["-i", "exchange=0"],
    ["-n", "parent=0"],
];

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

/// Whether the device looks as an interrupted mkfs leaves it. mke2fs writes its superblock last.
pub fn is_unfinished(device: &Path) -> Result<bool> {
    match signature(device)?.as_str() {
        "" => Ok(true),
        "xfs" => Ok(byte_at(device, XFS_IN_PROGRESS_OFFSET)? != 0),
        _ => Ok(false),
    }
}

fn byte_at(device: &Path, offset: u64) -> Result<u8> {
    let mut byte = [0_u8];
    File::open(device).and_then(|file| file.read_exact_at(&mut byte, offset)).map_err(cannot("read", device))?;
    Ok(byte[0])
}

pub fn make_blank(device: &Path) -> Result<()> {
    let file = File::options().write(true).open(device);
    file.and_then(|mut file| file.write_all(&vec![0; BLANK_BYTES]).and_then(|()| file.sync_all()))
        .map_err(cannot("clear", device))
}

/// mkfs.xfs fails on an option that it does not know, so this selects those that its usage text lists.
fn xfs_options(usage: &str) -> Vec<&'static str> {
    XFS_PORTABLE.into_iter().filter(|option| usage.contains(option[1].trim_end_matches(['0', '1']))).flatten().collect()
}

/// A file system from a newer node may be too new for this node's e2fsck. Without recorded errors, e2fsck would only
/// replay the journal, which the kernel does too.
fn check_ext4(device: &Path) -> Result<()> {
    let tolerated = [&E2FSCK_REPAIRED[..], &E2FSCK_COULD_NOT_CHECK[..]].concat();
    let output = run(Command::new("e2fsck").arg("-p").arg(device), &tolerated)?;
    if !output.status.code().is_some_and(|code| E2FSCK_COULD_NOT_CHECK.contains(&code)) {
        return Ok(());
    }
    let reason = format!("{:.1000}", String::from_utf8_lossy(&output.stderr).trim());
    if byte_at(device, EXT4_STATE_OFFSET)? & EXT4_ERROR_FS != 0 {
        return Err(Status::failed_precondition(format!(
            "the file system has errors, and this node's e2fsck cannot check it: {reason}"
        )));
    }
    tracing::warn!(device = %device.display(), %reason, "mounting a file system that e2fsck cannot check");
    Ok(())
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
        let options = match self {
            FileSystem::Ext4 => vec!["-q", "-F", "-m", "0", "-E", "nodiscard", "-O", EXT4_FEATURES],
            FileSystem::Xfs => {
                let usage = run(&mut Command::new("mkfs.xfs"), &[MKFS_XFS_USAGE])?.stderr;
                [vec!["-q", "-f", "-K"], xfs_options(&String::from_utf8_lossy(&usage))].concat()
            }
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
            check_ext4(device)?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mkfs_xfs_gets_only_the_options_that_it_knows() {
        let old = "[-m crc=0|1,finobt=0|1,uuid=xxx,rmapbt=0|1,reflink=0|1] [-i sparse=0|1]";
        assert_eq!(xfs_options(old), ["-m", "rmapbt=0"]);
        let new =
            "[-m rmapbt=0|1,inobtcount=0|1,bigtime=0|1,metadir=0|1] [-i nrext64=0|1,exchange=0|1] [-n parent=0|1]";
        assert_eq!(
            xfs_options(new).join(" "),
            "-m bigtime=1 -m inobtcount=0 -m rmapbt=0 -m metadir=0 -i nrext64=0 -i exchange=0 -n parent=0"
        );
    }
}
