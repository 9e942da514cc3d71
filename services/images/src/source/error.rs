//! Why an image cannot be imported.

use crate::{ImageFormat, Layer};
use std::io;
use std::path::{Path, PathBuf};

const VERBATIM: &str = "--format raw imports the bytes as they are";

/// `path` is what the user calls the image: a file, a URL or "standard input".
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{} is empty", path.display())]
    Empty { path: PathBuf },
    #[error("{} is not a file, a block device or a pipe", path.display())]
    NoFile { path: PathBuf },
    #[error("{} holds {found}, which cannot be imported; unpack or convert it if it has a disk in it, or {VERBATIM}", path.display())]
    Foreign { path: PathBuf, found: Layer },
    #[error("{} holds {found}, but its name says {claimed}; rename it or name its format with --format ({VERBATIM})", path.display())]
    Misnamed { path: PathBuf, found: Layer, claimed: Layer },
    #[error("{} holds {found}, but its format is given as {given}", path.display())]
    WrongFormat { path: PathBuf, found: Layer, given: Layer },
    #[error("{} ends like {found}; name its format with --format ({VERBATIM})", path.display())]
    Footer { path: PathBuf, found: Layer },
    #[error("{} has too many layers of compression and archives", path.display())]
    Nested { path: PathBuf },
    #[error("{} is an archive {problem}; --member NAME chooses a file in it, and {VERBATIM}", path.display())]
    Archive { path: PathBuf, problem: String },
    #[error("{} is not an OVA or tar archive, so --member does not apply", path.display())]
    NoArchive { path: PathBuf },
    #[error("{} is not an RBD diff", path.display())]
    NoDiff { path: PathBuf },
    #[error("{} is part of a split image: {problem} (--no-join imports this file alone)", path.display())]
    Split { path: PathBuf, problem: String },
    #[error("{} is truncated: {detail}", path.display())]
    Truncated { path: PathBuf, detail: String },
    #[error("{} is damaged: {detail}", path.display())]
    Damaged { path: PathBuf, detail: String },
    #[error("{} is not supported: {detail}", path.display())]
    Unsupported { path: PathBuf, detail: String },
    #[error(
        "{} depends on the backing file {backing}; for a local file that you trust, --allow-backing reads the whole \
         chain",
        path.display()
    )]
    Backing { path: PathBuf, backing: String },
    #[error(
        "{} is a VMDK descriptor, whose data is in other files; for an uncompressed local file that you trust, --allow-backing reads them",
        path.display()
    )]
    Extents { path: PathBuf },
    #[error("{} uses an external data file; convert it to a single file first with `qemu-img convert`", path.display())]
    External { path: PathBuf },
    #[error("{} is encrypted; decrypt it first with `qemu-img convert`", path.display())]
    Encrypted { path: PathBuf },
    #[error("{} is truncated: it ended after {got} of {wanted} bytes; without --size, any length is accepted", path.display())]
    Short { path: PathBuf, wanted: u64, got: u64 },
    #[error("{} holds more than the {limit} bytes of the volume (--size)", path.display())]
    Long { path: PathBuf, limit: u64 },
    #[error("{} has a size of {size}; --size is {wanted}, which would truncate it", path.display())]
    TooSmall { path: PathBuf, size: String, wanted: String },
    #[error("cannot write a temporary file in {}", directory.display())]
    Scratch { directory: PathBuf, source: io::Error },
    #[error("this {format} image needs qemu-img and prlimit (Debian: qemu-utils and util-linux), which cannot be run")]
    NoQemu { format: ImageFormat, source: io::Error },
    #[error("qemu-img cannot read {}: {detail}", path.display())]
    Qemu { path: PathBuf, detail: String },
    #[error("the import was cancelled")]
    Cancelled,
}

impl SourceError {
    /// A reader can only fail with an `io::Error`, so ours put a `SourceError` inside one. This takes it out again.
    pub(super) fn reading(path: &Path, source: io::Error) -> SourceError {
        source.downcast().unwrap_or_else(|source| SourceError::Read { path: path.to_owned(), source })
    }
}
