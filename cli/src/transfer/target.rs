//! Decides what an export writes and where, and checks that before anything is overwritten.

use super::SinkError;
use crate::args::ExportFormat;
use ashlar_images::{ImageFormat, Layer};
use ashlar_types::format_bytes;
use rustix::fs::OFlags;
use std::fs::File;
use std::io::{self, IsTerminal, Seek, SeekFrom};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

pub enum Target {
    /// A regular file, which is written under another name first. The path is no symbolic link.
    File(PathBuf),
    /// A device, a pipe or standard output, which is written in order.
    Stream(File),
}

pub fn is_stdout(path: &Path) -> bool {
    ["-", "/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"].iter().any(|name| path.as_os_str() == *name)
}

/// The format that the name asks for. `given` may choose another image format, but cannot make `disk.raw.gz` uncompressed.
pub fn export_format(path: &Path, given: Option<ExportFormat>) -> Result<ExportFormat, SinkError> {
    match (Layer::claimed_by(&path.to_string_lossy()).first(), given) {
        (None | Some(Layer::Image(_)), Some(given)) => Ok(given),
        (None | Some(Layer::Image(ImageFormat::Raw)), None) => Ok(ExportFormat::Raw),
        (Some(Layer::Image(ImageFormat::Qcow2)), None) => Ok(ExportFormat::Qcow2),
        (Some(claimed), _) => Err(SinkError::Name { path: path.to_owned(), claimed: *claimed }),
    }
}

impl Target {
    /// Writes nothing. Blocks until a named pipe has a reader.
    pub fn open(path: &Path, format: ExportFormat, size: u64, force: bool) -> Result<Target, SinkError> {
        let failed = |source| SinkError::Write { path: path.to_owned(), source };
        let must_be_raw = |to| if format == ExportFormat::Raw { Ok(()) } else { Err(SinkError::StreamFormat { to }) };
        if is_stdout(path) {
            must_be_raw("to standard output")?;
            // A shell creates the file of a redirection by its umask. Another user's file is that user's concern.
            let _ = ashlar_trust::make_private(Path::new("/proc/self/fd/1"));
            return stream(path, io::stdout().as_fd().try_clone_to_owned().map_err(failed)?.into(), size);
        }
        let there = match std::fs::metadata(path) {
            Ok(there) => there,
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
            // A mistyped or unplugged device, or a link to a file system that is not mounted.
            Err(error) if path.is_symlink() || is_among_devices(path) => return Err(failed(error)),
            Err(_) => return Ok(Target::File(path.to_owned())),
        };
        let kind = there.file_type();
        if kind.is_block_device() || kind.is_char_device() || kind.is_fifo() {
            must_be_raw("to a device or a pipe")?;
            // The kernel refuses an exclusive open of a block device that is mounted, or held by LVM, RAID or an OSD.
            let flags = if kind.is_block_device() { OFlags::EXCL } else { OFlags::empty() };
            return match File::options().write(true).custom_flags(flags.bits().cast_signed()).open(path) {
                Ok(file) if kind.is_block_device() && !force => {
                    let target = stream(path, file, size)?;
                    // A mistyped name must not destroy what another disk holds.
                    match ashlar_osd::contents_of(path).map_err(failed)? {
                        Some(contents) => Err(SinkError::Occupied { path: path.to_owned(), contents }),
                        None => Ok(target),
                    }
                }
                Ok(file) => stream(path, file, size),
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                    Err(SinkError::Busy { path: path.to_owned() })
                }
                Err(error) => Err(failed(error)),
            };
        }
        match (kind.is_file(), force) {
            (false, _) => Err(SinkError::NoFile { path: path.to_owned() }),
            (true, false) => Err(SinkError::Exists { path: path.to_owned() }),
            (true, true) => Ok(Target::File(path.canonicalize().map_err(failed)?)),
        }
    }
}

fn stream(path: &Path, mut file: File, size: u64) -> Result<Target, SinkError> {
    let failed = |source| SinkError::Write { path: path.to_owned(), source };
    if file.is_terminal() {
        return Err(SinkError::Terminal);
    }
    if file.metadata().map_err(failed)?.file_type().is_block_device() {
        let start = file.stream_position().map_err(failed)?;
        let room = file.seek(SeekFrom::End(0)).map_err(failed)?.saturating_sub(start);
        file.seek(SeekFrom::Start(start)).map_err(failed)?;
        if room < size {
            return Err(SinkError::TooSmall {
                path: path.to_owned(),
                room: format_bytes(room),
                missing: format_bytes(size - room),
            });
        }
    }
    Ok(Target::Stream(file))
}

/// `/dev/shm` is another file system, and may hold files.
fn is_among_devices(path: &Path) -> bool {
    let device_of = |path: &Path| std::fs::metadata(path).map(|found| found.dev()).ok();
    let directory = std::path::absolute(path).ok().and_then(|path| path.parent()?.canonicalize().ok());
    directory
        .is_some_and(|directory| directory.starts_with("/dev") && device_of(&directory) == device_of(Path::new("/dev")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ExportFormat::{Qcow2, Raw};

    #[test]
    fn a_name_that_promises_another_format_is_refused() {
        let format = |name: &str, given| export_format(Path::new(name), given).ok();
        for name in ["a.vmdk", "a.VHDX", "a.vdi", "a.vhd", "a.ova", "a.tar", "a.zip", "a.img.gz", "a.qcow2.zst"] {
            assert_eq!(format(name, None), None, "{name}");
        }
        assert_eq!(format("a.raw.xz", Some(Raw)), None);
        for (name, given, expected) in [
            ("a.img", None, Raw),
            ("-", None, Raw),
            ("old.gz/disk", None, Raw),
            ("a.QCOW2", None, Qcow2),
            ("a.img", Some(Qcow2), Qcow2),
            ("a.qcow2", Some(Raw), Raw),
        ] {
            assert_eq!(format(name, given), Some(expected), "{name}");
        }
    }

    #[test]
    fn a_device_that_does_not_exist_does_not_become_a_file() {
        assert!(Target::open(Path::new("/dev/no-such-disk"), Raw, 512, true).is_err());
    }
}
