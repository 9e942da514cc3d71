//! Temporary files for images that cannot be read in one pass. They are sparse and have no name, so nothing is left when the process dies.

use super::{Options, SourceError, read_piece};
use crate::{Content, PIECE_BYTES, split_zeroes};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// An import stops when less than this, or than a twentieth of a small file system, is free. Daemons may be writing there too.
const RESERVE_BYTES: u64 = 256 << 20;

pub fn create(options: &Options) -> Result<File, SourceError> {
    tempfile::tempfile_in(&options.scratch).map_err(|source| failed(options, source))
}

pub fn failed(options: &Options, source: io::Error) -> SourceError {
    SourceError::Scratch { directory: options.scratch.clone(), source }
}

/// Fails if the import was cancelled or the file system of `file` is nearly full.
pub fn may_go_on(file: &File, options: &Options) -> Result<(), SourceError> {
    options.watch.check()?;
    let space = rustix::fs::fstatvfs(file).map_err(|errno| failed(options, errno.into()))?;
    let [free, total] = [space.f_bavail, space.f_blocks].map(|blocks| blocks.saturating_mul(space.f_frsize));
    if free < RESERVE_BYTES.min(total / 20) {
        return Err(failed(options, io::Error::new(io::ErrorKind::StorageFull, "its file system is nearly full")));
    }
    Ok(())
}

/// Copies a stream into a temporary file, and returns that with its length.
pub fn spool(path: &Path, from: &mut dyn Read, options: &Options) -> Result<(File, u64), SourceError> {
    let file = create(options)?;
    let length = append(&file, 0, path, from, options)?;
    Ok((file, length))
}

/// Copies a stream to the end of a temporary file of `length` bytes, and returns the new length.
pub fn append(
    file: &File,
    mut length: u64,
    path: &Path,
    from: &mut dyn Read,
    options: &Options,
) -> Result<u64, SourceError> {
    loop {
        let data = read_piece(path, from, PIECE_BYTES.into())?;
        if data.is_empty() {
            file.set_len(length).map_err(|source| failed(options, source))?;
            return Ok(length);
        }
        options.check_unpacked(path, length + data.len() as u64)?;
        may_go_on(file, options)?;
        for piece in split_zeroes(length, &data) {
            if let Content::Data(data) = piece.content {
                file.write_all_at(&data, piece.offset).map_err(|source| failed(options, source))?;
            }
        }
        length += data.len() as u64;
        options.watch.add(data.len() as u64);
    }
}
