//! Free space of a host's file system, and the reserve files that let daemons go on when it is full (docs/internals/osd.md#a-full-host).

#![forbid(unsafe_code)]

use ashlar_types::control::HostSpace;
use rustix::fs::{FallocateFlags, Mode, OFlags};
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The name of a reserve file, or the end of it.
pub const RESERVE_NAME: &str = "ashlar-reserve";

/// Measures the file system that holds an open file. Returns `None` if it reports no size, as some FUSE file systems do.
pub fn measure(file: impl AsFd) -> Option<HostSpace> {
    let status = rustix::fs::fstatvfs(file).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(status.f_frsize);
    (status.f_blocks > 0).then(|| HostSpace {
        total: bytes(status.f_blocks),
        available: bytes(status.f_bavail),
        is_full: false,
    })
}

/// Measures the file system that holds a file or directory.
pub fn measure_at(path: &Path) -> Option<HostSpace> {
    measure(rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok()?)
}

/// Whether the error says that the file system is full, or that the user's quota is used up.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// A file that holds allocated space and no data. A daemon shrinks it when it needs space that the file system no longer has.
/// The file outlives the daemon, so that the daemon can also start on a full file system.
#[derive(Debug)]
pub struct Reserve {
    path: PathBuf,
}

impl Reserve {
    /// The file is created when it first grows.
    pub fn at(path: PathBuf) -> Reserve {
        Reserve { path }
    }

    /// The bytes that it holds. A sparse copy of the file holds none.
    pub fn bytes(&self) -> u64 {
        std::fs::symlink_metadata(&self.path).map_or(0, |file| file.len().min(file.blocks() * 512))
    }

    /// Allocates the first `bytes` of the file. After a failure it holds what it held before.
    pub fn grow_to(&self, bytes: u64) -> io::Result<()> {
        let (before, file) = (self.bytes(), self.open(OFlags::CREATE)?);
        rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, bytes).or_else(|errno| {
            // ext4 and XFS keep the part that they could allocate.
            file.set_len(before)?;
            Err(errno.into())
        })
    }

    /// Returns up to `bytes` to the file system. False if it had nothing to return.
    pub fn release(&self, bytes: u64) -> bool {
        let held = self.bytes();
        held > 0 && self.open(OFlags::empty()).and_then(|file| file.set_len(held.saturating_sub(bytes))).is_ok()
    }

    fn open(&self, more: OFlags) -> io::Result<File> {
        let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC | more;
        Ok(rustix::fs::open(&self.path, flags, Mode::RUSR | Mode::WUSR)?.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_reserve_grows_and_is_released_in_steps() {
        let directory = tempfile::tempdir().expect("a directory");
        let reserve = Reserve::at(directory.path().join(RESERVE_NAME));
        assert!(!reserve.release(MIB));
        reserve.grow_to(3 * MIB).expect("allocated");
        assert_eq!(reserve.bytes(), 3 * MIB);
        assert!(reserve.release(2 * MIB));
        assert_eq!(reserve.bytes(), MIB);
        assert!(reserve.release(2 * MIB));
        assert!(!reserve.release(MIB));
    }

    #[test]
    fn a_sparse_copy_counts_as_empty_and_is_allocated_again() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join(RESERVE_NAME);
        File::create(&path).and_then(|file| file.set_len(2 * MIB)).expect("sparse");
        let reserve = Reserve::at(path);
        assert_eq!(reserve.bytes(), 0);
        reserve.grow_to(2 * MIB).expect("allocated");
        assert_eq!(reserve.bytes(), 2 * MIB);
    }

    #[test]
    fn a_link_in_its_place_is_not_followed() {
        let directory = tempfile::tempdir().expect("a directory");
        let (path, other) = (directory.path().join(RESERVE_NAME), directory.path().join("letter"));
        std::fs::write(&other, "dear").expect("written");
        std::os::unix::fs::symlink(&other, &path).expect("linked");
        let reserve = Reserve::at(path);
        assert!(reserve.grow_to(MIB).is_err() && !reserve.release(MIB));
        assert_eq!(std::fs::read(other).expect("readable"), b"dear");
    }
}
