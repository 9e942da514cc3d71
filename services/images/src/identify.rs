//! What a file is, judged by its first and last bytes, and what its name claims it to be.

use crate::{ImageFormat, qcow2};
use std::fmt;

/// The bytes at the start of a file that [`Layer::of`] needs.
pub const HEAD_BYTES: usize = 4096;
pub const VHD_COOKIE: &[u8] = b"conectix";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    Gzip,
    Xz,
    Lzma,
    Zstd,
    Bzip2,
    Lz4,
}

/// One layer of a file: `disk.qcow2.xz` is xz data around a qcow2 image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layer {
    Compressed(Compression),
    /// An OVA is a tar archive too.
    Tar,
    Image(ImageFormat),
    /// The text file that names the extents of a VMDK.
    VmdkDescriptor,
    /// Something that cannot be imported, as a noun with its article.
    Other(&'static str),
}

use Compression::{Bzip2, Gzip, Lz4, Lzma, Xz, Zstd};
use ImageFormat::{Qcow2, Raw, Vdi, Vhd, Vhdx, Vmdk};
use Layer::{Compressed, Image, Other, Tar};

/// Only a caller that asks for [diffs](crate::Diffs) can import it.
pub const RBD_DIFF: Layer = Other("an RBD diff");
const ZIP: Layer = Other("a zip archive");
const SEVEN_ZIP: Layer = Other("a 7-Zip archive");
const RAR: Layer = Other("a RAR archive");
const LZIP: Layer = Other("lzip data");
const LZOP: Layer = Other("lzop data");
const COMPRESS: Layer = Other("compress (.Z) data");
const QED: Layer = Other("a QED image");
const VMA: Layer = Other("a Proxmox VMA backup");
const ENCRYPTED: Layer = Other("an encrypted file");
const XML: Layer = Other("an XML document");

/// Offset, magic number and meaning. The first match counts.
const MAGIC: &[(usize, &[u8], Layer)] = &[
    (0, b"QFI\xfb\0\0\0\x01", Other("a qcow image of version 1")),
    (0, &qcow2::MAGIC, Image(Qcow2)),
    (0, b"KDMV", Image(Vmdk)),
    (0, b"vhdxfile", Image(Vhdx)),
    (0, VHD_COOKIE, Image(Vhd)),
    (0x40, b"\x7f\x10\xda\xbe", Image(Vdi)),
    (0, b"\x1f\x8b\x08", Compressed(Gzip)),
    (0, b"\xfd7zXZ\0", Compressed(Xz)),
    (0, b"\x28\xb5\x2f\xfd", Compressed(Zstd)),
    (0, b"\x04\x22\x4d\x18", Compressed(Lz4)),
    (0, b"\x02\x21\x4c\x18", Compressed(Lz4)),
    (0, b"BZh", Compressed(Bzip2)),
    (0, b"COWD", Other("a VMDK snapshot extent")),
    (0, b"\xbe\xba\xfe\xca\0\0\0\0", Other("a VMDK snapshot extent")),
    (0, b"QED\0", QED),
    (0, b"WithoutFreeSpace", Other("a Parallels image")),
    (0, b"WithouFreSpacExt", Other("a Parallels image")),
    (0, b"Bochs Virtual HD Image", Other("a Bochs image")),
    (0, b"\x3a\xff\x26\xed", Other("an Android sparse image")),
    (0, b"EVF\x09\r\n\xff\0", Other("an EWF image")),
    (0, b"MSWIM\0\0\0", Other("a WIM archive")),
    (0, b"partclone-image", Other("a Partclone image")),
    (0, b"rbd diff v", RBD_DIFF),
    (0, b"rbd image v", Other("an RBD export in format 2")),
    (0, b"btrfs-stream\0", Other("a Btrfs send stream")),
    (8, b"\xac\xcb\xba\xf5\x02\0\0\0", Other("a ZFS send stream")),
    (0, b"VMA\0", VMA),
    (0, b"PK\x03\x04", ZIP),
    (0, b"PK\x05\x06", ZIP),
    (0, b"PK\x07\x08", ZIP),
    (0, b"7z\xbc\xaf\x27\x1c", SEVEN_ZIP),
    (0, b"Rar!\x1a\x07", RAR),
    (0, b"LZIP", LZIP),
    (0, b"\x89LZO\0", LZOP),
    (0, b"\x1f\x9d\x90", COMPRESS),
    (0, b"\xff\x06\0\0sNaPpY", Other("Snappy data")),
    (0, b"070701", Other("a cpio archive")),
    (0, b"070702", Other("a cpio archive")),
    (0, b"070707", Other("a cpio archive")),
    (0, b"!<arch>\n", Other("an ar archive or a Debian package")),
    (0, b"\xed\xab\xee\xdb", Other("an RPM package")),
    (0, b"\x7fELF", Other("an ELF program")),
    (0, b"%PDF-", Other("a PDF document")),
    (0, b"\x89PNG\r\n", Other("a PNG picture")),
    (6, b"JFIF\0", Other("a JPEG picture")),
    (0, b"d8:announce", Other("a torrent file")),
    (0, b"version https://git-lfs", Other("a Git LFS pointer")),
    (0, b"age-encryption.org/", ENCRYPTED),
    (0, b"Salted__", ENCRYPTED),
    (0, b"-----BEGIN ", Other("a PEM or PGP text")),
    // GNU tar's and POSIX's forms. The checksum finds older archives.
    (257, b"ustar", Tar),
];

impl Layer {
    /// Identifies the outermost layer from the first [`HEAD_BYTES`] of a file, or all of a shorter one. What is not recognised is a raw disk.
    pub(crate) fn of(head: &[u8]) -> Layer {
        if has_tar_checksum(head) {
            return Tar;
        }
        let is_at = |at: usize, magic: &[u8]| head.get(at..).is_some_and(|from| from.starts_with(magic));
        if let Some((.., layer)) = MAGIC.iter().find(|(at, magic, _)| is_at(*at, magic)) {
            return *layer;
        }
        match head {
            // A skippable frame, with which pzstd begins.
            [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Compressed(Zstd),
            _ if is_lzma(head) => Compressed(Lzma),
            _ => of_text(head).unwrap_or(Image(Raw)),
        }
    }

    /// Identifies the formats that have nothing but a footer from the last 512 bytes of what seemed to be a raw disk.
    pub(crate) fn of_footer(tail: &[u8]) -> Layer {
        match tail {
            _ if tail.starts_with(VHD_COOKIE) => Image(Vhd),
            _ if tail.starts_with(b"koly\0\0\0\x04") => Other("an Apple disk image"),
            _ => Image(Raw),
        }
    }

    pub(crate) fn format(self) -> Option<ImageFormat> {
        match self {
            Image(format) => Some(format),
            Layer::VmdkDescriptor => Some(Vmdk),
            Compressed(_) | Tar | Other(_) => None,
        }
    }

    /// The layers that a file name claims, outermost first. A suffix such as `.img` claims nothing.
    pub fn claimed_by(name: &str) -> Vec<Layer> {
        let name = name.to_ascii_lowercase();
        let (mut rest, mut layers) = (name.as_str(), Vec::new());
        while let Some((stem, suffix)) = rest.rsplit_once('.') {
            layers.extend_from_slice(match suffix {
                "gz" | "gzip" => &[Compressed(Gzip)],
                "xz" => &[Compressed(Xz)],
                "lzma" => &[Compressed(Lzma)],
                "zst" | "zstd" => &[Compressed(Zstd)],
                "bz2" | "bzip2" => &[Compressed(Bzip2)],
                "lz4" => &[Compressed(Lz4)],
                "tgz" => &[Compressed(Gzip), Tar],
                "txz" => &[Compressed(Xz), Tar],
                "tzst" => &[Compressed(Zstd), Tar],
                "tbz" | "tbz2" => &[Compressed(Bzip2), Tar],
                "tar" | "ova" => &[Tar],
                "raw" | "iso" => &[Image(Raw)],
                // VMware keeps the data of a flat disk in a raw file of this name.
                "vmdk" if stem.ends_with("-flat") => &[Image(Raw)],
                "vmdk" => &[Image(Vmdk)],
                "qcow2" | "qcow" | "qcow2c" | "qc2" => &[Image(Qcow2)],
                "vhd" | "vpc" | "avhd" => &[Image(Vhd)],
                "vhdx" | "avhdx" => &[Image(Vhdx)],
                "vdi" => &[Image(Vdi)],
                "zip" => &[ZIP],
                "7z" => &[SEVEN_ZIP],
                "rar" => &[RAR],
                "lz" => &[LZIP],
                "lzo" => &[LZOP],
                "z" => &[COMPRESS],
                "br" => &[Other("Brotli data")],
                "qed" => &[QED],
                "vma" => &[VMA],
                "gpg" | "age" => &[ENCRYPTED],
                "ovf" => &[XML],
                _ => break,
            });
            if !matches!(layers.last(), Some(Compressed(_))) {
                break;
            }
            rest = stem;
        }
        layers
    }
}

fn has_tar_checksum(head: &[u8]) -> bool {
    let Some(block) = head.get(..512) else { return false };
    let mut expected = tar::Header::from_byte_slice(block).clone();
    let stored = expected.cksum().ok();
    expected.set_cksum();
    stored.is_some() && stored == expected.cksum().ok()
}

/// The format has no magic number. These are the tests by which xz recognises it, for the usual literal and position bits.
fn is_lzma(head: &[u8]) -> bool {
    let Some(&[0x5d, a, b, c, d, ref size @ .., 0]) = head.first_chunk::<14>() else { return false };
    let (dictionary, size) = (u32::from_le_bytes([a, b, c, d]), u64::from_le_bytes(*size));
    let is_round = dictionary >= 4096 && matches!(dictionary >> dictionary.trailing_zeros(), 1 | 3);
    is_round && (size == u64::MAX || (1..1 << 48).contains(&size))
}

/// A disk may begin with any text, so only documents and files that are too small to be a disk count.
fn of_text(head: &[u8]) -> Option<Layer> {
    let text: Vec<u8> = match head {
        [0xff, 0xfe, rest @ ..] => rest.iter().step_by(2).copied().collect(),
        [0xfe, 0xff, rest @ ..] => rest.iter().skip(1).step_by(2).copied().collect(),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => rest.to_vec(),
    };
    // VMware pads a descriptor with zeroes. When QEMU shortens one, it leaves the old end behind the first zero.
    let length = match text.starts_with(b"# Disk DescriptorFile") {
        true => text.iter().position(|byte| *byte == 0).unwrap_or(text.len()),
        false => text.iter().rposition(|byte| *byte != 0)? + 1,
    };
    if text[..length].iter().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace()) {
        return None;
    }
    let text = String::from_utf8_lossy(&text[..length]).to_ascii_lowercase();
    let start = text.trim_start();
    let begins = |prefixes: &[&str]| prefixes.iter().any(|prefix| start.starts_with(prefix));
    let follows =
        |open: char, next: fn(char) -> bool| start.strip_prefix(open).is_some_and(|s| s.trim_start().starts_with(next));
    let is_short = head.len() < HEAD_BYTES && !head.len().is_multiple_of(512);
    Some(match () {
        () if begins(&["# disk descriptorfile"]) || text.lines().any(|line| line.starts_with("createtype")) => {
            Layer::VmdkDescriptor
        }
        () if start.starts_with('<') && ["<!doctype html", "<html", "<body"].iter().any(|tag| text.contains(tag)) => {
            Other("an HTML page")
        }
        () if follows('<', |c| c.is_ascii_alphabetic() || c == '?' || c == '!') && text.contains('>') => XML,
        () if follows('{', |c| c == '"') => Other("a JSON document"),
        () if is_short && text.contains(char::is_whitespace) => Other("a short text file"),
        () => return None,
    })
}

impl fmt::Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Gzip => "gzip",
            Xz => "xz",
            Lzma => "lzma",
            Zstd => "zstd",
            Bzip2 => "bzip2",
            Lz4 => "lz4",
        })
    }
}

impl fmt::Display for Layer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Compressed(compression) => write!(f, "{compression} data"),
            Tar => f.write_str("an OVA or tar archive"),
            Image(Raw) => f.write_str("raw data"),
            Image(Qcow2) => f.write_str("a qcow2 image"),
            Image(format) => write!(f, "a {} image", format.to_string().to_uppercase()),
            Layer::VmdkDescriptor => f.write_str("a VMDK descriptor"),
            Other(what) => f.write_str(what),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_claim_layers_from_the_outside_in() {
        assert_eq!(Layer::claimed_by("debian-13.1.QCOW2.xz"), [Compressed(Xz), Image(Qcow2)]);
        assert_eq!(Layer::claimed_by("disk.raw.tgz"), [Compressed(Gzip), Tar]);
        assert_eq!(Layer::claimed_by("disk.img.zst"), [Compressed(Zstd)]);
        assert_eq!(Layer::claimed_by("disk.vmdk.raw"), [Image(Raw)]);
        assert_eq!(Layer::claimed_by("disk-flat.vmdk"), [Image(Raw)]);
        assert_eq!(Layer::claimed_by("noble.img"), []);
        assert_eq!(Layer::claimed_by("qcow2"), []);
    }

    #[test]
    fn what_a_failed_download_leaves_is_recognised_in_any_encoding() {
        let page = "\r\n<!DOCTYPE html>\n<html><body>Not found</body></html>";
        let utf16 = [0xff, 0xfe].into_iter().chain(page.encode_utf16().flat_map(u16::to_le_bytes));
        for bytes in [page.into(), format!("\u{feff}{page}").into_bytes(), utf16.collect()] {
            assert_eq!(Layer::of(&bytes), Other("an HTML page"));
        }
        assert_eq!(Layer::of(b"<Error><Code>AccessDenied</Code></Error>"), XML);
        assert_eq!(Layer::of(b"{\n \"error\": 401}"), Other("a JSON document"));
        assert_eq!(Layer::of(b"404: Not Found"), Other("a short text file"));
    }

    #[test]
    fn a_descriptor_ends_at_its_first_zero() {
        let mut head = b"# Disk DescriptorFile\nCID=1f2e3d\nddb.toolsVersion = \"2147483647\"\n\0\n".to_vec();
        head.resize(512, 0);
        assert_eq!(Layer::of(&head), Layer::VmdkDescriptor);
    }

    #[test]
    fn disks_that_resemble_other_files_are_raw() {
        let lines: String = (1..2000).map(|number| format!("{number}\n")).collect();
        assert_eq!(Layer::of(&lines.as_bytes()[..HEAD_BYTES]), Image(Raw));
        for start in [&b""[..], b"\x1f\x8b\x01", b"\x5d\0\0\x80\0", b"<a>\x01", b"LUKS\xba\xbe", b"MZ\x90", b"hsqs"] {
            let mut head = start.to_vec();
            head.resize(HEAD_BYTES, 0);
            assert_eq!(Layer::of(&head), Image(Raw), "{start:?}");
        }
        for byte in 0..=u8::MAX {
            assert_eq!(Layer::of(&[byte; HEAD_BYTES]), Image(Raw), "{byte}");
        }
    }
}
