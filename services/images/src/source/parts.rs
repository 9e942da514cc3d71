//! Images that were cut into numbered files, such as `disk.img.000`, `disk.7z.001`, `disk.qcow2.part-aa` or `xaa`. Only
//! names tell the parts, so whatever is in doubt is refused, and nothing in an image can name a file to be read.

use super::table::{TABLE_BYTES, Table};
use super::{Opened, SourceError};
use crate::identify::RBD_DIFF;
use crate::{ImageFormat, Layer};
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// After the last part, so many further names are tried, to find a gap.
const GAP_MAX: usize = 25;
/// The suffixes of raw disks. A first part of another format shows by its contents that it is incomplete.
const RAW_SUFFIXES: [&str; 4] = ["img", "raw", "dd", "bin"];

/// The name of a file that may be a part: `prefix`, `counter` and `tail` in a row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Part {
    prefix: String,
    /// Digits, or lowercase letters.
    counter: String,
    /// A suffix such as `.gz`, if each part is compressed by itself, or the `.img` of `disk.00.img`.
    tail: String,
}

impl Part {
    pub fn of(name: &str) -> Option<Part> {
        let has_tail = matches!(Layer::claimed_by(name)[..], [Layer::Compressed(_)]);
        let (rest, tail) = name.split_at(name.rfind('.').filter(|_| has_tail).unwrap_or(name.len()));
        if has_image_suffix(rest) {
            return None;
        }
        let trailing = |is_counted: fn(&u8) -> bool| rest.bytes().rev().take_while(is_counted).count();
        let mut widths = match trailing(u8::is_ascii_digit) {
            0 => 2..=trailing(u8::is_ascii_lowercase).min(4),
            digits => digits..=digits,
        };
        widths.find_map(|width| {
            let (prefix, counter) = rest.split_at(rest.len() - width);
            let part = Part { prefix: prefix.to_owned(), counter: counter.to_owned(), tail: tail.to_owned() };
            part.is_plausible().then_some(part)
        })
    }

    /// Reads a name such as `disk.00.img`, which `split --additional-suffix` makes. Separate disks are named so too.
    pub fn before_suffix(name: &str) -> Option<Part> {
        let plain = if is_compressed(name) { name.rsplit_once('.')?.0 } else { name };
        let (rest, _) = plain.rsplit_once('.').filter(|(_, suffix)| RAW_SUFFIXES.contains(suffix))?;
        let width = Part::of(rest).filter(|part| part.tail.is_empty()).map(|part| part.counter.len());
        let width = width.unwrap_or_else(|| rest.bytes().rev().take_while(u8::is_ascii_digit).count());
        let (prefix, counter) = rest.split_at(rest.len() - width);
        let part = Part { prefix: prefix.to_owned(), counter: counter.to_owned(), tail: name[rest.len()..].to_owned() };
        (width > 0).then_some(part)
    }

    /// Whether the name alone suggests that this is the first of several parts.
    pub fn looks_first(&self) -> bool {
        self.is_plausible() && self.is_evident() && self.may_be_first()
    }

    /// `server01` and `ubuntu-24.01` are whole disks, and `disk.img.1` is a second download.
    fn is_plausible(&self) -> bool {
        let base = self.prefix.rsplit('/').next().unwrap_or_default();
        let stem = base.trim_end_matches(['.', '-', '_']);
        let is_version = self.is_numeric() && self.counter.len() < 3 && stem.ends_with(|c: char| c.is_ascii_digit());
        self.says_part() || has_image_suffix(stem) || base == "x" || (base.ends_with('.') && !is_version)
    }

    fn says_part(&self) -> bool {
        self.prefix.trim_end_matches(['.', '-', '_']).to_ascii_lowercase().ends_with("part")
    }

    pub fn is_numeric(&self) -> bool {
        self.counter.starts_with(|c: char| c.is_ascii_digit())
    }

    pub fn name(&self) -> String {
        format!("{}{}{}", self.prefix, self.counter, self.tail)
    }

    /// The name of the file that was split.
    pub fn whole(&self) -> String {
        let stem = self.prefix.trim_end_matches(['.', '-', '_']);
        let stem = if self.says_part() { &stem[..stem.len() - "part".len()] } else { stem };
        match stem.trim_end_matches(['.', '-', '_']) {
            "" => self.name(),
            stem => format!("{stem}{}", self.tail),
        }
    }

    fn with(&self, counter: String) -> Part {
        Part { counter, ..self.clone() }
    }

    /// The part with the lowest counter of this width. It is the same for all parts of an image.
    pub fn zero(&self) -> Part {
        self.with((if self.is_numeric() { "0" } else { "a" }).repeat(self.counter.len()))
    }

    /// The names that the first part may have. `split` counts from 0, and 7-Zip from 1.
    fn firsts(&self) -> Vec<Part> {
        let counts_from_one = self.is_numeric() && (self.counter.len() > 1 || self.says_part());
        let one = self.zero().successors().next().filter(|_| counts_from_one);
        std::iter::once(self.zero()).chain(one).collect()
    }

    pub fn may_be_first(&self) -> bool {
        self.firsts().contains(self)
    }

    /// Whether the name alone marks it as a part, unlike `disk.bin` or `backup.2024`.
    pub fn is_evident(&self) -> bool {
        match self.is_numeric() {
            true => self.counter.len() > 1 && self.counter.starts_with('0'),
            false => self.counter.starts_with(&self.zero().counter[1..]),
        }
    }

    /// The names that the next part may have, the usual one first.
    pub fn successors(&self) -> impl Iterator<Item = Part> + use<> {
        let (low, high) = if self.is_numeric() { ('0', '9') } else { ('a', 'z') };
        let kept = self.counter.trim_end_matches(high);
        let reset = low.to_string().repeat(self.counter.len() - kept.len());
        let next = match kept.bytes().last() {
            Some(last) => Some(format!("{}{}{reset}", &kept[..kept.len() - 1], char::from(last + 1))),
            None => self.is_numeric().then(|| format!("1{reset}")),
        };
        // GNU split widens the counter before it runs out: 9000 follows 89, and zaaa follows yz.
        let is_widened = |next: &&String| next.trim_start_matches(high).chars().all(|c| c == low);
        let widened = next.as_ref().filter(is_widened).map(|next| format!("{next}{low}{low}"));
        [next, widened].map(|counter| counter.map(|counter| self.with(counter))).into_iter().flatten()
    }
}

fn is_compressed(name: &str) -> bool {
    matches!(Layer::claimed_by(name).first(), Some(Layer::Compressed(_)))
}

fn has_image_suffix(name: &str) -> bool {
    !Layer::claimed_by(name).is_empty() || name.to_ascii_lowercase().ends_with(".img")
}

/// The parts of an image, read one after the other. Only one of them is open at a time.
pub struct Joined {
    /// The path that the whole image would have.
    pub whole: PathBuf,
    pub count: usize,
    pub length: u64,
    left: VecDeque<PathBuf>,
    open: Option<File>,
}

impl Read for Joined {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        loop {
            if let Some(file) = &mut self.open {
                let count = file.read(to)?;
                if count > 0 || to.is_empty() {
                    return Ok(count);
                }
            }
            let Some(path) = self.left.pop_front() else { return Ok(0) };
            let file = File::open(&path).map_err(|source| io::Error::other(SourceError::Read { path, source }))?;
            self.open = Some(file);
        }
    }
}

/// Returns the parts of which `file` is the first, or `None` if it is no part. Fails if it is a later part, or if the
/// files beside it are not a complete series.
pub fn join(file: &Opened) -> Result<Option<Joined>, SourceError> {
    let path = &file.path;
    let Some(name) = path.file_name().and_then(|name| name.to_str()).filter(|_| path.is_file()) else {
        return Ok(None);
    };
    let refuse = |problem: String| Err(SourceError::Split { path: path.clone(), problem });
    if is_flat_extent(path, name) {
        return refuse("it is one extent of a split VMDK; import the descriptor file with --allow-backing".to_owned());
    }
    let suffixed = Part::before_suffix(name);
    let needs_proof = suffixed.is_some();
    let Some(part) = suffixed.or_else(|| Part::of(name)) else { return Ok(None) };
    let table = Table::of(&file.read(0, TABLE_BYTES as u64)?);
    let is_cut = table.is_some_and(|table| table.least_bytes() > file.length);
    if matches!(table, Some(Table::Gpt { end, .. }) if end == file.length) || !(is_cut || part.is_plausible()) {
        return Ok(None);
    }
    let path_of = |part: &Part| path.with_file_name(part.name());
    let length_of = |part: &Part| path_of(part).metadata().ok().filter(|it| it.is_file()).map(|it| it.len());
    let exists = |part: &Part| length_of(part).is_some();
    let first = part.firsts().into_iter().find(exists);
    let series: Vec<Part> = std::iter::successors(first, |part| part.successors().find(exists)).collect();
    if series.len() > 1 && series.iter().all(|part| begins_like_a_disk(&path_of(part))) {
        return Ok(None);
    }
    if !series.contains(&part) {
        let is_followed = part.counter.starts_with("00") || part.successors().any(|next| exists(&next));
        let is_part = match series.is_empty() {
            true => part.is_evident() && is_followed,
            false => part.is_evident() || part.is_numeric(),
        };
        return if is_part { refuse("an earlier part is missing".to_owned()) } else { Ok(None) };
    }
    if series[0] != part {
        return refuse(format!("name the first part, {}, to import all of them", series[0].name()));
    }
    let last = series[series.len() - 1].clone();
    let later: Vec<Part> = std::iter::successors(Some(last), |part| part.successors().next()).take(GAP_MAX).collect();
    if let Some(found) = later.iter().skip(2).find(|part| exists(part)) {
        return refuse(format!("the part {} is missing, although {} exists", later[1].name(), found.name()));
    }
    if series.len() == 1 && !part.is_evident() {
        return Ok(None);
    }
    if series.len() > 1 && needs_proof && !is_cut {
        return refuse(format!(
            "no partition table shows whether {} continues it or is another disk; to join them, pipe all parts into \
             `ashlar volume import -`",
            series[1].name()
        ));
    }
    let lengths: Vec<u64> = series.iter().map(|part| length_of(part).unwrap_or(0)).collect();
    let is_odd = |at: &usize| lengths[*at] > file.length || (lengths[*at] < file.length && at + 1 < series.len());
    if let Some(at) = (0..series.len()).find(is_odd).filter(|_| !is_compressed(name)) {
        return refuse(format!(
            "the part {} has {} bytes, but the first has {}; if that is intended, join them with `cat`",
            series[at].name(),
            lengths[at],
            file.length
        ));
    }
    let (whole, left) = (path.with_file_name(part.whole()), series.iter().map(path_of).collect());
    Ok(Some(Joined { whole, count: series.len(), length: lengths.iter().sum(), left, open: None }))
}

/// If all files of a series do, they are separate disks.
fn begins_like_a_disk(path: &Path) -> bool {
    Opened::at(path).and_then(|file| file.read(0, TABLE_BYTES as u64)).is_ok_and(|head| is_head_of_disk(&head))
}

/// Whether these bytes begin with a partition table, or with the header of an image or a diff.
pub fn is_head_of_disk(head: &[u8]) -> bool {
    let layer = Layer::of(head);
    Table::of(head).is_some() || layer == RBD_DIFF || layer.format().is_some_and(|format| format != ImageFormat::Raw)
}

/// Whether this is `disk-f001.vmdk` or the like, and not the only extent. Its contents are raw data.
fn is_flat_extent(path: &Path, name: &str) -> bool {
    let Some((stem, number)) = name.strip_suffix(".vmdk").and_then(|name| name.rsplit_once("-f")) else { return false };
    let is_number = number.len() == 3 && number.bytes().all(|byte| byte.is_ascii_digit());
    is_number && (number != "001" || path.with_file_name(format!("{stem}-f002.vmdk")).exists())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_told_from_whole_files_by_their_names() {
        for (name, whole, next) in [
            ("server.img.000", "server.img", "server.img.001"),
            ("disk.qcow2.09", "disk.qcow2", "disk.qcow2.10"),
            ("disk.vmdk.gz.000000000", "disk.vmdk.gz", "disk.vmdk.gz.000000001"),
            ("disk.tar.gz.aa", "disk.tar.gz", "disk.tar.gz.ab"),
            ("disk.vhd.part-az", "disk.vhd", "disk.vhd.part-ba"),
            ("disk.imgaa", "disk.img", "disk.imgab"),
            ("disk.part9", "disk", "disk.part10"),
            ("sda.001.gz", "sda.gz", "sda.002.gz"),
            ("xaa", "x", "xab"),
        ] {
            let part = Part::of(name).expect(name);
            let found = (part.name(), part.whole(), part.successors().next().expect(name).name());
            assert_eq!(found, (name.to_owned(), whole.to_owned(), next.to_owned()));
        }
        for name in ["disk.qcow2", "disk.img", "disk.img.gz", "disk.gz", "server01", "vm-100-disk-0", "os-24.01", "é"]
        {
            assert_eq!(Part::of(name), None, "{name}");
        }
        for name in ["disk.bin", "disk.vmdk.mf", "disk.img.asc", "backup.2024", "disk.img.1"] {
            assert!(Part::of(name).is_some_and(|part| !part.is_evident() && !part.may_be_first()), "{name}");
        }
    }

    #[test]
    fn a_counter_may_stand_before_the_suffix_of_a_raw_disk() {
        for (name, next, looks_first) in [
            ("disk.00.img", "disk.01.img", true),
            ("disk.001.raw.gz", "disk.002.raw.gz", true),
            ("xaa.bin", "xab.bin", true),
            ("disk-00.img", "disk-01.img", false),
            ("os-24.01.img", "os-24.02.img", false),
        ] {
            let part = Part::before_suffix(name).expect(name);
            let found = part.successors().next().expect(name).name();
            assert_eq!((found.as_str(), part.looks_first()), (next, looks_first));
        }
        for name in ["disk.img", "disk.img.gz", "disk.img.00", "disk.00.qcow2", "é.img", ".img"] {
            assert_eq!(Part::before_suffix(name), None, "{name}");
        }
    }

    #[test]
    fn a_counter_may_widen_as_gnu_split_widens_it() {
        for (name, widened) in [("d.89", "d.9000"), ("d.9899", "d.990000"), ("d.yz", "d.zaaa")] {
            assert_eq!(Part::of(name).expect(name).successors().nth(1).expect(name).name(), widened);
        }
    }
}
