//! Decides the sizes of the parts of a shared drive, and which existing parts may be overwritten.

use super::{guard, make_file};
use crate::config::OsdDaemonConfig;
use crate::error::DeployError;
use ashlar_osd::parts::{self, PARTS_MAX, Part, Table, UNIT};
use ashlar_osd_core::store::pair::Medium;
use ashlar_types::{ClusterId, OsdId, format_bytes};
use std::path::Path;

/// By default a cache is at most a tenth of its disk, because it costs memory. Below this size, that does not matter.
const SMALL_CACHE_BYTES: u64 = 1 << 30;

/// A drive that is to get new parts.
pub(crate) struct Drive<'a> {
    pub path: &'a Path,
    pub cluster: ClusterId,
    /// Whether an OSD of the cluster no longer needs what it has on the drive.
    pub is_gone: &'a dyn Fn(OsdId) -> bool,
    pub wipe: bool,
}

impl Drive<'_> {
    pub fn is_free(&self, part: &Part) -> bool {
        match part.owner.0 == self.cluster {
            true => (self.is_gone)(part.owner.1) && (self.wipe || part.medium == Medium::Flash),
            false => self.wipe,
        }
    }

    /// The table without the parts that may be overwritten.
    pub fn kept(&self) -> Table {
        let mut table = Table::read(self.path).unwrap_or_default();
        table.parts.retain(|part| !self.is_free(part));
        table
    }

    /// Refuses a drive whose contents must stay. Writes nothing.
    pub fn check(&self) -> Result<(), DeployError> {
        guard::check_free(self.path, self.cluster, self.wipe)?;
        let is_divided = Table::read(self.path).is_some();
        for guard::Occupant { path, owner: (cluster, id), .. } in guard::osds_on(self.path)? {
            if !(is_divided && path == self.path) && cluster == self.cluster && !(self.is_gone)(id) {
                return Err(refusal(self.path, format!("it holds {id}; drain and remove that OSD first")));
            }
        }
        Ok(parts::check(self.path, self.wipe)?)
    }

    /// Checks that a divided drive has room for one more OSD of `bytes`, and that its others have the same size.
    pub fn check_split(&self, bytes: u64) -> Result<(), DeployError> {
        self.check()?;
        let kept = self.kept();
        check_equal(self.path, &kept, bytes)?;
        if kept.room(size(self.path)?.unwrap_or(0), 1) < bytes {
            return Err(refusal(
                self.path,
                "all its parts are taken; use --wipe to reuse those of removed OSDs".into(),
            ));
        }
        Ok(())
    }

    /// Checks the drive, and returns the size of a cache for each of these disk sizes. Writes nothing.
    pub fn plan_caches(
        &self,
        config: &OsdDaemonConfig,
        disks: &[u64],
        wanted: Option<u64>,
    ) -> Result<Vec<u64>, DeployError> {
        let refused = |reason: String| Err(refusal(self.path, reason));
        let (kept, count) = (self.kept(), disks.len());
        if kept.parts.len() + count > PARTS_MAX {
            return refused(format!("a drive can serve at most {PARTS_MAX} OSDs"));
        }
        let is_device_name = self.path.starts_with("/dev") && !self.path.starts_with("/dev/shm");
        let room = match size(self.path)? {
            Some(size) => self.check().map(|()| kept.room(size, count))?,
            None if is_device_name => return refused("it does not exist".into()),
            None if wanted.is_none() => return refused("it does not exist; use --cache-size to create a file".into()),
            None => {
                let host = self.path.ancestors().find_map(ashlar_host_space::measure_at);
                kept.room(host.map_or(u64::MAX, |host| host.available), count)
            }
        };
        let mut sizes = Vec::new();
        for disk in disks {
            let least = ashlar_osd::cache_bytes_min(config, *disk);
            let bytes = wanted.unwrap_or(room.min((disk / 10).max(SMALL_CACHE_BYTES).max(least))) / UNIT * UNIT;
            if !(least..=room).contains(&bytes) {
                let [disk, asked, most] = [*disk, bytes, room].map(format_bytes);
                let each = if count > 1 { format!(" for each of {count} disks") } else { String::new() };
                let need = format!("a disk of {disk} needs a cache of at least {}MiB", least / UNIT);
                return refused(match wanted {
                    Some(_) if bytes < least => format!("--cache-size is too small: {need}"),
                    Some(_) => format!("it has room for {most}{each}, which is less than --cache-size {asked}"),
                    None => format!("it has room for {most}{each}, and {need}"),
                });
            }
            sizes.push(bytes);
        }
        Ok(sizes)
    }

    /// Gives an OSD a blank part, in place of any that it has for the same purpose.
    pub fn allocate(&self, osd: OsdId, medium: Medium, bytes: u64) -> Result<(), DeployError> {
        let owner = (self.cluster, osd);
        let is_free = |part: &Part| self.is_free(part) || (part.owner, part.medium) == (owner, medium);
        Ok(parts::allocate(self.path, (owner, medium, bytes), is_free, self.wipe)?)
    }
}

/// The size of a drive, or `None` for a file that has yet to be created.
pub(crate) fn size(path: &Path) -> Result<Option<u64>, DeployError> {
    let failed = |source| DeployError::File { action: "open", path: path.into(), source };
    match super::bytes(path) {
        Ok(bytes) => Ok(Some(bytes).filter(|bytes| *bytes > 0 || !path.is_file())),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed(error)),
    }
}

/// Creates the file for these caches, unless the drive exists. Each part is preallocated when its OSD gets it.
pub(crate) fn provide_file(path: &Path, caches: &[u64]) -> Result<(), DeployError> {
    if size(path)?.is_none() { make_file(path, UNIT + caches.iter().sum::<u64>(), false) } else { Ok(()) }
}

/// The size of each of `count` OSDs on a drive of `size` bytes; `None` for one OSD, which takes the drive undivided.
pub(crate) fn part_bytes(size: u64, count: usize) -> Option<u64> {
    (count > 1).then(|| Table::default().room(size, count))
}

pub(crate) fn check_equal(path: &Path, kept: &Table, bytes: u64) -> Result<(), DeployError> {
    let Some(part) = kept.parts.iter().find(|part| (part.medium, part.len) != (Medium::Disk, bytes)) else {
        return Ok(());
    };
    let way = "remove all its OSDs, and then use --wipe";
    Err(refusal(path, format!("it is divided differently, and {} has a part of it; {way}", part.owner.1)))
}

pub(crate) fn refusal(path: &Path, reason: String) -> DeployError {
    DeployError::Division { path: path.into(), reason }
}
