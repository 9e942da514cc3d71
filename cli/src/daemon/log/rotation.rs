//! Rotates a log file by size.
//!
//! The file replaces the process's stdout and stderr, so that it also receives panics and the messages of C libraries.
//! The usual appender crates write to a descriptor of their own, which would leave those in a deleted file.

use rustix::fs::{Stat, fstat, ftruncate, stat};
use rustix::stdio::{dup2_stderr, dup2_stdout};
use std::fs::File;
use std::io::{self, Write, stderr};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

pub struct RotatingStderr {
    path: PathBuf,
    max_bytes: u64,
    keep: u8,
}

impl RotatingStderr {
    pub fn redirect(path: &Path, max_bytes: u64, keep: u8) -> io::Result<RotatingStderr> {
        redirect_to(path)?;
        // If the path is a link, its target is rotated.
        Ok(RotatingStderr { path: path.canonicalize().unwrap_or_else(|_| path.to_owned()), max_bytes, keep })
    }

    fn make_room(&self, line_bytes: u64) -> io::Result<()> {
        let open = fstat(stderr())?;
        // Devices and pipes have no size, so they are never renamed.
        let bytes = u64::try_from(open.st_size).unwrap_or(0);
        let is_full = bytes > 0 && bytes + line_bytes > self.max_bytes;
        let is_deleted = open.st_nlink == 0;
        // A brief failure, such as a lack of descriptors, loses nothing. A lasting one must not fill the disk.
        if (is_full || is_deleted) && self.rotate(&open).is_err() && bytes / 2 > self.max_bytes {
            ftruncate(stderr(), 0)?;
        }
        Ok(())
    }

    fn rotate(&self, open: &Stat) -> io::Result<()> {
        if stat(&self.path).is_ok_and(|named| (named.st_dev, named.st_ino) == (open.st_dev, open.st_ino)) {
            for age in (0..self.keep).rev() {
                match std::fs::rename(self.generation(age), self.generation(age + 1)) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    renamed => renamed?,
                }
            }
        }
        redirect_to(&self.path)
    }

    fn generation(&self, age: u8) -> PathBuf {
        let mut name = self.path.clone().into_os_string();
        if age > 0 {
            name.push(format!(".{age}"));
        }
        name.into()
    }
}

impl Write for RotatingStderr {
    /// The subscriber passes each line in one call, so no line is split between files.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.make_room(line.len() as u64)?;
        stderr().write_all(line).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        stderr().flush()
    }
}

fn redirect_to(path: &Path) -> io::Result<()> {
    let file = File::options().create(true).append(true).mode(0o600).open(path)?;
    dup2_stdout(&file)?;
    Ok(dup2_stderr(&file)?)
}
