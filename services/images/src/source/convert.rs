//! Converts the images that no library of ours reads to a temporary raw file, with `qemu-img`.
//! C1: `qemu-img` never probes a format and never follows a backing file by itself: it gets each layer's driver, file and backing node from us.
//! C2: what would make it open another file while it opens the image (a qcow2 data file, VMDK extents) is refused before it runs.
//! C3: it reads zeroes beyond the end of a file, so we compare its map of each layer with the file's length.

use super::qemu::{INPUT, OUTPUT, Qemu};
use super::{Opened, Options, SourceError, read_header, scratch, size_to_hold, vhdx};
use crate::identify::VHD_COOKIE;
use crate::{ImageFormat, Layer, qcow2};
use serde::Deserialize;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

const CHAIN_MAX: usize = 64;
const VMDK_NO_PARENT: u32 = u32::MAX;
const VHD_DIFFERENCING: [u8; 4] = [0, 0, 0, 4];
/// Our formats, and QEMU's names for them.
const DRIVERS: [(ImageFormat, &str); 6] = [
    (ImageFormat::Raw, "raw"),
    (ImageFormat::Qcow2, "qcow2"),
    (ImageFormat::Vmdk, "vmdk"),
    (ImageFormat::Vhd, "vpc"),
    (ImageFormat::Vhdx, "vhdx"),
    (ImageFormat::Vdi, "vdi"),
];

/// Of `qemu-img info`.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Info {
    virtual_size: u64,
    backing_filename: Option<String>,
    backing_filename_format: Option<String>,
    #[serde(default)]
    format_specific: Specific,
}

#[derive(Default, Deserialize)]
struct Specific {
    data: Vmdk,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Vmdk {
    parent_cid: Option<u32>,
    extents: Vec<Extent>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Extent {
    filename: PathBuf,
    virtual_size: u64,
    /// Only a sparse extent has one.
    cluster_size: Option<u64>,
}

/// One line of `qemu-img map`.
#[derive(Deserialize)]
struct Run {
    length: u64,
    data: bool,
    /// In the file. Compressed data has none, and fails to decompress when it is truncated.
    offset: Option<u64>,
}

/// Returns the raw disk and its size.
pub fn to_raw(image: &Opened, format: ImageFormat, options: &Options) -> Result<(File, u64), SourceError> {
    let (node, size) = describe(image, format, 0, options)?;
    let raw = scratch::create(options)?;
    raw.set_len(size).map_err(|source| scratch::failed(options, source))?;
    let qemu = Qemu { path: &image.path, format, input: &image.file, options };
    qemu.run(&["convert", "-n", "--target-is-zero", "-O", "raw", &format!("json:{node}"), OUTPUT], size, &raw)?;
    Ok((raw, size))
}

/// Checks an image and those below it. Returns QEMU's description of that chain (C1), and the size of the disk.
fn describe(image: &Opened, format: ImageFormat, depth: usize, options: &Options) -> Result<(Value, u64), SourceError> {
    let path = &image.path;
    let is_descriptor = format == ImageFormat::Vmdk && image.layer()? == Layer::VmdkDescriptor;
    let header = check_header(image, format, is_descriptor, options)?;
    let mut node = node(image, format, depth > 0 || is_descriptor)?;
    let alone = format!("json:{node}");
    let qemu = Qemu { path, format, input: &image.file, options };
    let info = BufReader::new(qemu.ask(&["info", "--output=json", &alone], 0)?);
    let info: Info = serde_json::from_reader(info).map_err(|error| unreadable(path, &error))?;
    let size = info.virtual_size;
    if depth == 0 {
        size_to_hold(path, size, options.volume_bytes)?;
    }
    match info.backing_filename.as_deref() {
        Some(name) => {
            let (below, format) = open_backing(image, name, info.backing_filename_format.as_deref(), depth, options)?;
            node["backing"] = describe(&below, format, depth + 1, options)?.0;
        }
        None if info.format_specific.data.parent_cid.is_some_and(|parent| parent != VMDK_NO_PARENT) => {
            return Err(unsupported(path, "it holds only the changes to a parent disk, which it does not name"));
        }
        None => {}
    }
    if is_descriptor {
        info.format_specific.data.extents.iter().try_for_each(check_extent)?;
        // The map does not say which extent an offset is in.
        qemu.ask(&["check", &alone], size)?;
    } else if format != ImageFormat::Raw {
        check_map(image, header, qemu.ask(&["map", "--output=json", &alone], size)?)?;
    }
    Ok((node, size))
}

/// C2, and the differencing VHD, which QEMU would read as if it had no parent.
fn check_header(
    image: &Opened,
    format: ImageFormat,
    is_descriptor: bool,
    options: &Options,
) -> Result<Option<qcow2::Header>, SourceError> {
    let (path, head) = (&image.path, image.head()?);
    match format {
        ImageFormat::Qcow2 => return read_header(image).map(Some),
        ImageFormat::Vmdk if is_descriptor && options.allows_backing && image.is_named => {}
        ImageFormat::Vmdk if is_descriptor => return Err(SourceError::Extents { path: path.clone() }),
        // QEMU opens the extents in the embedded descriptor of a header whose capacity is 0.
        ImageFormat::Vmdk if head.get(12..20).is_none_or(|capacity| capacity == [0; 8]) => {
            return Err(unsupported(path, "its VMDK header has no capacity, so its data would be in other files"));
        }
        ImageFormat::Vmdk if head.get(28..36) == Some(&[0; 8]) || is_descriptor_blank(&head) => {
            return Err(unsupported(path, "it is one extent of a split VMDK; import the descriptor file"));
        }
        ImageFormat::Vhd => {
            let is_differencing =
                |footer: &[u8]| footer.starts_with(VHD_COOKIE) && footer.get(60..64) == Some(&VHD_DIFFERENCING);
            if is_differencing(&head) || is_differencing(&image.tail()?) {
                return Err(unsupported(path, "it is a differencing VHD; merge it with its parent first"));
            }
        }
        ImageFormat::Vhdx if vhdx::logical_sector_bytes(image) == Some(4096) => {
            let detail = "it is a VHDX with 4096-byte logical sectors, which qemu-img cannot read; get its raw disk \
                          with another tool, such as vhdimount, and import that with --sector-size 4096";
            return Err(unsupported(path, detail));
        }
        ImageFormat::Raw | ImageFormat::Vmdk | ImageFormat::Vhdx | ImageFormat::Vdi => {}
    }
    Ok(None)
}

fn is_descriptor_blank(head: &[u8]) -> bool {
    head.get(28..36) == Some(&1_u64.to_le_bytes()) && head.get(512) == Some(&0)
}

fn node(image: &Opened, format: ImageFormat, by_name: bool) -> Result<Value, SourceError> {
    let failed = |source| SourceError::reading(&image.path, source);
    let name = if by_name { std::path::absolute(&image.path).map_err(failed)? } else { INPUT.into() };
    let name = name.to_str().ok_or_else(|| unsupported(&image.path, "its path is not UTF-8"))?;
    let is_device = image.file.metadata().map_err(failed)?.file_type().is_block_device();
    let driver = DRIVERS.iter().find(|(ours, _)| *ours == format).expect("each format has a driver").1;
    let file = json!({ "driver": if is_device { "host_device" } else { "file" }, "filename": name });
    Ok(json!({ "driver": driver, "file": file, "backing": null }))
}

/// The name is a path and nothing else, although QEMU would also take `nbd://` or `json:` there.
fn open_backing(
    image: &Opened,
    name: &str,
    recorded: Option<&str>,
    depth: usize,
    options: &Options,
) -> Result<(Opened, ImageFormat), SourceError> {
    let path = &image.path;
    let Some(directory) = image.directory.as_ref().filter(|_| options.allows_backing) else {
        return Err(SourceError::Backing { path: path.clone(), backing: name.escape_debug().to_string() });
    };
    if depth + 1 >= CHAIN_MAX {
        return Err(unsupported(path, &format!("its backing chain is a loop or has more than {CHAIN_MAX} images")));
    }
    let below = Opened::at(&directory.join(name))?;
    let found = below.layer()?;
    let given = match recorded {
        Some(driver) => {
            let known = DRIVERS.iter().find(|(_, name)| *name == driver);
            Some(known.ok_or_else(|| unsupported(path, &format!("its backing file has the format {driver:?}")))?.0)
        }
        None => None,
    };
    let format = match (given, found.format()) {
        (Some(ImageFormat::Raw), _) => ImageFormat::Raw,
        (Some(given), format) if format != Some(given) => {
            return Err(SourceError::WrongFormat { path: below.path, found, given: Layer::Image(given) });
        }
        (_, Some(format)) => format,
        (_, None) => return Err(SourceError::Foreign { path: below.path, found }),
    };
    Ok((below, format))
}

fn check_extent(extent: &Extent) -> Result<(), SourceError> {
    let file = Opened::at(&extent.filename)?;
    if extent.cluster_size.is_none() { file.must_reach(extent.virtual_size) } else { Ok(()) }
}

/// C3. The map of a fragmented image is large, so it is read a line at a time.
fn check_map(image: &Opened, header: Option<qcow2::Header>, map: File) -> Result<(), SourceError> {
    for line in BufReader::new(map).lines() {
        let line = line.map_err(|error| unreadable(&image.path, &error))?;
        let entry = line.trim_matches(['[', ']', ',', ' ']);
        if entry.is_empty() {
            continue;
        }
        let run: Run = serde_json::from_str(entry).map_err(|error| unreadable(&image.path, &error))?;
        if let Some(offset) = run.offset.filter(|_| run.data) {
            let end = offset.saturating_add(run.length);
            image.must_reach(header.map_or(end, |header| header.least_end(offset, run.length, image.length)))?;
        }
    }
    Ok(())
}

fn unsupported(path: &Path, detail: &str) -> SourceError {
    SourceError::Unsupported { path: path.to_owned(), detail: detail.to_owned() }
}

fn unreadable(path: &Path, error: &dyn std::error::Error) -> SourceError {
    SourceError::Qemu { path: path.to_owned(), detail: format!("cannot parse its output: {error}") }
}
