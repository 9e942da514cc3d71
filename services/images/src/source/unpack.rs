//! Removes compression and archives from an input, layer by layer, until a disk image is left. Each layer is identified by its contents and
//! compared with what the name or the caller claims.

use super::decompress::Decompressed;
use super::diff::Diff;
use super::parts::{self, Part};
use super::{Diffs, Expect, Input, Kind, Opened, Options, Reader, Source, SourceError, archive, read_piece, scratch};
use crate::identify::{Compression, HEAD_BYTES, RBD_DIFF};
use crate::{ImageFormat, Layer};
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Cursor, Read};
use std::os::unix::fs::FileTypeExt;
use std::path::PathBuf;

/// A compressed archive with a compressed disk in it has three. An archive can be made to contain itself.
const WRAPPERS_MAX: usize = 4;
const RAW: Layer = Layer::Image(ImageFormat::Raw);

enum Data {
    File(Opened),
    Stream { from: Reader, length: Option<u64> },
}

struct Unpacker<'a> {
    options: &'a Options,
    /// What messages call the current layer.
    path: PathBuf,
    /// The layers that the name still claims, outermost first.
    claims: VecDeque<Layer>,
    /// See [`Opened::directory`].
    directory: Option<PathBuf>,
    wrappers: usize,
    is_from_archive: bool,
    /// See [`Source::parts`].
    parts: usize,
}

pub fn open(input: Input, options: &Options) -> Result<Source, SourceError> {
    let mut parts = 0;
    let (path, data, directory) = match input {
        Input::Stream { name, .. } if options.joins_parts && Part::of(&name).is_some_and(|part| part.is_evident()) => {
            let problem = "only local files are joined; pipe all parts into `ashlar volume import -`".to_owned();
            return Err(SourceError::Split { path: name.into(), problem });
        }
        Input::Stream { name, from, length } => {
            // It may be a whole disk, so it is refused only if its partition table needs more.
            let looks_first = Part::before_suffix(&name).is_some_and(|part| part.looks_first());
            parts = usize::from(options.joins_parts && looks_first);
            (name.into(), Data::Stream { from, length }, None)
        }
        Input::Path(path) if std::fs::metadata(&path).is_ok_and(|found| found.file_type().is_fifo()) => {
            let pipe = File::open(&path).map_err(|source| SourceError::reading(&path, source))?;
            (path, Data::Stream { from: Box::new(pipe), length: None }, None)
        }
        Input::Path(path) => {
            let opened = Opened::at(&path)?;
            let directory = opened.directory.clone();
            let joined = if options.joins_parts { parts::join(&opened)? } else { None };
            parts = joined.as_ref().map_or(0, |joined| joined.count);
            match joined.filter(|joined| joined.count > 1) {
                Some(joined) => {
                    let (whole, length) = (joined.whole.clone(), Some(joined.length));
                    (whole, Data::Stream { from: Box::new(joined), length }, directory)
                }
                None => (path, Data::File(opened), directory),
            }
        }
    };
    let mut unpacker =
        Unpacker { options, path, claims: VecDeque::new(), directory, wrappers: 0, is_from_archive: false, parts };
    match options.expect {
        Expect::ByName => unpacker.claims = Layer::claimed_by(&unpacker.path.to_string_lossy()).into(),
        Expect::Verbatim => return unpacker.finish(data, ImageFormat::Raw),
        Expect::Format(_) | Expect::Archive => {}
    }
    unpacker.unpack(data)
}

impl Unpacker<'_> {
    fn unpack(mut self, mut data: Data) -> Result<Source, SourceError> {
        loop {
            let found = self.identify(&mut data)?;
            if found == RBD_DIFF && self.options.diffs != Diffs::Refused && self.options.expect == Expect::ByName {
                return self.finish_diff(data);
            }
            if self.options.diffs == Diffs::Required && !matches!(found, Layer::Compressed(_)) {
                return Err(SourceError::NoDiff { path: self.path });
            }
            // Only its last sector tells a fixed VHD from a raw disk.
            if found == RAW && matches!(data, Data::Stream { .. }) && !self.may_stream(&data) {
                data = Data::File(self.spool(data)?);
                continue;
            }
            self.check_claims(found)?;
            if let Some(format) = found.format() {
                return self.finish(data, format);
            }
            self.wrappers += 1;
            if self.wrappers > WRAPPERS_MAX {
                return Err(SourceError::Nested { path: self.path });
            }
            data = match found {
                Layer::Compressed(compression) => self.decompress(data, compression),
                Layer::Tar if !self.is_from_archive => self.extract(data)?,
                _ => return Err(SourceError::Foreign { path: self.path, found }),
            };
        }
    }

    fn identify(&self, data: &mut Data) -> Result<Layer, SourceError> {
        match data {
            Data::File(opened) => opened.layer(),
            Data::Stream { from, length } => {
                let head = read_piece(&self.path, from, HEAD_BYTES as u64)?;
                if head.is_empty() && length.is_none() {
                    return Err(SourceError::Empty { path: self.path.clone() });
                }
                let layer = Layer::of(&head);
                let rest = std::mem::replace(from, Box::new(io::empty()));
                *from = Box::new(Cursor::new(head).chain(rest));
                Ok(layer)
            }
        }
    }

    /// Whether a stream that begins like a raw disk needs no temporary file: the volume's size is known, and no VHD is expected.
    fn may_stream(&self, data: &Data) -> bool {
        let is_vhd = self.options.expect == Expect::Format(ImageFormat::Vhd)
            || self.claims.front() == Some(&Layer::Image(ImageFormat::Vhd));
        !is_vhd && self.stream_bytes(data).is_some()
    }

    /// The least and the most bytes that a raw stream may have, if the most is known.
    fn stream_bytes(&self, data: &Data) -> Option<(u64, u64)> {
        match data {
            Data::File(_) => None,
            Data::Stream { length: Some(length), .. } => Some((*length, length.checked_next_multiple_of(512)?)),
            Data::Stream { length: None, .. } => self.options.volume_bytes.map(|size| (0, size)),
        }
    }

    fn check_claims(&mut self, found: Layer) -> Result<(), SourceError> {
        let path = self.path.clone();
        let plain = found.format().map_or(found, Layer::Image);
        let given = match self.options.expect {
            Expect::Format(format) => Some(Layer::Image(format)),
            Expect::Archive if !self.is_from_archive => Some(Layer::Tar),
            _ => None,
        };
        match (plain, given, self.claims.front().copied()) {
            (Layer::Other(_), ..) => Err(SourceError::Foreign { path, found }),
            (Layer::Image(_), Some(given), _) if plain != given => Err(SourceError::WrongFormat { path, found, given }),
            (_, _, None) => Ok(()),
            (_, _, Some(claimed)) if claimed == plain => {
                self.claims.pop_front();
                Ok(())
            }
            // OVAs and their disks are often compressed without a suffix. Only a raw disk could hold such data as its own.
            (Layer::Compressed(_), _, Some(claimed @ (Layer::Tar | Layer::Image(_)))) if claimed != RAW => Ok(()),
            (_, _, Some(claimed)) => Err(SourceError::Misnamed { path, found, claimed }),
        }
    }

    fn decompress(&self, data: Data, compression: Compression) -> Data {
        let from = Decompressed::new(data.into_reader(), compression, self.options.window_bytes_max);
        let mut options = self.options.clone();
        if options.member.is_some() && !self.is_from_archive {
            // The archive's other disks are skipped, and need not fit the volume.
            options.volume_bytes = None;
        }
        Data::Stream { from: Box::new(Bounded { from, count: 0, path: self.path.clone(), options }), length: None }
    }

    fn extract(&mut self, data: Data) -> Result<Data, SourceError> {
        let member = archive::extract(&self.path, data.into_reader(), self.options)?;
        self.path = format!("{:?} in {}", member.name, self.path.display()).into();
        if !matches!(self.options.expect, Expect::Format(_)) {
            self.claims = Layer::claimed_by(&member.name).into();
        }
        (self.directory, self.is_from_archive) = (None, true);
        self.parts = self.parts.max(member.parts);
        Opened::unnamed(&self.path, member.file).map(Data::File)
    }

    fn spool(&self, data: Data) -> Result<Opened, SourceError> {
        match data {
            Data::File(opened) => Ok(opened),
            Data::Stream { mut from, .. } => {
                let (file, _) = scratch::spool(&self.path, &mut from, self.options)?;
                Ok(Opened { directory: self.directory.clone(), ..Opened::unnamed(&self.path, file)? })
            }
        }
    }

    fn finish_diff(self, data: Data) -> Result<Source, SourceError> {
        if let Some(claimed) = self.claims.front().copied() {
            return Err(SourceError::Misnamed { path: self.path, found: RBD_DIFF, claimed });
        }
        if self.options.member.is_some() && !self.is_from_archive {
            return Err(SourceError::NoArchive { path: self.path });
        }
        let diff = Box::new(Diff::open(&self.path, data.into_reader())?);
        Ok(Source::new(self.path, diff.header.size, ImageFormat::Raw, Kind::Diff(diff)))
    }

    fn finish(self, data: Data, format: ImageFormat) -> Result<Source, SourceError> {
        if self.options.member.is_some() && !self.is_from_archive {
            return Err(SourceError::NoArchive { path: self.path });
        }
        let parts = self.parts;
        let source = match self.stream_bytes(&data) {
            Some((least, size)) if format == ImageFormat::Raw => {
                let checks_footer = self.options.expect == Expect::ByName;
                Source::new(self.path, size, format, Kind::Stream { from: data.into_reader(), least, checks_footer })
            }
            _ => Source::of_file(self.spool(data)?, format, self.options)?,
        };
        Ok(Source { parts, ..source })
    }
}

impl Data {
    fn into_reader(self) -> Reader {
        match self {
            Data::File(opened) => Box::new(opened.file),
            Data::Stream { from, .. } => from,
        }
    }
}

/// Stops decompression when the import is cancelled, or has produced more than can fit the volume.
struct Bounded {
    from: Decompressed,
    count: u64,
    path: PathBuf,
    options: Options,
}

impl Read for Bounded {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        let count = self.from.read(to)?;
        self.count += count as u64;
        self.options.watch.check().map_err(io::Error::other)?;
        self.options.check_unpacked(&self.path, self.count).map_err(io::Error::other)?;
        Ok(count)
    }
}
