//! The disks under a measured cluster, and one more of the same kind for measuring it raw.

use crate::error::BenchError;
use crate::measure::RAW_UNUSED;
use crate::sandbox::Sandbox;
use crate::{accounting, progress};
use ashlar_powerloss::PowerLossFs;
use clap::ValueEnum;
use rustix::fs::{FallocateFlags, SeekFrom, seek};
use std::fs::File;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use vm_memory::{Bytes, FileOffset, MmapRegion, VolatileMemory};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Medium {
    /// Loop devices over files in RAM where that is allowed, so that the device isn't the limit; else the files themselves.
    Ram,
    /// Files on the host's disk.
    File,
}

#[derive(Clone, Debug)]
pub struct Disk {
    pub path: PathBuf,
    /// `loop3`.
    pub loop_name: Option<String>,
}

/// Whether a device needs flushes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteCache {
    On,
    Off,
}

impl Disk {
    /// Creates a file, and a loop device over it.
    fn over(sandbox: &Sandbox, file: &Path, bytes: u64, cache: WriteCache) -> Result<Disk, BenchError> {
        File::create_new(file).and_then(|file| file.set_len(bytes)).map_err(BenchError::file("create", file))?;
        let (device, partition) = match cache {
            WriteCache::On => (sandbox.loop_device(file)?, ""),
            WriteCache::Off => (sandbox.write_through_device(file, bytes)?, "p1"),
        };
        let loop_name = device.file_name().map(|name| name.to_string_lossy().into_owned());
        Ok(Disk { path: format!("{}{partition}", device.display()).into(), loop_name })
    }
}

#[derive(Debug)]
pub struct Disks {
    /// For the header of a table.
    pub description: String,
    pub osds: Vec<Disk>,
    pub raw: Disk,
    /// Where the cluster's folder comes: beside the disks.
    pub folder: PathBuf,
}

pub const RAM: &str = "/dev/shm";

impl Disks {
    pub fn make(
        sandbox: &Sandbox,
        medium: Medium,
        file_parent: &Path,
        osds: usize,
        osd_bytes: u64,
        raw_bytes: u64,
    ) -> Result<Disks, BenchError> {
        let parent = if medium == Medium::Ram { Path::new(RAM) } else { file_parent };
        let folder = sandbox.folder(parent)?;
        let with_loops = medium == Medium::Ram && rustix::process::geteuid().is_root();
        let make = |name: String, bytes: u64| -> Result<Disk, BenchError> {
            let path = folder.join(name);
            let file = File::create_new(&path).map_err(BenchError::file("make", &path))?;
            file.set_len(bytes).map_err(BenchError::file("size", &path))?;
            if medium == Medium::File {
                rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, bytes)
                    .map_err(|errno| BenchError::file("reserve", &path)(errno.into()))?;
            }
            if !with_loops {
                return Ok(Disk { path, loop_name: None });
            }
            let device = sandbox.loop_device(&path)?;
            let loop_name = device.file_name().map(|name| name.to_string_lossy().into_owned());
            Ok(Disk { path: device, loop_name })
        };
        let raw = make("raw".to_owned(), raw_bytes)?;
        let osds = (1..=osds).map(|n| make(disk_name(n), osd_bytes)).collect::<Result<_, _>>()?;
        let description = match (medium, with_loops) {
            (Medium::Ram, true) => "loop devices (direct I/O) over files in RAM",
            (Medium::Ram, false) => "files in RAM",
            (Medium::File, _) => "files on the disk",
        };
        Ok(Disks { description: description.to_owned(), osds, raw, folder })
    }

    /// Disks in RAM that need no flushes, like SSDs with power-loss protection. Needs root.
    ///
    /// Each is a partition, because an OSD flushes a whole loop device whatever cache that reports.
    pub fn write_through(sandbox: &Sandbox, osds: usize, bytes: u64) -> Result<Disks, BenchError> {
        let mut disks = Disks::make(sandbox, Medium::Ram, Path::new(RAM), 0, 0, RAW_UNUSED)?;
        for osd in 1..=osds {
            disks.osds.push(Disk::over(sandbox, &disks.folder.join(disk_name(osd)), bytes, WriteCache::Off)?);
        }
        Ok(Disks { description: "write-through loop devices over RAM".to_owned(), ..disks })
    }

    /// Loop devices over files of `fs`, which are as slow as [`PowerLossFs::rotate`] makes them. Needs root.
    pub fn rotating(
        sandbox: &Sandbox,
        fs: &PowerLossFs,
        osds: usize,
        bytes: u64,
        cache: WriteCache,
    ) -> Result<Disks, BenchError> {
        let mut disks = Disks::make(sandbox, Medium::Ram, Path::new(RAM), 0, 0, RAW_UNUSED)?;
        let mount = sandbox.mount(fs, &disks.folder)?;
        for osd in 1..=osds {
            let disk = Disk::over(sandbox, &mount.join(disk_name(osd)), bytes, cache)?;
            // The kernel resets this at the device's next attachment.
            let setting = format!("/sys/block/{}/queue/rotational", disk.loop_name.as_deref().unwrap_or_default());
            std::fs::write(&setting, "1").map_err(BenchError::file("write", setting))?;
            disks.osds.push(disk);
        }
        Ok(Disks { description: "loop devices over the HDD model".to_owned(), ..disks })
    }

    /// Allocates memory for the disks as [`Disks::prefill`] does, but writes nothing, so OSDs may be running.
    pub fn fill_holes(&self) -> Result<(), BenchError> {
        std::thread::scope(|scope| {
            let paths = (1..=self.osds.len()).map(|osd| self.folder.join(disk_name(osd)));
            let fill = |path: PathBuf| scope.spawn(|| fill_holes(&path).map_err(BenchError::file("allocate", path)));
            let threads: Vec<_> = paths.map(fill).collect();
            threads.into_iter().try_for_each(|thread| thread.join().expect("the thread does not panic"))
        })
    }

    /// Writes the files in RAM of OSDs that are stopped with what they hold, as the raw device is before it is measured. Otherwise each first write to a place makes the kernel, and the host
    /// of a virtual machine, find and zero a page, which no disk does. Where memory is short it is only their beginnings, which stores use first.
    pub fn prefill(&self) -> Result<(), BenchError> {
        let room = rustix::fs::statvfs(&self.folder)
            .map_err(|errno| BenchError::file("look at", &self.folder)(errno.into()))?;
        let free = (room.f_bavail * room.f_frsize).min(accounting::available_memory().unwrap_or(0));
        let mib_max = (free / 3 * 2 / self.osds.len().max(1) as u64) >> 20;
        let mut piece = vec![0; 1 << 20];
        progress::say("writing the disks once");
        for name in (1..=self.osds.len()).map(disk_name) {
            let path = self.folder.join(&name);
            let mut fill = || {
                let file = File::options().read(true).write(true).open(&path)?;
                let mib = mib_max.min(file.metadata()?.len() >> 20);
                for at in (0..mib).map(|nth| nth << 20) {
                    file.read_exact_at(&mut piece, at)?;
                    file.write_all_at(&piece, at)?;
                }
                Ok(mib)
            };
            println!("{name}: {} MiB are written before", fill().map_err(BenchError::file("write", &path))?);
        }
        Ok(())
    }
}

/// tmpfs allocates and zeroes a missing page when it is read through a shared mapping.
fn fill_holes(path: &Path) -> std::io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let metadata = file.metadata()?;
    let len = metadata.len();
    if metadata.blocks() * 512 >= len {
        return Ok(());
    }
    let mapping = MmapRegion::<()>::from_file(FileOffset::new(file.try_clone()?, 0), len as usize);
    let mapping = mapping.map_err(std::io::Error::other)?;
    let mut end = 0;
    while end < len {
        let start = seek(&file, SeekFrom::Hole(end))?;
        end = seek(&file, SeekFrom::Data(start)).unwrap_or(len);
        if start < end {
            // A full file system is an error here, but SIGBUS in the mapping.
            rustix::fs::fallocate(&file, FallocateFlags::empty(), start, end - start)?;
        }
        for page in (start..end).step_by(rustix::param::page_size()) {
            mapping.as_volatile_slice().read_obj::<u8>(page as usize).map_err(std::io::Error::other)?;
        }
    }
    Ok(())
}

fn disk_name(osd: usize) -> String {
    format!("disk.{osd}")
}

/// What a loop device has done since it was set up.
#[derive(Clone, Copy, Debug, Default)]
pub struct DeviceCounts {
    /// Read requests, before the kernel merges them.
    pub reads: u64,
    pub written_bytes: u64,
    pub flushes: u64,
}

impl DeviceCounts {
    /// From `/sys/block/NAME/stat` (Documentation/block/stat.rst): fields 1 and 2 are completed and merged reads,
    /// field 7 sectors written, field 16 flushes.
    pub fn of(loop_name: &str) -> Option<DeviceCounts> {
        DeviceCounts::parse(&std::fs::read_to_string(format!("/sys/block/{loop_name}/stat")).ok()?)
    }

    fn parse(text: &str) -> Option<DeviceCounts> {
        let fields: Vec<u64> = text.split_whitespace().map_while(|field| field.parse().ok()).collect();
        Some(DeviceCounts {
            reads: fields.first()? + fields.get(1)?,
            written_bytes: fields.get(6)? * 512,
            flushes: fields.get(15).copied().unwrap_or(0),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filling_holes_allocates_every_page_and_keeps_the_data() {
        let file = tempfile::NamedTempFile::new_in(RAM).expect("a file in RAM");
        file.as_file().set_len(1 << 20).expect("sparse");
        file.as_file().write_all_at(b"data", 1 << 19).expect("writable");
        let before = std::fs::read(file.path()).expect("readable");
        fill_holes(file.path()).expect("enough memory");
        assert_eq!(seek(file.as_file(), SeekFrom::Hole(0)), Ok(1 << 20));
        assert!(std::fs::read(file.path()).expect("readable") == before);
    }

    #[test]
    fn sectors_and_flushes_are_found_in_stat() {
        let counts = DeviceCounts::parse("1 2 3 4 5 6 16 8 9 10 11 12 13 14 15 77 17\n").expect("17 fields");
        assert_eq!((counts.reads, counts.written_bytes, counts.flushes), (3, 8192, 77));
        assert!(DeviceCounts::parse("1 2").is_none());
    }
}
