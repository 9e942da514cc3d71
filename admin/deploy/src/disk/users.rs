//! Finds users of a block device that leave neither a holder in sysfs nor an exclusive claim: loop devices, such as
//! the one by which the kubelet holds a pod's raw volume, and processes such as QEMU.
//!
//! JUSTIFICATION for unsafe code here: sysfs names a loop device's backing file only by a path, which may belong to
//! another mount namespace. Only an ioctl identifies the file, and rustix has no safe wrapper for it.
#![allow(unsafe_code)]

use crate::installation::entries;
use rustix::fs::{Mode, OFlags};
use rustix::ioctl::{Getter, Opcode, ioctl, opcode};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

/// 0x4C05 in linux/loop.h.
const LOOP_GET_STATUS64: Opcode = opcode::none(0x4c, 0x05);
/// `struct loop_info64`, which begins with `lo_device`, `lo_inode` and `lo_rdevice`.
type LoopInfo = [u64; 29];

/// Identifies a disk independently of its path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Storage {
    Device(u64),
    File { device: u64, inode: u64 },
}

impl Storage {
    pub fn at(path: &Path) -> Option<Storage> {
        let found = path.metadata().ok()?;
        let file = Storage::File { device: found.dev(), inode: found.ino() };
        Some(if found.file_type().is_block_device() { Storage::Device(found.rdev()) } else { file })
    }

    /// What the loop device at `node` stores its data in.
    pub fn behind_loop(node: &Path) -> Option<Storage> {
        let Storage::Device(_) = Storage::at(node)? else { return None };
        let file = rustix::fs::open(node, OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty()).ok()?;
        // SAFETY: only the loop driver knows this request. It fills all 232 bytes of a `struct loop_info64`, and any
        // bytes are a valid `LoopInfo`.
        let info = unsafe { ioctl(&file, Getter::<LOOP_GET_STATUS64, LoopInfo>::new()) };
        let [device, inode, special, ..] = info.ok()?;
        Some(if special == 0 { Storage::File { device, inode } } else { Storage::Device(special) })
    }
}

pub struct OpenDevice {
    pub storage: Storage,
    pub pid: u32,
    pub is_writable: bool,
}

/// The files below `/dev` that processes have open. Other paths are not followed, since NFS could hang.
pub fn open_devices(proc: &Path) -> Vec<OpenDevice> {
    let mut found = Vec::new();
    for process in entries(proc) {
        let Some(pid) = process.file_name().and_then(|name| name.to_str()?.parse().ok()) else { continue };
        let is_device = |link: &PathBuf| link.read_link().is_ok_and(|target| target.starts_with("/dev"));
        for link in entries(&process.join("fd")).into_iter().filter(is_device) {
            // The mode of a descriptor's link is its access mode.
            let is_writable = link.symlink_metadata().is_ok_and(|found| found.mode() & 0o200 != 0);
            found.extend(Storage::at(&link).map(|storage| OpenDevice { storage, pid, is_writable }));
        }
    }
    found
}

/// Readers do not count, because udev reads a device at any time.
pub fn open_for_writing(proc: &Path) -> Vec<Storage> {
    open_devices(proc).into_iter().filter(|open| open.is_writable).map(|open| open.storage).collect()
}
