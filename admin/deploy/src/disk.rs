//! Disks of OSDs: block devices, or files that stand in for them.

pub(crate) mod division;
pub mod grant;
pub mod guard;
pub mod inventory;
pub mod names;
pub mod offline;
pub(crate) mod users;

use crate::config::OsdDaemonConfig;
use crate::error::DeployError;
use ashlar_osd::{OsdError, Window, parts};
use ashlar_osd_core::store::pair::Medium;
use ashlar_types::view::ClusterView;
use ashlar_types::{ClusterId, OsdId};
use division::Drive;
use rustix::fs::FallocateFlags;
use std::fs::{File, OpenOptions};
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

pub use ashlar_osd::{holds, owner};

/// How a disk is made ready.
#[derive(Clone, Copy, Debug, Default)]
pub struct NewDisk {
    /// Make it a file of this size, if it isn't there.
    pub bytes: Option<u64>,
    pub preallocate: bool,
    /// Also if it holds something.
    pub force: bool,
    /// The size of the OSD's part, if it shares the disk.
    pub part_bytes: Option<u64>,
    /// The size of its part of the configured cache.
    pub cache_bytes: Option<u64>,
}

/// The size of a file or block device.
pub fn bytes(path: &Path) -> io::Result<u64> {
    Window::open(path, None)?.file.seek(SeekFrom::End(0))
}

/// The size of an OSD's disk, which may be a part of this drive.
pub fn bytes_of(path: &Path, osd: (ClusterId, OsdId)) -> io::Result<u64> {
    parts::find(path, osd, Medium::Disk).map_or_else(|| bytes(path), |part| Ok(part.len))
}

/// The OSDs whose disk is this drive or a part of it.
pub(crate) fn osds_with_disk_on(path: &Path) -> impl Iterator<Item = (ClusterId, OsdId)> {
    ashlar_osd::owners(path).into_iter().filter(|(_, medium)| *medium == Medium::Disk).map(|(osd, _)| osd)
}

/// Refuses what [`prepare`] would refuse, and writes nothing: an id that was taken for a disk can't be given back. The OSD id in
/// `config` doesn't matter. The caller deals with OSDs of its own cluster ([`guard::check_unneeded`]).
pub async fn check(config: OsdDaemonConfig, new: NewDisk) -> Result<(), DeployError> {
    aside(move || check_now(&config, &new)).await
}

/// Writes an empty store for an OSD that has never run.
pub async fn prepare(config: OsdDaemonConfig, new: NewDisk, view: ClusterView) -> Result<(), DeployError> {
    aside(move || prepare_now(&config, &new, &view)).await
}

/// On another thread: it may take seconds, and connections want to be kept alive meanwhile.
pub(crate) async fn aside<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, DeployError> + Send + 'static,
) -> Result<T, DeployError> {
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
    match new.part_bytes.map_or(Ok(()), |bytes| ashlar_osd::check_size(config, bytes)) {
        Err(OsdError::Failed { reason, .. }) => {
            return Err(division::refusal(path, format!("--osds-per-disk makes its parts too small: {reason}")));
        }
        checked => checked?,
    }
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

fn prepare_now(config: &OsdDaemonConfig, new: &NewDisk, view: &ClusterView) -> Result<(), DeployError> {
    let (path, osd) = (&config.disk, config.osd);
    let is_gone = |id| id == osd || guard::is_removed(view, id);
    let disk = Drive { path, cluster: config.cluster, is_gone: &is_gone, wipe: new.force };
    let cache = config.cache.as_deref().map(|path| Drive { path, ..disk }).zip(new.cache_bytes);
    if let Some((cache, bytes)) = &cache {
        division::provide_file(cache.path, &[*bytes])?;
        cache.check()?;
    }
    if let Some(bytes) = new.bytes {
        make_file(path, bytes, new.preallocate)?;
    }
    // Its own superblock, though it never ran: the last attempt was interrupted, maybe before it was whole.
    let is_remade = holds(path, config.owner());
    if is_remade && offline::Source::of(config)?.open_stopped()?.survey().is_some_and(|found| !found.pgs.is_empty()) {
        let what = format!("disk {} holds data of {osd}, so it is not formatted again", path.display());
        return Err(DeployError::Precondition { what });
    }
    if let Some(bytes) = new.part_bytes {
        disk.allocate(osd, Medium::Disk, bytes)?;
    }
    ashlar_osd::mkfs(config, new.force || is_remade)?;
    let Some((cache, bytes)) = cache else { return Ok(()) };
    cache.allocate(osd, Medium::Flash, bytes)?;
    Ok(ashlar_osd::attach_cache(config)?)
}

fn make_file(path: &Path, bytes: u64, preallocate: bool) -> Result<(), DeployError> {
    let made = try_make_file(path, bytes, preallocate);
    made.map_err(|source| DeployError::File { action: "create disk file", path: path.into(), source })
}

fn try_make_file(path: &Path, bytes: u64, preallocate: bool) -> io::Result<()> {
    if let Some(folder) = path.parent() {
        ashlar_system::private_file::create_directories(folder)?;
    }
    let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)?;
    // One that has a size is somebody's, or was made by an attempt before this; whether it may be used, mkfs decides.
    let is_fresh = file.metadata()?.len() == 0;
    let made = fill(&file, bytes, preallocate, is_fresh);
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
