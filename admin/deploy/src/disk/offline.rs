//! Reads an OSD's store without its daemon.

use super::guard;
use crate::config::OsdDaemonConfig;
use crate::error::DeployError;
use ashlar_osd::parts::{Part, Table};
use ashlar_osd::{OsdError, Window};
use ashlar_osd_core::store::api::{FlashConfig, StoreConfig};
use ashlar_osd_core::store::pair::{Medium, View};
use ashlar_osd_core::{DiskError, DiskOp, DiskResult};
use ashlar_types::survey::Survey;
use ashlar_types::{ClusterId, OsdId};
use rustix::fs::{FlockOperation, Mode, OFlags};
use rustix::io::Errno;
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The kernel lets go of the files of an io_uring, and so of the disk's lock, only some time after the OSD's process has ended.
const IN_USE_PATIENCE: Duration = Duration::from_secs(2);
const IN_USE_PAUSE: Duration = Duration::from_millis(5);

/// Where a store is.
#[derive(Clone, Debug)]
pub struct Source {
    pub disk: PathBuf,
    /// Selects the part of a divided disk.
    pub osd: Option<OsdId>,
    /// The cache of a hybrid OSD. Without it, the cache is searched for.
    pub cache: Option<PathBuf>,
}

#[derive(Debug)]
pub struct Store {
    disk: Window,
    cache: Option<(Window, View)>,
}

impl Source {
    pub(crate) fn of(config: &OsdDaemonConfig) -> Result<Source, DeployError> {
        let (disk, cache) = (ashlar_osd::locate(config)?, ashlar_osd::locate_cache(config)?);
        Ok(Source { disk, osd: Some(config.osd), cache })
    }

    pub fn open(&self) -> Result<Store, DeployError> {
        self.with_cache(window(&self.disk, self.part()?)?)
    }

    /// Refuses the disk of a running OSD, whose changes would look like damage.
    pub fn open_stopped(&self) -> Result<Store, DeployError> {
        self.with_cache(lock(&self.disk, window(&self.disk, self.part()?)?)?)
    }

    fn part(&self) -> Result<Option<Part>, DeployError> {
        let Some(Table { mut parts }) = Table::read(&self.disk) else { return Ok(None) };
        parts.retain(|part| part.medium == Medium::Disk);
        if parts.is_empty() {
            return Err(guard::refusal(&self.disk, "only caches; name the OSD's disk, and this drive with --cache"));
        }
        let ids: Vec<String> = parts.iter().map(|part| part.owner.1.to_string()).collect();
        let unclear = || guard::refusal(&self.disk, &format!("{}; select one with --osd", ids.join(", ")));
        parts.into_iter().find(|part| Some(part.owner.1) == self.osd).map(Some).ok_or_else(unclear)
    }

    fn with_cache(&self, disk: Window) -> Result<Store, DeployError> {
        let Some(owner @ (cluster, osd)) = disk.paired() else { return Ok(Store { disk, cache: None }) };
        let path = self.cache.clone().map_or_else(|| search_cache(&self.disk, owner), Ok)?;
        let part = ashlar_osd::find_cache(&path, owner)?;
        let cache = window(&path, Some(part))?;
        // A view takes the rest from the labels.
        let config = StoreConfig {
            cluster,
            osd,
            flash: Some(FlashConfig { capacity: part.len, volatile_cache: false, write_through: false }),
            capacity: 0,
            log_bytes: 0,
            index_cache_bytes: 0,
            volatile_cache: false,
            write_through: false,
            is_rotational: false,
        };
        let view = View::open(&config, &mut reader(&disk, &cache)).map_err(|error| error.to_string());
        let view = view.map_err(|reason| OsdError::PairFailed { osd, disk: self.disk.clone(), cache: path, reason })?;
        Ok(Store { disk, cache: Some((cache, view)) })
    }
}

impl Store {
    pub fn read(&self, at: u64, len: u32) -> io::Result<Vec<u8>> {
        match &self.cache {
            Some((cache, view)) => view.read(&mut reader(&self.disk, cache), at, len),
            None => self.disk.read(at, len),
        }
    }

    /// Returns `None` if the disk holds no store.
    pub fn survey(&self) -> Option<Survey> {
        ashlar_osd_core::store::survey::survey(&mut |at, len| self.read(at, len))
    }
}

/// Looks for the cache of a block device among the other devices, and for that of a file where `up` creates it.
pub(crate) fn search_cache(disk: &Path, osd: (ClusterId, OsdId)) -> Result<PathBuf, DeployError> {
    let mut found = if disk.is_file() { vec![disk.with_file_name("cache")] } else { ashlar_osd::search_cache(osd) };
    found.retain(|path| ashlar_osd::find_cache(path, osd).is_ok());
    let problem = if found.is_empty() { "was not found" } else { "is on several devices" };
    let what = format!("{}, whose cache {problem}; name it with --cache, or see docs/guide/flash.md", osd.1);
    found.pop().filter(|_| found.is_empty()).ok_or_else(|| guard::refusal(disk, &what))
}

fn reader(disk: &Window, cache: &Window) -> impl FnMut(Medium, DiskOp) -> DiskResult {
    move |medium, op| {
        let DiskOp::Read { at, len } = op else { unreachable!("a view only reads") };
        let read = if medium == Medium::Flash { cache.read(at, len) } else { disk.read(at, len) };
        read.map(Into::into).map_err(|error| DiskError { kind: error.kind(), code: error.raw_os_error() })
    }
}

fn window(path: &Path, part: Option<Part>) -> Result<Window, DeployError> {
    Window::open(path, part).map_err(|source| DeployError::File { action: "open", path: path.to_owned(), source })
}

fn lock(path: &Path, mut disk: Window) -> Result<Window, DeployError> {
    let is_device = disk.file.metadata().is_ok_and(|found| found.file_type().is_block_device());
    let until = Instant::now() + IN_USE_PATIENCE;
    loop {
        // An OSD holds a whole block device with O_EXCL, and a whole file with `flock`.
        let held = if disk.part.is_some() {
            disk.lock_part()
        } else if is_device {
            rustix::fs::open(path, OFlags::RDONLY | OFlags::EXCL | OFlags::CLOEXEC, Mode::empty())
                .map(|held| disk.file = held.into())
        } else {
            rustix::fs::flock(&disk.file, FlockOperation::NonBlockingLockShared)
        };
        match held {
            Ok(()) => return Ok(disk),
            Err(Errno::WOULDBLOCK | Errno::BUSY) if Instant::now() < until => std::thread::sleep(IN_USE_PAUSE),
            Err(Errno::WOULDBLOCK | Errno::BUSY) => return Err(DeployError::DiskInUse { path: path.to_owned() }),
            Err(errno) => {
                return Err(DeployError::File { action: "lock", path: path.to_owned(), source: errno.into() });
            }
        }
    }
}
