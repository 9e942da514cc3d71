//! Reads an OSD's disk without its daemon.

use crate::error::DeployError;
use rustix::fs::{FlockOperation, Mode, OFlags};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, FileTypeExt};
use std::path::Path;
use std::time::{Duration, Instant};

/// The kernel lets go of the files of an io_uring, and so of the disk's lock, only some time after the OSD's process has ended.
const IN_USE_PATIENCE: Duration = Duration::from_secs(2);
const IN_USE_PAUSE: Duration = Duration::from_millis(5);

pub fn open(path: &Path) -> Result<File, DeployError> {
    File::open(path).map_err(|source| DeployError::File { action: "open", path: path.to_owned(), source })
}

/// A running OSD holds its disk: what it is changing would look like damage.
pub fn open_stopped(path: &Path) -> Result<File, DeployError> {
    let file = open(path)?;
    let is_device = file.metadata().is_ok_and(|found| found.file_type().is_block_device());
    let until = Instant::now() + IN_USE_PATIENCE;
    loop {
        // An OSD holds a block device with O_EXCL, and a file with `flock`.
        let held = if is_device {
            rustix::fs::open(path, OFlags::RDONLY | OFlags::EXCL | OFlags::CLOEXEC, Mode::empty())
                .map(|held| Some(held.into()))
        } else {
            rustix::fs::flock(&file, FlockOperation::NonBlockingLockShared).map(|()| None)
        };
        match held {
            Ok(device) => return Ok(device.unwrap_or(file)),
            Err(Errno::WOULDBLOCK | Errno::BUSY) if Instant::now() < until => std::thread::sleep(IN_USE_PAUSE),
            Err(Errno::WOULDBLOCK | Errno::BUSY) => return Err(DeployError::DiskInUse { path: path.to_owned() }),
            Err(errno) => {
                return Err(DeployError::File { action: "lock", path: path.to_owned(), source: errno.into() });
            }
        }
    }
}

pub fn read(file: &File, at: u64, len: u32) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0u8; len as usize];
    file.read_exact_at(&mut bytes, at)?;
    Ok(bytes)
}
