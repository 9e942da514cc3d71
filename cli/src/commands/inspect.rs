//! `ashlar osd inspect` and `fsck`: look at a disk without the cluster. Both only read.

use crate::args::{FsckArgs, InspectArgs, InspectKind};
use crate::error::CliError;
use crate::output::Output;
use ashlar_osd_core::store::fsck::{FsckReport, fsck as check};
use ashlar_osd_core::store::inspect::{InspectWhat, inspect as look};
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

pub fn inspect(args: &InspectArgs) -> Result<Output, CliError> {
    let file = open(&args.path)?;
    let what = match (args.what, args.chunk) {
        (InspectKind::Superblock, _) => InspectWhat::Superblock,
        (InspectKind::Log, _) => InspectWhat::Log,
        (InspectKind::Checkpoint, _) => InspectWhat::Checkpoint,
        (InspectKind::Directory, _) => InspectWhat::Directory,
        (InspectKind::Pgs, _) => InspectWhat::Pgs,
        (InspectKind::Chunk, Some(chunk)) => InspectWhat::Chunk(chunk),
        (InspectKind::Chunk, None) => {
            return Err(CliError::Usage { what: "specify the chunk as LAYER/INDEX".into() });
        }
    };
    let inspection = look(&mut |at, len| read(&file, at, len), what);
    let failure = match (inspection.items.is_empty(), inspection.problems.first()) {
        (true, Some(first)) => Some(format!("{}: {first}", args.path.display())),
        _ => None,
    };
    Ok(Output::new(inspection.to_string(), &inspection).failed(failure))
}

pub fn fsck(args: &FsckArgs) -> Result<Output, CliError> {
    let file = open_stopped(&args.path)?;
    let report = check(&mut |at, len| read(&file, at, len), !args.no_data);
    Ok(Output::new(report.to_string(), &report).failed(verdict(&args.path, &report)))
}

fn verdict(path: &Path, report: &FsckReport) -> Option<String> {
    let first = report.problems.first()?;
    Some(match report.problems.len() {
        1 => format!("{}: {first}", path.display()),
        count => format!("{}: {count} problems, the first: {first}", path.display()),
    })
}

fn open(path: &Path) -> Result<File, CliError> {
    File::open(path).map_err(|source| CliError::File { action: "open", path: path.to_owned(), source })
}

/// A running OSD holds its disk: what it is changing would look like damage.
pub fn open_stopped(path: &Path) -> Result<File, CliError> {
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
            Err(Errno::WOULDBLOCK | Errno::BUSY) => return Err(CliError::DiskInUse { path: path.to_owned() }),
            Err(errno) => return Err(CliError::File { action: "lock", path: path.to_owned(), source: errno.into() }),
        }
    }
}

pub fn read(file: &File, at: u64, len: u32) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0u8; len as usize];
    file.read_exact_at(&mut bytes, at)?;
    Ok(bytes)
}
