//! What `volume import` and `volume export` take.

use super::{DiskModeArg, ProvisionArg, disk, name};
use ashlar_images::{Expect, ImageFormat};
use ashlar_types::{DiskName, Name, SECTOR_BYTES, SectorSize, parse_bytes};
use clap::{Args, ValueEnum};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct ImportArgs {
    /// Disk image, block device, pipe, HTTP(S) URL, or `-` for standard input
    ///
    /// The image may be compressed with gzip, xz, lzma, zstd, bzip2 or lz4. Of a split image, name the first part.
    /// A stream of `rbd export-diff` is applied as `rbd import-diff` would.
    pub file: PathBuf,
    /// Name of the new volume, or of the volume that an RBD diff continues
    #[arg(value_parser = name)]
    pub name: Name,
    /// Volume size, such as 10GiB [default: the image's virtual size]
    ///
    /// For an uncompressed raw image on standard input, this must be its exact length.
    #[arg(long, value_parser = parse_bytes, allow_hyphen_values = true)]
    pub size: Option<u64>,
    /// Pool for the volume [default: default]
    #[arg(long, value_parser = name)]
    pub pool: Option<Name>,
    /// Provisioning mode; thick space is reserved before the copy starts [default: thin]
    #[arg(long, value_name = "MODE")]
    pub provision: Option<ProvisionArg>,
    /// Disk mode after the import [default: dependent]
    #[arg(long, value_name = "MODE")]
    pub disk_mode: Option<DiskModeArg>,
    /// Logical sector size: 512 or 4096 [default: the one that the image's partition table needs, or 512]
    #[arg(long, value_name = "BYTES")]
    pub sector_size: Option<SectorSize>,
    /// Encrypt the volume with a key of its own [default: as its pool says]
    #[arg(long)]
    pub encrypt: bool,
    /// Image format; `raw` copies the bytes without decompressing them [default: detected]
    #[arg(long, ignore_case = true)]
    pub format: Option<ImportFormat>,
    /// Follow backing files and VMDK extents; use only with trusted images
    ///
    /// An image can name any file on this host.
    #[arg(long)]
    pub allow_backing: bool,
    /// Import only the named file, even if its name marks it as a part of a split image
    #[arg(long)]
    pub no_join: bool,
    /// Disk to import from an OVA or tar archive [default: its only disk]
    #[arg(long, value_name = "NAME")]
    pub member: Option<String>,
    /// Resume an interrupted import, writing only the data that differs
    #[arg(long)]
    pub resume: bool,
    /// Make the volume usable at once, and copy it from the read-only export nbd://HOST:PORT/NAME behind its guest
    ///
    /// All gateways must reach the export until the job has ended. Repeat the command to give it another address.
    #[arg(long, conflicts_with_all = ["size", "provision", "disk_mode", "format", "allow_backing", "no_join", "member", "resume"])]
    pub live: bool,
    /// Write limit of a live import in bytes per second, such as 50MiB [default: unlimited]
    #[arg(long, value_name = "SIZE", value_parser = super::size, allow_hyphen_values = true, requires = "live")]
    pub rate: Option<u64>,
    /// Return once a live import has started; `ashlar job list` shows its progress
    #[arg(long, requires = "live")]
    pub no_wait: bool,
    /// Go on with a live import although its source has changed or is another one, which can damage the volume's data
    #[arg(long, requires = "live")]
    pub accept_changed_source: bool,
}

#[derive(Debug, Args)]
pub struct ExportArgs {
    /// Detached volume, or a snapshot
    #[arg(value_name = "VOLUME[@SNAPSHOT]", value_parser = disk)]
    pub disk: DiskName,
    /// New file, block device, pipe, or `-` for standard output
    pub file: PathBuf,
    /// Image format [default: qcow2 for a .qcow2 file, otherwise raw]
    #[arg(long, ignore_case = true)]
    pub format: Option<ExportFormat>,
    /// Overwrite an existing file, or a device that is not blank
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
