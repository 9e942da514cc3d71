//! Opens an OSD's devices, and joins or separates the disk and the cache of a stopped OSD.

use crate::config::OsdDaemonConfig;
use crate::disk::Disk;
use crate::error::OsdError;
use crate::locate::{locate, locate_cache};
use crate::{mkfs, parts, probe};
use ashlar_osd_core::store::api::{StoreConfig, StoreError};
use ashlar_osd_core::store::pair::{self, Drained, Medium, Perform};
use ashlar_osd_core::{DiskError, DiskOp};
use ashlar_types::{ClusterId, OsdId};
use std::path::Path;

/// The smallest cache for a disk of this size.
pub fn cache_bytes_min(config: &OsdDaemonConfig, disk_bytes: u64) -> u64 {
    let capacity = config.capacity.unwrap_or(disk_bytes / 4096 * 4096);
    pair::flash_bytes_min(capacity, config.log_bytes(capacity)).next_multiple_of(parts::UNIT)
}

/// Refuses a configuration whose `cache` contradicts the devices. The store compares their labels when it mounts.
pub fn check_cache(config: &OsdDaemonConfig) -> Result<(), OsdError> {
    let (disk, owner, osd) = (locate(config)?, config.owner(), config.osd);
    match (locate_cache(config)?, probe::is_paired(&disk, owner)) {
        (None, false) => Ok(()),
        (None, true) => Err(OsdError::CacheNotSet { osd, disk }),
        (Some(cache), true) => find_cache(&cache, owner).map(drop),
        (Some(_), false) if probe::holds(&disk, owner) => Err(OsdError::NotPaired { osd, disk }),
        (Some(cache), false) => {
            let reason = match probe::holds(&cache, owner) {
                true => "the two are swapped; exchange `disk` and `cache` in the configuration".into(),
                false => format!("the disk {}; connect the disk of {osd}", probe::describe(&disk)),
            };
            Err(OsdError::PairFailed { osd, disk, cache, reason })
        }
    }
}

/// Returns an OSD's part of a cache drive, or says what the drive holds instead.
pub fn find_cache(path: &Path, owner: (ClusterId, OsdId)) -> Result<parts::Part, OsdError> {
    parts::find(path, owner, Medium::Flash).ok_or_else(|| absent(path, owner.1))
}

fn absent(path: &Path, osd: OsdId) -> OsdError {
    OsdError::CacheAbsent { osd, cache: path.into(), found: probe::describe(path) }
}

/// Opens and locks the disk and the cache.
pub(crate) fn open(config: &OsdDaemonConfig) -> Result<(Disk, Option<Disk>), OsdError> {
    let path = locate(config)?;
    let disk = match parts::open(&path, config.owner(), Medium::Disk)? {
        Some(part) => part,
        None if parts::Table::read(&path).is_none() => Disk::open(&path)?,
        None => {
            let reason = format!("is not the disk of {}; it {}", config.osd, probe::describe(&path));
            return Err(OsdError::Failed { disk: path, reason });
        }
    };
    let Some(path) = locate_cache(config)? else { return Ok((disk, None)) };
    let cache = parts::open(&path, config.owner(), Medium::Flash)?.ok_or_else(|| absent(&path, config.osd))?;
    Ok((disk, Some(cache)))
}

/// Pairs a formatted disk with the part that was allocated for it on `config.cache`. It can be repeated.
pub fn attach_cache(config: &OsdDaemonConfig) -> Result<(), OsdError> {
    let id = crate::draw_boot_id()?.0;
    convert(config, |store, perform| pair::attach(store, id, perform))
}

/// Writes the cache back to the disk, erases it, and frees its part. It can be repeated.
pub fn detach_cache(config: &OsdDaemonConfig) -> Result<Drained, OsdError> {
    let Some(cache) = locate_cache(config)? else { return Ok(Drained::default()) };
    match convert(config, pair::detach) {
        Err(OsdError::CacheAbsent { .. }) if matches!(check_cache(config), Err(OsdError::NotPaired { .. })) => {
            Ok(Drained::default())
        }
        detached => detached.and_then(|drained| parts::release_cache(&cache, config.owner()).map(|()| drained)),
    }
}

fn convert<T>(
    config: &OsdDaemonConfig,
    work: impl FnOnce(&StoreConfig, Perform<'_>) -> Result<T, StoreError>,
) -> Result<T, OsdError> {
    let (disk, Some(cache)) = open(config)? else {
        return Err(OsdError::Config { key: "cache", reason: "is not set".into() });
    };
    let mut perform = |medium: Medium, op: DiskOp| {
        let device = if medium == Medium::Flash { &cache } else { &disk };
        device.try_perform(op).map_err(|error| DiskError { kind: error.kind(), code: error.raw_os_error() })
    };
    let reason = work(&mkfs::store_config(config, &disk, Some(&cache))?, &mut perform).map_err(|e| e.to_string());
    reason.map_err(|reason| OsdError::PairFailed { osd: config.osd, disk: disk.path, cache: cache.path, reason })
}
