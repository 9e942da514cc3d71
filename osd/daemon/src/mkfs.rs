//! Makes a disk an OSD, once. Refuses a disk that holds anything known, unless forced.

use crate::config::OsdDaemonConfig;
use crate::disk::Disk;
use crate::error::OsdError;
use crate::ring::Ring;
use crate::{parts, signature};
use ashlar_osd_core::DiskOp;
use ashlar_osd_core::store::Store;
use ashlar_osd_core::store::api::{FlashConfig, StoreConfig};
use ashlar_osd_core::store::pair::Medium;
use bytes::Bytes;
use rustix::fs::FallocateFlags;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

const PAGE: u64 = 4096;

/// What the store of this configuration is on this disk.
pub(crate) fn store_config(
    config: &OsdDaemonConfig,
    disk: &Disk,
    cache: Option<&Disk>,
) -> Result<StoreConfig, OsdError> {
    let write_through = |disk: &Disk| disk.has_volatile_cache && disk.is_block_device && disk.is_direct;
    let capacity = config.capacity.unwrap_or(disk.size / PAGE * PAGE);
    if disk.size < capacity {
        return Err(OsdError::TooSmall { disk: disk.path.clone(), have: disk.size, need: capacity });
    }
    Ok(StoreConfig {
        cluster: config.cluster,
        osd: config.osd,
        capacity,
        log_bytes: config.log_bytes(capacity),
        index_cache_bytes: config.index_cache_bytes(capacity),
        volatile_cache: disk.has_volatile_cache,
        write_through: write_through(disk),
        is_rotational: disk.is_rotational,
        flash: cache.map(|cache| FlashConfig {
            capacity: cache.size,
            volatile_cache: cache.has_volatile_cache,
            write_through: write_through(cache),
        }),
    })
}

/// Creates a sparse file to stand in for a disk. An existing file is left alone and is an error.
pub fn create_disk_file(path: &Path, bytes: u64) -> Result<(), OsdError> {
    let failed = |source| OsdError::Disk { disk: path.to_owned(), action: "created", source };
    let file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path).map_err(failed)?;
    file.set_len(bytes).and_then(|()| file.sync_all()).map_err(|source| {
        // A file of the wrong size would be taken for a disk next time.
        let _ = std::fs::remove_file(path);
        failed(source)
    })
}

/// Writes an empty store. Without `force`, a disk that holds an OSD, a file system, a partition table or the like is
/// left as it is. With `force`, the signatures at both ends are cleared. Only the log is written, not the whole disk.
/// If the OSD has a part of the disk, that part is formatted. A cache is added by [`crate::attach_cache`].
pub fn mkfs(config: &OsdDaemonConfig, force: bool) -> Result<(), OsdError> {
    let (disk, store) = examine(config, force)?;
    let ops = format(config, &store)?;
    disk.make_private();
    // First, so that an interrupted run never leaves an OSD that also looks like a member of a RAID.
    if force && disk.start == 0 {
        clear_end(&disk)?;
    }
    let is_zeroed = release(&disk, store.capacity);
    for op in ops.into_iter().chain([DiskOp::Flush]) {
        match op {
            DiskOp::Write { data, .. } if is_zeroed && data.iter().all(|d| d.iter().all(|b| *b == 0)) => {}
            op => drop(disk.perform(op)?),
        }
    }
    tracing::info!(osd = config.osd.0, disk = %config.disk.display(), capacity = store.capacity, "formatted the disk");
    Ok(())
}

/// Refuses what [`mkfs`] would refuse, and writes nothing: for who has yet to take an id for this disk, and could not give it back.
/// Which OSD of which cluster it is to be makes no difference.
pub fn check_disk(config: &OsdDaemonConfig, force: bool) -> Result<(), OsdError> {
    let (_, store) = examine(config, force)?;
    format(config, &store).map(drop)
}

/// The same for a disk file of so many bytes that is yet to be made.
pub fn check_size(config: &OsdDaemonConfig, bytes: u64) -> Result<(), OsdError> {
    config.check()?;
    let capacity = bytes / PAGE * PAGE;
    let store = StoreConfig {
        cluster: config.cluster,
        osd: config.osd,
        capacity,
        log_bytes: config.log_bytes(capacity),
        index_cache_bytes: config.index_cache_bytes(capacity),
        volatile_cache: true,
        write_through: false,
        is_rotational: false,
        flash: None,
    };
    format(config, &store).map(drop)
}

/// The disk, opened, and what its store would be.
fn examine(config: &OsdDaemonConfig, force: bool) -> Result<(Disk, StoreConfig), OsdError> {
    config.check()?;
    let disk = parts::open(&config.disk, config.owner(), Medium::Disk)?.map_or_else(|| Disk::open(&config.disk), Ok)?;
    let store = store_config(config, &disk, None)?;
    // The OSD could not run without it.
    Ring::<()>::new().map_err(|source| OsdError::Ring { source })?;
    if !force && let Some(found) = find_signature(&disk)? {
        return Err(OsdError::Occupied { disk: disk.path, found });
    }
    Ok((disk, store))
}

/// What has to be written; refuses a size on which no store fits.
fn format(config: &OsdDaemonConfig, store: &StoreConfig) -> Result<Vec<DiskOp>, OsdError> {
    Store::format(store).map_err(|e| OsdError::Failed { disk: config.disk.clone(), reason: e.to_string() })
}

pub(crate) fn beginning(disk: &Disk) -> Result<Bytes, OsdError> {
    disk.perform(DiskOp::Read { at: 0, len: (disk.size / PAGE * PAGE).min(signature::LOOK_BYTES as u64) as u32 })
}

fn end(disk: &Disk) -> Result<Vec<u8>, OsdError> {
    disk.read_end(signature::LOOK_BYTES as u64).map_err(|source| disk.failed("read", source))
}

pub(crate) fn find_signature(disk: &Disk) -> Result<Option<String>, OsdError> {
    match signature::find(&beginning(disk)?) {
        None if disk.start == 0 => Ok(signature::find_at_end(&end(disk)?, disk.size)),
        found => Ok(found),
    }
}

/// Clears the signatures at the end of a whole drive. The superblocks and the log cover those at its beginning.
pub(crate) fn clear_end(disk: &Disk) -> Result<(), OsdError> {
    if end(disk)?.iter().all(|byte| *byte == 0) {
        return Ok(());
    }
    disk.zero_end(signature::LOOK_BYTES as u64).map_err(|source| disk.failed("written", source))
}

/// Drops the old contents where that takes no writing. Returns whether they read as zeroes now.
fn release(disk: &Disk, len: u64) -> bool {
    if disk.is_block_device {
        if let Err(error) = disk.discard_blocks(disk.start, len) {
            tracing::info!(disk = %disk.path.display(), %error, "cannot discard the disk's blocks");
        }
        return false;
    }
    let punch = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    let mode = if disk.is_sparse { punch } else { FallocateFlags::ZERO_RANGE };
    rustix::fs::fallocate(&disk.file, mode, disk.start, len).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::{ClusterId, OsdId};

    fn config(dir: &tempfile::TempDir) -> OsdDaemonConfig {
        let mds = vec!["127.0.0.1:1".to_owned()];
        let config = OsdDaemonConfig::new(dir.path().join("disk"), OsdId(4), ClusterId(99), mds);
        OsdDaemonConfig { listen: "127.0.0.1:0".into(), ..config }
    }

    #[test]
    fn a_new_disk_is_formatted_once_and_again_only_by_force() {
        let dir = tempfile::tempdir().expect("a folder");
        let config = config(&dir);
        create_disk_file(&config.disk, 128 << 20).expect("created");
        assert!(create_disk_file(&config.disk, 128 << 20).is_err());
        mkfs(&config, false).expect("formatted");
        let refused = mkfs(&config, false).expect_err("it holds an OSD").to_string();
        assert!(refused.contains("osd.4 of cluster 00000000000000000000000000000063"), "{refused}");
        mkfs(&config, true).expect("forced");
    }

    #[test]
    fn a_file_system_is_not_destroyed() {
        let dir = tempfile::tempdir().expect("a folder");
        let config = config(&dir);
        create_disk_file(&config.disk, 128 << 20).expect("created");
        let mut content = vec![0; 8192];
        content[0x438..0x43a].copy_from_slice(&[0x53, 0xef]);
        let file = std::fs::OpenOptions::new().write(true).open(&config.disk).expect("opened");
        std::os::unix::fs::FileExt::write_all_at(&file, &content, 0).expect("written");
        let refused = mkfs(&config, false).expect_err("it holds a file system");
        assert!(matches!(refused, OsdError::Occupied { .. }), "{refused}");
        assert_eq!(std::fs::read(&config.disk).expect("readable")[..8192], content);
    }

    #[test]
    fn signatures_at_the_end_are_refused_and_cleared_by_force() {
        use std::os::unix::fs::FileExt;
        // The store ends before the disk does, and the disk does not end at a multiple of 4096.
        const END: u64 = 128 << 20;
        const SIZE: u64 = END + 1536;
        let md = &[0xfc, 0x4e, 0x2b, 0xa9][..];
        let zfs = &0x00ba_b10c_u64.to_le_bytes()[..];
        for (at, mark, name) in [
            (SIZE - 512, &b"EFI PART"[..], "GPT"),
            (END - 8192, md, "RAID"),
            (END - 65536, md, "RAID"),
            (END - 3072, zfs, "ZFS"),
        ] {
            let dir = tempfile::tempdir().expect("a folder");
            let config = OsdDaemonConfig { capacity: Some(64 << 20), ..config(&dir) };
            create_disk_file(&config.disk, SIZE).expect("created");
            let file = std::fs::OpenOptions::new().read(true).write(true).open(&config.disk).expect("opened");
            file.write_all_at(mark, at).expect("written");
            let refused = mkfs(&config, false).expect_err(name).to_string();
            assert!(refused.contains(name), "{refused}");
            mkfs(&config, true).expect("forced");
            let mut left = [1; 8];
            file.read_exact_at(&mut left, at).expect("readable");
            assert_eq!((left, file.metadata().expect("there").len()), ([0; 8], SIZE), "{name}");
        }
    }

    #[test]
    fn what_would_be_refused_is_known_before_anything_is_written() {
        let dir = tempfile::tempdir().expect("a folder");
        let config = config(&dir);
        check_size(&config, 128 << 20).expect("large enough");
        assert!(matches!(check_size(&config, 16 << 20), Err(OsdError::Failed { .. })), "no store fits into 16 MiB");
        assert!(!config.disk.exists(), "a size is judged without a file");
        create_disk_file(&config.disk, 128 << 20).expect("created");
        check_disk(&config, false).expect("empty");
        let content = std::fs::read(&config.disk).expect("readable");
        assert!(content.iter().all(|byte| *byte == 0), "a check writes nothing");
        mkfs(&config, false).expect("formatted");
        assert!(matches!(check_disk(&config, false), Err(OsdError::Occupied { .. })));
        check_disk(&config, true).expect("forced");
        let small = OsdDaemonConfig { disk: dir.path().join("small"), ..config };
        create_disk_file(&small.disk, 16 << 20).expect("created");
        assert!(matches!(check_disk(&small, false), Err(OsdError::Failed { .. })));
    }

    #[test]
    fn a_disk_that_is_too_small_is_refused_by_its_size() {
        let dir = tempfile::tempdir().expect("a folder");
        let config = OsdDaemonConfig { capacity: Some(128 << 20), ..config(&dir) };
        create_disk_file(&config.disk, 64 << 20).expect("created");
        let refused = mkfs(&config, false).expect_err("too small");
        assert!(matches!(refused, OsdError::TooSmall { have: 67_108_864, need: 134_217_728, .. }), "{refused}");
    }
}
