//! What an import reads, and within which limits.

use super::{Reader, SourceError};
use crate::ImageFormat;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// An image is larger than its disk by its tables and padding: at most by an eighth and this.
const OVERHEAD_BYTES: u64 = 64 << 20;

pub enum Input {
    /// A file, a block device or a named pipe.
    Path(PathBuf),
    Stream {
        /// What messages call it. Its suffixes are compared with its contents.
        name: String,
        from: Reader,
        /// The bytes that must arrive if it is an uncompressed raw disk.
        length: Option<u64>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expect {
    /// Any image whose contents agree with its name.
    ByName,
    /// The bytes are the disk, whatever they look like.
    Verbatim,
    /// An image of this format, which may be compressed or in an archive.
    Format(ImageFormat),
    /// An OVA or a tar archive.
    Archive,
}

/// Whether the input may be an RBD diff, which only [`Expect::ByName`] detects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Diffs {
    Refused,
    Allowed,
    /// Anything else is refused after its first bytes.
    Required,
}

#[derive(Clone, Debug)]
pub struct Options {
    pub expect: Expect,
    pub diffs: Diffs,
    /// The size of the volume, where it does not follow from the image. It bounds what is unpacked.
    pub volume_bytes: Option<u64>,
    /// Whether the backing files and VMDK extents that a local image names are read.
    pub allows_backing: bool,
    /// Whether a name such as `disk.img.000` stands for all parts of a split image.
    pub joins_parts: bool,
    /// The file to take from an archive.
    pub member: Option<String>,
    /// The directory for temporary files.
    pub scratch: PathBuf,
    /// The largest window that compressed data may ask for; a power of two, up to 2 GiB.
    pub window_bytes_max: u64,
    pub watch: Arc<Watch>,
}

impl Options {
    /// The options for an image that is not trusted. The window is enough for the highest levels of xz and zstd.
    pub fn new(scratch: PathBuf) -> Options {
        Options {
            expect: Expect::ByName,
            diffs: Diffs::Refused,
            volume_bytes: None,
            allows_backing: false,
            joins_parts: true,
            member: None,
            scratch,
            window_bytes_max: 128 << 20,
            watch: Arc::default(),
        }
    }

    /// Fails if an image of so many bytes is too large to be one of a disk that fits the volume.
    pub(super) fn check_unpacked(&self, path: &Path, bytes: u64) -> Result<(), SourceError> {
        match self.volume_bytes {
            Some(limit) if bytes > limit.saturating_add(limit / 8 + OVERHEAD_BYTES) => {
                Err(SourceError::Long { path: path.to_owned(), limit })
            }
            _ => Ok(()),
        }
    }
}

/// Connects the thread that opens an image with the task that waits for it.
#[derive(Debug, Default)]
pub struct Watch {
    spooled: AtomicU64,
    is_cancelled: AtomicBool,
}

impl Watch {
    /// The bytes that have been read into temporary files so far.
    pub fn spooled(&self) -> u64 {
        self.spooled.load(Ordering::Relaxed)
    }

    pub(super) fn add(&self, bytes: u64) {
        self.spooled.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }

    pub(super) fn check(&self) -> Result<(), SourceError> {
        if self.is_cancelled.load(Ordering::Relaxed) { Err(SourceError::Cancelled) } else { Ok(()) }
    }
}

impl fmt::Debug for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Input::Path(path) => path.fmt(f),
            Input::Stream { name, .. } => name.fmt(f),
        }
    }
}
