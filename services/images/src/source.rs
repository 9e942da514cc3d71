//! Images that are imported. Nothing here trusts what they say: no other file is opened because one names it, unless the options allow that,
//! and what is truncated is refused. `unpack` finds the disk image in an input; this file reads the disk from it.

mod archive;
mod convert;
mod decompress;
mod diff;
mod error;
mod opened;
mod options;
mod parts;
mod qemu;
mod scratch;
mod table;
#[cfg(test)]
mod tests;
mod unpack;
mod vhdx;

pub use error::SourceError;
pub use options::{Diffs, Expect, Input, Options, Watch};

use super::qcow2::{Header, HeaderError};
use super::{Content, DiffHeader, ImageFormat, Layer, PIECE_BYTES, Piece, TransferError, split_zeroes};
use ashlar_types::{SectorSize, format_bytes};
use bytes::Bytes;
use imago::file::File as ImageFile;
use imago::qcow2::Qcow2;
use imago::{DenyImplicitOpenGate, FormatAccess, FormatDriverBuilder, Mapping};
use opened::Opened;
use rustix::fs::SeekFrom as HoleSeek;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use table::{TABLE_BYTES, Table};

type Reader = Box<dyn Read + Send>;

#[derive(Debug)]
pub struct Source {
    path: PathBuf,
    /// Bytes.
    size: u64,
    format: ImageFormat,
    kind: Kind,
    parts: usize,
    table: Option<Table>,
}

enum Kind {
    Raw(File),
    Qcow2 {
        image: Box<FormatAccess<ImageFile>>,
        header: Header,
        file_len: u64,
    },
    Stream {
        from: Reader,
        /// Fewer bytes mean that it is truncated. Zeroes follow it up to the size.
        least: u64,
        /// Nothing has confirmed that it is raw, so its last sector may still show another format.
        checks_footer: bool,
    },
    Diff(Box<diff::Diff>),
}

impl std::fmt::Debug for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Kind::Raw(_) => "Raw",
            Kind::Qcow2 { .. } => "Qcow2",
            Kind::Stream { .. } => "Stream",
            Kind::Diff(_) => "Diff",
        })
    }
}

impl Source {
    /// Identifies, unpacks and checks an image. Blocks, for long if the image has to be copied to a temporary file or converted.
    /// Only a raw stream and a diff are not read to their end before this returns: their faults show in [`Source::read_all`].
    pub fn open(input: Input, options: &Options) -> Result<Source, SourceError> {
        let mut source = unpack::open(input, options)?;
        source.check_size(options.volume_bytes)?;
        source.table = Table::of(&source.head()?);
        let least = source.table.map_or(0, Table::least_bytes);
        if source.parts > 0 && least > source.size {
            let problem = format!(
                "its partition table needs {least} bytes, but the parts that were found hold {}; a later one is missing",
                source.size
            );
            return Err(SourceError::Split { path: source.path, problem });
        }
        Ok(source)
    }

    fn new(path: PathBuf, size: u64, format: ImageFormat, kind: Kind) -> Source {
        Source { path, size, format, kind, parts: 0, table: None }
    }

    /// The start of the disk. It is empty if a file cannot be read there, which [`Source::read_all`] then reports.
    fn head(&mut self) -> Result<Vec<u8>, SourceError> {
        let mut head = vec![0; self.size.min(TABLE_BYTES as u64) as usize];
        let is_read = match &mut self.kind {
            Kind::Raw(file) => file.read_exact_at(&mut head, 0).is_ok(),
            Kind::Qcow2 { image, .. } => image.read(&mut head[..], 0).is_ok(),
            Kind::Stream { from, .. } => {
                head = read_piece(&self.path, from, TABLE_BYTES as u64)?.to_vec();
                let rest = std::mem::replace(from, Box::new(io::empty()));
                *from = Box::new(io::Cursor::new(head.clone()).chain(rest));
                true
            }
            Kind::Diff(_) => false,
        };
        Ok(if is_read { head } else { Vec::new() })
    }

    /// Runs [`Source::open`] in a thread. Dropping the future stops the thread and its `qemu-img`.
    pub async fn load(input: Input, options: Options) -> Result<Source, TransferError> {
        let mut guard = CancelOnDrop(Some(options.watch.clone()));
        let opened = tokio::task::spawn_blocking(move || Source::open(input, &options)).await;
        guard.0.take();
        Ok(opened??)
    }

    fn of_file(image: Opened, format: ImageFormat, options: &Options) -> Result<Source, SourceError> {
        if format == ImageFormat::Raw {
            return Ok(Source::new(image.path, image.length, format, Kind::Raw(image.file)));
        }
        if format == ImageFormat::Qcow2 {
            let header = read_header(&image)?;
            let follows_backing = header.has_backing && options.allows_backing;
            if !header.needs_qemu && !follows_backing {
                return open_qcow2(image, header, options);
            }
        }
        let (raw, size) = convert::to_raw(&image, format, options)?;
        Ok(Source::new(image.path, size, format, Kind::Raw(raw)))
    }

    /// Bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    pub fn format(&self) -> ImageFormat {
        self.format
    }

    /// The header, if this is an RBD diff. Its pieces then cover only what has changed, in any order.
    pub fn diff(&self) -> Option<&DiffHeader> {
        if let Kind::Diff(diff) = &self.kind { Some(&diff.header) } else { None }
    }

    /// The number of parts that were joined: 0 for an image that is not split, and 1 for a file that is named like a
    /// first part and has no other beside it.
    pub fn parts(&self) -> usize {
        self.parts
    }

    /// The sector size that the disk's partition table was written for. `None` if it has none, or that does not tell.
    pub fn sector_size(&self) -> Option<SectorSize> {
        self.table?.sector_size(self.size, self.is_4kn_device())
    }

    /// Whether the image is a block device with 4096-byte logical sectors.
    pub fn is_4kn_device(&self) -> bool {
        matches!(&self.kind, Kind::Raw(file) if rustix::fs::ioctl_blksszget(file) == Ok(4096))
    }

    /// The size of the disk: what was asked for must hold what there is.
    pub fn check_size(&self, wanted: Option<u64>) -> Result<u64, SourceError> {
        size_to_hold(&self.path, self.size, wanted)
    }

    /// Whether the image has more than `limit` bytes that are not zeroes. A stream cannot tell in advance. Blocks.
    pub(crate) fn has_more_data_than(&self, limit: u64) -> Result<bool, SourceError> {
        let mut total = 0;
        let count = &mut |piece: Piece| {
            total += if matches!(piece.content, Content::Data(_)) { piece.length() } else { 0 };
            total <= limit
        };
        match &self.kind {
            Kind::Raw(file) => read_raw(&self.path, file, self.size, count)?,
            Kind::Qcow2 { image, header, file_len } => read_qcow2(&self.path, image, header, *file_len, count)?,
            Kind::Stream { .. } | Kind::Diff(_) => {}
        }
        Ok(total > limit)
    }

    /// An upper bound for the bytes that are not zeroes, from the file's allocation alone. It is 0 for a stream. Blocks.
    pub(crate) fn allocated_bytes(&self) -> Result<u64, SourceError> {
        let (mut at, mut total) = (0, 0);
        while at < self.size {
            let (end, data) = match &self.kind {
                Kind::Raw(file) => {
                    let data = next_data(file, at, self.size);
                    (data.end.max(at + 1), data.end - data.start)
                }
                Kind::Qcow2 { image, header, file_len } => {
                    let (is_data, len) = next_run(&self.path, image, header, *file_len, at, self.size - at)?;
                    (at + len, if is_data { len } else { 0 })
                }
                Kind::Stream { .. } | Kind::Diff(_) => break,
            };
            (at, total) = (end, total + data);
        }
        Ok(total)
    }

    /// Hands out everything in order, until `take` says that it wants no more. Blocks.
    pub fn read_all(self, take: &mut dyn FnMut(Piece) -> bool) -> Result<(), SourceError> {
        let Source { path, size, kind, .. } = self;
        match kind {
            Kind::Raw(file) => read_raw(&path, &file, size, take),
            Kind::Qcow2 { image, header, file_len } => read_qcow2(&path, &image, &header, file_len, take),
            Kind::Stream { from, least, checks_footer } => read_stream(&path, from, least..=size, checks_footer, take),
            Kind::Diff(diff) => diff.read_all(&path, take),
        }
    }
}

struct CancelOnDrop(Option<Arc<Watch>>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        if let Some(watch) = &self.0 {
            watch.cancel();
        }
    }
}

/// The size of the volume for a disk of `size` bytes.
fn size_to_hold(path: &Path, size: u64, wanted: Option<u64>) -> Result<u64, SourceError> {
    match wanted {
        _ if size == 0 => Err(SourceError::Empty { path: path.to_owned() }),
        Some(wanted) if wanted < size => {
            let (mut has, mut asked) = (format_bytes(size), format_bytes(wanted));
            // VHD rounds a disk up to whole cylinders, by less than the short form shows.
            if has == asked {
                (has, asked) = (format!("{size} bytes"), format!("{wanted} bytes"));
            }
            Err(SourceError::TooSmall { path: path.to_owned(), size: has, wanted: asked })
        }
        Some(wanted) => Ok(wanted),
        None => Ok(size.checked_next_multiple_of(512).unwrap_or(size)),
    }
}

/// The header of a qcow2 image that is whole, not encrypted, and has no external data file.
fn read_header(image: &Opened) -> Result<Header, SourceError> {
    let path = image.path.clone();
    let checked = Header::read(&image.file, image.length).and_then(|header| {
        header.check_tables(&image.file, image.length)?;
        Ok(header)
    });
    match checked {
        Ok(header) if header.is_encrypted => Err(SourceError::Encrypted { path }),
        Ok(header) if header.has_data_file => Err(SourceError::External { path }),
        Ok(header) => Ok(header),
        Err(HeaderError::Io(source)) => Err(SourceError::Read { path, source }),
        Err(error @ HeaderError::Truncated { .. }) => Err(SourceError::Truncated { path, detail: error.to_string() }),
        Err(error @ HeaderError::Unsupported(_)) => Err(SourceError::Unsupported { path, detail: error.to_string() }),
        Err(error @ HeaderError::Damaged(_)) => Err(SourceError::Damaged { path, detail: error.to_string() }),
    }
}

fn open_qcow2(image: Opened, header: Header, options: &Options) -> Result<Source, SourceError> {
    let Opened { path, file, length: file_len, .. } = image;
    let storage = ImageFile::try_from(file).map_err(|source| SourceError::Read { path: path.clone(), source })?;
    let image =
        Qcow2::<ImageFile>::builder(storage).backing(None).data_file(None).open(DenyImplicitOpenGate::default());
    let image = image.map_err(|error| SourceError::Damaged { path: path.clone(), detail: error.to_string() })?;
    if let Some(backing) = image.implicit_backing_file() {
        return Err(SourceError::Backing { path, backing: backing.escape_debug().to_string() });
    }
    let image = Box::new(FormatAccess::new(image));
    let size = image.size();
    size_to_hold(&path, size, options.volume_bytes)?;
    let format = ImageFormat::Qcow2;
    let kind = Kind::Qcow2 { image, header, file_len };
    let source = Source::new(path, size, format, kind);
    source.check_clusters()?;
    Ok(source)
}

impl Source {
    /// That the clusters are in the file, before anything is made of it.
    fn check_clusters(&self) -> Result<(), SourceError> {
        let Kind::Qcow2 { image, header, file_len } = &self.kind else { return Ok(()) };
        let mut at = 0;
        while at < self.size {
            at += next_run(&self.path, image, header, *file_len, at, self.size - at)?.1;
        }
        Ok(())
    }
}

/// Whether the run that begins here holds data, and its bytes.
fn next_run(
    path: &Path,
    image: &FormatAccess<ImageFile>,
    header: &Header,
    file_len: u64,
    at: u64,
    most: u64,
) -> Result<(bool, u64), SourceError> {
    let damaged = |detail: String| SourceError::Damaged { path: path.to_owned(), detail };
    let (mapping, len) = image.get_mapping(at, most).map_err(|error| damaged(error.to_string()))?;
    if len == 0 {
        return Err(damaged(format!("it has no mapping for the data at byte {at}")));
    }
    match mapping {
        Mapping::Zero { .. } => Ok((false, len)),
        Mapping::Raw { offset, .. } => {
            let needed = header.least_end(offset, len, file_len);
            if needed > file_len {
                let detail = format!("its data extends to byte {needed}, but the file ends at byte {file_len}");
                return Err(SourceError::Truncated { path: path.to_owned(), detail });
            }
            Ok((true, len))
        }
        _ => Ok((true, len)),
    }
}

fn read_qcow2(
    path: &Path,
    image: &FormatAccess<ImageFile>,
    header: &Header,
    file_len: u64,
    take: &mut dyn FnMut(Piece) -> bool,
) -> Result<(), SourceError> {
    let (mut at, size) = (0, image.size());
    while at < size {
        let (is_data, len) = next_run(path, image, header, file_len, at, size - at)?;
        if !is_data {
            if !take(Piece { offset: at, content: Content::Zero(len) }) {
                return Ok(());
            }
            at += len;
            continue;
        }
        let len = len.min(u64::from(PIECE_BYTES));
        let mut buffer = vec![0; usize::try_from(len).expect("a piece")];
        image.read(&mut buffer[..], at).map_err(|source| SourceError::Read { path: path.to_owned(), source })?;
        if !split_zeroes(at, &Bytes::from(buffer)).into_iter().all(&mut *take) {
            return Ok(());
        }
        at += len;
    }
    Ok(())
}

fn read_raw(path: &Path, file: &File, size: u64, take: &mut dyn FnMut(Piece) -> bool) -> Result<(), SourceError> {
    let mut at = 0;
    while at < size {
        let data = next_data(file, at, size);
        if data.start > at && !take(Piece { offset: at, content: Content::Zero(data.start - at) }) {
            return Ok(());
        }
        at = data.start;
        while at < data.end {
            let len = (data.end - at).min(u64::from(PIECE_BYTES));
            let mut buffer = vec![0; usize::try_from(len).expect("a piece")];
            file.read_exact_at(&mut buffer, at).map_err(|source| {
                if source.kind() == io::ErrorKind::UnexpectedEof {
                    let detail = format!("it became shorter than {size} bytes while it was read");
                    return SourceError::Truncated { path: path.to_owned(), detail };
                }
                SourceError::Read { path: path.to_owned(), source }
            })?;
            if !split_zeroes(at, &Bytes::from(buffer)).into_iter().all(&mut *take) {
                return Ok(());
            }
            at += len;
        }
    }
    Ok(())
}

/// Where the file holds data next, at or behind `at`. Where the file system knows nothing of holes, everything is data.
fn next_data(file: &File, at: u64, size: u64) -> std::ops::Range<u64> {
    let start = match rustix::fs::seek(file, HoleSeek::Data(at)) {
        Ok(start) => start.clamp(at, size),
        Err(rustix::io::Errno::NXIO) => return size..size,
        Err(_) => return at..size,
    };
    let end = rustix::fs::seek(file, HoleSeek::Hole(start)).map_or(size, |end| end.clamp(start, size));
    start..end
}

fn read_stream(
    path: &Path,
    mut from: Reader,
    length: std::ops::RangeInclusive<u64>,
    checks_footer: bool,
    take: &mut dyn FnMut(Piece) -> bool,
) -> Result<(), SourceError> {
    let (least, size) = length.into_inner();
    let (mut at, mut footer) = (0, Layer::Image(ImageFormat::Raw));
    loop {
        let data = read_piece(path, &mut from, PIECE_BYTES.into())?;
        if data.is_empty() {
            break;
        }
        if at + data.len() as u64 > size {
            return Err(SourceError::Long { path: path.to_owned(), limit: size });
        }
        footer = Layer::of_footer(&data[data.len().saturating_sub(512)..]);
        if !split_zeroes(at, &data).into_iter().all(&mut *take) {
            return Ok(());
        }
        at += data.len() as u64;
    }
    if checks_footer && footer != Layer::Image(ImageFormat::Raw) {
        return Err(SourceError::Footer { path: path.to_owned(), found: footer });
    }
    if at < least {
        return Err(SourceError::Short { path: path.to_owned(), wanted: least, got: at });
    }
    if at < size {
        take(Piece { offset: at, content: Content::Zero(size - at) });
    }
    Ok(())
}

/// Returns fewer than `most` bytes only at the end of the stream.
fn read_piece(path: &Path, from: &mut dyn Read, most: u64) -> Result<Bytes, SourceError> {
    let mut buffer = Vec::with_capacity(usize::try_from(most).expect("a piece"));
    from.take(most).read_to_end(&mut buffer).map_err(|source| SourceError::reading(path, source))?;
    Ok(buffer.into())
}
