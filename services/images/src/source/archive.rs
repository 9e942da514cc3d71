//! Takes the disk out of an OVA or a tar archive. A member's name is only ever compared and shown: no file is created or opened by it, and links
//! are not followed.

use super::parts::{Part, is_head_of_disk};
use super::table::{TABLE_BYTES, Table};
use super::{Options, Reader, SourceError, read_piece, scratch};
use crate::{ImageFormat, Layer};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use tar::{Archive, Entry, EntryType};

/// The library keeps a member's long name, attributes and sparse map in memory.
const HEADER_BYTES_MAX: u64 = 16 << 20;
const NAMES_SHOWN_MAX: usize = 8;
/// An archive with more files beside the disk, or with one of these directories, is a file tree that happens to hold an
/// image.
const OTHERS_MAX: usize = 256;
const SYSTEM_DIRECTORIES: [&str; 5] = ["bin/", "etc/", "lib/", "sbin/", "usr/"];

pub struct Member {
    /// For a disk in parts, the name of the whole.
    pub name: String,
    pub file: File,
    /// See [`Source::parts`](super::Source::parts).
    pub parts: usize,
    length: u64,
    /// The first and the last part that were read.
    series: Option<(Part, Part)>,
}

#[derive(Default)]
struct Contents {
    chosen: Option<Member>,
    /// The first few, like the VMDK descriptors.
    disks: Vec<String>,
    descriptors: Vec<String>,
    /// The first file that is not a disk, and their number.
    other: Option<String>,
    others: usize,
    is_system: bool,
    has_ovf: bool,
    /// The name of a part that was not joined, by the [`Part::zero`] of its series.
    strays: BTreeMap<Part, String>,
}

/// Returns the member that the options name, or else the only disk. Reads the stream to its end.
pub fn extract(path: &Path, from: Reader, options: &Options) -> Result<Member, SourceError> {
    let failed = |source| SourceError::reading(path, source);
    let allowance = Cell::new(0);
    let mut archive = Archive::new(Allowed { from, allowance: &allowance });
    let mut entries = archive.entries().map_err(failed)?;
    let (mut contents, mut total) = (Contents::default(), 0_u64);
    loop {
        allowance.set(HEADER_BYTES_MAX);
        let Some(entry) = entries.next() else { break };
        let mut entry = entry.map_err(failed)?;
        allowance.set(u64::MAX);
        options.watch.check()?;
        // The holes of a sparse member count too.
        total = total.saturating_add(entry.size());
        if options.member.is_none() {
            options.check_unpacked(path, total)?;
        }
        contents.take(path, &mut entry, options)?;
    }
    allowance.set(u64::MAX);
    io::copy(&mut archive.into_inner(), &mut io::sink()).map_err(failed)?;
    contents.choose(options).map_err(|problem| SourceError::Archive { path: path.to_owned(), problem })
}

impl Contents {
    fn take(&mut self, path: &Path, entry: &mut Entry<'_, Allowed<'_>>, options: &Options) -> Result<(), SourceError> {
        let failed = |source| SourceError::reading(path, source);
        let full_name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        let name: String = full_name.trim_start_matches("./").chars().take(1024).collect();
        let kind = entry.header().entry_type();
        // macOS stores the attributes of `disk.vmdk` as `._disk.vmdk`.
        let is_file = matches!(kind, EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse)
            && !name.rsplit('/').next().is_some_and(|base| base.starts_with("._"));
        if is_file && is_pax_sparse(entry).map_err(failed)? {
            let detail = "it has a sparse member in the PAX format; extract that with tar first".to_owned();
            return Err(SourceError::Unsupported { path: path.to_owned(), detail });
        }
        let size = entry.size();
        let head = read_piece(path, entry, TABLE_BYTES as u64)?;
        let part = Part::of(&name).filter(|_| is_file && options.joins_parts);
        let mut data = head.as_ref().chain(entry);
        let length = match (&mut self.chosen, &part) {
            // Separate disks may be numbered like parts.
            (Some(member), Some(part)) if member.goes_on_with(part) && !is_head_of_disk(&head) => {
                member.append(part, path, &mut data, options)?
            }
            _ if is_file => self.take_file(path, &name, part, (&head[..], size), &mut data, options)?,
            _ => io::copy(&mut data, &mut io::sink()).map_err(failed)?,
        };
        if length < size {
            let detail = format!("its member {name:?} ends after {length} of {size} bytes");
            return Err(SourceError::Truncated { path: path.to_owned(), detail });
        }
        Ok(())
    }

    /// Reads a file that does not continue the chosen disk, and returns its length. `start` is its head and stated size.
    fn take_file(
        &mut self,
        path: &Path,
        name: &str,
        part: Option<Part>,
        start: (&[u8], u64),
        data: &mut dyn Read,
        options: &Options,
    ) -> Result<u64, SourceError> {
        let first = part.clone().filter(Part::may_be_first);
        let whole = first.as_ref().map_or(name.to_owned(), Part::whole);
        let is_descriptor = Layer::of(start.0) == Layer::VmdkDescriptor;
        let is_disk = !is_descriptor && is_disk(&whole, start.0, start.1);
        let is_chosen = match options.member.as_deref().map(|member| member.trim_start_matches("./")) {
            Some(member) => member == name || (member == whole && self.chosen.is_none()),
            None => is_disk && self.disks.is_empty(),
        };
        // A part that comes out of order must not count as another disk.
        let is_known = first.is_some() && self.disks.contains(&whole);
        let remember = |names: &mut Vec<String>| names.extend((names.len() < NAMES_SHOWN_MAX).then(|| whole.clone()));
        if is_descriptor {
            remember(&mut self.descriptors);
        } else if is_disk && !is_known {
            remember(&mut self.disks);
        } else if suffix(name) == "ovf" {
            self.has_ovf = true;
        } else if !is_initrd(name) {
            self.others += 1;
            self.other.get_or_insert_with(|| name.to_owned());
        }
        self.is_system |= !is_disk && SYSTEM_DIRECTORIES.iter().any(|directory| name.starts_with(directory));
        let stray = part.filter(|part| part.is_evident() || part.is_numeric());
        if let Some(stray) = stray.filter(|_| !(is_chosen && first.is_some()) && self.strays.len() < OTHERS_MAX) {
            self.strays.entry(stray.zero()).or_insert_with(|| name.to_owned());
        }
        if !is_chosen {
            return io::copy(data, &mut io::sink()).map_err(|source| SourceError::reading(path, source));
        }
        let (file, length) = scratch::spool(path, data, options)?;
        let parts = usize::from(first.as_ref().is_some_and(Part::is_evident));
        let series = first.map(|first| (first.clone(), first));
        self.chosen = Some(Member { name: whole, file, parts, length, series });
        Ok(length)
    }

    fn choose(mut self, options: &Options) -> Result<Member, String> {
        self.check_parts()?;
        // A flat disk is whole without its descriptor.
        let is_flat = |name: &String| self.disks.contains(&format!("{}-flat.vmdk", name.trim_end_matches(".vmdk")));
        let descriptor = self.descriptors.iter().find(|name| !is_flat(name));
        let is_file_tree = self.is_system || self.others > OTHERS_MAX || self.chosen.is_none();
        let disks = &self.disks;
        if let Some(member) = &options.member {
            return self.chosen.take().ok_or_else(|| format!("without a file {member:?} (its disks are {disks:?})"));
        }
        if let Some(descriptor) = descriptor {
            return Err(format!(
                "with the VMDK descriptor {descriptor:?}, whose data is split into other files; extract it, and import \
                 the descriptor with --allow-backing"
            ));
        }
        match (self.chosen.take(), &self.other) {
            _ if disks.len() > 1 => Err(format!("of several disks, {disks:?}")),
            (_, Some(other)) if is_file_tree && !self.has_ovf => {
                Err(format!("of files such as {other:?}, not of one disk image"))
            }
            (Some(member), _) => Ok(member),
            (None, _) => Err("without a disk image".to_owned()),
        }
    }

    /// Fails if the chosen file is a part, and the archive has parts of the same disk that were not joined with it.
    fn check_parts(&self) -> Result<(), String> {
        let Some(member) = &self.chosen else { return Ok(()) };
        let part = match &member.series {
            Some((first, _)) => Some(first.clone()),
            None => Part::of(&member.name).filter(Part::is_evident),
        };
        match part.and_then(|part| self.strays.get(&part.zero())) {
            Some(stray) => Err(format!(
                "with a split disk, or numbered disks, whose file {stray:?} does not continue the one before it; extract \
                 it, and import the first file"
            )),
            None => Ok(()),
        }
    }
}

impl Member {
    fn goes_on_with(&self, part: &Part) -> bool {
        self.series.as_ref().is_some_and(|(_, last)| last.successors().any(|next| next == *part))
    }

    /// Returns the length of the part.
    fn append(&mut self, part: &Part, path: &Path, data: &mut dyn Read, options: &Options) -> Result<u64, SourceError> {
        let before = self.length;
        self.length = scratch::append(&self.file, before, path, data, options)?;
        self.parts = self.parts.max(1) + 1;
        if let Some((_, last)) = &mut self.series {
            last.clone_from(part);
        }
        Ok(self.length - before)
    }
}

fn suffix(name: &str) -> String {
    name.rsplit_once('.').map_or(String::new(), |(_, suffix)| suffix.to_ascii_lowercase())
}

fn is_initrd(name: &str) -> bool {
    name.rsplit('/').next().is_some_and(|base| base.starts_with("initrd") || base.starts_with("initramfs"))
}

/// A disk is told by its name, its format or a partition table that fits its `size`. An ISO in an OVA is the machine's
/// CD, and `initrd.img` belongs to its kernel.
fn is_disk(name: &str, head: &[u8], size: u64) -> bool {
    let claims = Layer::claimed_by(name);
    let compressions = claims.iter().filter(|layer| matches!(layer, Layer::Compressed(_))).count();
    let inner = suffix(name.rsplitn(compressions + 1, '.').last().unwrap_or(name));
    let is_named_so = matches!(inner.as_str(), "img" | "dd") || matches!(claims.last(), Some(Layer::Image(_)));
    let is_partitioned = Table::of(head).is_some_and(|table| table.least_bytes() <= size);
    let has_format = matches!(Layer::of(head), Layer::Image(format) if format != ImageFormat::Raw);
    has_format || ((is_named_so || is_partitioned) && inner != "iso" && !is_initrd(name))
}

/// The library would return such a member's map and data as if they were its contents.
fn is_pax_sparse(entry: &mut Entry<'_, Allowed<'_>>) -> io::Result<bool> {
    let extensions = entry.pax_extensions()?.into_iter().flatten();
    Ok(extensions.flatten().any(|extension| extension.key_bytes().starts_with(b"GNU.sparse.")))
}

/// Fails when more is read than the allowance.
struct Allowed<'a> {
    from: Reader,
    allowance: &'a Cell<u64>,
}

impl Read for Allowed<'_> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        let count = self.from.read(to)?;
        let left = self.allowance.get().checked_sub(count as u64);
        self.allowance.set(left.ok_or_else(|| io::Error::other("a header in the archive is too large"))?);
        Ok(count)
    }
}
