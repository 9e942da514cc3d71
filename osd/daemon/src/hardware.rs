//! Finds the physical drives behind an OSD's disk and cache, in sysfs and udev's database.

use crate::smart;
use ashlar_types::hardware::{DRIVES_MAX, DriveKind, Hardware};
use std::collections::BTreeMap;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

const ID_BYTES_MAX: usize = 255;

/// The kind of each drive, by its id.
type Found = BTreeMap<String, Option<DriveKind>>;

pub(crate) fn probe(disk: &Path, cache: Option<&Path>) -> Hardware {
    let (disk, cache) = (behind(disk), cache.map(behind).unwrap_or_default());
    let slowest = disk.values().copied().min().flatten();
    Hardware::new(slowest, disk.into_keys().take(DRIVES_MAX), cache.into_keys().take(DRIVES_MAX))
}

fn behind(path: &Path) -> Found {
    let metadata = path.metadata().ok();
    if let Some(device) = metadata.as_ref().filter(|it| it.file_type().is_block_device()).map(MetadataExt::rdev) {
        let link = format!("/sys/dev/block/{}:{}", rustix::fs::major(device), rustix::fs::minor(device));
        return drives(Path::new("/"), Path::new(&link));
    }
    // The number of a file system can change at a reboot. The inode tells apart equal paths in different containers.
    let (path, inode) = (resolve(path), metadata.map_or(0, |it| it.ino()));
    [(printable(&format!("{}:{inode}", path.display())), None)].into()
}

/// Follows partitions, device-mapper and software RAID down to physical drives. `device` is a directory in sysfs.
fn drives(root: &Path, device: &Path) -> Found {
    let mut device = resolve(device);
    if device.join("partition").exists() {
        device.pop();
    }
    let lower: Found = entries(&device.join("slaves")).flat_map(|lower| drives(root, &lower)).collect();
    if lower.is_empty() { [(printable(&id(root, &device)), kind(&device))].into() } else { lower }
}

fn id(root: &Path, drive: &Path) -> String {
    // The WWID of an NVMe device names only its namespace. `device` is its controller or, with native multipath, its
    // subsystem. The kernel keeps their NQN unique, and makes one up for a drive that has none.
    if let Some(subsystem) = read(&drive.join("device/subsysnqn")) {
        return subsystem;
    }
    let record = read(&udev_record(root, drive)).unwrap_or_default();
    let port = record.lines().find_map(|line| line.strip_prefix("E:ID_PATH=")).unwrap_or(kernel_name(drive));
    let Some(own) = serial(root, drive) else { return port.to_owned() };
    // Cheap enclosures give all their disks one id.
    let is_ambiguous = entries(&root.join("sys/block"))
        .any(|other| kernel_name(&other) != kernel_name(drive) && serial(root, &other).as_ref() == Some(&own));
    if is_ambiguous { format!("{own}@{port}") } else { own }
}

/// The WWID, or else the serial number.
fn serial(root: &Path, drive: &Path) -> Option<String> {
    let wwid = ["wwid", "device/wwid"].iter().find_map(|file| read(&drive.join(file)));
    wwid.or_else(|| smart::serials(drive, &udev_record(root, drive)).pop_first())
}

/// A virtual device, such as a loop device, has no kind.
fn kind(drive: &Path) -> Option<DriveKind> {
    let rotational = read(&drive.join("queue/rotational")).filter(|_| drive.join("device").exists())?;
    Some(match rotational.as_str() {
        "1" => DriveKind::Hdd,
        _ if kernel_name(drive).starts_with("nvme") => DriveKind::Nvme,
        _ => DriveKind::Ssd,
    })
}

/// Makes an id acceptable to the metadata service. A long one keeps its end, where ids differ.
fn printable(id: &str) -> String {
    let words: Vec<&str> = id.split(|c: char| !c.is_ascii_graphic()).filter(|word| !word.is_empty()).collect();
    let id = if words.is_empty() { id.escape_unicode().to_string() } else { words.join("_") };
    id[id.len().saturating_sub(ID_BYTES_MAX)..].to_owned()
}

fn udev_record(root: &Path, drive: &Path) -> PathBuf {
    root.join(format!("run/udev/data/b{}", read(&drive.join("dev")).unwrap_or_default()))
}

fn kernel_name(device: &Path) -> &str {
    device.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

fn resolve(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> {
    std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn read(file: &Path) -> Option<String> {
    Some(std::fs::read_to_string(file).ok()?.trim().to_owned()).filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;
    use std::{fs, io};

    #[test]
    fn devices_lead_to_whole_drives_with_distinct_ids() -> io::Result<()> {
        let root = tempfile::tempdir()?;
        let block = root.path().join("sys/block");
        for (file, text) in [
            ("sda/device/wwid", "t10.ATA   Disk 1\n"),
            ("sda/queue/rotational", "1"),
            ("sda/sda2/partition", "2"),
            ("nvme0n1/wwid", "eui.7"),
            ("nvme0n1/device/subsysnqn", "nqn.7"),
            ("nvme0n1/queue/rotational", "0"),
            ("sdb/device/wwid", "bridge"),
            ("sdb/queue/rotational", "0"),
            ("sdb/dev", "8:16"),
            ("../../run/udev/data/b8:16", "E:ID_PATH=usb-1"),
            ("sdc/device/wwid", "bridge"),
            ("loop3/queue/rotational", "1"),
        ] {
            fs::create_dir_all(block.join(file).with_file_name(""))?;
            fs::write(block.join(file), text)?;
        }
        fs::create_dir_all(block.join("dm-0/slaves"))?;
        symlink("../../sda/sda2", block.join("dm-0/slaves/sda2"))?;
        symlink("../../nvme0n1", block.join("dm-0/slaves/nvme0n1"))?;
        let found = |name: &str| Vec::from_iter(drives(root.path(), &block.join(name)));
        assert_eq!(
            found("dm-0"),
            [("nqn.7".into(), Some(DriveKind::Nvme)), ("t10.ATA_Disk_1".into(), Some(DriveKind::Hdd))]
        );
        assert_eq!(found("sdb"), [("bridge@usb-1".into(), Some(DriveKind::Ssd))]);
        assert_eq!(found("sdc"), [("bridge@sdc".into(), None)]);
        assert_eq!(found("loop3"), [("loop3".into(), None)]);
        Ok(())
    }

    #[test]
    fn namespaces_partitions_and_logical_volumes_have_the_id_of_their_physical_drive() -> io::Result<()> {
        let root = tempfile::tempdir()?;
        let sys = root.path().join("sys");
        // Drive a has its namespaces below its controller, and drive b below its subsystem, as with native multipath.
        for (file, text) in [
            ("devices/nvme0/subsysnqn", "nqn.2014.08.org.nvmexpress:a   Model\n"),
            ("devices/nvme0/serial", "same"),
            ("devices/nvme0/nvme0n1/wwid", "eui.1"),
            ("devices/nvme0/nvme0n2/wwid", "eui.2"),
            ("devices/nvme0/nvme0n2/nvme0n2p1/partition", "1"),
            ("devices/nvme-subsys1/subsysnqn", "nqn.b\n"),
            ("devices/nvme-subsys1/serial", "same"),
            ("devices/nvme-subsys1/nvme1n1/wwid", "eui.3"),
            ("devices/nvme-subsys1/nvme1n2/wwid", "eui.4"),
            ("devices/target0/wwid", "naa.5"),
            ("devices/target0/sda/sda1/partition", "1"),
            ("devices/target0/sda/sda2/partition", "2"),
        ] {
            fs::create_dir_all(sys.join(file).with_file_name(""))?;
            fs::write(sys.join(file), text)?;
        }
        let block = sys.join("block");
        fs::create_dir(&block)?;
        for disk in ["nvme0/nvme0n1", "nvme0/nvme0n2", "nvme-subsys1/nvme1n1", "nvme-subsys1/nvme1n2", "target0/sda"] {
            let disk = sys.join("devices").join(disk);
            symlink("..", disk.join("device"))?;
            symlink(&disk, block.join(kernel_name(&disk)))?;
        }
        for (upper, lower) in [
            ("dm-0", "sda/sda1"),
            ("dm-1", "sda/sda1"),
            ("dm-1", "sda/sda2"),
            ("dm-2", "dm-1"),
            ("dm-3", "nvme0n1"),
            ("dm-3", "nvme0n2/nvme0n2p1"),
        ] {
            let (slaves, lower) = (block.join(upper).join("slaves"), block.join(lower));
            fs::create_dir_all(&slaves)?;
            symlink(&lower, slaves.join(kernel_name(&lower)))?;
        }
        for (drive, devices) in [
            ("nqn.2014.08.org.nvmexpress:a_Model", &["nvme0n1", "nvme0n2", "nvme0n2/nvme0n2p1", "dm-3"][..]),
            ("nqn.b", &["nvme1n1", "nvme1n2"]),
            ("naa.5", &["sda", "sda/sda1", "sda/sda2", "dm-0", "dm-1", "dm-2"]),
        ] {
            for device in devices {
                assert_eq!(Vec::from_iter(drives(root.path(), &block.join(device)).into_keys()), [drive], "{device}");
            }
        }
        Ok(())
    }

    #[test]
    fn each_file_is_a_drive_without_a_kind() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let [a, b, link] = ["a", &"b".repeat(250), "link"].map(|name| directory.path().join(name));
        fs::write(&a, "")?;
        fs::write(&b, "")?;
        symlink(&b, &link)?;
        let hybrid = probe(&a, Some(&link));
        assert_eq!((hybrid.kind, hybrid.drives().count()), (None, 2));
        assert_eq!(hybrid.cache, probe(&b, None).disk);
        assert!(hybrid.drives().all(|id| id.len() <= ID_BYTES_MAX));
        Ok(())
    }
}
