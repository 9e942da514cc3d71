//! Disks of OSDs: block devices, or files that stand in for them.

pub mod grant;
pub mod guard;
pub mod inventory;
pub mod names;
pub mod offline;
mod users;

use crate::config::OsdDaemonConfig;
use crate::error::DeployError;
use rustix::fs::FallocateFlags;
use std::fs::{File, OpenOptions};
use std::io::{self, Seek, SeekFrom};
use std::path::Path;

pub use ashlar_osd::owner;

/// How a disk is made ready.
#[derive(Clone, Copy, Debug)]
pub struct NewDisk {
    /// Make it a file of this size, if it isn't there.
    pub bytes: Option<u64>,
    pub preallocate: bool,
    /// Also if it holds something.
    pub force: bool,
}

/// The size of a file or block device.
pub fn bytes(path: &Path) -> io::Result<u64> {
    File::open(path)?.seek(SeekFrom::End(0))
}

/// Refuses what [`prepare`] would refuse, and writes nothing: an id that was taken for a disk can't be given back. The OSD id in
/// `config` doesn't matter. The caller deals with OSDs of its own cluster ([`guard::check_unneeded`]).
pub async fn check(config: OsdDaemonConfig, new: NewDisk) -> Result<(), DeployError> {
    aside(move || check_now(&config, &new)).await
}

/// Writes an empty store for an OSD that has never run.
pub async fn prepare(config: OsdDaemonConfig, new: NewDisk) -> Result<(), DeployError> {
    aside(move || prepare_now(&config, &new)).await
}

/// On another thread: it may take seconds, and connections want to be kept alive meanwhile.
async fn aside(work: impl FnOnce() -> Result<(), DeployError> + Send + 'static) -> Result<(), DeployError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(panic) => std::panic::resume_unwind(panic.into_panic()),
    }
}

fn check_now(config: &OsdDaemonConfig, new: &NewDisk) -> Result<(), DeployError> {
    let path = &config.disk;
    let found = match std::fs::metadata(path) {
        Ok(found) => Some(found),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(source) => return Err(DeployError::File { action: "find", path: path.clone(), source }),
    };
    guard::check_free(path, config.cluster, new.force)?;
    match (new.bytes, found) {
        (Some(_), Some(found)) if !found.is_file() => {
            Err(DeployError::Usage { what: format!("cannot use --size: {} is not a regular file", path.display()) })
        }
        (Some(_), Some(found)) if found.len() > 0 => Ok(ashlar_osd::check_disk(config, new.force)?),
        // It is made, or filled, with this size.
        (Some(bytes), _) => Ok(ashlar_osd::check_size(config, bytes)?),
        (None, _) => Ok(ashlar_osd::check_disk(config, new.force)?),
    }
}

fn prepare_now(config: &OsdDaemonConfig, new: &NewDisk) -> Result<(), DeployError> {
    let path = &config.disk;
    make_file(path, new).map_err(|source| DeployError::File {
        action: "create disk file",
        path: path.clone(),
        source,
    })?;
    // Its own superblock, though it never ran: the last attempt was interrupted, maybe before it was whole.
    let is_remade = owner(path) == Some((config.cluster, config.osd));
    if is_remade && has_placement_groups(path)? {
        let what = format!("disk {} holds data of {}, so it is not formatted again", path.display(), config.osd);
        return Err(DeployError::Precondition { what });
    }
    Ok(ashlar_osd::mkfs(config, new.force || is_remade)?)
}

fn has_placement_groups(path: &Path) -> Result<bool, DeployError> {
    let disk = offline::open_stopped(path)?;
    let survey = ashlar_osd_core::store::survey::survey(&mut |at, len| offline::read(&disk, at, len));
    Ok(survey.is_some_and(|survey| !survey.pgs.is_empty()))
}

fn make_file(path: &Path, new: &NewDisk) -> io::Result<()> {
    let Some(bytes) = new.bytes else { return Ok(()) };
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder)?;
    }
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
    // One that has a size is somebody's, or was made by an attempt before this; whether it may be used, mkfs decides.
    let is_fresh = file.metadata()?.len() == 0;
    let made = fill(&file, bytes, new.preallocate, is_fresh);
    if made.is_err() && is_fresh {
        // Another attempt may want another size, and the host its space back.
        let _ = std::fs::remove_file(path);
    }
    made
}

fn fill(file: &File, bytes: u64, preallocate: bool, is_fresh: bool) -> io::Result<()> {
    if is_fresh {
        file.set_len(bytes)?;
    }
    if preallocate {
        // All of it, also if it was larger already: the OSD takes a file with any hole for a sparse one.
        rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes.max(file.metadata()?.len()))?;
    }
    file.sync_all()
}
