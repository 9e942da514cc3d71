//! An OSD's disk or cache: a block device, a file or a part of one, opened exclusively and for direct I/O.
//! Knows what the device wants (alignment, flushes, discards); knows nothing of what is on it.

mod blocking;
mod discard;
pub(crate) mod range_lock;

use crate::error::OsdError;
use crate::parts::Table;
use crate::ring::{Descriptor, MAX_PIECES};
use ashlar_types::aligned_payload;
use bytes::Bytes;
use rustix::fs::{self, AtFlags, FileType, FlockOperation, Mode, OFlags, SeekFrom, StatxFlags};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a disk may seem to be in use by a process that has ended: the kernel ends what an io_uring has under way, and lets go of its
/// files, only after that. One disk that is slow to answer holds it up longest.
const IN_USE_PATIENCE: Duration = Duration::from_secs(2);
const IN_USE_PAUSE: Duration = Duration::from_millis(5);

/// The store aligns its buffers, offsets and lengths to this, whatever the size of the host's pages.
const ALIGN_MAX: usize = 4096;

const ZFS_SUPER_MAGIC: fs::FsWord = 0x2fc1_2fc1;

#[derive(Clone, Debug)]
pub(crate) struct Disk {
    pub path: PathBuf,
    pub file: Descriptor,
    /// The offset of the part in bytes, or 0 for a whole drive.
    pub start: u64,
    /// Bytes from `start`.
    pub size: u64,
    pub drive_size: u64,
    pub is_block_device: bool,
    /// Whether it is a file with holes, which takes space from its host as it fills. Only such a file gets holes punched into it, so
    /// a file that was preallocated stays so.
    pub is_sparse: bool,
    /// False where the file system refuses O_DIRECT.
    pub is_direct: bool,
    /// Whether it may lose writes that were not flushed. Otherwise it gets no flushes, and every write asks for FUA instead. The kernel
    /// drops that flag for free while the device is write-through, and honours it as soon as the cache is turned on.
    pub has_volatile_cache: bool,
    /// Whether it is a block device that the kernel calls rotational.
    pub is_rotational: bool,
    /// What addresses in memory must be multiples of.
    memory_align: usize,
    /// What the length of each piece must be a multiple of.
    piece_align: usize,
}

impl Disk {
    /// Opens and locks a whole drive for reading and writing.
    pub(crate) fn open(path: &Path) -> Result<Disk, OsdError> {
        Disk::open_locking(path, Table::read(path).map(|_| (0, 0)))
    }

    /// Opens a divided drive, and locks only this range of it.
    pub(crate) fn open_range(path: &Path, start: u64, size: u64) -> Result<Disk, OsdError> {
        let drive = Disk::open_locking(path, Some((start, size)))?;
        if drive.size < start + size {
            let reason = format!("has only {} bytes, but one of its parts ends at {}", drive.size, start + size);
            return Err(OsdError::Failed { disk: drive.path, reason });
        }
        Ok(Disk { start, size, ..drive })
    }

    /// Keeps other users from reading a file that stands in for a drive.
    pub(crate) fn make_private(&self) {
        if let Err(error) = ashlar_trust::make_private(&self.path) {
            tracing::warn!(disk = %self.path.display(), %error, "other users have access to the file; give it mode 600");
        }
    }

    /// The offset on the drive of `len` bytes at `at`, unless they end beyond this part.
    pub(crate) fn offset(&self, at: u64, len: u64) -> Option<u64> {
        (at.checked_add(len)? <= self.size).then(|| self.start + at)
    }

    fn open_locking(path: &Path, range: Option<(u64, u64)>) -> Result<Disk, OsdError> {
        let failed = |action, source: Errno| OsdError::Disk { disk: path.to_owned(), action, source: source.into() };
        let status = fs::stat(path).map_err(|e| failed("found", e))?;
        let is_block_device = match FileType::from_raw_mode(status.st_mode) {
            FileType::BlockDevice => true,
            FileType::RegularFile => false,
            _ => return Err(OsdError::NotADisk { disk: path.to_owned() }),
        };
        check_not_zoned(path)?;
        let (file, is_direct) = open_patiently(path, is_block_device, range).map_err(|e| match e {
            Errno::BUSY | Errno::WOULDBLOCK => OsdError::InUse { disk: path.to_owned() },
            Errno::ROFS | Errno::ACCESS | Errno::PERM if fs::access(path, fs::Access::READ_OK).is_ok() => {
                OsdError::ReadOnly { disk: path.to_owned() }
            }
            e => failed("opened", e),
        })?;
        let size = fs::seek(&file, SeekFrom::End(0)).map_err(|e| failed("measured", e))?;
        let (memory_align, piece_align) = if is_direct { direct_alignment(&file, is_block_device) } else { (1, 1) };
        check_alignment(path, memory_align.max(piece_align))?;
        if !is_direct {
            tracing::warn!(disk = %path.display(), "the file system does not support direct I/O; using the page cache");
        }
        let sysfs = sysfs_directory(&status);
        let has_volatile_cache = !(is_block_device && is_direct && is_write_through(&sysfs));
        let is_rotational = is_block_device && queue_setting(&sysfs, "rotational").is_some_and(|it| it == "1");
        if !has_volatile_cache {
            // The store will not flush what it finds at mount.
            fs::fdatasync(&file).map_err(|e| failed("flushed", e))?;
        }
        let is_sparse = !is_block_device && u64::try_from(status.st_blocks).unwrap_or(0) * 512 < size;
        let (path, file) = (path.to_owned(), Arc::new(file));
        Ok(Disk {
            path,
            file,
            start: 0,
            size,
            drive_size: size,
            is_block_device,
            is_sparse,
            is_direct,
            has_volatile_cache,
            is_rotational,
            memory_align,
            piece_align,
        })
    }

    /// Reads up to `len` bytes that end where the disk ends.
    pub(crate) fn read_end(&self, len: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; len.min(self.size) as usize];
        self.buffered(|file| file.read_exact_at(&mut bytes, self.size.saturating_sub(len)))?;
        Ok(bytes)
    }

    /// Durably zeroes up to `len` bytes that end where the disk ends.
    pub(crate) fn zero_end(&self, len: u64) -> io::Result<()> {
        let zeroes = vec![0; len.min(self.size) as usize];
        self.buffered(|file| file.write_all_at(&zeroes, self.size.saturating_sub(len)).and_then(|()| file.sync_data()))
    }

    /// Does I/O through the page cache, because a disk may end at an offset that direct I/O cannot address. Not for a disk in service.
    fn buffered(&self, work: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
        let file = File::from(self.file.try_clone()?);
        let flags = fs::fcntl_getfl(&file)?;
        fs::fcntl_setfl(&file, flags - OFlags::DIRECT)?;
        let result = work(&file);
        fs::fcntl_setfl(&file, flags)?;
        result
    }

    /// The same data in pieces that the disk takes as they are, and how many bytes had to be copied for that.
    pub(crate) fn aligned(&self, pieces: Vec<Bytes>) -> (Vec<Bytes>, usize) {
        let fits = |piece: &Bytes| {
            (piece.as_ptr() as usize).is_multiple_of(self.memory_align) && piece.len().is_multiple_of(self.piece_align)
        };
        if pieces.len() <= MAX_PIECES && pieces.iter().all(fits) {
            return (pieces, 0);
        }
        let mut out: Vec<Bytes> = Vec::with_capacity(pieces.len());
        let mut copied = 0;
        let lengths_fit = pieces.iter().all(|p| p.len().is_multiple_of(self.piece_align));
        if pieces.len() > MAX_PIECES || !lengths_fit {
            out.push(copy(&pieces));
            copied = out[0].len();
        } else {
            for piece in pieces {
                if fits(&piece) {
                    out.push(piece);
                } else {
                    copied += piece.len();
                    out.push(copy(&[piece]));
                }
            }
        }
        (out, copied)
    }

    /// The error for people, with its place.
    pub(crate) fn describe(&self, action: &str, error: &io::Error) -> String {
        format!("disk {}: {action}: {error}", self.path.display())
    }
}

/// Opens and locks, waiting for who is about to let go ([`IN_USE_PATIENCE`]); whether it is for direct I/O.
fn open_patiently(path: &Path, is_block_device: bool, range: Option<(u64, u64)>) -> Result<(OwnedFd, bool), Errno> {
    let until = Instant::now() + IN_USE_PATIENCE;
    loop {
        match open_and_lock(path, is_block_device, range) {
            Err(Errno::BUSY | Errno::WOULDBLOCK) if Instant::now() < until => std::thread::sleep(IN_USE_PAUSE),
            result => return result,
        }
    }
}

fn open_and_lock(path: &Path, is_block_device: bool, range: Option<(u64, u64)>) -> Result<(OwnedFd, bool), Errno> {
    // On a block device, O_EXCL is refused while it is mounted or part of something. Parts cannot share it.
    let mut flags = OFlags::RDWR | OFlags::CLOEXEC;
    flags.set(OFlags::EXCL, is_block_device && range.is_none_or(|(at, _)| at == 0));
    let (file, is_direct) = match fs::open(path, flags | OFlags::DIRECT, Mode::empty()) {
        Err(Errno::INVAL) => (fs::open(path, flags, Mode::empty())?, false),
        opened => (opened?, true),
    };
    // O_EXCL is the lock of a block device. While one has a `flock`, udev ignores it, and so loses its links and its owner.
    match range {
        Some((at, len)) => range_lock::lock(&file, at, len, true)?,
        None if is_block_device => {}
        None => fs::flock(&file, FlockOperation::NonBlockingLockExclusive)?,
    }
    Ok((file, is_direct))
}

fn copy(pieces: &[Bytes]) -> Bytes {
    let mut buffer = aligned_payload(pieces.iter().map(Bytes::len).sum());
    pieces.iter().for_each(|p| buffer.extend_from_slice(p));
    buffer.freeze()
}

/// What the kernel asks of memory addresses and of lengths for direct I/O.
fn direct_alignment(file: impl std::os::fd::AsFd, is_block_device: bool) -> (usize, usize) {
    let asked = StatxFlags::DIOALIGN;
    match fs::statx(&file, "", AtFlags::EMPTY_PATH, asked) {
        Ok(s) if s.stx_mask & asked.bits() != 0 && s.stx_dio_mem_align > 0 && s.stx_dio_offset_align > 0 => {
            // ZFS reports its record size, but accepts any multiple of a page.
            let is_zfs = !is_block_device && fs::fstatfs(&file).is_ok_and(|it| it.f_type == ZFS_SUPER_MAGIC);
            let piece = if is_zfs { rustix::param::page_size() } else { s.stx_dio_offset_align as usize };
            (s.stx_dio_mem_align as usize, piece)
        }
        _ if is_block_device => (ALIGN_MAX, ALIGN_MAX.max(fs::ioctl_blksszget(&file).unwrap_or(0) as usize)),
        _ => (ALIGN_MAX, ALIGN_MAX),
    }
}

/// Otherwise the disk would fail requests with "invalid argument", as if it were broken.
fn check_alignment(path: &Path, needed: usize) -> Result<(), OsdError> {
    if needed > ALIGN_MAX {
        return Err(OsdError::Alignment { disk: path.to_owned(), needed });
    }
    Ok(())
}

/// Refuses a host-managed zoned device, which fails every write that is not at the write pointer of its zone. A
/// host-aware device accepts writes anywhere.
pub fn check_not_zoned(path: &Path) -> Result<(), OsdError> {
    let device = fs::stat(path).ok().filter(|status| FileType::from_raw_mode(status.st_mode) == FileType::BlockDevice);
    if device.is_some_and(|status| is_host_managed(&sysfs_directory(&status))) {
        return Err(OsdError::Zoned { disk: path.to_owned() });
    }
    Ok(())
}

fn sysfs_directory(device: &fs::Stat) -> PathBuf {
    format!("/sys/dev/block/{}:{}", fs::major(device.st_rdev), fs::minor(device.st_rdev)).into()
}

fn is_host_managed(base: &Path) -> bool {
    queue_setting(base, "zoned").is_some_and(|model| model == "host-managed")
}

/// Whether the block device with this sysfs directory is known to have no volatile cache. The kernel sends such a device no flushes.
fn is_write_through(base: &Path) -> bool {
    queue_setting(base, "write_cache").is_some_and(|setting| setting == "write through")
}

fn queue_setting(base: &Path, name: &str) -> Option<String> {
    // A partition has no queue of its own.
    let text = ["queue", "../queue"].iter().find_map(|queue| std::fs::read_to_string(base.join(queue).join(name)).ok());
    text.map(|text| text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk_file(bytes: u64) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().expect("a file");
        file.as_file().set_len(bytes).expect("sparse");
        file
    }

    #[test]
    fn a_file_is_measured_and_locked() {
        let file = disk_file(1 << 20);
        let disk = Disk::open(file.path()).expect("opened");
        assert_eq!((disk.size, disk.has_volatile_cache, disk.is_block_device), (1 << 20, true, false));
        assert!(matches!(Disk::open(file.path()), Err(OsdError::InUse { .. })));
        drop(disk);
        assert!(Disk::open(file.path()).is_ok());
    }

    #[test]
    fn only_a_device_that_says_so_is_write_through_and_its_partitions_too() {
        let device = tempfile::tempdir().expect("a directory");
        let (queue, partition) = (device.path().join("queue"), device.path().join("part1"));
        std::fs::create_dir(&queue).and_then(|()| std::fs::create_dir(&partition)).expect("created");
        assert!(!is_write_through(device.path()));
        for (setting, expected) in [("write back\n", false), ("", false), ("write through\n", true)] {
            std::fs::write(queue.join("write_cache"), setting).expect("written");
            assert_eq!([device.path(), &partition].map(is_write_through), [expected; 2], "{setting}");
        }
    }

    #[test]
    fn only_a_host_managed_device_needs_sequential_writes() {
        let device = tempfile::tempdir().expect("a directory");
        std::fs::create_dir(device.path().join("queue")).expect("created");
        for (model, expected) in [("none\n", false), ("host-aware\n", false), ("host-managed\n", true)] {
            std::fs::write(device.path().join("queue/zoned"), model).expect("written");
            assert_eq!(is_host_managed(device.path()), expected, "{model}");
        }
    }

    #[test]
    fn an_alignment_above_that_of_the_store_is_refused() {
        let path = Path::new("/dev/sdx");
        assert!([1, 512, 4096].into_iter().all(|needed| check_alignment(path, needed).is_ok()));
        let refusal = check_alignment(path, 8192).expect_err("too coarse").to_string();
        assert!(refusal.starts_with("disk /dev/sdx: needs direct I/O in units of 8192 bytes"), "{refusal}");
    }

    #[test]
    fn what_is_no_disk_is_refused() {
        assert!(matches!(Disk::open(Path::new("/")), Err(OsdError::NotADisk { .. })));
        assert!(matches!(Disk::open(Path::new("/dev/null")), Err(OsdError::NotADisk { .. })));
        let missing = Disk::open(Path::new("/nonexistent/disk")).expect_err("missing");
        assert!(missing.to_string().contains("/nonexistent/disk: cannot be found"), "{missing}");
    }

    #[test]
    fn pieces_that_the_disk_does_not_take_are_copied_and_no_others() {
        let file = disk_file(1 << 20);
        let disk = Disk { memory_align: 512, piece_align: 512, ..Disk::open(file.path()).expect("opened") };
        let good = copy(&[Bytes::from(vec![1; 4096])]);
        let bad = copy(&[Bytes::from(vec![2; 4608])]).slice(8..4104);
        let (pieces, copied) = disk.aligned(vec![good.clone(), bad.clone()]);
        assert_eq!((pieces.len(), copied), (2, 4096));
        assert_eq!(pieces[0].as_ptr(), good.as_ptr());
        assert_eq!(pieces.concat(), [good.clone(), bad].concat());

        let short = good.slice(..100);
        let (pieces, copied) = disk.aligned(vec![good.clone(), short.clone(), good.clone()]);
        assert_eq!((pieces.len(), copied), (1, 8292));
        assert_eq!(pieces.concat(), [good.clone(), short, good].concat());

        let many: Vec<Bytes> = (0..MAX_PIECES + 1).map(|_| pieces[0].slice(..512)).collect();
        assert_eq!(disk.aligned(many).0.len(), 1);
    }
}
