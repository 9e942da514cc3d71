//! Takes the disk out of an OVA or a tar archive. A member's name is only ever compared and shown: no file is created or opened by it, and links
//! are not followed.

use super::{Options, Reader, SourceError, read_piece, scratch};
use crate::identify::HEAD_BYTES;
use crate::{ImageFormat, Layer};
use std::cell::Cell;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use tar::{Archive, Entry, EntryType};

/// The library keeps a member's long name, attributes and sparse map in memory.
const HEADER_BYTES_MAX: u64 = 16 << 20;
const NAMES_SHOWN_MAX: usize = 8;
/// Suffixes of files that may accompany the disk in an archive that has no OVF descriptor.
const COMPANIONS: [&str; 10] = ["mf", "cert", "json", "txt", "md5", "sha1", "sha256", "sha512", "sig", "asc"];

pub struct Member {
    pub name: String,
    pub file: File,
}

#[derive(Default)]
struct Contents {
    chosen: Option<Member>,
    /// The first few.
    disks: Vec<String>,
    /// The first file that is neither a disk nor a companion.
    other: Option<String>,
    has_ovf: bool,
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
        let head = read_piece(path, entry, HEAD_BYTES as u64)?;
        let is_disk = is_file && is_disk(&name, &head);
        let is_chosen = match &options.member {
            Some(member) => is_file && member.trim_start_matches("./") == name,
            None => is_disk && self.disks.is_empty(),
        };
        let mut data = head.as_ref().chain(entry);
        let length = if is_chosen {
            let (file, length) = scratch::spool(path, &mut data, options)?;
            self.chosen = Some(Member { name: name.clone(), file });
            length
        } else {
            io::copy(&mut data, &mut io::sink()).map_err(failed)?
        };
        if length < size {
            let detail = format!("its member {name:?} ends after {length} of {size} bytes");
            return Err(SourceError::Truncated { path: path.to_owned(), detail });
        }
        match suffix(&name).as_str() {
            _ if !is_file => {}
            _ if is_disk => self.disks.extend((self.disks.len() < NAMES_SHOWN_MAX).then_some(name)),
            "ovf" => self.has_ovf = true,
            suffix if COMPANIONS.contains(&suffix) => {}
            _ => self.other = self.other.take().or(Some(name)),
        }
        Ok(())
    }

    fn choose(self, options: &Options) -> Result<Member, String> {
        let Contents { chosen, disks, other, has_ovf } = self;
        if let Some(member) = &options.member {
            return chosen.ok_or_else(|| format!("without a file {member:?} (its disks are {disks:?})"));
        }
        match (chosen, other) {
            _ if disks.len() > 1 => Err(format!("of several disks, {disks:?}")),
            // A root file system has `initrd.img` among its files, and that is not its disk.
            (_, Some(other)) if !has_ovf => Err(format!("of files such as {other:?}, not of one disk image")),
            (Some(member), _) => Ok(member),
            (None, _) => Err("without a disk image".to_owned()),
        }
    }
}

fn suffix(name: &str) -> String {
    name.rsplit_once('.').map_or(String::new(), |(_, suffix)| suffix.to_ascii_lowercase())
}

/// An ISO in an OVA is the machine's CD, not its disk.
fn is_disk(name: &str, head: &[u8]) -> bool {
    let claims = Layer::claimed_by(name);
    let compressions = claims.iter().filter(|layer| matches!(layer, Layer::Compressed(_))).count();
    let inner = suffix(name.rsplitn(compressions + 1, '.').last().unwrap_or(name));
    let is_named_so = inner == "img" || (inner != "iso" && matches!(claims.last(), Some(Layer::Image(_))));
    is_named_so || matches!(Layer::of(head), Layer::Image(format) if format != ImageFormat::Raw)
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
