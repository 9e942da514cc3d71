//! What `volume import` and `volume export` take.

use super::{DiskModeArg, ProvisionArg, disk, name};
use ashlar_images::{Expect, ImageFormat};
use ashlar_types::{DiskName, Name, SECTOR_BYTES, parse_bytes};
use clap::{Args, ValueEnum};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct ImportArgs {
    /// A disk image, a block device, a pipe or an http(s) URL; `-` is standard input. It may be compressed with gzip, xz, lzma, zstd, bzip2 or lz4
    pub file: PathBuf,
    /// The volume, which is made
    #[arg(value_parser = name)]
    pub name: Name,
    /// The size of the volume, and the exact length of an uncompressed raw disk on standard input [default: the size of the disk in the image]
    #[arg(long, value_parser = parse_bytes, allow_hyphen_values = true)]
    pub size: Option<u64>,
    /// [default: the pool `default`]
    #[arg(long, value_parser = name)]
    pub pool: Option<Name>,
    /// When it gets its space: before anything is written to it [default: thin]
    #[arg(long, value_name = "MODE")]
    pub provision: Option<ProvisionArg>,
    /// What becomes of what is written to it after the import, and whether snapshot groups take it along [default: dependent]
    #[arg(long, value_name = "MODE")]
    pub disk_mode: Option<DiskModeArg>,
    /// The format of the image, whatever its name says. `raw` imports the bytes as they are, without decompressing them [default: detected]
    #[arg(long, ignore_case = true)]
    pub format: Option<ImportFormat>,
    /// Also read the backing files and VMDK extents that the image names. They can be any files of this host, so use it only for images that you trust
    #[arg(long)]
    pub allow_backing: bool,
    /// The disk to import from an OVA or a tar archive [default: its only disk]
    #[arg(long, value_name = "NAME")]
    pub member: Option<String>,
    /// Go on with an import that was interrupted: the volume is there; what it holds already is compared, and only the rest written
    #[arg(long)]
    pub resume: bool,
}

#[derive(Debug, Args)]
pub struct ExportArgs {
    /// VOLUME, attached to nobody, or VOLUME@SNAPSHOT
    #[arg(value_name = "VOLUME[@SNAPSHOT]", value_parser = disk)]
    pub disk: DiskName,
    /// A file, which is made, a block device or a pipe; `-` is standard output
    pub file: PathBuf,
    /// The format of the image [default: qcow2 if the file's name ends so, otherwise raw]
    #[arg(long, ignore_case = true)]
    pub format: Option<ExportFormat>,
    /// Replace a file that is there
    #[arg(long)]
    pub force: bool,
}

impl ImportArgs {
    /// `--size`, rounded up to a sector.
    pub fn volume_bytes(&self) -> Option<u64> {
        self.size.map(|size| size.next_multiple_of(SECTOR_BYTES.into()))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ImportFormat {
    Raw,
    Qcow2,
    Vmdk,
    #[value(alias = "vpc")]
    Vhd,
    Vhdx,
    Vdi,
    #[value(alias = "tar")]
    Ova,
}

impl From<ImportFormat> for Expect {
    fn from(format: ImportFormat) -> Expect {
        match format {
            ImportFormat::Raw => Expect::Verbatim,
            ImportFormat::Qcow2 => Expect::Format(ImageFormat::Qcow2),
            ImportFormat::Vmdk => Expect::Format(ImageFormat::Vmdk),
            ImportFormat::Vhd => Expect::Format(ImageFormat::Vhd),
            ImportFormat::Vhdx => Expect::Format(ImageFormat::Vhdx),
            ImportFormat::Vdi => Expect::Format(ImageFormat::Vdi),
            ImportFormat::Ova => Expect::Archive,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ExportFormat {
    Raw,
    Qcow2,
}

impl From<ExportFormat> for ImageFormat {
    fn from(format: ExportFormat) -> ImageFormat {
        match format {
            ExportFormat::Raw => ImageFormat::Raw,
            ExportFormat::Qcow2 => ImageFormat::Qcow2,
        }
    }
}
